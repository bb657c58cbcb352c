//! Describes what the replicas of one Raft group did before a violation, for the page of a failed run.
//!
//! `focus` chooses the group, the period and the entry. `group` follows the state of each replica. This module keeps
//! the events that matter: elections, restarts, overwritten entries, and each stage of the chosen entry on each node.
//! Messages are inferred from the observations: a follower that appends has got the entries from its term's leader.

mod focus;
mod group;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ferret_check::verdict::{describe_exit, seconds};
use ferret_events::{Event, EventKind, History, Nanos, PublishOutcome};
use ferret_record::{
    RunResult, Verdict,
    replica_story::{ReplicaEvent, ReplicaRole, ReplicaStory},
};
use warren_platform::{NodeId, Observation};

use self::{focus::Focus, group::Group};

/// A longer story keeps its first and its last events.
const EVENTS_MAX: usize = 40;

/// Returns `None` unless a violation concerns a Raft group. `replica_events` are those that `history` lacks.
pub fn replica_story(record: &RunResult, history: &History, replica_events: &[Event]) -> Option<ReplicaStory> {
    // A pruned history lacks most appends.
    if record.verdict() != Verdict::Violated || history.forgotten.events > 0 {
        return None;
    }

    let mut events: Vec<&Event> = replica_events.iter().chain(&history.events).collect();
    events.sort_by_key(|event| event.at);
    let focus = Focus::of(record, history, &events)?;
    tell(&focus, history, &events)
}

fn tell(focus: &Focus, history: &History, events: &[&Event]) -> Option<ReplicaStory> {
    let mut teller = Teller {
        focus,
        history,
        group: Group::new(&history.nodes),
        stages: BTreeSet::new(),
        story: ReplicaStory {
            group: focus.name.clone(),
            index: focus.entry.map(|entry| entry.index),
            nodes: history.nodes.iter().map(NodeId::to_string).collect(),
            ..ReplicaStory::default()
        },
        key_event: None,
        is_committed: false,
        losses: BTreeMap::new(),
    };
    events.iter().for_each(|event| teller.follow(event));
    teller.finish()
}

/// The progress of the chosen entry on one node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Synced,
    Acknowledged,
    Committed,
}

struct Teller<'a> {
    focus: &'a Focus,
    history: &'a History,
    group: Group,
    /// The stages that each node has reached with the entry that it has at the chosen index, and that entry's term.
    stages: BTreeSet<(NodeId, u64, Stage)>,
    story: ReplicaStory,
    key_event: Option<usize>,
    is_committed: bool,
    /// When and how each node first lost the chosen entry.
    losses: BTreeMap<NodeId, (Nanos, &'static str)>,
}

/// An event of the story, without the states.
struct Told {
    node: Option<NodeId>,
    message: Option<[NodeId; 2]>,
    what: String,
}

impl Told {
    fn local(node: NodeId, what: String) -> Self {
        Self { node: Some(node), message: None, what }
    }

    /// `peers` are the sender and the receiver, if both are known.
    fn with_message(node: NodeId, peers: [Option<NodeId>; 2], what: String) -> Self {
        let [from, to] = peers;
        Self { node: Some(node), message: from.zip(to).filter(|(from, to)| from != to).map(Into::into), what }
    }
}

