//! `dead-letter`: a dead-lettered message reaches its target queue at least once, with a correct source, reason and
//! count.
//!
//! A queue's log identifies dead-lettered messages by number. The message id is known only if a client received the
//! message earlier. `no-confirmed-loss` covers the other messages by looking in both queues. A message is excused if
//! it was dead-lettered after the final drain began its last pass. If the target may drop messages, is purged or has
//! no-ack consumers, a missing message is excused if the target enqueued an [`Unreceived`] one at that time.
//!
//! In a common retry pattern, a rejected message waits in a queue without consumers and then returns. RabbitMQ drops a
//! message that completes such a cycle without a rejection. In a cycle, only rejected messages are therefore checked,
//! and only if they cannot have completed it again undelivered. The logs also show that a message's first step into a
//! cycle, for any reason, reached the next queue.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{EventKind, MessageId, PublishOutcome, QueueId};
use warren_collections::{CollectTree, SharedSort};
use warren_platform::{GroupId, Observation, Reason};

use crate::{
    analysis::{
        ledger::{Attempt, Ledger, Position, Receipt},
        queue_rules::{dead_letter_targets, describe_drop_reason},
        subjects::Subject,
        unreceived::Unreceived,
        verdict::{Judgement, Tally, Witness},
    },
    clients::{
        self, dead_letters,
        vanished::{self, Onward},
    },
    queues::confirmed_loss::conclusive_drain,
};

/// How long a queue delete waits for pending dead letters to be forwarded, in virtual nanoseconds.
const DELETE_TIMEOUT_NS: u64 = 5_000_000_000;

/// A message that its queue dropped or dead-lettered.
struct DeadLetter {
    at: Position,
    group: GroupId,
    number: u64,
    reason: Reason,
    /// The position at which the source queue settled the message, after the target had accepted it.
    forwarded: Option<Position>,
    /// Whether the source queue was already deleted. A consumer can still reject a message after the delete.
    after_delete: bool,
}

pub(crate) fn dead_letter(ledger: &Ledger<'_>) -> Judgement {
    let judgement = clients::add_checks(
        check_logs_and_routes(ledger),
        ledger,
        &[dead_letters::check_causes, vanished::check_dead_letters_arrive],
    );

    let Tally { checked: count, violation } = clients::run(ledger, vanished::find_permitted_losses);
    let Some(witness) = violation else { return judgement };
    let lost = if count == 1 { "1 dead letter was lost".to_owned() } else { format!("{count} dead letters were lost") };
    judgement.and(Tally::holds(count)).with_warning(lost, witness)
}

