//! Finds the messages that the reader of a stream has passed without receiving them.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, QueueId};

use crate::ledger::recording::{NEVER, Publish, Recording, Time};

/// The subscriptions of each queue. A stream delivers its messages in order, and without a gap.
pub(super) struct Readers {
    by_queue: BTreeMap<QueueId, Vec<Reader>>,
}

/// The bounds of the messages that one subscription has received.
struct Reader {
    /// The earliest time by which one of them was in the stream.
    first_stored: Time,
    last_published: Time,
}

impl Readers {
    pub fn of(recording: &Recording) -> Self {
        // A delivery names only its channel. A second subscription on it can begin at any offset.
        let mut readers: BTreeMap<(QueueId, ChannelId), Option<Reader>> = BTreeMap::new();
        for consumer in &recording.consumers {
            let reader = (!consumer.has_filter).then_some(Reader { first_stored: NEVER, last_published: 0 });
            readers.entry((consumer.queue, consumer.channel)).and_modify(|earlier| *earlier = None).or_insert(reader);
        }

        for delivery in &recording.deliveries {
            let Some(publish) = delivery.publish.map(|index| &recording.publishes[index]) else { continue };
            if let Some(Some(reader)) = readers.get_mut(&(delivery.queue, delivery.channel)) {
                reader.first_stored = reader.first_stored.min(publish.confirmed().unwrap_or(delivery.sent));
                reader.last_published = reader.last_published.max(publish.at);
            }
        }

        let mut by_queue: BTreeMap<QueueId, Vec<Reader>> = BTreeMap::new();
        for ((queue, _), reader) in readers {
            by_queue.entry(queue).or_default().extend(reader);
        }
        Self { by_queue }
    }

    /// Returns whether one subscription has received an earlier and a later message than this confirmed one.
    pub fn have_passed(&self, queue: QueueId, publish: &Publish) -> bool {
        let Some(confirmed) = publish.confirmed() else { return false };
        let mut readers = self.by_queue.get(&queue).into_iter().flatten();
        readers.any(|reader| reader.first_stored < publish.at && confirmed < reader.last_published)
    }
}
