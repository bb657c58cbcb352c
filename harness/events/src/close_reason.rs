//! Why a client's channel ended. Clients record a [`CloseReason`], and checkers decide by it.
//!
//! Events carry the reason as a string, which is stored and is part of the trace hash. The strings in this file are
//! therefore a frozen file format, and must not be reworded.

use std::{fmt, time::Duration};

use warren_platform::reply::ReplyCause;

/// The typed form of the `reason` of [`EventKind::ChannelLost`](crate::EventKind::ChannelLost).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason<'a> {
    LoadStopped,
    DoneConsuming,
    DonePolling,
    DoneLocking,
    DoneChanging,
    /// A consumer disconnected on its `leave-every` schedule.
    Left,
    /// A consumer went silent without closing its socket.
    Unplugged,
    LockPublished,
    ClientCrashed,
    /// The client closed the channel and received `channel.close-ok`.
    ChannelCloseOk,
    /// The client dropped the connection without a handshake.
    HungUp,
    /// The final drain found the queue empty.
    FoundEmpty,
    /// The final drain needs another round for the queue.
    NotEmptyYet,
    /// The client received `connection.close-ok`.
    ConnectionCloseOk,
    /// The broker sent `basic.cancel`.
    ConsumerCancelled,
    /// An application under test closed the channel.
    AppClosed,
    /// An application under test lost its connection.
    AppConnectionLost,
    OpenTimeout,
    DrainConsumeTimeout,
    DrainGetTimeout,
    /// A publish had no outcome within this time.
    PublishTimeout(Duration),
    /// A request had no reply within this time.
    RequestTimeout(Duration),
    /// The broker sent a close method with this reply code and reply text.
    Broker(CloseScope, u16, &'a str),
    /// An error of the socket, the frame decoder or a client library.
    Other(&'a str),
}

/// The object that the broker closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseScope {
    Channel,
    Connection,
    /// A channel, in reply to a request that the broker refused.
    Request,
    /// A channel of an application under test.
    AppChannel,
}

/// The stored form of every reason without fields.
const PLAIN: &[(CloseReason<'static>, &str)] = &[
    (CloseReason::LoadStopped, "load stopped"),
    (CloseReason::DoneConsuming, "done consuming"),
    (CloseReason::DonePolling, "done polling"),
    (CloseReason::DoneLocking, "done locking"),
    (CloseReason::DoneChanging, "done changing"),
    (CloseReason::Left, "left"),
    (CloseReason::Unplugged, "its cable was pulled"),
    (CloseReason::LockPublished, "the lock is in its queue"),
    (CloseReason::ClientCrashed, "the client crashed"),
    (CloseReason::ChannelCloseOk, "closed by its client"),
    (CloseReason::HungUp, "hung up by its client"),
    (CloseReason::FoundEmpty, "found empty"),
    (CloseReason::NotEmptyYet, "not found empty yet"),
    (CloseReason::ConnectionCloseOk, "closed"),
    (CloseReason::ConsumerCancelled, "consumer cancelled by the broker"),
    (CloseReason::AppClosed, "closed by the client"),
    (CloseReason::AppConnectionLost, "the connection was lost"),
    (CloseReason::OpenTimeout, "no answer within 10 s while opening"),
    (CloseReason::DrainConsumeTimeout, "no answer to a consume within 5 s"),
    (CloseReason::DrainGetTimeout, "no answer to a get within 5 s"),
];
const PUBLISH_TIMEOUT: &str = "no outcome within ";
const REQUEST_TIMEOUT: &str = "no answer within ";

impl CloseScope {
    const ALL: [Self; 4] = [Self::Channel, Self::Connection, Self::Request, Self::AppChannel];

    /// Returns the stored form of a close by the broker in this scope.
    pub fn reason(self, code: u16, text: &str) -> String {
        CloseReason::Broker(self, code, text).to_string()
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Channel => "channel closed: ",
            Self::Connection => "connection closed: ",
            Self::Request => "",
            Self::AppChannel => "closed by the broker: ",
        }
    }
}

