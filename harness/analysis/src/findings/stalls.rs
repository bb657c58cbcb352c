//! Finds clients that made no progress during or after a fault, although the cluster could have served them.
//!
//! Ferret is sure of that in three cases: a resource alarm blocks only publishers, a cluster of three or more nodes
//! works without one of them, and a client can reconnect as soon as a short fault is over. It also finds the publishers
//! that wait without a timeout for a confirm that a step withholds.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, QueueId};
use ferret_record::{Fact, Facts, FindingName, InvariantResult, Service};

use super::{Case, Conclusion, Unserved, counted, duration, holds, violated_by};
use crate::ledger::{
    Account, Evidence, Ledger,
    intervals::{Outage, TRANSIT_TIME_MAX},
    recording::{Consumer, EndCause, ExitCause, NEVER, Process, Publish, Recording, SECOND, Time},
};

/// A shorter pause can be an election, or a client's backoff.
const STALL_MIN: Time = 10 * SECOND;
/// A client may need this long to subscribe again after a short fault, besides the time for its current job.
const RESUME_MAX: Time = 30 * SECOND;
/// A publisher that waits for one confirm this long probably has no timeout. The usual ones are 30 s and 60 s.
const CONFIRM_WAIT_MAX: Time = 120 * SECOND;
/// A publisher is steady if it has sent this many messages, and has not paused for this many times its usual interval.
const STEADY: u64 = 3;

pub struct Stall {
    pub queue: QueueId,
    pub length: Time,
    from: Time,
    channel: ChannelId,
    kind: Kind,
}

impl Stall {
    pub fn unserved(&self) -> Unserved {
        let service = if matches!(self.kind, Kind::Publisher(_) | Kind::WithheldConfirm) {
            Service::Confirms
        } else {
            Service::Deliveries
        };
        Unserved { queue: self.queue, service, from: self.from, length: self.length }
    }
}

#[derive(Clone, Copy)]
enum Kind {
    BlockedConsumer,
    /// Whether the client had opened a connection in time, and was late only with its subscription.
    LateConsumer {
        had_connected: bool,
    },
    Consumer(Outage),
    Publisher(Outage),
    WithheldConfirm,
}

/// Returns the stalls, longest first.
pub fn find(ledger: &Ledger<'_>, conclusion: &Conclusion) -> Vec<Stall> {
    let ended = conclusion.ending.at;
    let mut stalls = blocked_consumers(ledger.evidence, ended);
    stalls.extend(late_consumers(ledger));
    stalls.extend(conclusion.delayed_publishes.iter().filter_map(|began| withheld_confirm(ledger, *began, ended)));
    for outage in &ledger.evidence.disturbances.outages {
        let outage = Outage { to: outage.to.min(ended), ..*outage };
        if outage.to >= outage.from + STALL_MIN {
            stalls.extend(consumers(ledger, outage));
            stalls.extend(publishers(ledger, outage));
        }
    }
    stalls.retain(|stall| stall.length >= STALL_MIN);
    stalls.sort_by_key(|stall| std::cmp::Reverse(stall.length));
    stalls
}

pub fn check(evidence: &Evidence<'_>, stalls: &[Stall]) -> InvariantResult {
    let recording = evidence.recording;
    let case = |stall: &Stall| {
        let queue = recording.queue(stall.queue);
        let length = duration(stall.length);
        let state = |outage: Outage| if outage.is_partition { "cut off" } else { "down" };
        let text = match stall.kind {
            Kind::BlockedConsumer => format!(
                "could not ack its messages from queue {queue} for {length}, because the broker had blocked the same \
                 connection for publishing"
            ),
            Kind::LateConsumer { .. } => format!(
                "needed {length} to subscribe to queue {queue} again, although its connection had been closed and no \
                 fault was active"
            ),
            Kind::WithheldConfirm => format!(
                "waited {length} for a withheld confirm from queue {queue}, and published nothing meanwhile. Give that \
                 wait a timeout, and send the message again"
            ),
            Kind::Consumer(outage) => {
                format!(
                    "consumed nothing from queue {queue} for {length}, while only {} was {}",
                    outage.node,
                    state(outage)
                )
            }
            Kind::Publisher(outage) => {
                format!(
                    "got no message into queue {queue} for {length}, while only {} was {}",
                    outage.node,
                    state(outage)
                )
            }
        };
        Case { at: stall.from, channel: stall.channel, publish: None, text }
    };
    let facts = stalls.first().map(|stall| facts(recording, stall)).unwrap_or_default();
    let blocks: usize = recording.connections.iter().map(|connection| connection.blocked.len()).sum();
    let lost = recording.consumers.iter().filter(|consumer| lost_at(consumer).is_some()).count();
    let checked = blocks + evidence.disturbances.outages.len() + lost + stalls.len();
    violated_by(
        holds(
            FindingName::Stalls,
            "clients keep working while the cluster can serve them",
            checked,
            "alarms and interruptions",
        ),
        recording,
        stalls.iter().map(case),
        |count| format!("{} although the cluster was available", counted(count, "client stalled", "clients stalled")),
        facts,
    )
}

