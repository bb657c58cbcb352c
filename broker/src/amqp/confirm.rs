//! Publisher confirms of one channel: tracks pending publishes and decides which acks and nacks to send.
//!
//! A publish is confirmed when every target queue has applied it. Confirms can become ready in any order. An ack with
//! `multiple` also covers all lower tags, so it must stay below the lowest pending tag.

use std::collections::{BTreeMap, BTreeSet};

use crate::{planted::EnabledBug, platform::GroupId};

/// The confirm state of a channel's publishes since `confirm.select`.
#[derive(Debug, Default)]
pub(super) struct Confirms {
    /// The tag of the latest publish. Tags start at 1.
    last: u64,
    /// Publishes that still await the outcome from at least one queue, by tag.
    pending: BTreeMap<u64, PendingPublish>,
    /// Maps each pending operation (queue and sequence number) to the tag of its publish.
    operations: BTreeMap<(GroupId, u64), u64>,
    acked: BTreeSet<u64>,
    nacked: BTreeSet<u64>,
    bug: EnabledBug,
}

#[derive(Debug)]
struct PendingPublish {
    queues: usize,
    /// A target queue refused the message or was lost, so the publish will be nacked.
    lost: bool,
}

/// One `basic.ack` or `basic.nack` to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Confirm {
    Ack { tag: u64, multiple: bool },
    Nack { tag: u64 },
}