fn check_logs_and_routes(ledger: &Ledger<'_>) -> Judgement {
    let letters = collect_dead_letters(ledger);
    let headers = check_death_headers(ledger, &letters);
    let refused = check_reject_publish_dlx(ledger);
    let mut checked = headers.checked + refused.checked;
    let numbered = ledger.message_ids_by_number();
    let Tally { checked: forwards, violation: unforwarded } = check_forwards(ledger, &letters, &numbered);
    if let Some(witness) = headers.violation.or(refused.violation).or(unforwarded) {
        return Judgement::violated(checked, witness);
    }
    let mut last_seen: BTreeMap<(MessageId, QueueId), Position> = BTreeMap::new();
    for receipt in &ledger.receipts {
        if let Some(message) = receipt.delivery.message.filter(|_| receipt.dead_lettered) {
            last_seen.insert((message, receipt.queue), receipt.received);
        }
    }
    let last_round = ledger.drain_round.unwrap_or(0);
    let mut missing: Vec<(&DeadLetter, MessageId, QueueId)> = Vec::new();
    let cycles: BTreeMap<GroupId, Cycle> = ledger
        .applied_log()
        .queues
        .keys()
        .filter_map(|group| Some((*group, find_cycle(ledger, *group)?)))
        .collect_map();
    let mut missing_in_cycles: BTreeMap<GroupId, Vec<(&DeadLetter, MessageId, QueueId)>> = BTreeMap::new();
    // For each queue, the queues from which its dead letters may be delivered. The direct target comes first.
    let targets = |group: &GroupId| {
        let to = ledger.rules_of(*group).dead_letters?;
        let further = dead_letter_targets(ledger.history, &[to]);
        (!further.contains(&to)).then(|| (*group, [vec![to], further].concat()))
    };
    let targets: BTreeMap<GroupId, Vec<QueueId>> = ledger.applied_log().queues.keys().filter_map(targets).collect_map();
    for letter in letters.iter().filter(|letter| !letter.after_delete) {
        let cycle = cycles.get(&letter.group).filter(|_| letter.reason == Reason::Rejected);
        let Some(targets) = targets.get(&letter.group).or(cycle.map(|cycle| &cycle.queues)) else { continue };
        // If a full target rejects a dead letter, the message stays in the source queue. It may remain there past the
        // drain or be deleted with that queue.
        let may_refuse = ledger.rules(targets[0]).refuses && ledger.evidence().may_be_full(ledger, targets[0]);
        if letter.forwarded.is_none_or(|forwarded| forwarded > last_round) && may_refuse {
            continue;
        }
        // A delete waits only a limited time for pending dead letters, so a fault during that time may lose them.
        let dead_lettered_at = ledger.time(letter.at).0;
        let too_long =
            || ledger.fault_intervals().any_fault(dead_lettered_at, dead_lettered_at.saturating_add(DELETE_TIMEOUT_NS));
        if ledger.is_deleted(letter.group) && letter.forwarded.is_none() && too_long() {
            continue;
        }
        let Some(&message) = numbered.get(&(letter.group, letter.number)).filter(|_| letter.at < last_round) else {
            continue;
        };
        let duration_max_ns = cycle.map_or(0, |cycle| cycle.duration_max_ns);
        if dead_lettered_at.saturating_add(duration_max_ns) > ledger.time(last_round).0 {
            continue;
        }
        checked += 1;
        let seen = targets.iter().filter_map(|queue| last_seen.get(&(message, *queue))).max();
        if seen.is_none_or(|seen| *seen < letter.at) {
            let missing =
                if cycle.is_some() { missing_in_cycles.entry(letter.group).or_default() } else { &mut missing };
            missing.push((letter, message, targets[0]));
        }
    }
    let excused = excuse_removed(ledger, &mut missing, &numbered);
    // A message that completed the cycle may have been dead-lettered again before any client received it.
    for (group, cases) in missing_in_cycles {
        let unseen = |letter: &&DeadLetter| letter.group == group && !numbered.contains_key(&(group, letter.number));
        if cases.len() > letters.iter().filter(unseen).count() {
            missing.extend(cases);
        }
    }
    let Some(&(letter, message, to)) = missing.first() else {
        // `checked` also counts headers, so the total is that of the dead letters.
        let total = letters.iter().filter(|letter| targets.contains_key(&letter.group)).count();
        let remark = (excused > 0).then(|| format!("{excused} of {total} dead letters were excused"));
        // If no client could receive a dead letter, the logs are the only evidence.
        return Judgement::holds_with(if checked > excused { checked - excused } else { forwards }, remark);
    };
    if let Err(reason) = conclusive_drain(ledger) {
        return Judgement::undecided(checked, format!("{} were not seen, but {reason}", missing.len()));
    }
    let explanation = format!(
        "{} dead-lettered {} at {} because {}; it never reached the dead-letter queue {}, although the final drain \
         found every queue empty",
        ledger.group(letter.group),
        ledger.message(message),
        ledger.clock(letter.at),
        describe_drop_reason(letter.reason),
        ledger.queue(to)
    );
    Judgement::violated(
        checked,
        Witness::new(explanation, vec![letter.at, last_round])
            .about(Subject::Message(message))
            .about(Subject::Queue(to)),
    )
    .cases(missing.len())
}

