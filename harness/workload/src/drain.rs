//! The final drain: empties every queue, through every node, before anything is judged.
//!
//! One client goes round all nodes. Through each it consumes until the queue has been silent for a while and a
//! `basic.get` says that it is empty. It goes round again until every confirmed message has been seen by somebody, or
//! until its time is up: a message may for a while still be held by a connection that the broker has not yet given
//! up, and calling that a loss would be a false alarm.

use std::{rc::Rc, time::Duration};

use ferret_history::{ChannelId, EventKind, QueueId, Settle};
use ferret_scenario::{QueueKind, Scenario};
use warren_platform::{NodeId, Platform};

use super::{
    Floor, PHASE_POLL, Phase, RECONNECT_PAUSE, Role, delivery,
    link::{Incoming, Link, LinkEvent},
};

/// A queue that delivers nothing for so long is taken for empty, and asked by a get.
const SILENCE: Duration = Duration::from_millis(500);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the drain may take its limit while messages still come, which are late where a clock was ahead, or nodes
/// do not answer over a bad network.
const LATE_LIMITS: u32 = 2;
/// A round may begin just before that. It asks each node for each queue, and takes this for each on average, at most.
const VISIT: Duration = Duration::from_secs(5);
const ROUND_MIN: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct DrainPlan {
    /// One role per queue; all with the same client.
    pub roles: Vec<Role>,
    /// How many nodes there are to go through now.
    pub nodes: Rc<dyn Fn() -> usize>,
    /// Virtual time that the drain may take.
    pub limit: Duration,
    /// Queues may still give messages up to others that were found empty: these are asked once more.
    pub twice: bool,
}

/// The most time that the drain of a scenario takes.
pub fn longest(scenario: &Scenario) -> Duration {
    let visits = scenario.queues.len() as u64 * (scenario.cluster.nodes + scenario.cluster.spares);
    let round = VISIT * u32::try_from(visits).unwrap_or(u32::MAX);
    scenario.run.drain * LATE_LIMITS + round.max(ROUND_MIN)
}

/// Waits for the drain phase, drains, and records how that ended.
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
        // A full queue takes dead letters and delayed messages a few at a time, and is empty in between.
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
        // Silence means nothing before `basic.consume-ok`, which a link reports only if it is opened for that.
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

/// Consumes until the queue is silent. It counts as empty only if it has delivered nothing to this consumer.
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

/// Gets first: a queue that is empty needs no consumer. Otherwise consumes until silence, then asks again on a fresh
/// channel.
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
