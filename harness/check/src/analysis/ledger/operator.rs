//! Looks up the shovels and the wiped disks of a history.

use ferret_events::{NodeDown, QueueId};

use super::{Attempt, Crash, Ledger, Position};
use crate::analysis::{queue_rules::dead_letter_targets, verdict::describe_exit};

impl Ledger<'_> {
    /// Returns the queues that a publish can reach besides the `routed` ones.
    pub(super) fn indirect_targets(&self, routed: &[QueueId]) -> Vec<QueueId> {
        // A shovel that reads from an exchange can get any publish.
        let from_outside = self.history.conditions.operator.shovels.iter().filter(|shovel| shovel.source.is_none());
        let mut targets: Vec<QueueId> = from_outside.flat_map(|shovel| &shovel.destinations).copied().collect();
        if targets.is_empty() {
            return dead_letter_targets(self.history, routed);
        }

        targets.extend(dead_letter_targets(self.history, &[routed, &targets].concat()));
        targets.sort_unstable();
        targets.dedup();
        targets
    }

    /// Returns whether a shovel can have had the message before its delivery from the queue of `copy` at `received`.
    pub(super) fn may_be_shovelled(&self, copy: &Attempt, received: Position) -> bool {
        let operator = &self.history.conditions.operator;
        let published = self.time(copy.published);
        let has_copy_in = |queue| self.copy_in(copy.id, queue).is_some();

        operator.shovels.iter().any(|shovel| {
            let has_run = shovel.from <= self.time(received) && shovel.to.is_none_or(|to| published <= to);
            let leads_here = shovel.destinations.contains(&copy.queue) && shovel.source.is_none_or(has_copy_in);
            has_run && (shovel.source == Some(copy.queue) || leads_here)
        })
    }

    /// Returns the position from which a shovel can have taken messages from `queue`.
    pub(crate) fn first_shovel_from(&self, queue: QueueId) -> Option<Position> {
        let from = self.history.conditions.operator.shovels_from(queue).map(|shovel| shovel.from).min()?;
        Some(self.history.events.partition_point(|event| event.at < from).saturating_sub(1))
    }

    /// The event of a wiped node only says that it has lost power.
    pub(crate) fn is_wipe(&self, crash: &Crash) -> bool {
        let cause = self.faults.iter().rfind(|fault| fault.began < crash.at);
        crash.how == NodeDown::PowerLost && cause.is_some_and(|it| self.history.conditions.wipes.contains(&it.fault))
    }

    /// Returns the rest of a sentence whose subject is the node.
    pub(crate) fn describe_crash(&self, crash: &Crash) -> &'static str {
        if self.is_wipe(crash) { "had its disk wiped" } else { describe_exit(crash.how) }
    }
}
