//! Part of `liveness`: a queue with a healthy majority of voters keeps committing, even during faults.
//!
//! A node is healthy if it is running, has its fsynced data, and is not the target of an active fault. A publish
//! through a healthy node must be followed by a commit within the bound.
//!
//! The check uses the voters as of the last change in node health, because an operator's later membership change must
//! not stall the queue. The bound restarts whenever a fault begins or ends. It also restarts on a membership change
//! immediately after that, because the leader may not have detected the failure yet.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, EventKind, PublishOutcome, QueueId, Victim};
use warren_platform::{GroupId, NodeId, Observation};

use crate::analysis::{
    ledger::{Attempt, Ledger, Position},
    subjects::Subject,
    verdict::{Tally, Witness, nodes, seconds},
};

/// How long a leader may take to detect that a node has failed, in nanoseconds.
pub(super) const FAILURE_DETECTION_NS: u64 = 1_500_000_000;

/// The health of all nodes at one point in the history.
#[derive(Default)]
pub(super) struct Health {
    down: BTreeSet<NodeId>,
    /// `(node, None)` means that the node lost fsynced data. `(node, Some(group))` means that it has since restored
    /// that group.
    data_loss: BTreeSet<(NodeId, Option<GroupId>)>,
    /// The nodes and clients that each active fault targets.
    faults: BTreeMap<u32, BTreeSet<Victim>>,
}

impl Health {
    pub(super) fn is_healthy(&self, node: NodeId, group: GroupId) -> bool {
        let lacks = self.data_loss.contains(&(node, None)) && !self.data_loss.contains(&(node, Some(group)));
        !self.down.contains(&node) && !lacks && !self.is_targeted(Victim::Node(node))
    }

    fn is_targeted(&self, victim: Victim) -> bool {
        self.faults.values().any(|victims| victims.contains(&victim))
    }

    /// Applies `event` and returns whether it may have changed the health of a node or client.
    pub(super) fn apply(&mut self, event: &EventKind) -> bool {
        match *event {
            EventKind::FaultBegan { fault } => drop(self.faults.insert(fault, BTreeSet::new())),
            EventKind::FaultHits { fault, victim } => drop(self.faults.entry(fault).or_default().insert(victim)),
            // A fault without targets is an operator action and does not change health.
            EventKind::FaultEnded { fault } => return self.faults.remove(&fault).is_some_and(|hit| !hit.is_empty()),
            EventKind::NodeDown { node, .. } => drop(self.down.insert(node)),
            EventKind::NodeUp { node } => drop(self.down.remove(&node)),
            EventKind::SyncedDataLost { node } => {
                self.data_loss.retain(|(of, _)| *of != node);
                self.data_loss.insert((node, None));
            }
            EventKind::Observed { node, observation: Observation::Whole { group, .. } } => {
                return self.data_loss.contains(&(node, None)) && self.data_loss.insert((node, Some(group)));
            }
            _ => return false,
        }
        !matches!(event, EventKind::FaultBegan { .. })
    }
}

/// The state of one queue since the last change in node health.
#[derive(Default)]
struct Queue {
    /// The latest voters, with the log index at which they take effect.
    voters: (u64, Vec<NodeId>),
    /// The voters at the first publish since the last health change, and the healthy subset of them.
    baseline_voters: Option<(Vec<NodeId>, Vec<NodeId>)>,
    /// The first publish since the last commit.
    waiting: Option<Position>,
}

