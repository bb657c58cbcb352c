//! Streams whose effects Ferret cannot read. By default, they count as alternating requests and replies.
//!
//! For TLS, HTTP/2 and MongoDB, the framing separates the requests from handshakes and heartbeats. It is recognized
//! from the client's first chunk. Each name begins with the word `request`, so a step can select them all.

mod http2;
mod mongodb;
mod tls;

use std::collections::VecDeque;

use self::{http2::Http2, mongodb::MongoDb, tls::Tls};
use crate::wire::{
    Protocol, Refusal, Reply, Request, RequestKind, ServerError, Transaction,
    chunk::{ClientChunk, ServerChunk},
    decoder::{Decoder, Opaque},
    values::Values,
};

/// MySQL's client asks for TLS with a packet of 32 bytes, and does not wait for an answer.
const MYSQL_SSL_REQUEST_HEADER: [u8; 4] = [32, 0, 0, 1];
const MYSQL_SSL_REQUEST_BYTES: u64 = 36;
/// Bounds the search for the request of a reply.
const UNANSWERED_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct Other {
    framing: Framing,
}

#[derive(Default)]
enum Framing {
    #[default]
    Undecided,
    Tls(Tls),
    Http2(Http2),
    MongoDb(MongoDb),
    /// Has the values of the current request, until the server sends something.
    Alternating(Option<Values>),
}

impl Decoder for Other {
    fn protocol(&self) -> Protocol {
        Protocol::Other
    }

    fn client_sent(&mut self, chunk: &mut ClientChunk) -> Result<(), Opaque> {
        if chunk.input.rest().is_empty() {
            return Ok(());
        }

        let result = match &mut self.framing {
            Framing::Undecided => {
                self.framing = Framing::detect(chunk);
                return self.client_sent(chunk);
            }
            Framing::Tls(tls) => tls.client_sent(chunk),
            Framing::Http2(http2) => http2.client_sent(chunk),
            Framing::MongoDb(mongodb) => mongodb.client_sent(chunk),
            Framing::Alternating(request) => {
                extend_request(request, chunk);
                Ok(())
            }
        };

        if result.is_err() {
            chunk.rewind();
            self.framing = Framing::Alternating(None);
            return self.client_sent(chunk);
        }
        Ok(())
    }

    fn server_sent(&mut self, chunk: &mut ServerChunk) -> Result<(), Opaque> {
        if !chunk.has_uncut_bytes() {
            return Ok(());
        }

        match &mut self.framing {
            Framing::Undecided => end_all_replies(chunk),
            Framing::Tls(tls) => tls.server_sent(chunk),
            Framing::Http2(http2) => http2.server_sent(chunk)?,
            Framing::MongoDb(mongodb) => mongodb.server_sent(chunk)?,
            Framing::Alternating(request) => {
                *request = None;
                end_all_replies(chunk);
            }
        }
        Ok(())
    }

    fn refusal(&self, _: ServerError) -> Option<Refusal> {
        None
    }
}

impl Framing {
    /// Also skips the bytes that precede the first frame.
    fn detect(chunk: &mut ClientChunk) -> Self {
        let bytes = chunk.input.rest();
        let (framing, mut skipped) = if Tls::begins(bytes) {
            (Self::Tls(Tls::default()), 0)
        } else if bytes.starts_with(&MYSQL_SSL_REQUEST_HEADER) {
            (Self::Tls(Tls::default()), MYSQL_SSL_REQUEST_BYTES)
        } else if bytes.starts_with(http2::PREFACE) {
            (Self::Http2(Http2::default()), http2::PREFACE.len() as u64)
        } else if MongoDb::begins(bytes) {
            (Self::MongoDb(MongoDb::default()), 0)
        } else {
            (Self::Alternating(None), 0)
        };

        chunk.input.take(&mut skipped);
        framing
    }
}

/// The protocol's own numbers of the unanswered requests, from the oldest.
#[derive(Default)]
struct Unanswered(VecDeque<u64>);

impl Unanswered {
    fn contains(&self, number: u64) -> bool {
        self.0.contains(&number)
    }

    fn push(&mut self, number: u64) -> Result<(), Opaque> {
        if self.0.len() == UNANSWERED_MAX {
            return Err(Opaque);
        }
        self.0.push_back(number);
        Ok(())
    }

    /// Ends a reply. Replies must end in the order of their requests, so the earlier ones end here without bytes.
    fn answer(&mut self, number: u64, chunk: &mut ServerChunk) {
        let Some(position) = self.0.iter().position(|other| *other == number) else { return chunk.pass(false) };

        for _ in 0..position {
            chunk.skip_reply(unread_reply());
        }
        chunk.end_reply(unread_reply());
        self.0.drain(..=position);
    }
}

fn extend_request(request: &mut Option<Values>, chunk: &mut ClientChunk) {
    let bytes = chunk.input.take_rest();
    let is_new = request.is_none();
    let values = request.get_or_insert_default();
    values.add(bytes);

    if is_new {
        chunk.announce(Request { values: values.take_new(), ..unnamed_request(bytes.len() as u64) });
    } else {
        chunk.continue_request(values.take_new());
    }
}

/// The previous decoder may have left several requests unanswered.
fn end_all_replies(chunk: &mut ServerChunk) {
    chunk.input.take_rest();
    while chunk.has_unanswered() {
        chunk.end_reply(unread_reply());
    }
}

fn unnamed_request(length: u64) -> Request {
    Request { shape: format!("{length} bytes"), ..Request::named(Request::OPAQUE, RequestKind::Unknown) }
}

fn labelled_request(label: &str, kind: RequestKind) -> Request {
    Request::named(&format!("request ({label})"), kind)
}

fn unread_reply() -> Reply {
    Reply::success("reply", Transaction::Committed)
}
