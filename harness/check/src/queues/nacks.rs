//! Part of `confirm-protocol`: while no fault is active, a publish is nacked only if its queue is full.
//!
//! The check needs the queue logs. It skips a publish that may have overlapped a fault, a queue delete, or a snapshot
//! that replaced its log entry.

use std::collections::BTreeMap;

use ferret_events::PublishOutcome;
use warren_platform::{NodeId, Observation};

use crate::{
    analysis::{
        ledger::{Attempt, Ledger, Position},
        verdict::Witness,
    },
    queues::length::full_positions,
};

/// How long nacks are still allowed after a fault or a redeclare, in virtual nanoseconds. In that time a node may not
/// know the outcome of a publish, or may send it to the deleted queue.
const GRACE_NS: u64 = 2_000_000_000;

pub(crate) fn find_unexplained_nack(ledger: &Ledger<'_>) -> Option<Witness> {
    let is_nacked = |attempt: &Attempt| matches!(attempt.outcome, Some((PublishOutcome::Nacked, _)));
    let logs = &ledger.applied_log().queues;
    let known = !logs.is_empty() && logs.values().all(|log| log.from_start && log.incomplete.is_none());
    let can_be_judged = known && ledger.wiped.is_empty();
    if !can_be_judged || !ledger.attempts.iter().any(is_nacked) {
        return None;
    }
    let full = full_positions(ledger);
    let mut snapshots: BTreeMap<NodeId, Vec<Position>> = BTreeMap::new();
    for (at, node, observation) in ledger.observations() {
        if matches!(observation, Observation::SnapshotInstalled { .. }) {
            snapshots.entry(node).or_default().push(at);
        }
    }
    ledger.attempts.chunk_by(|one, other| one.published == other.published).find_map(|copies| {
        let attempt = &copies[0];
        let Some((PublishOutcome::Nacked, nacked)) = attempt.outcome else { return None };
        if ledger.in_pruned_prefix(attempt.published) {
            return None;
        }
        let meanwhile = |all: Option<&Vec<Position>>| {
            let all = all.map_or(&[][..], Vec::as_slice);
            all.get(all.partition_point(|at| *at < attempt.published)).is_some_and(|at| *at < nacked)
        };
        let since = ledger.time(attempt.published).0.saturating_sub(GRACE_NS);
        let before = ledger.history.events.partition_point(|event| event.at.0 < since);
        let may_refuse = |copy: &Attempt| {
            meanwhile(full.get(&ledger.queue(copy.queue))) || !ledger.topology.has_route(copy, before, nacked)
        };
        let node = ledger.channels.get(&attempt.channel)?.node;
        let explained = copies.iter().filter(|copy| !copy.via_dead_letter).any(may_refuse)
            || meanwhile(snapshots.get(&node))
            || ledger.fault_intervals().any_fault(since, ledger.time(nacked).0);
        (!explained).then(|| {
            Witness::new(
                format!(
                    "{} was nacked at {}, although no fault was active and {} was not full",
                    ledger.message(attempt.id),
                    ledger.clock(nacked),
                    ledger.queue(attempt.queue)
                ),
                vec![attempt.published, nacked],
            )
        })
    })
}
