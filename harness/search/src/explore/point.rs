//! A failure point: the steps of one run of an exploration, and its place in the plan and in the matrix.

use std::collections::BTreeMap;

use ferret_record::PointFault;
use ferret_reports::{RequestRow, RowDetails};
use ferret_scenario::application::{AimedStep, ProcessFault, ProtocolEvent, ProtocolTrigger, Situation};

use super::{broker::AimedFault, situations::FollowUp};

const AFTER_FAULT: &str = "after a fault: ";

/// One run of an exploration.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Point {
    /// The timeline of an application's run.
    pub steps: Vec<AimedStep>,
    /// "billing acks a message from orders".
    pub event: String,
    /// `None` for a point at an AMQP event.
    pub(super) request: Option<RequestSite>,
    /// "billing crashes just after it acks a message from orders".
    pub condition: String,
    pub group: String,
    /// Orders the rows of the matrix.
    pub row: usize,
    /// The kind of the event, or the server of the request.
    pub(super) subject: String,
    pub fault: PointFault,
    /// A fault with a lower rank depends less on timing, and finds more mistakes.
    pub(super) rank: usize,
    pub(super) round: Round,
    /// The points that are planned if this one's run passes.
    pub(super) follow_up: Option<FollowUp>,
    /// `None` for a point at a request.
    pub(super) site: Option<EventSite>,
    /// The steps that an exploration of the broker adds to the scenario's timeline.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) broker_faults: Vec<AimedFault>,
}

/// Of the waiting points, those of the earliest round are tried first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub(super) enum Round {
    /// At the typical event of a class.
    Typical,
    /// Planned from the run of a typical point.
    FollowUp,
    /// At a request or an event that only the run of another point has.
    Recovery,
    /// At control traffic, a poll or the set-up of a connection.
    Late,
    /// At the first or the last event of a longer class. Optional.
    Edge,
    /// It probably shows nothing that a point of an earlier round does not. Optional.
    Similar,
    /// Two independent faults, for `--depth 2`.
    Pair,
}

/// The AMQP event at which a point is aimed.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct EventSite {
    pub(super) trigger: ProtocolTrigger,
    pub(super) route: Route,
    /// The fault of the last step. `None` for the kill of a node.
    pub(super) fault: Option<ProcessFault>,
    /// Whether a second fault may follow, with `--depth 2`.
    pub(super) is_common: bool,
    /// Whether the run without faults suggests that the point fails.
    #[serde(default)]
    pub(super) is_suggested: bool,
}

/// The request at which a point is aimed.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct RequestSite {
    /// The parts of [`Point::event`].
    pub(super) row: RequestRow,
    pub(super) comparison: Option<usize>,
    pub(super) recovery_class: Option<String>,
}

impl Point {
    /// Returns each step as an inline TOML table.
    pub fn timeline(&self) -> Vec<String> {
        self.steps.iter().map(AimedStep::to_toml).chain(self.broker_faults.iter().map(AimedFault::to_toml)).collect()
    }

    pub fn is_of_broker(&self) -> bool {
        !self.broker_faults.is_empty()
    }

    pub(super) fn situation(&self) -> Option<Situation> {
        if let PointFault::Situation(situation) = self.fault { Some(situation) } else { None }
    }

    pub(super) fn is_suggested(&self) -> bool {
        self.site.as_ref().is_some_and(|site| site.is_suggested)
    }

    pub(super) fn is_optional(&self) -> bool {
        matches!(self.round, Round::Edge | Round::Similar) && self.follow_up.is_none()
    }

    /// Returns whether the point includes a crash, and is tried only if the plain crashes pass.
    pub(super) fn follows_crashes(&self) -> bool {
        self.situation() == Some(Situation::PowerLoss) || self.tests_stale_tag()
    }

    /// Returns whether the point's run is searched for recovery code.
    pub(super) fn extends_plan(&self) -> bool {
        self.round <= Round::FollowUp && !self.follows_crashes()
    }

    /// Identifies a set of points of one handler: a server's error and a broken connection at one effect, and that
    /// error at the other effects. The latter are optional if the first two runs have the same reaction.
    pub(super) fn comparison(&self) -> Option<usize> {
        self.request.as_ref()?.comparison
    }

    /// Returns the point that has the faults of `first`, and then this one's.
    pub(super) fn preceded_by(mut self, first: &Self) -> Self {
        self.steps.splice(..0, first.steps.iter().cloned());
        self.broker_faults.splice(..0, first.broker_faults.iter().cloned());
        self.condition = format!("{}, and then {}", first.condition, self.condition);
        self.event.insert_str(0, AFTER_FAULT);
        if let Some(request) = &mut self.request {
            request.row.work.insert_str(0, AFTER_FAULT);
        }
        self
    }

    pub fn is_second_fault(&self) -> bool {
        matches!(self.round, Round::Recovery | Round::Pair)
    }

    /// Returns a name for files, such as `billing-ack-crash-after`.
    pub fn slug(&self) -> String {
        if self.is_of_broker() {
            return format!("{}-{}", self.subject, self.fault.slug());
        }
        format!("{}-{}-{}", self.group, self.subject, self.fault.slug())
    }

    /// Orders points so that the one which is easiest to understand and to repeat comes first.
    pub(super) fn complexity(&self) -> impl Ord + use<> {
        (self.is_second_fault(), self.situation().is_some(), self.steps.len(), self.rank, self.round)
    }

    /// Orders the rows of the matrix. Rows with two independent faults are last.
    pub fn row_order(&self) -> impl Ord + use<> {
        (self.is_second_fault(), self.row)
    }

    /// Returns the instance whose AMQP event triggered the last step in a run with these `events`.
    pub(super) fn target<'a>(&self, events: &'a [ProtocolEvent]) -> Option<&'a str> {
        let trigger = &self.site.as_ref()?.trigger;
        let mut counted = events.iter().filter(|event| trigger.counts(event));
        counted.nth(trigger.nth as usize - 1).map(|event| event.process.as_str())
    }
}

/// The queue and the address that the events of a class share, as [patterns](super::pattern).
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Route {
    /// Set for deliveries and acks.
    pub(super) queue: Option<String>,
    /// The exchange and the routing key. The key is `*` if the process uses too many.
    pub(super) address: Option<(String, String)>,
}

/// Returns the rows of the matrix that has these points.
pub fn row_details<'a>(points: impl IntoIterator<Item = &'a Point>) -> Vec<RowDetails> {
    let mut rows: BTreeMap<&str, RowDetails> = BTreeMap::new();
    for point in points {
        let row = rows.entry(&point.event).or_default();
        row.event.clone_from(&point.event);
        row.request = point.request.as_ref().map(|request| request.row.clone());
        row.columns.insert(point.fault.name().to_owned());
    }
    rows.into_values().collect()
}
