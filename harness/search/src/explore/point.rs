//! A failure point: the steps of one run of an exploration, and its place in the plan and in the matrix.

use std::collections::BTreeMap;

use ferret_model::application::{AimedStep, ProcessFault, ProtocolEvent, ProtocolTrigger, Situation};
use ferret_record::PointFault;
use ferret_reports::{RequestRow, RowDetails};

use super::situations::FollowUp;

/// One run of an exploration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    /// The run's timeline.
    pub steps: Vec<AimedStep>,
    /// "billing acks a message from orders".
    pub event: String,
    /// The parts of `event`, for a point at a request.
    pub(super) request: Option<RequestRow>,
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
}

/// The points of one round are all tried before those of the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Round {
    /// At the typical event of a class.
    Typical,
    /// Planned from the run of a typical point.
    FollowUp,
    /// At the first or the last event of a longer class.
    Edge,
    /// Two independent faults, for `--depth 2`.
    Pair,
}

/// The AMQP event at which a point is aimed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EventSite {
    pub(super) trigger: ProtocolTrigger,
    pub(super) route: Route,
    /// The fault of the last step. `None` for the kill of a node.
    pub(super) fault: Option<ProcessFault>,
    /// Whether a second fault may follow, with `--depth 2`.
    pub(super) is_common: bool,
}

impl Point {
    /// Returns each step as an inline TOML table.
    pub fn timeline(&self) -> Vec<String> {
        self.steps.iter().map(AimedStep::to_toml).collect()
    }

    pub(super) fn situation(&self) -> Option<Situation> {
        if let PointFault::Situation(situation) = self.fault { Some(situation) } else { None }
    }

    /// Returns a name for files, such as `billing-ack-crash-after`.
    pub fn slug(&self) -> String {
        format!("{}-{}-{}", self.group, self.subject, self.fault.slug())
    }

    /// Orders points so that the one which is easiest to understand and to repeat comes first.
    pub(super) fn complexity(&self) -> impl Ord + use<> {
        (self.round == Round::Pair, self.situation().is_some(), self.steps.len(), self.rank, self.round)
    }

    /// Orders the rows of the matrix. Rows with two independent faults are last.
    pub fn row_order(&self) -> impl Ord + use<> {
        (self.round == Round::Pair, self.row)
    }

    /// Returns the instance whose AMQP event triggered the last step in a run with these `events`.
    pub(super) fn target<'a>(&self, events: &'a [ProtocolEvent]) -> Option<&'a str> {
        let trigger = &self.site.as_ref()?.trigger;
        let mut counted = events.iter().filter(|event| trigger.counts(event));
        counted.nth(trigger.nth as usize - 1).map(|event| event.process.as_str())
    }
}

/// The queue and the address that the events of a class share, as [patterns](super::pattern).
#[derive(Clone, Debug, PartialEq, Eq)]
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
        row.request.clone_from(&point.request);
        row.columns.insert(point.fault.name().to_owned());
    }
    rows.into_values().collect()
}
