//! `confirm-protocol`: each publish on a channel in confirm mode gets exactly one outcome, of the correct kind.
//!
//! Confirms may arrive in any order and may cover several publishes. These are violations:
//! - a second outcome, or an outcome or return that matches no pending publish;
//! - a message that is both returned and delivered, or is returned although its queue exists;
//! - a publish that gets no outcome on an open channel, although a later publish to the same queue is confirmed.
//!
//! An unroutable message that is confirmed without a return is reported as lost. `liveness` covers other unanswered
//! publishes. For nacks, see [`super::nacks`].

use std::collections::{BTreeMap, btree_map::Entry};

use ferret_events::{EventKind, PublishOutcome, Stray};

use crate::{
    analysis::{
        ledger::{Attempt, Drain, Ledger, Position},
        subjects::Subject,
        verdict::{Judgement, Witness},
    },
    queues::nacks::find_unexplained_nack,
};

/// How long the outcome of a publish may lag behind the confirm of a later publish, in virtual nanoseconds. This is
/// generous, because queues and channels both preserve order.
const OUTCOME_LAG_MAX_NS: u64 = 1_000_000_000;

pub(crate) fn confirm_protocol(ledger: &Ledger<'_>) -> Judgement {
    let checked = ledger.attempts.len() as u64;
    let witness = find_unexpected_outcome(ledger)
        .or_else(|| find_returned_and_delivered(ledger))
        .or_else(|| find_return_after_confirm(ledger))
        .or_else(|| find_return_despite_route(ledger))
        .or_else(|| find_skipped_publish(ledger))
        .or_else(|| find_unexplained_nack(ledger));
    Judgement::from_witness(checked, witness)
}

/// Finds a second outcome for one publish, or an outcome without an earlier publish.
fn find_unexpected_outcome(ledger: &Ledger<'_>) -> Option<Witness> {
    let mut open = BTreeMap::new();
    let mut answered = BTreeMap::new();
    for (at, event) in ledger.external_events() {
        let (explanation, events) = match &event.kind {
            EventKind::Publish { message, .. } => {
                open.insert(*message, at);
                continue;
            }
            EventKind::PublishOutcome { message, .. } => {
                if let Some(published) = open.remove(message) {
                    answered.insert(*message, (published, at));
                    continue;
                }
                let name = ledger.message(*message);
                match answered.get(message) {
                    Some(&(published, first)) => (
                        format!(
                            "{name} had its outcome at {}, and another one at {}",
                            ledger.clock(first),
                            ledger.clock(at)
                        ),
                        vec![published, first, at],
                    ),
                    None => {
                        (format!("{name} had an outcome at {}, but it was not published", ledger.clock(at)), vec![at])
                    }
                }
            }
            EventKind::Stray { channel, what } => {
                let what = match what {
                    Stray::Outcome { tag, .. } => format!("an outcome for tag {tag}"),
                    Stray::Return { message: Some(message) } => format!("{} back", ledger.message(*message)),
                    Stray::Return { message: None } => "a message back".to_owned(),
                };
                let explanation = format!(
                    "{} received {what} on channel {} at {}, where it had no such publish pending",
                    ledger.client(*channel),
                    channel.0,
                    ledger.clock(at)
                );
                (explanation, vec![at])
            }
            _ => continue,
        };
        return Some(Witness::new(explanation, events));
    }
    None
}

/// Finds a message returned as unroutable although its queue had accepted an earlier message from the same channel. The
/// earlier confirm proves that the node knows the queue, unless it may have been deleted or unbound since.
fn find_return_after_confirm(ledger: &Ledger<'_>) -> Option<Witness> {
    let mut accepted: BTreeMap<_, (&Attempt, Position)> = BTreeMap::new();
    for attempt in &ledger.attempts {
        let key = (attempt.channel, attempt.queue);
        match attempt.outcome {
            Some((PublishOutcome::Confirmed, at)) if confirm_proves_enqueue(attempt) => {
                // If the topology changes, use the latest confirm, which leaves the shortest window for a change.
                match accepted.entry(key) {
                    Entry::Vacant(entry) => drop(entry.insert((attempt, at))),
                    Entry::Occupied(mut entry) if ledger.topology.has_changes() => drop(entry.insert((attempt, at))),
                    Entry::Occupied(_) => {}
                }
            }
            Some((PublishOutcome::Returned, at)) => {
                let Some((before, confirmed)) = accepted.get(&key).filter(|(_, at)| *at < attempt.published) else {
                    continue;
                };
                let may_be_deleted = ledger.history.conditions.deleted_queues.contains(&attempt.queue);
                if may_be_deleted || !ledger.topology.has_route(attempt, *confirmed, at) {
                    continue;
                }
                let explanation = format!(
                    "{} was returned as unroutable at {}, but its queue, {}, had accepted {} on the same channel \
                     before, at {}",
                    ledger.message(attempt.id),
                    ledger.clock(at),
                    ledger.queue(attempt.queue),
                    ledger.message(before.id),
                    ledger.clock(*confirmed)
                );
                return Some(
                    Witness::new(explanation, vec![*confirmed, attempt.published, at])
                        .about(Subject::Message(attempt.id)),
                );
            }
            _ => {}
        }
    }
    None
}

