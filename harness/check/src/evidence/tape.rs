//! What happened to each queue, in the order of its log and each fact once: replicas tell the same of the same entry,
//! so the first that applied an entry is believed.
//!
//! A replica tells what an entry did right before it tells that it applied it. What a crash cuts off in between is
//! dropped; another replica, or the same one after its restart, tells it again.

use std::collections::BTreeMap;

use ferret_history::EventKind;
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    evidence::ledger::{Ledger, Position},
    raft::logs::Entry,
};

/// One thing that an entry did.
pub struct Fact<'h> {
    /// When the first replica told it.
    pub at: Position,
    /// That replica.
    pub(crate) node: NodeId,
    pub what: &'h Observation,
}

/// What is known of one queue.
#[derive(Default)]
pub struct QueueTape<'h> {
    /// In log order; [`Observation::Applied`] ends each entry.
    pub facts: Vec<Fact<'h>>,
    /// It begins with the queue: nothing is known only from a snapshot.
    pub whole: bool,
    /// Why it ends early.
    pub(crate) broken: Option<String>,
    /// By index, in order.
    entries: Vec<(u64, Entry)>,
}

/// All queues, and what nodes sent to clients.
#[derive(Default)]
pub struct Tape<'h> {
    pub queues: BTreeMap<GroupId, QueueTape<'h>>,
    /// [`Observation::Delivered`], in the order of sending.
    pub(crate) deliveries: Vec<Fact<'h>>,
}

impl<'h> Tape<'h> {
    pub(crate) fn new(ledger: &Ledger<'h>) -> Self {
        let mut tape = Self::default();
        let mut open: BTreeMap<(NodeId, GroupId), Vec<Fact<'h>>> = BTreeMap::new();
        for (at, event) in ledger.history.events.iter().enumerate() {
            let (node, what) = match &event.kind {
                EventKind::Observed { node, observation } => (*node, observation),
                EventKind::NodeUp { node } | EventKind::NodeDown { node, .. } => {
                    open.retain(|(of, _), _| of != node);
                    continue;
                }
                _ => continue,
            };
            match *what {
                Observation::Delivered { .. } => tape.deliveries.push(Fact { at, node, what }),
                Observation::Applied { group, index, term, hash, .. } if group != GroupId::META => {
                    let mut facts = open.remove(&(node, group)).unwrap_or_default();
                    facts.push(Fact { at, node, what });
                    let entry = Entry { term: term.0, hash };
                    tape.queues.entry(group).or_default().apply(index.0, entry, facts, ledger.among_gaps(at));
                }
                Observation::SnapshotInstalled { group, .. } | Observation::GroupClosed { group } => {
                    open.remove(&(node, group));
                }
                _ => {
                    if let Some(group) = group_of_fact(what) {
                        open.entry((node, group)).or_default().push(Fact { at, node, what });
                    }
                }
            }
        }
        tape
    }

    /// Why some queue cannot be judged to its end, if so.
    pub(crate) fn broken(&self, ledger: &Ledger<'_>) -> Option<String> {
        self.queues.iter().find_map(|(group, queue)| {
            let reason = queue.broken.as_ref()?;
            Some(format!("{}: {reason}", ledger.group(*group)))
        })
    }
}

impl<'h> QueueTape<'h> {
    /// `among_gaps`: entries before this one may have been forgotten.
    fn apply(&mut self, index: u64, entry: Entry, facts: Vec<Fact<'h>>, among_gaps: bool) {
        if self.broken.is_some() {
            return;
        }
        self.whole |= self.entries.is_empty() && index == 1;
        let next = self.entries.last().map_or(index, |(last, _)| last + 1);
        if index == next || index > next && among_gaps {
            self.entries.push((index, entry));
            self.facts.extend(facts);
        } else if index > next {
            self.broken = Some(format!("no replica reported what entries {next} to {} did", index - 1));
        } else if self.entry(index).is_some_and(|known| known != entry) {
            self.broken = Some(format!("replicas applied different entries at {index}"));
        }
    }

    fn entry(&self, index: u64) -> Option<Entry> {
        let place = self.entries.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        Some(self.entries[place].1)
    }
}

/// The queue, if the observation says what an entry did there.
pub(crate) fn group_of_fact(observation: &Observation) -> Option<GroupId> {
    match *observation {
        Observation::Enqueued { group, .. }
        | Observation::ConsumerAttached { group, .. }
        | Observation::ConsumerDetached { group, .. }
        | Observation::Revoked { group, .. }
        | Observation::QueueEnded { group }
        | Observation::Assigned { group, .. }
        | Observation::Requeued { group, .. }
        | Observation::Unseen { group, .. }
        | Observation::ConsumerLimited { group, .. }
        | Observation::GivenUp { group, .. }
        | Observation::Ranked { group, .. }
        | Observation::Settled { group, .. } => Some(group),
        _ => None,
    }
}
