//! `no-confirmed-loss`: every confirmed message is delivered at least once by the end of the drain (see
//! [`super::drained`]).
//!
//! A delivered message is never counted as lost, because the consumer is responsible for it from then on. These missing
//! messages are not violations:
//! - messages that may have been sent to a no-ack consumer, because the broker removes them on sending;
//! - one message for each no-ack `basic.get` that got no reply;
//! - messages that may have been unroutable, purged, or deleted with their queue (see `topology`);
//! - messages that are still in a delayed exchange (see [`super::delayed`]).

use std::collections::{BTreeMap, BTreeSet};

use ferret_history::{ChannelId, ClientId, EventKind, QueueId, Settle};
use warren_platform::{NodeId, Observation};

use crate::{
    evidence::{
        ledger::{Attempt, Get, Ledger, Position},
        letters::reached_from,
        topology::{Fate, fate, too_many},
        verdict::{Judgement, Witness, down},
    },
    queues::{
        drained::{Emptied, emptied},
        late::kept_for_later,
    },
};

const UNIT: &str = "confirmed messages";

pub(crate) fn no_confirmed_loss(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    let (mut dropped, mut taken) = (0, Vec::new());
    let (mut missing, mut late): (Vec<&Attempt>, Vec<&Attempt>) = Default::default();
    for attempt in &ledger.attempts {
        let Some(confirmed) = attempt.confirmed() else { continue };
        checked += 1;
        if ledger.sightings_of(attempt).any(|sighting| sighting.queue == attempt.queue) || ledger.came_dead(attempt) {
            continue;
        }
        match fate(ledger, attempt, confirmed) {
            Fate::Owed if attempt.delay.is_some() => late.push(attempt),
            Fate::Owed => missing.push(attempt),
            Fate::Dropped => dropped += 1,
            Fate::Taken => taken.push(attempt),
        }
    }
    // If more delayed messages are missing than the exchanges still hold, some were lost, although it is unknown which.
    let kept = kept_for_later(ledger);
    let places = kept.unwrap_or(0) as usize;
    // A delayed exchange stores a message once, regardless of the number of target queues.
    let mut waiting: BTreeSet<_> = late.iter().map(|attempt| attempt.id).collect();
    if waiting.len() > places {
        missing.append(&mut late);
    }
    // A delayed message that may have been purged or deleted could also still be in the exchange.
    taken.retain(|attempt| {
        if attempt.delay.is_some() && waiting.len() < places {
            waiting.insert(attempt.id);
        }
        !waiting.contains(&attempt.id)
    });
    if missing.is_empty() {
        if ledger.beyond_recovery().is_none()
            && drained(ledger).is_ok()
            && let Some(witness) = too_many(ledger, &taken)
            && !taken.iter().any(|attempt| may_be_settled_unseen(ledger, attempt))
        {
            return Judgement::violated(checked, UNIT, witness);
        }
        let mut remarks = Vec::new();
        if dropped + taken.len() > 0 {
            let taken = taken.len();
            remarks.push(format!(
                "{dropped} had no target queue, {taken} were purged, deleted, expired or dropped by a limit: allowed"
            ));
        }
        if !waiting.is_empty() {
            remarks.push(format!(
                "{} still wait in a delayed exchange, because of clock skew or a full queue",
                waiting.len()
            ));
        }
        return Judgement::holds_with(checked, UNIT, (!remarks.is_empty()).then(|| remarks.join("; ")));
    }
    let count = missing.len();
    if let Some(beyond) = ledger.beyond_recovery() {
        let reason = format!("{count} confirmed messages were not seen; {}", beyond.why);
        return Judgement::not_recoverable(checked, UNIT, reason);
    }
    let drained = match drained(ledger) {
        Ok(drained) => drained,
        Err(reason) => {
            return Judgement::undecided(
                checked,
                UNIT,
                format!("{count} confirmed messages were not seen, but {reason}"),
            );
        }
    };
    let may_wait = |attempt: &Attempt| attempt.delay.is_some() && kept.is_none();
    let is_open = |attempt: &&Attempt| may_be_acked_unseen(ledger, attempt) || may_wait(attempt);
    let (open, rest): (Vec<_>, Vec<_>) = missing.into_iter().partition(is_open);
    if let Some(lost) = beyond_gets(ledger, &rest) {
        return Judgement::violated(checked, UNIT, witness(ledger, lost, &drained)).cases(count);
    }
    if open.is_empty() {
        let remark = format!("{count} were in `basic.get` replies that never arrived: allowed without acks");
        return Judgement::holds_with(checked, UNIT, Some(remark));
    }
    let queues: BTreeSet<String> = open.iter().map(|attempt| ledger.queue(attempt.queue)).collect();
    let reason = format!(
        "{count} confirmed message{} not seen ({}), but may have been on the way to a consumer that does not \
         acknowledge, or that acked all deliveries with tag 0{}",
        if count == 1 { " was" } else { "s were" },
        queues.into_iter().collect::<Vec<_>>().join(", "),
        if open.iter().any(|attempt| may_wait(attempt)) { ", or may still be delayed by clock skew" } else { "" }
    );
    Judgement::undecided(checked, UNIT, reason)
}

