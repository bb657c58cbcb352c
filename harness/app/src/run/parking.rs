//! Finds the messages that wait in a dead-letter queue at the end of a run, and their counterparts in a reference.
//!
//! Some libraries publish a failed message to an error queue themselves. That counts too, if it keeps its id or body.

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::{
    ledger::{
        lineage::Lineage,
        recording::{Delivery, Publish, Recording},
    },
    outcome::{Parked, Withheld},
};
use ferret_scenario::application::name_pattern;

#[derive(Clone, Debug, Default)]
pub struct Parking {
    parked: Vec<ParkedMessage>,
    /// The identities of the publishes to each exchange and routing key, in their order.
    publishes: BTreeMap<(String, String), Vec<String>>,
}

#[derive(Clone, Debug)]
struct ParkedMessage {
    /// Its first publish to the queue whose consumers have given it up.
    origin: Withheld,
    /// The table of the queue in which it waits.
    waits_in: String,
}

impl Parking {
    pub fn of(recording: &Recording, mask: &dyn Fn(&str) -> String) -> Self {
        let mut parking = Self::default();
        let mut positions = Vec::new();
        let identities: Vec<String> = recording.publishes.iter().map(Publish::identity).collect();
        for (publish, identity) in recording.publishes.iter().zip(&identities) {
            let address = (publish.address.exchange.name.to_string(), publish.address.key.clone());
            let earlier = parking.publishes.entry(address).or_default();
            positions.push(earlier.len());
            earlier.push(identity.clone());
        }

        let mut received: BTreeMap<&String, Vec<&Delivery>> = BTreeMap::new();
        let mut left = Vec::new();
        for delivery in &recording.deliveries {
            let Some(index) = delivery.publish.filter(|it| !recording.publishes[*it].is_control_traffic()) else {
                continue;
            };
            if recording.connection(delivery.channel).is_of_application() {
                received.entry(&identities[index]).or_default().push(delivery);
            } else {
                left.push((index, delivery));
            }
        }

        let lineage = Lineage::of(recording);
        for (index, delivery) in left {
            let first_death = delivery.deaths.last();
            let (queue, origin) = if lineage.descent(index).rounds > 0 {
                let Some(earlier) = received.get(&identities[index]) else { continue };
                let queue = earlier[earlier.len() - 1].queue;
                let first = earlier.iter().find(|it| it.queue == queue).and_then(|it| it.publish).unwrap_or(index);
                (recording.queue(queue).name.to_string(), first)
            } else if let Some(death) = first_death {
                (death.queue.clone(), index)
            } else {
                continue;
            };

            let address = &recording.publishes[origin].address;
            let exchange = address.exchange.name.to_string();
            let routing_key = address.key.clone();
            parking.parked.push(ParkedMessage {
                origin: Withheld { queue, exchange, routing_key, identity: None, position: positions[origin] },
                waits_in: mask(&name_pattern(&recording.queue(delivery.queue).name)),
            });
        }
        parking
    }

    /// Returns the messages that only this run has parked, as `usual` numbers them.
    pub(crate) fn beyond(&self, usual: &Self, is_of_outage: bool) -> Option<Parked> {
        let as_usual = usual.parked.iter().map(|it| (&it.origin, &it.waits_in)).collect::<BTreeSet<_>>();
        let usual_counts = usual.counts();
        let counts = self.counts();

        let mut parked = Parked { is_of_outage, ..Parked::default() };
        for ParkedMessage { origin, waits_in } in
            self.parked.iter().filter(|it| counts.get(&it.waits_in) > usual_counts.get(&it.waits_in))
        {
            if let Some(message) = self.counterpart(origin, usual)
                && !as_usual.contains(&(&Withheld { identity: None, ..message.clone() }, waits_in))
            {
                parked.messages.insert(message);
                parked.queues.insert(waits_in.clone());
            }
        }
        (!parked.messages.is_empty()).then_some(parked)
    }

    /// Counts the distinct messages in each queue. A queue for results fills without faults too.
    fn counts(&self) -> BTreeMap<&String, usize> {
        let distinct =
            self.parked.iter().map(|it| (&it.waits_in, self.identity_of(&it.origin))).collect::<BTreeSet<_>>();
        let mut counts = BTreeMap::new();
        for (queue, _) in distinct {
            *counts.entry(queue).or_default() += 1;
        }
        counts
    }

    fn identity_of(&self, message: &Withheld) -> &String {
        &self.publishes[&(message.exchange.clone(), message.routing_key.clone())][message.position]
    }

    /// A message with a random id or a time in it corresponds to the one at the same position.
    fn counterpart(&self, message: &Withheld, usual: &Self) -> Option<Withheld> {
        let address = (message.exchange.clone(), message.routing_key.clone());
        let own = &self.publishes[&address];
        let usual = usual.publishes.get(&address)?;
        let identity = &own[message.position];

        let position = if usual.get(message.position) == Some(identity) {
            message.position
        } else if let Some(position) = usual.iter().position(|other| other == identity) {
            position
        } else {
            // A publisher's retry is no further message.
            let mut seen = BTreeSet::new();
            own.iter().filter(|it| seen.insert(*it)).position(|other| other == identity)?
        };
        let identity = usual.get(position)?;
        let is_unique = usual.iter().filter(|other| *other == identity).count() == 1;
        Some(Withheld { position, identity: is_unique.then(|| identity.clone()), ..message.clone() })
    }
}
