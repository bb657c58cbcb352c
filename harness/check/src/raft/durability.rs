//! `durability`: after a kill or a power loss, a node recovers all state that it had acknowledged.
//!
//! Acknowledged state consists of votes sent, entries acknowledged to the leader, and entries that the node reported as
//! durable (a leader counts its own log towards the majority). Other state may be lost. The requirement ends when a
//! leader overwrites the entries, or when the queue is deleted and the other members close the group too. If only one
//! member closes a group that stays active, it has lost that state even without a restart. [`probation`] checks
//! a node that lost its disk.

use std::collections::BTreeMap;

use ferret_events::EventKind;
use warren_platform::{GroupId, LogIndex, NodeId, Observation, RecoveredState, Term};

use crate::{
    analysis::{
        ledger::{Ledger, Position},
        verdict::{Judgement, Witness, describe_exit},
    },
    raft::{logs::Logs, probation, unsynced::UnsyncedAppends},
};

/// The state that one node has acknowledged for one group and must recover after a restart. The vote, log and term each
/// include the history position of their acknowledgement.
#[derive(Default)]
struct AckedState {
    vote: Option<(Term, NodeId, Position)>,
    /// The highest log index that the node acknowledged or reported as durable.
    log: Option<(u64, Position)>,
    /// The latest term in which the node acknowledged an append.
    term: Option<(Term, Position)>,
    unsynced: UnsyncedAppends,
    /// Whether the process has exited and the next process has not yet reported its recovered state.
    restarted: bool,
}

/// The Raft state that a node recovered from its disk.
struct DiskState {
    term: Term,
    vote: Option<NodeId>,
    last: (LogIndex, Term),
}

pub(crate) fn durability(ledger: &Ledger<'_>) -> Judgement {
    let mut logs = Logs::default();
    let mut acked: BTreeMap<(NodeId, GroupId), AckedState> = BTreeMap::new();
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        let (node, observation) = match &event.kind {
            EventKind::NodeDown { node, .. } => {
                for (_, acked) in acked.range_mut((*node, GroupId(0))..=(*node, GroupId(u64::MAX))) {
                    acked.restarted = true;
                    acked.unsynced = UnsyncedAppends::default();
                }
                continue;
            }
            // A node is not required to recover data that a fault destroyed.
            EventKind::SyncedDataLost { node } => {
                acked.retain(|(of, _), _| of != node);
                continue;
            }
            EventKind::Observed { node, observation } => (*node, observation),
            _ => continue,
        };
        let witness = match *observation {
            Observation::Recovered(ref state) => {
                let RecoveredState { group, term, vote, snapshot, last, .. } = **state;
                let last = last.max(snapshot);
                let replica = acked.entry((node, group)).or_default();
                checked += replica.count();
                let mut term_at = |index| logs.of(node, group).get(index).map(|entry| entry.term);
                let mut acked_term = replica.log.and_then(|(index, _)| term_at(index));
                // A snapshot from the leader may have reached the disk even though the process exited before reporting
                // it.
                if term_at(snapshot.0.0).is_some_and(|own| own != snapshot.1.0) && last == snapshot {
                    replica.release_after(snapshot.0.0);
                    acked_term = None;
                }
                let broken = replica.find_missing(&DiskState { term, vote, last }, acked_term);
                replica.restarted = false;
                if let Some((index, _)) = &mut replica.log {
                    *index = (*index).min(last.0.0);
                }
                broken.map(|(what, acked_at)| lost_state_witness(ledger, node, group, &what, acked_at, at))
            }
            Observation::GroupClosed { group } => {
                let replica = acked.remove(&(node, group)).unwrap_or_default();
                let kept = ledger.closes_only_removed()
                    || ledger.is_deleted(group)
                    || !ledger.is_member(node, group)
                    || !is_active_after(ledger, group, at);
                if kept {
                    None
                } else {
                    checked += replica.count();
                    replica.any_position().map(|acked_at| closed_group_witness(ledger, node, group, acked_at, at))
                }
            }
            Observation::VoteGranted { group, .. }
            | Observation::AppendAcknowledged { group, .. }
            | Observation::BecameLeader { group, .. }
            | Observation::Persisted { group, .. }
            | Observation::Appended { group, .. } => {
                let replica = acked.entry((node, group)).or_default();
                let forgotten = replica.restarted.then(|| replica.any_position()).flatten();
                // The node is active in the group again, so later acknowledgements belong to the current process.
                replica.restarted = false;
                forgotten
                    .map(|acked_at| lost_state_witness(ledger, node, group, "everything about the group", acked_at, at))
            }
            _ => None,
        };
        if let Some(witness) = witness.filter(|_| !ledger.in_pruned_prefix(at)) {
            return Judgement::violated(checked, witness);
        }
        if let Some(group) = affected_group(observation) {
            let before = logs.of(node, group);
            let replaces = match *observation {
                Observation::Appended { index, .. } => index.0 <= before.last(),
                Observation::SnapshotInstalled { index, term, .. } => !before.contains(index.0, term.0),
                _ => false,
            };
            logs.observe(node, observation);
            let last = logs.of(node, group).last();
            acked.entry((node, group)).or_default().observe(observation, replaces, last, at);
        } else {
            logs.observe(node, observation);
        }
    }
    Judgement::from_witness(checked, probation::find_early_end(ledger))
}

