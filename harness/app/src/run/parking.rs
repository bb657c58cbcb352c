//! Finds the messages that wait in a dead-letter queue at the end of a run, and their counterparts in a reference.
//!
//! Some libraries publish a failed message to an error queue themselves. That counts too, if each copy keeps the id or
//! the body of the one before it.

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
    /// Each publish, without a queue.
    origins: Vec<Withheld>,
    /// The queues that have delivered each of `origins` to the application.
    queues: BTreeMap<Withheld, BTreeSet<String>>,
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
        let identities: Vec<String> = recording.publishes.iter().map(Publish::identity).collect();
        for (publish, identity) in recording.publishes.iter().zip(&identities) {
            let exchange = publish.address.exchange.name.to_string();
            let routing_key = publish.address.key.clone();
            let earlier = parking.publishes.entry((exchange.clone(), routing_key.clone())).or_default();
            let position = earlier.len();
            parking.origins.push(Withheld { queue: String::new(), exchange, routing_key, identity: None, position });
            earlier.push(identity.clone());
        }

        // A copy stands for the message from which it descends, even if it has a new id.
        let lineage = Lineage::of(recording);
        let family = |index: usize| &identities[lineage.descent(index).origin.unwrap_or(index)];

        let mut received: BTreeMap<&String, Vec<&Delivery>> = BTreeMap::new();
        let mut left = Vec::new();
        for delivery in &recording.deliveries {
            let Some(index) = delivery.publish.filter(|it| !recording.publishes[*it].is_control_traffic()) else {
                continue;
            };
            if recording.connection(delivery.channel).is_of_application() {
                received.entry(family(index)).or_default().push(delivery);
                let queues = parking.queues.entry(parking.origins[index].clone()).or_default();
                queues.insert(recording.queue(delivery.queue).name.to_string());
            } else {
                left.push((index, delivery));
            }
        }

        for (index, delivery) in left {
            let first_death = delivery.deaths.last();
            let (queue, origin) = if lineage.descent(index).rounds > 0 {
                let Some(earlier) = received.get(family(index)) else { continue };
                let queue = earlier[earlier.len() - 1].queue;
                let first = earlier.iter().find(|it| it.queue == queue).and_then(|it| it.publish).unwrap_or(index);
                (recording.queue(queue).name.to_string(), first)
            } else if let Some(death) = first_death {
                (death.queue.clone(), index)
            } else {
                continue;
            };

            parking.parked.push(ParkedMessage {
                origin: Withheld { queue, ..parking.origins[origin].clone() },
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

    /// Returns the deliveries of `usual` that correspond to the publish with this index.
    pub(crate) fn deliveries_like(&self, publish: usize, usual: &Self) -> BTreeSet<Withheld> {
        let Some(message) = self.origins.get(publish).and_then(|origin| self.counterpart(origin, usual)) else {
            return BTreeSet::new();
        };
        let queues = usual.queues.get(&Withheld { identity: None, ..message.clone() }).into_iter().flatten();
        queues.map(|queue| Withheld { queue: queue.clone(), ..message.clone() }).collect()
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
