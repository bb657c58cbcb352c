//! The size of a scenario, as a measure of how hard it is to understand.

use std::time::Duration;

use ferret_record::{RunResult, plural_ending};
use ferret_reports::grouped;
use ferret_scenario::{Action, Scenario};

/// The size of a scenario. Sizes are compared field by field, in declaration order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size {
    /// The number of fault steps. Heal and restart steps are not counted.
    pub faults: usize,
    /// The number of publishes, including retries.
    pub messages: u64,
    pub clients: u32,
    pub queues: usize,
    pub nodes: u64,
    /// The duration of the load phase.
    pub duration: Duration,
    /// How long the whole run takes, in whole virtual seconds.
    pub simulated: u64,
    /// The length of the scenario file in bytes. This breaks ties in favor of rounder numbers and more defaults.
    pub text: usize,
}

impl Size {
    pub(crate) fn of_run(scenario: &Scenario, record: &RunResult) -> Self {
        let publishers = scenario.publishers.iter().map(|group| group.count);
        let consumers = scenario.consumers.iter().map(|group| group.count);
        let getters = scenario.getters.iter().map(|group| group.count);
        let lockers = scenario.lockers.iter().map(|group| group.count);
        let subscribers = scenario.subscribers.iter().map(|group| group.count);
        let admins = scenario.admins.iter().map(|group| group.count);
        Self {
            faults: faults(scenario),
            messages: record.messages.published,
            clients: publishers.chain(consumers).chain(getters).chain(lockers).chain(admins).chain(subscribers).sum(),
            queues: scenario.queues.len(),
            nodes: scenario.cluster.nodes,
            duration: scenario.run.duration,
            simulated: record.virtual_seconds as u64,
            text: scenario.to_toml().len(),
        }
    }

    /// Describes the reduction from `before` to `self`, such as "9 faults → 1, 24,000 messages → 7".
    pub fn less_than(&self, before: &Self) -> String {
        let seconds = |duration: Duration| format!("{:.1}", duration.as_secs_f64());
        let mut parts = Vec::new();
        let mut part = |what: &str, old: String, new: String| {
            if old != new {
                parts.push(format!("{old} {what} → {new}"));
            }
        };
        part(
            &format!("fault{}", plural_ending(before.faults as u64)),
            before.faults.to_string(),
            self.faults.to_string(),
        );
        part("messages", grouped(before.messages), grouped(self.messages));
        part("clients", before.clients.to_string(), self.clients.to_string());
        part(
            &format!("queue{}", plural_ending(before.queues as u64)),
            before.queues.to_string(),
            self.queues.to_string(),
        );
        part("nodes", before.nodes.to_string(), self.nodes.to_string());
        part("s of load", seconds(before.duration), seconds(self.duration));
        if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") }
    }
}

/// Counts the steps that inject a fault.
pub(super) fn faults(scenario: &Scenario) -> usize {
    scenario.steps.iter().filter(|step| !is_recovery(&step.action)).count()
}

pub(super) fn is_recovery<N>(action: &Action<N>) -> bool {
    matches!(action, Action::Heal | Action::Restart { .. })
}
