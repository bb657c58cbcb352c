//! Checks the consistency of Raft logs and counters: `log-matching` and `monotonic`.
//!
//! See Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", figure 3: log matching.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry as Slot};

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation, RecoveredState};

use crate::{
    analysis::{
        ledger::{Ledger, Position},
        verdict::{Judgement, Witness},
    },
    raft::{leadership::check_stale_appends, logs::Logs},
};

/// Checks that entries with the same index and term have the same contents and the same predecessors.
///
/// By induction, it is enough to compare each entry and the term of the previous entry. An entry is ignored if the node
/// lost it in a crash before fsyncing or acknowledging it.
pub(crate) fn log_matching(ledger: &Ledger<'_>) -> Judgement {
    let mut logs = Logs::default();
    let mut known = Entries::new();
    let mut unsynced = Unsynced::default();
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        unsynced.observe(&event.kind, &mut known);
        let EventKind::Observed { node, observation } = &event.kind else { continue };
        let node = *node;
        if let Observation::Appended { group, index, term, hash } = *observation {
            let before = match index.0 {
                0 | 1 => Some(0),
                index => logs.of(node, group).get(index - 1).map(|entry| entry.term),
            };
            let before = before.map(|term| (term, node, at));
            match known.entry((group, index.0, term.0)) {
                Slot::Vacant(slot) => {
                    slot.insert(KnownEntry { hash, before, node, at, holders: vec![node] });
                }
                Slot::Occupied(mut slot) => {
                    let known = slot.get_mut();
                    if !known.holders.contains(&node) {
                        known.holders.push(node);
                    }
                    checked += 1;
                    let name = || format!("entry {} of {} in term {}", index.0, ledger.group(group), term.0);
                    if known.hash != hash {
                        let explanation = format!(
                            "{} has other contents in the log of {node} (at {}) than in that of {} (at {})",
                            name(),
                            ledger.clock(at),
                            known.node,
                            ledger.clock(known.at)
                        );
                        return Judgement::violated(checked, Witness::new(explanation, vec![known.at, at]));
                    }
                    match (known.before, before) {
                        (Some((expected, other, since)), Some((found, ..))) if expected != found => {
                            let explanation = format!(
                                "{} follows an entry of term {expected} in the log of {other} (at {}), and one of term \
                                 {found} in that of {node} (at {})",
                                name(),
                                ledger.clock(since),
                                ledger.clock(at)
                            );
                            return Judgement::violated(checked, Witness::new(explanation, vec![since, at]));
                        }
                        (None, _) => known.before = before,
                        _ => {}
                    }
                }
            }
        }
        logs.observe(node, observation);
    }
    let appends = check_stale_appends(ledger);
    Judgement::from_witness(checked + appends.checked, appends.violation)
}

/// An entry that has appeared in some node's log.
struct KnownEntry {
    hash: u64,
    /// The term of the previous entry, once known, with the node and position that reported it.
    before: Option<(u64, NodeId, Position)>,
    node: NodeId,
    at: Position,
    /// The nodes that appended this entry.
    holders: Vec<NodeId>,
}

type Entries = BTreeMap<(GroupId, u64, u64), KnownEntry>;

/// Tracks entries that are lost in a kill or power loss before they were fsynced or acknowledged.
#[derive(Default)]
struct Unsynced {
    /// The highest fsynced or acknowledged index of each log.
    durable: BTreeMap<(NodeId, GroupId), u64>,
    /// Nodes that went down and have not finished reporting their recovered state.
    recovering: BTreeSet<NodeId>,
    /// The last index of each log that a restarting node has recovered so far.
    recovered: BTreeMap<(NodeId, GroupId), u64>,
}

impl Unsynced {
    fn observe(&mut self, event: &EventKind, known: &mut Entries) {
        match event {
            EventKind::NodeDown { node, .. } => {
                self.recovering.insert(*node);
            }
            EventKind::Observed { node, observation } => match *observation {
                Observation::Persisted { group, last: index }
                | Observation::AppendAcknowledged { group, index, .. } => {
                    let kept = self.durable.entry((*node, group)).or_default();
                    *kept = (*kept).max(index.0);
                }
                Observation::Recovered(ref state) if self.recovering.contains(node) => {
                    self.recovered.insert((*node, state.group), state.last.max(state.snapshot).0.0);
                }
                // A node reports `Started` after it has reported all recovered groups.
                Observation::Started { .. } if self.recovering.remove(node) => self.discard_lost_entries(*node, known),
                _ => {}
            },
            _ => {}
        }
    }

    fn discard_lost_entries(&mut self, node: NodeId, known: &mut Entries) {
        known.retain(|(group, index, _), entry| {
            let log = (node, *group);
            let [kept, found] = [&self.durable, &self.recovered].map(|last| last.get(&log).copied().unwrap_or(0));
            if *index > kept.max(found) {
                entry.holders.retain(|holder| *holder != node);
                entry.before = entry.before.filter(|(_, reporter, _)| *reporter != node);
            }
            !entry.holders.is_empty()
        });
        self.recovered.retain(|(of, _), _| *of != node);
    }
}

