//! Part of `liveness`: dead letters are forwarded in time.
//!
//! The final drain wakes every queue, so arrival by the end of the run proves little. While no fault is active, a queue
//! with pending dead letters must forward one within the bound. The check is skipped if the messages may have to wait:
//! they are routed through an exchange, the target queue rejects publishes or is deleted, or blocked publishers show
//! that the broker was out of space.

use std::collections::BTreeMap;

use ferret_history::EventKind;
use warren_platform::{GroupId, Observation};

use crate::evidence::{
    ledger::{Ledger, Position},
    tape::QueueTape,
    verdict::{Witness, seconds},
};

/// Returns the number of dead letters, and a witness for the first that was not forwarded within `timeout` (virtual
/// nanoseconds).
pub(crate) fn unburied(ledger: &Ledger<'_>, patience: u64) -> (u64, Option<Witness>) {
    let mut checked = 0;
    let judged = ledger
        .tape()
        .queues
        .iter()
        .filter(|(group, tape)| tape.whole && tape.broken.is_none() && has_free_way(ledger, **group));
    let witness = judged.filter_map(|(group, tape)| stuck(ledger, *group, tape, patience, &mut checked)).next();
    let was_crowded = || ledger.history.events.iter().any(|event| matches!(event.kind, EventKind::Blocked { .. }));
    (checked, witness.filter(|_| !was_crowded()))
}

fn has_free_way(ledger: &Ledger<'_>, group: GroupId) -> bool {
    let rules = ledger.rules_of(group);
    let takes = |to| !ledger.rules(to).refuses && ledger.topology.first_removal(to).is_none();
    rules.letter_exchange.is_none() && rules.dead_letters.is_some_and(takes) && !ledger.is_deleted(group)
}

fn stuck(
    ledger: &Ledger<'_>,
    group: GroupId,
    tape: &QueueTape<'_>,
    patience: u64,
    checked: &mut u64,
) -> Option<Witness> {
    let mut waiting: BTreeMap<u64, Position> = BTreeMap::new();
    // The start of the current wait: when the first dead letter became pending, or when the previous one was forwarded.
    let mut since = 0;
    let overdue = |waiting: &BTreeMap<u64, Position>, since: u64, now: u64| {
        let (message, &given_up) = waiting.first_key_value()?;
        let due = ledger.calm().due(since, patience);
        (now > due).then(|| Witness {
            sentence: format!(
                "{} dead-lettered message {message} at {}, and had not forwarded it at {}, although no fault had been active for {}",
                ledger.group(group),
                ledger.clock(given_up),
                seconds(due),
                seconds(patience)
            ),
            events: vec![given_up],
        })
    };
    for fact in &tape.facts {
        let now = ledger.time(fact.at).0;
        match *fact.what {
            Observation::GivenUp { message, .. } => {
                since = if waiting.is_empty() { now } else { since };
                waiting.insert(message, fact.at);
                *checked += 1;
            }
            Observation::Settled { message, .. } if waiting.contains_key(&message) => {
                if let Some(witness) = overdue(&waiting, since, now) {
                    return Some(witness);
                }
                waiting.remove(&message);
                since = now;
            }
            _ => {}
        }
    }
    overdue(&waiting, since, ledger.end().0)
}
