//! Tracks one log entry on each node: when it was appended, fsynced, acknowledged, committed and applied, and whether
//! it survived a restart.

use std::{cmp::Ordering, collections::BTreeMap};

use ferret_check::verdict::describe_exit;
use ferret_events::{EventKind, Nanos};
use warren_platform::{NodeId, Observation};

use crate::explain::{life::Entry, narrator::Narrator};

/// The progress of one entry of a queue's log on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    pub node: NodeId,
    /// Whether this node was the queue's leader when the entry was appended.
    pub led: bool,
    pub appended: Option<Nanos>,
    /// When the node reported the entry as durable. The disk may still have lost it.
    pub durable: Option<Nanos>,
    /// When the node acknowledged the entry to the leader.
    pub promised: Option<Nanos>,
    pub committed: Option<Nanos>,
    pub applied: Option<Nanos>,
    /// Later events that affected the node or its copy of the entry, such as crashes and log truncations.
    pub fates: Vec<(Nanos, String)>,
    /// The `fates` that show the node without the entry.
    pub(crate) absences: Vec<(Nanos, String)>,
    /// The first of the `fates` that removed the entry from the node.
    pub(crate) removal: Option<(Nanos, String)>,
    /// Whether the node's snapshot includes the entry.
    covered: bool,
    /// Whether the entry is gone from the node's log. If so, later fsyncs, acknowledgements and applies at its index
    /// refer to a different entry.
    lost: bool,
}

impl Narrator<'_> {
    /// Returns the progress of `entry` on each node, starting at time `since`.
    pub(super) fn replicas(&self, entry: Entry, since: Nanos) -> Vec<Replica> {
        let ledger = &self.ledger;
        let new = |node: &NodeId| (*node, Replica::new(*node));
        let mut replicas: BTreeMap<NodeId, Replica> = ledger.history.nodes.iter().map(new).collect();
        let mut leader = None;
        let applied = self.entries(entry.group).into_iter().find(|one| one.index == entry.index);
        let mut slot = LogSlot { entry, contents: None, replaced: applied.is_some_and(|one| one.term != entry.term) };
        for event in &ledger.history.events {
            let at = event.at;
            match &event.kind {
                EventKind::NodeDown { node, how } => {
                    let Some(replica) = replicas.get_mut(node).filter(|replica| replica.appended.is_some()) else {
                        continue;
                    };
                    replica.fates.push((at, describe_exit(*how).to_owned()));
                }
                EventKind::SyncedDataLost { node } => {
                    if let Some(replica) = replicas.get_mut(node) {
                        replica.fates.push((at, "lost fsynced data".to_owned()));
                    }
                }
                EventKind::Observed { node, observation } => {
                    // Events before `since` refer to a different entry at the same index.
                    if at < since && !matches!(observation, Observation::Appended { .. }) {
                        continue;
                    }
                    let Some(replica) = replicas.get_mut(node) else { continue };
                    let had_entry = replica.has_entry();
                    replica.observe(at, &mut slot, observation);
                    if had_entry && !replica.has_entry() && replica.removal.is_none() {
                        replica.removal = replica.fates.last().cloned();
                    }
                    // The leader that created the entry is the first node to append it.
                    if replica.appended == Some(at) {
                        leader.get_or_insert(*node);
                    }
                }
                _ => {}
            }
        }
        for replica in replicas.values_mut() {
            replica.led = Some(replica.node) == leader;
            // A leader does not acknowledge its own entries. Any acknowledgement from this node went to a later leader.
            if replica.led {
                replica.promised = None;
            }
        }
        replicas.into_values().collect()
    }
}

/// The log position of the tracked entry.
struct LogSlot {
    entry: Entry,
    /// The entry's hash, once a node has appended it. Used to detect that a different entry has replaced it.
    contents: Option<u64>,
    /// Whether the entry applied at this index has a different term than the tracked entry.
    replaced: bool,
}