/// Takes the dead letters that their target may have removed out of `missing`, and returns their number.
fn excuse_removed(
    ledger: &Ledger<'_>,
    missing: &mut Vec<(&DeadLetter, MessageId, QueueId)>,
    numbered: &BTreeMap<(GroupId, u64), MessageId>,
) -> u64 {
    if missing.is_empty() {
        return 0;
    }
    let is_owed = |letter: &DeadLetter, message| {
        let source = ledger.queue_of_group(letter.group).and_then(|queue| ledger.copy_in(message, queue));
        source.is_some_and(|source| must_arrive(ledger, source))
    };

    let mut unreceived = Unreceived::of(ledger, numbered);
    let before = missing.len();
    missing.shared_sort_by_key(|(letter, ..)| letter.forwarded);
    missing.retain(|&(letter, message, to)| match (letter.forwarded, &mut unreceived) {
        _ if is_owed(letter, message) => true,
        (Some(forwarded), Some(unreceived)) => {
            must_enqueue(ledger, letter, to, forwarded) && !unreceived.take(to, letter.at, forwarded)
        }
        _ => false,
    });
    missing.shared_sort_by_key(|(letter, ..)| letter.at);
    (before - missing.len()) as u64
}

/// Returns whether the route to the target `to` existed until the dead letter was `forwarded`, and the target accepts
/// every message.
fn must_enqueue(ledger: &Ledger<'_>, letter: &DeadLetter, to: QueueId, forwarded: Position) -> bool {
    // A deleted queue loses its bindings, and the history does not show when those of dead letters are back.
    let was_never_removed = ledger.topology.first_removal(to).is_none_or(|removal| removal > forwarded);
    let is_routed_by_name = || {
        ledger.rules_of(letter.group).letter_exchange.is_none() && ledger.topology.has_queue(to, letter.at, forwarded)
    };
    let has_route = was_never_removed || is_routed_by_name();
    let may_refuse = ledger.rules(to).forwards_refused && ledger.evidence().may_be_full(ledger, to);
    has_route && !may_refuse && !ledger.is_deleted(letter.group)
}

/// Checks that a message nacked by a `reject-publish-dlx` queue is still delivered: as a dead letter, or from the queue
/// itself if the nack had another cause.
fn check_reject_publish_dlx(ledger: &Ledger<'_>) -> Tally {
    let Some(last_round) = ledger.drain_round.filter(|_| conclusive_drain(ledger).is_ok()) else {
        return Tally::NOTHING_CHECKED;
    };
    let mut checked = 0;
    for attempt in ledger.attempts.iter().filter(|it| it.single_target && !it.via_dead_letter) {
        let Some((PublishOutcome::Nacked, nacked)) = attempt.outcome else { continue };
        if !ledger.rules(attempt.queue).forwards_refused
            || ledger.evidence().may_be_emptied(attempt)
            || !must_arrive(ledger, attempt)
        {
            continue;
        }
        checked += 1;
        let was_never_received = attempt.receipts.is_empty() && !ledger.received_as_dead_letter(attempt);
        if was_never_received && nacked < last_round {
            let explanation = format!(
                "{} refused {} at {}; it never reached the dead-letter queue, although the queue has \
                 reject-publish-dlx",
                ledger.queue(attempt.queue),
                ledger.message(attempt.id),
                ledger.clock(nacked)
            );
            return Tally::violated(checked, Witness::new(explanation, vec![attempt.published, nacked, last_round]));
        }
    }
    Tally::holds(checked)
}

