//! The faults that an exploration tries at a request of one process to another.
//!
//! An *effect* is a request that makes writes durable: a commit, a write outside a transaction, or any request of an
//! unknown protocol. `hold` finds lost updates, and a publish that precedes its commit. It needs a second handler that
//! can run meanwhile. `delay-reply` also finds locks that expire.

use std::time::Duration;

use ferret_analysis::flow::{ServerError, scenario_error};
use ferret_record::PointFault;
use ferret_scenario::application::{LinkFault, Moment, ProcessAction, ProcessFault, RequestPart};

/// A late reply waits at most this long. That is past the usual timeout of 30 s.
const LATE_REPLY: Duration = Duration::from_secs(35);
const DOWNTIME: Duration = Duration::from_secs(5);
/// The downtime ends after this many retries of a message. Those during the restart must also fit into the default
/// delivery limit of 20.
const DOWNTIME_RETRIES_MAX: u64 = 10;

/// What a request does to the state of its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It makes writes durable: a commit, or a write outside a transaction. A request of an unknown protocol may.
    Effect,
    /// A write within a transaction.
    Write,
    Read,
    /// It begins, structures or ends a transaction, and commits no write.
    Control,
    /// A login or a health check.
    Overhead,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Probe {
    LoseReply,
    LoseRequest,
    /// For this long.
    Hold(Duration),
    Error(ServerError),
    CrashAfter,
    LateReply,
    CrashBefore,
    Restart,
    Down,
}

/// The words for one request.
pub(super) struct Wording<'a> {
    pub client: &'a str,
    pub server: &'a str,
    /// "COMMIT", or "second UPDATE accounts".
    pub request: &'a str,
    /// " in `charge_order`", or nothing.
    pub place: &'a str,
}

impl Probe {
    /// Returns whether the fault can show something at a request with this role that no other fault shows.
    ///
    /// A crash anywhere in a transaction leaves the same state as one just before its commit. And the client cannot
    /// tell a lost reply to a read from a lost request.
    pub fn fits(self, role: Role) -> bool {
        match self {
            Self::LoseRequest | Self::Restart | Self::Down => true,
            Self::LoseReply | Self::CrashAfter | Self::CrashBefore => role == Role::Effect,
            Self::LateReply => matches!(role, Role::Effect | Role::Read),
            Self::Hold(_) | Self::Error(ServerError::Deadlock) => !matches!(role, Role::Control | Role::Overhead),
            Self::Error(_) => matches!(role, Role::Effect | Role::Read),
        }
    }

    /// Returns the column of the matrix.
    pub fn column(self) -> PointFault {
        match self {
            Self::LoseReply => PointFault::LoseReply,
            Self::LoseRequest => PointFault::LoseRequest,
            Self::Hold(_) => PointFault::Hold,
            Self::Error(_) => PointFault::FailRequest,
            Self::CrashAfter => PointFault::KillAfter,
            Self::LateReply => PointFault::DelayReply,
            Self::CrashBefore => PointFault::KillBefore,
            Self::Restart => PointFault::KillServer,
            Self::Down => PointFault::KillServerLong,
        }
    }

    /// Places the fault among those of AMQP events, whose ranks are multiples of ten.
    pub fn rank(self) -> usize {
        match self {
            Self::LoseReply => 51,
            Self::Hold(_) => 52,
            Self::LoseRequest => 53,
            Self::LateReply => 54,
            Self::Error(_) => 65,
            Self::CrashAfter => 66,
            Self::CrashBefore => 115,
            Self::Restart => 165,
            Self::Down => 166,
        }
    }

    /// Returns the event at which the step begins.
    pub fn start(self) -> (Moment, RequestPart) {
        match self {
            Self::CrashAfter => (Moment::Before, RequestPart::Reply),
            Self::Restart => (Moment::After, RequestPart::Reply),
            _ => (Moment::Before, RequestPart::Request),
        }
    }

    /// `client` is a group, and `server` is the process that got the request.
    pub fn action(self, client: &str, server: &str) -> ProcessAction {
        match self {
            Self::LoseReply => ProcessAction::on_request(LinkFault::LoseReply),
            Self::LoseRequest => ProcessAction::on_request(LinkFault::LoseRequest),
            Self::Hold(_) => ProcessAction::on_request(LinkFault::Hold),
            Self::LateReply => ProcessAction::on_request(LinkFault::DelayReply),
            Self::Error(error) => {
                let mut action = ProcessAction::on_request(LinkFault::FailRequest);
                action.link.error = Some(scenario_error(error));
                action
            }
            Self::CrashAfter | Self::CrashBefore => ProcessAction::new(ProcessFault::Kill, client),
            Self::Restart | Self::Down => ProcessAction::new(ProcessFault::Kill, server),
        }
    }

    pub fn lasts(self) -> Option<Duration> {
        match self {
            Self::Hold(time) => Some(time),
            Self::LateReply => Some(LATE_REPLY),
            Self::Down => Some(DOWNTIME),
            _ => None,
        }
    }

    pub fn max_retries(self) -> Option<u64> {
        (self == Self::Down).then_some(DOWNTIME_RETRIES_MAX)
    }

    /// Describes the failure point as the clause after "If".
    pub fn condition(self, Wording { client, server, request, place }: &Wording<'_>) -> String {
        match self {
            Self::LoseReply => format!("the reply to {client}'s {request} is lost{place}"),
            Self::LoseRequest => format!("the connection to {server} breaks before {client}'s {request}{place}"),
            Self::Hold(_) => format!("{client}'s {request} is delayed{place} while other work goes on"),
            Self::Error(error) => {
                format!("{server} answers {client}'s {request} with {}{place}", scenario_error(error).describe())
            }
            Self::CrashAfter => format!("{client} crashes just after its {request}{place}"),
            Self::LateReply => format!("the reply to {client}'s {request} is very late{place}"),
            Self::CrashBefore => format!("{client} crashes just before its {request}{place}"),
            Self::Restart => format!("{server} crashes and restarts just after {client}'s {request}{place}"),
            Self::Down => format!("{server} is down for {} s at {client}'s {request}{place}", DOWNTIME.as_secs()),
        }
    }
}