impl Replica {
    fn new(node: NodeId) -> Self {
        Self {
            node,
            led: false,
            appended: None,
            durable: None,
            promised: None,
            committed: None,
            applied: None,
            fates: Vec::new(),
            absences: Vec::new(),
            removal: None,
            covered: false,
            lost: false,
        }
    }

    fn observe(&mut self, at: Nanos, slot: &mut LogSlot, observation: &Observation) {
        let entry = slot.entry;
        let covers = |group, index| group == entry.group && index >= entry.index;
        match *observation {
            Observation::Appended { group, index, term, hash } if group == entry.group && index == entry.index => {
                if term == entry.term {
                    slot.contents.get_or_insert(hash);
                }
                self.lost = term != entry.term || slot.contents != Some(hash);
                if slot.contents.is_none() {
                    // Ignore entries that occupied this index before the tracked entry.
                    return;
                }
                if self.appended.is_none() && !self.lost {
                    self.appended = Some(at);
                } else if self.lost {
                    self.record(at, format!("put another entry in its place, of term {}", term.0), self.lost);
                } else {
                    self.fates.push((at, "appended it again".to_owned()));
                }
            }
            Observation::Appended { group, index, term, .. }
                if group == entry.group && index < entry.index && self.has_entry() =>
            {
                self.lost = true;
                self.fates.push((at, format!("truncated its log at {} for the leader of term {}", index.0, term.0)));
            }
            Observation::Persisted { group, last } if covers(group, last) && self.has_entry() => {
                self.durable.get_or_insert(at);
            }
            Observation::AppendAcknowledged { group, index, .. } if covers(group, index) && self.has_entry() => {
                self.promised.get_or_insert(at);
            }
            Observation::Committed { group, index, .. } if covers(group, index) && !self.lost => {
                self.committed.get_or_insert(at);
            }
            Observation::Applied { group, index, term, .. }
                if (group, index, term) == (entry.group, entry.index, entry.term) && !self.lost =>
            {
                self.applied.get_or_insert(at);
            }
            Observation::SnapshotInstalled { group, index, .. } if covers(group, index) => {
                let before = (self.lost, self.covered);
                self.lost = slot.replaced;
                self.covered = !slot.replaced;
                // Record a snapshot only if it changes the entry's status on this node.
                if before != (self.lost, self.covered) {
                    let what = if slot.replaced { "has another entry in its place" } else { "covers it" };
                    self.record(at, format!("installed a snapshot that {what} (up to {})", index.0), self.lost);
                }
            }
            Observation::Recovered(ref state) if state.group == entry.group && self.has_held_entry() => {
                let last = state.last.0.max(state.snapshot.0);
                self.lost = match last.cmp(&entry.index) {
                    Ordering::Less => true,
                    Ordering::Equal if state.last.0 == last => state.last.1 != entry.term,
                    Ordering::Equal | Ordering::Greater => self.lost,
                };
                self.covered &= state.snapshot.0 >= entry.index;
                let fate = if self.lost { "came back without it" } else { "came back with it" };
                self.record(at, format!("{fate}: its log ends at {}", last.0), self.lost);
            }
            Observation::BecameLeader { group, term } if group == entry.group && self.can_record_more() => {
                let lacks = slot.contents.is_some() && !self.has_entry() && !self.covered;
                let fate = if lacks { "was elected leader without it" } else { "was elected leader" };
                self.record(at, format!("{fate}, term {}", term.0), lacks);
            }
            _ => {}
        }
    }

    fn record(&mut self, at: Nanos, fate: String, is_absent: bool) {
        if is_absent {
            self.absences.push((at, fate.clone()));
        }
        self.fates.push((at, fate));
    }

    fn has_entry(&self) -> bool {
        self.appended.is_some() && !self.lost
    }

    /// Returns whether the entry has been in the log or in a snapshot at some time.
    fn has_held_entry(&self) -> bool {
        self.appended.is_some() || self.covered
    }

    /// Returns whether few enough events are recorded to add another. Later events are unlikely to be relevant to the
    /// entry.
    fn can_record_more(&self) -> bool {
        self.fates.len() < 6
    }
}