/// Returns a missing message that unanswered no-ack gets cannot account for. Each such get may have removed one
/// message.
fn beyond_gets<'l>(ledger: &'l Ledger<'_>, missing: &[&'l Attempt]) -> Option<&'l Attempt> {
    let takers = |of: &Attempt| gets_without_answer(ledger, of).count();
    let lost = || missing.iter().copied().filter(|attempt| takers(attempt) == 0);
    // As the witness, prefer a message that was not delivered through a retry of the publish either.
    let seen: BTreeSet<(ClientId, u64)> = ledger
        .attempts
        .iter()
        .filter(|attempt| !attempt.sightings.is_empty())
        .map(|attempt| (attempt.id.publisher, attempt.id.sequence))
        .collect();
    let never = lost().find(|attempt| !seen.contains(&(attempt.id.publisher, attempt.id.sequence)));
    if let Some(lost) = never.or_else(|| lost().next()) {
        return Some(lost);
    }
    let mut so_far: BTreeMap<QueueId, usize> = BTreeMap::new();
    // Start with the newest message, because fewer gets can have removed a later message.
    missing.iter().rev().copied().find(|attempt| {
        let taken = so_far.entry(attempt.queue).or_default();
        *taken += 1;
        *taken > takers(attempt)
    })
}

/// Returns proof that the final drain received all remaining messages, or the reason why it may not have. Even a
/// completed drain is insufficient unless a majority of the nodes is running.
pub(crate) fn drained(ledger: &Ledger<'_>) -> Result<Emptied, String> {
    let running = ledger.running();
    let up = running.values().filter(|since| since.is_some()).count();
    if !running.is_empty() && up * 2 <= running.len() {
        return Err(format!("only {up} of {} nodes run at the end: the messages may be on the others", running.len()));
    }
    emptied(ledger)
}

/// Returns a predicate for confirmed but undelivered messages. It is true if the message may still be stored or may
/// have been removed legitimately.
pub fn excuses<'l>(ledger: &'l Ledger<'_>) -> impl Fn(&Attempt) -> bool + 'l {
    let all = ledger.beyond_recovery().is_some() || drained(ledger).is_err();
    let explained =
        |attempt: &Attempt| attempt.confirmed().is_some_and(|confirmed| fate(ledger, attempt, confirmed) != Fate::Owed);
    let late = kept_for_later(ledger) != Some(0);
    move |attempt| {
        all || explained(attempt) || may_be_settled_unseen(ledger, attempt) || late && attempt.delay.is_some()
    }
}

/// Returns whether the message may have been settled in transit: by a no-ack consumer, a no-ack get, or a `multiple`
/// ack with tag 0.
fn may_be_settled_unseen(ledger: &Ledger<'_>, attempt: &Attempt) -> bool {
    may_be_acked_unseen(ledger, attempt) || gets_without_answer(ledger, attempt).next().is_some()
}

/// Returns whether the channel was open at some time after the message was published.
fn outlives(ledger: &Ledger<'_>, channel: ChannelId, attempt: &Attempt) -> bool {
    ledger.channels.get(&channel).is_none_or(|channel| channel.lost.is_none_or(|at| at > attempt.published))
}

/// Returns the message's queue, and the queues to which it may have been dead-lettered without a delivery.
fn whereabouts(ledger: &Ledger<'_>, attempt: &Attempt) -> Vec<QueueId> {
    let rules = ledger.rules(attempt.queue);
    let moves_on = rules.drop_unseen() || attempt.ttl.is_some() || attempt.delay.is_some() && rules.forwards_refused;
    let mut queues = vec![attempt.queue];
    if moves_on {
        queues.extend(reached_from(ledger.history, &[attempt.queue]));
    }
    queues
}

