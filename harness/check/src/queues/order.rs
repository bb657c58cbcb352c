//! `publisher-order`: first deliveries keep the order of the publishing channel (AMQP 0-9-1, section 4.7).
//!
//! Order is checked for each combination of publishing channel, queue and consuming channel. Gaps are allowed, because
//! a message may have been refused or delivered to another consumer. Only the first receipt of a message counts, and
//! `no-fresh-duplicate` reports a second unflagged one. A message that another channel declined (see `declined`) may
//! arrive after newer messages.

use std::collections::{BTreeMap, btree_map::Entry};

use ferret_history::{ChannelId, QueueId};

use crate::evidence::{
    ledger::{Ledger, Position},
    unseen::Decliner,
    verdict::{Judgement, Witness},
};

const UNIT: &str = "pairs of fresh deliveries";

pub(crate) fn publisher_order(ledger: &Ledger<'_>) -> Judgement {
    let mut latest: BTreeMap<(ChannelId, QueueId, ChannelId), (Position, Position)> = BTreeMap::new();
    let mut checked = 0;
    for (number, sighting) in ledger.sightings.iter().enumerate().filter(|(_, sighting)| sighting.fresh()) {
        let Some(index) = sighting.attempt else { continue };
        let attempt = &ledger.attempts[index as usize];
        if !sighting.direct() || ledger.rules(sighting.queue).priorities > 0 {
            continue;
        }
        if attempt.sightings.first() != Some(&(number as u32)) {
            continue;
        }
        let here = (attempt.published, sighting.received);
        match latest.entry((attempt.channel, sighting.queue, sighting.channel)) {
            Entry::Vacant(entry) => {
                entry.insert(here);
            }
            Entry::Occupied(mut entry) => {
                checked += 1;
                let before = *entry.get();
                if here.0 < before.0 {
                    if ledger.declined().get(&number) == Some(&Decliner::Another) {
                        continue;
                    }
                    let sentence = format!(
                        "{} received {} from {} at {}, after a message that was published later on the same channel",
                        ledger.client(sighting.channel),
                        ledger.message(attempt.id),
                        ledger.queue(sighting.queue),
                        ledger.clock(sighting.received)
                    );
                    let events = vec![here.0, before.0, before.1, here.1];
                    return Judgement::violated(checked, UNIT, Witness { sentence, events });
                }
                entry.insert(here);
            }
        }
    }
    Judgement::holds(checked, UNIT)
}
