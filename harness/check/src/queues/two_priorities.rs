//! The two priority levels of a quorum queue without `x-max-priority`: 0 to 4 are normal, and the rest are high.
//!
//! Such a queue is FIFO until it holds both levels. Only its log shows the level of a message.

use std::collections::BTreeSet;

use ferret_history::QueueId;
use warren_platform::{GroupId, Observation};

use super::dispatch_order::ReadyMessages;
use crate::evidence::ledger::Ledger;

/// The levels as [`Observation::Ranked`] reports them.
const NORMAL: u8 = 0;
const HIGH: u8 = 1;

impl Ledger<'_> {
    /// Returns whether the queue has `x-max-priority`, or has received a message of the high level.
    pub(crate) fn has_priorities(&self, group: GroupId) -> bool {
        self.rules_of(group).priorities > 0 || self.memoize(two_level_groups).contains(&group)
    }

    /// Returns whether priorities exempt the queue from FIFO order.
    pub(crate) fn is_ordered_by_priority(&self, queue: QueueId) -> bool {
        self.rules(queue).priorities > 0 || self.memoize(reordered_queues).contains(&queue)
    }
}

/// Returns the groups of the queues without `x-max-priority` that have received a message of the high level.
fn two_level_groups(ledger: &Ledger<'_>) -> BTreeSet<GroupId> {
    let logs = ledger.applied_log().queues.iter().filter(|(group, log)| {
        ledger.queue_of_group(**group).is_some_and(|queue| ledger.rules(queue).priorities == 0)
            && log.effects.iter().any(|effect| matches!(effect.observation, Observation::Ranked { .. }))
    });
    logs.map(|(group, _)| *group).collect()
}

/// Returns the queues in which a message has overtaken an older one of the other level.
fn reordered_queues(ledger: &Ledger<'_>) -> BTreeSet<QueueId> {
    let is_reordered = |group: &&GroupId| {
        let mut ready = ReadyMessages::default();
        ledger.applied_log().queues[*group].effects.iter().any(|effect| {
            let Some((message, level)) = ready.apply(ledger, effect) else { return false };
            ready.oldest(if level == HIGH { NORMAL } else { HIGH }).is_some_and(|(other, _)| other < message)
        })
    };
    ledger
        .memoize(two_level_groups)
        .iter()
        .filter(is_reordered)
        .filter_map(|group| ledger.queue_of_group(*group))
        .collect()
}
