//! `dead-letter`: a dead-lettered message reaches its target queue at least once, with a correct source, reason and
//! count.
//!
//! A queue's log identifies dead-lettered messages by number. The message id is known only if a client received the
//! message earlier. `no-confirmed-loss` covers the other messages by looking in both queues. A message is exempt if the
//! target queue may drop it, may have been purged or has no-ack consumers, or if it was dead-lettered after the final
//! drain began its last pass.
//!
//! In a common retry pattern, a rejected message waits in a queue without consumers and then returns. RabbitMQ drops a
//! message that completes such a cycle without a rejection. In a cycle, only rejected messages are therefore checked,
//! and only if they cannot have completed it again undelivered.

use std::collections::{BTreeMap, BTreeSet};

use ferret_history::{EventKind, MessageId, PublishOutcome, QueueId};
use warren_platform::{GroupId, Observation, Reason};

use crate::{
    evidence::{
        ledger::{Ledger, Position, Sighting},
        letters::{End, reached_from, why},
        verdict::{Judgement, Witness},
    },
    queues::loss::drained,
};

const UNIT: &str = "dead letters";

/// How long a queue delete waits for pending dead letters to be forwarded, in virtual nanoseconds.
const DELETE_PATIENCE: u64 = 5_000_000_000;

/// A message that its queue dropped or dead-lettered.
struct Death {
    at: Position,
    group: GroupId,
    number: u64,
    reason: Reason,
    /// The position at which the source queue settled the message, after the target had accepted it.
    buried: Option<Position>,
    /// Whether the source queue was already deleted. A consumer can still reject a message after the delete.
    late: bool,
}

pub(crate) fn dead_letter(ledger: &Ledger<'_>) -> Judgement {
    let deaths = deaths(ledger);
    let ((told, untrue), (refused, lost)) = (told_truly(ledger, &deaths), refused(ledger));
    let mut checked = told + refused;
    if let Some(witness) = untrue.or(lost).or_else(|| buried_unsent(ledger, &deaths)) {
        return Judgement::violated(checked, UNIT, witness);
    }
    let numbered = ledger.numbered();
    let mut last_seen: BTreeMap<(MessageId, QueueId), Position> = BTreeMap::new();
    for sighting in &ledger.sightings {
        if let Some(message) = sighting.delivery.message.filter(|_| sighting.dead) {
            last_seen.insert((message, sighting.queue), sighting.received);
        }
    }
    let last_round = ledger.drain_round.unwrap_or(0);
    let mut missing: Vec<(&Death, MessageId, QueueId)> = Vec::new();
    let circles: BTreeMap<GroupId, Circle> =
        ledger.tape().queues.keys().filter_map(|group| Some((*group, circle(ledger, *group)?))).collect();
    let mut missing_in_circles: BTreeMap<GroupId, Vec<(&Death, MessageId, QueueId)>> = BTreeMap::new();
    // For each queue, the queues from which its dead letters may be delivered. The direct target comes first.
    let onward = |group: &GroupId| {
        let to = ledger.rules_of(*group).dead_letters.filter(|to| keeps(ledger, *to))?;
        Some((*group, [vec![to], reached_from(ledger.history, &[to])].concat()))
    };
    let onward: BTreeMap<GroupId, Vec<QueueId>> = ledger.tape().queues.keys().filter_map(onward).collect();
    for death in deaths.iter().filter(|death| !death.late) {
        let circle = circles.get(&death.group).filter(|_| death.reason == Reason::Rejected);
        let Some(onward) = onward.get(&death.group).or(circle.map(|circle| &circle.queues)) else { continue };
        // If a full target rejects a dead letter, the message stays in the source queue. It may remain there past the
        // drain or be deleted with that queue.
        if death.buried.is_none_or(|buried| buried > last_round) && ledger.rules(onward[0]).refuses {
            continue;
        }
        // A delete waits only a limited time for pending dead letters, so a fault during that time may lose them.
        let died = ledger.time(death.at).0;
        let too_long = || ledger.calm().disturbed(died, died.saturating_add(DELETE_PATIENCE));
        if ledger.is_deleted(death.group) && death.buried.is_none() && too_long() {
            continue;
        }
        let Some(&message) = numbered.get(&(death.group, death.number)).filter(|_| death.at < last_round) else {
            continue;
        };
        let waits = circle.map_or(0, |circle| circle.waits);
        if died.saturating_add(waits) > ledger.time(last_round).0 {
            continue;
        }
        checked += 1;
        let seen = onward.iter().filter_map(|queue| last_seen.get(&(message, *queue))).max();
        if seen.is_none_or(|seen| *seen < death.at) {
            let missing =
                if circle.is_some() { missing_in_circles.entry(death.group).or_default() } else { &mut missing };
            missing.push((death, message, onward[0]));
        }
    }
    // A message that completed the cycle may have been dead-lettered again before any client received it.
    for (group, cases) in missing_in_circles {
        let unseen = |death: &&Death| death.group == group && !numbered.contains_key(&(group, death.number));
        if cases.len() > deaths.iter().filter(unseen).count() {
            missing.extend(cases);
        }
    }
    let Some(&(death, message, to)) = missing.first() else { return Judgement::holds(checked, UNIT) };
    if let Err(reason) = drained(ledger) {
        return Judgement::undecided(checked, UNIT, format!("{} were not seen, but {reason}", missing.len()));
    }
    let sentence = format!(
        "{} dead-lettered {} at {} because {}; it never reached the dead-letter queue {}, although the final drain found \
         every queue empty",
        ledger.group(death.group),
        ledger.message(message),
        ledger.clock(death.at),
        why(death.reason),
        ledger.queue(to)
    );
    Judgement::violated(checked, UNIT, Witness { sentence, events: vec![death.at, last_round] }).cases(missing.len())
}

