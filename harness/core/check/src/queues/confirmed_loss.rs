//! `no-confirmed-loss`: every confirmed message is delivered at least once by the end of the drain (see
//! [`super::drained`]).
//!
//! A delivered message is never counted as lost, because the consumer is responsible for it from then on. These missing
//! messages are not violations:
//! - messages that may have been sent to a no-ack consumer, because the broker removes them on sending;
//! - one message for each no-ack `basic.get` that got no reply;
//! - messages that were unroutable, purged, deleted with their queue, or dropped by a TTL or limit (see `absence`);
//! - messages that are still in a delayed exchange (see [`super::delayed`]);
//! - messages of a queue whose data the faults have destroyed.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, ClientId, EventKind, QueueId, Settle};
use ferret_record::ExcuseKind;
use warren_collections::CollectTree;
use warren_platform::{NodeId, Observation};

use crate::{
    analysis::{
        absence::Absence,
        ledger::{Attempt, Get, Ledger, Position, UnrecoverableLoss},
        queue_rules::dead_letter_targets,
        subjects::Subject,
        verdict::{Judgement, Witness, describe_exit, seconds},
    },
    clients::vanished::find_unsynced_losses,
    queues::{
        delayed::pending_delayed_count,
        drained::{DrainProof, InconclusiveDrain, drain_proof, drain_proof_of_intact_queues},
    },
};

pub(crate) fn no_confirmed_loss(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    let mut unroutable = 0;
    let mut removed = 0;
    let mut of_accepted_bugs = 0;
    let mut unsynced = Vec::new();
    let mut missing = Vec::new();
    let mut delayed = Vec::new();
    let mut uncertain = Vec::new();
    for attempt in ledger.attempts.iter().filter(|attempt| attempt.confirmed().is_some()) {
        checked += 1;
        match ledger.absence(attempt) {
            None => {}
            Some(Absence::Unexplained) if attempt.delay.is_some() => delayed.push(attempt),
            Some(Absence::Unexplained) => missing.push(attempt),
            Some(Absence::Unroutable) => unroutable += 1,
            Some(Absence::Removed) => removed += 1,
            Some(Absence::OfAcceptedBug) => of_accepted_bugs += 1,
            Some(Absence::Unsynced) => unsynced.push(attempt),
            Some(Absence::Uncertain) => uncertain.push(attempt),
        }
    }

    // If more delayed messages are missing than the exchanges still hold, some were lost, although it is unknown which.
    let pending = pending_delayed_count(ledger);
    let pending_count = pending.unwrap_or(0) as usize;
    // A delayed exchange stores a message once, regardless of the number of target queues.
    let waiting = delayed.iter().map(|attempt| attempt.id).collect_set();
    if waiting.len() > pending_count {
        missing.append(&mut delayed);
    }

    if missing.is_empty() && uncertain.is_empty() {
        if of_accepted_bugs > 0 {
            let reason = format!("a bug that the scenario accepts has lost {of_accepted_bugs} confirmed messages");
            return Judgement::not_recoverable(checked, ExcuseKind::AfterAcceptedBug.because(reason));
        }

        if let Some(evidence) = describe_unsynced(ledger, &unsynced) {
            return Judgement::not_recoverable(checked, ExcuseKind::DocumentedLoss.because(evidence));
        }
        let mut remarks = Vec::new();
        if unroutable + removed > 0 {
            let were = if ledger.has_logs() { "were" } else { "may have been" };
            remarks.push(format!(
                "{unroutable} had no target queue, {removed} {were} purged, deleted, expired or dropped by a limit: \
                 allowed"
            ));
        }
        if !waiting.is_empty() {
            remarks.push(format!(
                "{} still wait in a delayed exchange, because of clock skew or a full queue",
                waiting.len()
            ));
        }
        return Judgement::holds_with(checked, (!remarks.is_empty()).then(|| remarks.join("; ")));
    }

    match ledger.unrecoverable_loss() {
        Some(first_loss) => judge_after_data_loss(ledger, checked, missing, uncertain, &first_loss),
        None => match conclusive_drain(ledger) {
            Ok(drained) => judge_missing(ledger, checked, missing, &uncertain, &drained),
            Err(reason) => {
                let count = missing.len() + uncertain.len();
                Judgement::undecided(checked, format!("{count} confirmed messages were not seen, but {reason}"))
            }
        },
    }
}

