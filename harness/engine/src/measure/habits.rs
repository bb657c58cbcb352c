//! Records which of their habits the built-in clients have shown, and how fast they have published.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, ClientId, CloseReason, Event, EventKind, Nanos, Settle};

const SECOND_NS: u64 = 1_000_000_000;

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
    paces: BTreeMap<ClientId, Pace>,
}

/// Counts the publishes of one client in each second of the run.
#[derive(Default)]
struct Pace {
    second: u64,
    in_second: u64,
    /// The most publishes in any second so far.
    peak: u64,
    total: u64,
}

impl Pace {
    fn count(&mut self, at: Nanos) {
        let second = at.0 / SECOND_NS;
        if second != self.second {
            self.second = second;
            self.in_second = 0;
        }
        self.in_second += 1;
        self.peak = self.peak.max(self.in_second);
        self.total += 1;
    }
}

impl Habits {
    pub(crate) fn has_shown(&self, client: ClientId, habit: Habit) -> bool {
        self.shown.contains(&(client, habit))
    }

    /// Returns the most messages that the client has published in one second.
    pub(crate) fn peak_rate(&self, client: ClientId) -> u64 {
        self.paces.get(&client).map_or(0, |pace| pace.peak)
    }

    pub(crate) fn published(&self, client: ClientId) -> u64 {
        self.paces.get(&client).map_or(0, |pace| pace.total)
    }

    pub(super) fn observe(&mut self, event: &Event) {
        match event.kind {
            EventKind::ChannelOpened { client, channel, .. } => _ = self.clients.insert(channel, client),
            EventKind::Publish { message, channel, .. } => {
                self.show(channel, Habit::Publish);
                self.paces.entry(message.publisher).or_default().count(event.at);
            }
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
