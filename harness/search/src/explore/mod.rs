//! Plans an exploration: the faults to try at the AMQP events and at the requests of a run.
//!
//! Events are equivalent if they have the same process, kind, queue, routing key and `behaviour`, and so probably come
//! from the same code. Every fault is tried at one early event of each class. The commonest faults are also tried at
//! its first and its last event, where start-up and shutdown code runs. `requests` plans the points between processes,
//! and `situations` the longer and combined faults that each process gets once.

pub(crate) mod advice;
mod behaviour;
pub(crate) mod causes;
pub(crate) mod coverage;
pub(crate) mod planner;
mod probes;
mod requests;
pub(crate) mod schedule;
pub(crate) mod situations;
#[cfg(test)]
mod tests;
pub(crate) mod warnings;

use ferret_model::application::{ProcessFault, ProtocolEvent, ProtocolTrigger, Situation, name_pattern as pattern};

pub use crate::compat::explore::*;

/// One run of an exploration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    /// The run's timeline.
    pub steps: Vec<String>,
    /// "billing acks a message from orders".
    pub event: String,
    /// "billing crashes just after it acks a message from orders".
    pub condition: String,
    pub group: String,
    /// Orders the rows of the matrix.
    pub row: usize,
    /// The kind of the event, or the server of the request.
    subject: String,
    label: &'static str,
    /// A fault with a lower rank depends less on timing, and finds more mistakes.
    rank: usize,
    round: Round,
    situation: Option<Situation>,
    /// The points that are planned if this one's run passes.
    follow_up: Option<situations::FollowUp>,
    /// `None` for a point at a request.
    site: Option<EventSite>,
}

/// The points of one round are all tried before those of the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Round {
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
struct EventSite {
    trigger: ProtocolTrigger,
    route: Route,
    /// The fault of the last step. `None` for the kill of a node.
    fault: Option<ProcessFault>,
    /// Whether a second fault may follow, with `--depth 2`.
    is_common: bool,
}

impl Point {
    /// Returns the column of the matrix.
    pub fn fault(&self) -> &'static str {
        self.label
    }

    /// Returns a name for files, such as `billing-ack-crash-after`.
    pub fn slug(&self) -> String {
        format!("{}-{}-{}", self.group, self.subject, self.fault().replace(' ', "-"))
    }

    /// Orders points so that the one which is easiest to understand and to repeat comes first.
    fn complexity(&self) -> impl Ord + use<> {
        (self.round == Round::Pair, self.situation.is_some(), self.steps.len(), self.rank, self.round)
    }

    /// Orders the rows of the matrix. Rows with two independent faults are last.
    #[doc(hidden)]
    pub fn row_order(&self) -> impl Ord + use<> {
        (self.round == Round::Pair, self.row)
    }

    /// Returns the instance whose AMQP event triggered the last step in a run with these `events`.
    fn target<'a>(&self, events: &'a [ProtocolEvent]) -> Option<&'a str> {
        let trigger = &self.site.as_ref()?.trigger;
        let mut counted = events.iter().filter(|event| trigger.counts(event));
        counted.nth(trigger.nth as usize - 1).map(|event| event.process.as_str())
    }
}

/// The queue and the address that the events of a class share, as [`pattern`]s.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Route {
    /// Set for deliveries and acks.
    queue: Option<String>,
    /// The exchange and the routing key. The key is `*` if the process uses too many.
    address: Option<(String, String)>,
}
