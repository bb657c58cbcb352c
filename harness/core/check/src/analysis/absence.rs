//! Decides for each confirmed message that no client received whether something explains its absence.
//!
//! The explanation must come from the clients' events: the message was unroutable, a purge or delete overlapped its
//! stay in the queue, or it can have reached a TTL or limit. [`Evidence`] gives those bounds for every broker.
//!
//! A broker's log never excuses a message, but it can refute an excuse. If the history has logs, each excused message
//! must also match one removal in its queue's log.

use std::collections::BTreeMap;

use ferret_events::{MessageId, QueueId, conditions::UnsyncedLoss};
use warren_collections::SharedSort;

use super::{
    ledger::{Attempt, Ledger, Position},
    topology::definitely_enqueued,
    unreceived::Unreceived,
};
use crate::{
    clients::{
        evidence::{DropPremise, Evidence, Span},
        vanished::{Onward, may_expire_or_overflow, onward},
    },
    queues::confirmed_loss::may_be_acked_unseen,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    Unexplained,
    Unroutable,
    /// The message was purged, deleted with its queue, or dropped by a TTL or limit.
    Removed,
    /// A TTL or limit explains it only if deliveries were lost on their way, and nothing shows that they were.
    Uncertain,
    /// An accepted bug of the broker has lost it.
    OfAcceptedBug,
    /// Its queue confirms without an fsync, and the scenario allows a power loss to destroy it.
    Unsynced,
}

impl Ledger<'_> {
    /// Returns `None` if the message was not confirmed, or if a client received it.
    pub(crate) fn absence(&self, attempt: &Attempt) -> Option<Absence> {
        if !is_absent(self, attempt) {
            return None;
        }
        self.memoize(explain_all).get(&(attempt.id, attempt.queue)).copied()
    }

    /// Returns the first allowed power loss that can have destroyed the message in its queue.
    pub(crate) fn unsynced_loss_of(&self, attempt: &Attempt) -> Option<&UnsyncedLoss> {
        let published = self.time(attempt.published);
        let losses = &self.history.conditions.unsynced_losses;
        losses.iter().find(|loss| loss.queue == attempt.queue && published <= loss.at)
    }
}

fn is_absent(ledger: &Ledger<'_>, attempt: &Attempt) -> bool {
    attempt.confirmed().is_some()
        && !ledger.receipts_of(attempt).any(|receipt| receipt.queue == attempt.queue)
        && !ledger.received_as_dead_letter(attempt)
}

/// A message that the clients' events allow to have been removed.
struct Candidate<'l> {
    attempt: &'l Attempt,
    premise: DropPremise,
}

fn explain_all(ledger: &Ledger<'_>) -> BTreeMap<(MessageId, QueueId), Absence> {
    let evidence = ledger.evidence();
    let mut absences = BTreeMap::new();
    let mut candidates = Vec::new();
    for attempt in ledger.attempts.iter().filter(|attempt| is_absent(ledger, attempt)) {
        let confirmed = attempt.confirmed().expect("an absent message was confirmed");
        let mut absence = Absence::Unexplained;
        if !definitely_enqueued(ledger, attempt, confirmed) {
            absence = Absence::Unroutable;
        } else if ledger.is_lost_by_accepted_bug(attempt) {
            absence = Absence::OfAcceptedBug;
        } else if ledger.unsynced_loss_of(attempt).is_some() {
            absence = Absence::Unsynced;
        } else if let Some(premise) = removal_premise(ledger, &evidence, attempt, confirmed) {
            candidates.push(Candidate { attempt, premise });
        }
        absences.insert((attempt.id, attempt.queue), absence);
    }

    let decided = if ledger.has_logs() {
        match_with_logs(ledger, candidates)
    } else {
        decide_without_logs(&evidence, candidates)
    };
    absences.extend(decided.into_iter().map(|(attempt, absence)| ((attempt.id, attempt.queue), absence)));
    absences
}