/// Finds a message that was returned although its queue and any required binding existed throughout. This also covers
/// queues that never accepted a message.
fn find_return_despite_route(ledger: &Ledger<'_>) -> Option<Witness> {
    if !ledger.topology.has_changes() {
        return None;
    }
    // Stop at the first event that may destroy a queue: a loss of fsynced data or, on an external broker, any fault or
    // node exit.
    let end = ledger.events_without_harmless_faults().find(|(_, event)| match event.kind {
        EventKind::SyncedDataLost { .. } => true,
        EventKind::FaultBegan { .. } | EventKind::NodeDown { .. } => ledger.groups.is_empty(),
        _ => false,
    });
    ledger.attempts.iter().filter(|attempt| !attempt.via_dead_letter).find_map(|attempt| {
        let Some((PublishOutcome::Returned, at)) = attempt.outcome else { return None };
        // RabbitMQ's delayed exchange sends `basic.return` for messages that it delays.
        let must_route = attempt.delay.is_none() && end.is_none_or(|(end, _)| at < end);
        (must_route && ledger.topology.has_route(attempt, attempt.published, at)).then(|| Witness::new(format!(
                "{} was returned as unroutable at {}, although its route to {} was declared and had not been removed",
                ledger.message(attempt.id),
                ledger.clock(at),
                ledger.queue(attempt.queue)
            ), vec![attempt.published, at]))
    })
}

/// Finds a message that was both returned and delivered.
fn find_returned_and_delivered(ledger: &Ledger<'_>) -> Option<Witness> {
    ledger.attempts.iter().find_map(|attempt| {
        let Some((PublishOutcome::Returned, returned)) = attempt.outcome else { return None };
        let seen = ledger.receipts_of(attempt).next()?;
        let explanation = format!(
            "{} was returned as unroutable at {}, but {} received it at {}",
            ledger.message(attempt.id),
            ledger.clock(returned),
            ledger.client(seen.channel),
            ledger.clock(seen.received)
        );
        Some(Witness::new(explanation, vec![attempt.published, returned, seen.received]))
    })
}

/// Finds a publish that got no outcome although a later publish on the same channel to the same queue was confirmed.
fn find_skipped_publish(ledger: &Ledger<'_>) -> Option<Witness> {
    // The earliest confirm of a later publish, by channel and queue; attempts are walked backwards.
    let mut overtaking: BTreeMap<_, (&Attempt, Position)> = BTreeMap::new();
    let mut found: Option<(&Attempt, &Attempt, Position)> = None;
    for attempt in ledger.attempts.iter().rev() {
        let key = (attempt.channel, attempt.queue);
        match attempt.outcome {
            Some((PublishOutcome::Confirmed, at)) if confirm_proves_enqueue(attempt) => {
                let earliest = overtaking.entry(key).or_insert((attempt, at));
                if at < earliest.1 {
                    *earliest = (attempt, at);
                }
            }
            Some((PublishOutcome::Unknown, _)) | None => {
                if let Some(&(later, confirmed)) = overtaking.get(&key)
                    && ledger.topology.reaches_same_queues(attempt, confirmed)
                    && ledger.publish_held_until(attempt) < ledger.time(confirmed).0
                    && waited_until(ledger, attempt) > ledger.time(confirmed).0.saturating_add(OUTCOME_LAG_MAX_NS)
                {
                    found = Some((attempt, later, confirmed));
                }
            }
            Some(_) => {}
        }
    }
    let (attempt, later, confirmed) = found?;
    let explanation = format!(
        "{} was published at {} and never had an outcome; {}, published later on the same channel, was confirmed at {}",
        ledger.message(attempt.id),
        ledger.clock(attempt.published),
        ledger.message(later.id),
        ledger.clock(confirmed)
    );
    let gave_up = attempt.outcome.map(|(_, at)| at);
    let events = [attempt.published, later.published, confirmed].into_iter().chain(gave_up).collect();
    Some(Witness::new(explanation, events))
}

/// Returns whether a confirm proves that the message was enqueued, rather than dropped as unroutable.
fn confirm_proves_enqueue(attempt: &Attempt) -> bool {
    !attempt.via_dead_letter && (attempt.mandatory && attempt.single_target || !attempt.receipts.is_empty())
}

/// Returns the time until which the publisher could have received an outcome, in virtual nanoseconds.
fn waited_until(ledger: &Ledger<'_>, attempt: &Attempt) -> u64 {
    let lost = ledger.channels.get(&attempt.channel).and_then(|channel| channel.lost);
    let gave_up = attempt.outcome.map(|(_, at)| at);
    let end = match ledger.drain {
        Drain::Complete(at) => ledger.time(at).0,
        Drain::Failed(_) => ledger.end().0,
    };
    lost.into_iter().chain(gave_up).map(|at| ledger.time(at).0).fold(end, u64::min)
}
