//! Tracks the deliveries on a channel that the client has not settled yet.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

use crate::{planted::EnabledBug, platform::GroupId, queue::MessageNumber};

/// A channel's unacked deliveries, by delivery tag. Tags start at 1 and follow delivery order.
#[derive(Debug, Default)]
pub(super) struct Unacked {
    last: u64,
    held: BTreeMap<u64, Held>,
    /// The unacked deliveries by queue and message number, used to detect deliveries that the cluster repeats.
    messages: BTreeSet<(GroupId, MessageNumber)>,
    /// The tags of deliveries that the cluster revoked, with their consumer ids. The client is not notified of a
    /// revocation, so settling these tags is not an error.
    revoked: BTreeMap<u64, Option<u64>>,
    /// Tags settled in the open transaction. They stay tracked until it ends, because the cluster may revoke or repeat
    /// their deliveries meanwhile.
    reserved: BTreeSet<u64>,
    /// The number of revoked deliveries that went to consumers rather than to `basic.get`.
    revoked_consumed: u32,
    /// The number of unacked deliveries that went to consumers rather than to `basic.get`.
    consumed: u32,
    by_consumer: BTreeMap<u64, u32>,
    /// The time of the last consumer timeout check, as the sum of all check intervals.
    last_check: Duration,
    next_check: Duration,
    bug: EnabledBug,
}

/// Deliveries removed from the unacked set to be settled, by tag.
#[derive(Debug, Default)]
pub(super) struct Taken(BTreeMap<u64, Held>);

impl Taken {
    /// Returns the highest delivery tag, or 0 if there is none.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn last(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(tag, _)| *tag)
    }

    /// Returns the consumer id of each delivery that went to a consumer.
    pub(super) fn consumers(&self) -> impl Iterator<Item = u64> {
        self.0.values().filter_map(|held| held.consumer)
    }

    /// Groups the messages by queue, in delivery order.
    pub(super) fn by_queue(self) -> Settled {
        let mut settled = Settled::new();
        for Held { group, number, .. } in self.0.into_values() {
            settled.entry(group).or_default().push(number);
        }
        settled
    }
}

#[derive(Clone, Copy, Debug)]
struct Held {
    group: GroupId,
    number: MessageNumber,
    /// The consumer id, or `None` for a `basic.get`.
    consumer: Option<u64>,
    /// The time of the first consumer timeout check after the delivery.
    since: Duration,
}

/// Messages to settle, by queue, in the order of delivery.
pub(super) type Settled = BTreeMap<GroupId, Vec<MessageNumber>>;

/// The client settled a delivery tag that is not outstanding.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct UnknownTag;

impl Unacked {
    /// Allocates a delivery tag without tracking it, for a delivery that needs no ack.
    pub(super) fn next_tag(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Records a delivery that the client must settle, and returns its tag. `consumer` is `None` for a `basic.get`.
    pub(super) fn hold(&mut self, group: GroupId, number: MessageNumber, consumer: Option<u64>) -> u64 {
        let tag = self.next_tag();
        let since = self.next_check;
        self.messages.insert((group, number));
        if let Some(consumer) = consumer {
            self.consumed += 1;
            *self.by_consumer.entry(consumer).or_default() += 1;
        }
        self.held.insert(tag, Held { group, number, consumer, since });
        tag
    }

    /// Schedules the next consumer timeout check for `interval` after the last check.
    pub(super) fn schedule_check(&mut self, interval: Duration) {
        self.next_check = self.last_check + interval;
        // If the check moved earlier, update the deliveries that were stamped with the old time.
        let next = self.next_check;
        self.held.values_mut().rev().take_while(|held| held.since > next).for_each(|held| held.since = next);
    }

    /// Advances to the scheduled check. Returns a lower bound on the age of each queue's oldest unacked delivery.
    pub(super) fn check_ages(&mut self) -> BTreeMap<GroupId, Duration> {
        self.last_check = self.next_check;
        let mut ages = BTreeMap::new();
        for (_, held) in self.held.iter().filter(|(tag, _)| !self.reserved.contains(tag)) {
            ages.entry(held.group).or_insert(self.last_check.saturating_sub(held.since));
        }
        ages
    }

    /// Returns the number of unacked deliveries.
    pub(super) fn count(&self) -> usize {
        self.held.len()
    }

    /// Returns the number of unacked consumer deliveries as the client sees them, including revoked deliveries.
    pub(super) fn consumed(&self) -> u32 {
        self.consumed + self.revoked_consumed
    }

    /// Returns the number of unacked deliveries of one consumer.
    pub(super) fn consumed_by(&self, consumer: u64) -> u32 {
        self.by_consumer.get(&consumer).copied().unwrap_or(0)
    }

    pub(super) fn holds(&self, group: GroupId, number: MessageNumber) -> bool {
        self.messages.contains(&(group, number))
    }

    /// Enables the platform's planted bug in this set.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn plant(&mut self, platform: &impl crate::platform::Platform) {
        self.bug = EnabledBug::of(platform);
    }

