//! Decides whether a built-in client still waits for its first service after the last fault.
//!
//! The load continues until that service, so that the whole outage is measured.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, ClientId, EventKind, History, Nanos, PublishOutcome, QueueId};

/// A client that was working this long before a fault counts as one that the fault can interrupt.
const LOOKBACK_NS: u64 = 2_000_000_000;

/// Returns whether a client that the fault between `began` and `ended` has interrupted was not served since.
pub(crate) fn is_recovering(history: &History, [began, ended]: [Nanos; 2]) -> bool {
    let first = history.events.partition_point(|event| event.at.0 < began.0.saturating_sub(LOOKBACK_NS));

    let mut publishers: BTreeMap<ChannelId, ClientId> = BTreeMap::new();
    let mut readers: BTreeMap<ChannelId, QueueId> = BTreeMap::new();
    let mut interrupted = Clients::default();
    let mut served = Clients::default();
    for event in &history.events[first..] {
        let is_after_fault = event.at >= ended;
        match event.kind {
            EventKind::Publish { message, channel, .. } => {
                publishers.insert(channel, message.publisher);
                interrupted.publishers.insert(message.publisher);
            }
            EventKind::PublishOutcome { outcome: PublishOutcome::Unknown, .. } => {}
            EventKind::PublishOutcome { message, .. } | EventKind::Unowed { message } => {
                interrupted.publishers.remove(&message.publisher);
                served.publishers.extend(is_after_fault.then_some(message.publisher));
            }
            EventKind::Deliver { channel, queue, .. } | EventKind::GetReply { channel, queue, .. } => {
                readers.insert(channel, queue);
                served.queues.extend(is_after_fault.then_some(queue));
            }
            EventKind::ChannelLost { channel, .. } => {
                interrupted.publishers.extend(publishers.get(&channel));
                interrupted.queues.extend(readers.get(&channel));
            }
            _ => {}
        }
    }
    !interrupted.publishers.is_subset(&served.publishers) || !interrupted.queues.is_subset(&served.queues)
}

#[derive(Default)]
struct Clients {
    publishers: BTreeSet<ClientId>,
    /// A queue stands for its consumers, because any of them can end its outage.
    queues: BTreeSet<QueueId>,
}
