//! Decides which Raft log entries can be pruned from the history.
//!
//! An entry is pruned if no node can apply it again and all events that record its effects are pruned too.

use std::collections::{BTreeMap, BTreeSet};

use ferret_history::{EventKind, Forgotten};
use rangemap::RangeSet;
use warren_platform::{GroupId, NodeId, Observation};

use super::Reach;
use crate::{
    evidence::{
        ledger::{Ledger, Position},
        tape::group_of_fact,
    },
    raft::logs::Logs,
};

pub(super) struct Entries {
    /// The log indexes to keep: indexes that are in some node's log at the pruning horizon, later indexes, and indexes
    /// that a retained event refers to.
    live: BTreeMap<GroupId, RangeSet<u64>>,
    /// For each event that records an effect of a log entry, the index of that entry. 0 for all other events.
    entry_of: Vec<u64>,
}

impl Entries {
    pub(super) fn new(ledger: &Ledger<'_>, reach: &Reach<'_>) -> Self {
        let mut logs = Logs::default();
        let mut live: BTreeMap<GroupId, RangeSet<u64>> = BTreeMap::new();
        for (at, node, observation) in ledger.observations() {
            if at < reach.horizon {
                logs.observe(node, observation);
            }
            if let Some((group, index)) = entry_named(observation).filter(|_| !reach.covers(at)) {
                live.entry(group).or_default().insert(index..index + 1);
            }
        }
        let mut newest: BTreeMap<GroupId, u64> = BTreeMap::new();
        for (group, log) in logs.all() {
            live.entry(group).or_default().insert(log.base()..log.last() + 1);
            newest.entry(group).and_modify(|base| *base = log.base().max(*base)).or_insert(log.base());
        }
        for (group, base) in newest {
            live.entry(group).or_default().insert(base..u64::MAX);
        }
        for (group, tape) in &ledger.tape().queues {
            // Keep the first entry, which proves that the queue's log is known from the start.
            let known = tape.whole && tape.broken.is_none();
            live.entry(*group).or_default().insert(0..if known { 2 } else { u64::MAX });
        }
        Self { live, entry_of: entries_of(ledger) }
    }

    /// Returns whether the event at `at` is an effect of a log entry that must be kept with all its effects.
    pub(super) fn holds(&self, group: GroupId, at: Position) -> bool {
        self.entry_of[at] != 0 && self.is_live(group, self.entry_of[at])
    }

    fn is_live(&self, group: GroupId, index: u64) -> bool {
        self.live.get(&group).is_some_and(|live| live.contains(&index))
    }

    /// Marks the prunable log events in `pruned`. Call this after the message events have been marked.
    pub(super) fn forget(&self, ledger: &Ledger<'_>, reach: &Reach<'_>, forgotten: &Forgotten, goes: &mut [bool]) {
        let before = || ledger.observations().take_while(|(at, ..)| *at < reach.horizon);
        let spent = spent_numberings(ledger, forgotten);
        let mut needed: BTreeSet<(GroupId, u64)> = BTreeSet::new();
        for (at, _, observation) in before() {
            let Some(group) = group_of_fact(observation) else { continue };
            if let Observation::Enqueued { last, .. } = *observation {
                goes[at] = spent.contains(&(group, last)) && reach.covers(at) && !self.holds(group, at);
            }
            if !goes[at] {
                needed.insert((group, self.entry_of[at]));
            }
        }
        for (at, _, observation) in before() {
            if let Some((group, index)) = entry_named(observation) {
                goes[at] = !self.is_live(group, index) && !needed.contains(&(group, index));
            }
        }
        forget_progress(reach, goes);
    }
}

fn entry_named(observation: &Observation) -> Option<(GroupId, u64)> {
    match *observation {
        Observation::Appended { group, index, .. } | Observation::Applied { group, index, .. } => {
            Some((group, index.0))
        }
        _ => None,
    }
}

/// Maps each event to the index of the log entry that caused it, or to 0.
///
/// A replica reports the effects of an entry immediately before its `Applied` event.
fn entries_of(ledger: &Ledger<'_>) -> Vec<u64> {
    let events = &ledger.history.events;
    let mut entry_of = vec![0; events.len()];
    let mut next: BTreeMap<(NodeId, GroupId), u64> = BTreeMap::new();
    for (at, event) in events.iter().enumerate().rev() {
        match &event.kind {
            EventKind::NodeUp { node } | EventKind::NodeDown { node, .. } => next.retain(|(of, _), _| of != node),
            EventKind::Observed { node, observation } => match *observation {
                Observation::Applied { group, index, .. } => drop(next.insert((*node, group), index.0)),
                Observation::SnapshotInstalled { group, .. } | Observation::GroupClosed { group } => {
                    next.remove(&(*node, group));
                }
                _ => {
                    let entry = group_of_fact(observation).and_then(|group| next.get(&(*node, group)));
                    entry_of[at] = entry.copied().unwrap_or(0);
                }
            },
            _ => {}
        }
    }
    entry_of
}

/// Returns the `Enqueued` batches that contain only pruned messages, as (group, last message number).
fn spent_numberings(ledger: &Ledger<'_>, forgotten: &Forgotten) -> BTreeSet<(GroupId, u64)> {
    let mut spent = BTreeSet::new();
    for (&group, tape) in &ledger.tape().queues {
        let mut before = 0;
        for fact in &tape.facts {
            let Observation::Enqueued { last, .. } = *fact.what else { continue };
            if last > before && forgotten.count_left(group, before, last) == 0 {
                spent.insert((group, last));
            }
            before = before.max(last);
        }
    }
    spent
}

/// Marks superseded progress events, such as `Persisted` and `Committed`, for pruning.
///
/// For each replica, the last event of each kind is kept before the horizon and before each process exit.
fn forget_progress(reach: &Reach<'_>, goes: &mut [bool]) {
    let mut said_later: BTreeSet<(NodeId, GroupId, u8)> = BTreeSet::new();
    for (at, event) in reach.events[..reach.horizon].iter().enumerate().rev() {
        match &event.kind {
            EventKind::NodeDown { node, .. } => said_later.retain(|(of, ..)| of != node),
            EventKind::Observed { node, observation } => {
                let (group, what) = match *observation {
                    Observation::Persisted { group, .. } => (group, 0),
                    Observation::AppendAcknowledged { group, .. } => (group, 1),
                    Observation::Committed { group, .. } => (group, 2),
                    Observation::HardStatePersisted { group, .. } => (group, 3),
                    Observation::Compacted { group, .. } => (group, 4),
                    _ => continue,
                };
                goes[at] = !said_later.insert((*node, group, what)) && reach.covers(at);
            }
            _ => {}
        }
    }
}
