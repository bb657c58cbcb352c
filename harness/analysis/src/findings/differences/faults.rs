//! Finds the traffic that RabbitMQ would have treated differently during a fault of a node.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, QueueId};
use ferret_record::{FaultEffect::*, FaultKind, FaultRecord, RecordedKind::Known};
use warren_platform::NodeId;

use super::{
    Case, Run,
    declarations::{Declaration, may_be_deleted},
};
use crate::{
    findings::{duration, quoted},
    ledger::{
        Account, Entry, Evidence, Outcome,
        intervals::TRANSIT_TIME_MAX,
        recording::{DIRECT_REPLY, NEVER, SECOND, Time},
        topology::Window,
    },
};

/// With the default `net_ticktime` of 60 s, Erlang needs 45 to 75 s to declare a silent node down.
const RABBITMQ_DETECTION_TIME_MIN: Time = 45 * SECOND;

/// The effect of one fault on one node.
pub(super) struct NodeFault {
    node: NodeId,
    window: Window,
    effect: Effect,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Down,
    /// The node also has an entry with [`Self::Down`].
    LostPower,
    Paused,
    CutOff,
    SlowDisk,
}

impl NodeFault {
    fn overlaps(&self, from: Time, to: Time) -> bool {
        self.window.overlaps(from, to)
    }

    fn takes_node_out(&self) -> bool {
        !matches!(self.effect, Effect::SlowDisk | Effect::LostPower)
    }

    fn stops_node(&self) -> bool {
        matches!(self.effect, Effect::Down | Effect::Paused)
    }
}

impl std::fmt::Display for NodeFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = match self.effect {
            Effect::Down => "was down",
            Effect::LostPower => "lost its power",
            Effect::Paused => "was paused",
            Effect::CutOff => "was cut off",
            Effect::SlowDisk => "had a disk fault",
        };
        write!(f, "{} {state}", self.node)
    }
}

pub(super) fn of_nodes(evidence: &Evidence<'_>, records: &[FaultRecord]) -> Vec<NodeFault> {
    let failures = evidence.disturbances.node_failures.iter();
    let mut faults: Vec<_> = failures
        .map(|it| NodeFault { node: it.node, window: Window::new(it.at, it.until), effect: Effect::Down })
        .collect();
    for record in records.iter().filter(|record| record.bit) {
        let effect = match record.kind.effect() {
            _ if matches!(record.kind, Known(FaultKind::PowerLoss | FaultKind::Wipe)) => Effect::LostPower,
            Pauses => Effect::Paused,
            Partitions | CutsLinks => Effect::CutOff,
            DelaysWrites => Effect::SlowDisk,
            // A node that is down is in `failures`.
            Stops | Drains | SkewsClock | BlocksConnecting | Other => continue,
        };
        let Some(began) = record.began_ns else { continue };
        let window = Window::new(began, record.ended_ns.unwrap_or(NEVER));
        let nodes = record.nodes.iter().filter_map(|name| name.strip_prefix('n')?.parse().ok());
        faults.extend(nodes.map(|number| NodeFault { node: NodeId(number), window, effect }));
    }
    faults
}

