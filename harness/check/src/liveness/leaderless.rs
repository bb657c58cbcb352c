//! Part of `liveness`: a group with a healthy majority of voters has a leader, even during faults.
//!
//! Without a leader a node may refuse connections, so there would be no publish for the stalled-queue check to report.
//! A group is exempt if its voters changed just before nodes failed, because the remaining nodes may not know that the
//! change was committed.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation, Term};

use super::stalled_queue::{FAILURE_DETECTION_NS, Health};
use crate::analysis::{
    ledger::{Ledger, Position},
    subjects::Subject,
    verdict::{Tally, Witness, nodes, seconds},
};

struct Group {
    /// The latest voters, with the log index at which they take effect.
    voters: (u64, Vec<NodeId>),
    /// The position at which the latest voters were first reported.
    voters_reported_at: Position,
    /// Whether the remaining nodes may still use an older set of voters.
    voters_uncertain: bool,
    /// The current leader and its term.
    leader: Option<(NodeId, Term)>,
    /// The position at which the group first appeared or last lost its leader.
    since: Position,
}

struct ElectionChecker<'a, 'h> {
    ledger: &'a Ledger<'h>,
    bound: u64,
    up: BTreeSet<NodeId>,
    health: Health,
    /// The position of the last change in node health.
    changed: Position,
}

/// Returns the number of elections that were needed, and a witness for the first group that had no leader for longer
/// than `bound` (virtual nanoseconds).
pub(super) fn check_leaderless(ledger: &Ledger<'_>, bound: u64) -> Tally {
    let mut checker = ElectionChecker { ledger, bound, up: BTreeSet::new(), health: Health::default(), changed: 0 };
    let mut groups: BTreeMap<GroupId, Group> = BTreeMap::new();
    let mut checked = 0;
    for (at, event) in ledger.events_without_harmless_faults() {
        let changes = match &event.kind {
            EventKind::Observed { observation: Observation::Whole { .. }, .. } => true,
            EventKind::Observed { .. } => false,
            EventKind::FaultHits { .. } | EventKind::FaultEnded { .. } | EventKind::SyncedDataLost { .. } => true,
            EventKind::NodeUp { .. } | EventKind::NodeDown { .. } | EventKind::Ended => true,
            _ => false,
        };
        // Check before applying the event, so that an event that ends the wait cannot hide a missed deadline.
        if changes
            && let Some(witness) = groups.iter().find_map(|(id, group)| checker.find_overdue_election(*id, group, at))
        {
            return Tally::violated(checked, witness);
        }
        if checker.health.apply(&event.kind) {
            checker.changed = at;
            for group in groups.values_mut() {
                group.voters_uncertain |=
                    event.at.0 <= ledger.time(group.voters_reported_at).0.saturating_add(FAILURE_DETECTION_NS);
            }
        }
        match &event.kind {
            EventKind::NodeUp { node } => drop(checker.up.insert(*node)),
            EventKind::NodeDown { node, .. } => {
                checker.up.remove(node);
                for group in groups.values_mut().filter(|group| group.leader.is_some_and(|(leader, _)| leader == *node))
                {
                    group.leader = None;
                    group.since = at;
                }
            }
            EventKind::Observed { node, observation } => match observation {
                Observation::Members { group, index, voters, .. } => {
                    let group = groups.entry(*group).or_insert_with(|| Group {
                        voters: (index.0, voters.to_vec()),
                        voters_reported_at: at,
                        voters_uncertain: false,
                        leader: None,
                        since: at,
                    });
                    if index.0 > group.voters.0 {
                        group.voters = (index.0, voters.to_vec());
                        group.voters_reported_at = at;
                        group.voters_uncertain = false;
                    }
                }
                Observation::BecameLeader { group: id, term } => {
                    let Some(group) = groups.get_mut(id) else { continue };
                    // A paused node may learn late that it won the election for an earlier term.
                    if group.leader.is_some_and(|(_, later)| later > *term) {
                        continue;
                    }
                    if let Some(witness) = checker.find_overdue_election(*id, group, at) {
                        return Tally::violated(checked, witness);
                    }
                    checked += u64::from(group.leader.is_none());
                    group.leader = Some((*node, *term));
                    group.voters_uncertain = false;
                }
                Observation::GroupClosed { group } => drop(groups.remove(group)),
                _ => {}
            },
            _ => {}
        }
    }
    Tally::holds(checked)
}

impl ElectionChecker<'_, '_> {
    /// Returns a witness if, at `at`, the group has had a healthy majority but no leader for longer than the bound.
    fn find_overdue_election(&self, id: GroupId, group: &Group, at: Position) -> Option<Witness> {
        let since = group.since.max(self.changed);
        let late = self.ledger.time(at).0 > self.ledger.time(since).0.saturating_add(self.bound);
        let must_have_elected = late && !group.voters_uncertain;
        if !must_have_elected || group.leader.is_some() {
            return None;
        }
        let voters = &group.voters.1;
        let is_healthy = |node: &NodeId| self.up.contains(node) && self.health.is_healthy(*node, id);
        let healthy: Vec<NodeId> = voters.iter().copied().filter(is_healthy).collect();
        (healthy.len() * 2 > voters.len()).then(|| {
            Witness::new(
                format!(
                    "{} had no leader for {} from {} on, although {} of its voters ({}) were healthy and no fault had \
                 begun or ended",
                    self.ledger.group(id),
                    seconds(self.bound),
                    self.ledger.clock(since),
                    nodes(&healthy),
                    nodes(voters)
                ),
                vec![since, at],
            )
            .about(Subject::Group(id))
            .about_nodes(voters)
        })
    }
}
