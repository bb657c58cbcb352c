//! Part of `liveness`: dead letters are forwarded in time.
//!
//! The final drain wakes every queue, so arrival by the end of the run proves little. While no fault is active, a queue
//! with pending dead letters must forward one within the bound. The check is skipped if the messages may have to wait:
//! they are routed through an exchange, the target queue rejects publishes or is deleted, or blocked publishers show
//! that the broker was out of space.

use std::collections::BTreeMap;

use ferret_events::EventKind;
use warren_platform::{GroupId, Observation};

use crate::analysis::{
    applied_log::QueueLog,
    ledger::{Ledger, Position},
    verdict::{Tally, Witness, seconds},
};

/// Returns the number of dead letters, and a witness for the first that was not forwarded within `timeout` (virtual
/// nanoseconds).
pub(crate) fn check_dead_letters_forwarded(ledger: &Ledger<'_>, timeout: u64) -> Tally {
    let mut checked = 0;
    let judged =
        ledger.applied_log().queues.iter().filter(|(group, log)| {
            log.from_start && log.incomplete.is_none() && target_always_accepts(ledger, **group)
        });
    let witness = judged.filter_map(|(group, log)| find_stuck(ledger, *group, log, timeout, &mut checked)).next();
    let was_blocked = || ledger.history.events.iter().any(|event| matches!(event.kind, EventKind::Blocked { .. }));
    Tally { checked, violation: witness.filter(|_| !was_blocked()) }
}

fn target_always_accepts(ledger: &Ledger<'_>, group: GroupId) -> bool {
    let rules = ledger.rules_of(group);
    let accepts = |to| {
        let may_refuse = ledger.rules(to).refuses && ledger.may_be_full(to);
        !may_refuse && ledger.topology.first_removal(to).is_none()
    };
    rules.letter_exchange.is_none() && rules.dead_letters.is_some_and(accepts) && !ledger.is_deleted(group)
}

fn find_stuck(
    ledger: &Ledger<'_>,
    group: GroupId,
    log: &QueueLog<'_>,
    timeout: u64,
    checked: &mut u64,
) -> Option<Witness> {
    let mut waiting: BTreeMap<u64, Position> = BTreeMap::new();
    // The start of the current wait: when the first dead letter became pending, or when the previous one was forwarded.
    let mut since = 0;
    let overdue =
        |waiting: &BTreeMap<u64, Position>, since: u64, now: u64| {
            let (message, &dead_lettered) = waiting.first_key_value()?;
            let due = ledger.fault_intervals().deadline(since, timeout);
            (now > due).then(|| Witness::new(format!(
                "{} dead-lettered message {message} at {}, and had not forwarded it at {}, although no fault had \
                 been active for {}",
                ledger.group(group),
                ledger.clock(dead_lettered),
                seconds(due),
                seconds(timeout)
            ), vec![dead_lettered]))
        };
    for effect in &log.effects {
        let now = ledger.time(effect.at).0;
        match *effect.observation {
            Observation::GivenUp { message, .. } => {
                since = if waiting.is_empty() { now } else { since };
                waiting.insert(message, effect.at);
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