    /// Returns whether a message with this number is unacked in any queue. Used only by a planted bug.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn holds_any(&self, number: MessageNumber) -> bool {
        self.messages.iter().any(|(_, held)| *held == number)
    }

    /// Removes the delivery `tag`, or with `multiple` all deliveries up to `tag` (all of them if `tag` is 0).
    ///
    /// # Errors
    /// Fails without removing anything if `tag` is not outstanding, as in RabbitMQ.
    pub(super) fn take(&mut self, tag: u64, multiple: bool) -> Result<Taken, UnknownTag> {
        let tags = self.covered(tag, multiple)?;
        Ok(self.take_tags(&tags))
    }

    /// Reserves and returns the tags that a transactional settle covers, for [`Self::take_tags`] on commit. They cannot
    /// be settled again unless the transaction is rolled back.
    ///
    /// # Errors
    /// Fails if `tag` is not outstanding.
    pub(super) fn reserve(&mut self, tag: u64, multiple: bool) -> Result<Vec<u64>, UnknownTag> {
        let tags = self.covered(tag, multiple)?;
        self.reserved.extend(&tags);
        Ok(tags)
    }

    pub(super) fn roll_back(&mut self) {
        self.reserved.clear();
    }

    /// Returns the tags that a settle of `tag` covers, without removing them.
    ///
    /// # Errors
    /// Fails if `tag` is not outstanding.
    pub(super) fn covered(&self, tag: u64, multiple: bool) -> Result<Vec<u64>, UnknownTag> {
        let is_free = |tag: &u64| !self.reserved.contains(tag);
        let known = |tag| is_free(&tag) && (self.held.contains_key(&tag) || self.revoked.contains_key(&tag));
        let (first, last) = match (tag, multiple) {
            (0, true) => (0, u64::MAX),
            (_, _) if !known(tag) => return Err(UnknownTag),
            (_, true) => (0, tag),
            (_, false) => return Ok(vec![tag]),
        };
        let held = self.held.range(first..=last).map(|(tag, _)| *tag);
        Ok(held.chain(self.revoked.range(first..=last).map(|(tag, _)| *tag)).filter(is_free).collect())
    }

    /// Removes `tags` and returns their deliveries, except those that were revoked.
    pub(super) fn take_tags(&mut self, tags: &[u64]) -> Taken {
        let mut taken = Taken::default();
        for &tag in tags {
            self.reserved.remove(&tag);
            self.revoked_consumed -= u32::from(self.revoked.remove(&tag).flatten().is_some());
            let Some(held) = self.held.remove(&tag) else { continue };
            self.messages.remove(&(held.group, held.number));
            if let Some(consumer) = held.consumer {
                self.consumed -= 1;
                decrement_count(&mut self.by_consumer, consumer);
            }
            taken.0.insert(tag, held);
        }
        taken
    }

    /// Marks all deliveries from `group` as revoked, because they were requeued or the queue was deleted (`is_gone`).
    /// Requeued deliveries count against the prefetch limit until the client settles them. Deliveries from a deleted
    /// queue do not, because the client may never settle them.
    pub(super) fn revoke(&mut self, group: GroupId, is_gone: bool) {
        let bug = self.bug;
        let Self { held, messages, revoked, revoked_consumed, consumed, by_consumer, .. } = self;
        held.retain(|tag, message| {
            let keep = message.group != group;
            if !keep {
                planted!(bug, messages.remove(&(group, message.number)), RevokedSeemsHeld => false);
                if let Some(consumer) = message.consumer {
                    *consumed -= 1;
                    decrement_count(by_consumer, consumer);
                }
                let claimed = message.consumer.filter(|_| !is_gone);
                *revoked_consumed += u32::from(claimed.is_some());
                revoked.insert(*tag, claimed);
            }
            keep
        });
    }

    /// Transfers the revoked deliveries of consumer id `old` to `new`.
    pub(super) fn renumber(&mut self, old: u64, new: u64) {
        for consumer in self.revoked.values_mut().filter(|consumer| **consumer == Some(old)) {
            *consumer = Some(new);
        }
    }

    /// Returns the number of the consumer's revoked deliveries that the client has not settled yet.
    pub(super) fn revoked_of(&self, consumer: u64) -> u32 {
        let count = self.revoked.values().filter(|of| **of == Some(consumer)).count();
        u32::try_from(count).unwrap_or(u32::MAX)
    }
}

