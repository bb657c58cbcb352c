//! The registry of this node's client channels, used to send events to them.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::mpsc;

use super::{ChannelEvent, events::Queued};
use crate::platform::GroupId;

#[derive(Default)]
pub(super) struct Channels {
    last: u64,
    open: BTreeMap<u64, Channel>,
}

struct Channel {
    events: mpsc::UnboundedSender<Queued>,
    /// The groups that the channel has used. They may have its consumers or unacked messages.
    groups: BTreeSet<GroupId>,
    /// The virtual host that the channel is confined to, if any.
    vhost: Option<String>,
}

impl Channels {
    /// Opens a channel with an id that this session never used before.
    pub(super) fn open(&mut self) -> (u64, mpsc::UnboundedReceiver<Queued>) {
        let (events, receiver) = mpsc::unbounded_channel();
        self.last += 1;
        self.open.insert(self.last, Channel { events, groups: BTreeSet::new(), vhost: None });
        (self.last, receiver)
    }

    /// Closes a channel; returns the groups that it used.
    pub(super) fn close(&mut self, channel: u64) -> BTreeSet<GroupId> {
        self.open.remove(&channel).map(|channel| channel.groups).unwrap_or_default()
    }

    pub(super) fn confine(&mut self, channel: u64, vhost: &str) {
        if let Some(channel) = self.open.get_mut(&channel) {
            channel.vhost = Some(vhost.to_owned());
        }
    }

    pub(super) fn vhost(&self, channel: u64) -> Option<&str> {
        self.open.get(&channel)?.vhost.as_deref()
    }

    pub(super) fn record_use(&mut self, channel: u64, group: GroupId) {
        if let Some(channel) = self.open.get_mut(&channel) {
            channel.groups.insert(group);
        }
    }

    /// Sends an event to a channel. The event is dropped if the channel is closed or its client has disconnected.
    pub(super) fn send(&self, channel: u64, event: impl Into<Queued>) {
        if let Some(channel) = self.open.get(&channel) {
            channel.events.send(event.into()).ok();
        }
    }

    /// Sends an event to every channel that has used `group`.
    pub(super) fn send_to_users(&self, group: GroupId, event: &ChannelEvent) {
        for channel in self.open.values().filter(|channel| channel.groups.contains(&group)) {
            channel.events.send(event.clone().into()).ok();
        }
    }

    /// Notifies every channel that used the queue that it was deleted, or `lost` with its home node.
    pub(super) fn on_queue_removed(&mut self, group: GroupId, lost: bool) {
        for channel in self.open.values_mut() {
            if channel.groups.remove(&group) {
                let event = if lost { ChannelEvent::QueueLost { group } } else { ChannelEvent::QueueDeleted { group } };
                channel.events.send(event.into()).ok();
            }
        }
    }
}
