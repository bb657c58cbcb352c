//! `lock`: when clients use a queue with one message as a lock, the broker never has two holders at once.
//!
//! The queue's log defines the holder. From an assignment until its requeue or settle, no other channel may be assigned
//! any message of that queue, including a duplicate. If replicas applied different entries, two diverged replicas must
//! not have different holders at the same time.
//!
//! A partitioned client can still believe that it holds a lock that the cluster has revoked, because a queue provides
//! no fencing token. Such an overlap is counted and reported, but is not a violation. For this reason the check does
//! not use the mutex model of `ferret_judge`, which sees only client events and would reject allowed histories.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, EventKind, History, Nanos, QueueId};
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    analysis::{
        applied_log::QueueLog,
        ledger::{Ledger, Position},
        verdict::{Judgement, Tally, Witness, seconds},
    },
    queues::prefetch::take_settled,
    raft::logs::Entry,
};

pub(crate) fn lock(ledger: &Ledger<'_>) -> Judgement {
    let mut taken = 0;
    let mut broken = None;
    for (&group, log) in ledger.applied_log().queues.iter().filter(|(group, _)| is_lock(ledger, **group)) {
        let Tally { checked, violation } = replay(ledger, group, log);
        taken += checked;
        let witness = violation.or_else(|| log.incomplete.is_some().then(|| find_split_brain(ledger, group)).flatten());
        if let Some(witness) = witness {
            return Judgement::violated(taken, witness);
        }
        broken = broken.or_else(|| log.incomplete.as_ref().map(|reason| format!("{}: {reason}", ledger.group(group))));
    }
    if let Some(reason) = broken {
        return Judgement::undecided(taken, reason);
    }
    let Overlap { times, total } = overlap(ledger.history);
    let remark = (times > 0).then(|| {
        let total = seconds(total.0);
        format!(
            "{times} times a client had the lock while another still believed that it held it ({total} in \
                 total): allowed"
        )
    });
    Judgement::holds_with(taken, remark)
}

fn is_lock(ledger: &Ledger<'_>, group: GroupId) -> bool {
    let name = ledger.groups.get(&group);
    ledger.history.locks.iter().any(|queue| name == Some(&ledger.queue(*queue)))
}

/// The channel that holds the lock, and the position at which it acquired the lock.
#[derive(Clone, Copy)]
struct Holder {
    node: NodeId,
    channel: u64,
    /// The number of times the node had started. Needed because channel numbers are reused after a restart.
    incarnation: usize,
    since: Position,
}

impl Holder {
    fn differs_from(self, other: Self) -> bool {
        (self.node, self.channel, self.incarnation) != (other.node, other.channel, other.incarnation)
    }
}

/// The holder of each assigned message of the lock queue. A correct broker has at most one.
#[derive(Default)]
struct LockState(BTreeMap<u64, Holder>);

impl LockState {
    /// Applies an observation. Returns the existing holder if the lock is assigned to a second channel. `incarnation`
    /// returns a node's current start count.
    fn apply(&mut self, at: Position, observed: &Observation, incarnation: impl Fn(NodeId) -> usize) -> Option<Holder> {
        match *observed {
            Observation::Assigned { message, owner, channel, .. } => {
                let holder = Holder { node: owner, channel, incarnation: incarnation(owner), since: at };
                let before = self.0.values().copied().find(|before| before.differs_from(holder));
                self.0.insert(message, holder);
                return before;
            }
            Observation::Requeued { message, .. } | Observation::Settled { message, .. } => {
                self.0.remove(&message);
            }
            _ => {}
        }
        None
    }

    fn holder(&self) -> Option<Holder> {
        self.0.values().next().copied()
    }
}

/// Replays the queue's log. Returns the number of lock acquisitions, and a witness for the first that happened while
/// another channel held the lock.
fn replay(ledger: &Ledger<'_>, group: GroupId, log: &QueueLog<'_>) -> Tally {
    let mut starts_by_node: BTreeMap<NodeId, Vec<Position>> = BTreeMap::new();
    for (at, node, observation) in ledger.observations() {
        if let Observation::Started { .. } = observation {
            starts_by_node.entry(node).or_default().push(at);
        }
    }
    let mut state = LockState::default();
    let mut taken = 0;
    for effect in &log.effects {
        taken += u64::from(matches!(effect.observation, Observation::Assigned { .. }));
        let incarnation =
            |node| starts_by_node.get(&node).map_or(0, |starts| starts.partition_point(|start| *start < effect.at));
        let before = state.apply(effect.at, effect.observation, incarnation);
        if let Some(before) = before
            && let Observation::Assigned { owner, channel, .. } = *effect.observation
        {
            let same = (before.node, before.channel) == (owner, channel);
            let restarted = if same { ", which had restarted," } else { "" };
            let explanation = format!(
                "channel {} of {} held the lock {} since {}, and channel {channel} of {owner}{restarted} was given it \
                 at {} as well",
                before.channel,
                before.node,
                ledger.group(group),
                ledger.clock(before.since),
                ledger.clock(effect.at)
            );
            return Tally::violated(taken, Witness::new(explanation, vec![before.since, effect.at]));
        }
    }
    Tally::holds(taken)
}