/// Returns what must have happened for a correct broker to remove the message, or `None` if it cannot have.
fn removal_premise(
    ledger: &Ledger<'_>,
    evidence: &Evidence,
    attempt: &Attempt,
    confirmed: Position,
) -> Option<DropPremise> {
    let premise = evidence.drop_premise(ledger, attempt);

    // A dead letter stays in its queue until the target accepts it, so a later purge or delete can still remove it.
    let may_be_dead_letter = premise.is_some() && ledger.rules(attempt.queue).letter_queues().next().is_some();
    let left_by = if may_be_dead_letter { u64::MAX } else { evidence.left_by(ledger, attempt) };
    let left = ledger.history.events.partition_point(|event| event.at.0 <= left_by);
    let end = left.min(ledger.topology.queue_deleted_by(attempt, confirmed));
    if ledger.topology.may_remove_between(ledger, attempt.queue, attempt.published, end) {
        return Some(DropPremise::Nothing);
    }

    // Without a log, nothing shows whether a consumer without acks has taken the dead letter. That is undecided.
    if may_be_dead_letter && !ledger.has_logs() && may_be_acked_unseen(ledger, attempt) {
        return None;
    }

    let premise = premise?;
    let may_end_unseen = match onward(ledger, evidence, attempt) {
        Onward::MayEnd | Onward::MayBeRefused => true,
        // `dead-letter` warns of these. Returns that no client saw are too weak a reason to accept a loss.
        Onward::AtMostOnce(_) => may_expire_or_overflow(ledger, evidence, attempt),
        Onward::Owed { .. } => false,
    };
    may_end_unseen.then_some(premise)
}

/// Gives each message one of the removals in its queue's log. That must be of a message which was enqueued between the
/// publish and the confirm.
fn match_with_logs<'l>(ledger: &Ledger<'_>, mut candidates: Vec<Candidate<'l>>) -> Vec<(&'l Attempt, Absence)> {
    if candidates.is_empty() {
        return Vec::new();
    }

    // A delayed message is enqueued after its confirm, and pruning removes the entries that date an enqueue.
    let enqueued_by = |attempt: &Attempt| {
        let is_dated = attempt.delay.is_none() && !ledger.in_pruned_prefix(attempt.published);
        attempt.confirmed().filter(|_| is_dated).unwrap_or(Position::MAX)
    };
    candidates.shared_sort_by_key(|candidate| enqueued_by(candidate.attempt));

    let mut removed = Unreceived::removed(ledger);
    let mut absences = Vec::new();
    for Candidate { attempt, .. } in candidates {
        let is_in_log = removed.take(attempt.queue, attempt.published, enqueued_by(attempt));
        absences.push((attempt, if is_in_log { Absence::Removed } else { Absence::Unexplained }));
    }
    absences
}

/// Accepts the messages that need one lost delivery, if the consumers of their queue can have lost that many.
fn decide_without_logs<'l>(evidence: &Evidence, candidates: Vec<Candidate<'l>>) -> Vec<(&'l Attempt, Absence)> {
    let mut needed: BTreeMap<QueueId, (u64, Span)> = BTreeMap::new();
    for candidate in &candidates {
        if let DropPremise::LostDelivery(span) = candidate.premise {
            let (count, all) = needed.entry(candidate.attempt.queue).or_insert((0, span));
            *count += 1;
            *all = Span { from: all.from.min(span.from), to: all.to.max(span.to) };
        }
    }
    needed.retain(|queue, (count, span)| *count > evidence.disturbances.lost_deliveries_max(*queue, *span));

    let decide = |Candidate { attempt, premise }: Candidate<'l>| {
        let absence = match premise {
            DropPremise::Nothing => Absence::Removed,
            DropPremise::LostDelivery(_) if !needed.contains_key(&attempt.queue) => Absence::Removed,
            DropPremise::LostDelivery(_) | DropPremise::SeveralLostDeliveries => Absence::Uncertain,
        };
        (attempt, absence)
    };
    candidates.into_iter().map(decide).collect()
}
