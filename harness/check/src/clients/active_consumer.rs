//! The clients' part of `single-active-consumer`: deliveries move to another consumer only if the active one ended,
//! may have been disconnected, or has a lower priority.

use std::collections::BTreeMap;

use ferret_events::QueueId;

use super::evidence::{Consumer, Evidence, Span};
use crate::analysis::{
    ledger::{Ledger, Receipt},
    verdict::{Tally, Witness},
};

/// How often the active consumer may change while the nodes reconnect after a fault.
const CHANGES_AFTER_FAULT_MAX: u32 = 4;

pub(crate) fn check_one_active(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let mut priority_max: BTreeMap<QueueId, i32> = BTreeMap::new();
    for consumer in &evidence.consumers {
        let highest = priority_max.entry(consumer.queue).or_insert(consumer.priority);
        *highest = consumer.priority.max(*highest);
    }

    let mut latest: BTreeMap<QueueId, (usize, &Receipt)> = BTreeMap::new();
    // The excused changes of each queue, by the number of faults that had begun.
    let mut changes: BTreeMap<(QueueId, usize), u32> = BTreeMap::new();
    let mut checked = 0;

    for (receipt, hold) in ledger.receipts.iter().zip(&evidence.holds) {
        let queue = receipt.queue;
        let Some(index) = hold.consumer else { continue };
        if !ledger.rules(queue).single_active || ledger.in_pruned_prefix(receipt.received) {
            continue;
        }
        checked += 1;

        let Some((previous, before)) = latest.insert(queue, (index, receipt)) else { continue };
        let both = [&evidence.consumers[previous], &evidence.consumers[index]];
        let span = ledger.span(before.received, receipt.received);
        if previous == index
            || !both.iter().all(|consumer| is_subscribed(ledger, evidence, consumer, span))
            || both[0].priority < priority_max[&queue]
        {
            continue;
        }

        if both.iter().any(|consumer| evidence.disturbances.may_disconnect(ledger, consumer.channel, queue, span)) {
            let may_be_late = hold.dispatched_after < before.received;
            if may_be_late || ledger.fault_intervals().any_fault(span.from, span.to) {
                continue;
            }
            let faults_begun = ledger.faults.partition_point(|fault| fault.began < receipt.received);
            let count = changes.entry((queue, faults_begun)).or_default();
            *count += 1;
            if *count <= CHANGES_AFTER_FAULT_MAX {
                continue;
            }
        }

        let explanation = format!(
            "{} delivered to {} at {} and to {} at {}, although both stayed subscribed and no fault explains a change \
             of the active consumer",
            ledger.queue(queue),
            ledger.client(before.channel),
            ledger.clock(before.received),
            ledger.client(receipt.channel),
            ledger.clock(receipt.received)
        );
        let events = vec![both[0].subscribed, both[1].subscribed, before.received, receipt.received];
        return Tally::violated(checked, Witness::new(explanation, events));
    }
    Tally::holds(checked)
}

fn is_subscribed(ledger: &Ledger<'_>, evidence: &Evidence, consumer: &Consumer, span: Span) -> bool {
    // A delete ends the consumers before their clients learn of it.
    let may_be_deleted = ledger.topology.first_removal(consumer.queue).is_some_and(|at| ledger.time(at).0 <= span.to);
    let until = if may_be_deleted { evidence.disturbances.applied_by(span.to) } else { span.to };
    consumer.ended.is_none_or(|ended| ledger.time(ended).0 > until)
        && span.to < evidence.disturbances.open_until(ledger, consumer.channel)
}