/// The term, commit index and applied index of one group on one node.
#[derive(Default)]
struct Progress {
    term: Option<(u64, Position)>,
    commit: Option<(u64, Position)>,
    applied: Option<(u64, Position)>,
    /// The latest term that the node reported as written to its disk.
    durable_term: Option<(u64, Position)>,
    durable_commit: Option<(u64, Position)>,
}

/// Checks that a running node's term, commit index and applied index never decrease, and that it applies entries
/// without gaps.
///
/// After a restart, the term and commit index must not be below their durable values. Entries may be applied again.
pub(crate) fn monotonic(ledger: &Ledger<'_>) -> Judgement {
    let mut all = Nodes::new();
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        let (node, observation) = match &event.kind {
            EventKind::Observed { node, observation } => (*node, observation),
            EventKind::NodeUp { node } | EventKind::NodeDown { node, .. } => {
                for (_, progress) in all.range_mut((*node, GroupId(0))..=(*node, GroupId(u64::MAX))) {
                    progress.restart();
                }
                continue;
            }
            // A fault destroyed the node's data, so its counters may go backwards.
            EventKind::SyncedDataLost { node } => {
                all.retain(|(of, _), _| of != node);
                continue;
            }
            _ => continue,
        };
        let Some((group, regression)) = step(&mut all, node, observation, at) else { continue };
        checked += 1;
        if let Some(Regression { name, from, since, to }) = regression.filter(|_| !ledger.in_pruned_prefix(at)) {
            let explanation = format!(
                "{node}'s {name} of {} was {from} at {}, and {to} at {}",
                ledger.group(group),
                ledger.clock(since),
                ledger.clock(at)
            );
            let crashes = ledger.crashes.iter().filter(|crash| crash.node == node && crash.at > since && crash.at < at);
            let events = [since, at].into_iter().chain(crashes.map(|crash| crash.at)).collect();
            return Judgement::violated(checked, Witness::new(explanation, events));
        }
    }
    Judgement::holds(checked)
}

type Nodes = BTreeMap<(NodeId, GroupId), Progress>;

struct Regression {
    name: &'static str,
    from: u64,
    since: Position,
    to: u64,
}

impl Progress {
    fn restart(&mut self) {
        self.term = None;
        self.commit = None;
        self.applied = None;
    }
}

/// Sets `counter` to `to`. Returns a regression if it did not increase by at least `step_min`.
fn advance(
    counter: &mut Option<(u64, Position)>,
    name: &'static str,
    to: u64,
    step_min: u64,
    at: Position,
) -> Option<Regression> {
    let regression =
        counter.filter(|(from, _)| to < from + step_min).map(|(from, since)| Regression { name, from, since, to });
    *counter = Some((to, at));
    regression
}

/// Updates a replica's counters from an observation. Returns the group and any regression, or `None` if the observation
/// is not about progress.
fn step<'a>(
    all: &'a mut Nodes,
    node: NodeId,
    observation: &Observation,
    at: Position,
) -> Option<(GroupId, Option<Regression>)> {
    let of = |all: &'a mut Nodes, group| -> &'a mut Progress { all.entry((node, group)).or_default() };
    Some(match *observation {
        Observation::GroupOpened { group, .. } => {
            of(all, group).applied = Some((0, at));
            (group, None)
        }
        Observation::GroupClosed { group } => {
            all.remove(&(node, group));
            return None;
        }
        Observation::EnteredTerm { group, term } => (group, advance(&mut of(all, group).term, "term", term.0, 1, at)),
        Observation::BecameLeader { group, term } => (group, advance(&mut of(all, group).term, "term", term.0, 0, at)),
        Observation::Committed { group, index, .. } => {
            (group, advance(&mut of(all, group).commit, "commit index", index.0, 1, at))
        }
        Observation::HardStatePersisted { group, term, commit } => {
            let progress = of(all, group);
            let term = advance(&mut progress.durable_term, "durable term", term.0, 0, at);
            let commit = advance(&mut progress.durable_commit, "durable commit index", commit.0, 0, at);
            (group, term.or(commit))
        }
        Observation::Recovered(ref state) => {
            let RecoveredState { group, term, commit, .. } = **state;
            let progress = of(all, group);
            let found_term = advance(&mut progress.durable_term, "durable term", term.0, 0, at);
            let found_commit = advance(&mut progress.durable_commit, "durable commit index", commit.0, 0, at);
            progress.term = Some((term.0, at));
            progress.commit = Some((commit.0, at));
            progress.applied = None;
            (group, found_term.or(found_commit))
        }
        Observation::SnapshotInstalled { group, index, .. } => {
            (group, advance(&mut of(all, group).applied, "applied index", index.0, 0, at))
        }
        Observation::Applied { group, index, .. } => {
            let applied = &mut of(all, group).applied;
            let gap = applied.filter(|(from, _)| *from + 1 != index.0);
            *applied = Some((index.0, at));
            (group, gap.map(|(from, since)| Regression { name: "applied index", from, since, to: index.0 }))
        }
        _ => return None,
    })
}
