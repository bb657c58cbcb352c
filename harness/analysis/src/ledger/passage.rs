//! The frames that a fault held in the proxy or dropped.
//!
//! A held frame has two times: its sender wrote it, and later the proxy forwarded it. The recording is in the order of
//! forwarding, because no frame takes effect earlier. Two questions need the sender's time:
//!
//! - What did a client do, and how long did it wait? [`Recording::in_client_order`] answers that.
//! - In which order did the broker deliver a message? [`Recording::deliveries_by_publish`] answers that.
//!
//! The proxy reads only a limited amount behind a held frame. Later frames meet TCP backpressure, and are dated when
//! they are read.

use std::mem;

use ferret_events::Nanos;

use crate::ledger::{
    intervals::TRANSIT_TIME_MAX,
    recording::{Delivery, Recording, Seen, Time},
};

/// How a client's frame passed the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passage {
    pub sent: Time,
    /// Whether the proxy knows that the broker never got the frame.
    pub is_lost: bool,
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Broker,
}

impl Side {
    pub fn other(self) -> Self {
        if self == Self::Client { Self::Broker } else { Self::Client }
    }
}

impl Recording {
    /// Records when `sender` wrote the command that caused the events from position `first` on.
    pub fn note_held(&mut self, first: usize, sender: Side, sent: Time) {
        for position in first..self.seen.len() {
            match self.seen[position].1 {
                Seen::Published { index, .. } => self.publishes[index].sent = sent,
                Seen::Delivered { index, .. } => self.deliveries[index].sent = sent,
                Seen::Event(_) | Seen::Outcome { .. } => {}
            }

            // A client waits for a confirm or a delivery until it arrives, so those events keep their time.
            if sender == Side::Client {
                self.passages.insert(position, Passage { sent, ..self.passage(position) });
            }
        }
    }

    /// Records that the broker never got the command that caused the events from position `first` on.
    pub fn note_lost(&mut self, first: usize) {
        for position in first..self.seen.len() {
            self.passages.insert(position, Passage { is_lost: true, ..self.passage(position) });
        }
    }

    /// Returns the passage of the event at this position of [`Self::seen`].
    pub fn passage(&self, position: usize) -> Passage {
        let (Nanos(at), _) = self.seen[position];
        self.passages.get(&position).copied().unwrap_or(Passage { sent: at, is_lost: false })
    }

    /// Returns whether a fault held the delivery until its consumer had closed the socket.
    pub fn came_too_late(&self, delivery: &Delivery) -> bool {
        self.connection(delivery.channel).abandoned.is_some_and(|abandoned| abandoned < delivery.at)
    }

    /// Removes events. The others keep their passages.
    pub fn remove_events(&mut self, is_removed: impl Fn(&Seen) -> bool) {
        let passages = mem::take(&mut self.passages);
        for (position, (at, seen)) in mem::take(&mut self.seen).into_iter().enumerate() {
            if is_removed(&seen) {
                continue;
            }

            if let Some(passage) = passages.get(&position) {
                self.passages.insert(self.seen.len(), *passage);
            }
            self.seen.push((at, seen));
        }
    }

    /// Returns the events, each with the time at which its client wrote or received the frame.
    pub(crate) fn in_client_order(&self) -> Vec<(Nanos, &Seen)> {
        let positions = self.seen.iter().enumerate();
        let mut events: Vec<_> =
            positions.map(|(position, (_, seen))| (Nanos(self.passage(position).sent), seen)).collect();
        events.sort_by_key(|(at, _)| *at);
        events
    }

    /// Returns the deliveries of each publish, in the order in which the broker sent them.
    pub fn deliveries_by_publish(&self) -> Vec<Vec<&Delivery>> {
        let mut by_publish = vec![Vec::new(); self.publishes.len()];
        for delivery in &self.deliveries {
            if let Some(publish) = delivery.publish {
                by_publish[publish].push(delivery);
            }
        }

        for deliveries in &mut by_publish {
            deliveries.sort_by_key(|delivery| delivery.sent);
            self.move_unread_first(deliveries);
        }
        by_publish
    }

    /// Under backpressure, a delivery waits in the socket, and the proxy cannot know since when. If the first delivery
    /// that the proxy read is flagged, an unflagged one on a connection that it was not reading came before.
    fn move_unread_first(&self, deliveries: &mut [&Delivery]) {
        for late in 1..deliveries.len() {
            let delivery = deliveries[late];
            if delivery.redelivered {
                continue;
            }

            let is_same_copy = |other: &&Delivery| other.queue == delivery.queue && other.deaths == delivery.deaths;
            let Some(first) = deliveries[..late].iter().position(is_same_copy) else { continue };
            let Delivery { redelivered, sent, channel, .. } = *deliveries[first];
            let unread = &self.connection(delivery.channel).unread;
            let was_unread = unread.iter().any(|(from, to)| (*from..=to + TRANSIT_TIME_MAX).contains(&sent));
            if redelivered && was_unread && channel != delivery.channel {
                deliveries[first..=late].rotate_right(1);
            }
        }
    }
}
