//! Broker errors that a checker must distinguish although they share an AMQP reply code with other errors.
//!
//! AMQP has no field for a finer code, so each one travels as a fixed phrase inside the reply text. The text around the
//! phrase can be reworded. The phrases are frozen: stored histories contain them, and RabbitMQ sends the last three.

use std::fmt;

/// The cause of a `channel.close` or `connection.close`. `Display` writes its phrase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyCause {
    /// The last acks of a closing client cannot be committed, because their queue has no leader.
    NoLeader,
    /// The node's replica is lagging, and has no disk space to catch up.
    ReplicaLagging,
    /// The result of a no-ack `basic.get` is unknown, because a snapshot replaced its log entry.
    GetResultUnknown,
    /// The client settled a delivery tag that is not outstanding.
    UnknownTag,
    /// A publish was rejected in a transaction, where `basic.nack` is not available.
    CommitRefused,
    /// The client did not settle a delivery within the consumer timeout.
    ConsumerTimeout,
}

impl ReplyCause {
    /// Returns whether a reply text carries this cause.
    pub fn is_in(self, text: &str) -> bool {
        text.contains(self.phrase())
    }

    fn phrase(self) -> &'static str {
        match self {
            Self::NoLeader => "no leader within reach",
            Self::ReplicaLagging => "no room to catch up",
            Self::GetResultUnknown => "may have answered with a message",
            Self::UnknownTag => "unknown delivery tag",
            Self::CommitRefused => "partial tx completion",
            Self::ConsumerTimeout => "delivery acknowledgement on channel",
        }
    }
}

impl fmt::Display for ReplyCause {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.phrase())
    }
}