/// One replica's view of the lock, built from its events since its last restart or snapshot.
#[derive(Default)]
struct Replica {
    state: LockState,
    entries: BTreeMap<u64, Entry>,
    /// The replicas that applied a different entry than this replica at some index.
    diverged_from: BTreeSet<NodeId>,
}

/// Finds two replicas with diverged logs that have different lock holders at the same time.
fn find_split_brain(ledger: &Ledger<'_>, group: GroupId) -> Option<Witness> {
    let mut replicas: BTreeMap<NodeId, Replica> = BTreeMap::new();
    for (at, event) in ledger.history.events.iter().enumerate() {
        let (node, observed) = match &event.kind {
            EventKind::Observed { node, observation } => (*node, observation),
            EventKind::NodeUp { node } | EventKind::NodeDown { node, .. } => {
                reset_replica(&mut replicas, *node);
                continue;
            }
            _ => continue,
        };
        match *observed {
            Observation::SnapshotInstalled { group: of, .. } if of == group => reset_replica(&mut replicas, node),
            Observation::Assigned { group: of, .. }
            | Observation::Requeued { group: of, .. }
            | Observation::Settled { group: of, .. }
                if of == group =>
            {
                // Ignore incarnations here. Replicas report an assignment at different times, and the holder's node may
                // restart in between.
                replicas.entry(node).or_default().state.apply(at, observed, |_| 0);
            }
            Observation::Applied { group: of, index, term, hash, .. } if of == group => {
                let entry = Entry { term: term.0, hash };
                let other = |(_, replica): &(&NodeId, &Replica)| {
                    replica.entries.get(&index.0).is_some_and(|applied| *applied != entry)
                };
                let others: Vec<NodeId> = replicas.iter().filter(other).map(|(other, _)| *other).collect();
                for other in others.into_iter().filter(|other| *other != node) {
                    replicas.entry(other).or_default().diverged_from.insert(node);
                    replicas.entry(node).or_default().diverged_from.insert(other);
                }
                let replica = replicas.entry(node).or_default();
                replica.entries.insert(index.0, entry);
                let differs = replica.diverged_from.clone();
                let here = replica.state.holder();
                for other in differs {
                    let there = replicas[&other].state.holder();
                    if let Some(here) = here
                        && let Some(there) = there
                        && here.differs_from(there)
                    {
                        let ((first, one), (second, two)) = if here.since < there.since {
                            ((here, node), (there, other))
                        } else {
                            ((there, other), (here, node))
                        };
                        let explanation = format!(
                            "{one} had given the lock {} to channel {} of {} at {}, and {two}, which had applied other \
                             entries, gave it to channel {} of {} at {}",
                            ledger.group(group),
                            first.channel,
                            first.node,
                            ledger.clock(first.since),
                            second.channel,
                            second.node,
                            ledger.clock(second.since)
                        );
                        return Some(Witness::new(explanation, vec![first.since, second.since, at]));
                    }
                }
            }
            _ => {}
        }
    }
    None
}

fn reset_replica(replicas: &mut BTreeMap<NodeId, Replica>, node: NodeId) {
    replicas.remove(&node);
    for replica in replicas.values_mut() {
        replica.diverged_from.remove(&node);
    }
}

/// Statistics on periods in which several clients believed that they held the same lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Overlap {
    /// How often a client acquired the lock while another client believed that it held the lock.
    pub(crate) times: u64,
    /// The total time during which more than one client believed that it held the lock.
    pub(crate) total: Nanos,
}

/// Measures lock overlap as clients see it. A client believes that it holds the lock from the delivery until it settles
/// the message or detects the loss of its channel.
pub(crate) fn overlap(history: &History) -> Overlap {
    let locks: BTreeSet<QueueId> = history.locks.iter().copied().collect();
    let mut claims: BTreeMap<ChannelId, (QueueId, BTreeMap<u64, ()>)> = BTreeMap::new();
    let mut shared: BTreeMap<QueueId, Nanos> = BTreeMap::new();
    let mut overlap = Overlap::default();
    if locks.is_empty() {
        return overlap;
    }
    for event in &history.events {
        match &event.kind {
            EventKind::Deliver { channel, queue, delivery }
            | EventKind::GetReply { channel, queue, delivery: Some(delivery) }
                if locks.contains(queue) =>
            {
                claims.insert(*channel, (*queue, BTreeMap::from_iter([(delivery.tag, ())])));
                overlap.times += u64::from(count_claimants(&claims, *queue) > 1);
            }
            EventKind::Settle { channel, tag, settle } => {
                if let Some((_, tags)) = claims.get_mut(channel) {
                    take_settled(tags, *tag, *settle);
                }
                claims.retain(|_, (_, tags)| !tags.is_empty());
            }
            EventKind::ChannelLost { channel, .. } => drop(claims.remove(channel)),
            _ => continue,
        }
        for queue in &locks {
            let more_than_one = count_claimants(&claims, *queue) > 1;
            match shared.get(queue) {
                None if more_than_one => drop(shared.insert(*queue, event.at)),
                Some(since) if !more_than_one => {
                    overlap.total.0 += event.at.0 - since.0;
                    shared.remove(queue);
                }
                _ => {}
            }
        }
    }
    overlap
}

fn count_claimants(claims: &BTreeMap<ChannelId, (QueueId, BTreeMap<u64, ()>)>, queue: QueueId) -> usize {
    claims.values().filter(|(of, _)| *of == queue).count()
}
