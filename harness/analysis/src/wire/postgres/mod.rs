//! PostgreSQL's frontend/backend protocol, version 3.
//!
//! A Query or an Execute is a request, together with the Parse, Bind, Describe and Close messages before it. A Sync
//! joins the request before it if that is still unanswered. Otherwise a Sync or a Flush makes a separate request.
//!
//! A Bind has no types, so a binary parameter counts as an integer, a UUID and text, as far as its bytes allow. Binary
//! arrays and decimals give no values. A query with several statements has the outcome of its last transaction.

mod backend;
mod frontend;

use std::collections::VecDeque;

use self::{backend::Backend, frontend::Frontend};
use crate::wire::{
    Protocol, Refusal, ServerError,
    chunk::{ClientChunk, ServerChunk},
    decoder::{Decoder, Opaque},
    framing::Fields,
    sql::Outline,
};

/// A simple query serves for the extended protocol too: both answer an early error with ErrorResponse, ReadyForQuery.
const RAISE_DEADLOCK: &[u8] = b"DO $$BEGIN RAISE 'deadlock detected' USING ERRCODE = '40P01'; END$$\0";
const SHUTDOWN: &[u8] = b"SFATAL\0VFATAL\0C57P01\0Mterminating connection due to administrator command\0\0";

#[derive(Default)]
pub(crate) struct Postgres {
    frontend: Frontend,
    backend: Backend,
    session: Session,
}

/// The state that both directions use.
#[derive(Default)]
struct Session {
    unanswered: VecDeque<Unanswered>,
    /// The server's next byte accepts or refuses encryption.
    awaits_encryption_answer: bool,
    /// The server is in a transaction block, according to its latest messages.
    is_in_block: bool,
    /// The transaction has failed, so the server would reject any statement.
    is_aborted: bool,
}

struct Unanswered {
    outline: Outline,
    end: ReplyEnd,
}

/// The message that ends a reply.
#[derive(Clone, Copy, PartialEq)]
enum ReplyEnd {
    /// ReadyForQuery, for the start-up or a simple query.
    Ready,
    /// ReadyForQuery, for a Sync.
    Sync,
    /// The result of an Execute that no Sync has joined.
    Result,
    /// The last of this many answers to Parse, Bind, Describe and Close, before a Flush.
    Answers(u64),
}

impl ReplyEnd {
    fn is_ready_for_query(self) -> bool {
        matches!(self, Self::Ready | Self::Sync)
    }
}

impl Decoder for Postgres {
    fn protocol(&self) -> Protocol {
        Protocol::Postgres
    }

    fn client_sent(&mut self, chunk: &mut ClientChunk) -> Result<(), Opaque> {
        self.frontend.read(chunk, &mut self.session)
    }

    fn server_sent(&mut self, chunk: &mut ServerChunk) -> Result<(), Opaque> {
        self.backend.read(chunk, &mut self.session)
    }

    fn refusal(&self, error: ServerError) -> Option<Refusal> {
        match error {
            ServerError::Deadlock => Some(Refusal::Replace { request: message(b'Q', RAISE_DEADLOCK), reply: None }),
            ServerError::Shutdown => Some(Refusal::Close { reply: message(b'E', SHUTDOWN) }),
            _ => None,
        }
    }
}

fn message(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[tag][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

/// Reads a length field, which counts its own four bytes.
fn body_length(field: &[u8]) -> Result<u64, Opaque> {
    Fields(field).big_endian(4).and_then(|length| length.checked_sub(4)).ok_or(Opaque)
}
