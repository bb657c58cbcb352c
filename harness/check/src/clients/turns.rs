//! A consumer with credit is not passed over. These are the clients' parts of `liveness/unfair-dispatch` and
//! `consumer-priority`.

use std::collections::BTreeMap;

use super::{
    evidence::{Consumer, Evidence, LATENCY_MAX_NS, Span},
    progress::PATIENCE_MIN_NS,
};
use crate::analysis::{
    ledger::{Ledger, Position},
    verdict::{Tally, Witness, seconds},
};

/// With round-robin dispatch, no consumer is served this often while another one waits with credit.
const TURNS_UNFAIR: usize = 3;

/// Checks that no consumer goes without a delivery for the whole `bound`, while one without a higher priority is
/// served repeatedly. After a fault, the consumer has half of the bound to get its turns again.
pub(crate) fn check_fair_turns(ledger: &Ledger<'_>, evidence: &Evidence, bound: u64) -> Tally {
    let disturbances = &evidence.disturbances;
    let mut checked = 0;
    for (consumer, credit) in evidence.consumers.iter().zip(&evidence.credit) {
        if !takes_turns(ledger, evidence, consumer) {
            continue;
        }

        for idle in &credit.idle {
            let until = idle.to.min(disturbances.served_until(ledger, consumer.channel));
            let since = ledger.deliveries_held_until(consumer.queue, *idle);
            if disturbances.deadline(since, bound.max(PATIENCE_MIN_NS)) >= until {
                continue;
            }
            checked += 1;

            let recovery = (bound / 2).max(PATIENCE_MIN_NS);
            let from = disturbances.applied_by(since).min(disturbances.deadline(since, recovery));
            let mut turns: BTreeMap<usize, Vec<Position>> = BTreeMap::new();
            for turn in turns_of_others(ledger, evidence, consumer, Span { from, to: until }) {
                let around = turn.span.widened(recovery, LATENCY_MAX_NS);
                if evidence.consumers[turn.consumer].priority > consumer.priority || disturbances.has_outage(around) {
                    continue;
                }
                let received = turns.entry(turn.consumer).or_default();
                received.push(turn.received);
                if received.len() == TURNS_UNFAIR {
                    let served = &evidence.consumers[turn.consumer];
                    return Tally::violated(checked, witness(ledger, consumer, *idle, served, received));
                }
            }
        }
    }
    Tally::holds(checked)
}

pub(crate) fn check_consumer_priorities(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let lowest = evidence.consumers.iter().map(|consumer| consumer.priority).min();
    let mut checked = 0;
    for (consumer, credit) in evidence.consumers.iter().zip(&evidence.credit) {
        if Some(consumer.priority) == lowest || !takes_turns(ledger, evidence, consumer) {
            continue;
        }

        for span in credit.idle.iter().chain(&credit.spare) {
            checked += 1;
            let from = evidence.disturbances.applied_by(span.from);
            let to = span.to.min(evidence.disturbances.open_until(ledger, consumer.channel));
            for turn in turns_of_others(ledger, evidence, consumer, Span { from, to }) {
                let served = &evidence.consumers[turn.consumer];
                let is_calm = evidence.disturbances.is_calm(turn.span.widened(0, LATENCY_MAX_NS));
                if served.priority < consumer.priority && is_calm {
                    return Tally::violated(checked, witness(ledger, consumer, *span, served, &[turn.received]));
                }
            }
        }
    }
    Tally::holds(checked)
}

fn takes_turns(ledger: &Ledger<'_>, evidence: &Evidence, consumer: &Consumer) -> bool {
    !ledger.rules(consumer.queue).single_active
        && !consumer.shares_prefetch
        && !evidence.disturbances.may_hold_settles(consumer.channel)
}

/// A delivery to a consumer.
struct Turn {
    consumer: usize,
    /// The period in which the queue dispatched it.
    span: Span,
    received: Position,
}

/// Returns the deliveries that the queue of `waiting` dispatched within `span`. Omits those at its end, when a delivery
/// to `waiting` may have been under way.
fn turns_of_others(ledger: &Ledger<'_>, evidence: &Evidence, waiting: &Consumer, span: Span) -> Vec<Turn> {
    let first = ledger.receipts.partition_point(|receipt| ledger.time(receipt.received).0 < span.from);
    let mut turns = Vec::new();
    for (receipt, hold) in ledger.receipts[first..].iter().zip(&evidence.holds[first..]) {
        let dispatched = ledger.span(hold.dispatched_after, receipt.received);
        if dispatched.to + LATENCY_MAX_NS > span.to {
            break;
        }
        if let Some(consumer) = hold.consumer
            && receipt.queue == waiting.queue
            && dispatched.from >= span.from
        {
            turns.push(Turn { consumer, span: dispatched, received: receipt.received });
        }
    }
    turns
}

fn witness(ledger: &Ledger<'_>, waiting: &Consumer, credit: Span, served: &Consumer, turns: &[Position]) -> Witness {
    let explanation = format!(
        "{} (priority {}) had unused credit from {} to {}, but {} served {} (priority {}) instead, at {}",
        ledger.client(waiting.channel),
        waiting.priority,
        seconds(credit.from),
        seconds(credit.to),
        ledger.queue(waiting.queue),
        ledger.client(served.channel),
        served.priority,
        turns.iter().map(|at| ledger.clock(*at)).collect::<Vec<_>>().join(", ")
    );
    Witness::new(explanation, [&[waiting.subscribed], turns].concat())
}
