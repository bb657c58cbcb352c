//! `quorum`: commits have a majority, and membership changes are safe.
//!
//! Each node is checked against the membership that it last reported:
//! - When a node is the first to reach a commit index, a majority of its voters has that entry (Ongaro and Ousterhout,
//!   "In Search of an Understandable Consensus Algorithm", 5.3).
//! - All replicas report the same membership for the same index.
//! - A leader starts no membership change while its log holds an unapplied one. Otherwise two majorities might not
//!   intersect (Ongaro, "Consensus: Bridging Theory and Practice", 4.1).
//! - If an operator's voter change is confirmed, some member uses that membership or has used it since the request.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry as Slot};

use ferret_events::{EventKind, conditions::Broker};
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    analysis::{
        ledger::{Ledger, Position},
        subjects::Subject,
        verdict::{Judgement, Witness, nodes},
    },
    raft::logs::Logs,
};

/// The voters and the learners, as reported by one node.
type Members<'h> = [&'h [NodeId]; 2];

/// How long after a queue is deleted and redeclared an operator may still receive a reply about the old queue, in
/// virtual nanoseconds.
const STALE_REPLY_MAX_NS: u64 = 10_000_000_000;

#[derive(Default)]
struct Quorum<'h> {
    logs: Logs,
    /// The voters that each replica currently uses, and the position at which it reported them.
    current_voters: BTreeMap<(NodeId, GroupId), (&'h [NodeId], Position)>,
    /// Every set of voters that any member of a group has reported, in time order.
    voters: BTreeMap<GroupId, Vec<(Position, &'h [NodeId])>>,
    /// The membership at each group and log index, with the node and position of its first report.
    agreed: BTreeMap<(GroupId, u64), (Members<'h>, NodeId, Position)>,
    committed: BTreeMap<GroupId, u64>,
    /// Groups that some node has closed. If the queue was deleted, its logs no longer exist.
    closed: BTreeSet<GroupId>,
    applied: BTreeMap<(NodeId, GroupId), u64>,
    /// The position at which a leader started each membership change, keyed by group, then by index and term.
    begun: BTreeMap<GroupId, BTreeMap<(u64, u64), Position>>,
    /// Nodes that lost fsynced data and have not restarted since.
    damaged: BTreeSet<NodeId>,
    /// The last log index of each replica before it lost data. The leader may still count acknowledgements up to that
    /// index.
    last_before_loss: BTreeMap<(NodeId, GroupId), u64>,
    /// The latest group of each queue.
    groups: BTreeMap<&'h str, GroupId>,
    /// The position at which each queue was last redeclared after a delete.
    redeclared: BTreeMap<&'h str, Position>,
    checked: u64,
}

pub(crate) fn quorum(ledger: &Ledger<'_>) -> Judgement {
    let mut quorum = Quorum::default();
    for (at, event) in ledger.history.events.iter().enumerate() {
        let (node, observation) = match &event.kind {
            EventKind::Observed { node, observation } => (*node, observation),
            EventKind::SyncedDataLost { node } => {
                quorum.damaged.insert(*node);
                continue;
            }
            // Disk damage takes effect at the next start, because a running process still has the data in memory.
            EventKind::NodeUp { node } => {
                quorum.start(*node);
                continue;
            }
            &EventKind::VoterChanged { queue, node, votes } => {
                match quorum.check_voter_change(ledger, &ledger.queue(queue), node, votes, at) {
                    Some(witness) => return Judgement::violated(quorum.checked, witness),
                    None => continue,
                }
            }
            _ => continue,
        };
        quorum.logs.observe(node, observation);
        if let Some(witness) = quorum.observe(ledger, node, observation, at) {
            return Judgement::violated(quorum.checked, witness);
        }
    }
    Judgement::holds(quorum.checked)
}

/// Returns the start of the operator action whose reply is at `at`. The action is identified by its `FaultEnded` event,
/// which directly follows the reply.
fn request_position(ledger: &Ledger<'_>, at: Position) -> Position {
    let events = &ledger.history.events;
    let Some(EventKind::FaultEnded { fault }) = events.get(at + 1).map(|event| &event.kind) else { return at };
    events[..at].iter().rposition(|event| event.kind == EventKind::FaultBegan { fault: *fault }).unwrap_or(at)
}

impl<'h> Quorum<'h> {
    fn start(&mut self, node: NodeId) {
        if self.damaged.remove(&node) {
            for (group, log) in self.logs.of_node(node) {
                let had = self.last_before_loss.entry((node, group)).or_insert(0);
                *had = (*had).max(log.last());
            }
        }
    }

    fn observe(
        &mut self,
        ledger: &Ledger<'h>,
        node: NodeId,
        observation: &'h Observation,
        at: Position,
    ) -> Option<Witness> {
        match *observation {
            Observation::GroupOpened { group, ref queue } => {
                if self.groups.insert(queue, group).is_some_and(|before| before != group) {
                    self.redeclared.insert(queue, at);
                }
                None
            }
            Observation::Members { group, index, ref voters, ref learners } => {
                self.current_voters.insert((node, group), (voters, at));
                self.voters.entry(group).or_default().push((at, voters));
                self.applied.insert((node, group), index.0);
                self.check_membership(ledger, group, index.0, [voters, learners], node, at)
            }
            Observation::Committed { group, index, term } => {
                self.check_commit(ledger, node, group, index.0, term.0, at)
            }
            Observation::Applied { group, index, .. } => {
                self.applied.insert((node, group), index.0);
                None
            }
            Observation::ChangeBegan { group, index, term } => {
                self.check_change_start(ledger, node, group, index.0, term.0, at)
            }
            Observation::GroupClosed { group } => {
                self.closed.insert(group);
                self.current_voters.remove(&(node, group));
                None
            }
            Observation::Whole { group, .. } => {
                self.last_before_loss.remove(&(node, group));
                None
            }
            _ => None,
        }
    }

    /// Returns a witness if no member has applied a voter change that was confirmed to the operator.
    fn check_voter_change(
        &mut self,
        ledger: &Ledger<'h>,
        queue: &str,
        node: NodeId,
        votes: bool,
        at: Position,
    ) -> Option<Witness> {
        let group = *self.groups.get(queue)?;
        // The reply may refer to an earlier queue with the same name.
        let redeclared = self.redeclared.get(queue).map(|redeclared| ledger.time(at).0 - ledger.time(*redeclared).0);
        let is_deleted = self.closed.contains(&group) && ledger.is_deleted(group);
        let may_be_stale = redeclared.is_some_and(|since| since < STALE_REPLY_MAX_NS);
        if is_deleted || may_be_stale {
            return None;
        }
        self.checked += 1;
        let now = self.current_voters.iter().filter(|((_, of), _)| *of == group).map(|(_, (voters, _))| *voters);
        // Another operator may have reversed the change while the reply was in transit.
        let requested = request_position(ledger, at);
        let since = self.voters.get(&group).into_iter().flatten().rev();
        let since = since.take_while(|(reported, _)| *reported > requested).map(|(_, voters)| *voters);
        if now.chain(since).any(|voters| voters.contains(&node) == votes) {
            return None;
        }
        let state = if votes { "votes" } else { "no longer votes" };
        let explanation = format!(
            "an operator received confirmation at {} that {node} {state} in {queue}, but no member has applied that \
             change",
            ledger.clock(at)
        );
        Some(Witness::new(explanation, vec![at]))
    }

    fn check_membership(
        &mut self,
        ledger: &Ledger<'h>,
        group: GroupId,
        index: u64,
        members: Members<'h>,
        node: NodeId,
        at: Position,
    ) -> Option<Witness> {
        // Only an entry of the log has the members at its index. A snapshot of Ra has those of the time at which it
        // was written, and a replica that reads it adds itself.
        let is_ra = matches!(ledger.history.conditions.broker, Broker::RabbitMq(_));
        if is_ra && index > 0 && self.logs.of(node, group).get(index).is_none() {
            return None;
        }

        let known = match self.agreed.entry((group, index)) {
            Slot::Vacant(slot) => {
                slot.insert((members, node, at));
                return None;
            }
            Slot::Occupied(slot) => *slot.get(),
        };
        self.checked += 1;
        let (expected, first, since) = known;
        if expected == members {
            return None;
        }
        let describe =
            |[voters, learners]: [&[NodeId]; 2]| format!("voters {}, learners {}", nodes(voters), nodes(learners));
        let explanation = format!(
            "for entry {index} of {}, {first} reported {} at {}, but {node} reported {} at {}",
            ledger.group(group),
            describe(expected),
            ledger.clock(since),
            describe(members),
            ledger.clock(at)
        );
        Some(Witness::new(explanation, vec![since, at]))
    }

    fn check_commit(
        &mut self,
        ledger: &Ledger<'h>,
        node: NodeId,
        group: GroupId,
        index: u64,
        term: u64,
        at: Position,
    ) -> Option<Witness> {
        if self.closed.contains(&group) && ledger.is_deleted(group) {
            return None;
        }
        let &(voters, since) = self.current_voters.get(&(node, group))?;
        let highest = self.committed.entry(group).or_insert(0);
        if index <= *highest {
            return None;
        }
        *highest = index;
        self.checked += 1;
        // A voter counts as having the entry if its log is not fully known, or if it may have had the entry before
        // losing data.
        let lacks = |voter: &&NodeId| {
            let had = self.last_before_loss.get(&(**voter, group)).is_some_and(|had| index <= *had);
            let log = self.logs.of(**voter, group);
            let other = log.get(index).is_some_and(|entry| entry.term != term);
            !had && (log.ends_before(index) || other)
        };
        let lacking: Vec<NodeId> = voters.iter().filter(lacks).copied().collect();

        // Ra counts a leader that removes itself. Half of the other voters suffice, because they meet every majority.
        let is_ra = matches!(ledger.history.conditions.broker, Broker::RabbitMq(_));
        let leaving = usize::from(is_ra && !voters.contains(&node));
        if (voters.len() - lacking.len()) * 2 + leaving > voters.len() || ledger.in_pruned_prefix(at) {
            return None;
        }
        let explanation = format!(
            "{node} counted entry {index} of {} as committed at {}, but of its voters {} no majority had it: {} lacked it",
            ledger.group(group),
            ledger.clock(at),
            nodes(voters),
            nodes(&lacking)
        );
        Some(Witness::new(explanation, vec![since, at]).about(Subject::Entry(group, index, None)).about_nodes(voters))
    }

    fn check_change_start(
        &mut self,
        ledger: &Ledger<'h>,
        node: NodeId,
        group: GroupId,
        index: u64,
        term: u64,
        at: Position,
    ) -> Option<Witness> {
        let applied = self.applied.get(&(node, group)).copied().unwrap_or(0);
        let begun = self.begun.entry(group).or_default();
        let log = self.logs.of(node, group);
        // A leader reports `ChangeBegan` before `Appended`, so a change of the current term counts even if it is not
        // yet in the log.
        let pending = begun
            .range((applied + 1, 0)..(index, 0))
            .find(|((earlier, of), _)| *of == term || log.get(*earlier).is_some_and(|entry| entry.term == *of));
        self.checked += 1;
        let witness = pending.map(|(&(earlier, _), &since)| {
            Witness::new(
                format!(
                    "{node} began a membership change of {} (entry {index}) at {}, while another one (entry {earlier}, \
                 begun at {}) was in its log and not applied",
                    ledger.group(group),
                    ledger.clock(at),
                    ledger.clock(since)
                ),
                vec![since, at],
            )
        });
        begun.insert((index, term), at);
        witness
    }
}