/// Checks that a message nacked by a `reject-publish-dlx` queue is still delivered: as a dead letter, or from the queue
/// itself if the nack had another cause.
fn refused(ledger: &Ledger<'_>) -> (u64, Option<Witness>) {
    let forwards = |queue: &QueueId| {
        let rules = ledger.rules(*queue);
        rules.forwards_refused
            && rules.dead_letters.is_some_and(|to| keeps(ledger, to))
            && !may_be_emptied(ledger, *queue)
    };
    let queues: BTreeSet<QueueId> = (0..).map(QueueId).take(ledger.history.rules.len()).filter(forwards).collect();
    let Some(last_round) = ledger.drain_round.filter(|_| drained(ledger).is_ok()) else { return (0, None) };
    let mut checked = 0;
    for attempt in ledger.attempts.iter().filter(|it| queues.contains(&it.queue) && it.alone && !it.letter) {
        let Some((PublishOutcome::Nacked, nacked)) = attempt.outcome else { continue };
        checked += 1;
        if attempt.sightings.is_empty() && !ledger.came_dead(attempt) && nacked < last_round {
            let sentence = format!(
                "{} refused {} at {}; it never reached the dead-letter queue, although the queue has reject-publish-dlx",
                ledger.queue(attempt.queue),
                ledger.message(attempt.id),
                ledger.clock(nacked)
            );
            return (checked, Some(Witness { sentence, events: vec![attempt.published, nacked, last_round] }));
        }
    }
    (checked, None)
}

/// Finds a dead letter that the source queue settled, although the target queue existed and enqueued nothing in that
/// period. This uses the logs, so it works even if the target was purged later.
fn buried_unsent(ledger: &Ledger<'_>, deaths: &[Death]) -> Option<Witness> {
    let tapes = &ledger.tape().queues;
    if deaths.is_empty() || tapes.values().any(|tape| !tape.whole || tape.broken.is_some()) {
        return None;
    }
    let mut arrivals: BTreeMap<String, BTreeSet<Position>> = BTreeMap::new();
    for (group, tape) in tapes {
        let came = tape.facts.iter().filter(|fact| matches!(fact.what, Observation::Enqueued { .. }));
        arrivals.entry(ledger.group(*group)).or_default().extend(came.map(|fact| fact.at));
    }
    deaths.iter().filter(|death| !ledger.is_deleted(death.group)).find_map(|death| {
        let (rules, buried) = (ledger.rules_of(death.group), death.buried?);
        let to = rules.dead_letters.filter(|_| rules.letter_exchange.is_none() && !rules.by_policy)?;
        let circles = reached_from(ledger.history, &[to]).contains(&to);
        let came = arrivals.get(&ledger.queue(to)).is_some_and(|came| came.range(death.at..buried).next().is_some());
        (!came && !circles && ledger.topology.has_queue(to, death.at, buried)).then(|| Witness {
            sentence: format!(
                "{} dead-lettered message {} at {} and removed it at {}; the dead-letter queue {} existed all that time and enqueued nothing",
                ledger.group(death.group),
                death.number,
                ledger.clock(death.at),
                ledger.clock(buried),
                ledger.queue(to)
            ),
            events: vec![death.at, buried],
        })
    })
}

/// Returns every drop or dead-lettering in the queue logs once, in time order.
fn deaths(ledger: &Ledger<'_>) -> Vec<Death> {
    let mut deaths = Vec::new();
    for (&group, tape) in &ledger.tape().queues {
        let mut buried = BTreeMap::new();
        let ended = tape.facts.iter().position(|fact| matches!(fact.what, Observation::QueueEnded { .. }));
        for (position, fact) in tape.facts.iter().enumerate().rev() {
            match *fact.what {
                Observation::Settled { message, .. } => drop(buried.insert(message, fact.at)),
                Observation::GivenUp { message: number, reason, .. } => {
                    let buried = buried.get(&number).copied();
                    let late = ended.is_some_and(|ended| ended < position);
                    deaths.push(Death { at: fact.at, group, number, reason, buried, late });
                }
                _ => {}
            }
        }
    }
    deaths.sort_by_key(|death| death.at);
    deaths
}

