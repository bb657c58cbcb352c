//! The publisher and consumer tasks of `ferret load`.

use std::{collections::VecDeque, future::Future, pin::Pin, rc::Rc, time::Duration};

use ferret_clients::{
    LinkError,
    body::persistent,
    link::{LinkEvent, LinkSetup, Route},
    native::NativeLink,
};
use ferret_events::{PublishOutcome, Settle};
use tokio::time::sleep;
use warren::platform::real::RealPlatform;

use super::stats::LoadStats;

/// The minimum body size. Each body starts with the message's scheduled send time.
pub const BODY_BYTES_MIN: usize = 8;

/// The timestamp of backlog messages, whose latency is not measured.
const NO_TIMESTAMP: u64 = u64::MAX;

/// Why a connection of the benchmark failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Connect(#[from] LinkError),
    /// The broker closed the connection or the channel.
    #[error("{reason}")]
    Closed { reason: String },
    /// The broker refused to declare or delete a queue.
    #[error("{reason}")]
    Refused { reason: String },
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

pub type Client = Pin<Box<dyn Future<Output = Result<(), ClientError>>>>;

/// The workload of one publisher.
#[derive(Clone, Copy)]
pub struct PublisherLoad {
    /// The number of messages to publish and await confirms for. With `None`, the publisher runs until the load ends.
    pub messages: Option<u64>,
    /// The time between publishes. With `None`, only the in-flight limit restricts the rate.
    pub interval: Option<Duration>,
    pub in_flight: usize,
    pub body: usize,
    pub until: Option<Duration>,
}

/// Runs all clients concurrently, and returns at the first error.
pub async fn run_all(clients: Vec<Client>) -> Result<(), ClientError> {
    let mut running: tokio::task::JoinSet<Result<(), ClientError>> = tokio::task::JoinSet::new();
    for client in clients {
        running.spawn_local(client);
    }
    while let Some(ended) = running.join_next().await {
        ended??;
    }
    Ok(())
}

/// Returns a client that publishes to the queue of `setup`. It is boxed here, so that it is compiled in this crate.
#[inline(never)]
pub fn publisher(
    platform: RealPlatform,
    url: String,
    setup: LinkSetup,
    stats: Rc<LoadStats>,
    work: PublisherLoad,
) -> Client {
    Box::pin(publish(platform, url, setup, stats, work))
}

async fn publish(
    platform: RealPlatform,
    url: String,
    setup: LinkSetup,
    stats: Rc<LoadStats>,
    work: PublisherLoad,
) -> Result<(), ClientError> {
    let mut link = NativeLink::connect(&platform, &url, &setup).await?;
    let route = Route { exchange: String::new(), key: setup.queue, mandatory: false };
    let mut body = vec![b'.'; work.body.max(BODY_BYTES_MIN)];
    // The scheduled send time of each unconfirmed publish. The first entry has the delivery tag `settled + 1`.
    let mut unconfirmed: VecDeque<Option<Duration>> = VecDeque::new();
    let mut settled = 0;
    let mut waiting = 0;
    let mut sent = 0_u64;
    let mut blocked: Option<Duration> = None;
    let mut blocked_for = Duration::ZERO;
    stats.start().await;
    loop {
        let now = stats.elapsed();
        let is_over = work.until.is_some_and(|until| now >= until);
        let has_finished = work.messages == Some(sent) && waiting == 0;
        if is_over || has_finished {
            break;
        }
        let may_send = |waiting: usize, sent: u64| {
            blocked.is_none() && waiting < work.in_flight && work.messages.is_none_or(|messages| sent < messages)
        };
        let due = |sent: u64| work.interval.map(|interval| interval.mul_f64(sent as f64));
        while may_send(waiting, sent) && due(sent).is_none_or(|due| due <= now) {
            let due = due(sent).unwrap_or(now);
            let stamp = if work.until.is_some() { due.as_nanos() as u64 } else { NO_TIMESTAMP };
            body[..BODY_BYTES_MIN].copy_from_slice(&stamp.to_le_bytes());
            link.publish(&route, persistent(), &body);
            unconfirmed.push_back(Some(due));
            waiting += 1;
            sent += 1;
        }
        let next = due(sent).filter(|_| may_send(waiting, sent)).or(work.until).unwrap_or(Duration::MAX);
        let event = tokio::select! {
            biased;
            event = link.next() => event,
            () = sleep(next.saturating_sub(now)) => continue,
        };
        match event {
            LinkEvent::Outcome { tag, outcome } => {
                let slot = tag.checked_sub(settled + 1).and_then(|slot| unconfirmed.get_mut(slot as usize));
                if let Some(due) = slot.and_then(Option::take) {
                    waiting -= 1;
                    match outcome {
                        PublishOutcome::Confirmed => stats.confirmed(stats.elapsed(), due),
                        _ => stats.refused(),
                    }
                }
                while unconfirmed.front() == Some(&None) {
                    unconfirmed.pop_front();
                    settled += 1;
                }
            }
            LinkEvent::Blocked => blocked = blocked.or(Some(stats.elapsed())),
            LinkEvent::Unblocked => {
                blocked_for += blocked.take().map_or(Duration::ZERO, |since| stats.elapsed() - since);
            }
            LinkEvent::Closed(reason) | LinkEvent::ChannelClosed(reason) => return Err(ClientError::Closed { reason }),
            _ => {}
        }
    }
    let now = stats.elapsed();
    unconfirmed.into_iter().flatten().for_each(|due| stats.unconfirmed_at_end(now, due));
    stats.blocked_for(blocked_for + blocked.map_or(Duration::ZERO, |since| now - since));
    Ok(())
}

/// Returns a client that consumes from the queue of `setup`, and acks each message, until the load ends.
#[inline(never)]
pub fn consumer(
    platform: RealPlatform,
    url: String,
    setup: LinkSetup,
    stats: Rc<LoadStats>,
    until: Duration,
) -> Client {
    Box::pin(consume(platform, url, setup, stats, until))
}

async fn consume(
    platform: RealPlatform,
    url: String,
    setup: LinkSetup,
    stats: Rc<LoadStats>,
    until: Duration,
) -> Result<(), ClientError> {
    let mut link = NativeLink::connect(&platform, &url, &setup).await?;
    stats.start().await;
    link.consume(0, &setup.queue, false);
    loop {
        let now = stats.elapsed();
        let event = tokio::select! {
            biased;
            event = link.next() => event,
            () = sleep(until.saturating_sub(now)) => return Ok(()),
        };
        match event {
            LinkEvent::Delivered(message) => {
                link.settle(message.tag, Settle::Ack { multiple: false });
                let stamp = message.body.first_chunk::<BODY_BYTES_MIN>().map(|stamp| u64::from_le_bytes(*stamp));
                stats
                    .delivered(stats.elapsed(), stamp.filter(|stamp| *stamp != NO_TIMESTAMP).map(Duration::from_nanos));
            }
            LinkEvent::Closed(reason) | LinkEvent::ChannelClosed(reason) => return Err(ClientError::Closed { reason }),
            _ => {}
        }
        if stats.elapsed() >= until {
            return Ok(());
        }
    }
}