impl Confirms {
    /// Enables the platform's planted bug in this tracker.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn plant(&mut self, platform: &impl crate::platform::Platform) {
        self.bug = EnabledBug::of(platform);
    }

    /// Creates a tracker whose first publish gets the tag `last + 1`.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn starting_after(last: u64) -> Self {
        Self { last, ..Self::default() }
    }

    /// Records a publish with one operation per target queue. A publish with no operations is acked at once.
    pub(super) fn published(&mut self, operations: impl IntoIterator<Item = (GroupId, u64)>) {
        self.last += 1;
        let tag = self.last;
        let mut queues = 0;
        for operation in operations {
            self.operations.insert(operation, tag);
            queues += 1;
        }
        if queues == 0 {
            self.acked.insert(tag);
        } else {
            self.pending.insert(tag, PendingPublish { queues, lost: false });
        }
    }

    /// Marks the latest publish to be nacked, regardless of the outcomes from its queues.
    pub(super) fn refuse_latest(&mut self) {
        if let Some(open) = self.pending.get_mut(&self.last) {
            open.lost = true;
        } else if self.acked.remove(&self.last) {
            self.nacked.insert(self.last);
        }
    }

    /// Returns the number of publishes that await an outcome.
    pub(super) fn waiting(&self) -> usize {
        self.pending.len()
    }

    /// Returns whether any publish awaits an outcome.
    pub(super) fn is_waiting(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns the number of publishes whose ack is ready but not yet sent.
    pub(super) fn acked(&self) -> usize {
        self.acked.len()
    }

    /// Returns whether any nack is ready but not yet sent.
    pub(super) fn any_refused(&self) -> bool {
        !self.nacked.is_empty()
    }

    /// Returns the tag of the latest publish, or 0 before the first.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn latest(&self) -> u64 {
        self.last
    }

    /// Records that a queue applied an operation. Returns whether the operation belonged to a publish.
    pub(super) fn applied(&mut self, group: GroupId, sequence: u64) -> bool {
        let Some(tag) = self.operations.remove(&(group, sequence)) else { return false };
        self.record_outcome(tag, false);
        true
    }

    /// Records that a deleted or full queue refused an operation. Its publish will be nacked.
    pub(super) fn refused(&mut self, group: GroupId, sequence: u64) {
        if let Some(tag) = self.operations.remove(&(group, sequence)) {
            self.record_outcome(tag, true);
        }
    }

    /// Resolves all pending operations of a queue that will no longer respond. They count as refused if `lost` is set,
    /// and as applied otherwise.
    pub(super) fn queue_gone(&mut self, group: GroupId, lost: bool) {
        let gone: Vec<_> =
            self.operations.range((group, 0)..=(group, u64::MAX)).map(|(key, tag)| (*key, *tag)).collect();
        for (operation, tag) in gone {
            self.operations.remove(&operation);
            self.record_outcome(tag, lost);
        }
    }

    fn record_outcome(&mut self, tag: u64, lost: bool) {
        let open = self.pending.get_mut(&tag).expect("an operation's publish is open until all its queues answered");
        open.queues -= 1;
        open.lost = planted!(self.bug, lost || open.lost, LastQueueDecides => lost);
        if open.queues == 0 {
            let lost = open.lost;
            self.pending.remove(&tag);
            if lost { &mut self.nacked } else { &mut self.acked }.insert(tag);
        }
    }

    /// Removes and returns the ready confirms, combined into as few frames as possible. Each tag is confirmed once.
    pub(super) fn take_ready(&mut self) -> Vec<Confirm> {
        if self.acked.is_empty() && self.nacked.is_empty() {
            return Vec::new();
        }
        // Send nacks first, so that a later ack with `multiple` does not cover the nacked tags.
        let mut ready: Vec<_> = std::mem::take(&mut self.nacked).into_iter().map(|tag| Confirm::Nack { tag }).collect();
        let lowest_open = self.pending.first_key_value().map_or(u64::MAX, |(tag, _)| *tag);
        let above = self.acked.split_off(&lowest_open);
        let below = std::mem::take(&mut self.acked);
        if let Some(tag) = below.last() {
            ready.push(Confirm::Ack { tag: *tag, multiple: below.len() > 1 });
        }
        ready.extend(above.into_iter().map(|tag| Confirm::Ack { tag, multiple: false }));
        ready
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const QUEUE: GroupId = GroupId(2);
    const OTHER: GroupId = GroupId(3);

    #[test]
    fn confirms_that_are_ready_together_share_one_ack() {
        let mut confirms = Confirms::default();
        for sequence in 1..=3 {
            confirms.published([(QUEUE, sequence)]);
        }
        assert_eq!(confirms.take_ready(), []);
        confirms.applied(QUEUE, 1);
        confirms.applied(QUEUE, 2);
        assert_eq!(confirms.take_ready(), [Confirm::Ack { tag: 2, multiple: true }]);
        confirms.applied(QUEUE, 3);
        assert_eq!(confirms.take_ready(), [Confirm::Ack { tag: 3, multiple: false }]);
    }

    #[test]
    fn an_unroutable_publish_is_confirmed_at_once_but_not_with_those_before_it() {
        let mut confirms = Confirms::default();
        confirms.published([(QUEUE, 1)]);
        confirms.published([]);
        assert_eq!(confirms.take_ready(), [Confirm::Ack { tag: 2, multiple: false }]);
        confirms.applied(QUEUE, 1);
        assert_eq!(confirms.take_ready(), [Confirm::Ack { tag: 1, multiple: false }]);
    }

    #[test]
    fn a_publish_to_two_queues_waits_for_both_and_a_deleted_one_makes_it_a_nack() {
        let mut confirms = Confirms::default();
        confirms.published([(QUEUE, 1), (OTHER, 1)]);
        confirms.published([(QUEUE, 2), (OTHER, 2)]);
        confirms.applied(QUEUE, 1);
        confirms.applied(QUEUE, 2);
        assert_eq!(confirms.take_ready(), []);
        confirms.applied(OTHER, 1);
        confirms.queue_gone(OTHER, true);
        assert_eq!(confirms.take_ready(), [Confirm::Nack { tag: 2 }, Confirm::Ack { tag: 1, multiple: false }]);
    }

    /// Applies a confirm as a client would, moving the tags that it covers from `open` to `confirmed`.
    fn receive(open: &mut BTreeSet<u64>, confirmed: &mut BTreeMap<u64, bool>, confirm: Confirm) {
        let (tags, ack): (Vec<u64>, _) = match confirm {
            Confirm::Ack { tag, multiple: true } => (open.range(..=tag).copied().collect(), true),
            Confirm::Ack { tag, multiple: false } => (vec![tag], true),
            Confirm::Nack { tag } => (vec![tag], false),
        };
        for tag in tags {
            assert!(open.remove(&tag), "{tag} was confirmed twice or before it was published");
            confirmed.insert(tag, ack);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]

        /// For any order of outcomes, each publish is confirmed exactly once. It is acked if and only if all its queues
        /// applied it.
        #[test]
        fn every_publish_is_confirmed_once_with_the_right_outcome(
            publishes in vec(0usize..4, 1..40),
            order in vec((any::<usize>(), 0u8..8), 0..200),
        ) {
            let mut confirms = Confirms::default();
            let mut open = BTreeSet::new();
            let mut received = BTreeMap::new();
            let mut waiting: Vec<(GroupId, u64)> = Vec::new();
            let mut remaining: BTreeMap<u64, usize> = BTreeMap::new();
            let mut expected: BTreeMap<u64, bool> = BTreeMap::new();
            let mut publishes = publishes.into_iter().zip(1u64..);
            let mut steps = order.into_iter();
            loop {
                let (pick, action) = steps.next().unwrap_or((0, 0));
                if action < 4 && let Some((queues, tag)) = publishes.next() {
                    let operations: Vec<_> = (0..queues as u64).map(|queue| (GroupId(2 + queue), tag)).collect();
                    confirms.published(operations.clone());
                    waiting.extend(operations);
                    open.insert(tag);
                    remaining.insert(tag, queues);
                    expected.insert(tag, true);
                } else if waiting.is_empty() {
                    break;
                } else if action == 7 {
                    let (group, _) = waiting[pick % waiting.len()];
                    confirms.queue_gone(group, true);
                    for (_, tag) in waiting.extract_if(.., |(other, _)| *other == group) {
                        *remaining.get_mut(&tag).unwrap() -= 1;
                        expected.insert(tag, false);
                    }
                } else {
                    let (group, tag) = waiting.swap_remove(pick % waiting.len());
                    prop_assert!(confirms.applied(group, tag));
                    *remaining.get_mut(&tag).unwrap() -= 1;
                }
                if action % 2 == 0 {
                    for confirm in confirms.take_ready() {
                        receive(&mut open, &mut received, confirm);
                    }
                    let done: Vec<_> = remaining.iter().filter(|(_, left)| **left == 0).map(|(tag, _)| *tag).collect();
                    prop_assert_eq!(received.keys().copied().collect::<Vec<_>>(), done);
                }
            }
            for confirm in confirms.take_ready() {
                receive(&mut open, &mut received, confirm);
            }
            prop_assert!(open.is_empty());
            prop_assert_eq!(received, expected);
        }
    }
}
