//! Records which of their habits the built-in clients have shown.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, ClientId, CloseReason, EventKind, Settle};

/// Something that a client does because a key of the scenario asks for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Habit {
    Publish,
    Requeue,
    Reject,
    RequeuePoison,
    AckSeveral,
    Cancel,
    RequeueOnCancel,
    Leave,
    Vanish,
}

#[derive(Default)]
pub(crate) struct Habits {
    clients: BTreeMap<ChannelId, ClientId>,
    shown: BTreeSet<(ClientId, Habit)>,
}

impl Habits {
    pub(crate) fn has_shown(&self, client: ClientId, habit: Habit) -> bool {
        self.shown.contains(&(client, habit))
    }

    pub(super) fn observe(&mut self, event: &EventKind) {
        match *event {
            EventKind::ChannelOpened { client, channel, .. } => _ = self.clients.insert(channel, client),
            EventKind::Publish { channel, .. } => self.show(channel, Habit::Publish),
            EventKind::Cancel { channel, .. } => self.show(channel, Habit::Cancel),
            EventKind::Settle { channel, settle, .. } => match settle {
                Settle::Ack { multiple: false } => {}
                Settle::Ack { multiple: true } => self.show(channel, Habit::AckSeveral),
                Settle::Nack { requeue: true, multiple: false } => self.show(channel, Habit::Requeue),
                Settle::Nack { requeue: true, multiple: true } => self.show(channel, Habit::RequeueOnCancel),
                Settle::Reject { requeue: true } => self.show(channel, Habit::RequeuePoison),
                Settle::Nack { requeue: false, .. } | Settle::Reject { requeue: false } => {
                    self.show(channel, Habit::Reject)
                }
            },
            EventKind::ChannelLost { channel, ref reason } => {
                match CloseReason::parse(reason) {
                    CloseReason::Left => self.show(channel, Habit::Leave),
                    CloseReason::Unplugged => {
                        self.show(channel, Habit::Leave);
                        self.show(channel, Habit::Vanish);
                    }
                    _ => {}
                }
                self.clients.remove(&channel);
            }
            _ => {}
        }
    }

    fn show(&mut self, channel: ChannelId, habit: Habit) {
        if let Some(client) = self.clients.get(&channel) {
            self.shown.insert((*client, habit));
        }
    }
}