/// Excuses the messages of the queues that have lost their data, and judges the others as in any run.
fn judge_after_data_loss<'l>(
    ledger: &'l Ledger<'_>,
    checked: u64,
    mut missing: Vec<&'l Attempt>,
    mut uncertain: Vec<&'l Attempt>,
    first_loss: &UnrecoverableLoss,
) -> Judgement {
    let excused = |count: usize, loss: &UnrecoverableLoss| {
        let reason = format!("{count} confirmed messages were not seen; {}", loss.reason);
        Judgement::not_recoverable(checked, ExcuseKind::Unrecoverable.because(reason))
    };

    // The loss can also keep nodes from starting. The drain then shows nothing about any queue.
    let count = missing.len() + uncertain.len();
    let Some(drained) = conclusive_drain(ledger).ok().or_else(|| drain_proof_of_intact_queues(ledger)) else {
        return excused(count, first_loss);
    };

    let own_loss = missing.iter().chain(&uncertain).find_map(|attempt| destroying_loss(ledger, attempt));
    missing.retain(|attempt| destroying_loss(ledger, attempt).is_none());
    uncertain.retain(|attempt| destroying_loss(ledger, attempt).is_none());
    let destroyed = count - missing.len() - uncertain.len();

    let of_intact_queues = judge_missing(ledger, checked, missing, &uncertain, &drained);
    match own_loss {
        Some(loss) if !of_intact_queues.is_violated() && !of_intact_queues.is_undecided() => excused(destroyed, &loss),
        _ => of_intact_queues,
    }
}

/// Returns an unrecoverable loss of a place in which the message may have been.
fn destroying_loss(ledger: &Ledger<'_>, attempt: &Attempt) -> Option<UnrecoverableLoss> {
    let of_queue = possible_queues(ledger, attempt).into_iter().find_map(|queue| ledger.unrecoverable_loss_of(queue));
    if of_queue.is_none() && attempt.delay.is_some() {
        return ledger.unrecoverable_loss_outside_queues();
    }
    of_queue
}

/// Judges the messages that the drain did not find. Nothing explains those in `missing`.
fn judge_missing<'l>(
    ledger: &'l Ledger<'_>,
    checked: u64,
    missing: Vec<&'l Attempt>,
    uncertain: &[&Attempt],
    drained: &DrainProof,
) -> Judgement {
    let count = missing.len() + uncertain.len();
    let pending = pending_delayed_count(ledger);
    let may_wait = |attempt: &Attempt| attempt.delay.is_some() && pending.is_none();
    let is_undecided = |attempt: &&Attempt| may_be_acked_unseen(ledger, attempt) || may_wait(attempt);
    let unexplained = missing.len();
    let (open, rest): (Vec<_>, Vec<_>) = missing.into_iter().partition(is_undecided);
    if let Some(lost) = find_unexplained_by_gets(ledger, &rest) {
        let mut witness = build_witness(ledger, lost, drained);
        for attempt in rest.iter().chain(&open) {
            *witness.cases_by_queue.entry(ledger.queue(attempt.queue)).or_default() += 1;
        }
        return Judgement::violated(checked, witness).cases(unexplained);
    }
    if let Some(first) = uncertain.first() {
        return Judgement::undecided(checked, describe_uncertain(ledger, first, uncertain.len()));
    }
    if open.is_empty() {
        let remark = format!("{count} were in `basic.get` replies that never arrived: allowed without acks");
        return Judgement::holds_with(checked, Some(remark));
    }
    let queues: BTreeSet<String> = open.iter().map(|attempt| ledger.queue(attempt.queue)).collect_set();
    let reason = format!(
        "{count} confirmed message{} not seen ({}), but may have been on the way to a consumer that does not \
         acknowledge, or that acked all deliveries with tag 0{}",
        if count == 1 { " was" } else { "s were" },
        queues.into_iter().collect::<Vec<_>>().join(", "),
        if open.iter().any(|attempt| may_wait(attempt)) { ", or may still be delayed by clock skew" } else { "" }
    );
    Judgement::undecided(checked, reason)
}