impl<'a> CloseReason<'a> {
    /// Reads the stored form, which `Display` writes.
    pub fn parse(stored: &'a str) -> Self {
        let timeout = |prefix| parse_duration(stored.strip_prefix(prefix)?);
        let by_broker = |scope: CloseScope| {
            let (code, text) = stored.strip_prefix(scope.prefix())?.split_once(' ')?;
            Some(Self::Broker(scope, code.parse().ok()?, text))
        };
        PLAIN
            .iter()
            .find_map(|&(reason, text)| (text == stored).then_some(reason))
            .or_else(|| timeout(PUBLISH_TIMEOUT).map(Self::PublishTimeout))
            .or_else(|| timeout(REQUEST_TIMEOUT).map(Self::RequestTimeout))
            .or_else(|| CloseScope::ALL.into_iter().find_map(by_broker))
            .unwrap_or(Self::Other(stored))
    }

    /// Returns whether a built-in client closed the channel and, unless a fault interfered, received `close-ok`.
    pub fn is_clean(self) -> bool {
        matches!(
            self,
            Self::LoadStopped | Self::DoneConsuming | Self::DonePolling | Self::ChannelCloseOk | Self::FoundEmpty
        )
    }

    /// Returns whether a built-in client chose to disconnect, or the harness stopped it.
    pub fn is_voluntary(self) -> bool {
        self.is_clean()
            || matches!(
                self,
                Self::DoneLocking
                    | Self::DoneChanging
                    | Self::Left
                    | Self::Unplugged
                    | Self::LockPublished
                    | Self::ClientCrashed
                    | Self::HungUp
                    | Self::NotEmptyYet
            )
    }

    /// Returns whether the client stopped waiting for the broker.
    pub fn is_timeout(self) -> bool {
        matches!(
            self,
            Self::OpenTimeout
                | Self::DrainConsumeTimeout
                | Self::DrainGetTimeout
                | Self::PublishTimeout(_)
                | Self::RequestTimeout(_)
        )
    }

    /// Returns whether the broker reported that a queue or exchange does not exist.
    pub fn is_not_found(self) -> bool {
        // lapin's errors have the name of the reply code instead of its number.
        matches!(self, Self::ConsumerCancelled | Self::Broker(_, 404, _)) || self.reply_text().contains("NOT_FOUND")
    }

    /// Returns whether RabbitMQ has said that the queue does not exist. It has the same reply code, with another text,
    /// for a queue that exists and does not run.
    pub fn is_missing_queue(self) -> bool {
        self.reply_text().contains("NOT_FOUND - no queue ")
    }

    pub fn is_precondition_failed(self) -> bool {
        matches!(self, Self::Broker(_, 406, _))
    }

    pub fn has_cause(self, cause: ReplyCause) -> bool {
        cause.is_in(self.reply_text())
    }

    /// Returns the broker's reply text, or a client library's error, which may quote it.
    fn reply_text(self) -> &'a str {
        match self {
            Self::Broker(_, _, text) | Self::Other(text) => text,
            _ => "",
        }
    }
}

impl fmt::Display for CloseReason<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PublishTimeout(timeout) => write!(out, "{PUBLISH_TIMEOUT}{timeout:?}"),
            Self::RequestTimeout(timeout) => write!(out, "{REQUEST_TIMEOUT}{timeout:?}"),
            Self::Broker(scope, code, text) => write!(out, "{}{code} {text}", scope.prefix()),
            Self::Other(text) => out.write_str(text),
            _ => out.write_str(PLAIN.iter().find(|(reason, _)| reason == self).expect("listed in PLAIN").1),
        }
    }
}