fn facts(recording: &Recording, stall: &Stall) -> Facts {
    match stall.kind {
        Kind::BlockedConsumer => Fact::AcksBlocked.into(),
        Kind::LateConsumer { had_connected } => {
            Facts::from(Fact::SubscribedLate).with(Fact::Reconnected, had_connected)
        }
        Kind::WithheldConfirm => Facts::NONE,
        Kind::Consumer(outage) | Kind::Publisher(outage) => {
            let connection = recording.connection(stall.channel);
            let closed = connection.end.as_ref().map_or(NEVER, |(at, _)| *at);
            let has_noticed = closed < outage.from + stall.length / 2;
            Facts::from(Fact::WaitedForNode)
                .with(Fact::ConnectionLost, has_noticed)
                .with(Fact::NodeCutOff, outage.is_partition)
                .with(Fact::DeadConnection, !has_noticed && !outage.is_partition)
                .with(Fact::HasHeartbeats, connection.heartbeat > 0)
        }
    }
}

/// Finds the publish that a `delay-publish` has held from `began` on, if its process did nothing but wait for it.
fn withheld_confirm(ledger: &Ledger<'_>, began: Time, ended: Time) -> Option<Stall> {
    let recording = ledger.evidence.recording;
    let answered = |account: &Account<'_>| account.publish.answer.map_or(ended, |(at, _)| at.min(ended));
    let mut later = ledger.accounts.iter().filter(|account| account.publish.at >= began);
    let held = later.find(|it| it.publish.confirms && answered(it) >= it.publish.sent + CONFIRM_WAIT_MAX)?;

    let Publish { sent, channel, .. } = *held.publish;
    let waiting = sent + TRANSIT_TIME_MAX..answered(held);
    let mut meanwhile = recording.publishes.iter().filter(|publish| waiting.contains(&publish.sent));
    if meanwhile.any(|publish| recording.client_name(publish.channel) == recording.client_name(channel)) {
        return None;
    }

    let queue = held.entries.iter().find_map(|entry| entry.queue)?;
    Some(Stall { queue, length: waiting.end - sent, from: sent, channel, kind: Kind::WithheldConfirm })
}

/// The broker does not read a blocked connection, so the acks of its consumers wait too.
fn blocked_consumers(evidence: &Evidence<'_>, ended: Time) -> Vec<Stall> {
    let recording = evidence.recording;
    let mut stalls = BTreeMap::new();
    for delivery in recording.consumed() {
        let connection = recording.connection(delivery.channel);
        for &(blocked, unblocked) in &connection.blocked {
            let to = unblocked.min(ended).min(connection.end.as_ref().map_or(NEVER, |(at, _)| *at));
            // A delivery that is settled much later was not waiting for the end of the alarm.
            let was_settled_promptly = delivery.until() <= to + TRANSIT_TIME_MAX || to == ended;
            let waited_for_unblock = delivery.until() >= to && was_settled_promptly;
            if waited_for_unblock {
                let from = blocked.max(delivery.at);
                let length = to.saturating_sub(from);
                let stall = Stall {
                    queue: delivery.queue,
                    length,
                    from,
                    channel: delivery.channel,
                    kind: Kind::BlockedConsumer,
                };
                stalls.entry((recording.channel(delivery.channel).client, blocked)).or_insert(stall);
            }
        }
    }
    stalls.into_values().collect()
}