fn describe_unsynced(ledger: &Ledger<'_>, undelivered: &[&Attempt]) -> Option<String> {
    if ledger.history.conditions.unsynced_losses.is_empty() {
        return None;
    }

    let evidence = ledger.evidence();
    let mut lost = find_unsynced_losses(ledger, &evidence);
    lost.extend(undelivered);
    let first = lost.first()?;
    let loss = ledger.unsynced_loss_of(first)?;
    Some(format!(
        "{} confirmed message{} lost with the power of a node. The first is {}: {} confirms without an fsync, and {} \
         lost power at {}",
        lost.len(),
        if lost.len() == 1 { " was" } else { "s were" },
        ledger.message(first.id),
        ledger.queue(first.queue),
        loss.node,
        seconds(loss.at.0)
    ))
}

fn describe_uncertain(ledger: &Ledger<'_>, first: &Attempt, count: usize) -> String {
    format!(
        "{count} confirmed message{} not seen (the first is {}). The TTL or limit of {} explains that only if the \
         queue sent deliveries that never arrived. With `dead-letters` on the queue, every drop is visible",
        if count == 1 { " was" } else { "s were" },
        ledger.message(first.id),
        ledger.queue(first.queue)
    )
}

/// Returns a missing message that unanswered no-ack gets cannot account for. Each such get may have removed one
/// message.
fn find_unexplained_by_gets<'l>(ledger: &'l Ledger<'_>, missing: &[&'l Attempt]) -> Option<&'l Attempt> {
    let get_count = |of: &Attempt| unanswered_gets(ledger, of).count();
    let lost = || missing.iter().copied().filter(|attempt| get_count(attempt) == 0);
    // As the witness, prefer a message that was not delivered through a retry of the publish either.
    let seen: BTreeSet<(ClientId, u64)> = ledger
        .attempts
        .iter()
        .filter(|attempt| !attempt.receipts.is_empty())
        .map(|attempt| (attempt.id.publisher, attempt.id.sequence))
        .collect_set();
    let never = lost().find(|attempt| !seen.contains(&(attempt.id.publisher, attempt.id.sequence)));
    if let Some(lost) = never.or_else(|| lost().next()) {
        return Some(lost);
    }
    let mut so_far: BTreeMap<QueueId, usize> = BTreeMap::new();
    // Start with the newest message, because fewer gets can have removed a later message.
    missing.iter().rev().copied().find(|attempt| {
        let taken = so_far.entry(attempt.queue).or_default();
        *taken += 1;
        *taken > get_count(attempt)
    })
}

/// Returns proof that the final drain received all remaining messages, or the reason why it may not have. Even a
/// completed drain is insufficient unless a majority of the nodes is running.
pub(crate) fn conclusive_drain(ledger: &Ledger<'_>) -> Result<DrainProof, InconclusiveDrain> {
    let running = ledger.running();
    let up = running.values().filter(|since| since.is_some()).count();
    if !running.is_empty() && up * 2 <= running.len() {
        return Err(InconclusiveDrain::NoMajority { running: up, all: running.len() });
    }
    drain_proof(ledger)
}

/// Returns a predicate for confirmed but undelivered messages. It is true if the message may still be stored or may
/// have been removed legitimately.
pub fn absence_is_explained<'l>(ledger: &'l Ledger<'_>) -> impl Fn(&Attempt) -> bool + 'l {
    let all = ledger.unrecoverable_loss().is_some() || conclusive_drain(ledger).is_err();
    let explained =
        |attempt: &Attempt| attempt.confirmed().is_some() && ledger.absence(attempt) != Some(Absence::Unexplained);
    let delayed = pending_delayed_count(ledger) != Some(0);
    move |attempt| {
        all || explained(attempt) || may_be_settled_unseen(ledger, attempt) || delayed && attempt.delay.is_some()
    }
}

/// Returns whether the message may have been settled in transit: by a no-ack consumer, a no-ack get, or a `multiple`
/// ack with tag 0.
fn may_be_settled_unseen(ledger: &Ledger<'_>, attempt: &Attempt) -> bool {
    may_be_acked_unseen(ledger, attempt) || unanswered_gets(ledger, attempt).next().is_some()
}

/// Returns whether the channel was open at some time after the message was published.
fn open_after_publish(ledger: &Ledger<'_>, channel: ChannelId, attempt: &Attempt) -> bool {
    ledger.channels.get(&channel).is_none_or(|channel| channel.lost.is_none_or(|at| at > attempt.published))
}

