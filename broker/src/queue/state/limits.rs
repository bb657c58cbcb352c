//! Enforces a queue's TTL and length limits, and applies changes to its arguments.

use super::QueueState;
use crate::{
    queue::{Effect, MessageNumber, Overflow, Reason, messages::Item},
    routing::Arguments,
};

impl QueueState {
    /// Discards a message. With a dead-letter exchange, the message is kept until it has been forwarded. Otherwise it
    /// is settled immediately.
    pub(super) fn discard(&mut self, message: MessageNumber, item: Item, reason: Reason, effects: &mut Vec<Effect>) {
        if reason != Reason::Rejected || self.rules.dead_letters.is_some() {
            effects.push(Effect::GivenUp { message, reason });
        }
        match self.rules.dead_letters {
            Some(_) => self.messages.add_dead(message, item, reason),
            None => effects.push(Effect::Settled { message }),
        }
    }

    /// Discards expired messages at the head of the queue. As in RabbitMQ, an expired message behind an unexpired one
    /// stays until it reaches the head.
    pub(super) fn drop_expired(&mut self, spared: Option<MessageNumber>, effects: &mut Vec<Effect>) {
        while let Some((number, terms)) = self.messages.first(self.turn())
            && terms.expires_at.is_some_and(|at| at <= self.now)
            && spared != Some(number)
            && !self.ended
            && let Some((number, item)) = self.messages.take_ready(self.turn())
        {
            self.discard(number, item, Reason::Expired, effects);
        }
    }

    /// Returns whether another message would exceed a length limit. Like RabbitMQ's quorum queues, a replicated queue
    /// accepts the message that crosses its byte limit.
    pub(super) fn is_full(&self, body: u64) -> bool {
        let needed = if self.rules.transient { body } else { 1 };
        self.rules.length_max.is_some_and(|max| self.ready_count() >= planted!(self.bug, max, OneMoreFits => max + 1))
            || self.rules.bytes_max.is_some_and(|max| self.messages.ready_bytes() + needed > max)
    }

    fn exceeds_length_limit(&self) -> bool {
        self.rules.length_max.is_some_and(|max| self.ready_count() > max)
            || self.rules.bytes_max.is_some_and(|max| self.messages.ready_bytes() > max)
    }

    /// With `drop-head` overflow, discards messages from the head until the queue is within its length limits.
    pub(super) fn enforce_length_limit(&mut self, effects: &mut Vec<Effect>) {
        while self.exceeds_length_limit()
            && self.rules.overflow == Overflow::DropHead
            && let Some((number, item)) = self.messages.take_ready(self.turn())
        {
            self.discard(number, item, Reason::Length, effects);
            planted!(self.bug, {}, SurplusStays => return);
        }
    }

    /// Switches the queue to new arguments. Existing messages keep their expiry times. If the dead-letter exchange was
    /// removed, pending dead letters are dropped.
    pub(super) fn set_arguments(&mut self, arguments: &Arguments, effects: &mut Vec<Effect>) {
        self.rules = self.rules.with_arguments(arguments);
        self.policy_arguments = Some(arguments.clone());
        self.consumers.set_single_active(self.rules.single_active);
        self.mark_used();
        if self.rules.dead_letters.is_none() {
            for letter in self.dead_letters(usize::MAX) {
                self.messages.remove_dead(letter.number);
                effects.push(Effect::Settled { message: letter.number });
            }
        }
    }

    /// Restarts the queue's `x-expires` timer.
    pub(super) fn mark_used(&mut self) {
        if self.rules.expires.is_some() {
            self.used_at = self.now;
        }
    }
}
