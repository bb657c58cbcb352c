//! Checks Raft's safety properties on broker-internal events: `one-leader-per-term`, `committed-stays` and
//! `replica-agreement`.
//!
//! See Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", figure 3: election safety, leader
//! completeness, state machine safety.

use std::collections::{BTreeMap, btree_map::Entry as Slot};

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    analysis::{
        ledger::{Ledger, Position},
        subjects::Subject,
        verdict::{Judgement, Witness},
    },
    raft::logs::{Entry, Logs},
};

/// Checks that no two nodes lead a group in the same term.
///
/// Terms restart if all initial voters lose their disks and bootstrap a new cluster. [`super::rebootstrap`] checks
/// whether that was allowed.
pub(crate) fn one_leader_per_term(ledger: &Ledger<'_>) -> Judgement {
    let mut leaders: BTreeMap<(usize, GroupId, u64), (NodeId, Position)> = BTreeMap::new();
    for (at, node, observation) in ledger.observations() {
        let &Observation::BecameLeader { group, term } = observation else { continue };
        let cluster = ledger.initial_voters_lost.partition_point(|lost| *lost < at);
        match leaders.entry((cluster, group, term.0)) {
            Slot::Vacant(slot) => {
                slot.insert((node, at));
            }
            Slot::Occupied(slot) if slot.get().0 != node => {
                let (first, since) = *slot.get();
                let explanation = format!(
                    "{first} became leader of {} in term {} at {}, and {node} became its leader in the same term at {}",
                    ledger.group(group),
                    term.0,
                    ledger.clock(since),
                    ledger.clock(at)
                );
                let mut events = votes(ledger, group, term.0, at);
                events.extend([since, at]);
                return Judgement::violated(leaders.len() as u64, Witness::new(explanation, events));
            }
            Slot::Occupied(_) => {}
        }
    }
    Judgement::holds(leaders.len() as u64)
}

/// Returns the positions of the votes in a term, and of the voters' crashes between the first vote and `until`.
fn votes(ledger: &Ledger<'_>, group: GroupId, term: u64, until: Position) -> Vec<Position> {
    let mut events: Vec<Position> = Vec::new();
    let mut voters = Vec::new();
    for (at, node, observation) in ledger.observations().take_while(|(at, ..)| *at < until) {
        if matches!(observation, Observation::VoteGranted { group: g, term: t, .. } if *g == group && t.0 == term) {
            events.push(at);
            voters.push(node);
        }
    }
    let first = events.first().copied().unwrap_or(until);
    let crashes = ledger.crashes.iter().filter(|crash| crash.at > first && crash.at < until);
    events.extend(crashes.filter(|crash| voters.contains(&crash.node)).map(|crash| crash.at));
    events
}

/// A committed entry.
struct CommittedEntry {
    entry: Entry,
    at: Position,
    node: NodeId,
    /// The highest term of any leader of the group when the commit was reported. The entry was committed in this term
    /// or earlier.
    term_max: u64,
}

#[derive(Default)]
struct CommitTracker {
    committed: BTreeMap<GroupId, BTreeMap<u64, CommittedEntry>>,
    term_max: BTreeMap<GroupId, u64>,
    checked: u64,
}

/// Checks that a committed entry never changes and that every later leader has it.
///
/// "Later" refers to terms, not time, because a node may learn late that it won an old term. A new leader therefore
/// needs only the entries committed before any leader had reached its term.
pub(crate) fn committed_stays(ledger: &Ledger<'_>) -> Judgement {
    let mut logs = Logs::default();
    let mut tracker = CommitTracker::default();
    let mut commit_indexes: BTreeMap<(NodeId, GroupId), u64> = BTreeMap::new();
    for (at, node, observation) in ledger.observations() {
        logs.observe(node, observation);
        let witness = match *observation {
            Observation::Committed { group, index, term } => {
                let log = logs.of(node, group);
                // A snapshot from the leader raises the commit index before it replaces the log. Until then, the local
                // entries may differ from the committed ones.
                if log.get(index.0).is_none_or(|last| last.term != term.0) {
                    continue;
                }
                let known = commit_indexes.entry((node, group)).or_insert(0);
                let from = (*known).max(log.base()) + 1;
                *known = (*known).max(index.0);
                (from..=index.0).find_map(|index| {
                    let entry = log.get(index)?;
                    tracker.record_commit(ledger, group, index, entry, node, at)
                })
            }
            Observation::Applied { group, index, term, hash, .. } => {
                tracker.record_commit(ledger, group, index.0, Entry { term: term.0, hash }, node, at)
            }
            Observation::BecameLeader { group, term } => {
                let unpruned = !ledger.in_pruned_prefix(at);
                let witness =
                    unpruned.then(|| tracker.check_new_leader(ledger, &mut logs, group, term.0, node, at)).flatten();
                let highest = tracker.term_max.entry(group).or_insert(0);
                *highest = (*highest).max(term.0);
                witness
            }
            _ => None,
        };
        if let Some(witness) = witness {
            return Judgement::violated(tracker.checked, witness);
        }
    }
    Judgement::holds(tracker.checked)
}

