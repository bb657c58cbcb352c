//! Why a client's link could not be opened, or could not be used any longer.
//!
//! The text of an error is recorded in the history and enters the trace hash, so it must not be reworded.

use std::io;

use ferret_events::{CloseReason, CloseScope};

/// The failure of a connection or a channel, as seen by a built-in client.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("{reason}")]
    InvalidUrl { reason: String },
    #[error("connect: {0}")]
    Connect(io::Error),
    #[error("read: {0}")]
    Read(io::Error),
    #[error("write: {0}")]
    Write(io::Error),
    #[error("end of stream")]
    EndOfStream,
    #[error("end of stream while waiting for {awaited}")]
    EndOfStreamBefore { awaited: &'static str },
    #[error("no heartbeat from the broker")]
    MissedHeartbeat,
    #[error("the broker refused the protocol header")]
    ProtocolRefused,
    #[error("the broker's frame-max of {bytes} bytes is below the client's")]
    FrameMaxTooSmall { bytes: u32 },
    #[error("malformed frame from the broker: {detail}")]
    MalformedFrame { detail: String },
    #[error("unexpected frame while waiting for {awaited}")]
    UnexpectedFrame { awaited: &'static str },
    #[error("the broker answered with something else than {awaited}")]
    UnexpectedMethod { awaited: &'static str },
    /// The broker replied to a `basic.get` with a method that is not a reply to it.
    #[error("an answer that nobody asked for")]
    UnrequestedReply,
    /// The broker confirmed or nacked a tag that has no outstanding publish.
    #[error("an outcome came for no open publish")]
    StrayOutcome,
    /// The broker delivered a request without its `reply-to` property.
    #[error("a request came without its reply-to")]
    MissingReplyTo,
    /// The broker sent `connection.close` or `channel.close`.
    #[error("{}", scope.reason(*code, text))]
    ClosedByBroker { scope: CloseScope, code: u16, text: String },
    /// The link ended for a reason that the checkers know, such as a timeout.
    #[error("{0}")]
    Ended(CloseReason<'static>),
    /// The link has reported its end in a [`LinkEvent`](crate::link::LinkEvent), with this stored [`CloseReason`].
    #[error("{reason}")]
    Reported { reason: String },
    #[error(transparent)]
    Lapin(::lapin::Error),
}

impl LinkError {
    pub(crate) fn closed_by_broker(scope: CloseScope, code: u16, text: &str) -> Self {
        Self::ClosedByBroker { scope, code, text: text.to_owned() }
    }

    /// Returns whether the broker has refused a request for a reason that no fault explains and no retry removes.
    pub(crate) fn is_refusal(&self) -> bool {
        // ACCESS_REFUSED, RESOURCE_LOCKED and PRECONDITION_FAILED.
        const CODES: [u16; 3] = [403, 405, 406];
        match self {
            Self::ClosedByBroker { code, .. } => CODES.contains(code),
            Self::Lapin(error) => {
                matches!(error.kind(), ::lapin::ErrorKind::ProtocolError(error) if CODES.contains(&error.get_id()))
            }
            _ => false,
        }
    }

    /// Returns `None` for a failure of the socket, the protocol or a client library.
    pub(crate) fn close_reason(&self) -> Option<CloseReason<'_>> {
        match self {
            Self::ClosedByBroker { scope, code, text } => Some(CloseReason::Broker(*scope, *code, text)),
            Self::Ended(reason) => Some(*reason),
            // A `LinkEvent` carries the reason as the history stores it.
            Self::Reported { reason } => Some(CloseReason::parse(reason)),
            _ => None,
        }
    }
}
