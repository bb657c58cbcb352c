//! `dead-letter`: a dead-lettered message reaches each of its target queues at least once, with a correct source,
//! reason and count.
//!
//! The account shows which dead letters are lost. `no-confirmed-loss` reports those that no client has ever received.
//! Warren's logs also show that a queue's target enqueued something before the queue let go of a dead letter.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{EventKind, MessageId};
use warren_platform::{GroupId, Observation, Reason};

use super::{confirmed_loss::count_messages, drained::DrainProof, loss_causes, returned::witness_after_delivery};
use crate::{
    account::{AccountedCopy, LossCause},
    analysis::{
        ledger::{Ledger, Position, Receipt},
        queue_rules::{dead_letter_targets, describe_drop_reason},
        subjects::Subject,
        verdict::{Judgement, Tally, Witness},
    },
    clients::{self, dead_letters},
    fates::{Discard, Outcome, Proof},
};

/// A message that its queue dropped or dead-lettered.
struct DeadLetter {
    at: Position,
    group: GroupId,
    number: u64,
    reason: Reason,
    /// The position at which the source queue settled the message, after the target had accepted it.
    forwarded: Option<Position>,
}

pub(crate) fn dead_letter(ledger: &Ledger<'_>) -> Judgement {
    let letters = collect_dead_letters(ledger);
    let headers = check_death_headers(ledger, &letters);
    let forwards = check_forwards(ledger, &letters, &ledger.message_ids_by_number());

    let account = ledger.account();
    let unseen = account.copies(ledger).filter(|it| it.entry.is_dead_letter && it.entry.last_delivery.is_none());
    let unseen: Vec<AccountedCopy<'_>> = unseen.collect();

    // If no client could receive a dead letter, the logs are the only evidence.
    let logged = unseen.iter().filter(|copy| copy.entry.inference().is_some_and(|it| it.is_logged)).count() as u64;
    let checked = if headers.checked > 0 { headers.checked } else { forwards.checked.max(logged) };
    let judgement = Judgement::from_witness(checked, headers.violation.or(forwards.violation));
    let judgement = clients::add_checks(judgement, ledger, &[dead_letters::check_causes]);
    if judgement.is_violated() {
        return judgement;
    }

    let drain = ledger.drain_evidence();
    let drain = match &*drain {
        Ok(drain) => drain,
        Err(reason) => {
            let count = unseen.iter().filter(|copy| matches!(copy.entry.outcome, Outcome::Unchecked(_))).count();
            if count == 0 || ledger.drain_round.is_none() {
                return judgement;
            }
            return judgement.downgrade_to_undecided(format!("{count} were not seen, but {reason}"));
        }
    };

    if let Some((count, witness)) = find_lost_letters(ledger, drain) {
        return judgement.and(Tally::violated(count as u64, witness)).cases(count);
    }

    if let Some(copy) = account.copies(ledger).find(is_dead_letter_without_reject) {
        let witness = witness_after_delivery(ledger, &copy, drain, "it came back as a dead letter without any reject");
        return judgement.and(Tally::violated(1, witness));
    }

    let lost = account.copies(ledger).filter(|copy| copy.entry.outcome.is_loss_in_broker());
    warn_of_permitted_losses(ledger, judgement, lost, drain)
}

/// In a retry loop, the latest `x-death` entry names the waiting queue. So only the account shows such a dead letter.
fn is_dead_letter_without_reject(copy: &AccountedCopy<'_>) -> bool {
    copy.entry.outcome == Outcome::DeadLettered(Discard::Rejected)
        && matches!(copy.entry.proof, Proof::Death(_))
        && copy.entry.last_delivery.is_some()
        && !copy.message.deliveries.iter().any(|delivery| delivery.is_rejected())
}

/// Checks only that no dead letter is lost.
pub(crate) fn check_lost_letters(ledger: &Ledger<'_>) -> Judgement {
    let drain = ledger.drain_evidence();
    match drain.as_ref().as_ref().ok().and_then(|drain| find_lost_letters(ledger, drain)) {
        Some((count, witness)) => Judgement::violated(count as u64, witness).cases(count),
        None => Judgement::holds(0),
    }
}

/// Returns the number of messages whose dead letters are lost, and a witness of the first.
fn find_lost_letters(ledger: &Ledger<'_>, drain: &DrainProof) -> Option<(usize, Witness)> {
    let account = ledger.account();
    let unseen = account.copies(ledger).filter(|it| it.entry.is_dead_letter && it.entry.last_delivery.is_none());
    let lost = unseen.filter(|it| it.is_fault_of_broker(ledger) && (it.last_receipt().is_some() || !it.is_confirmed()));
    let lost: Vec<AccountedCopy<'_>> = lost.collect();

    let count = count_messages(&lost);
    Some((count, witness_of_lost_letter(ledger, lost.first()?, count, drain)))
}

