//! Refutes drops by a length limit that have left no full queue behind.
//!
//! A queue that drops its head stays full. After its last drop, those survivors leave it in other ways, and the account
//! has a fate for each. If there are too few of them, the latest missing copies were not dropped.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{Nanos, QueueId};

use crate::fates::{
    Bookkeeper, Discard, Entry, MessageAccount, Outcome, OverflowMode, Proof, SizeLimit, TimeRange,
    occupancy::UNBOUNDED,
    time::{WeightedRanges, add},
};

/// For each queue, the time from which no limit can have dropped a copy that entered it.
#[derive(Default)]
pub(crate) struct RefutedDrops(BTreeMap<QueueId, Nanos>);

impl RefutedDrops {
    pub(crate) fn of(keeper: &Bookkeeper<'_>, accounts: &[MessageAccount]) -> Self {
        let entries = accounts.iter().flat_map(|account| &account.entries);
        let dropping =
            entries.filter(|entry| is_assumed_drop(entry)).filter_map(|entry| entry.queue).collect::<BTreeSet<_>>();

        let mut queues = BTreeMap::new();
        for queue in dropping {
            if let Some(limits) = limits_if_only_exit(keeper, queue) {
                queues.insert(queue, Contents { limits, ..Contents::default() });
            }
        }
        if queues.is_empty() {
            return Self::default();
        }

        for (index, account) in accounts.iter().enumerate() {
            add_message(keeper, index, account, &mut queues);
        }
        Self(queues.into_iter().filter_map(|(queue, contents)| Some((queue, contents.refuted_since()?))).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn includes(&self, queue: QueueId, entered: TimeRange) -> bool {
        self.0.get(&queue).is_some_and(|since| *since <= entered.from)
    }
}

/// The copies that were in one queue. Each size is in messages and bytes.
#[derive(Default)]
struct Contents {
    limits: Vec<SizeLimit>,
    /// The earliest arrival of each copy that only the limit explains.
    drops: Vec<(Nanos, [u128; 2])>,
    /// The stay of each other copy.
    survivors: Vec<(TimeRange, [u128; 2])>,
}

impl Contents {
    /// Returns the earliest arrival of the copies that the limit cannot have dropped. They are as few as possible.
    fn refuted_since(mut self) -> Option<Nanos> {
        self.drops.sort_by_key(|(entered, _)| *entered);
        let largest_drop = self.drops.iter().fold([0; 2], |largest, (_, size)| larger(largest, *size));

        let survivors = WeightedRanges::new(self.survivors.into_iter());
        let size_at = |at: Nanos| survivors.overlapping(TimeRange::between(at, at));
        let mut later_arrivals = survivors.starts().iter().map(|(at, _)| *at).rev().peekable();

        let mut peak = [0; 2];
        let mut refuted_size = [0; 2];
        let mut refuted_since = None;
        for (position, &(entered, size)) in self.drops.iter().enumerate().rev() {
            peak = larger(peak, size_at(entered));
            while let Some(at) = later_arrivals.next_if(|at| *at > entered) {
                peak = larger(peak, size_at(at));
            }

            // A refuted copy can have been a survivor too, until the queue lost it.
            let before_drop = add(add(peak, refuted_size), largest_drop);
            if self.limits.iter().any(|limit| limit.is_exceeded_by(before_drop)) {
                break;
            }
            refuted_size = add(refuted_size, size);

            // A time cannot separate copies that entered together.
            if self.drops[..position].last().is_none_or(|(earlier, _)| *earlier < entered) {
                refuted_since = Some(entered);
            }
        }
        refuted_since
    }
}

/// Returns whether the account has no other reason for the copy's absence than a length limit, and no sign of the drop.
fn is_assumed_drop(entry: &Entry) -> bool {
    let Proof::Inferred(inference) = entry.proof else { return false };
    let has_other_reason = inference.has_alternative || inference.other_discard.is_some();
    entry.outcome == Outcome::Discarded(Discard::LengthLimit) && !inference.is_logged && !has_other_reason
}

/// Returns the queue's limits, if it drops its head, and no survivor can have left it without a trace.
///
/// A duplicate that no client has received has no entry. So any other unseen exit can hide survivors.
fn limits_if_only_exit(keeper: &Bookkeeper<'_>, queue: QueueId) -> Option<Vec<SizeLimit>> {
    let observed = keeper.traffic.queue(queue);
    let is_fully_seen = observed.drain.is_some()
        && observed.has_other_messages_until.is_none()
        && observed.removals.is_empty()
        && observed.shovels.is_empty()
        && observed.lost_without_acks.is_empty();

    let rules = keeper.broker.rules(queue, TimeRange::ALWAYS);
    let only_drops_head = rules.iter().all(|rules| rules.overflow == OverflowMode::DropHead && rules.ttl.is_none());
    (is_fully_seen && only_drops_head).then(|| rules.iter().map(|rules| rules.limit).collect())
}

fn add_message(
    keeper: &Bookkeeper<'_>,
    index: usize,
    account: &MessageAccount,
    queues: &mut BTreeMap<QueueId, Contents>,
) {
    let message = &keeper.traffic.messages[index];
    let size_in = |queue| [1, keeper.broker.bytes_max(index, queue).map_or(UNBOUNDED, u128::from)];
    let mut deliveries = message.deliveries.iter().map(|delivery| (delivery.id, delivery)).collect::<BTreeMap<_, _>>();

    for entry in &account.entries {
        let Some(queue) = entry.queue else { continue };
        let Some(contents) = queues.get_mut(&queue) else { continue };
        if is_assumed_drop(entry) {
            contents.drops.push((entry.entered.from, size_in(queue)));
            continue;
        }

        let last = entry.last_delivery.and_then(|id| deliveries.remove(&id));
        let left = match entry.proof {
            Proof::Delivery(_) => last.map(|last| last.received),
            Proof::Inferred(inference) => Some(inference.gone),
            Proof::Answer | Proof::Death(_) => None,
        };
        contents.survivors.push((TimeRange { from: entry.entered.from, to: left }, size_in(queue)));
    }

    // Each further delivery can be that of a duplicate.
    for delivery in deliveries.into_values() {
        if let Some(contents) = queues.get_mut(&delivery.queue) {
            contents.survivors.push((TimeRange::between(message.sent, delivery.received), size_in(delivery.queue)));
        }
    }
}

fn larger(one: [u128; 2], other: [u128; 2]) -> [u128; 2] {
    [one[0].max(other[0]), one[1].max(other[1])]
}
