//! `change-applied`: unbinds, purges and deletes take effect, and deletes respect `if-empty` and `if-unused`.
//!
//! `no-confirmed-loss` considers the messages that a change may remove. This invariant checks the messages that it must
//! remove. As in `topology`, a change is in effect from its reply until a request that may undo it is sent.

use std::collections::BTreeMap;

use ferret_history::{Change, ChangeOutcome, PublishOutcome, QueueId};
use warren_platform::{GroupId, Observation};

use crate::evidence::{
    ledger::{Attempt, Ledger, Position, Sighting},
    tape::QueueTape,
    topology::Asked,
    verdict::{Judgement, Witness},
};

const UNIT: &str = "deletes, and deliveries after a removal";

pub(crate) fn change_applied(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    let emptyings = emptyings(ledger);
    let removals =
        ledger.topology.changes.iter().filter(|it| it.change.takes_away() && it.outcome == ChangeOutcome::Done);
    let first = removals.map(|asked| asked.answered).min().unwrap_or(Position::MAX);
    let later = ledger.sightings.iter().enumerate().filter(|(_, sighting)| sighting.received > first);
    for (index, sighting) in later.filter(|(_, sighting)| !sighting.dead) {
        let attempt = sighting.attempt.map(|attempt| &ledger.attempts[attempt as usize]);
        let Some(attempt) = attempt.filter(|attempt| attempt.queue == sighting.queue && !attempt.letter) else {
            continue;
        };
        checked += 1;
        // A purge removes only ready messages, so a previously assigned message may survive it.
        let waited = sighting.fresh() && !ledger.declined().contains_key(&index);
        let by = |deletes| outlived(ledger, attempt, sighting, emptyings.get(&(attempt.queue, deletes))?);
        let witness = unbound(ledger, attempt, sighting).or_else(|| by(true));
        if let Some(witness) = witness.or_else(|| by(false).filter(|_| waited)) {
            return Judgement::violated(checked, UNIT, witness);
        }
    }
    let mut tapes = ledger.tape().queues.iter().filter(|(_, tape)| tape.whole);
    let witness = tapes.find_map(|(group, tape)| against_its_condition(ledger, *group, tape, &mut checked));
    Judgement::unless(checked, UNIT, witness)
}

/// Returns a witness if the message reached its queue although no binding existed at any time when it could have been
/// routed.
fn unbound(ledger: &Ledger<'_>, attempt: &Attempt, sighting: &Sighting) -> Option<Witness> {
    let routed_by = match attempt.outcome {
        Some((PublishOutcome::Confirmed, at)) if attempt.delay.is_none() => at.min(sighting.received),
        _ => sighting.received,
    };
    let since = ledger.topology.unbound_since(attempt, routed_by)?;
    let sentence = format!(
        "{} received {} from {} at {}; it was published at {}, when the binding had been gone since {}",
        ledger.client(sighting.channel),
        ledger.message(attempt.id),
        ledger.queue(attempt.queue),
        ledger.clock(sighting.received),
        ledger.clock(attempt.published),
        ledger.clock(since)
    );
    Some(Witness { sentence, events: vec![since, attempt.published, sighting.received] })
}

/// Returns the successful purges (key `false`) and deletes (key `true`) of each queue, in request order.
fn emptyings<'l>(ledger: &'l Ledger<'_>) -> BTreeMap<(QueueId, bool), Vec<&'l Asked>> {
    let mut emptyings: BTreeMap<_, Vec<&Asked>> = BTreeMap::new();
    for asked in ledger.topology.changes.iter().filter(|asked| asked.outcome == ChangeOutcome::Done) {
        match asked.change {
            Change::Purge { queue } => emptyings.entry((queue, false)).or_default().push(asked),
            Change::DeleteQueue { queue, .. } => emptyings.entry((queue, true)).or_default().push(asked),
            _ => {}
        }
    }
    emptyings
}

/// Returns a witness if the message was enqueued before one of `clears` (purges or deletes) and dispatched after it.
fn outlived(ledger: &Ledger<'_>, attempt: &Attempt, sighting: &Sighting, emptyings: &[&Asked]) -> Option<Witness> {
    let confirmed = attempt.confirmed().filter(|_| attempt.delay.is_none())?;
    let next = emptyings.get(emptyings.partition_point(|asked| asked.sent < confirmed))?;
    (next.answered < sighting.dispatched_after).then(|| Witness {
        sentence: format!(
            "{} was confirmed at {}; {} asked at {} to {}, which succeeded; but the message was dispatched later, and {} \
             received it at {}",
            ledger.message(attempt.id),
            ledger.clock(confirmed),
            ledger.client_index(next.client.0),
            ledger.clock(next.sent),
            ledger.change(next.change),
            ledger.client(sighting.channel),
            ledger.clock(sighting.received)
        ),
        events: vec![confirmed, next.sent, next.answered, sighting.received],
    })
}

/// Returns a witness if the queue was deleted with messages or consumers, although `if-empty` or `if-unused` on every
/// in-flight delete forbade that.
fn against_its_condition(
    ledger: &Ledger<'_>,
    group: GroupId,
    tape: &QueueTape<'_>,
    checked: &mut u64,
) -> Option<Witness> {
    let (mut last, mut settled, mut consumers) = (0, 0, 0_u64);
    let ended: Position = tape.facts.iter().find_map(|fact| {
        match *fact.what {
            Observation::Enqueued { last: number, .. } => last = number,
            Observation::Settled { .. } => settled += 1,
            Observation::ConsumerAttached { .. } => consumers += 1,
            Observation::ConsumerDetached { .. } => consumers = consumers.saturating_sub(1),
            Observation::QueueEnded { .. } => return Some(fact.at),
            _ => {}
        }
        None
    })?;
    let messages = ledger.history.forgotten.count_left(group, 0, last).saturating_sub(settled);
    let name = ledger.group(group);
    let mut forbidden = None;
    for asked in ledger.topology.under_way(ended) {
        let Change::DeleteQueue { queue, if_empty, if_unused } = asked.change else { continue };
        if ledger.queue(queue) != name {
            continue;
        }
        *checked += 1;
        forbidden = Some(match (if_empty && messages > 0, if_unused && consumers > 0) {
            (true, _) => (asked, "messages that were not acked"),
            (_, true) => (asked, "a consumer"),
            _ => return None,
        });
    }
    let (asked, what) = forbidden?;
    let sentence = format!(
        "{} asked at {} to {}; it was deleted at {}, although it had {what}",
        ledger.client_index(asked.client.0),
        ledger.clock(asked.sent),
        ledger.change(asked.change),
        ledger.clock(ended)
    );
    Some(Witness { sentence, events: vec![asked.sent, ended] })
}