fn witness_of_lost_letter(ledger: &Ledger<'_>, lost: &AccountedCopy<'_>, count: usize, drain: &DrainProof) -> Witness {
    let passed = lost.path().skip(1).take_while(|entry| entry.last_delivery.is_none());
    let passed = passed.filter(|entry| entry.is_dead_letter).last().and_then(|entry| entry.queue);
    let through = passed.map(|queue| format!(" through {}", ledger.queue(queue))).unwrap_or_default();
    let shovel = loss_causes::shovel(ledger, lost);
    let absence = if shovel.is_some() { "no client received it from" } else { "it never reached" };
    let consequence = format!(
        "{absence} the dead-letter queue {}{through}, although the final drain found every queue empty \
         ({count} missing in total){}",
        ledger.queue(lost.queue()),
        shovel.unwrap_or_default()
    );

    let witness = if lost.last_receipt().is_some() {
        witness_after_delivery(ledger, lost, drain, &consequence)
    } else {
        let publish = lost.attempt;
        let answered = publish.outcome.map_or(publish.published, |(_, at)| at);
        let was_refused = lost.path().any(|entry| entry.outcome == Outcome::Nacked);
        let action = if was_refused { "has reject-publish-dlx, and refused" } else { "dead-lettered" };
        let source = ledger.queue(publish.queue);
        let explanation = format!("{source} {action} {}; {consequence}", ledger.message(publish.id));
        Witness::new(explanation, vec![publish.published, answered, drain.at])
    };
    [lost.queue()].into_iter().chain(passed).map(Subject::Queue).fold(witness, Witness::about)
}

/// Turns a passing result into a warning if at-most-once forwarding has lost dead letters, and the scenario accepts
/// that.
fn warn_of_permitted_losses<'a>(
    ledger: &Ledger<'_>,
    judgement: Judgement,
    lost: impl Iterator<Item = AccountedCopy<'a>>,
    drain: &DrainProof,
) -> Judgement {
    let mut permitted = lost.filter_map(|copy| match copy.cause(ledger) {
        // `no-confirmed-loss` reports those that the scenario does not accept.
        Some(LossCause::AtMostOnce(source)) if ledger.history.conditions.accepted_losses.contains(&source) => {
            Some((copy, source))
        }

        _ => None,
    });
    let Some((first, source)) = permitted.next() else { return judgement };
    let count = 1 + permitted.count() as u64;

    let explanation = format!(
        "The first is {}, which left `{}` and never reached `{}`. The queue dead-letters at most once, so RabbitMQ may \
         lose dead letters in a fault. To keep them, use a quorum queue with `dead-letter-strategy = \
         \"at-least-once\"`. In RabbitMQ's definitions, it also needs the overflow `reject-publish`.",
        ledger.message(first.attempt.id),
        ledger.queue(source),
        ledger.queue(first.queue())
    );
    let last = first.last_receipt().and_then(|index| ledger.evidence().seen(ledger, index)?.released(ledger));
    let witness = Witness::new(explanation, vec![last.unwrap_or(first.attempt.published), drain.at])
        .about(Subject::Message(first.attempt.id))
        .about(Subject::Queue(source));

    let lost = if count == 1 { "1 dead letter was lost".to_owned() } else { format!("{count} dead letters were lost") };
    judgement.and(Tally::holds(count)).with_accepted_loss(lost, witness)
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
    let came_dead: BTreeSet<MessageId> = came_dead.filter_map(|receipt| receipt.delivery.message).collect();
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
        for effect in log.effects.iter().rev() {
            match *effect.observation {
                Observation::Settled { message, .. } => drop(forwarded.insert(message, effect.at)),
                Observation::GivenUp { message: number, reason, .. } => {
                    let forwarded = forwarded.get(&number).copied();
                    letters.push(DeadLetter { at: effect.at, group, number, reason, forwarded });
                }
                _ => {}
            }
        }
    }
    letters.sort_by_key(|letter| letter.at);
    letters
}

/// Checks the origin that each received dead letter claims. The source queue must route dead letters to this queue, and
/// must have dead-lettered a message for that reason earlier.
fn check_death_headers(ledger: &Ledger<'_>, letters: &[DeadLetter]) -> Tally {
    let mut first: BTreeMap<(String, Reason), Position> = BTreeMap::new();
    for letter in letters.iter().rev() {
        first.insert((ledger.group(letter.group), letter.reason), letter.at);
    }
    let sources: BTreeSet<String> = first.keys().map(|(queue, _)| queue.clone()).collect();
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
        let wrong = if !receipt.shovelled && ledger.rules(from).letter_queues().all(|to| to != receipt.queue) {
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