fn lost_at(consumer: &Consumer) -> Option<Time> {
    consumer.end.as_ref().filter(|(_, cause)| *cause == EndCause::ConnectionLost).map(|(at, _)| *at)
}

/// Finds the consumers whose connection was closed, and that subscribed again late while messages waited.
fn late_consumers(ledger: &Ledger<'_>) -> Vec<Stall> {
    let Evidence { recording, disturbances, .. } = ledger.evidence;
    let process = |channel| &recording.connection(channel).process;
    let mut longest_jobs: BTreeMap<&Option<Process>, Time> = BTreeMap::new();
    for delivery in recording.consumed() {
        let longest = longest_jobs.entry(process(delivery.channel)).or_default();
        *longest = delivery.acked().map_or(0, |at| at - delivery.at).max(*longest);
    }
    let mut latest: BTreeMap<_, &Consumer> = BTreeMap::new();
    let mut stalls = Vec::new();
    for next in recording.consumers.iter().filter(|it| recording.connection(it.channel).service().is_some()) {
        let Some(previous) = latest.insert((process(next.channel), next.queue), next) else { continue };
        let Consumer { queue, channel, .. } = *previous;
        let Some(from) = lost_at(previous).filter(|_| recording.connection(channel).forgotten.is_none()) else {
            continue;
        };
        let length = next.asked.saturating_sub(from);
        let job = longest_jobs.get(process(channel)).copied().unwrap_or(0);
        if length < RESUME_MAX + job || recording.next_exit(channel, from).is_some_and(|exit| exit.at < next.asked) {
            continue;
        }
        // After a long fault, a client may rightly have backed off for as long.
        let disturbed: Time = disturbances.active.overlapping(from, next.asked).map(|(from, to)| to - from).sum();
        if disturbed < STALL_MIN && has_waited(ledger, queue, from, next.asked) {
            let had_connected = recording.connection(next.channel).opened < from + RESUME_MAX;
            stalls.push(Stall { queue, length, from, channel, kind: Kind::LateConsumer { had_connected } });
        }
    }
    stalls
}

/// Only a replicated queue is certain to work without one node.
fn is_replicated(evidence: &Evidence<'_>, queue: QueueId, at: Time) -> bool {
    evidence.topology.rules(queue, at).is_quorum()
}

/// Returns when the channel's process finished its work, or was stopped at the end.
fn gone(evidence: &Evidence<'_>, channel: ChannelId, since: Time) -> Time {
    let exit = evidence.recording.next_exit(channel, since);
    exit.filter(|exit| matches!(exit.cause, ExitCause::Finished | ExitCause::Retired)).map_or(NEVER, |exit| exit.at)
}

fn consumers(ledger: &Ledger<'_>, outage: Outage) -> Vec<Stall> {
    let evidence = ledger.evidence;
    let recording = evidence.recording;
    let process = |channel| &recording.connection(channel).process;
    let is_on_node = |channel| recording.connection(channel).node == Some(outage.node);
    let was_subscribed = |consumer: &&Consumer| {
        consumer.attached.is_some_and(|at| at <= outage.from) && consumer.until() + TRANSIT_TIME_MAX >= outage.from
    };
    let mut stalls = BTreeMap::new();
    for consumer in recording.consumers.iter().filter(was_subscribed) {
        let Consumer { queue, channel, .. } = *consumer;
        if !is_on_node(channel) || !is_replicated(evidence, queue, outage.from) {
            continue;
        }
        let successors = recording.consumers.iter().filter(|other| {
            let does_same_work = other.queue == queue && process(other.channel) == process(channel);
            does_same_work && other.until() > outage.from + TRANSIT_TIME_MAX
        });
        let moved = successors.filter(|other| !is_on_node(other.channel)).filter_map(|other| other.attached).min();
        let to = moved.unwrap_or(NEVER).min(outage.to);
        let length = to.min(gone(evidence, channel, consumer.asked).max(outage.from)).saturating_sub(outage.from);
        // A partition need not stop a node's deliveries, so a message must have waited.
        if !outage.is_partition || has_waited(ledger, queue, outage.from, to) {
            let stall = Stall { queue, length, from: outage.from, channel, kind: Kind::Consumer(outage) };
            stalls.insert((process(channel), queue), stall);
        }
    }
    stalls.into_values().collect()
}

