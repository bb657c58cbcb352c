//! The clients' part of `delivery-count`: the `redelivered` flag and the count need a cause, and the limit holds.
//!
//! [`super::dead_letters`] and [`super::vanished`] find a message that was removed before it reached the limit.

use ferret_events::Settle;

use super::evidence::{Evidence, Seen};
use crate::analysis::{
    ledger::Ledger,
    verdict::{Tally, Witness},
};

pub(crate) fn check_counts(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let mut checked = 0;
    for attempt in &ledger.attempts {
        let mut rejects = 0;
        let direct = evidence.deliveries_of(ledger, attempt).filter(|seen| seen.receipt.is_direct());
        for (earlier, seen) in (0..).zip(direct) {
            checked += 1;
            let problem =
                find_excess(ledger, evidence, seen, rejects).or_else(|| find_miscount(ledger, evidence, seen, earlier));
            if let Some(problem) = problem {
                let explanation = format!("{} {problem}", seen.describe(ledger));
                let receipts = ledger.receipts_of(attempt).map(|receipt| receipt.received);
                let events = receipts.filter(|at| *at <= seen.receipt.received).chain([attempt.published]).collect();
                return Tally::violated(checked, Witness::new(explanation, events));
            }
            rejects += u32::from(matches!(seen.hold.settle, Some((_, Settle::Reject { requeue: true }))));
        }
    }
    Tally::holds(checked)
}

/// Describes a delivery beyond the queue's limit. Every version counts the earlier `rejects` that it has applied.
fn find_excess(ledger: &Ledger<'_>, evidence: &Evidence, seen: Seen<'_>, rejects: u32) -> Option<String> {
    let stay = ledger.span(seen.attempt.published, seen.receipt.received);
    let mut rules = ledger.rules_between(seen.receipt.queue, stay.from, stay.to);
    let limit = rules.try_fold(0, |highest, rules| Some(rules.delivery_limit?.max(highest)))?;
    let applied = u64::from(rejects).saturating_sub(evidence.disturbances.unseen_returns(seen.receipt.queue, stay));

    let returns = seen.count(ledger).map_or(applied, u64::from);
    (returns > u64::from(limit)).then(|| format!("after {returns} returns, although the delivery limit is {limit}"))
}

/// Describes a flag or a count that does not fit the number of `earlier` deliveries.
fn find_miscount(ledger: &Ledger<'_>, evidence: &Evidence, seen: Seen<'_>, earlier: u64) -> Option<String> {
    let queue = seen.receipt.queue;
    let is_counted = ledger.promises(queue).counts_every_return;
    let header = if is_counted { seen.receipt.delivery.delivery_count.unwrap_or(0) } else { 0 };
    if seen.receipt.is_fresh() {
        // `no-fresh-duplicate` reports a missing flag.
        return None;
    }
    if header == 0 && is_counted {
        return Some("flagged as redelivered, but without a delivery count".to_owned());
    }

    // One fault can disconnect a node many times, and a classic queue flags every message that it recovers.
    let stay = ledger.span(seen.attempt.published, seen.receipt.received);
    if evidence.disturbances.has_node_fault(stay) {
        return None;
    }
    let returns_max = earlier + evidence.disturbances.unseen_returns(queue, stay);
    if returns_max == 0 {
        return Some("flagged as redelivered, although it cannot have been delivered before".to_owned());
    }
    (u64::from(header) > returns_max)
        .then(|| format!("with a delivery count of {header}, although it can have returned only {returns_max} times"))
}