/// Reads the `Debug` form of a duration, such as `1.5s`.
fn parse_duration(text: &str) -> Option<Duration> {
    [("ns", 1e9), ("µs", 1e6), ("ms", 1e3), ("s", 1.0)].into_iter().find_map(|(unit, per_second)| {
        Duration::try_from_secs_f64(text.strip_suffix(unit)?.parse::<f64>().ok()? / per_second).ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_survives_a_round_trip() {
        let timeouts = [0, 7, 1_500, 300_000_000, 1_100_000_000, 86_400_000_000_001].map(Duration::from_nanos);
        let reasons = PLAIN
            .iter()
            .map(|(reason, _)| *reason)
            .chain(timeouts.map(CloseReason::PublishTimeout))
            .chain(timeouts.map(CloseReason::RequestTimeout))
            .chain(CloseScope::ALL.map(|scope| CloseReason::Broker(scope, 320, "CONNECTION_FORCED - left")))
            .chain(["", "end of stream"].map(CloseReason::Other));
        for reason in reasons {
            assert_eq!(CloseReason::parse(&reason.to_string()), reason);
        }
    }

    #[test]
    fn the_strings_of_stored_histories_keep_their_meaning() {
        for (stored, expected) in [
            ("load stopped", "clean voluntary"),
            ("done consuming", "clean voluntary"),
            ("done polling", "clean voluntary"),
            ("done locking", "voluntary"),
            ("done changing", "voluntary"),
            ("left", "voluntary"),
            ("its cable was pulled", "voluntary"),
            ("the lock is in its queue", "voluntary"),
            ("the client crashed", "voluntary"),
            ("closed by its client", "clean voluntary"),
            ("hung up by its client", "voluntary"),
            ("found empty", "clean voluntary"),
            ("not found empty yet", "voluntary"),
            ("closed", ""),
            ("consumer cancelled by the broker", "not-found"),
            ("closed by the client", ""),
            ("the connection was lost", ""),
            ("no answer within 10 s while opening", "timeout"),
            ("no answer to a consume within 5 s", "timeout"),
            ("no answer to a get within 5 s", "timeout"),
            ("no outcome within 1.5s", "timeout"),
            ("no answer within 500ms", "timeout"),
            ("channel closed: 404 NOT_FOUND - no queue 'q'", "not-found"),
            ("closed by the broker: 404 NOT_FOUND - no queue 'q'", "not-found"),
            ("406 PRECONDITION_FAILED - queue 'q' in use", "refused"),
            ("connection closed: 504 CHANNEL_ERROR - channel 404 is not open", ""),
        ] {
            let reason = CloseReason::parse(stored);
            assert_ne!(reason, CloseReason::Other(stored));
            assert_eq!(reason.to_string(), stored);
            let classes = [
                (reason.is_clean(), "clean"),
                (reason.is_voluntary(), "voluntary"),
                (reason.is_timeout(), "timeout"),
                (reason.is_not_found(), "not-found"),
                (reason.is_precondition_failed(), "refused"),
            ];
            let classes: Vec<_> = classes.into_iter().filter_map(|(is, name)| is.then_some(name)).collect();
            assert_eq!(classes.join(" "), expected, "{stored}");
        }
    }

    #[test]
    fn stored_reply_texts_keep_their_cause_even_inside_a_library_error() {
        let replies = [
            (ReplyCause::NoLeader, "the last acks may be lost: a queue has no leader within reach"),
            (ReplyCause::ReplicaLagging, "this node's disk has no room to catch up with a queue"),
            (ReplyCause::GetResultUnknown, "queue 'q' may have answered with a message that is lost by now"),
            (ReplyCause::UnknownTag, "unknown delivery tag 7"),
            (ReplyCause::CommitRefused, "partial tx completion"),
            (ReplyCause::ConsumerTimeout, "delivery acknowledgement on channel 1 timed out"),
        ];
        for (expected, text) in replies {
            for stored in [format!("channel closed: 406 {text}"), format!("protocol error: {text}")] {
                for (cause, _) in replies {
                    assert_eq!(CloseReason::parse(&stored).has_cause(cause), cause == expected, "{stored}");
                }
            }
        }
        assert!(CloseReason::parse("protocol error: NOT_FOUND - no queue 'q'").is_not_found());
    }
}
