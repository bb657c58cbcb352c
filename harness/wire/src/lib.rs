//! Finds the requests and replies in one TCP connection. This crate is not a stable interface.

mod types;
mod values;

pub use types::{
    ClientPart, Protocol, Refusal, Reply, Request, RequestId, RequestKind, ServerError, ServerPart, Transaction,
};
pub use values::{Word, words};

/// Observes both directions of one connection.
#[derive(Default)]
pub struct Observer {
    requests: u64,
    unanswered: Option<RequestId>,
}

impl Observer {
    pub fn protocol(&self) -> Protocol {
        Protocol::Other
    }

    /// The parts cover the chunk exactly, in order. The observer never holds bytes back.
    pub fn client_sent(&mut self, chunk: &[u8]) -> Vec<ClientPart> {
        let mut part = ClientPart { length: chunk.len(), request: None, more_values: None };
        if self.unanswered.is_none() {
            let id = RequestId(self.requests);
            self.requests += 1;
            self.unanswered = Some(id);
            let mut values = values::Values::default();
            values.add(chunk);
            part.request = Some(Request {
                id,
                name: "request".into(),
                shape: "request".into(),
                kind: RequestKind::Unknown,
                values: values.take_new(),
                idempotency_key: None,
                errors: Vec::new(),
            });
        }
        vec![part]
    }

    pub fn server_sent(&mut self, chunk: &[u8]) -> Vec<ServerPart> {
        let request = self.unanswered.take();
        let end = request.map(|_| Reply {
            status: "reply".into(),
            is_error: false,
            rows: None,
            transaction: Transaction::Committed,
        });
        vec![ServerPart { length: chunk.len(), request, end }]
    }

    /// For a reply that ends with the connection.
    pub fn server_closed(&mut self) -> Option<(RequestId, Reply)> {
        None
    }

    /// How to answer a request with `error`, which was in its `errors`.
    pub fn refusal(&self, _error: ServerError) -> Option<Refusal> {
        None
    }
}