/// Returns whether the group commits an entry or elects a leader after `at`.
fn is_active_after(ledger: &Ledger<'_>, group: GroupId, at: Position) -> bool {
    let is_progress = |observation: &Observation| match *observation {
        Observation::Committed { group: of, .. } | Observation::BecameLeader { group: of, .. } => of == group,
        _ => false,
    };
    ledger.observations().any(|(later, _, observation)| later > at && is_progress(observation))
}

fn affected_group(observation: &Observation) -> Option<GroupId> {
    match *observation {
        Observation::VoteGranted { group, .. }
        | Observation::AppendAcknowledged { group, .. }
        | Observation::Persisted { group, .. }
        | Observation::Appended { group, .. }
        | Observation::SnapshotInstalled { group, .. } => Some(group),
        _ => None,
    }
}

impl AckedState {
    /// Updates the acknowledged state from an observation. `replaces` is true if an append or snapshot overwrote
    /// existing entries. `last` is the last index of the log afterwards.
    fn observe(&mut self, observation: &Observation, replaces: bool, last: u64, at: Position) {
        match *observation {
            Observation::VoteGranted { term, candidate, .. } => self.vote = Some((term, candidate, at)),
            Observation::AppendAcknowledged { term, index, .. } => {
                self.require_up_to(index.0.min(last), at);
                if self.term.is_none_or(|(known, _)| known < term) {
                    self.term = Some((term, at));
                }
            }
            Observation::Persisted { last: durable, .. } => {
                self.unsynced.persist(durable.0);
                self.require_up_to(durable.0.min(last), at);
            }
            Observation::Appended { index, .. } => {
                self.unsynced.append(index.0, replaces);
                self.release_after(index.0.saturating_sub(1));
            }
            // A node also reports its local snapshot at each start. That snapshot overwrites no entries.
            Observation::SnapshotInstalled { index, .. } if replaces && !self.restarted => self.release_after(index.0),
            _ => {}
        }
    }

    /// Records that the log must survive up to `index`.
    ///
    /// The index is capped below any pending overwrite, because the old entries are no longer in the log and the new
    /// entries are not yet durable.
    fn require_up_to(&mut self, index: u64, at: Position) {
        let index = self.unsynced.overwritten_from().map_or(index, |from| index.min(from.saturating_sub(1)));
        if index > 0 && self.log.is_none_or(|(known, _)| known < index) {
            self.log = Some((index, at));
        }
    }

    fn release_after(&mut self, beyond: u64) {
        if let Some((index, _)) = &mut self.log {
            *index = (*index).min(beyond);
        }
    }

    fn count(&self) -> u64 {
        u64::from(self.vote.is_some()) + u64::from(self.log.is_some()) + u64::from(self.term.is_some())
    }

    /// Returns the position of any one acknowledgement, for use in a witness.
    fn any_position(&self) -> Option<Position> {
        let vote = self.vote.map(|(.., at)| at);
        vote.or(self.log.filter(|(index, _)| *index > 0).map(|(_, at)| at)).or(self.term.map(|(_, at)| at))
    }

    /// Returns a description of acknowledged state that is missing from `found`, and the position of the
    /// acknowledgement. `acked_term` is the term of the last acknowledged entry.
    fn find_missing(&self, found: &DiskState, acked_term: Option<u64>) -> Option<(String, Position)> {
        if let Some((term, candidate, at)) = self.vote {
            let kept = found.term > term || (found.term == term && found.vote == Some(candidate));
            if !kept {
                return Some((format!("its vote for {candidate} in term {}", term.0), at));
            }
        }
        if let Some((term, at)) = self.term.filter(|(term, _)| found.term < *term) {
            return Some((format!("that it had reached term {}", term.0), at));
        }
        let (index, at) = self.log?;
        if found.last.0.0 < index {
            return Some((format!("its log beyond {} (acknowledged up to {index})", found.last.0.0), at));
        }
        // The recovered log is longer but ends in an older term, so in an election it is less up to date than the
        // acknowledged log.
        if found.last.0.0 > index && acked_term.is_some_and(|term| found.last.1.0 < term) {
            let last = found.last.0.0;
            let term = found.last.1.0;
            return Some((format!("that entry {index} had replaced those of term {term}, which go up to {last}"), at));
        }
        let replaced = found.last.0.0 == index && acked_term.is_some_and(|term| term != found.last.1.0);
        replaced.then(|| (format!("entry {index} of its log, which now has term {}", found.last.1.0), at))
    }
}

fn closed_group_witness(
    ledger: &Ledger<'_>,
    node: NodeId,
    group: GroupId,
    acked_at: Position,
    closed: Position,
) -> Witness {
    let explanation = format!(
        "{node} acknowledged or voted in {} at {}, and forgot the group at {}, which no other member has closed",
        ledger.group(group),
        ledger.clock(acked_at),
        ledger.clock(closed)
    );
    Witness::new(explanation, vec![acked_at, closed])
}

fn lost_state_witness(
    ledger: &Ledger<'_>,
    node: NodeId,
    group: GroupId,
    what: &str,
    acked_at: Position,
    recovered: Position,
) -> Witness {
    let mut events = vec![acked_at, recovered];
    let crash = ledger.crashes.iter().rfind(|crash| crash.node == node && crash.at > acked_at && crash.at < recovered);
    let how = crash.map_or("restarted".to_owned(), |crash| {
        events.push(crash.at);
        format!("{} at {}", describe_exit(crash.how), ledger.clock(crash.at))
    });
    let explanation = format!(
        "{node} acknowledged or voted in {} at {}, {how}, and came back at {} having forgotten {what}",
        ledger.group(group),
        ledger.clock(acked_at),
        ledger.clock(recovered)
    );
    Witness::new(explanation, events)
}
