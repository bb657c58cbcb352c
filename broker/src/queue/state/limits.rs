//! What a queue gives up by its rules, and how those change.

use super::QueueState;
use crate::{
    platform::Sabotage,
    queue::{Effect, MessageNumber, Overflow, Reason, messages::Item},
    routing::Arguments,
};

impl QueueState {
    /// The message is gone, once it has arrived where dead letters go, if there is such a place.
    pub(super) fn give_up(&mut self, message: MessageNumber, item: Item, reason: Reason, effects: &mut Vec<Effect>) {
        if reason != Reason::Rejected || self.rules.dead_letters.is_some() {
            effects.push(Effect::GivenUp { message, reason });
        }
        match self.rules.dead_letters {
            Some(_) => self.messages.add_dead(message, item, reason),
            None => effects.push(Effect::Settled { message }),
        }
    }

    /// Gives up what is too old, from the front on: who stands behind a younger one waits, as in RabbitMQ.
    pub(super) fn drop_expired(&mut self, spared: Option<MessageNumber>, effects: &mut Vec<Effect>) {
        while let Some((number, terms)) = self.messages.first(self.turn())
            && terms.expires_at.is_some_and(|at| at <= self.now)
            && spared != Some(number)
            && !self.ended
            && let Some((number, item)) = self.messages.take_ready(self.turn())
        {
            self.give_up(number, item, Reason::Expired, effects);
        }
    }

    /// Whether one more message would be one too many. As RabbitMQ's quorum queues, a replicated one takes the message
    /// that crosses its limit of bytes.
    pub(super) fn is_full(&self, body: u64) -> bool {
        let needed = if self.rules.transient { body } else { 1 };
        let spared = u64::from(self.has(Sabotage::OneMoreFits));
        self.rules.length_max.is_some_and(|most| self.ready_count() >= most + spared)
            || self.rules.bytes_max.is_some_and(|most| self.messages.ready_bytes() + needed > most)
    }

    /// Gives up the oldest messages as long as there are too many.
    pub(super) fn drop_surplus(&mut self, effects: &mut Vec<Effect>) {
        while (self.rules.length_max.is_some_and(|most| self.ready_count() > most)
            || self.rules.bytes_max.is_some_and(|most| self.messages.ready_bytes() > most))
            && self.rules.overflow == Overflow::DropHead
            && let Some((number, item)) = self.messages.take_ready(self.turn())
        {
            self.give_up(number, item, Reason::Length, effects);
            if self.has(Sabotage::SurplusStays) {
                return;
            }
        }
    }

    /// Goes by other arguments from now on. What was published before lives as long as it was said then; dead letters
    /// that had somewhere to go and have it no more are gone.
    pub(super) fn rule(&mut self, arguments: &Arguments, effects: &mut Vec<Effect>) {
        self.rules = self.rules.with(arguments);
        self.ruled = Some(arguments.clone());
        self.consumers.serves_single(self.rules.single_active);
        self.used();
        if self.rules.dead_letters.is_none() {
            for letter in self.dead_letters(usize::MAX) {
                self.messages.bury(letter.number);
                effects.push(Effect::Settled { message: letter.number });
            }
        }
    }

    /// Somebody is interested in the queue.
    pub(super) fn used(&mut self) {
        if self.rules.expires.is_some() {
            self.used_at = self.now;
        }
    }
}
