//! Decides which Raft log entries can be pruned from the history.
//!
//! An entry is pruned if no node can apply it again and all events that record its effects are pruned too.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{EventKind, PrunedEvents};
use rangemap::RangeSet;
use warren_platform::{GroupId, NodeId, Observation};

use super::PruneWindow;
use crate::{
    analysis::{
        applied_log::group_of_effect,
        ledger::{Ledger, Position},
    },
    raft::logs::Logs,
};

pub(super) struct RetainedEntries {
    /// The log indexes to keep: indexes that are in some node's log at the pruning horizon, later indexes, and indexes
    /// that a retained event refers to.
    live: BTreeMap<GroupId, RangeSet<u64>>,
    /// For each event that records an effect of a log entry, the index of that entry. 0 for all other events.
    entry_of: Vec<u64>,
}

impl RetainedEntries {
    pub(super) fn new(ledger: &Ledger<'_>, window: &PruneWindow<'_>) -> Self {
        let mut logs = Logs::default();
        let mut live: BTreeMap<GroupId, RangeSet<u64>> = BTreeMap::new();
        for (at, node, observation) in ledger.observations() {
            if at < window.horizon {
                logs.observe(node, observation);
            }
            if let Some((group, index)) = referenced_entry(observation).filter(|_| !window.covers(at)) {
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
        for (group, applied_log) in &ledger.applied_log().queues {
            // Keep the first entry, which proves that the queue's log is known from the start.
            let known = applied_log.from_start && applied_log.incomplete.is_none();
            live.entry(*group).or_default().insert(0..if known { 2 } else { u64::MAX });
        }
        Self { live, entry_of: entry_index_by_event(ledger) }
    }

    /// Returns whether the event at `at` is an effect of a log entry that must be kept with all its effects.
    pub(super) fn retains(&self, group: GroupId, at: Position) -> bool {
        self.entry_of[at] != 0 && self.is_live(group, self.entry_of[at])
    }

    fn is_live(&self, group: GroupId, index: u64) -> bool {
        self.live.get(&group).is_some_and(|live| live.contains(&index))
    }

    /// Marks the prunable log events in `pruned`. Call this after the message events have been marked.
    pub(super) fn prune(
        &self,
        ledger: &Ledger<'_>,
        window: &PruneWindow<'_>,
        forgotten: &PrunedEvents,
        pruned: &mut [bool],
    ) {
        let before = || ledger.observations().take_while(|(at, ..)| *at < window.horizon);
        let spent = pruned_batches(ledger, forgotten);
        let mut needed: BTreeSet<(GroupId, u64)> = BTreeSet::new();
        for (at, _, observation) in before() {
            let Some(group) = group_of_effect(observation) else { continue };
            if let Observation::Enqueued { last, .. } = *observation {
                pruned[at] = spent.contains(&(group, last)) && window.covers(at) && !self.retains(group, at);
            }
            if !pruned[at] {
                needed.insert((group, self.entry_of[at]));
            }
        }
        for (at, _, observation) in before() {
            if let Some((group, index)) = referenced_entry(observation) {
                pruned[at] = !self.is_live(group, index) && !needed.contains(&(group, index));
            }
        }
        prune_progress(window, pruned);
    }
}

fn referenced_entry(observation: &Observation) -> Option<(GroupId, u64)> {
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
fn entry_index_by_event(ledger: &Ledger<'_>) -> Vec<u64> {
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
                    let entry = group_of_effect(observation).and_then(|group| next.get(&(*node, group)));
                    entry_of[at] = entry.copied().unwrap_or(0);
                }
            },
            _ => {}
        }
    }
    entry_of
}

/// Returns the `Enqueued` batches that contain only pruned messages, as (group, last message number).
fn pruned_batches(ledger: &Ledger<'_>, forgotten: &PrunedEvents) -> BTreeSet<(GroupId, u64)> {
    let mut spent = BTreeSet::new();
    for (&group, applied_log) in &ledger.applied_log().queues {
        let mut before = 0;
        for effect in &applied_log.effects {
            let Observation::Enqueued { last, .. } = *effect.observation else { continue };
            if last > before && forgotten.count_retained(group, before, last) == 0 {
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
fn prune_progress(window: &PruneWindow<'_>, pruned: &mut [bool]) {
    let mut superseded: BTreeSet<(NodeId, GroupId, u8)> = BTreeSet::new();
    for (at, event) in window.events[..window.horizon].iter().enumerate().rev() {
        match &event.kind {
            EventKind::NodeDown { node, .. } => superseded.retain(|(of, ..)| of != node),
            EventKind::Observed { node, observation } => {
                let (group, kind) = match *observation {
                    Observation::Persisted { group, .. } => (group, 0),
                    Observation::AppendAcknowledged { group, .. } => (group, 1),
                    Observation::Committed { group, .. } => (group, 2),
                    Observation::HardStatePersisted { group, .. } => (group, 3),
                    Observation::Compacted { group, .. } => (group, 4),
                    _ => continue,
                };
                pruned[at] = !superseded.insert((*node, group, kind)) && window.covers(at);
            }
            _ => {}
        }
    }
}
