//! Clients that use a queue with one message as a lock. The client that holds the unacked message holds the lock.
//!
//! The seeder publishes the message once, because a retry could duplicate it. A locker acquires it with a get or with a
//! consumer that has a prefetch of 1. It holds the message for a while, then requeues it with a nack or a reject. Like
//! a real client, it assumes that it holds the lock while its channel is open, even if the broker has requeued the
//! message.

use std::{rc::Rc, time::Duration};

use ferret_events::{ChannelId, CloseReason, EventKind, MessageId, PublishOutcome, Settle};
use ferret_scenario::{AcquireMode, Spread};
use rand::RngExt;
use rand_pcg::Pcg64;
use warren_platform::Platform;

use super::{
    ClientConfig, OpenChannel, PHASE_POLL, Phase, RECONNECT_DELAY, WorkloadState, body, delivery,
    link::{Incoming, Link, LinkEvent, Route},
};

#[derive(Clone)]
pub struct LockerPlan {
    pub role: ClientConfig,
    pub take: AcquireMode,
    /// How long the client holds the lock.
    pub hold: Spread<Duration>,
    /// The delay before the next get, after an empty reply or after releasing the lock.
    pub retry: Spread<Duration>,
    /// If a get has no reply within this time, its outcome is unknown and the connection is dropped.
    pub timeout: Duration,
}

/// The body size of the lock message, in bytes.
const LOCK_BYTES: usize = 80;

/// Publishes the lock message once and records the outcome.
pub async fn seed<P: Platform>(platform: P, role: ClientConfig, workload: Rc<WorkloadState>) {
    let mut attempt = 0;
    let Some((mut link, channel, _)) = role.connect(&platform, &workload, &mut attempt, Phase::Settle).await else {
        return;
    };
    let open = OpenChannel::new(&workload, channel);
    let message = MessageId { publisher: role.client, sequence: 1, attempt: 1 };
    workload.recorder.record(EventKind::Publish { message, queue: role.queue, channel });
    link.publish(&Route::to(&role.setup.queue), body::persistent(), body::encode(message, LOCK_BYTES));
    let (outcome, reason) = loop {
        match link.next().await {
            LinkEvent::Outcome { outcome, .. } => break (outcome, None),
            LinkEvent::Closed(reason) => break (PublishOutcome::Unknown, Some(reason)),
            _ => {}
        }
    };
    workload.recorder.record(EventKind::PublishOutcome { message, outcome });
    if reason.is_none() {
        link.close().await;
    }
    open.record_lost(reason.unwrap_or_else(|| CloseReason::LockPublished.to_string()));
}

/// Acquires and releases the lock repeatedly until the load ends.
pub async fn run<P: Platform>(platform: P, plan: LockerPlan, workload: Rc<WorkloadState>) {
    let mut attempt = 0;
    while let Some((mut link, channel, _)) = plan.role.connect(&platform, &workload, &mut attempt, Phase::Settle).await
    {
        let open = OpenChannel::new(&workload, channel);
        let rng = Pcg64::new(u128::from(platform.random()), 0);
        let locker = Locker { platform: &platform, plan: &plan, workload: &workload, channel, rng };
        let reason = locker.work(&mut link).await;
        open.record_lost(reason);
        drop(link);
        platform.sleep(RECONNECT_DELAY).await;
    }
}

/// The state of a lock client.
#[derive(Clone, Copy)]
enum State {
    /// The client does not hold the lock. It sends its next get at `until` or, as a consumer, waits for a delivery.
    Free {
        until: Duration,
    },
    Requested {
        since: Duration,
    },
    Holding {
        tag: u64,
        until: Duration,
    },
}

struct Locker<'a, P: Platform> {
    platform: &'a P,
    plan: &'a LockerPlan,
    workload: &'a WorkloadState,
    channel: ChannelId,
    rng: Pcg64,
}

impl<P: Platform> Locker<'_, P> {
    /// Acquires and releases the lock on one channel until the channel closes or the load ends. Returns the reason.
    async fn work(mut self, link: &mut Link) -> String {
        let channel = self.channel;
        let queue = self.plan.role.queue;
        let name = &self.plan.role.setup.queue;
        if self.plan.take == AcquireMode::Consume {
            let prefetch = self.plan.role.setup.prefetch;
            self.workload.recorder.record(EventKind::Subscribe { channel, queue, prefetch, no_ack: false });
            link.consume(name, false);
        }
        let mut state = State::Free { until: self.platform.now() };
        loop {
            let now = self.platform.now();
            let ending = self.workload.phase.get() >= Phase::Settle;
            match state {
                State::Holding { tag, .. } if ending => {
                    self.release(link, tag);
                    return self.disconnect(link).await;
                }
                State::Free { .. } if ending => return self.disconnect(link).await,
                State::Holding { tag, until } if until <= now => {
                    self.release(link, tag);
                    state = State::Free { until: now + self.plan.retry.draw(&mut self.rng) };
                }
                State::Free { until } if until <= now && self.plan.take == AcquireMode::Get => {
                    self.workload.recorder.record(EventKind::Get { channel, queue, no_ack: false });
                    link.get(name, false);
                    state = State::Requested { since: now };
                }
                State::Requested { since } if now - since > self.plan.timeout => {
                    return CloseReason::RequestTimeout(self.plan.timeout).to_string();
                }
                _ => {}
            }
            let pause = match state {
                State::Free { until } if self.plan.take == AcquireMode::Get => until.saturating_sub(now),
                State::Holding { until, .. } => until.saturating_sub(now),
                State::Free { .. } | State::Requested { .. } => PHASE_POLL,
            };
            tokio::select! {
                biased;
                event = link.next() => match event {
                    LinkEvent::Got(got) => {
                        let delivery = got.as_ref().map(delivery);
                        self.workload.recorder.record(EventKind::GetReply { channel, queue, delivery });
                        let now = self.platform.now();
                        state = match got {
                            Some(incoming) => self.on_acquired(&incoming),
                            None => State::Free { until: now + self.plan.retry.draw(&mut self.rng) },
                        };
                    }
                    LinkEvent::Delivered(incoming) => {
                        let delivery = delivery(&incoming);
                        self.workload.recorder.record(EventKind::Deliver { channel, queue, delivery });
                        // If the client already holds the lock, the broker has requeued and redelivered the message.
                        // The new delivery replaces the old one.
                        state = self.on_acquired(&incoming);
                    }
                    LinkEvent::Closed(reason) => return reason,
                    _ => {}
                },
                () = self.platform.sleep(pause.min(PHASE_POLL)) => {}
            }
        }
    }

    async fn disconnect(&self, link: &mut Link) -> String {
        link.close().await;
        CloseReason::DoneLocking.to_string()
    }

    fn on_acquired(&mut self, incoming: &Incoming) -> State {
        State::Holding { tag: incoming.tag, until: self.platform.now() + self.plan.hold.draw(&mut self.rng) }
    }

    fn release(&mut self, link: &mut Link, tag: u64) {
        let settle = match self.rng.random_bool(0.5) {
            true => Settle::Nack { requeue: true, multiple: false },
            false => Settle::Reject { requeue: true },
        };
        self.workload.recorder.record(EventKind::Settle { channel: self.channel, tag, settle });
        link.settle(tag, settle);
    }
}