impl CommitTracker {
    fn record_commit(
        &mut self,
        ledger: &Ledger<'_>,
        group: GroupId,
        index: u64,
        entry: Entry,
        node: NodeId,
        at: Position,
    ) -> Option<Witness> {
        let term_max = self.term_max.get(&group).copied().unwrap_or(0).max(entry.term);
        match self.committed.entry(group).or_default().entry(index) {
            Slot::Vacant(slot) => {
                slot.insert(CommittedEntry { entry, at, node, term_max });
                self.checked += 1;
                None
            }
            Slot::Occupied(slot) if slot.get().entry != entry => {
                let commit = slot.get();
                let explanation = format!(
                    "entry {index} of {} was committed on {} at {} (term {}) and on {node} at {} with other contents \
                     (term {})",
                    ledger.group(group),
                    commit.node,
                    ledger.clock(commit.at),
                    commit.entry.term,
                    ledger.clock(at),
                    entry.term
                );
                Some(Witness::new(explanation, vec![commit.at, at]).about(Subject::Entry(group, index, None)))
            }
            Slot::Occupied(_) => None,
        }
    }

    fn check_new_leader(
        &self,
        ledger: &Ledger<'_>,
        logs: &mut Logs,
        group: GroupId,
        term: u64,
        node: NodeId,
        at: Position,
    ) -> Option<Witness> {
        let committed = self.committed.get(&group)?;
        let log = logs.of(node, group);
        let from = log.verified.max(log.base()) + 1;
        for (&index, commit) in committed.range(from..) {
            if commit.term_max >= term {
                break;
            }
            let missing = log.ends_before(index);
            if missing || log.get(index).is_some_and(|entry| entry != commit.entry) {
                let how = if missing { "without it" } else { "with another entry in its place" };
                let explanation = format!(
                    "entry {index} of {} was committed at {} according to {}; {node} became leader in term {term} \
                     at {} {how}",
                    ledger.group(group),
                    ledger.clock(commit.at),
                    commit.node,
                    ledger.clock(at)
                );
                let mut events = vec![commit.at, at];
                let between = ledger.crashes.iter().filter(|crash| crash.at > commit.at && crash.at < at);
                events.extend(between.map(|crash| crash.at));
                return Some(Witness::new(explanation, events).about(Subject::Entry(group, index, None)));
            }
            log.verified = index;
        }
        None
    }
}

/// Returns the position at which each node learned that a queue was deleted. From then until it closes the group, the
/// node has no queue state to compare.
fn deletion_positions(ledger: &Ledger<'_>) -> BTreeMap<(NodeId, GroupId), Position> {
    let mut deleted_at = BTreeMap::new();
    let mut metadata: BTreeMap<NodeId, Position> = BTreeMap::new();
    for (at, event) in ledger.history.events.iter().enumerate() {
        match event.kind {
            EventKind::Observed { node, observation: Observation::Applied { group: GroupId::META, .. } } => {
                metadata.insert(node, at);
            }
            EventKind::Observed { node, observation: Observation::GroupClosed { group } } => {
                deleted_at.entry((node, group)).or_insert_with(|| metadata.get(&node).copied().unwrap_or(at));
            }
            _ => {}
        }
    }
    deleted_at.retain(|(_, group), _| ledger.is_deleted(*group));
    deleted_at
}

/// Checks that replicas that have applied the log up to the same index have the same state.
pub(crate) fn replica_agreement(ledger: &Ledger<'_>) -> Judgement {
    let mut states: BTreeMap<(GroupId, u64), (u64, NodeId, Position)> = BTreeMap::new();
    let deleted_at = deletion_positions(ledger);
    let mut checked = 0;
    for (at, node, observation) in ledger.observations() {
        let (&Observation::Applied { group, index, state_hash, .. }
        | &Observation::SnapshotInstalled { group, index, state_hash, .. }) = observation
        else {
            continue;
        };
        if deleted_at.get(&(node, group)).is_some_and(|since| at > *since) {
            continue;
        }
        match states.entry((group, index.0)) {
            Slot::Vacant(slot) => {
                slot.insert((state_hash, node, at));
            }
            Slot::Occupied(slot) => {
                checked += 1;
                let (expected, first, since) = *slot.get();
                if expected != state_hash {
                    let (difference, mut events) = super::divergence::describe(ledger, group, [since, at]);
                    events.extend([since, at]);
                    let explanation = format!(
                        "after entry {} of {} {first} had state {expected:016x} at {}, but {node} had {state_hash:016x} \
                         at {}; {difference}",
                        index.0,
                        ledger.group(group),
                        ledger.clock(since),
                        ledger.clock(at)
                    );
                    return Judgement::violated(checked, Witness::new(explanation, events));
                }
            }
        }
    }
    Judgement::holds(checked)
}
