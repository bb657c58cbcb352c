//! One piece of work, followed through all processes of an application.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The requests and messages of one piece of work, in this run and in the run without faults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkStory {
    /// The name of the work, such as "order-3" or "charge_order (web/3)".
    pub subject: String,
    /// How the two runs differ, in one sentence. May be empty.
    pub summary: String,
    /// The processes and the broker, in order of first use.
    pub participants: Vec<String>,
    /// The work in this run, in time order.
    pub arrows: Vec<Arrow>,
    /// The same work in the run without faults. Empty if there is no such run.
    pub without_faults: Vec<Arrow>,
    /// The ids that a check printed.
    pub ids: Vec<LinkedId>,
}

/// An id that a check printed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LinkedId {
    pub id: String,
    /// The first requests and messages of the whole run that contain the id.
    pub occurrences: Vec<Arrow>,
}

/// A request, a message, or an event of one process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Arrow {
    pub at_ns: u64,
    pub from: String,
    /// Equal to `from` for an event of one process.
    pub to: String,
    pub kind: ArrowKind,
    /// A short name, such as "COMMIT", "POST /charges" or "publish charge_order".
    pub label: String,
    /// The statement without its values, or the name and a preview of the message. May be empty.
    pub detail: String,
    /// Such as "201", "UPDATE 1" or "no reply". Empty if no reply is expected.
    pub reply: String,
    /// The fault that was injected here, such as "the reply is lost".
    pub fault: Option<String>,
    /// How the other run differs here, such as "second time" or "missing in this run".
    pub difference: Option<String>,
    /// The linked ids that occur in the body, the statement or the path.
    pub ids: Vec<String>,
    /// The operation that `label` describes. Records of earlier versions lack it.
    pub operation: Option<ArrowOperation>,
    /// The name of the request or the message, such as "COMMIT" or "charge_order". May be empty.
    pub name: String,
    /// The meaning of `difference`. Records of earlier versions lack it.
    pub difference_kind: Option<DifferenceKind>,
    /// Whether it was sent and then lost.
    pub is_lost: bool,
    /// When a publish, a delivery or an ack arrived, if a fault held it. It was sent at `at_ns`.
    pub arrived_ns: Option<u64>,
}

impl Arrow {
    /// Sets `difference_kind`, and its words in `difference`.
    pub fn set_difference(&mut self, kind: Option<DifferenceKind>) {
        self.difference_kind = kind;
        self.difference = kind.map(|kind| kind.describe().to_owned());
    }
}

/// The operation of an [`Arrow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ArrowOperation {
    Request,
    Publish,
    Deliver,
    Redeliver,
    Ack,
    Reject,
    Fault,
    Exit,
    Restart,
}

/// How a run differs from the run without faults at an [`Arrow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// The write failed or was rolled back.
    NoEffect,
    /// The write took effect a second time.
    Repeated,
    /// The write was sent again with the same idempotency key.
    RepeatedWithKey,
    /// Other work made this write before the delayed work made the same one.
    Overtakes,
    /// Only the run without faults has this write or publish.
    Missing,
}

impl DifferenceKind {
    fn describe(self) -> &'static str {
        match self {
            Self::NoEffect => "no effect",
            Self::Repeated => "takes effect again",
            Self::RepeatedWithKey => "again, with the same key",
            Self::Overtakes => "other work, meanwhile",
            Self::Missing => "missing in this run",
        }
    }
}

/// The meaning of an [`Arrow`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ArrowKind {
    /// A request that changes no data, such as a read, `BEGIN` or a savepoint.
    #[default]
    Minor,
    /// A request that changes data or commits.
    Write,
    /// A publish, a delivery or an ack.
    Message,
    /// An event of one process, such as its start.
    Process,
}
