//! Part of `settle-applied`: acks sent before a clean connection close are not lost.
//!
//! The broker reads all frames that precede `connection.close`, and a queue applies a channel's commands in order.
//! Closing the channel may therefore requeue only unacked messages. In-flight acks may be lost if the whole node is
//! declared lost. That case is ruled out if another consumer of the node stays attached.
//!
//! After `close-ok`, no ack may still be in flight, so a later requeue means that the broker replied too early. It also
//! replied too early if the message was requeued before the close but the client's node had not yet applied that entry.
//! The node then cannot have known the outcome of the ack.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, EventKind};
use warren_platform::{GroupId, LogIndex, NodeId, Observation};

use crate::{
    analysis::{
        ledger::{Ledger, Position},
        pairing::{self, AssignmentId},
        subjects::Subject,
        verdict::{Tally, Witness},
    },
    queues::settles::{AssignmentEnd, ClientSettle},
};

/// Identifies a channel in a queue's log by group, node and channel number.
type ChannelKey = (GroupId, NodeId, u64);

/// Returns the number of acks sent before a clean connection close, and a witness for the first whose message was
/// wrongly requeued.
pub(crate) fn check_acks_before_close(
    ledger: &Ledger<'_>,
    settles: &BTreeMap<ChannelId, Vec<ClientSettle>>,
    ends: &BTreeMap<AssignmentId, Option<AssignmentEnd>>,
) -> Tally {
    let closed: BTreeMap<ChannelId, Position> = ledger
        .history
        .events
        .iter()
        .enumerate()
        .filter_map(|(at, event)| match event.kind {
            EventKind::ClosedInOrder { channel } => Some((channel, at)),
            _ => None,
        })
        .collect();
    if closed.is_empty() {
        return Tally::NOTHING_CHECKED;
    }
    let close_entries = channel_close_entries(ledger);
    let mut checked = 0;
    for (&channel, broker_channel) in pairing::broker_channels(ledger).iter() {
        let Some(closed) = closed.get(&channel) else { continue };
        let Some(settles) = settles.get(&channel) else { continue };
        let mut applied_at_close: BTreeMap<GroupId, LogIndex> = BTreeMap::new();
        for settle in settles.iter().filter(|settle| settle.is_final && settle.at < *closed) {
            let Some(assignment) = broker_channel.sent.get(&settle.tag) else { continue };
            checked += 1;
            let Some(Some(end)) = ends.get(assignment).filter(|end| end.is_some_and(|end| !end.settled)) else {
                continue;
            };
            let close_entry = close_entries.get(&(assignment.group, broker_channel.node, broker_channel.number));
            let by_channel_close =
                close_entry.is_some_and(|(first, last)| (*first..=*last).contains(&end.effect_index));
            let mut not_yet_applied = || {
                let applied = applied_at_close.entry(assignment.group);
                let applied =
                    *applied.or_insert_with(|| applied_before(ledger, broker_channel.node, assignment.group, *closed));
                !ledger.is_deleted(assignment.group)
                    && !ledger.in_pruned_prefix(*closed)
                    && entry_of(ledger, assignment.group, end).is_some_and(|index| applied < index)
            };
            let was_ack_ignored = end.at > *closed || by_channel_close || not_yet_applied();
            if was_ack_ignored {
                let explanation = format!(
                    "{} acked message {} of {} on channel {} at {} and then closed its connection cleanly at {}; but \
                     the message was requeued at {}",
                    ledger.client(channel),
                    assignment.message,
                    ledger.group(assignment.group),
                    channel.0,
                    ledger.clock(settle.at),
                    ledger.clock(*closed),
                    ledger.clock(end.at)
                );
                return Tally::violated(
                    checked,
                    Witness::new(explanation, vec![settle.at, *closed, end.at])
                        .about(Subject::Numbered(assignment.group, assignment.message)),
                );
            }
        }
    }
    Tally::holds(checked)
}

/// Returns the index of the log entry that ended an assignment.
fn entry_of(ledger: &Ledger<'_>, group: GroupId, end: &AssignmentEnd) -> Option<LogIndex> {
    ledger.applied_log().queues.get(&group)?.effects[end.effect_index..].iter().find_map(|effect| {
        match *effect.observation {
            Observation::Applied { index, .. } => Some(index),
            _ => None,
        }
    })
}

/// Returns the applied index of `node` for the queue just before `at`.
fn applied_before(ledger: &Ledger<'_>, node: NodeId, queue: GroupId, at: Position) -> LogIndex {
    let last =
        ledger.history.events[..at].iter().rev().find_map(|event| match event.kind {
            EventKind::Observed {
                node: of,
                observation:
                    Observation::Applied { group, index, .. } | Observation::SnapshotInstalled { group, index, .. },
            } if (of, group) == (node, queue) => Some(index),
            _ => None,
        });
    last.unwrap_or_default()
}

/// Returns, for each channel, the range of effects of the log entry that detached it. Includes only entries after which
/// the node still had consumers, which shows that the node was not declared lost.
fn channel_close_entries(ledger: &Ledger<'_>) -> BTreeMap<ChannelKey, (usize, usize)> {
    let mut close_entry = BTreeMap::new();
    for (&group, log) in &ledger.applied_log().queues {
        let mut attached: BTreeMap<NodeId, BTreeSet<(u64, u64)>> = BTreeMap::new();
        let mut detached: BTreeSet<(NodeId, u64)> = BTreeSet::new();
        let mut first = 0;
        for (place, effect) in log.effects.iter().enumerate() {
            match *effect.observation {
                Observation::ConsumerAttached { owner, channel, consumer, .. } => {
                    attached.entry(owner).or_default().insert((channel, consumer));
                }
                Observation::ConsumerDetached { owner, channel, consumer, .. } => {
                    attached.entry(owner).or_default().remove(&(channel, consumer));
                    detached.insert((owner, channel));
                }
                Observation::Applied { .. } => {
                    for (owner, channel) in std::mem::take(&mut detached) {
                        if attached.get(&owner).is_some_and(|left| !left.is_empty()) {
                            close_entry.insert((group, owner, channel), (first, place));
                        }
                    }
                    first = place + 1;
                }
                _ => {}
            }
        }
    }
    close_entry
}
