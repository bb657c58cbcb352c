//! `no-confirmed-loss`: what was confirmed is seen at least once by the end of the drain (see [`super::drained`]).
//!
//! A message that was seen counts as kept, whatever happened to it later: from then on its consumer decides. Not
//! reported: messages that may have been dispatched, unseen, to a consumer that does not acknowledge (the broker is
//! done with a message when it has sent it there), or one to each such get that was never answered; messages that a
//! change of queues or bindings explains (see `topology`): no queue may have been there to take them, or they may have
//! gone with a purge or a delete; and what an exchange still keeps for later (see [`super::late`]).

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
    // More than are kept: some of them are lost, whichever.
    let kept = kept_for_later(ledger);
    let places = kept.unwrap_or(0) as usize;
    // A message is kept once, however many queues it is for.
    let mut waiting: BTreeSet<_> = late.iter().map(|attempt| attempt.id).collect();
    if waiting.len() > places {
        missing.append(&mut late);
    }
    // What might have gone otherwise may be there, too.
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
                "{dropped} had no queue to go to, {taken} went with a purge or a delete, or by themselves: allowed"
            ));
        }
        if !waiting.is_empty() {
            remarks
                .push(format!("{} still wait in a delayed exchange, for a wrong clock or a full queue", waiting.len()));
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
        let remark = format!("{count} went with answers to `basic.get` that never arrived: allowed without acks");
        return Judgement::holds_with(checked, UNIT, Some(remark));
    }
    let queues: BTreeSet<String> = open.iter().map(|attempt| ledger.queue(attempt.queue)).collect();
    let reason = format!(
        "{count} confirmed message{} not seen ({}), but may have been on the way to a consumer that does not \
         acknowledge, or that acknowledged everything unseen{}",
        if count == 1 { " was" } else { "s were" },
        queues.into_iter().collect::<Vec<_>>().join(", "),
        if open.iter().any(|attempt| may_wait(attempt)) { ", or wait for their time by a wrong clock" } else { "" }
    );
    Judgement::undecided(checked, UNIT, reason)
}

/// A message that no get without acks can have taken: each that was never answered may have taken one.
fn beyond_gets<'l>(ledger: &'l Ledger<'_>, missing: &[&'l Attempt]) -> Option<&'l Attempt> {
    let takers = |of: &Attempt| gets_without_answer(ledger, of).count();
    let lost = || missing.iter().copied().filter(|attempt| takers(attempt) == 0);
    // One that did not come by another attempt either is the better example.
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
    // The later a message came, the fewer gets can have taken it.
    missing.iter().rev().copied().find(|attempt| {
        let taken = so_far.entry(attempt.queue).or_default();
        *taken += 1;
        *taken > takers(attempt)
    })
}

/// When everything was seen that there was to see, or why that never was. Also a drain that went well has shown too
/// little if it went through few nodes.
pub(crate) fn drained(ledger: &Ledger<'_>) -> Result<Emptied, String> {
    let running = ledger.running();
    let up = running.values().filter(|since| since.is_some()).count();
    if !running.is_empty() && up * 2 <= running.len() {
        return Err(format!("only {up} of {} nodes run at the end: they may be on the others", running.len()));
    }
    emptied(ledger)
}

/// Tells, of messages that were confirmed and never seen, whether they are somewhere all the same, or were
/// rightly removed, as far as anyone can know.
pub fn excuses<'l>(ledger: &'l Ledger<'_>) -> impl Fn(&Attempt) -> bool + 'l {
    let all = ledger.beyond_recovery().is_some() || drained(ledger).is_err();
    let explained =
        |attempt: &Attempt| attempt.confirmed().is_some_and(|confirmed| fate(ledger, attempt, confirmed) != Fate::Owed);
    let late = kept_for_later(ledger) != Some(0);
    move |attempt| {
        all || explained(attempt) || may_be_settled_unseen(ledger, attempt) || late && attempt.delay.is_some()
    }
}

/// Whether a consumer or a get without acks, or a consumer that acked "everything" by tag 0, may have had the message
/// on its way.
fn may_be_settled_unseen(ledger: &Ledger<'_>, attempt: &Attempt) -> bool {
    may_be_acked_unseen(ledger, attempt) || gets_without_answer(ledger, attempt).next().is_some()
}

/// Whether the channel was still there after the message was published.
fn outlives(ledger: &Ledger<'_>, channel: ChannelId, attempt: &Attempt) -> bool {
    ledger.channels.get(&channel).is_none_or(|channel| channel.lost.is_none_or(|at| at > attempt.published))
}

/// The message's queue, and those that it may have gone on to without anybody's having seen it.
fn whereabouts(ledger: &Ledger<'_>, attempt: &Attempt) -> Vec<QueueId> {
    let rules = ledger.rules(attempt.queue);
    let moves_on = rules.drop_unseen() || attempt.ttl.is_some() || attempt.delay.is_some() && rules.forwards_refused;
    let mut queues = vec![attempt.queue];
    if moves_on {
        queues.extend(reached_from(ledger.history, &[attempt.queue]));
    }
    queues
}

/// Gets without acks that may have taken the message, and were never answered.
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

/// Whether `node`, which confirmed the message, had not heard of its queue since it started: when that was, and when it
/// did hear of it.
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

/// Tells what happened to the nodes between the publish and the next election after the confirm, which is where a
/// confirmed message usually goes. Whether the new leader had it, the order of events alone does not tell.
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
            ", which did not know {queue} then: it had started at {} and heard of the queue at {}",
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
            "; nobody had received it when {} asked at {} to {}, and that was done",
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
        sentence += &format!(" but those that are down ({without})");
    }
    Witness { sentence, events }
}