/// Finds the publishes that were answered late or never, although their routing needed no disk and no other node. They
/// were unroutable, or went only to transient queues on the publisher's node.
pub(super) fn delayed_routing(run: &Run<'_>) -> Vec<Case> {
    let Evidence { recording, topology, .. } = run.ledger.evidence;
    let homes = Homes::of(run);
    let cases = run.ledger.accounts.iter().filter_map(|account| {
        let publish = account.publish;
        let connection = recording.connection(publish.channel);
        let is_unroutable = |entry: &Entry| entry.queue.is_none() && !matches!(entry.outcome, Outcome::Unchecked(_));
        let is_local = |queue| {
            let home = homes.declaration(queue, publish.at).and_then(|it| node_of(run, it.channel));
            home == connection.node && !topology.rules(queue, publish.at).durable
        };
        let has_no_queue = account.entries.iter().all(is_unroutable);
        let has_only_local_queues = account.entries.iter().all(|entry| entry.queue.is_some_and(is_local));
        if publish.address.key.starts_with(DIRECT_REPLY) || !(has_no_queue || has_only_local_queues) {
            return None;
        }

        let misses_return = has_no_queue && publish.mandatory && !publish.returned;
        let from = publish.awaited.or(misses_return.then_some(publish.at))?;
        let closed = recording.channel(publish.channel).end.as_ref().map_or(run.ended, |(at, _)| *at);
        let to = publish.answer.map_or(closed, |(at, _)| at);
        // RabbitMQ would not have answered either on a blocked connection, or from a node that does not run.
        let overdue = from + TRANSIT_TIME_MAX;
        let mut held = connection.blocked.iter().chain(&connection.unread);
        let was_held = held.any(|&(start, end)| start <= overdue && end >= from);
        let mut active = run.faults.iter().filter(|fault| fault.overlaps(from, overdue));
        let was_stopped = active.clone().any(|fault| fault.stops_node() && Some(fault.node) == connection.node);
        let fault = active.next().filter(|_| to > overdue && !was_held && !was_stopped)?;
        let text = format!(
            "published {} to {} while {fault}. It needed no replicated queue, but got no answer for {}",
            quoted(recording, account.index),
            publish.address,
            duration(to - from)
        );
        Some(Case { at: publish.sent, channel: publish.channel, publish: Some(account.index), text })
    });
    cases.collect()
}

/// Finds the clients that used a durable classic queue through another node, while the node that would hold the queue
/// on RabbitMQ was out of reach. By default, that is the node through which the queue was first declared.
pub(super) fn replicated_classic_queues(run: &Run<'_>) -> Vec<Case> {
    let recording = run.ledger.evidence.recording;
    let homes = Homes::of(run);
    let case = |queue, channel, from: Time, to: Time| {
        let declaration = homes.declaration(queue, from)?;
        let home = node_of(run, declaration.channel).filter(|home| Some(*home) != node_of(run, channel))?;
        let fault = run.faults.iter().find(|it| it.node == home && it.takes_node_out() && it.overlaps(from, to))?;
        let is_replicated = declaration.spec.durable && !declaration.spec.exclusive;
        (is_replicated && declaration.kind(run).is_classic()).then(|| {
            let name = recording.queue(queue);
            let text = format!("used the classic queue {name} while {fault}. The queue was declared through {home}");
            Case { at: from.max(fault.window.earliest), channel, publish: None, text }
        })
    };
    let consumers = recording.consumers.iter().filter(|it| !recording.connection(it.channel).is_drain);
    let of_consumers = consumers.filter_map(|it| case(it.queue, it.channel, it.attached?, it.until().min(run.ended)));
    let of_publishers =
        run.ledger.entries().filter(|(_, entry)| !entry.is_dead_letter).filter_map(|(account, entry)| {
            let confirmed = account.publish.confirmed()?;
            case(entry.queue?, account.publish.channel, confirmed, confirmed)
        });
    of_consumers.chain(of_publishers).collect()
}

/// Finds the messages that went to another node's consumer while the node of their first consumer was silent, and
/// before RabbitMQ would have given up on that node.
pub(super) fn early_requeues(run: &Run<'_>) -> Vec<Case> {
    let recording = run.ledger.evidence.recording;
    let case = |account: &Account<'_>| {
        account.deliveries.array_windows().find_map(|[first, next]| {
            let node = node_of(run, first.channel).filter(|node| Some(*node) != node_of(run, next.channel))?;
            let is_silent = |fault: &&NodeFault| matches!(fault.effect, Effect::CutOff | Effect::Paused);
            let mut faults = run.faults.iter().filter(is_silent);
            let fault = faults.find(|fault| fault.node == node && fault.overlaps(next.at, next.at))?;
            let began = fault.window.earliest;
            let was_held = first.queue == next.queue && first.until() >= began;
            let is_early = next.at < began + RABBITMQ_DETECTION_TIME_MIN;
            (was_held && is_early && !recording.connection(next.channel).is_drain).then(|| {
                let message = quoted(recording, account.index);
                let delay = duration(next.at - began);
                let text = format!("received {message} {delay} after {fault}, where another consumer had it");
                Case { at: next.at, channel: next.channel, publish: Some(account.index), text }
            })
        })
    };
    run.ledger.accounts.iter().filter_map(case).collect()
}