/// Returns whether the queue had a message and delivered nothing for [`STALL_MIN`] within the interval.
fn has_waited(ledger: &Ledger<'_>, queue: QueueId, from: Time, to: Time) -> bool {
    let recording = ledger.evidence.recording;
    let is_delivering = recording.consumed().any(|it| it.queue == queue && (from + STALL_MIN..to).contains(&it.at));
    let mut entries = ledger.entries().filter(|(_, entry)| entry.queue == Some(queue) && !entry.is_dead_letter);
    !is_delivering
        && entries.any(|(account, entry)| {
            let held_until = ledger.evidence.held_until(account, queue).unwrap_or(0);
            account.publish.confirmed().is_some_and(|confirmed| confirmed.max(held_until) + STALL_MIN <= to)
                && entry.settled.is_none_or(|settled| settled.0 >= to)
        })
}

fn publishers(ledger: &Ledger<'_>, outage: Outage) -> Vec<Stall> {
    let evidence = ledger.evidence;
    let mut streams: BTreeMap<(&Option<Process>, QueueId), Vec<&Account<'_>>> = BTreeMap::new();
    for account in &ledger.accounts {
        let connection = evidence.recording.connection(account.publish.channel);
        let queue = account.entries[0].queue.filter(|queue| is_replicated(evidence, *queue, outage.from));
        if let Some(queue) = queue.filter(|_| connection.is_of_application()) {
            streams.entry((&connection.process, queue)).or_default().push(account);
        }
    }
    streams.into_iter().filter_map(|((_, queue), accounts)| publisher(evidence, outage, queue, &accounts)).collect()
}

/// `accounts` has the publishes of one process to `queue`, in order.
fn publisher(evidence: &Evidence<'_>, outage: Outage, queue: QueueId, accounts: &[&Account<'_>]) -> Option<Stall> {
    let publishes = || accounts.iter().map(|account| account.publish);
    let is_on_node = |channel| evidence.recording.connection(channel).node == Some(outage.node);
    let progress = publishes().filter_map(|publish| match publish.confirms {
        true => publish.confirmed(),
        false => Some(publish.at).filter(|_| !is_on_node(publish.channel)),
    });
    // Confirms that were under way can arrive just after the fault has begun.
    let to = progress.filter(|at| *at > outage.from + TRANSIT_TIME_MAX).min().unwrap_or(NEVER).min(outage.to);
    let has_moved =
        publishes().any(|it| !is_on_node(it.channel) && (outage.from..to).contains(&it.confirmed().unwrap_or(NEVER)));

    let unanswered = publishes().find(|publish| {
        let answered = publish.answer.map_or(NEVER, |(at, _)| at);
        let has_succeeded = publish.confirmed().is_some_and(|at| at < to);
        let was_pending = publish.awaited.is_some() && answered >= outage.from;
        was_pending && is_on_node(publish.channel) && !has_succeeded
    });
    let before = &accounts[..accounts.partition_point(|account| account.publish.at < outage.from)];
    let steady = before.last().map(|account| account.publish).filter(|last| {
        let interval = (last.at - before[0].publish.at) / (before.len() as u64 - 1).max(1);
        let was_steady =
            before.len() as u64 >= STEADY && last.at + (STEADY * interval).max(TRANSIT_TIME_MAX) >= outage.from;
        let has_more = publishes().any(|publish| publish.at >= to);
        let was_frequent = STEADY * interval < STALL_MIN;
        let would_have_published = was_steady && was_frequent && has_more;
        would_have_published && is_on_node(last.channel)
    });
    let publish = steady.or(unanswered).filter(|_| !has_moved)?;
    let from = publish.at.max(outage.from);
    let length = to.min(gone(evidence, publish.channel, publish.at)).saturating_sub(from);
    Some(Stall { queue, length, from, channel: publish.channel, kind: Kind::Publisher(outage) })
}
