//! Links each publish to the delivery that caused it. That distinguishes a source of new work from a step of a
//! pipeline, and both from a retry loop that publishes the same message again.

use std::collections::BTreeMap;

use crate::ledger::{
    message::Properties,
    recording::{Delivery, MILLISECOND, Process, Publish, Recording, Seen, Time},
};

/// A handler may publish this long after its ack.
const AFTER_ACK: Time = 10 * MILLISECOND;
/// One delivery causes at most this many publishes. Later ones come from a timer or a loop of the process.
const PUBLISHES_MAX: u32 = 100;

/// Where a publish stands in a chain of deliveries and publishes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Descent {
    /// The number of deliveries that led to the publish. Zero for new work.
    pub generation: u32,
    /// How often the same message was consumed and published again before.
    pub rounds: u32,
    /// If `rounds` is not 0: the publish of its first round.
    pub origin: Option<usize>,
}

/// The descent of each publish. It follows a growing recording.
#[derive(Default)]
pub struct Lineage {
    examined: usize,
    by_publish: Vec<Descent>,
    by_process: BTreeMap<Option<Process>, Received>,
}

/// The deliveries to one process, as indexes into [`Recording::deliveries`].
#[derive(Default)]
struct Received {
    latest: usize,
    /// The number of publishes since that delivery.
    publishes: u32,
    by_body: BTreeMap<u64, usize>,
    by_id: BTreeMap<String, usize>,
}

impl Lineage {
    pub fn of(recording: &Recording) -> Self {
        let mut lineage = Self::default();
        lineage.update(recording);
        lineage
    }

    pub fn descent(&self, publish: usize) -> Descent {
        self.by_publish[publish]
    }

    /// Reads the events that were recorded since the last call.
    pub fn update(&mut self, recording: &Recording) {
        for (_, seen) in recording.seen.get(self.examined..).unwrap_or_default() {
            match *seen {
                Seen::Delivered { index, .. } => self.add_delivery(recording, index),
                Seen::Published { index, .. } => {
                    let descent = self.find_descent(recording, &recording.publishes[index]);
                    self.by_publish.push(descent);
                }
                Seen::Event(_) | Seen::Outcome { .. } => {}
            }
        }
        self.examined = recording.seen.len();
    }

    fn add_delivery(&mut self, recording: &Recording, index: usize) {
        let delivery = &recording.deliveries[index];
        let connection = recording.connection(delivery.channel);
        if connection.is_drain {
            return;
        }
        let received = self.by_process.entry(connection.process.clone()).or_default();
        received.latest = index;
        received.publishes = 0;
        if let Some(publish) = delivery.publish.map(|publish| &recording.publishes[publish]) {
            received.by_body.insert(publish.body.hash, index);
            received.by_id.extend(message_id(publish).map(|id| (id, index)));
        }
    }

    fn find_descent(&mut self, recording: &Recording, publish: &Publish) -> Descent {
        let Some(received) = self.by_process.get_mut(&recording.connection(publish.channel).process) else {
            return Descent::default();
        };
        let in_work = |index: &usize| {
            Some(&recording.deliveries[*index]).filter(|delivery| delivery.until() + AFTER_ACK >= publish.at)
        };
        let descent_of = |cause: &Delivery| cause.publish.map(|index| self.by_publish[index]).unwrap_or_default();
        let by_id = message_id(publish).and_then(|id| received.by_id.get(&id));
        let same_message =
            by_id.and_then(in_work).or_else(|| received.by_body.get(&publish.body.hash).and_then(in_work));
        if let Some(delivery) = same_message {
            let cause = descent_of(delivery);
            let origin = cause.origin.or(delivery.publish);
            return Descent { generation: cause.generation + 1, rounds: cause.rounds + 1, origin };
        }
        received.publishes += 1;
        let cause = in_work(&received.latest).filter(|_| received.publishes <= PUBLISHES_MAX);
        let generation = cause.map_or(0, |cause| descent_of(cause).generation + 1);
        Descent { generation, rounds: 0, origin: None }
    }
}

fn message_id(publish: &Publish) -> Option<String> {
    Properties::decode(&publish.properties).message_id
}
