//! Counts the messages that a queue has repeated or reordered, as the consumers of the load see them. A publish that is
//! sent again is the same message.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ClientId, MessageId, QueueId};

/// The number of gaps and of returned messages that are kept for one publisher and queue.
const KEPT_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Arrivals {
    streams: BTreeMap<(QueueId, ClientId), Stream>,
    pub(super) repeated: BTreeMap<QueueId, u64>,
    pub(super) reordered: BTreeMap<QueueId, u64>,
}

/// The sequence numbers of one publisher in one queue.
#[derive(Default)]
struct Stream {
    /// One more than the highest delivered number.
    next: u64,
    /// The start and the exclusive end of each range below `next` that was not delivered.
    gaps: BTreeMap<u64, u64>,
    /// The messages that a consumer has rejected or nacked, and may therefore get again.
    returned: BTreeSet<u64>,
}

impl Arrivals {
    pub(super) fn deliver(&mut self, queue: QueueId, message: MessageId) {
        let stream = self.streams.entry((queue, message.publisher)).or_default();
        let number = message.sequence;
        if number >= stream.next {
            stream.add_gap(stream.next, number);
            stream.next = number + 1;
            return;
        }

        match stream.gaps.range(..=number).next_back().filter(|(_, end)| number < **end) {
            Some((&start, &end)) => {
                stream.gaps.remove(&start);
                stream.add_gap(start, number);
                stream.add_gap(number + 1, end);
                *self.reordered.entry(queue).or_default() += 1;
            }
            None if stream.returned.remove(&number) => {}
            None => *self.repeated.entry(queue).or_default() += 1,
        }
    }

    pub(super) fn give_back(&mut self, queue: QueueId, message: MessageId) {
        let returned = &mut self.streams.entry((queue, message.publisher)).or_default().returned;
        returned.insert(message.sequence);
        if returned.len() > KEPT_MAX {
            returned.pop_first();
        }
    }
}

impl Stream {
    fn add_gap(&mut self, start: u64, end: u64) {
        if start < end {
            self.gaps.insert(start, end);
        }
        if self.gaps.len() > KEPT_MAX {
            self.gaps.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the repeated and the reordered messages. A negative number is a reject.
    fn counts(numbers: &[i64]) -> (u64, u64) {
        let mut arrivals = Arrivals::default();
        for (attempt, number) in (1..).zip(numbers) {
            let message = MessageId { publisher: ClientId(0), sequence: number.unsigned_abs(), attempt };
            if *number < 0 { arrivals.give_back(QueueId(0), message) } else { arrivals.deliver(QueueId(0), message) }
        }
        (arrivals.repeated.values().sum(), arrivals.reordered.values().sum())
    }

    #[test]
    fn a_second_delivery_is_a_repeat_unless_the_consumer_has_asked_for_it() {
        assert_eq!(counts(&[1, 2, 1, 2, 3]), (2, 0));
        assert_eq!(counts(&[1, 2, -1, 1, 1]), (1, 0));
    }

    #[test]
    fn a_late_message_is_reordered_and_a_missing_one_is_not() {
        assert_eq!(counts(&[1, 5, 3, 2, 4, 3]), (1, 3));
        assert_eq!(counts(&[1, 5, 6]), (0, 0));
    }
}
