//! Finds the channels and messages that an accepted bug of the broker or an allowed power loss has affected.

use ferret_events::{
    ChannelId, QueueId,
    conditions::{BugEffect, Harm, UnsyncedLoss},
};
use warren_platform::NodeId;

use super::ledger::{Attempt, Ledger};
use crate::clients::evidence::Span;

impl Ledger<'_> {
    /// Returns whether an accepted bug has destroyed what the queue held when it confirmed the message.
    pub(crate) fn is_lost_by_accepted_bug(&self, attempt: &Attempt) -> bool {
        let Some(confirmed) = attempt.confirmed().map(|at| self.time(at)) else { return false };
        self.effects_on(attempt.queue)
            .any(|effect| effect.harm == Harm::LostMessages && (effect.from..=effect.to).contains(&confirmed))
    }

    /// Returns the first allowed power loss that can have destroyed the message in its queue.
    pub(crate) fn unsynced_loss_of(&self, attempt: &Attempt) -> Option<&UnsyncedLoss> {
        let published = self.time(attempt.published);
        let losses = &self.history.conditions.unsynced_losses;
        losses.iter().find(|loss| loss.queue == attempt.queue && published <= loss.at)
    }

    /// Returns the time until which an accepted bug has kept the publish from its queue, or 0.
    pub(crate) fn publish_held_until(&self, attempt: &Attempt) -> u64 {
        // A publish has one outcome, which waits for all of its queues.
        let effects = self.history.conditions.accepted_effects.iter();
        let of_publish = effects.filter(|it| self.copy_in(attempt.id, it.queue).is_some_and(|it| !it.via_dead_letter));
        let holding = of_publish.filter(|effect| match effect.harm {
            Harm::HeldPublishes(node) => self.was_open_at_start(attempt.channel, node, effect),
            Harm::HeldDeliveries(_) | Harm::HeldSettles(_) | Harm::LostMessages => false,
        });
        holding.map(|effect| effect.to.0).max().unwrap_or(0)
    }

    /// Returns the start of `wait`, or the later time until which an accepted bug has held deliveries of the queue.
    pub(crate) fn deliveries_held_until(&self, queue: QueueId, wait: Span) -> u64 {
        let holding = self.effects_on(queue).filter(|effect| match effect.harm {
            Harm::HeldDeliveries(node) => effect.from.0 <= wait.to && self.has_reader_on(queue, node),
            Harm::HeldPublishes(_) | Harm::HeldSettles(_) | Harm::LostMessages => false,
        });
        holding.map(|effect| effect.to.0).fold(wait.from, u64::max)
    }

    /// Returns whether an accepted bug has stopped the deliveries of a stream to the channel.
    pub(crate) fn is_reader_held(&self, stream: QueueId, channel: ChannelId) -> bool {
        self.effects_on(stream).any(|effect| match effect.harm {
            Harm::HeldDeliveries(node) => self.was_open_at_start(channel, node, effect),
            Harm::HeldPublishes(_) | Harm::HeldSettles(_) | Harm::LostMessages => false,
        })
    }

    pub(crate) fn channels_with_held_settles(&self) -> Vec<ChannelId> {
        let mut channels = Vec::new();
        for effect in &self.history.conditions.accepted_effects {
            let Harm::HeldSettles(node) = effect.harm else { continue };
            let readers = self.subscriptions.iter().filter(|it| it.queue == effect.queue).map(|it| it.channel);
            channels.extend(readers.filter(|channel| self.was_open_at_start(*channel, node, effect)));
        }
        channels
    }

    fn effects_on(&self, queue: QueueId) -> impl Iterator<Item = &BugEffect> {
        self.history.conditions.accepted_effects.iter().filter(move |effect| effect.queue == queue)
    }

    fn was_open_at_start(&self, channel: ChannelId, node: NodeId, effect: &BugEffect) -> bool {
        self.channels.get(&channel).is_some_and(|channel| {
            channel.node == node
                && self.time(channel.opened) <= effect.from
                && channel.lost.is_none_or(|lost| self.time(lost) >= effect.from)
        })
    }

    fn has_reader_on(&self, queue: QueueId, node: NodeId) -> bool {
        let mut readers = self.subscriptions.iter().filter(|it| it.queue == queue);
        readers.any(|it| self.channels.get(&it.channel).is_some_and(|channel| channel.node == node))
    }
}