/// Returns the unanswered no-ack gets that may have removed the message.
fn gets_without_answer<'l>(ledger: &'l Ledger<'_>, attempt: &'l Attempt) -> impl Iterator<Item = &'l Get> {
    let queues = whereabouts(ledger, attempt);
    let unanswered = move |get: &&Get| get.no_ack && get.reply.is_none() && queues.contains(&get.queue);
    ledger.gets.iter().filter(unanswered).filter(|get| outlives(ledger, get.channel, attempt))
}

fn may_be_acked_unseen(ledger: &Ledger<'_>, attempt: &Attempt) -> bool {
    let queues = whereabouts(ledger, attempt);
    let consumes = |queue, channel| queues.contains(&queue) && outlives(ledger, channel, attempt);
    ledger.subscriptions.iter().any(|s| s.no_ack && consumes(s.queue, s.channel))
        || ledger.history.events[attempt.published..]
            .iter()
            .any(|event| matches!(event.kind, EventKind::Settle { tag: 0, settle, .. } if covers_all(settle)))
}

fn covers_all(settle: Settle) -> bool {
    matches!(settle, Settle::Ack { multiple: true } | Settle::Nack { multiple: true, requeue: false })
}

/// Detects that `node` confirmed the message after it started but before it opened the queue. Returns the positions of
/// the start and of the opening.
fn unknown_queue(ledger: &Ledger<'_>, lost: &Attempt, node: NodeId) -> Option<(Position, Position)> {
    let confirmed = lost.confirmed()?;
    let mut before = ledger.history.events[..lost.published].iter();
    let began = before.rposition(|event| matches!(event.kind, EventKind::NodeUp { node: of } if of == node))?;
    let name = ledger.queue(lost.queue);
    let (opened, ..) = ledger.observations().find(|(at, by, observation)| {
        *at > began && *by == node && matches!(observation, Observation::GroupOpened { queue, .. } if *queue == name)
    })?;
    (opened > confirmed).then_some((began, opened))
}

/// Builds the witness for a lost message. It lists the crashes between the publish and the first election after the
/// confirm, which is when messages are usually lost. The order of events does not show whether the new leader had the
/// message.
fn witness(ledger: &Ledger<'_>, lost: &Attempt, drained: &Emptied) -> Witness {
    let confirmed = lost.confirmed().unwrap_or(lost.published);
    let node = ledger.channels.get(&lost.channel).map(|channel| channel.node);
    let mut events = vec![lost.published, confirmed];
    let mut sentence = format!("message {} was confirmed at {}", ledger.message(lost.id), ledger.clock(confirmed));
    if let Some(node) = node {
        sentence += &format!(" by {node}");
    }
    let queue = ledger.queue(lost.queue);
    if let Some((began, opened)) = node.and_then(|node| unknown_queue(ledger, lost, node)) {
        sentence += &format!(
            ", which did not know {queue} then: it had started at {} and opened the queue at {}",
            ledger.clock(began),
            ledger.clock(opened)
        );
        events.extend([began, opened]);
        return Witness { sentence, events };
    }
    let election = ledger.observations().filter(|(at, ..)| *at > confirmed).find(|(_, _, observation)| {
        matches!(observation, Observation::BecameLeader { group, .. } if ledger.group(*group) == queue)
    });
    let deleted = ledger.topology.deleted_with(lost, confirmed);
    let end = deleted.map_or(drained.at, |(_, [_, answered])| answered);
    // A later one is of another queue with the same name.
    let election = election.filter(|(at, ..)| deleted.is_none() || *at < end);
    let until = election.map_or(end, |(at, ..)| at);
    for crash in ledger.crashes.iter().filter(|crash| crash.at > lost.published && crash.at < until).take(4) {
        sentence += &format!("; {} {} at {}", crash.node, down(crash.how), ledger.clock(crash.at));
        events.push(crash.at);
    }
    if let Some((at, leader, _)) = election {
        sentence += &format!("; {leader} was elected at {}", ledger.clock(at));
        events.push(at);
    }
    if let Some((asked, [sent, answered])) = deleted {
        sentence += &format!(
            "; it was still undelivered when {} asked at {} to {}, which succeeded",
            ledger.client_index(asked.client.0),
            ledger.clock(sent),
            ledger.change(asked.change)
        );
        events.extend([sent, answered]);
        return Witness { sentence, events };
    }
    events.push(drained.at);
    let there = if lost.alone { String::new() } else { format!(" in {queue}") };
    sentence += &format!(
        "; it was never seen again{there}, although the final drain found every queue empty through every node"
    );
    if let Some(without) = &drained.without {
        sentence += &format!(" except those that are down ({without})");
    }
    Witness { sentence, events }
}
