//! Part of `liveness`: a queue requeues the messages and detaches the consumers of a node that is down, whether or not
//! the node restarts.
//!
//! This check uses broker-internal events and also applies during faults. It triggers when a node is down, and another
//! node leads the queue for a full bound and then commits an entry. The broker chooses its failure detection timeout,
//! so the bound is at least [`NODE_LOST_BOUND_MIN_NS`]. The leader measures that timeout itself, so the bound restarts
//! after its process was paused or its clock was slow.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation, Term};

use crate::analysis::{
    applied_log::QueueLog,
    ledger::{Ledger, Position},
    subjects::Subject,
    verdict::{Tally, Witness, seconds},
};

/// Twice the timeout after which Warren declares a silent node lost, in nanoseconds.
const NODE_LOST_BOUND_MIN_NS: u64 = 10_000_000_000;

/// The point by which a queue must have released the messages and consumers of a node that is down.
struct ReleaseDeadline {
    group: GroupId,
    /// The node that is down. `since` is the position of its exit.
    down_node: NodeId,
    since: Position,
    /// The position of a commit by the leader, which proves that the queue was able to make progress.
    at: Position,
}

/// Checks that queues release the messages and consumers of nodes that are down. Returns the number of cases checked
/// and the first violation.
pub(crate) fn check_orphaned_messages(ledger: &Ledger<'_>, bound: u64) -> Tally {
    let deadlines = release_deadlines(ledger, bound.max(NODE_LOST_BOUND_MIN_NS));
    let witness = deadlines.iter().filter(|deadline| !ledger.in_pruned_prefix(deadline.at)).find_map(|deadline| {
        let log = ledger
            .applied_log()
            .queues
            .get(&deadline.group)
            .filter(|log| log.from_start && log.incomplete.is_none())?;
        let (what, assigned) = find_unreleased(log, deadline)?;
        let explanation = format!(
            "{what} of {} still belonged to {} at {}, {} after its process had ended, although another node led all \
             that time",
            ledger.group(deadline.group),
            deadline.down_node,
            ledger.clock(deadline.at),
            seconds(ledger.time(deadline.at).0 - ledger.time(deadline.since).0)
        );
        Some(
            Witness::new(explanation, vec![assigned, deadline.since, deadline.at])
                .about(Subject::Group(deadline.group)),
        )
    });
    Tally { checked: deadlines.len() as u64, violation: witness }
}

fn release_deadlines(ledger: &Ledger<'_>, bound: u64) -> Vec<ReleaseDeadline> {
    let mut down: BTreeMap<NodeId, Position> = BTreeMap::new();
    let mut leaders: BTreeMap<GroupId, (NodeId, Position)> = BTreeMap::new();
    let mut terms: BTreeMap<GroupId, Term> = BTreeMap::new();
    let mut slowed: BTreeSet<NodeId> = BTreeSet::new();
    let mut recorded: BTreeMap<(GroupId, NodeId), Position> = BTreeMap::new();
    let mut deadlines = Vec::new();
    for (at, event) in ledger.history.events.iter().enumerate() {
        match &event.kind {
            EventKind::NodeUp { node } => drop(down.remove(node)),
            EventKind::NodeDown { node, .. } => {
                down.insert(*node, at);
                leaders.retain(|_, (leader, _)| leader != node);
            }
            EventKind::Slowed { node } => drop(slowed.insert(*node)),
            EventKind::UpToSpeed { node } => {
                slowed.remove(node);
                leaders.values_mut().filter(|(leader, _)| leader == node).for_each(|(_, led)| *led = at);
            }
            EventKind::Observed { node, observation: Observation::BecameLeader { group, term } } => {
                // A paused node may learn late that it won the election for an earlier term.
                let latest = terms.entry(*group).or_default();
                if *term >= *latest || !leaders.contains_key(group) {
                    *latest = *term;
                    leaders.insert(*group, (*node, at));
                }
            }
            EventKind::Observed { node, observation: Observation::SteppedDown { group, .. } } => {
                leaders.retain(|of, (leader, _)| of != group || leader != node);
            }
            EventKind::Observed { node, observation: Observation::Committed { group, .. } }
                if !slowed.contains(node) =>
            {
                let Some((_, led)) = leaders.get(group).filter(|(leader, _)| leader == node) else { continue };
                for (&down_node, &since) in &down {
                    let deadline = ledger.time(since.max(*led)).0.saturating_add(bound);
                    // Record only one deadline per group and node outage.
                    if ledger.time(at).0 >= deadline && recorded.insert((*group, down_node), since) != Some(since) {
                        deadlines.push(ReleaseDeadline { group: *group, down_node, since, at });
                    }
                }
            }
            _ => {}
        }
    }
    deadlines
}

/// Returns a description and the position of a message or consumer that still belongs to the down node at the deadline.
fn find_unreleased(log: &QueueLog<'_>, deadline: &ReleaseDeadline) -> Option<(String, Position)> {
    let mut held: BTreeMap<u64, (NodeId, Position)> = BTreeMap::new();
    let mut consumers: BTreeMap<(NodeId, u64, u64), Position> = BTreeMap::new();
    for effect in log.effects.iter().take_while(|effect| effect.at < deadline.at) {
        match *effect.observation {
            Observation::Assigned { message, owner, .. } => drop(held.insert(message, (owner, effect.at))),
            Observation::Settled { message, .. }
            | Observation::Requeued { message, .. }
            | Observation::GivenUp { message, .. } => drop(held.remove(&message)),
            Observation::ConsumerAttached { owner, channel, consumer, .. } => {
                consumers.insert((owner, channel, consumer), effect.at);
            }
            Observation::ConsumerDetached { owner, channel, consumer, .. } => {
                consumers.remove(&(owner, channel, consumer));
            }
            _ => {}
        }
    }
    let message = held.into_iter().find(|(_, (owner, _))| *owner == deadline.down_node);
    let message = message.map(|(number, (_, assigned))| (format!("message {number}"), assigned));
    let consumer = consumers.into_iter().find(|((owner, ..), _)| *owner == deadline.down_node);
    message
        .or_else(|| consumer.map(|((_, channel, _), attached)| (format!("a consumer on channel {channel}"), attached)))
}
