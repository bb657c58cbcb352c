//! The results of an [`Observer`](crate::wire::Observer).

use crate::wire::Word;

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Postgres,
    MySql,
    Redis,
    Http,
    /// Not recognized yet, not supported, encrypted, or no longer parsable.
    Other,
}

impl Protocol {
    /// The name for messages to users.
    pub fn name(self) -> &'static str {
        match self {
            Self::Postgres => "PostgreSQL",
            Self::MySql => "MySQL",
            Self::Redis => "Redis",
            Self::Http => "HTTP",
            Self::Other => "TCP",
        }
    }
}

/// The number of a request within its connection, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Consecutive bytes of a chunk from the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientPart {
    pub length: usize,
    /// The request that this part announces. It has no effect if this part and all later bytes are dropped.
    pub request: Option<Request>,
    /// Further values of a request that an earlier chunk announced.
    pub more_values: Option<(RequestId, Vec<Word>)>,
}

/// Consecutive bytes of a chunk from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerPart {
    /// Zero if the server skipped the request.
    pub length: usize,
    /// The request that these bytes answer. Unsolicited bytes have none, and neither has an interim answer such as
    /// `100 Continue`.
    pub request: Option<RequestId>,
    /// Set on the last part of a reply.
    pub end: Option<Reply>,
}

/// A request, without the text of its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub id: RequestId,
    /// The name that a scenario uses, such as `UPDATE orders` or `POST /orders/*/tracking`.
    pub name: String,
    /// The whole statement or path, with `?` for each value. It has at most 300 characters.
    pub shape: String,
    pub kind: RequestKind,
    /// The distinct words of the values. There are at most 64, including those in [`ClientPart::more_values`].
    pub values: Vec<Word>,
    pub idempotency_key: Option<Word>,
    /// The errors that [`Observer::refusal`](crate::wire::Observer::refusal) can produce for this request.
    pub errors: Vec<ServerError>,
}

impl Request {
    pub(crate) const OPAQUE: &str = "request";

    /// Returns whether not even the name could be read. The shape is then the length of the request's first piece.
    pub fn is_opaque(&self) -> bool {
        self.name == Self::OPAQUE
    }

    /// Returns the command or the method, such as `UPDATE`.
    pub fn verb(&self) -> &str {
        self.name.split(' ').next().unwrap_or_default()
    }

    /// Returns the table, the key or the path.
    pub fn object(&self) -> Option<&str> {
        self.name.split(' ').nth(1)
    }

    /// Returns whether the request overwrites what an earlier one has stored. An `INSERT` does so only as an upsert.
    pub(crate) fn replaces_values(&self) -> bool {
        self.kind == RequestKind::Write
            && (self.verb() != "INSERT" || self.shape.to_ascii_uppercase().contains(" UPDATE "))
    }
}

/// The effect of a request on the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RequestKind {
    /// Sets up or inspects the connection.
    Session,
    /// Tests whether the server answers.
    Health,
    Begin,
    Savepoint,
    RollbackToSavepoint,
    Commit,
    Rollback,
    Read,
    /// A write that is not known to accumulate.
    Write,
    /// A write that changes the state again if it is repeated.
    Accumulate,
    Unknown,
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// A short text without user data, such as `201`, `UPDATE 1` or `ERROR 40P01`.
    pub status: String,
    pub is_error: bool,
    /// The number of rows that were affected or returned.
    pub rows: Option<u64>,
    pub transaction: Transaction,
}

/// The fate of a connection's undecided writes, including those of the request that was just answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transaction {
    Open,
    Committed,
    RolledBack,
}

/// An error that a correct server may return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServerError {
    /// PostgreSQL's 40P01, or MySQL's 1213.
    Deadlock,
    /// PostgreSQL's 57P01, or MySQL's 1053.
    Shutdown,
    /// Redis's `LOADING`.
    Loading,
    /// HTTP's 503.
    Unavailable,
    /// HTTP's 429.
    TooManyRequests,
}

/// How to make a request fail, and leave the server in the state that the error implies.
///
/// The observer must see the client's original bytes and the server's original bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Send `request` to the server in place of the request's part. If `reply` is set, it replaces the server's reply.
    Replace { request: Vec<u8>, reply: Option<Vec<u8>> },
    /// Forward nothing more. After the earlier replies, send `reply` and close.
    Close { reply: Vec<u8> },
}
