//! A client that polls with `basic.get` at a steady rate. It acks each message, and also records empty replies.

use std::{rc::Rc, time::Duration};

use ferret_events::{ChannelId, CloseReason, EventKind, Settle};
use warren_platform::Platform;

use super::{
    ClientConfig, OpenChannel, PHASE_POLL, Phase, RECONNECT_DELAY, WorkloadState, dead_letters, delivery,
    link::{Link, LinkEvent},
};

#[derive(Clone)]
pub struct GetterPlan {
    pub role: ClientConfig,
    /// Whether to use auto-ack mode, in which a message is settled as soon as the broker sends it.
    pub no_ack: bool,
    /// Time from one get to the next; a slow answer delays the next one.
    pub interval: Duration,
    /// If a get has no reply within this time, its outcome is unknown and the connection is dropped.
    pub timeout: Duration,
}

/// Polls until the drain begins.
pub async fn run<P: Platform>(platform: P, plan: GetterPlan, workload: Rc<WorkloadState>) {
    let mut attempt = 0;
    while let Some((mut link, channel, _)) = plan.role.connect(&platform, &workload, &mut attempt, Phase::Drain).await {
        let open = OpenChannel::new(&workload, channel);
        let reason = poll_channel(&platform, &plan, &workload, &mut link, channel).await;
        open.record_lost(reason);
        drop(link);
        platform.sleep(RECONNECT_DELAY).await;
    }
}

async fn poll_channel<P: Platform>(
    platform: &P,
    plan: &GetterPlan,
    workload: &WorkloadState,
    link: &mut Link,
    channel: ChannelId,
) -> String {
    let queue = plan.role.queue;
    let mut due = platform.now();
    let mut requested_at: Option<Duration> = None;
    loop {
        let now = platform.now();
        match requested_at {
            None if workload.phase.get() >= Phase::Drain || workload.is_past(plan.role.until) => {
                link.close().await;
                return CloseReason::DonePolling.to_string();
            }
            None if due <= now => {
                workload.recorder.record(EventKind::Get { channel, queue, no_ack: plan.no_ack });
                link.get(&plan.role.setup.queue, plan.no_ack);
                requested_at = Some(now);
                due = now + plan.interval;
            }
            Some(since) if now - since > plan.timeout => return CloseReason::RequestTimeout(plan.timeout).to_string(),
            _ => {}
        }
        let pause = if requested_at.is_some() { PHASE_POLL } else { due.saturating_sub(now).min(PHASE_POLL) };
        tokio::select! {
            biased;
            event = link.next() => match event {
                LinkEvent::Got(got) => {
                    requested_at = None;
                    let delivery = got.as_ref().map(delivery);
                    workload.recorder.record(EventKind::GetReply { channel, queue, delivery });
                    got.iter().for_each(|incoming| dead_letters::record_origin(workload, channel, incoming));
                    if let Some(incoming) = got.filter(|_| !plan.no_ack) {
                        let settle = Settle::Ack { multiple: false };
                        workload.recorder.record(EventKind::Settle { channel, tag: incoming.tag, settle });
                        link.settle(incoming.tag, settle);
                    }
                }
                LinkEvent::Closed(reason) => return reason,
                _ => {}
            },
            () = platform.sleep(pause) => {}
        }
    }
}
