//! `change-applied`: what was unbound, purged or deleted is gone, and a delete keeps to its condition.
//!
//! `no-confirmed-loss` asks what a change may explain. This is the other side, what it must bring about. Intervals are
//! those of `topology`: a change counts from its answer on, until the sending of whatever may undo it.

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
        // What somebody had been given before was not there to be purged.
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

/// A message that came to its queue although no binding led there at any time at which it can have been routed.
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

/// The purges (`false`) and deletes (`true`) of each queue that were done, in the order of their sending.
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

/// A message that was in its queue before one of `emptyings`, and was handed out afterwards.
fn outlived(ledger: &Ledger<'_>, attempt: &Attempt, sighting: &Sighting, emptyings: &[&Asked]) -> Option<Witness> {
    let confirmed = attempt.confirmed().filter(|_| attempt.delay.is_none())?;
    let next = emptyings.get(emptyings.partition_point(|asked| asked.sent < confirmed))?;
    (next.answered < sighting.dispatched_after).then(|| Witness {
        sentence: format!(
            "{} was confirmed at {}; {} asked at {} to {}, and that was done; yet it was handed out later, and {} \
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

/// A queue that ended with messages or consumers, although all deletes that were under way had a condition against it.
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