/// Checks that the target queue enqueued something before the source queue settled a dead letter. This uses the logs,
/// so it works even if the target was purged later, or dropped the message. Returns the number of checked letters.
fn check_forwards(
    ledger: &Ledger<'_>,
    letters: &[DeadLetter],
    numbered: &BTreeMap<(GroupId, u64), MessageId>,
) -> Tally {
    let logs = &ledger.applied_log().queues;
    if letters.is_empty() || logs.values().any(|log| !log.from_start || log.incomplete.is_some()) {
        return Tally::NOTHING_CHECKED;
    }
    let mut arrivals: BTreeMap<String, BTreeSet<Position>> = BTreeMap::new();
    for (group, log) in logs {
        let enqueued = log.effects.iter().filter(|effect| matches!(effect.observation, Observation::Enqueued { .. }));
        arrivals.entry(ledger.group(*group)).or_default().extend(enqueued.map(|effect| effect.at));
    }
    let came_dead = ledger.receipts.iter().filter(|receipt| receipt.dead_lettered);
    let came_dead: BTreeSet<MessageId> = came_dead.filter_map(|receipt| receipt.delivery.message).collect_set();
    let mut checked = 0;
    for letter in letters.iter().filter(|letter| !ledger.is_deleted(letter.group)) {
        let rules = ledger.rules_of(letter.group);
        let direct_target = rules.dead_letters.filter(|_| rules.letter_exchange.is_none() && !rules.by_policy);
        let Some((to, forwarded)) = direct_target.zip(letter.forwarded) else { continue };
        // The broker drops a dead letter that returns to a queue which has dead-lettered it before.
        let is_first_step = ledger.queue(to) != ledger.group(letter.group)
            && numbered.get(&(letter.group, letter.number)).is_some_and(|message| !came_dead.contains(message));
        let may_end_cycle = !is_first_step && dead_letter_targets(ledger.history, &[to]).contains(&to);
        if may_end_cycle || !ledger.topology.has_queue(to, letter.at, forwarded) {
            continue;
        }
        checked += 1;
        let arrivals = arrivals.get(&ledger.queue(to));
        if arrivals.is_none_or(|arrivals| arrivals.range(letter.at..forwarded).next().is_none()) {
            let explanation = format!(
                "{} dead-lettered message {} at {} and removed it at {}; the dead-letter queue {} existed all that \
                 time and enqueued nothing",
                ledger.group(letter.group),
                letter.number,
                ledger.clock(letter.at),
                ledger.clock(forwarded),
                ledger.queue(to)
            );
            return Tally::violated(
                checked,
                Witness::new(explanation, vec![letter.at, forwarded]).about(Subject::Queue(to)),
            );
        }
    }
    Tally::holds(checked)
}

/// Returns every drop or dead-lettering in the queue logs once, in time order.
fn collect_dead_letters(ledger: &Ledger<'_>) -> Vec<DeadLetter> {
    let mut letters = Vec::new();
    for (&group, log) in &ledger.applied_log().queues {
        let mut forwarded = BTreeMap::new();
        let ended = log.effects.iter().position(|effect| matches!(effect.observation, Observation::QueueEnded { .. }));
        for (position, effect) in log.effects.iter().enumerate().rev() {
            match *effect.observation {
                Observation::Settled { message, .. } => drop(forwarded.insert(message, effect.at)),
                Observation::GivenUp { message: number, reason, .. } => {
                    let forwarded = forwarded.get(&number).copied();
                    let after_delete = ended.is_some_and(|ended| ended < position);
                    letters.push(DeadLetter { at: effect.at, group, number, reason, forwarded, after_delete });
                }
                _ => {}
            }
        }
    }
    letters.shared_sort_by_key(|letter| letter.at);
    letters
}

/// A dead-letter route that leads back to its source queue, through queues in which messages only wait for a TTL.
struct Cycle {
    /// The queues of the cycle, from the direct dead-letter target to the source queue.
    queues: Vec<QueueId>,
    /// The longest time that a message needs to complete the cycle, in virtual nanoseconds.
    duration_max_ns: u64,
}

/// The time allowed for forwarding a dead letter to the next queue, in virtual nanoseconds.
const FORWARD_MAX_NS: u64 = 1_000_000_000;

