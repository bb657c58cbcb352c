//! Part of `liveness`: a message that a queue assigns to a consumer reaches the client.
//!
//! The queue picks a consumer, the consumer's node sends the message, and the client receives it. Each step follows log
//! order, so a message that a later one has overtaken is stuck. The last message must be sent within the bound.
//!
//! These cases are exempt:
//! - messages that the channel declined, or that the queue revoked when it declared the node lost;
//! - assignments to a consumer that is older than the channel, or made just after a restart. Both may belong to a
//!   channel with the same number in the node's previous incarnation;
//! - the order on a node that installed a snapshot, because it then learns of its assignments in a different order;
//! - overtaking by an older message on a channel with a shared prefetch, because the queue may never learn that the
//!   channel declined a message;
//! - assignments to a lagging node from a queue that is deleted before the bound.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use ferret_events::{ChannelId, EventKind};
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    analysis::{
        applied_log::LogEffect,
        ledger::{Ledger, Position},
        pairing::{self, AssignmentId, BrokerChannel},
        subjects::Subject,
        verdict::{Tally, Witness, seconds},
    },
    queues::settles::{AssignmentEnd, assignment_ends},
};

/// How long a restarted node may take to replay its log, in virtual nanoseconds.
const REPLAY_MAX_NS: u64 = 5_000_000_000;

/// An assignment of a message to a consumer.
struct Assignment {
    at: Position,
    consumer: u64,
    /// When the consumer was attached.
    attached: Position,
    id: AssignmentId,
}

/// The facts that can explain why an assignment was not sent.
struct Excuses {
    ends: Rc<BTreeMap<AssignmentId, Option<AssignmentEnd>>>,
    restarts: RestartTimes,
    /// How long a node may take to send a message, in virtual nanoseconds.
    timeout: u64,
}

/// Returns the number of assignments to consumers on known channels, and a witness for the first that did not reach its
/// client. `timeout` is in virtual nanoseconds.
pub(crate) fn check_assignments_sent(ledger: &Ledger<'_>, timeout: u64) -> Tally {
    let assignments = assignments_by_channel(ledger);
    let excuses = Excuses { ends: assignment_ends(ledger), restarts: restart_times(ledger), timeout };
    let snapshots: BTreeMap<(NodeId, GroupId), Position> = ledger
        .observations()
        .filter_map(|(at, node, observation)| match *observation {
            Observation::SnapshotInstalled { group, .. } => Some(((node, group), at)),
            _ => None,
        })
        .collect();
    let mut received: BTreeMap<ChannelId, BTreeSet<u64>> = BTreeMap::new();
    for receipt in &ledger.receipts {
        received.entry(receipt.channel).or_default().insert(receipt.delivery.tag);
    }
    let sharing: BTreeSet<ChannelId> = (ledger.external_events())
        .filter_map(|(_, event)| match event.kind {
            EventKind::SharedPrefetch { channel, .. } => Some(channel),
            _ => None,
        })
        .collect();
    let mut checked = 0;
    for (&channel, broker_channel) in pairing::broker_channels(ledger).iter() {
        let until = channel_end(ledger, channel, broker_channel);
        let on_channel = assignments.get(&(broker_channel.node, broker_channel.number)).map_or(&[][..], Vec::as_slice);
        let from = on_channel.partition_point(|assignment| assignment.at < broker_channel.opened);
        let to = on_channel.partition_point(|assignment| assignment.at < until);
        let on_channel = &on_channel[from..to.max(from)];
        checked += on_channel.len() as u64;
        let ordered = |assignment: &Assignment, later: &Assignment| {
            snapshots.get(&(broker_channel.node, assignment.id.group)).is_none_or(|at| *at < broker_channel.opened)
                && !(sharing.contains(&channel) && later.id.message < assignment.id.message)
        };
        let witness = find_unsent(ledger, channel, broker_channel, on_channel, &excuses, until, ordered)
            .or_else(|| find_unreceived(ledger, channel, broker_channel, received.get(&channel)?));
        if witness.is_some() {
            return Tally { checked, violation: witness };
        }
    }
    Tally::holds(checked)
}

/// Returns the assignments for each node and channel number, in time order.
fn assignments_by_channel(ledger: &Ledger<'_>) -> BTreeMap<(NodeId, u64), Vec<Assignment>> {
    let mut assignments: BTreeMap<(NodeId, u64), Vec<Assignment>> = BTreeMap::new();
    for (&group, log) in
        ledger.applied_log().queues.iter().filter(|(_, log)| log.from_start && log.incomplete.is_none())
    {
        let mut attached: BTreeMap<(NodeId, u64, u64), Position> = BTreeMap::new();
        for effect in &log.effects {
            match *effect.observation {
                Observation::ConsumerAttached { owner, channel, consumer, .. } => {
                    attached.insert((owner, channel, consumer), effect.at);
                }
                Observation::Assigned { message, owner, channel, consumer: Some(consumer), count, .. } => {
                    let attached = attached.get(&(owner, channel, consumer)).copied().unwrap_or(effect.at);
                    let id = AssignmentId { group, message, count };
                    assignments.entry((owner, channel)).or_default().push(Assignment {
                        at: effect.at,
                        consumer,
                        attached,
                        id,
                    });
                }
                // The channel declined the message because its shared prefetch was full, so no delivery is expected.
                Observation::Unseen { message, owner, channel, .. } => {
                    let assignments = assignments.entry((owner, channel)).or_default();
                    let is_declined =
                        |assignment: &Assignment| (assignment.id.group, assignment.id.message) == (group, message);
                    assignments.iter().rposition(is_declined).map(|index| assignments.remove(index));
                }
                _ => {}
            }
        }
    }
    assignments.values_mut().for_each(|assignments| assignments.sort_by_key(|assignment| assignment.at));
    assignments
}

