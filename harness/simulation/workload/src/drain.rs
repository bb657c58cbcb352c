//! The final drain, which empties every queue through every node before the history is checked.
//!
//! One client connects to each node in turn. It consumes until the queue is idle and `basic.get` reports it empty. It
//! repeats this until every confirmed message has been received by some client, or until its time limit. The repetition
//! avoids false reports of loss: a message may still be held by a dead connection that the broker has not timed out
//! yet. A full dead-letter queue gets its messages a few at a time, so the drain also waits for the broker's next try.
//!
//! A stream keeps its messages. The drain reads it once, and continues through each node where the last one ended.

use std::{rc::Rc, time::Duration};

use ferret_engine::clients::{DRAIN_LIMIT_FACTOR_MAX, drain_follows_arrivals};
use ferret_events::{ChannelId, CloseReason, EventKind, History, QueueId, QueueRules, Settle, conditions::Broker};
use ferret_model::QueueKind;
use warren_platform::{NodeId, Platform};

use super::{
    ClientConfig, PHASE_POLL, Phase, RECONNECT_DELAY, WorkloadState, dead_letters, delivery,
    link::{Incoming, Link, LinkEvent},
    link_error::LinkError,
    stream::StreamCursor,
};
pub use crate::compat::drain::*;

/// If a queue delivers nothing for this long, the drain stops consuming and checks it with `basic.get`.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Warren sends a refused dead letter again after 1 s. The checkers allow 2 s for a message to arrive.
const DEAD_LETTER_RETRY_MAX: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub struct DrainPlan {
    /// One role per queue; all with the same client.
    pub roles: Vec<ClientConfig>,
    /// Returns the current number of nodes.
    pub nodes: Rc<dyn Fn() -> usize>,
    /// Virtual time that the drain may take.
    pub limit: Duration,
    /// Whether to run at least two rounds, because a queue may dead-letter into one that was already found empty.
    pub twice: bool,
}

/// Waits for the drain phase, empties all queues and records whether that succeeded.
pub async fn run<P: Platform>(platform: P, plan: DrainPlan, workload: Rc<WorkloadState>) {
    while workload.phase.get() < Phase::Drain {
        platform.sleep(PHASE_POLL).await;
    }
    workload.busy.set(workload.busy.get() + 1);
    let began = platform.now();
    if workload.recorder.sees_only_clients() {
        wait_for_returns(&platform, &workload).await;
    }

    let retries_dead_letters = workload.recorder.read(may_retry_dead_letters);
    let mut last_arrival = began;
    let mut errors = Vec::new();
    let mut rounds = 0;
    let cursors: Vec<_> =
        plan.roles.iter().map(|role| role.setup.is_of_stream().then(StreamCursor::of_drain)).collect();
    let complete = loop {
        let round_began = platform.now();
        let elapsed = round_began - began;
        let last_round = elapsed >= plan.limit;
        errors.clear();
        rounds += 1;
        workload.recorder.record(EventKind::DrainBegan);
        let unseen = workload.recorder.confirmed_unseen();
        let drained_before = workload.recorder.drained_messages();
        for (role, cursor) in plan.roles.iter().zip(&cursors) {
            for index in 0..(plan.nodes)() {
                let (node, address) = (role.choose)(index);
                if let Err(error) = drain_through(&platform, role, cursor.as_ref(), node, &address, &workload).await {
                    errors.push(format!("{} through {node}: {error}", role.setup.queue));
                }
            }
        }
        if workload.recorder.drained_messages() > drained_before {
            last_arrival = platform.now();
        }
        let quiet = round_began.saturating_sub(last_arrival);

        let all_seen = workload.recorder.confirmed_unseen() == 0 && (rounds > 1 || !plan.twice);
        // A length-limited queue accepts dead letters and delayed messages a few at a time, and appears empty in
        // between.
        let is_still_receiving = !all_seen && workload.recorder.confirmed_unseen() < unseen;
        if last_round && is_still_receiving {
            errors.push("messages still came in the last round".to_owned());
        }

        if errors.is_empty() {
            let awaits_retry = retries_dead_letters && quiet < DEAD_LETTER_RETRY_MAX;
            if (all_seen || last_round) && !awaits_retry {
                break true;
            }
        } else {
            let is_extended = drain_follows_arrivals(plan.limit) && quiet < plan.limit;
            if elapsed >= plan.limit * DRAIN_LIMIT_FACTOR_MAX && !is_extended {
                break false;
            }
        }
        platform.sleep(RECONNECT_DELAY).await;
    };
    workload.recorder.record(EventKind::DrainEnded { complete, reason: errors.join("; ") });
    workload.busy.set(workload.busy.get() - 1);
}

/// Returns whether a queue can hold back a dead letter that its full target has refused, and send it again soon.
/// RabbitMQ takes minutes for that, so the checkers do not expect those messages in the drain.
fn may_retry_dead_letters(history: &History) -> bool {
    let refuses = |target: QueueId| history.rules.get(target.0 as usize).is_some_and(|rules| rules.refuses);
    history.conditions.broker == Broker::Warren && history.rules.iter().flat_map(QueueRules::letter_queues).any(refuses)
}

/// Waits until the other clients have closed their channels, and the queues have taken back their messages. Without the
/// broker's logs, only the return of such a message shows that its ack had no effect.
async fn wait_for_returns<P: Platform>(platform: &P, workload: &WorkloadState) {
    let deadline = platform.now() + REPLY_TIMEOUT;
    while workload.recorder.has_open_channels() && platform.now() < deadline {
        platform.sleep(PHASE_POLL).await;
    }
    platform.sleep(IDLE_TIMEOUT).await;
}

