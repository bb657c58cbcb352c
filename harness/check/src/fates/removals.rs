//! Explanations that cover only a known number of messages: purges, deletes and lost deliveries.
//!
//! If more messages are missing than such an explanation covers, the ones that were published last go without it.

use std::collections::BTreeMap;

use ferret_events::{Nanos, QueueId};

use crate::fates::{BlindSpot, Bookkeeper, MissingCopy, QueueRemoval, RemovalCause, TimeRange};

/// The copies that one removal has explained. Neither number can exceed the broker's count.
#[derive(Default)]
struct Explained {
    /// The copies that were ready in the queue before the removal.
    ready: u32,
    /// The copies that have no other explanation, including those that were still arriving at a purge.
    certain: u32,
}

/// The copies of one queue whose explanation needs a delivery that never arrived.
struct NeededLosses {
    count: u64,
    range: TimeRange,
}

/// How much of each explanation is used up.
#[derive(Default)]
pub(crate) struct Allowances {
    /// By queue and by the index of the removal.
    removals: BTreeMap<(QueueId, usize), Explained>,
    /// By queue and by the index of the chance.
    taken_without_acks: BTreeMap<(QueueId, usize), u64>,
    lost_deliveries: BTreeMap<QueueId, NeededLosses>,
}

impl<'a> Bookkeeper<'a> {
    /// Returns the purges and deletes of the queue that overlap `range`, with their indexes.
    pub(crate) fn removals_within(
        &self,
        queue: QueueId,
        range: TimeRange,
    ) -> impl Iterator<Item = (usize, &'a QueueRemoval)> + use<'a> {
        let removals = self.traffic.queue(queue).removals.iter().enumerate();
        removals.filter(move |(_, removal)| removal.range.overlaps(range))
    }

    /// Returns the chances within `range` for a client without acks to take a message that it never receives.
    pub(crate) fn takers_within(
        &self,
        queue: QueueId,
        range: TimeRange,
    ) -> impl Iterator<Item = (usize, &'a BlindSpot)> + use<'a> {
        let chances = self.traffic.queue(queue).lost_without_acks.iter().enumerate();
        chances.filter(move |(_, chance)| chance.range.overlaps(range))
    }
}

impl MissingCopy {
    /// Returns the range in which it left its queue.
    pub(crate) fn departure(&self) -> TimeRange {
        TimeRange::between(self.last_seen, self.gone)
    }
}

impl Allowances {
    /// Finds a purge or a delete that can have removed the copy. `is_certain` is false if it may never have existed.
    pub(crate) fn use_removal(
        &mut self,
        keeper: &Bookkeeper<'_>,
        copy: &MissingCopy,
        is_certain: bool,
    ) -> Option<RemovalCause> {
        let has_one_explanation = is_certain && keeper.removals_within(copy.queue, copy.departure()).nth(1).is_none();
        for (index, removal) in keeper.removals_within(copy.queue, copy.departure()) {
            // An operator deletes a queue that its shovel has emptied. The copy is then behind that shovel.
            let has_shovel = !keeper.traffic.queue(copy.queue).shovels.is_empty();
            if has_shovel && removal.cause.is_of_operator() && removal.messages == Some(0) {
                continue;
            }

            let is_purge = removal.cause.is_purge();
            let was_arriving = !copy.entered.ends_before(removal.range.from);
            let may_be_unacked = copy.deliveries > 0 || keeper.absence(copy.queue).unseen_returns(removal.range) > 0;

            // A delete also removes unacked and arriving messages, without counting them. A purge does not.
            let was_ready = !was_arriving && (is_purge || !may_be_unacked);
            let is_counted = was_ready || is_purge;

            let explained = self.removals.entry((copy.queue, index)).or_default();
            let is_used_up = removal.messages.is_some_and(|count| {
                (was_ready && explained.ready >= count) || (is_counted && explained.certain >= count)
            });
            if !is_used_up {
                explained.ready += u32::from(was_ready);
                explained.certain += u32::from(is_counted && has_one_explanation);
                return Some(removal.cause);
            }
        }
        None
    }

    /// Returns the index of a chance for a client without acks to take the copy, if one is left.
    pub(crate) fn find_taker(&self, keeper: &Bookkeeper<'_>, copy: &MissingCopy) -> Option<usize> {
        let free = keeper.takers_within(copy.queue, copy.departure()).filter(|(index, chance)| {
            let used = self.taken_without_acks.get(&(copy.queue, *index)).copied().unwrap_or(0);
            chance.deliveries_max.is_none_or(|limit| used < limit)
        });

        // The chance that ends first is of the least use for later messages.
        let (index, _) = free.min_by_key(|(_, chance)| (chance.range.to.is_none(), chance.range.to))?;
        Some(index)
    }

    pub(crate) fn use_taker(&mut self, queue: QueueId, index: usize) {
        *self.taken_without_acks.entry((queue, index)).or_default() += 1;
    }

    /// Returns whether the queue's clients can have lost one more delivery, which was sent by the time `sent_by`.
    pub(crate) fn use_lost_delivery(&mut self, keeper: &Bookkeeper<'_>, copy: &MissingCopy, sent_by: Nanos) -> bool {
        let range = TimeRange::between(copy.entered.from, sent_by);
        let needed = self.lost_deliveries.entry(copy.queue).or_insert(NeededLosses { count: 0, range });
        needed.count += 1;
        needed.range = TimeRange { from: needed.range.from.min(range.from), to: needed.range.to.max(range.to) };

        let mut possible = 0;
        for chance in &keeper.traffic.queue(copy.queue).lost_deliveries {
            if chance.range.overlaps(needed.range) {
                let Some(deliveries) = chance.deliveries_max else { return true };
                possible += deliveries;
            }
        }
        needed.count <= possible
    }
}
