//! `delivery-count`: each requeue increments a message's delivery count, and nothing resets it.
//!
//! The cause does not matter: a nack or reject, a lost consumer or connection, or a node declared lost. An assignment
//! that the channel declined does not count. The queue drops or dead-letters the message exactly when the count exceeds
//! `x-delivery-limit`.
//!
//! [`super::ownership`] checks the exact counts in the queue's log. The client-side check uses the `x-delivery-count`
//! header: two deliveries of a message never have the same count, and a delivery that was definitely dispatched later
//! has the higher count. A first delivery has no header and counts as 0. A redelivery without the header is ignored.

use std::collections::BTreeMap;

use warren_platform::{Observation, Reason};

use crate::{
    evidence::{
        ledger::{Ledger, Position, Sighting},
        verdict::{Judgement, Witness},
    },
    queues::ownership,
};

const UNIT: &str = "assignments and redeliveries";

pub(crate) fn delivery_count(ledger: &Ledger<'_>) -> Judgement {
    let (inside, witness, broken) = ownership::counts(ledger);
    if let Some(witness) = witness {
        return Judgement::violated(inside, UNIT, witness);
    }
    if let Some(witness) = limits(ledger) {
        return Judgement::violated(inside, UNIT, witness);
    }
    let (outside, witness) = received(ledger);
    match (witness, broken) {
        (Some(witness), _) => Judgement::violated(inside + outside, UNIT, witness),
        (None, Some(reason)) => Judgement::undecided(inside + outside, UNIT, reason),
        (None, None) => Judgement::holds(inside + outside, UNIT),
    }
}

/// Finds a message that was requeued beyond its delivery limit, or dropped before it reached the limit.
fn limits(ledger: &Ledger<'_>) -> Option<Witness> {
    for (&group, tape) in ledger.tape().queues.iter().filter(|(_, tape)| tape.whole && tape.broken.is_none()) {
        let Some(limit) = ledger.rules_of(group).delivery_limit else { continue };
        // The delivery count and position of each message's latest assignment.
        let mut given: BTreeMap<u64, (u32, Position)> = BTreeMap::new();
        for fact in &tape.facts {
            let (message, did) = match *fact.what {
                Observation::Assigned { message, count, .. } => {
                    given.insert(message, (count, fact.at));
                    continue;
                }
                Observation::Unseen { message, .. } => {
                    given.remove(&message);
                    continue;
                }
                Observation::Requeued { message, .. } => (message, "requeued once more"),
                Observation::GivenUp { message, reason: Reason::DeliveryLimit, .. } => {
                    (message, "dropped or dead-lettered")
                }
                _ => continue,
            };
            let Some((count, since)) = given.remove(&message) else { continue };
            let is_over = count >= limit;
            if is_over != matches!(fact.what, Observation::GivenUp { .. }) {
                let sentence = format!(
                    "message {message} of {} had been requeued {count} times when it was {did} at {}; the queue's delivery \
                     limit is {limit}",
                    ledger.group(group),
                    ledger.clock(fact.at)
                );
                return Some(Witness { sentence, events: vec![since, fact.at] });
            }
        }
    }
    None
}

fn count_of(sighting: &Sighting) -> Option<u32> {
    sighting.delivery.delivery_count.or_else(|| sighting.fresh().then_some(0))
}

fn received(ledger: &Ledger<'_>) -> (u64, Option<Witness>) {
    let mut checked = 0;
    for attempt in ledger.attempts.iter().filter(|attempt| attempt.sightings.len() > 1) {
        // Skip dead letters, because the count restarts in the target queue.
        let here = ledger.sightings_of(attempt).filter(|sighting| sighting.queue == attempt.queue && sighting.direct());
        let counted: Vec<(&Sighting, u32)> =
            here.filter_map(|sighting| Some((sighting, count_of(sighting)?))).collect();
        let mut by_count: BTreeMap<u32, &Sighting> = BTreeMap::new();
        let mut by_channel: BTreeMap<_, (&Sighting, u32)> = BTreeMap::new();
        // The highest count so far, after each receipt.
        let mut highest: Vec<(&Sighting, u32)> = Vec::new();
        for &(sighting, count) in &counted {
            checked += u64::from(count > 0);
            let before = highest.partition_point(|(earlier, _)| earlier.received < sighting.dispatched_after);
            let certainly = before.checked_sub(1).map(|last| highest_up_to(&highest, last));
            let lower = [by_channel.get(&sighting.channel).copied(), certainly]
                .into_iter()
                .flatten()
                .find(|(_, earlier)| *earlier > count);
            // `no-fresh-duplicate` reports two deliveries with a count of 0.
            let same = by_count.get(&count).filter(|_| count > 0).map(|earlier| (*earlier, count));
            if let Some((earlier, known)) = lower.or(same) {
                let sentence = format!(
                    "{} was delivered to {} at {} with a delivery count of {known}, and to {} at {} with {count}",
                    ledger.message(attempt.id),
                    ledger.client(earlier.channel),
                    ledger.clock(earlier.received),
                    ledger.client(sighting.channel),
                    ledger.clock(sighting.received)
                );
                let events = vec![attempt.published, earlier.received, sighting.received];
                return (checked, Some(Witness { sentence, events }));
            }
            by_count.insert(count, sighting);
            by_channel.insert(sighting.channel, (sighting, count));
            let top = highest.last().map_or(0, |(_, top)| *top);
            highest.push((sighting, top.max(count)));
        }
    }
    (checked, None)
}

/// Returns the first receipt that reached the highest delivery count in `highest[..=last]`.
fn highest_up_to<'a>(highest: &[(&'a Sighting, u32)], last: usize) -> (&'a Sighting, u32) {
    let count = highest[last].1;
    highest[highest.partition_point(|(_, reached)| *reached < count)]
}