async fn drain_through<P: Platform>(
    platform: &P,
    role: &ClientConfig,
    cursor: Option<&StreamCursor>,
    node: NodeId,
    address: &str,
    workload: &WorkloadState,
) -> Result<(), LinkError> {
    let mut link = role.open(platform, workload, address).await?;
    let refuses_get = cursor.is_some() || refuses_get(role, &link);
    if refuses_get {
        // The idle timeout is valid only after `basic.consume-ok`. Reopen the link with reporting of that reply
        // enabled.
        link.close().await;
        let mut role = role.clone();
        role.setup.tells_attached = true;
        link = role.open(platform, workload, address).await?;
    }
    let channel = workload.recorder.channel_opened(role.client, node);
    let result = match refuses_get {
        true => empty_by_consuming(platform, role, cursor, workload, &mut link, channel).await,
        false => empty_queue(platform, role, workload, &mut link, channel).await,
    };
    if result.is_ok() {
        link.close().await;
    }
    let reason = match &result {
        Ok(()) => CloseReason::FoundEmpty.to_string(),
        Err(error) => error.to_string(),
    };
    workload.recorder.record(EventKind::ChannelLost { channel, reason });
    result
}

/// RabbitMQ refuses `basic.get` on a quorum queue with a single active consumer.
fn refuses_get(role: &ClientConfig, link: &Link) -> bool {
    role.setup.kind == QueueKind::Quorum
        && role.setup.arguments.inner().contains_key("x-single-active-consumer")
        && matches!(link, Link::Native(link) if link.product().starts_with("RabbitMQ"))
}

/// Consumes until the queue is idle. Succeeds only if the queue delivered nothing to this consumer.
async fn empty_by_consuming<P: Platform>(
    platform: &P,
    role: &ClientConfig,
    cursor: Option<&StreamCursor>,
    workload: &WorkloadState,
    link: &mut Link,
    channel: ChannelId,
) -> Result<(), LinkError> {
    if let Some(cursor) = cursor {
        cursor.resume(link, workload, channel);
    }
    let queue = role.queue;
    let prefetch = role.setup.prefetch;
    workload.recorder.record(EventKind::Subscribe { channel, queue, prefetch, no_ack: false });
    link.consume(&role.setup.queue, false);
    let mut timeout = REPLY_TIMEOUT;
    let mut result = Err(LinkError::Ended(CloseReason::DrainConsumeTimeout));
    loop {
        match next_event(platform, link, timeout).await {
            Some(LinkEvent::Consuming(_)) => {
                timeout = IDLE_TIMEOUT;
                result = Ok(());
            }
            Some(LinkEvent::Delivered(incoming)) => {
                record_and_ack(workload, link, channel, queue, &incoming);
                if let Some(cursor) = cursor {
                    cursor.advance(&incoming, workload, channel);
                }
                result = Err(LinkError::Ended(CloseReason::NotEmptyYet));
            }
            Some(LinkEvent::Closed(reason)) => return Err(LinkError::Reported { reason }),
            Some(_) => {}
            None => return result,
        }
    }
}

/// Succeeds if `basic.get` finds the queue empty. Otherwise consumes until the queue is idle and returns an error, so
/// that the next round checks again on a new channel.
async fn empty_queue<P: Platform>(
    platform: &P,
    role: &ClientConfig,
    workload: &WorkloadState,
    link: &mut Link,
    channel: ChannelId,
) -> Result<(), LinkError> {
    let queue = role.queue;
    workload.recorder.record(EventKind::Get { channel, queue, no_ack: false });
    link.get(&role.setup.queue, false);
    match next_event(platform, link, REPLY_TIMEOUT).await {
        Some(LinkEvent::Got(None)) => {
            workload.recorder.record(EventKind::GetReply { channel, queue, delivery: None });
            return Ok(());
        }
        Some(LinkEvent::Got(Some(incoming))) => {
            let delivery = Some(delivery(&incoming));
            workload.recorder.record(EventKind::GetReply { channel, queue, delivery });
            dead_letters::record_origin(workload, channel, &incoming);
            ack(workload, link, channel, &incoming);
        }
        Some(LinkEvent::Closed(reason)) => return Err(LinkError::Reported { reason }),
        Some(_) => return Err(LinkError::UnrequestedReply),
        None => return Err(LinkError::Ended(CloseReason::DrainGetTimeout)),
    }
    let prefetch = role.setup.prefetch;
    workload.recorder.record(EventKind::Subscribe { channel, queue, prefetch, no_ack: false });
    link.consume(&role.setup.queue, false);
    loop {
        match next_event(platform, link, IDLE_TIMEOUT).await {
            Some(LinkEvent::Delivered(incoming)) => record_and_ack(workload, link, channel, queue, &incoming),
            Some(LinkEvent::Closed(reason)) => return Err(LinkError::Reported { reason }),
            Some(_) => {}
            None => return Err(LinkError::Ended(CloseReason::NotEmptyYet)),
        }
    }
}

async fn next_event<P: Platform>(platform: &P, link: &mut Link, limit: Duration) -> Option<LinkEvent> {
    tokio::select! {
        biased;
        event = link.next() => Some(event),
        () = platform.sleep(limit) => None,
    }
}

fn record_and_ack(workload: &WorkloadState, link: &mut Link, channel: ChannelId, queue: QueueId, incoming: &Incoming) {
    workload.recorder.record(EventKind::Deliver { channel, queue, delivery: delivery(incoming) });
    dead_letters::record_origin(workload, channel, incoming);
    ack(workload, link, channel, incoming);
}

fn ack(workload: &WorkloadState, link: &mut Link, channel: ChannelId, incoming: &Incoming) {
    let settle = Settle::Ack { multiple: false };
    workload.recorder.record(EventKind::Settle { channel, tag: incoming.tag, settle });
    link.settle(incoming.tag, settle);
}