/// Returns the position at which the client lost the channel or the node exited, whichever is first. A restarted node
/// reuses channel numbers.
fn channel_end(ledger: &Ledger<'_>, channel: ChannelId, broker_channel: &BrokerChannel) -> Position {
    let lost = ledger.channels.get(&channel).and_then(|channel| channel.lost);
    let crash =
        ledger.crashes.iter().find(|crash| crash.node == broker_channel.node && crash.at > broker_channel.opened);
    let end = ledger.history.events.len();
    lost.unwrap_or(end).min(crash.map_or(end, |crash| crash.at))
}

fn find_unsent(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    broker_channel: &BrokerChannel,
    assignments: &[Assignment],
    excuses: &Excuses,
    until: Position,
    ordered: impl Fn(&Assignment, &Assignment) -> bool,
) -> Option<Witness> {
    let &Excuses { ref ends, ref restarts, timeout } = excuses;
    let sent: BTreeSet<AssignmentId> = broker_channel.sent.values().copied().collect();
    // For each consumer, the next later assignment that was sent.
    let mut served: BTreeMap<(GroupId, u64), &Assignment> = BTreeMap::new();
    for assignment in assignments.iter().rev().filter(|assignment| assignment.attached >= broker_channel.opened) {
        let id = assignment.id;
        let key = (assignment.id.group, assignment.consumer);
        if sent.contains(&id) {
            served.insert(key, assignment);
            continue;
        }
        let end = ends.get(&id).copied().flatten();
        let replays =
            |back: &u64| ledger.time(assignment.at).0.checked_sub(*back).is_some_and(|since| since < REPLAY_MAX_NS);
        if end.is_some_and(|end| end.revoked) || restarts.get(&broker_channel.node).into_iter().flatten().any(replays) {
            continue;
        }
        let name = || {
            let message = id.message;
            let group = ledger.group(id.group);
            let node = broker_channel.node;
            format!(
                "message {message} of {group} was given to {} at {}",
                ledger.client(channel),
                ledger.clock(assignment.at)
            ) + &format!(", but {node} never sent it")
        };
        if let Some(later) = served.get(&key).filter(|later| ordered(assignment, later)) {
            let explanation =
                format!("{}, although it sent message {}, given to the same consumer later", name(), later.id.message);
            return Some(Witness::new(explanation, vec![assignment.at, later.at]).about(Subject::Channel(channel)));
        }
        let due = ledger.fault_intervals().deadline(ledger.time(assignment.at).0, timeout);
        let until = ledger.history.events.get(until).map_or(ledger.end(), |event| event.at);
        let held = end.is_none_or(|end| ledger.time(end.at).0 > due);
        let deleted = || {
            let ended = |effect: &&LogEffect<'_>| matches!(effect.observation, Observation::QueueEnded { .. });
            let ended = ledger.applied_log().queues[&id.group].effects.iter().rfind(ended);
            ended.is_some_and(|effect| ledger.time(effect.at).0 <= due)
        };
        let is_overdue = until.0 > due && held;
        if is_overdue && !deleted() {
            let explanation = format!("{}, and the channel stayed open for more than {}", name(), seconds(timeout));
            return Some(Witness::new(explanation, vec![assignment.at]).about(Subject::Channel(channel)));
        }
    }
    None
}

/// The restart times of each node, in virtual nanoseconds.
type RestartTimes = BTreeMap<NodeId, Vec<u64>>;

fn restart_times(ledger: &Ledger<'_>) -> RestartTimes {
    let mut down: BTreeSet<NodeId> = BTreeSet::new();
    let mut restarts = RestartTimes::new();
    for (_, event) in ledger.external_events() {
        match event.kind {
            EventKind::NodeDown { node, .. } => drop(down.insert(node)),
            EventKind::NodeUp { node } if down.remove(&node) => restarts.entry(node).or_default().push(event.at.0),
            _ => {}
        }
    }
    restarts
}

/// Finds a delivery that was sent but never received, although a later delivery on the channel was. TCP preserves
/// order, so this must not happen.
fn find_unreceived(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    broker_channel: &BrokerChannel,
    received: &BTreeSet<u64>,
) -> Option<Witness> {
    let last = received.last()?;
    let (tag, id) = broker_channel.sent.range(..last).find(|(tag, _)| !received.contains(tag))?;
    let arrived = ledger.receipts.iter().find(|seen| seen.channel == channel && seen.delivery.tag == *last)?;
    let explanation = format!(
        "{} sent message {} of {} to {} with tag {tag}; it never arrived, although tag {last}, sent after it, did at {}",
        broker_channel.node,
        id.message,
        ledger.group(id.group),
        ledger.client(channel),
        ledger.clock(arrived.received)
    );
    Some(Witness::new(explanation, vec![arrived.received]).about(Subject::Numbered(id.group, id.message)))
}
