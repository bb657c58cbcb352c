//! Converts a recording into a history, for reports, exports and `ferret explain`.
//!
//! A history has one message for each queue of a publish. A publish without a queue gets one that names its address.

use std::collections::BTreeMap;

use ferret_events::{ClientId, Delivery, Event, EventKind, History, MessageId, PublishOutcome, QueueId};

use crate::ledger::{Ledger, recording::Seen};

/// An entry in the history's list of queues.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Queue(QueueId),
    /// The description of the exchange of a publish that reached no known queue.
    Exchange(String),
}

pub fn history(ledger: &Ledger<'_>) -> History {
    let recording = ledger.evidence.recording;
    // The connections of one process become one client.
    let mut clients = Vec::new();
    let mut client_ids = BTreeMap::new();
    for name in &recording.clients {
        client_ids.entry(name).or_insert_with(|| {
            clients.push(name.clone());
            ClientId(clients.len() as u32 - 1)
        });
    }
    let client_of = |connection: ClientId| client_ids[&recording.clients[connection.0 as usize]];
    // Queues that only the definitions name are left out.
    let mut queues = Vec::new();
    let mut ids = BTreeMap::new();
    let mut id_of = |target: Target| {
        *ids.entry(target).or_insert_with_key(|target: &Target| {
            queues.push(match target {
                Target::Queue(queue) => recording.queue(*queue).to_string(),
                Target::Exchange(description) => description.clone(),
            });
            QueueId(queues.len() as u32 - 1)
        })
    };
    let copies = |index: usize| {
        let account = &ledger.accounts[index];
        let publisher = client_of(recording.channel(account.publish.channel).client);
        let routed =
            account.entries.iter().enumerate().filter(|(position, entry)| *position == 0 || !entry.is_dead_letter);
        (1..).zip(routed).map(move |(attempt, (_, entry))| {
            (entry.queue, MessageId { publisher, sequence: index as u64 + 1, attempt })
        })
    };
    let mut events = Vec::new();
    for (at, seen) in recording.in_client_order() {
        let mut push = |kind| events.push(Event { at, kind });
        match *seen {
            Seen::Event(ref kind) => {
                let mut kind = kind.clone();
                if let EventKind::Subscribe { queue, .. }
                | EventKind::Subscribed { queue, .. }
                | EventKind::Cancel { queue, .. }
                | EventKind::Unsubscribed { queue, .. }
                | EventKind::Get { queue, .. }
                | EventKind::GetReply { queue, .. } = &mut kind
                {
                    *queue = id_of(Target::Queue(*queue));
                }
                if let EventKind::ChannelOpened { client, .. } = &mut kind {
                    *client = client_of(*client);
                }
                push(kind);
            }
            Seen::Published { index, confirms, .. } => {
                let publish = &recording.publishes[index];
                for (queue, message) in copies(index) {
                    if queue.is_none() {
                        push(EventKind::Unowed { message });
                    }
                    let queue = id_of(match (queue, &publish.address.exchange) {
                        (Some(queue), _) => Target::Queue(queue),
                        (None, exchange) if exchange.name.is_empty() => {
                            Target::Exchange("the default exchange".to_owned())
                        }
                        (None, exchange) => Target::Exchange(format!("exchange {exchange}")),
                    });
                    push(EventKind::Publish { message, queue, channel: publish.channel });
                    let learns_outcome = confirms || publish.was_returned_to_publisher();
                    if !learns_outcome {
                        push(EventKind::PublishOutcome { message, outcome: PublishOutcome::Unknown });
                    }
                }
            }
            Seen::Outcome { index, outcome } => {
                copies(index).for_each(|(_, message)| push(EventKind::PublishOutcome { message, outcome }))
            }
            Seen::Delivered { index, channel } => {
                let seen = &recording.deliveries[index];
                let copy = |index| {
                    copies(index).find(|(queue, _)| *queue == Some(seen.queue)).or_else(|| copies(index).next())
                };
                let message = seen.publish.and_then(copy).map(|(_, message)| message);
                let queue = id_of(Target::Queue(seen.queue));
                let delivery = Delivery { message, redelivered: seen.redelivered, delivery_count: None, tag: seen.tag };
                push(match seen.by_get {
                    true => EventKind::GetReply { channel, queue, delivery: Some(delivery) },
                    false => EventKind::Deliver { channel, queue, delivery },
                });
            }
        }
    }
    History { clients, queues, events, ..History::default() }
}