/// Decrements the consumer's count of unacked deliveries.
fn decrement_count(by_consumer: &mut BTreeMap<u64, u32>, consumer: u64) {
    if let Entry::Occupied(mut held) = by_consumer.entry(consumer) {
        *held.get_mut() -= 1;
        if *held.get() == 0 {
            held.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUE: GroupId = GroupId(2);
    const OTHER: GroupId = GroupId(3);

    fn numbers(numbers: &[u64]) -> Vec<MessageNumber> {
        numbers.iter().copied().map(MessageNumber).collect()
    }

    fn take(unacked: &mut Unacked, tag: u64, multiple: bool) -> Result<Settled, UnknownTag> {
        unacked.take(tag, multiple).map(Taken::by_queue)
    }

    /// Returns four unacked deliveries: tags 1 to 4 for messages 11 to 14, in alternating queues.
    fn four_deliveries() -> Unacked {
        let mut unacked = Unacked::default();
        for (group, number) in [(QUEUE, 11), (OTHER, 12), (QUEUE, 13), (OTHER, 14)] {
            unacked.hold(group, MessageNumber(number), Some(7));
        }
        unacked
    }

    #[test]
    fn a_single_tag_settles_its_message_once() {
        let mut unacked = four_deliveries();
        assert_eq!(take(&mut unacked, 3, false), Ok(Settled::from([(QUEUE, numbers(&[13]))])));
        assert_eq!(take(&mut unacked, 3, false), Err(UnknownTag));
        assert!(!unacked.holds(QUEUE, MessageNumber(13)));
        assert!(unacked.holds(QUEUE, MessageNumber(11)));
    }

    #[test]
    fn multiple_settles_everything_up_to_the_tag_and_zero_settles_all() {
        let mut unacked = four_deliveries();
        assert_eq!(
            take(&mut unacked, 3, true),
            Ok(Settled::from([(QUEUE, numbers(&[11, 13])), (OTHER, numbers(&[12]))]))
        );
        assert_eq!(take(&mut unacked, 0, true), Ok(Settled::from([(OTHER, numbers(&[14]))])));
        assert_eq!(take(&mut unacked, 0, true), Ok(Settled::new()));
        assert_eq!(take(&mut unacked, 0, false), Err(UnknownTag));
    }

    #[test]
    fn ages_count_from_the_first_check_after_a_delivery() {
        let check = |unacked: &mut Unacked| {
            unacked.schedule_check(Duration::from_secs(1));
            unacked.check_ages().into_iter().map(|(group, age)| (group, age.as_secs())).collect::<Vec<_>>()
        };
        let mut unacked = Unacked::default();
        unacked.schedule_check(Duration::from_secs(60));
        unacked.hold(QUEUE, MessageNumber(11), Some(7));
        assert_eq!(check(&mut unacked), [(QUEUE, 0)]);
        unacked.schedule_check(Duration::from_secs(1));
        unacked.hold(QUEUE, MessageNumber(12), None);
        unacked.hold(OTHER, MessageNumber(13), None);
        assert_eq!(check(&mut unacked), [(QUEUE, 1), (OTHER, 0)]);
        assert!(take(&mut unacked, 1, false).is_ok());
        assert_eq!(check(&mut unacked), [(QUEUE, 1), (OTHER, 1)]);
    }

    #[test]
    fn deliveries_settled_in_a_transaction_stay_until_commit() {
        let mut unacked = four_deliveries();
        assert_eq!(unacked.reserve(2, true), Ok(vec![1, 2]));
        assert_eq!(unacked.reserve(2, false), Err(UnknownTag));
        assert_eq!(unacked.reserve(3, true), Ok(vec![3]));
        assert!(unacked.holds(QUEUE, MessageNumber(11)), "a repeated delivery is still recognised");
        assert_eq!(take(&mut unacked, 0, true), Ok(Settled::from([(OTHER, numbers(&[14]))])));
        // A delivery revoked during the transaction stays revoked after a rollback, but its tag can still be settled.
        unacked.revoke(QUEUE, false);
        unacked.roll_back();
        assert!(!unacked.holds(QUEUE, MessageNumber(11)));
        assert_eq!(unacked.reserve(1, false), Ok(vec![1]));
        unacked.roll_back();
        let tags = unacked.reserve(3, true).expect("the client holds it");
        assert_eq!(unacked.take_tags(&tags).by_queue(), Settled::from([(OTHER, numbers(&[12]))]));
        assert_eq!((unacked.consumed(), unacked.revoked_of(7)), (0, 0));
    }

    #[test]
    fn tags_of_revoked_messages_may_be_settled_without_effect() {
        let mut unacked = four_deliveries();
        unacked.revoke(QUEUE, false);
        assert_eq!((unacked.revoked_of(7), unacked.revoked_of(8)), (2, 0));
        assert_eq!((unacked.consumed(), unacked.consumed_by(7)), (4, 2));
        assert!(!unacked.holds(QUEUE, MessageNumber(11)));
        assert_eq!(take(&mut unacked, 1, false), Ok(Settled::new()));
        assert_eq!((unacked.revoked_of(7), unacked.consumed()), (1, 3));
        unacked.renumber(7, 9);
        assert_eq!((unacked.revoked_of(7), unacked.revoked_of(9)), (0, 1));
        assert_eq!(take(&mut unacked, 1, false), Err(UnknownTag));
        assert_eq!(take(&mut unacked, 3, true), Ok(Settled::from([(OTHER, numbers(&[12]))])));
        assert_eq!(unacked.hold(QUEUE, MessageNumber(11), None), 5);
        assert_eq!(take(&mut unacked, 4, true), Ok(Settled::from([(OTHER, numbers(&[14]))])));
    }
}
