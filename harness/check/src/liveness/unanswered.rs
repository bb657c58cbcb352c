//! Part of `liveness`: a publish on an open channel is answered once no fault has been active for the whole bound.
//!
//! The bound counts from the end of the last fault, not from the end of the load, and does not run while a node is down
//! or the connection is blocked. This applies to live runs. In a simulation, the nodes' own events show a stalled queue
//! (see [`super::stalled_queue`]).

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, EventKind, QueueId};

use crate::analysis::{
    ledger::{Attempt, Ledger},
    verdict::{Witness, seconds},
};

/// Finds the first publish that was not answered in time. `bound` is in nanoseconds.
pub(super) fn find_unanswered_publish(ledger: &Ledger<'_>, bound: u64) -> Option<Witness> {
    if !ledger.groups.is_empty() {
        return None;
    }
    find_late_answer(ledger, bound, &BTreeSet::new())
}

/// Like [`find_unanswered_publish`], on any broker. It skips publishes that also wait for an `ignored` queue.
pub(super) fn find_late_answer(ledger: &Ledger<'_>, bound: u64, ignored: &BTreeSet<QueueId>) -> Option<Witness> {
    let blocked = blocked_intervals(ledger);
    let waited_until = |attempt: &Attempt| {
        let closed = ledger.channels.get(&attempt.channel).and_then(|channel| channel.lost);
        attempt.outcome.map(|(_, at)| at).or(closed).map_or(ledger.end(), |at| ledger.time(at)).0
    };
    let is_late = |attempt: &&Attempt| {
        let since = ledger.time(attempt.published).0.max(ledger.publish_held_until(attempt));
        let mut due = ledger.fault_intervals().deadline(since, bound);
        for &(from, to) in blocked.get(&attempt.channel).into_iter().flatten() {
            if from <= due {
                due = due.max(ledger.fault_intervals().deadline(to, bound));
            }
        }
        waited_until(attempt) > due
    };
    let is_of_own_queues =
        |attempt: &&Attempt| ignored.iter().all(|queue| ledger.copy_in(attempt.id, *queue).is_none());
    let late: Vec<&Attempt> = ledger.attempts.iter().filter(is_late).filter(is_of_own_queues).collect();
    let first = late.first()?;
    let channels: BTreeSet<ChannelId> = late.iter().map(|attempt| attempt.channel).collect();
    let describe = |id: &ChannelId| {
        let count = late.iter().filter(|attempt| attempt.channel == *id).count();
        let node = ledger.channels.get(id).map(|channel| format!(" to {}", channel.node)).unwrap_or_default();
        format!("{count} on channel {} from {}{node}", id.0, ledger.client(*id))
    };
    let explanation = format!(
        "{} was published at {} and had no outcome for {}, although its channel stayed open for more than {} without \
         a fault; overdue publishes: {}",
        ledger.message(first.id),
        ledger.clock(first.published),
        seconds(waited_until(first) - ledger.time(first.published).0),
        seconds(bound),
        channels.iter().map(describe).collect::<Vec<_>>().join(", ")
    );
    Some(Witness::new(explanation, [first.published].into_iter().chain(first.outcome.map(|(_, at)| at)).collect()))
}

/// The intervals from `connection.blocked` to `connection.unblocked`, in order, in nanoseconds.
pub(super) fn blocked_intervals(ledger: &Ledger<'_>) -> BTreeMap<ChannelId, Vec<(u64, u64)>> {
    let mut intervals: BTreeMap<ChannelId, Vec<(u64, u64)>> = BTreeMap::new();
    for (_, event) in ledger.external_events() {
        match event.kind {
            EventKind::Blocked { channel } => intervals.entry(channel).or_default().push((event.at.0, u64::MAX)),
            EventKind::Unblocked { channel } => {
                let newest_first = intervals.entry(channel).or_default().iter_mut().rev();
                newest_first.take_while(|(_, to)| *to == u64::MAX).for_each(|(_, to)| *to = event.at.0);
            }
            _ => {}
        }
    }
    intervals
}