/// Returns the message's queue, and the queues to which it may have been dead-lettered without a delivery.
fn possible_queues(ledger: &Ledger<'_>, attempt: &Attempt) -> Vec<QueueId> {
    let mut queues = vec![attempt.queue];
    if ledger.evidence().may_drop(ledger, attempt) {
        queues.extend(dead_letter_targets(ledger.history, &[attempt.queue]));
    }
    queues
}

/// Returns the unanswered no-ack gets that may have removed the message.
fn unanswered_gets<'l>(ledger: &'l Ledger<'_>, attempt: &'l Attempt) -> impl Iterator<Item = &'l Get> {
    let queues = possible_queues(ledger, attempt);
    let unanswered = move |get: &&Get| get.no_ack && get.reply.is_none() && queues.contains(&get.queue);
    ledger.gets.iter().filter(unanswered).filter(|get| open_after_publish(ledger, get.channel, attempt))
}

pub(crate) fn may_be_acked_unseen(ledger: &Ledger<'_>, attempt: &Attempt) -> bool {
    let queues = possible_queues(ledger, attempt);
    let consumes = |queue, channel| queues.contains(&queue) && open_after_publish(ledger, channel, attempt);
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
fn confirmed_before_queue_opened(ledger: &Ledger<'_>, lost: &Attempt, node: NodeId) -> Option<(Position, Position)> {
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
fn build_witness(ledger: &Ledger<'_>, lost: &Attempt, drained: &DrainProof) -> Witness {
    let confirmed = lost.confirmed().unwrap_or(lost.published);
    let node = ledger.channels.get(&lost.channel).map(|channel| channel.node);
    let mut events = vec![lost.published, confirmed];
    let mut explanation = format!("message {} was confirmed at {}", ledger.message(lost.id), ledger.clock(confirmed));
    if let Some(node) = node {
        explanation += &format!(" by {node}");
    }
    let queue = ledger.queue(lost.queue);
    if let Some((began, opened)) = node.and_then(|node| confirmed_before_queue_opened(ledger, lost, node)) {
        explanation += &format!(
            ", which did not know {queue} then: it had started at {} and opened the queue at {}",
            ledger.clock(began),
            ledger.clock(opened)
        );
        events.extend([began, opened]);
        return Witness::new(explanation, events).about(Subject::Queue(lost.queue));
    }
    let election = ledger.observations().filter(|(at, ..)| *at > confirmed).find(|(_, _, observation)| {
        matches!(observation, Observation::BecameLeader { group, .. } if ledger.group(*group) == queue)
    });
    let deleted = ledger.topology.deleting_request(lost, confirmed);
    let end = deleted.map_or(drained.at, |(_, [_, answered])| answered);
    // A later one is of another queue with the same name.
    let election = election.filter(|(at, ..)| deleted.is_none() || *at < end);
    let until = election.map_or(end, |(at, ..)| at);
    for crash in ledger.crashes.iter().filter(|crash| crash.at > lost.published && crash.at < until).take(4) {
        explanation += &format!("; {} {} at {}", crash.node, describe_exit(crash.how), ledger.clock(crash.at));
        events.push(crash.at);
    }
    if let Some((at, leader, _)) = election {
        explanation += &format!("; {leader} was elected at {}", ledger.clock(at));
        events.push(at);
    }
    if let Some((request, [sent, answered])) = deleted {
        explanation += &format!(
            "; it was still undelivered when {} asked at {} to {}, which succeeded",
            ledger.client_name(request.client.0),
            ledger.clock(sent),
            ledger.change(request.change)
        );
        events.extend([sent, answered]);
        return Witness::new(explanation, events).about(Subject::Queue(lost.queue));
    }
    events.push(drained.at);
    let there = if lost.single_target { String::new() } else { format!(" in {queue}") };
    let queues = if drained.is_of_intact_queues { "every intact queue" } else { "every queue" };
    explanation +=
        &format!("; it was never seen again{there}, although the final drain found {queues} empty through every node");
    if let Some(without) = &drained.skipped_nodes {
        explanation += &format!(" except those that are down ({without})");
    }
    Witness::new(explanation, events).about(Subject::Queue(lost.queue))
}
