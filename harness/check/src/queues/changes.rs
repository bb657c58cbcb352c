//! `change-applied`: unbinds, purges and deletes take effect, and deletes respect `if-empty` and `if-unused`.
//!
//! `no-confirmed-loss` considers the messages that a change may remove. This invariant checks the messages that it must
//! remove. As in `topology`, a change is in effect from its reply until a request that may undo it is sent.

use std::collections::BTreeMap;

use ferret_events::{Change, ChangeOutcome, PublishOutcome, QueueId};
use warren_platform::{GroupId, Observation};

use crate::analysis::{
    applied_log::QueueLog,
    ledger::{Attempt, Ledger, Position, Receipt},
    topology::ChangeRequest,
    verdict::{Judgement, Witness},
};

pub(crate) fn change_applied(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    let clears = purges_and_deletes(ledger);
    let removals =
        ledger.topology.changes.iter().filter(|it| it.change.is_removal() && it.outcome == ChangeOutcome::Done);
    let first = removals.map(|request| request.answered).min().unwrap_or(Position::MAX);
    let later = ledger.receipts.iter().enumerate().filter(|(_, receipt)| receipt.received > first);
    for (index, receipt) in later.filter(|(_, receipt)| !receipt.dead_lettered && !receipt.shovelled) {
        let attempt = receipt.attempt.map(|attempt| &ledger.attempts[attempt as usize]);
        let Some(attempt) = attempt.filter(|attempt| attempt.queue == receipt.queue && !attempt.via_dead_letter) else {
            continue;
        };
        checked += 1;
        // A purge removes only ready messages, so a previously assigned message may survive it.
        let was_ready = receipt.is_fresh() && !ledger.declined().contains_key(&index);
        let by = |deletes| find_survivor(ledger, attempt, receipt, clears.get(&(attempt.queue, deletes))?);
        let witness = find_routed_after_unbind(ledger, attempt, receipt).or_else(|| by(true));
        if let Some(witness) = witness.or_else(|| by(false).filter(|_| was_ready)) {
            return Judgement::violated(checked, witness);
        }
    }
    let mut logs = ledger.applied_log().queues.iter().filter(|(_, log)| log.from_start);
    let witness = logs.find_map(|(group, log)| find_ignored_delete_condition(ledger, *group, log, &mut checked));
    Judgement::from_witness(checked, witness)
}

/// Returns a witness if the message reached its queue although no binding existed at any time when it could have been
/// routed.
fn find_routed_after_unbind(ledger: &Ledger<'_>, attempt: &Attempt, receipt: &Receipt) -> Option<Witness> {
    let routed_by = match attempt.outcome {
        Some((PublishOutcome::Confirmed, at)) if attempt.delay.is_none() => at.min(receipt.received),
        _ => receipt.received,
    };
    let since = ledger.topology.unbound_since(attempt, routed_by)?;
    let explanation = format!(
        "{} received {} from {} at {}; it was published at {}, when the binding had been gone since {}",
        ledger.client(receipt.channel),
        ledger.message(attempt.id),
        ledger.queue(attempt.queue),
        ledger.clock(receipt.received),
        ledger.clock(attempt.published),
        ledger.clock(since)
    );
    Some(Witness::new(explanation, vec![since, attempt.published, receipt.received]))
}

/// Returns the successful purges (key `false`) and deletes (key `true`) of each queue, in request order.
fn purges_and_deletes<'l>(ledger: &'l Ledger<'_>) -> BTreeMap<(QueueId, bool), Vec<&'l ChangeRequest>> {
    let mut clears: BTreeMap<_, Vec<&ChangeRequest>> = BTreeMap::new();
    for request in ledger.topology.changes.iter().filter(|request| request.outcome == ChangeOutcome::Done) {
        match request.change {
            Change::Purge { queue } => clears.entry((queue, false)).or_default().push(request),
            Change::DeleteQueue { queue, .. } => clears.entry((queue, true)).or_default().push(request),
            _ => {}
        }
    }
    clears
}

/// Returns a witness if the message was enqueued before one of `clears` (purges or deletes) and dispatched after it.
fn find_survivor(
    ledger: &Ledger<'_>,
    attempt: &Attempt,
    receipt: &Receipt,
    clears: &[&ChangeRequest],
) -> Option<Witness> {
    let confirmed = attempt.confirmed().filter(|_| attempt.delay.is_none())?;
    let next = clears.get(clears.partition_point(|request| request.sent < confirmed))?;
    (next.answered < receipt.dispatched_after).then(|| {
        Witness::new(
            format!(
                "{} was confirmed at {}; {} asked at {} to {}, which succeeded; but the message was dispatched later, \
             and {} received it at {}",
                ledger.message(attempt.id),
                ledger.clock(confirmed),
                ledger.client_name(next.client.0),
                ledger.clock(next.sent),
                ledger.change(next.change),
                ledger.client(receipt.channel),
                ledger.clock(receipt.received)
            ),
            vec![confirmed, next.sent, next.answered, receipt.received],
        )
    })
}

/// Returns a witness if the queue was deleted with messages or consumers, although `if-empty` or `if-unused` on every
/// in-flight delete forbade that.
fn find_ignored_delete_condition(
    ledger: &Ledger<'_>,
    group: GroupId,
    log: &QueueLog<'_>,
    checked: &mut u64,
) -> Option<Witness> {
    let mut last = 0;
    let mut settled = 0;
    let mut consumers = 0_u64;
    let ended: Position = log.effects.iter().find_map(|effect| {
        match *effect.observation {
            Observation::Enqueued { last: number, .. } => last = number,
            Observation::Settled { .. } => settled += 1,
            Observation::ConsumerAttached { .. } => consumers += 1,
            Observation::ConsumerDetached { .. } => consumers = consumers.saturating_sub(1),
            Observation::QueueEnded { .. } => return Some(effect.at),
            _ => {}
        }
        None
    })?;
    let messages = ledger.history.forgotten.count_retained(group, 0, last).saturating_sub(settled);
    let name = ledger.group(group);
    let mut forbidden = None;
    for request in ledger.topology.in_flight(ended) {
        let Change::DeleteQueue { queue, if_empty, if_unused } = request.change else { continue };
        if ledger.queue(queue) != name {
            continue;
        }
        *checked += 1;
        forbidden = Some(match (if_empty && messages > 0, if_unused && consumers > 0) {
            (true, _) => (request, "messages that were not acked"),
            (_, true) => (request, "a consumer"),
            _ => return None,
        });
    }
    let (request, what) = forbidden?;
    let explanation = format!(
        "{} asked at {} to {}; it was deleted at {}, although it had {what}",
        ledger.client_name(request.client.0),
        ledger.clock(request.sent),
        ledger.change(request.change),
        ledger.clock(ended)
    );
    Some(Witness::new(explanation, vec![request.sent, ended]))
}
