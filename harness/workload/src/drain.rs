//! The final drain, which empties every queue through every node before the history is checked.
//!
//! One client connects to each node in turn. It consumes until the queue is idle and `basic.get` reports it empty. It
//! repeats this until every confirmed message has been received by some client, or until its time limit. The repetition
//! avoids false reports of loss: a message may still be held by a dead connection that the broker has not timed out
//! yet.

use std::{rc::Rc, time::Duration};

use ferret_history::{ChannelId, EventKind, QueueId, Settle};
use ferret_scenario::{QueueKind, Scenario};
use warren_platform::{NodeId, Platform};

use super::{
    Floor, PHASE_POLL, Phase, RECONNECT_PAUSE, Role, delivery,
    link::{Incoming, Link, LinkEvent},
};

/// If a queue delivers nothing for this long, the drain stops consuming and checks it with `basic.get`.
const SILENCE: Duration = Duration::from_millis(500);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The factor by which the drain may extend its time limit. It does so while messages still arrive (late, because a
/// clock was ahead) or nodes are unreachable.
const LATE_LIMITS: u32 = 2;
/// The time budget for draining one queue through one node. It bounds the last round, which may start just before the
/// deadline.
const VISIT: Duration = Duration::from_secs(5);
const ROUND_MIN: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct DrainPlan {
    /// One role per queue; all with the same client.
    pub roles: Vec<Role>,
    /// Returns the current number of nodes.
    pub nodes: Rc<dyn Fn() -> usize>,
    /// Virtual time that the drain may take.
    pub limit: Duration,
    /// Whether to run at least two rounds, because a queue may dead-letter into one that was already found empty.
    pub twice: bool,
}

/// Returns an upper bound on the duration of the scenario's drain.
pub fn longest(scenario: &Scenario) -> Duration {
    let visits = scenario.queues.len() as u64 * (scenario.cluster.nodes + scenario.cluster.spares);
    let round = VISIT * u32::try_from(visits).unwrap_or(u32::MAX);
    scenario.run.drain * LATE_LIMITS + round.max(ROUND_MIN)
}

/// Waits for the drain phase, empties all queues and records whether that succeeded.
pub async fn run<P: Platform>(platform: P, plan: DrainPlan, floor: Rc<Floor>) {
    while floor.phase.get() < Phase::Drain {
        platform.sleep(PHASE_POLL).await;
    }
    floor.busy.set(floor.busy.get() + 1);
    let began = platform.now();
    let (mut troubles, mut rounds) = (Vec::new(), 0);
    let complete = loop {
        let passed = platform.now() - began;
        let last_round = passed >= plan.limit;
        troubles.clear();
        rounds += 1;
        floor.recorder.record(EventKind::DrainBegan);
        let unseen = floor.recorder.confirmed_unseen();
        for role in &plan.roles {
            for hop in 0..(plan.nodes)() {
                let (node, address) = (role.choose)(hop);
                if let Err(trouble) = drain_through(&platform, role, node, &address, &floor).await {
                    troubles.push(format!("{} through {node}: {trouble}", role.setup.queue));
                }
            }
        }
        let all_seen = floor.recorder.confirmed_unseen() == 0 && (rounds > 1 || !plan.twice);
        // A length-limited queue accepts dead letters and delayed messages a few at a time, and appears empty in
        // between.
        if !all_seen && last_round && floor.recorder.confirmed_unseen() < unseen {
            troubles.push("messages still came in the last round".to_owned());
        }
        if troubles.is_empty() && (all_seen || last_round) {
            break true;
        }
        if passed >= plan.limit * LATE_LIMITS {
            break false;
        }
        platform.sleep(RECONNECT_PAUSE).await;
    };
    floor.recorder.record(EventKind::DrainEnded { complete, reason: troubles.join("; ") });
    floor.busy.set(floor.busy.get() - 1);
}

async fn drain_through<P: Platform>(
    platform: &P,
    role: &Role,
    node: NodeId,
    address: &str,
    floor: &Floor,
) -> Result<(), String> {
    let mut link = role.open(platform, floor, address).await?;
    let refuses_get = refuses_get(role, &link);
    if refuses_get {
        // The idle timeout is valid only after `basic.consume-ok`. Reopen the link with reporting of that reply
        // enabled.
        link.close().await;
        let mut role = role.clone();
        role.setup.tells_attached = true;
        link = role.open(platform, floor, address).await?;
    }
    let channel = floor.recorder.channel_opened(role.client, node);
    let result = match refuses_get {
        true => empty_by_consuming(platform, role, floor, &mut link, channel).await,
        false => empty(platform, role, floor, &mut link, channel).await,
    };
    if result.is_ok() {
        link.close().await;
    }
    let reason = result.clone().err().unwrap_or_else(|| "found empty".into());
    floor.recorder.record(EventKind::ChannelLost { channel, reason });
    result
}

/// RabbitMQ refuses `basic.get` on a quorum queue with a single active consumer.
fn refuses_get(role: &Role, link: &Link) -> bool {
    role.setup.kind == QueueKind::Quorum
        && role.setup.arguments.inner().contains_key("x-single-active-consumer")
        && matches!(link, Link::Native(link) if link.product().starts_with("RabbitMQ"))
}

/// Consumes until the queue is idle. Succeeds only if the queue delivered nothing to this consumer.
async fn empty_by_consuming<P: Platform>(
    platform: &P,
    role: &Role,
    floor: &Floor,
    link: &mut Link,
    channel: ChannelId,
) -> Result<(), String> {
    let (queue, prefetch) = (role.queue, role.setup.prefetch);
    floor.recorder.record(EventKind::Subscribe { channel, queue, prefetch, no_ack: false });
    link.consume(&role.setup.queue, false);
    let (mut timeout, mut result) = (ANSWER_TIMEOUT, Err("no answer to a consume within 5 s".to_owned()));
    loop {
        match next(platform, link, timeout).await {
            Some(LinkEvent::Consuming(_)) => (timeout, result) = (SILENCE, Ok(())),
            Some(LinkEvent::Delivered(incoming)) => {
                take(floor, link, channel, queue, &incoming);
                result = Err("not found empty yet".into());
            }
            Some(LinkEvent::Closed(reason)) => return Err(reason),
            Some(_) => {}
            None => return result,
        }
    }
}

/// Succeeds if `basic.get` finds the queue empty. Otherwise consumes until the queue is idle and returns an error, so
/// that the next round checks again on a new channel.
async fn empty<P: Platform>(
    platform: &P,
    role: &Role,
    floor: &Floor,
    link: &mut Link,
    channel: ChannelId,
) -> Result<(), String> {
    let queue = role.queue;
    floor.recorder.record(EventKind::Get { channel, queue, no_ack: false });
    link.get(&role.setup.queue, false);
    match next(platform, link, ANSWER_TIMEOUT).await {
        Some(LinkEvent::Got(None)) => {
            floor.recorder.record(EventKind::GetReply { channel, queue, delivery: None });
            return Ok(());
        }
        Some(LinkEvent::Got(Some(incoming))) => {
            let delivery = Some(delivery(&incoming));
            floor.recorder.record(EventKind::GetReply { channel, queue, delivery });
            floor.note_letter(channel, &incoming);
            ack(floor, link, channel, &incoming);
        }
        Some(LinkEvent::Closed(reason)) => return Err(reason),
        Some(_) => return Err("an answer that nobody asked for".into()),
        None => return Err("no answer to a get within 5 s".into()),
    }
    let prefetch = role.setup.prefetch;
    floor.recorder.record(EventKind::Subscribe { channel, queue, prefetch, no_ack: false });
    link.consume(&role.setup.queue, false);
    loop {
        match next(platform, link, SILENCE).await {
            Some(LinkEvent::Delivered(incoming)) => take(floor, link, channel, queue, &incoming),
            Some(LinkEvent::Closed(reason)) => return Err(reason),
            Some(_) => {}
            None => return Err("not found empty yet".into()),
        }
    }
}

async fn next<P: Platform>(platform: &P, link: &mut Link, limit: Duration) -> Option<LinkEvent> {
    tokio::select! {
        biased;
        event = link.next() => Some(event),
        () = platform.sleep(limit) => None,
    }
}

fn take(floor: &Floor, link: &mut Link, channel: ChannelId, queue: QueueId, incoming: &Incoming) {
    floor.recorder.record(EventKind::Deliver { channel, queue, delivery: delivery(incoming) });
    floor.note_letter(channel, incoming);
    ack(floor, link, channel, incoming);
}

fn ack(floor: &Floor, link: &mut Link, channel: ChannelId, incoming: &Incoming) {
    let settle = Settle::Ack { multiple: false };
    floor.recorder.record(EventKind::Settle { channel, tag: incoming.tag, settle });
    link.settle(incoming.tag, settle);
}
