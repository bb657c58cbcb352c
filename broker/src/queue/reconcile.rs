//! Reconstructs the effects that a session missed when its replica skipped log entries by installing a snapshot.

use std::collections::BTreeMap;

use super::{
    ConsumerKey, Effect, MessageNumber, Outcome, QueueState,
    messages::{Held, Recipient},
};
use crate::session::Session;

impl QueueState {
    /// Returns the effects that `session` missed when a snapshot replaced this replica's state.
    ///
    /// There is an outcome for each operation after `applied_before`, and a delivery for each unacked message of the
    /// session's consumers. The caller filters out deliveries that it already has. A `basic.get` whose message is still
    /// unacked yields that message. Other outcomes are [`Outcome::Missed`], with `channel` 0 because the channel is no
    /// longer known.
    ///
    /// Revocations are not included. A consumer has been removed if its attach was applied but
    /// [`QueueState::has_consumer`] returns `false`.
    pub fn reconcile(&self, session: Session, applied_before: u64) -> Vec<Effect> {
        let Some(applied) = self.sessions.applied(session) else { return Vec::new() };
        let mut effects = Vec::new();
        let mut got: BTreeMap<u64, (MessageNumber, &Held)> = BTreeMap::new();
        let mut deliveries: Vec<(MessageNumber, ConsumerKey)> = Vec::new();
        for channel in self.messages.channels_of(session) {
            for number in self.messages.held_by(channel) {
                let held = &self.messages.held()[&number];
                match held.taker {
                    Recipient::Consumer(consumer) => deliveries.push((number, ConsumerKey { channel, consumer })),
                    Recipient::Get { sequence } => drop(got.insert(sequence, (number, held))),
                }
            }
        }
        for sequence in applied_before + 1..=applied {
            let (channel, outcome) = match got.get(&sequence) {
                Some((number, held)) => {
                    let delivery = Some(held.item.delivery(*number));
                    (held.channel.channel, Outcome::Got { delivery, ready: self.ready_count() })
                }
                // The operation may have been applied after the queue was deleted, so a publish must not be confirmed.
                None => (0, if self.ended { Outcome::Ended } else { Outcome::Missed }),
            };
            effects.push(Effect::Outcome { session, sequence, channel, outcome });
        }
        deliveries.sort_unstable();
        effects.extend(deliveries.into_iter().map(|(number, to)| {
            let delivery = self.messages.held()[&number].item.delivery(number);
            Effect::Deliver { to, delivery }
        }));
        effects
    }
}
