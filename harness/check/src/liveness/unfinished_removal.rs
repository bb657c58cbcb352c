//! Part of `liveness`: a node that was removed from the cluster leaves every queue, even an idle one.
//!
//! A queue that keeps the node as a voter tolerates one failure fewer. The check applies during faults, because the
//! heal and the final drain wake idle queues, which would hide the delay.
//!
//! A node counts as removed once it has lost its vote or its replica in the metadata. The bound runs while the queue's
//! leader, a majority of its voters and all its remaining members are healthy. It restarts at each step of the removal.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation, Term};

use super::stalled_queue::Health;
use crate::analysis::{
    ledger::{Ledger, Position},
    subjects::Subject,
    verdict::{Tally, Witness, nodes, seconds},
};

/// Returns the number of removed nodes, and a witness for the first queue that kept one for longer than `bound`
/// (virtual nanoseconds).
pub(super) fn check_removals(ledger: &Ledger<'_>, bound: u64) -> Tally {
    let mut checker =
        RemovalChecker { ledger, bound, health: Health::default(), removed: BTreeSet::new(), groups: BTreeMap::new() };
    let events = &ledger.history.events;
    let violation = ledger.events_without_harmless_faults().find_map(|(at, event)| {
        // Check before applying the event, so that an event that ends the wait cannot hide a missed deadline.
        let affected = checker.affected_groups(&event.kind, at + 1 == events.len());
        let overdue = affected.iter().find_map(|group| checker.find_overdue(*group, at));
        checker.apply(&event.kind, at);
        affected.into_iter().for_each(|group| checker.update_wait(group, at));
        overdue
    });
    Tally { checked: checker.removed.len() as u64, violation }
}

struct RemovalChecker<'a, 'h> {
    ledger: &'a Ledger<'h>,
    bound: u64,
    health: Health,
    removed: BTreeSet<NodeId>,
    groups: BTreeMap<GroupId, Group>,
}

#[derive(Default)]
struct Group {
    /// The log index at which the members take effect. `None` until they are reported.
    index: Option<u64>,
    voters: Vec<NodeId>,
    learners: Vec<NodeId>,
    /// The leader of the highest term.
    leader: Option<(Term, NodeId)>,
    /// The index that each replica has applied.
    applied: BTreeMap<NodeId, u64>,
    wait: Option<Wait>,
}

/// A period in which a group has a removed member and is able to drop it.
#[derive(Clone, Copy)]
struct Wait {
    since: Position,
    /// The highest applied index at the start.
    applied: u64,
}

impl Group {
    fn members(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().chain(&self.learners).copied()
    }
}

impl RemovalChecker<'_, '_> {
    /// Returns the groups whose wait `event` can begin or end.
    fn affected_groups(&self, event: &EventKind, is_last: bool) -> Vec<GroupId> {
        let all = || self.groups.keys().copied().collect();
        match *event {
            EventKind::Observed { observation: Observation::Members { group: GroupId::META, .. }, .. } => all(),
            _ if self.removed.is_empty() => Vec::new(),
            _ if is_last => all(),
            EventKind::FaultHits { .. } | EventKind::FaultEnded { .. } | EventKind::SyncedDataLost { .. } => all(),
            EventKind::NodeUp { .. } | EventKind::NodeDown { .. } => all(),
            EventKind::Observed {
                observation:
                    Observation::Members { group, .. }
                    | Observation::BecameLeader { group, .. }
                    | Observation::SteppedDown { group, .. }
                    | Observation::SnapshotInstalled { group, .. }
                    | Observation::Whole { group, .. },
                ..
            } => vec![group],
            _ => Vec::new(),
        }
    }

    fn apply(&mut self, event: &EventKind, at: Position) {
        self.health.apply(event);
        if let EventKind::NodeDown { node, .. } = *event {
            for group in self.groups.values_mut() {
                group.leader.take_if(|(_, leader)| *leader == node);
            }
        }
        let EventKind::Observed { node, observation } = event else { return };
        match *observation {
            Observation::Members { group: id, index, ref voters, ref learners } => {
                let group = self.groups.entry(id).or_default();
                if group.index.is_some_and(|known| known >= index.0) {
                    return;
                }
                if id == GroupId::META {
                    let lost_vote = group.voters.iter().filter(|node| !voters.contains(node));
                    let left = group.learners.iter().filter(|node| !voters.contains(node) && !learners.contains(node));
                    self.removed.extend(lost_vote.chain(left));
                }
                group.index = Some(index.0);
                group.voters = voters.to_vec();
                group.learners = learners.to_vec();
                group.wait = None;
            }
            Observation::BecameLeader { group, term } => {
                let group = self.groups.entry(group).or_default();
                group.leader = group.leader.max(Some((term, *node)));
                group.wait = None;
            }
            Observation::SteppedDown { group, .. } => {
                self.groups.entry(group).or_default().leader.take_if(|(_, leader)| leader == node);
            }
            Observation::Applied { group, index, .. } => {
                self.groups.entry(group).or_default().applied.insert(*node, index.0);
            }
            Observation::SnapshotInstalled { group, index, .. } => {
                let group = self.groups.entry(group).or_default();
                group.applied.insert(*node, index.0);
                // The removal may have waited for this replica.
                group.wait = group.wait.map(|wait| Wait { since: at, ..wait });
            }
            _ => {}
        }
    }

    fn update_wait(&mut self, id: GroupId, at: Position) {
        let Some(group) = self.groups.get_mut(&id).filter(|_| id != GroupId::META) else { return };
        let is_healthy = |node: NodeId| self.health.is_healthy(node, id);
        let has_removed = group.members().any(|node| self.removed.contains(&node));
        let has_majority = group.voters.iter().filter(|node| is_healthy(**node)).count() * 2 > group.voters.len();
        let can_change = has_majority
            && group.leader.is_some_and(|(_, leader)| is_healthy(leader))
            && group.members().all(|node| self.removed.contains(&node) || is_healthy(node));
        let new = Wait { since: at, applied: group.applied.values().copied().max().unwrap_or(0) };
        group.wait = (has_removed && can_change).then(|| group.wait.unwrap_or(new));
    }

    fn find_overdue(&self, id: GroupId, at: Position) -> Option<Witness> {
        let ledger = self.ledger;
        let group = self.groups.get(&id)?;
        let wait = group.wait?;
        let is_late = ledger.time(at).0 > ledger.time(wait.since).0.saturating_add(self.bound);
        let (removed, remaining): (Vec<NodeId>, Vec<NodeId>) =
            group.members().partition(|node| self.removed.contains(node));
        // The leader waits for a successor that is behind, for example on a full disk.
        let are_current = remaining.iter().all(|node| group.applied.get(node) >= Some(&wait.applied));
        (is_late && are_current && !ledger.is_deleted(id)).then(|| {
            Witness::new(format!(
                "{} kept {} as a member for more than {} from {} on, although the cluster had removed it and the other \
                 members ({}) were healthy",
                ledger.group(id),
                nodes(&removed),
                seconds(self.bound),
                ledger.clock(wait.since),
                nodes(&remaining)
            ), vec![wait.since, at]).about(Subject::Group(id)).about_nodes(&removed).about_nodes(&remaining)
        })
    }
}
