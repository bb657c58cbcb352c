//! Keeps a channel open after its publish timeout, to record whether the broker ever answers.
//!
//! The publisher reconnects and retries as usual. If it closed the old channel, a broker that never confirms on that
//! channel again would pass `liveness`.

use std::rc::Rc;

use ferret_events::EventKind;
use warren_platform::Platform;

use super::Outstanding;
use crate::{
    OpenChannel, PHASE_POLL, Phase, body,
    link::{Link, LinkEvent},
};

/// A channel that its publisher no longer uses.
pub(super) struct StalledChannel {
    pub(super) outstanding: Outstanding,
    pub(super) channel: OpenChannel,
    /// Why the publisher stopped using the channel.
    pub(super) reason: String,
}

impl StalledChannel {
    /// Records outcomes in a separate task, until all have arrived, the channel closes or the final drain begins.
    pub(super) fn watch<P: Platform>(self, platform: &P, mut link: Link) {
        let Self { mut outstanding, channel, reason } = self;
        let clock = platform.clone();
        let workload = Rc::clone(&outstanding.workload);
        platform.spawn("stalled channel", async move {
            while outstanding.oldest().is_some() && workload.phase.get() < Phase::Drain {
                let event = tokio::select! {
                    biased;
                    event = link.next() => event,
                    () = clock.sleep(PHASE_POLL) => continue,
                };
                match event {
                    LinkEvent::Outcome { tag, outcome } => _ = outstanding.record_outcome(tag, outcome, channel.id),
                    LinkEvent::Returned(body) => outstanding.mark_returned(body::decode(&body)),
                    LinkEvent::Blocked => workload.recorder.record(EventKind::Blocked { channel: channel.id }),
                    LinkEvent::Unblocked => workload.recorder.record(EventKind::Unblocked { channel: channel.id }),
                    LinkEvent::Closed(_) | LinkEvent::ChannelClosed(_) => break,
                    _ => {}
                }
            }
            drop(outstanding);
            channel.record_lost(reason);
        });
    }
}
