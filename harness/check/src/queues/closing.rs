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

use ferret_history::{ChannelId, EventKind};
use warren_platform::{GroupId, LogIndex, NodeId, Observation};

use crate::{
    evidence::{
        ledger::{Ledger, Position},
        pairing,
        pairing::Given,
        verdict::Witness,
    },
    queues::settles::{End, Word},
};

/// Identifies a channel in a queue's log by group, node and channel number.
type Key = (GroupId, NodeId, u64);

/// Returns the number of acks sent before a clean connection close, and a witness for the first whose message was
/// wrongly requeued.
pub(crate) fn forgotten_acks(
    ledger: &Ledger<'_>,
    words: &BTreeMap<ChannelId, Vec<Word>>,
    ends: &BTreeMap<Given, Option<End>>,
) -> (u64, Option<Witness>) {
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
        return (0, None);
    }
    let own_ends = own_ends(ledger);
    let mut checked = 0;
    for (&channel, paired) in pairing::pair(ledger).iter() {
        let (Some(closed), Some(words)) = (closed.get(&channel), words.get(&channel)) else { continue };
        let mut heard: BTreeMap<GroupId, LogIndex> = BTreeMap::new();
        for word in words.iter().filter(|word| word.final_word && word.at < *closed) {
            let Some(given) = paired.sent.get(&word.tag) else { continue };
            checked += 1;
            let Some(Some(end)) = ends.get(given).filter(|end| end.is_some_and(|end| !end.settled)) else { continue };
            let own = own_ends.get(&(given.group, paired.node, paired.number));
            let by_own_end = own.is_some_and(|(first, last)| (*first..=*last).contains(&end.place));
            let mut unheard = || {
                let applied = heard.entry(given.group);
                let applied = *applied.or_insert_with(|| applied_before(ledger, paired.node, given.group, *closed));
                !ledger.is_deleted(given.group)
                    && !ledger.among_gaps(*closed)
                    && entry_of(ledger, given.group, end).is_some_and(|index| applied < index)
            };
            if end.at > *closed || by_own_end || unheard() {
                let sentence = format!(
                    "{} acked message {} of {} on channel {} at {} and then closed its connection cleanly at {}; but \
                     the message was requeued at {}",
                    ledger.client(channel),
                    given.message,
                    ledger.group(given.group),
                    channel.0,
                    ledger.clock(word.at),
                    ledger.clock(*closed),
                    ledger.clock(end.at)
                );
                return (checked, Some(Witness { sentence, events: vec![word.at, *closed, end.at] }));
            }
        }
    }
    (checked, None)
}

/// Returns the index of the log entry that ended an assignment.
fn entry_of(ledger: &Ledger<'_>, group: GroupId, end: &End) -> Option<LogIndex> {
    ledger.tape().queues.get(&group)?.facts[end.place..].iter().find_map(|fact| match *fact.what {
        Observation::Applied { index, .. } => Some(index),
        _ => None,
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
fn own_ends(ledger: &Ledger<'_>) -> BTreeMap<Key, (usize, usize)> {
    let mut own = BTreeMap::new();
    for (&group, tape) in &ledger.tape().queues {
        let mut attached: BTreeMap<NodeId, BTreeSet<(u64, u64)>> = BTreeMap::new();
        let mut detached: BTreeSet<(NodeId, u64)> = BTreeSet::new();
        let mut first = 0;
        for (place, fact) in tape.facts.iter().enumerate() {
            match *fact.what {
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
                            own.insert((group, owner, channel), (first, place));
                        }
                    }
                    first = place + 1;
                }
                _ => {}
            }
        }
    }
    own
}