fn find_cycle(ledger: &Ledger<'_>, group: GroupId) -> Option<Cycle> {
    let from = ledger.history.queues.iter().position(|queue| ledger.groups.get(&group) == Some(queue))?;
    let from = QueueId(u32::try_from(from).ok()?);
    let mut queues = Vec::new();
    let mut duration_max_ns = FORWARD_MAX_NS;
    let mut last = from;
    loop {
        let rules = ledger.rules(last);
        let drops = ledger.evidence().may_be_full(ledger, last);
        let is_cycle = queues.iter().rev().skip(1).any(|queue| *queue == last);
        let is_unpredictable = drops || !rules.letters_also.is_empty() || is_cycle || may_be_emptied(ledger, last);
        if is_unpredictable {
            return None;
        }
        if last != from {
            // A delivery limit can dead-letter the message for a reason that ends the cycle, so skip such queues.
            let ttl = rules.ttl_ms.filter(|_| !ledger.may_remove_any(last, Reason::DeliveryLimit))?;
            duration_max_ns =
                duration_max_ns.saturating_add(ttl.saturating_mul(1_000_000)).saturating_add(FORWARD_MAX_NS);
        } else if ledger.may_remove_any(last, Reason::Expired) {
            return None;
        }
        last = rules.dead_letters?;
        queues.push(last);
        if last == from {
            return Some(Cycle { queues, duration_max_ns });
        }
    }
}

/// Returns whether the message, once its queue has dead-lettered it, must be delivered to a client.
fn must_arrive(ledger: &Ledger<'_>, source: &Attempt) -> bool {
    match vanished::onward(ledger, &ledger.evidence(), source) {
        Onward::Owed { .. } => true,
        Onward::AtMostOnce(_) | Onward::MayBeRefused | Onward::MayEnd => false,
    }
}

/// Returns whether the queue may have been purged, deleted, or consumed in no-ack mode.
fn may_be_emptied(ledger: &Ledger<'_>, queue: QueueId) -> bool {
    ledger.topology.first_removal(queue).is_some()
        || ledger.subscriptions.iter().any(|subscription| subscription.no_ack && subscription.queue == queue)
        || ledger.gets.iter().any(|get| get.no_ack && get.queue == queue)
}

/// Checks the origin that each received dead letter claims. The source queue must route dead letters to this queue, and
/// must have dead-lettered a message for that reason earlier.
fn check_death_headers(ledger: &Ledger<'_>, letters: &[DeadLetter]) -> Tally {
    let mut first: BTreeMap<(String, Reason), Position> = BTreeMap::new();
    for letter in letters.iter().rev() {
        first.insert((ledger.group(letter.group), letter.reason), letter.at);
    }
    let sources: BTreeSet<String> = first.keys().map(|(queue, _)| queue.clone()).collect_set();
    let mut latest: BTreeMap<_, &Receipt> = BTreeMap::new();
    let mut receipts = ledger.receipts.iter().peekable();
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        while let Some(receipt) = receipts.next_if(|receipt| receipt.received <= at) {
            latest.insert(receipt.channel, receipt);
        }
        let EventKind::CameDead { channel, from, reason, count } = event.kind else { continue };
        let Some(receipt) = latest.get(&channel) else { continue };
        checked += 1;
        let queue = ledger.queue(from);
        let happened = first.get(&(queue.clone(), reason)).is_some_and(|first| *first < at);
        let wrong = if ledger.rules(from).letter_queues().all(|to| to != receipt.queue) {
            format!("{queue} does not send its dead letters there")
        } else if count == 0 {
            format!("its x-death count for {queue} is 0")
        } else if sources.contains(&queue) && !happened {
            format!("{queue} had dead-lettered nothing for that reason")
        } else {
            continue;
        };
        let explanation = format!(
            "{} received {} from {} at {} as a dead letter of {queue}, because {}; but {wrong}",
            ledger.client(channel),
            receipt.delivery.message.map_or("a message".to_owned(), |message| ledger.message(message)),
            ledger.queue(receipt.queue),
            ledger.clock(at),
            describe_drop_reason(reason)
        );
        return Tally::violated(checked, Witness::new(explanation, vec![receipt.received, at]));
    }
    Tally::holds(checked)
}