/// Finds the messages that were dead-lettered while a node was out of reach, from a queue whose settings let RabbitMQ
/// drop a dead letter that its target does not take.
pub(super) fn unprotected_dead_letters(run: &Run<'_>) -> Vec<Case> {
    dead_letters_at_risk(run).into_iter().map(|(_, case)| case).collect()
}

/// Like [`unprotected_dead_letters`], with the source of each.
pub(super) fn dead_letters_at_risk(run: &Run<'_>) -> Vec<(QueueId, Case)> {
    let Evidence { recording, topology, .. } = run.ledger.evidence;
    let case = |account: &Account<'_>| {
        let source = account.entries.iter().find_map(|entry| {
            let queue = entry.queue.filter(|_| matches!(entry.outcome, Outcome::DeadLettered(_)))?;
            let rules = topology.rules(queue, Window::from(entry.entered).latest);
            (rules.known && !rules.dead_letters_at_least_once).then_some(queue)
        })?;
        let mut arrivals = account.entries.iter().filter(|entry| entry.is_dead_letter && entry.queue.is_some());
        let fault = arrivals.find_map(|entry: &Entry| {
            let entered = Window::from(entry.entered);
            run.faults.iter().find(|fault| fault.takes_node_out() && fault.overlaps(entered.earliest, entered.latest))
        })?;
        let message = quoted(recording, account.index);
        let queue = recording.queue(source);
        let text = format!("published {message}, which queue {queue} may have dead-lettered while {fault}");
        let publish = account.publish;
        Some((source, Case { at: publish.sent, channel: publish.channel, publish: Some(account.index), text }))
    };
    run.ledger.accounts.iter().filter_map(case).collect()
}

/// Finds the confirmed messages that a durable classic queue held when its node lost what it had not synced. A message
/// that is not persistent is lost whenever that node stops.
pub(super) fn unsynced_messages(run: &Run<'_>) -> Vec<(QueueId, Case)> {
    let recording = run.ledger.evidence.recording;
    let homes = Homes::of(run);
    let case = |(account, entry): (&Account<'_>, &Entry)| {
        let queue = entry.queue?;
        let rules = run.ledger.evidence.rules_of(entry)?;
        if !rules.known || !rules.kind.is_classic() || !rules.durable || rules.is_temporary() {
            return None;
        }

        let confirmed = account.publish.confirmed()?;
        let last_delivery = account.deliveries.iter().rfind(|delivery| delivery.queue == queue)?.at;
        let home = homes.declaration(queue, confirmed).and_then(|declaration| node_of(run, declaration.channel));
        let fault = run.faults.iter().find(|fault| {
            let destroys = fault.effect == Effect::LostPower || fault.effect == Effect::Down && !account.persistent;
            let is_home = home.is_none_or(|home| home == fault.node);
            destroys && is_home && (confirmed..last_delivery).contains(&fault.window.earliest)
        })?;

        let message = quoted(recording, account.index);
        let text = format!("published {message}, which the classic queue {} held when {fault}", recording.queue(queue));
        let publish = account.publish;
        Some((queue, Case { at: publish.sent, channel: publish.channel, publish: Some(account.index), text }))
    };
    run.ledger.entries().filter_map(case).collect()
}

fn node_of(run: &Run<'_>, channel: ChannelId) -> Option<NodeId> {
    run.ledger.evidence.recording.connection(channel).node
}

/// The declarations that created each queue, in order.
struct Homes<'a>(BTreeMap<QueueId, Vec<&'a Declaration<'a>>>);

impl<'a> Homes<'a> {
    fn of(run: &'a Run<'a>) -> Self {
        let mut latest = BTreeMap::new();
        let mut creations: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for declaration in &run.declarations {
            let Declaration { queue, at, .. } = *declaration;
            if latest.insert(queue, at).is_none_or(|previous| may_be_deleted(run, queue, previous, at)) {
                creations.entry(queue).or_default().push(declaration);
            }
        }
        Self(creations)
    }

    /// Returns the declaration that created the queue which existed `at` that time.
    fn declaration(&self, queue: QueueId, at: Time) -> Option<&'a Declaration<'a>> {
        self.0.get(&queue)?.iter().copied().rfind(|declaration| declaration.at <= at)
    }
}
