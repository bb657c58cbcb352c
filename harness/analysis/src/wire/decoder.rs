//! The trait that each protocol implements.
//!
//! An observer must read both directions, and skip a large message without holding it. That rules out the usual crates.
//! `pgwire`, `mysql_common` and `redis-protocol` buffer whole messages. `postgres-protocol` parses only the server's
//! messages. `sqlparser` rejects a statement that is truncated or outside its grammar. HTTP heads use `httparse`.
//!
//! A connection that stops parsing counts as an unknown protocol from then on. TLS, compression, upgrades, replication,
//! and the Redis commands `MONITOR` and `CLIENT REPLY` have that effect.
//!
//! `tests/record/record.py` records real clients and servers, and checks the server's state after each refusal. The
//! tests replay, split and mutate those recordings. Set `PROPTEST_CASES=20000` for a longer run.

use std::collections::VecDeque;

use crate::wire::{
    Protocol, Refusal, Reply, Request, RequestId, RequestKind, ServerError, Transaction,
    chunk::{ClientChunk, ServerChunk},
};

/// The most unanswered requests that a decoder tracks.
const PIPELINE_MAX: usize = 1 << 18;
const NAME_CHARACTERS_MAX: usize = 100;
pub(crate) const SHAPE_CHARACTERS_MAX: usize = 300;

/// The state machine of one protocol. It reads each chunk to its end, and cuts it into parts.
pub(crate) trait Decoder: Send + Sync {
    fn protocol(&self) -> Protocol;

    fn client_sent(&mut self, chunk: &mut ClientChunk) -> Result<(), Opaque>;

    fn server_sent(&mut self, chunk: &mut ServerChunk) -> Result<(), Opaque>;

    /// Returns the reply to the oldest unanswered request, if the end of the connection completes it.
    fn server_closed(&mut self) -> Option<Reply> {
        None
    }

    fn refusal(&self, error: ServerError) -> Option<Refusal>;
}

/// The rest of the stream cannot be parsed: it is malformed, encrypted, compressed or in another protocol.
#[derive(Debug)]
pub(crate) struct Opaque;

/// Appends to a decoder's queue of unanswered requests, unless it is full.
pub(crate) fn enqueue<T>(queue: &mut VecDeque<T>, request: T) -> Result<(), Opaque> {
    if queue.len() == PIPELINE_MAX {
        return Err(Opaque);
    }
    queue.push_back(request);
    Ok(())
}

impl Request {
    /// A request without values or errors. It gets its id when it is announced.
    pub(crate) fn new(name: &str, shape: &str, kind: RequestKind) -> Self {
        Self {
            id: RequestId(0),
            name: name.chars().take(NAME_CHARACTERS_MAX).collect(),
            shape: shape.chars().take(SHAPE_CHARACTERS_MAX).collect(),
            kind,
            values: Vec::new(),
            idempotency_key: None,
            errors: Vec::new(),
        }
    }

    /// A request whose shape is its name.
    pub(crate) fn named(name: &str, kind: RequestKind) -> Self {
        Self::new(name, name, kind)
    }
}

impl RequestKind {
    pub(crate) fn is_write(self) -> bool {
        matches!(self, Self::Write | Self::Accumulate)
    }
}

impl Reply {
    pub(crate) fn success(status: &str, transaction: Transaction) -> Self {
        Self { status: status.to_owned(), is_error: false, rows: None, transaction }
    }

    pub(crate) fn error(code: &str, transaction: Transaction) -> Self {
        Self { status: format!("ERROR {code}").trim_end().to_owned(), is_error: true, rows: None, transaction }
    }

    pub(crate) fn with_rows(count: u64, transaction: Transaction) -> Self {
        let status = if count == 1 { "1 row".to_owned() } else { format!("{count} rows") };
        Self { status, is_error: false, rows: Some(count), transaction }
    }
}