impl Teller<'_> {
    fn follow(&mut self, event: &Event) {
        let describe_fault = |fault: &u32| self.history.faults.get(*fault as usize).map_or("a fault", String::as_str);
        let told = match &event.kind {
            EventKind::FaultBegan { fault } => {
                Some(Told { node: None, message: None, what: format!("Began: {}", describe_fault(fault)) })
            }
            EventKind::FaultEnded { fault } => {
                Some(Told { node: None, message: None, what: format!("Ended: {}", describe_fault(fault)) })
            }
            EventKind::NodeDown { node, how } => {
                self.group.end_node(*node);
                Some(Told::local(*node, format!("{node} {}", describe_exit(*how))))
            }
            EventKind::PublishOutcome { message, outcome: PublishOutcome::Confirmed, .. } => {
                let confirm = self.focus.confirm.as_ref().filter(|it| it.message == *message && it.at == event.at);
                confirm.map(|confirm| self.confirm(confirm))
            }
            EventKind::Observed { node, observation } if group::of(observation) == Some(self.focus.group) => {
                self.observe(event.at, *node, observation)
            }
            _ => None,
        };

        // The loss of the entry can come after the violation.
        let is_loss = self.losses.values().any(|(at, _)| *at == event.at);
        let Some(told) = told.filter(|_| is_loss || (self.focus.from..=self.focus.to).contains(&event.at)) else {
            return;
        };
        let position = |node: NodeId| self.history.nodes.iter().position(|it| *it == node);
        self.story.events.push(ReplicaEvent {
            at_ns: event.at.0,
            node: told.node.and_then(position),
            message: told.message.and_then(|[from, to]| Some([position(from)?, position(to)?])),
            what: told.what,
            replicas: self.history.nodes.iter().map(|node| self.group.replica(*node).clone()).collect(),
        });
    }

    fn confirm(&mut self, confirm: &focus::Confirm) -> Told {
        let focus::Confirm { node, name, at, .. } = confirm;
        if let Some(holders) = self.describe_minority() {
            self.story.summary.push(format!("{node} confirmed {name} at {}, {holders}.", seconds(at.0)));
            self.key_event = Some(self.story.events.len());
        }
        Told::local(*node, format!("{node} confirmed {name} to its publisher"))
    }

    /// Returns a clause about the nodes that have the chosen entry, unless a majority of the voters has synced it.
    fn describe_minority(&self) -> Option<String> {
        let entry = self.focus.entry?;
        let voters = self.group.voters();
        let holders: Vec<NodeId> = self.history.nodes.iter().copied().filter(|node| self.has_entry(*node)).collect();
        let is_synced = |node: &NodeId| self.stages.contains(&(*node, entry.term, Stage::Synced));
        let synced: Vec<NodeId> = voters.iter().copied().filter(is_synced).collect();
        if synced.len() * 2 > voters.len() {
            return None;
        }

        let names = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(" and ");
        let entry = format!("entry {} of term {}", entry.index, entry.term);
        Some(match (&holders[..], &synced[..]) {
            ([], _) => format!("when no node had its {entry}"),
            _ if holders.len() * 2 <= voters.len() => format!("when only {} had its {entry}", names(&holders)),
            (_, []) => format!("when no node had synced its {entry}"),
            _ => format!("when only {} had synced its {entry}", names(&synced)),
        })
    }

    fn has_entry(&self, node: NodeId) -> bool {
        self.focus.entry.is_some_and(|entry| self.group.replica(node).term_at(entry.index) == Some(entry.term))
    }

    fn observe(&mut self, at: Nanos, node: NodeId, observation: &Observation) -> Option<Told> {
        let before = self.group.replica(node).clone();
        let had_entry = self.has_entry(node);
        self.group.observe(node, observation);

        let replica = self.group.replica(node);
        let leader = self.group.leader_of(replica.term);
        let is_compacted = self.focus.entry.is_some_and(|entry| entry.index <= replica.snapshot);
        if had_entry && !self.has_entry(node) && !is_compacted {
            let how = if matches!(observation, Observation::Recovered(_)) { "restarted without" } else { "overwrote" };
            self.losses.entry(node).or_insert((at, how));
        }

        match *observation {
            Observation::Appended { index, term, .. } => {
                let entry = format!("entry {} of term {}", index.0, term.0);
                let what = if index.0 <= before.last() {
                    format!("{node} overwrote its entries {} to {} with {entry}", index.0, before.last())
                } else if self.story.index == Some(index.0) {
                    format!("{node} appended {entry}")
                } else {
                    return None;
                };
                Some(Told::with_message(node, [leader, Some(node)], what))
            }
            Observation::Persisted { last, .. } => {
                let entry = self.reach(node, Stage::Synced, last.0)?;
                Some(Told::local(node, format!("{node} reported {entry} as synced")))
            }
            Observation::AppendAcknowledged { term, index, .. } => {
                let entry = self.reach(node, Stage::Acknowledged, index.0)?;
                let leader = self.group.leader_of(term.0);
                Some(Told::with_message(node, [Some(node), leader], format!("{node} acknowledged {entry}")))
            }
            Observation::Committed { index, .. } => {
                let entry = self.reach(node, Stage::Committed, index.0)?;
                self.note_commit(at, node);
                Some(Told::local(node, format!("{node} counted {entry} as committed")))
            }
            Observation::VoteGranted { term, candidate, .. } if candidate != node => {
                let what = format!("{node} voted for {candidate} in term {}", term.0);
                Some(Told::with_message(node, [Some(node), Some(candidate)], what))
            }
            Observation::BecameLeader { term, .. } => {
                Some(Told::local(node, format!("{node} became the leader of term {}", term.0)))
            }
            Observation::SteppedDown { term, .. } => {
                Some(Told::local(node, format!("{node} stepped down as the leader of term {}", term.0)))
            }
            Observation::SnapshotInstalled { index, .. } => {
                let what = format!("{node} installed a snapshot up to entry {}", index.0);
                Some(Told::with_message(node, [leader, Some(node)], what))
            }
            Observation::Recovered(ref state) if before.role != ReplicaRole::Absent => {
                let vote = state.vote.map_or("no vote".to_owned(), |vote| format!("a vote for {vote}"));
                let what = format!(
                    "{node} recovered term {}, {vote}, and its log up to entry {}",
                    state.term.0,
                    replica.last()
                );
                Some(Told::local(node, what))
            }
            Observation::ChangeBegan { index, .. } => {
                Some(Told::local(node, format!("{node} began a change of members with entry {}", index.0)))
            }
            _ => None,
        }
    }

    /// Returns the name of the node's entry at the chosen index, if it has just reached `stage` as part of `last`.
    fn reach(&mut self, node: NodeId, stage: Stage, last: u64) -> Option<String> {
        let index = self.story.index.filter(|index| *index <= last)?;
        let term = self.group.replica(node).term_at(index)?;
        self.stages.insert((node, term, stage)).then(|| format!("entry {index} of term {term}"))
    }

    fn note_commit(&mut self, at: Nanos, node: NodeId) {
        if !self.has_entry(node) || std::mem::replace(&mut self.is_committed, true) {
            return;
        }
        if let Some(holders) = self.describe_minority() {
            self.story.summary.push(format!("{node} committed at {}, {holders}.", seconds(at.0)));
            self.key_event.get_or_insert(self.story.events.len());
        }
    }

    fn finish(mut self) -> Option<ReplicaStory> {
        let mut losses = Vec::from_iter(self.losses);
        losses.sort_by_key(|(_, (at, _))| *at);
        let entry = self.focus.entry.map(|entry| format!("entry {} of term {}", entry.index, entry.term));
        for ((node, (at, how)), entry) in losses.into_iter().zip(std::iter::repeat(entry).flatten()) {
            self.story.summary.push(format!("At {}, {node} {how} {entry}.", seconds(at.0)));
        }

        let events = &mut self.story.events;
        if events.iter().all(|event| event.node.is_none()) {
            return None;
        }
        let key_event = self.key_event.unwrap_or(usize::MAX).min(events.len() - 1);

        // Keep the events around the key event, and the last ones.
        let first = key_event.saturating_sub(EVENTS_MAX / 2).min(events.len().saturating_sub(EVENTS_MAX));
        events.drain(..first);
        let surplus = events.len().saturating_sub(EVENTS_MAX);
        if surplus > 0 {
            let cut = EVENTS_MAX * 3 / 4;
            events.drain(cut..cut + surplus);
        }
        self.story.key_event = (key_event - first).min(events.len() - 1);
        Some(self.story)
    }
}
