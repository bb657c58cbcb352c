//! Summarises how an application has handled a fault, so that two faults at one request can be compared.

use ferret_analysis::flow::{Flow, Outcome};

/// Counts only what does not grow with the length of a run, as polls and heartbeats do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Reaction {
    pub(super) exits: usize,
    /// The deliveries and the HTTP requests that were handled, with their retries.
    pub(super) works: usize,
    /// The writes that those handlers committed.
    pub(super) writes: usize,
}

impl Reaction {
    pub fn of(flow: &Flow) -> Self {
        let committed = flow.calls.iter().filter(|call| call.work.is_some() && call.outcome == Outcome::Committed);
        Self {
            exits: flow.changes.iter().filter(|change| change.end.is_some()).count(),
            works: flow.works.iter().filter(|work| !work.is_control()).count(),
            writes: committed.filter(|call| call.may_write()).count(),
        }
    }
}
