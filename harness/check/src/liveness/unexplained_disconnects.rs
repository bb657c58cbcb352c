//! Part of `liveness`: without a fault, a connection stays open and its publishes get an outcome in time.
//!
//! A client records when it disconnects voluntarily. Any other disconnect needs a recent cause: a fault that targeted
//! the client or its node, or an exit of that node. If the client timed out or the node reported that there was no
//! leader, a fault anywhere is enough, because it may have left the queue leaderless. A consumer timeout is also a
//! valid cause, as is a node that has no space to catch up.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use ferret_events::{ChannelId, CloseReason, Event, EventKind, PublishOutcome};
use warren_platform::{NodeId, Observation, reply::ReplyCause};

use crate::{
    analysis::{
        ledger::Ledger,
        verdict::{Tally, Witness, seconds},
    },
    liveness::consumer_timeout::{UnackedIntervals, consumer_timeout_possible},
};

/// Maximum delay between a fault and the disconnect that it causes, in nanoseconds. Covers two missed heartbeats plus
/// TCP retransmissions.
const FAULT_DELAY_MAX_NS: u64 = 15_000_000_000;

/// Client timeouts shorter than this are ignored, because recovering from one lost packet can take as long. In
/// nanoseconds.
const CLIENT_TIMEOUT_MIN_NS: u64 = 5_000_000_000;

/// Returns the number of closed or lost channels, and a witness for the first that has no valid cause.
pub(crate) fn check_disconnects(ledger: &Ledger<'_>) -> Tally {
    let waiting = oldest_unanswered_publishes(ledger);
    let mut checked = 0;
    let unacked = OnceCell::new();
    // A blocked publisher is expected to time out. The `blocked` module checks that it is eventually unblocked.
    let mut blocked = BTreeSet::new();
    let mut unblocked: BTreeMap<ChannelId, u64> = BTreeMap::new();
    for (at, event) in ledger.external_events() {
        let (id, reason) = match &event.kind {
            EventKind::ChannelLost { channel, reason } => (channel, CloseReason::parse(reason)),
            EventKind::Blocked { channel } => {
                blocked.insert(*channel);
                continue;
            }
            EventKind::Unblocked { channel } => {
                blocked.remove(channel);
                unblocked.insert(*channel, event.at.0);
                continue;
            }
            _ => continue,
        };
        let Some(channel) = ledger.channels.get(id) else { continue };
        checked += 1;
        if reason.is_voluntary() || reason.has_cause(ReplyCause::CommitRefused) {
            continue;
        }
        if ledger.topology.explains_close(reason, channel.client, at) {
            continue;
        }
        // Only the complete history shows whether the node later catches up.
        let excused = match reason.has_cause(ReplyCause::ReplicaLagging) {
            true => ledger.is_partial || installs_snapshot(&ledger.history.events[at..], channel.node),
            false => ledger.in_pruned_prefix(at),
        };
        if excused {
            continue;
        }
        let now = event.at.0;
        let before = |time: u64| ledger.history.events.partition_point(|event| event.at.0 < time);
        let around = || {
            &ledger.history.events
                [before(now.saturating_sub(CLIENT_TIMEOUT_MIN_NS))..before(now + CLIENT_TIMEOUT_MIN_NS)]
        };
        if reason.has_cause(ReplyCause::GetResultUnknown) && installs_snapshot(around(), channel.node) {
            continue;
        }
        if consumer_timeout_possible(ledger)
            && unacked.get_or_init(|| UnackedIntervals::new(ledger)).explains_close(ledger, reason, *id, now)
        {
            continue;
        }
        let timed_out = reason.is_timeout();
        if timed_out && blocked.contains(id) {
            continue;
        }
        let requested = waiting.get(id).copied().filter(|_| timed_out).unwrap_or(now).min(now);
        // The time for which the connection was blocked does not count towards the timeout.
        if timed_out && now - requested.max(unblocked.get(id).copied().unwrap_or(0)) < CLIENT_TIMEOUT_MIN_NS {
            continue;
        }
        let from = requested.saturating_sub(FAULT_DELAY_MAX_NS);
        let any_fault_counts = timed_out || reason.has_cause(ReplyCause::NoLeader);
        // No fault justifies this in a simulation, because simulated clients settle each delivery tag once.
        if reason.has_cause(ReplyCause::UnknownTag) && !ledger.groups.is_empty() {
            let client = ledger.client(*id);
            let when = ledger.clock(at);
            let explanation = format!(
                "{client} lost channel {} to {} at {when} ({reason}), although it had settled only valid delivery tags",
                id.0, channel.node
            );
            return Tally::violated(checked, Witness::new(explanation, vec![at]));
        }
        let explained = match any_fault_counts {
            true => ledger.fault_intervals().any_fault(from, now),
            false => ledger.fault_intervals().affects(channel.client, channel.node, from, now),
        };
        if !explained {
            let explanation = format!(
                "{} lost channel {} to {} at {} ({reason}), although no fault had affected {} in the {} before",
                ledger.client(*id),
                id.0,
                channel.node,
                ledger.clock(at),
                if any_fault_counts { "any node or client" } else { "either" },
                seconds(now - from)
            );
            return Tally::violated(checked, Witness::new(explanation, vec![at]));
        }
    }
    Tally::holds(checked)
}

/// Returns whether the node installs a snapshot in `events`, which shows that it was lagging.
fn installs_snapshot(events: &[Event], node: NodeId) -> bool {
    events.iter().any(|event| {
        let EventKind::Observed { node: of, observation } = &event.kind else { return false };
        *of == node && matches!(observation, Observation::SnapshotInstalled { .. })
    })
}

/// Returns the send time of each channel's oldest unanswered publish, in virtual nanoseconds.
fn oldest_unanswered_publishes(ledger: &Ledger<'_>) -> BTreeMap<ChannelId, u64> {
    let mut waiting = BTreeMap::new();
    for attempt in &ledger.attempts {
        if attempt.outcome.is_none_or(|(outcome, _)| outcome == PublishOutcome::Unknown) {
            waiting.entry(attempt.channel).or_insert(ledger.time(attempt.published).0);
        }
    }
    // A publisher in a live run keeps listening after its timeout, so all answers may have come, but late.
    for attempt in ledger.attempts.iter().filter(|_| ledger.groups.is_empty()) {
        let published = ledger.time(attempt.published).0;
        if attempt.outcome.is_some_and(|(_, at)| ledger.time(at).0 - published >= CLIENT_TIMEOUT_MIN_NS) {
            waiting.entry(attempt.channel).or_insert(published);
        }
    }
    waiting
}
