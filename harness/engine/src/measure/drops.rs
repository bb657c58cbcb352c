//! Finds the latest time at which a queue can have dropped a message that it did not deliver. From then on, the message
//! waits in its dead-letter queue.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, VecDeque},
};

use ferret_events::{MessageId, QueueId, QueueRules};

#[derive(Default)]
pub(super) struct Drops {
    /// The longest per-message TTL in each queue, or `u64::MAX` if a message has none. A message expires only at the
    /// head of its queue, so it can outlive its own TTL.
    longest_ttls: BTreeMap<QueueId, u64>,
    overflows: BTreeMap<QueueId, Overflow>,
}

/// A queue that dead-letters its oldest message when it is too long.
#[derive(Default)]
struct Overflow {
    length_max: usize,
    /// When the newest confirmed messages were published, for at most `length_max` of them.
    newest: BinaryHeap<Reverse<u64>>,
    /// The messages that may still be in the queue, in the order of their confirms, with the times of those.
    held: VecDeque<(u64, MessageId)>,
}

impl Drops {
    pub(super) fn new(queues: &[QueueRules]) -> Self {
        let mut drops = Self::default();
        for (id, rules) in (0..).map(QueueId).zip(queues) {
            // Dead-lettering removes the per-message TTL.
            drops.longest_ttls.extend(rules.letter_queues().map(|next| (next, u64::MAX)));

            let drops_oldest = !rules.refuses && rules.priorities == 0 && rules.letter_queues().next().is_some();
            if let Some(length) = rules.length_max.filter(|_| drops_oldest) {
                let length_max = usize::try_from(length).unwrap_or(usize::MAX);
                drops.overflows.insert(id, Overflow { length_max, ..Overflow::default() });
            }
        }
        drops
    }

    pub(super) fn publish(&mut self, queue: QueueId, ttl: Option<u64>) {
        let longest = self.longest_ttls.entry(queue).or_default();
        *longest = ttl.unwrap_or(u64::MAX).max(*longest);
    }

    /// Returns the time after which each message of the queue has expired by its own TTL, if all have one.
    pub(super) fn longest_ttl(&self, queue: QueueId) -> Option<u64> {
        self.longest_ttls.get(&queue).copied().filter(|ttl| *ttl < u64::MAX)
    }

    /// Records a confirm. Returns the messages behind which the queue has now received as many as it can hold.
    pub(super) fn confirm(&mut self, queue: QueueId, id: MessageId, published: u64, at: u64) -> Vec<MessageId> {
        let Some(Overflow { length_max, newest, held }) = self.overflows.get_mut(&queue) else { return Vec::new() };
        held.push_back((at, id));
        newest.push(Reverse(published));
        if newest.len() <= *length_max {
            return Vec::new();
        }

        newest.pop();
        let oldest_publish = newest.peek().map_or(at, |oldest| oldest.0);
        let displaced = held.partition_point(|(confirmed, _)| *confirmed <= oldest_publish);
        held.drain(..displaced).map(|(_, id)| id).collect()
    }
}
