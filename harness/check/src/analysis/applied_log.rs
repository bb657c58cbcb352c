//! The effects of each queue's log entries, in log order. All replicas report the same effects for an entry, so only
//! the first report is used.
//!
//! A replica reports the effects of an entry immediately before its `Applied` event. If it crashes in between, the
//! partial report is dropped. Another replica, or this replica after a restart, reports the entry again.

use std::collections::BTreeMap;

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    analysis::ledger::{Ledger, Position},
    raft::logs::Entry,
};

/// One effect of applying a log entry, such as an enqueue or an assignment.
pub struct LogEffect<'h> {
    /// The position at which the effect was first reported.
    pub at: Position,
    /// The replica that first reported the effect.
    pub(crate) node: NodeId,
    pub observation: &'h Observation,
}

/// The applied log entries of one queue, with their effects.
#[derive(Default)]
pub struct QueueLog<'h> {
    /// The effects in log order. The effects of each entry end with [`Observation::Applied`].
    pub effects: Vec<LogEffect<'h>>,
    /// Whether the log is known from entry 1, rather than from a snapshot.
    pub from_start: bool,
    /// The reason why the rest of the log could not be reconstructed, if any.
    pub(crate) incomplete: Option<String>,
    /// The applied entries with their indexes, in ascending order.
    entries: Vec<(u64, Entry)>,
}

/// The applied logs of all queues, and the deliveries that nodes sent to clients.
#[derive(Default)]
pub struct AppliedLog<'h> {
    pub queues: BTreeMap<GroupId, QueueLog<'h>>,
    /// [`Observation::Delivered`], in the order of sending.
    pub(crate) deliveries: Vec<LogEffect<'h>>,
}

impl<'h> AppliedLog<'h> {
    pub(crate) fn new(ledger: &Ledger<'h>) -> Self {
        let mut log = Self::default();
        let mut open: BTreeMap<(NodeId, GroupId), Vec<LogEffect<'h>>> = BTreeMap::new();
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
                Observation::Delivered { .. } => log.deliveries.push(LogEffect { at, node, observation: what }),
                Observation::Applied { group, index, term, hash, .. } if group != GroupId::META => {
                    let mut effects = open.remove(&(node, group)).unwrap_or_default();
                    effects.push(LogEffect { at, node, observation: what });
                    let entry = Entry { term: term.0, hash };
                    log.queues.entry(group).or_default().apply(index.0, entry, effects, ledger.in_pruned_prefix(at));
                }
                Observation::SnapshotInstalled { group, .. } | Observation::GroupClosed { group } => {
                    open.remove(&(node, group));
                }
                _ => {
                    if let Some(group) = group_of_effect(what) {
                        open.entry((node, group)).or_default().push(LogEffect { at, node, observation: what });
                    }
                }
            }
        }
        log
    }

    /// Returns the reason why some queue's log could not be fully reconstructed, if any.
    pub(crate) fn incomplete(&self, ledger: &Ledger<'_>) -> Option<String> {
        self.queues.iter().find_map(|(group, queue)| {
            let reason = queue.incomplete.as_ref()?;
            Some(format!("{}: {reason}", ledger.group(*group)))
        })
    }
}

impl<'h> QueueLog<'h> {
    /// Records an applied entry. If `allow_gap` is set, earlier entries may have been pruned and a skipped index is not
    /// an error.
    fn apply(&mut self, index: u64, entry: Entry, effects: Vec<LogEffect<'h>>, allow_gap: bool) {
        if self.incomplete.is_some() {
            return;
        }
        self.from_start |= self.entries.is_empty() && index == 1;
        let next = self.entries.last().map_or(index, |(last, _)| last + 1);
        let is_allowed_gap = allow_gap && index > next;
        if index == next || is_allowed_gap {
            self.entries.push((index, entry));
            self.effects.extend(effects);
        } else if index > next {
            self.incomplete = Some(format!("no replica reported the effects of entries {next} to {}", index - 1));
        } else if self.entry(index).is_some_and(|known| known != entry) {
            self.incomplete = Some(format!("replicas applied different entries at {index}"));
        }
    }

    fn entry(&self, index: u64) -> Option<Entry> {
        let place = self.entries.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        Some(self.entries[place].1)
    }
}

/// Returns the queue's group if the observation is an effect of a log entry.
pub(crate) fn group_of_effect(observation: &Observation) -> Option<GroupId> {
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
