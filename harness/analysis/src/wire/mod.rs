//! Finds the requests and replies in one TCP connection: PostgreSQL, MySQL, Redis and HTTP/1.1.
//!
//! The protocol is recognized from the bytes. Any other stream counts as alternating requests and replies. This module
//! does no I/O, has no clock, and stores no value as text. Its memory is bounded, and its time is linear in the number
//! of bytes.
//!
//! ```
//! let mut observer = ferret_analysis::wire::Observer::default();
//! let parts = observer.client_sent(b"POST /orders/17/tracking HTTP/1.1\r\n\r\n");
//! assert_eq!(parts[0].request.as_ref().unwrap().name, "POST /orders/*/tracking");
//! let parts = observer.server_sent(b"HTTP/1.1 204 No Content\r\n\r\n");
//! assert_eq!(parts[0].end.as_ref().unwrap().status, "204");
//! ```

mod chunk;
mod decoder;
mod detect;
mod framing;
mod http;
mod mysql;
mod names;
mod other;
mod postgres;
mod redis;
mod sql;
mod types;
mod values;

pub(crate) use crate::wire::types::{ClientPart, ServerPart};
use crate::wire::{
    chunk::{ClientChunk, Progress, ServerChunk},
    decoder::Decoder,
    detect::Detector,
    other::Other,
};
pub use crate::wire::{
    types::{Protocol, Refusal, Reply, Request, RequestId, RequestKind, ServerError, Transaction},
    values::{Word, words},
};

/// Observes both directions of one connection. Replies end in the order of their requests.
#[derive(Default)]
pub struct Observer {
    detector: Detector,
    /// `None` until the detector has decided.
    decoder: Option<Box<dyn Decoder>>,
    progress: Progress,
}

impl Observer {
    /// The protocol, which is `Other` until the first bytes have arrived.
    pub fn protocol(&self) -> Protocol {
        self.decoder.as_ref().map_or(Protocol::Other, |decoder| decoder.protocol())
    }

    /// Observes bytes from the client. The parts cover the chunk exactly, in order.
    pub fn client_sent(&mut self, chunk: &[u8]) -> Vec<ClientPart> {
        if chunk.is_empty() {
            return Vec::new();
        }
        if self.decoder.is_none() {
            self.decoder = self.detector.client_sent(chunk);
        }
        let mut chunk = ClientChunk::new(chunk, &mut self.progress);
        while self.decoder.as_mut().is_some_and(|decoder| decoder.client_sent(&mut chunk).is_err()) {
            chunk.rewind();
            self.decoder = Some(Box::<Other>::default());
        }
        chunk.finish()
    }

    /// Observes bytes from the server. The parts cover the chunk exactly, in order.
    pub fn server_sent(&mut self, chunk: &[u8]) -> Vec<ServerPart> {
        if chunk.is_empty() {
            return Vec::new();
        }
        if self.decoder.is_none() {
            self.decoder = self.detector.server_sent(chunk);
        }
        let mut chunk = ServerChunk::new(chunk, &mut self.progress);
        while self.decoder.as_mut().is_some_and(|decoder| decoder.server_sent(&mut chunk).is_err()) {
            self.decoder = Some(Box::<Other>::default());
        }
        chunk.finish()
    }

    /// Returns the reply that ends with the connection, if there is one.
    pub fn server_closed(&mut self) -> Option<(RequestId, Reply)> {
        let reply = self.decoder.as_mut()?.server_closed()?;
        Some((self.progress.answer()?, reply))
    }

    /// How to answer a request with `error`, which was in its `errors`.
    pub fn refusal(&self, error: ServerError) -> Option<Refusal> {
        self.decoder.as_ref()?.refusal(error)
    }
}