/// A dead-letter route that leads back to its source queue, through queues in which messages only wait for a TTL.
struct Circle {
    /// The queues of the cycle, from the direct dead-letter target to the source queue.
    queues: Vec<QueueId>,
    /// The longest time that a message needs to complete the cycle, in virtual nanoseconds.
    waits: u64,
}

/// The time allowed for forwarding a dead letter to the next queue, in virtual nanoseconds.
const FORWARDED: u64 = 1_000_000_000;

fn circle(ledger: &Ledger<'_>, group: GroupId) -> Option<Circle> {
    let from = ledger.history.queues.iter().position(|queue| ledger.groups.get(&group) == Some(queue))?;
    let from = QueueId(u32::try_from(from).ok()?);
    let (mut queues, mut waits, mut last) = (Vec::new(), FORWARDED, from);
    loop {
        let rules = ledger.rules(last);
        let drops = rules.length_max.is_some() || rules.bytes_max.is_some();
        if drops
            || !rules.letters_also.is_empty()
            || queues.iter().rev().skip(1).any(|queue| *queue == last)
            || may_be_emptied(ledger, last)
        {
            return None;
        }
        if last != from {
            // A delivery limit can dead-letter the message for a reason that ends the cycle, so skip such queues.
            let ttl = rules.ttl_ms.filter(|_| rules.delivery_limit.is_none())?;
            waits = waits.saturating_add(ttl.saturating_mul(1_000_000)).saturating_add(FORWARDED);
        } else if rules.ttl_ms.is_some() {
            return None;
        }
        last = rules.dead_letters?;
        queues.push(last);
        if last == from {
            return Some(Circle { queues, waits });
        }
    }
}

/// Returns whether every dead letter that reaches the queue must eventually be delivered to a client.
fn keeps(ledger: &Ledger<'_>, queue: QueueId) -> bool {
    ledger.end_unseen(queue, false, true) == End::Delivered
        && !reached_from(ledger.history, &[queue]).contains(&queue)
        && !may_be_emptied(ledger, queue)
}

/// Returns whether the queue may have been purged, deleted, or consumed in no-ack mode.
fn may_be_emptied(ledger: &Ledger<'_>, queue: QueueId) -> bool {
    ledger.topology.first_removal(queue).is_some()
        || ledger.subscriptions.iter().any(|taker| taker.no_ack && taker.queue == queue)
        || ledger.gets.iter().any(|get| get.no_ack && get.queue == queue)
}

/// Checks the origin that each received dead letter claims. The source queue must route dead letters to this queue, and
/// must have dead-lettered a message for that reason earlier.
fn told_truly(ledger: &Ledger<'_>, deaths: &[Death]) -> (u64, Option<Witness>) {
    let mut first: BTreeMap<(String, Reason), Position> = BTreeMap::new();
    for death in deaths.iter().rev() {
        first.insert((ledger.group(death.group), death.reason), death.at);
    }
    let told: BTreeSet<String> = first.keys().map(|(queue, _)| queue.clone()).collect();
    let mut latest: BTreeMap<_, &Sighting> = BTreeMap::new();
    let mut sightings = ledger.sightings.iter().peekable();
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        while let Some(sighting) = sightings.next_if(|sighting| sighting.received <= at) {
            latest.insert(sighting.channel, sighting);
        }
        let EventKind::CameDead { channel, from, reason, count } = event.kind else { continue };
        let Some(sighting) = latest.get(&channel) else { continue };
        checked += 1;
        let queue = ledger.queue(from);
        let happened = first.get(&(queue.clone(), reason)).is_some_and(|first| *first < at);
        let wrong = if ledger.rules(from).letter_queues().all(|to| to != sighting.queue) {
            format!("{queue} does not send its dead letters there")
        } else if count == 0 {
            format!("its x-death count for {queue} is 0")
        } else if told.contains(&queue) && !happened {
            format!("{queue} had dead-lettered nothing for that reason")
        } else {
            continue;
        };
        let sentence = format!(
            "{} received {} from {} at {} as a dead letter of {queue}, because {}; but {wrong}",
            ledger.client(channel),
            sighting.delivery.message.map_or("a message".to_owned(), |message| ledger.message(message)),
            ledger.queue(sighting.queue),
            ledger.clock(at),
            why(reason)
        );
        return (checked, Some(Witness { sentence, events: vec![sighting.received, at] }));
    }
    (checked, None)
}
