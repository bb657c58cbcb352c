//! The final drain, which empties every queue through every node before the history is checked.
//!
//! One client connects to each node in turn. It consumes until the queue is idle and `basic.get` reports it empty. It
//! then asks the account whether each message has a fate. If one can still arrive, the drain repeats its pass until
//! then. For example, a dead connection that the broker has not timed out yet may hold a message, and a full
//! dead-letter queue gets its messages a few at a time.
//!
//! A stream keeps its messages. The drain reads it once, and continues through each node where the last one ended.

use std::{rc::Rc, time::Duration};

use ferret_engine::clients::{DRAIN_LIMIT_FACTOR_MAX, drain_follows_arrivals, drain_wait};
use ferret_events::{ChannelId, CloseReason, EventKind, QueueId, Settle};
use warren_platform::{NodeId, Platform};

use super::{
    ClientConfig, PHASE_POLL, Phase, RECONNECT_DELAY, WorkloadState, dead_letters, delivery,
    link::{Incoming, Link, LinkEvent},
    link_error::LinkError,
    stream::StreamCursor,
};

/// If a queue delivers nothing for this long, the drain stops consuming and checks it with `basic.get`.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Asking the account takes a pass over the history. So while messages arrive, the drain asks only after a pause of
/// this length. Warren sends a refused dead letter again after 1 s.
const ARRIVAL_PAUSE: Duration = Duration::from_secs(2);
/// The time between two passes while the drain only waits. Each pass opens a connection for each queue and node.
const WAITING_INTERVAL: Duration = Duration::from_secs(1);
/// While a queue holds back a message, the drain makes about this many passes, however long that lasts.
const PASSES_PER_DELAY: u32 = 10;

#[derive(Clone)]
pub struct DrainPlan {
    /// One role per queue; all with the same client.
    pub roles: Vec<ClientConfig>,
    /// Returns the current number of nodes.
    pub nodes: Rc<dyn Fn() -> usize>,
    /// Virtual time that the drain may take.
    pub limit: Duration,
    /// How much longer it may wait for a message that its queue holds back.
    pub delay: Duration,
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

    let mut clock =
        DrainClock { limit: plan.limit, delay: plan.delay, began, last_arrival: began, next_question: None };
    let mut errors = Vec::new();
    let mut rounds = 0;
    let cursors: Vec<_> =
        plan.roles.iter().map(|role| role.setup.is_of_stream().then(StreamCursor::of_drain)).collect();
    let complete = loop {
        let round_began = platform.now();
        errors.clear();
        rounds += 1;
        workload.recorder.record(EventKind::DrainBegan);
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
            clock.record_arrival(platform.now());
        }

        let mut pause = RECONNECT_DELAY;
        if !errors.is_empty() {
            if clock.must_give_up(round_began) {
                if clock.last_arrival > round_began {
                    errors.push("messages were still arriving. Raise `drain` under `[run]`".to_owned());
                }
                break false;
            }
        } else if rounds > 1 || !plan.twice {
            // At the deadline, the account calls a message unchecked if it can still arrive.
            if round_began >= clock.deadline() {
                break true;
            }
            if clock.next_question.is_none_or(|due| round_began >= due) {
                let remaining = clock.deadline().saturating_sub(platform.now());
                let Some(wait) = workload.recorder.ask(drain_wait, remaining) else { break true };
                clock.next_question = Some(platform.now() + wait);
            }
            pause = clock.pause(platform.now());
        }
        platform.sleep(pause).await;
    };
    workload.recorder.record(EventKind::DrainEnded { complete, reason: errors.join("; ") });
    workload.busy.set(workload.busy.get() - 1);
}

/// The times that decide when the drain ends.
struct DrainClock {
    limit: Duration,
    delay: Duration,
    began: Duration,
    last_arrival: Duration,
    /// Before this time, the account need not be asked again.
    next_question: Option<Duration>,
}

impl DrainClock {
    fn record_arrival(&mut self, now: Duration) {
        self.last_arrival = now;
        if self.next_question.is_some() {
            self.next_question = Some(now + ARRIVAL_PAUSE);
        }
    }

    /// The limit counts from the last new message. A user's own limit is extended only by a factor.
    fn deadline(&self) -> Duration {
        let after_last_arrival = self.last_arrival + self.limit;
        if drain_follows_arrivals(self.limit) {
            return after_last_arrival + self.delay;
        }
        after_last_arrival.min(self.began + self.limit * DRAIN_LIMIT_FACTOR_MAX) + self.delay
    }

    /// Returns whether a failed pass that began at `now` is the last one. Unreachable nodes get the extended limit.
    fn must_give_up(&self, now: Duration) -> bool {
        now >= self.deadline().max(self.began + self.limit * DRAIN_LIMIT_FACTOR_MAX)
    }

    /// Returns the time until the next pass, after one that has found nothing.
    fn pause(&self, now: Duration) -> Duration {
        if now < self.last_arrival + ARRIVAL_PAUSE && self.last_arrival > self.began {
            return RECONNECT_DELAY;
        }
        let until_question = self.next_question.map_or(Duration::ZERO, |due| due.saturating_sub(now));
        until_question.clamp(RECONNECT_DELAY, WAITING_INTERVAL.max(self.delay / PASSES_PER_DELAY))
    }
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
    let mut result = match refuses_get {
        true => empty_by_consuming(platform, role, cursor, workload, &mut link, channel).await,
        false => empty_queue(platform, role, workload, &mut link, channel).await,
    };
    match &result {
        Ok(()) => _ = link.close().await,
        // A queue that does not exist has no message.
        Err(error) if !role.setup.declare && error.close_reason().is_some_and(CloseReason::is_missing_queue) => {
            if !refuses_get {
                workload.recorder.record(EventKind::GetReply { channel, queue: role.queue, delivery: None });
            }
            result = Ok(());
        }
        Err(_) => {}
    }
    let reason = match &result {
        Ok(()) => CloseReason::FoundEmpty.to_string(),
        Err(error) => error.to_string(),
    };
    workload.recorder.record(EventKind::ChannelLost { channel, reason });
    result
}

/// RabbitMQ refuses `basic.get` on a quorum queue with a single active consumer. An operator can have changed the type.
fn refuses_get(role: &ClientConfig, link: &Link) -> bool {
    role.setup.arguments.inner().contains_key("x-single-active-consumer")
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
