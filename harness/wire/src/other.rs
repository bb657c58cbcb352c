//! Any other stream, as alternating requests and replies.

use crate::{
    Protocol, Refusal, Reply, Request, RequestKind, ServerError, Transaction,
    chunk::{ClientChunk, ServerChunk},
    decoder::{Decoder, Opaque},
    values::Values,
};

#[derive(Default)]
pub(crate) struct Other {
    /// The values of the current request, until the server sends something.
    request: Option<Values>,
}

impl Decoder for Other {
    fn protocol(&self) -> Protocol {
        Protocol::Other
    }

    fn client_sent(&mut self, chunk: &mut ClientChunk) -> Result<(), Opaque> {
        let bytes = chunk.input.take_rest();
        if bytes.is_empty() {
            return Ok(());
        }
        let is_new = self.request.is_none();
        let values = self.request.get_or_insert_default();
        values.add(bytes);
        if is_new {
            chunk.announce(Request { values: values.take_new(), ..Request::named("request", RequestKind::Unknown) });
        } else {
            chunk.continue_request(values.take_new());
        }
        Ok(())
    }

    fn server_sent(&mut self, chunk: &mut ServerChunk) -> Result<(), Opaque> {
        if !chunk.has_uncut_bytes() {
            return Ok(());
        }
        self.request = None;
        chunk.input.take_rest();
        // The previous decoder may have left several requests unanswered.
        while chunk.has_unanswered() {
            chunk.end_reply(Reply::success("reply", Transaction::Committed));
        }
        Ok(())
    }

    fn refusal(&self, _: ServerError) -> Option<Refusal> {
        None
    }
}