/// Returns the number of expected commits, and a witness for the first queue that stalled for longer than `bound`
/// (virtual nanoseconds).
pub(crate) fn check_stalled_queue(ledger: &Ledger<'_>, bound: u64) -> Tally {
    let answered = answered_by_exchanges(ledger, bound);
    let mut health = Health::default();
    let mut queues: BTreeMap<GroupId, Queue> = BTreeMap::new();
    let mut changed = 0;
    let mut checked = 0;
    // Channels whose node has stayed up since they were opened. A client may keep publishing to a process that has
    // exited.
    let mut connected: BTreeMap<ChannelId, NodeId> = BTreeMap::new();
    // The earliest time at which any queue can exceed the bound.
    let mut next_check = 0;
    for (at, event) in ledger.events_without_harmless_faults() {
        // Check before applying the event, so that an event that ends a stall cannot hide a missed deadline.
        if event.at.0 > next_check {
            let waiting = queues.values().filter_map(|queue| queue.waiting).min();
            next_check = waiting.map_or(event.at.0, |since| ledger.time(since).0).saturating_add(bound);
            let find_stall =
                |(group, queue): (&GroupId, &Queue)| queue.find_stall(ledger, *group, event.at.0, bound, changed);
            if let Some(mut witness) = queues.iter().find_map(find_stall) {
                witness.events.push(at);
                return Tally::violated(checked, witness);
            }
        }
        if health.apply(&event.kind) {
            changed = at;
            queues.values_mut().for_each(|queue| (queue.baseline_voters, queue.waiting) = (None, None));
        }
        match &event.kind {
            EventKind::Observed { node, observation } => match observation {
                Observation::Members { group, index, voters, .. } if *group != GroupId::META => {
                    let queue = queues.entry(*group).or_default();
                    if queue.voters.1.is_empty() || index.0 > queue.voters.0 {
                        queue.voters = (index.0, voters.to_vec());
                        if event.at.0 <= ledger.time(changed).0.saturating_add(FAILURE_DETECTION_NS) {
                            queue.baseline_voters = None;
                            queue.waiting = None;
                        }
                    }
                }
                Observation::Committed { group, .. } if health.is_healthy(*node, *group) => {
                    if let Some(queue) = queues.get_mut(group) {
                        checked += u64::from(queue.waiting.take().is_some());
                    }
                }
                Observation::GroupClosed { group } => drop(queues.remove(group)),
                _ => {}
            },
            EventKind::ChannelOpened { channel, node, .. } => drop(connected.insert(*channel, *node)),
            EventKind::NodeDown { node, .. } => connected.retain(|_, to| to != node),
            EventKind::Publish { queue, channel, .. } if connected.contains_key(channel) && !answered.contains(&at) => {
                let Some(through) = ledger.channels.get(channel) else { continue };
                let Some(group) = group_of(ledger, *queue) else { continue };
                let Some(queue) = queues.get_mut(&group) else { continue };
                let client = Victim::Client(through.client);
                if health.is_healthy(through.node, group) && !health.is_targeted(client) {
                    queue.record_baseline(&health, group);
                    queue.waiting = queue.waiting.or(Some(at).filter(|at| !ledger.in_pruned_prefix(*at)));
                }
            }
            _ => {}
        }
    }
    Tally::holds(checked)
}

/// Returns the publishes to an exchange that were confirmed or returned within `bound`. They need no commit, because
/// the queue may not have been bound.
fn answered_by_exchanges(ledger: &Ledger<'_>, bound: u64) -> BTreeSet<Position> {
    let in_time = |attempt: &&Attempt| match attempt.outcome {
        Some((PublishOutcome::Confirmed | PublishOutcome::Returned, at)) => {
            ledger.time(at).since(ledger.time(attempt.published)).0 <= bound
        }
        _ => false,
    };
    ledger
        .attempts
        .iter()
        .filter(|attempt| attempt.exchange.is_some())
        .filter(in_time)
        .map(|attempt| attempt.published)
        .collect::<BTreeSet<_>>()
}

impl Queue {
    /// If the queue has been stalled for longer than `bound` at `now`, returns the position of the waiting publish and
    /// an explanation.
    fn find_stall(
        &self,
        ledger: &Ledger<'_>,
        group: GroupId,
        now: u64,
        bound: u64,
        changed: Position,
    ) -> Option<Witness> {
        let since = self.waiting.filter(|since| now > ledger.time(*since).0.saturating_add(bound))?;
        let (voters, healthy) =
            self.baseline_voters.as_ref().filter(|(voters, healthy)| healthy.len() * 2 > voters.len())?;
        let explanation = format!(
            "{} committed nothing for {} after {} had published to it at {}, although {} of its voters ({}) were \
             healthy and no fault had begun or ended since {}",
            ledger.group(group),
            seconds(bound),
            publisher(ledger, since),
            ledger.clock(since),
            nodes(healthy),
            nodes(voters),
            ledger.clock(changed)
        );
        Some(Witness::new(explanation, vec![changed, since]).about(Subject::Group(group)).about_nodes(voters))
    }

    fn record_baseline(&mut self, health: &Health, group: GroupId) {
        let voters = &self.voters.1;
        self.baseline_voters.get_or_insert_with(|| {
            (voters.clone(), voters.iter().copied().filter(|node| health.is_healthy(*node, group)).collect())
        });
    }
}

fn group_of(ledger: &Ledger<'_>, queue: QueueId) -> Option<GroupId> {
    let name = ledger.queue(queue);
    ledger.groups.iter().rev().find(|(_, of)| **of == name).map(|(group, _)| *group)
}

fn publisher(ledger: &Ledger<'_>, published: Position) -> String {
    match ledger.history.events[published].kind {
        EventKind::Publish { channel, .. } => ledger.client(channel),
        _ => "a client".to_owned(),
    }
}
