//! The queue's state and how commands change it.

mod limits;

use std::{collections::BTreeSet, ops::RangeInclusive};

use super::{
    Acks, ChannelKey, Command, ConsumerKey, DeadLetter, Effect, Message, MessageAttributes, MessageNumber, Operation,
    Outcome, Overflow, Reason, Rules, Settle,
    consumers::{ConsumerOptions, Consumers},
    hash::{self, Kind},
    messages::{Held, Item, Messages, Recipient},
    paging::Write,
};
use crate::{
    planted::EnabledBug,
    routing::Arguments,
    session::{Admission, Session, Sessions},
};

/// A purge emits one `Settled` effect per message for up to this many consecutive messages. A longer range becomes one
/// `SettledAll`.
const INDIVIDUAL_SETTLES_MAX: u64 = 64;

/// A capacity hint: the number of effects of a publish that is delivered immediately, or of an ack that triggers the
/// next delivery.
const EFFECTS_PER_OPERATION: usize = 4;

/// The state of a queue: its messages, its consumers, and the last applied operation of each session.
#[derive(Clone, Debug, Default)]
pub struct QueueState {
    pub(super) sessions: Sessions,
    /// The number of the last message published.
    pub(super) number_last: u64,
    pub(super) messages: Messages,
    pub(super) consumers: Consumers,
    pub(super) rules: Rules,
    /// The arguments that `rules` is derived from, if a policy has changed them since the queue was created.
    pub(super) policy_arguments: Option<Arguments>,
    /// The queue has a normal and a high priority. This comes from the declaration, and is not in snapshots.
    pub(super) two_priorities: bool,
    /// The queue has been deleted. Its removal from the metadata follows.
    pub(super) ended: bool,
    /// The time of the queue's last use, in milliseconds. Maintained only for queues with `x-expires`.
    pub(super) used_at: u64,
    /// The timestamp of the command being applied, in milliseconds. Not part of the replicated state, because every
    /// command carries it.
    pub(super) now: u64,
    /// The planted bug that is enabled for the command being applied. Not part of the replicated state.
    pub(super) bug: EnabledBug,
}

impl QueueState {
    /// An empty queue that follows `rules`.
    pub(crate) fn following(rules: Rules) -> Self {
        let mut state = Self { consumers: Consumers::new(rules.single_active), ..Self::default() };
        state.messages.order_by_time(rules.is_delay_queue());
        Self { rules, ..state }
    }

    /// Replaces the state with `state` from a snapshot, keeping the declared settings that snapshots do not store.
    pub(crate) fn replace(&mut self, state: Self) {
        let first = std::mem::take(&mut self.rules);
        let rules =
            state.policy_arguments.as_ref().map_or_else(|| first.clone(), |arguments| first.with_arguments(arguments));
        *self = Self { rules, two_priorities: self.two_priorities, ..state };
        self.consumers.set_single_active(self.rules.single_active);
        self.messages.order_by_time(self.rules.is_delay_queue());
    }

    /// Applies the operations of one log entry that are next in their session's sequence, dispatching messages after
    /// each. Returns the effects in order.
    pub fn apply(&mut self, command: &Command) -> Vec<Effect> {
        self.apply_at(None, self.bug, command.clone())
    }

    /// Like [`Self::apply`], with an optional timestamp `now` in milliseconds and an optional planted bug.
    pub(crate) fn apply_at(&mut self, now: Option<u64>, bug: EnabledBug, command: Command) -> Vec<Effect> {
        self.bug = bug;
        self.now = now.unwrap_or(self.now);
        let mut effects = Vec::with_capacity(EFFECTS_PER_OPERATION * command.operations.len());
        let session = command.session;
        let first = command.first;
        let count = command.operations.len();
        let admission = planted!(
            self.bug,
            self.sessions.admit(session, first, count),
            GapOfOne if self.lacks_one_before(&command) => self.sessions.admit(session, first - 1, count + 1)
        );
        let Admission::Apply { skip, superseded } = admission else { return effects };
        planted!(self.bug, {}, RepeatRewinds => self.sessions.rewind(session, first + count as u64 - 1));
        if self.used_at == 0 {
            self.mark_used();
        }
        let skip = planted!(self.bug, skip, SeamTwice => skip.saturating_sub(1));
        let had_consumers = self.consumer_count() > 0;
        if let Some(old) = planted!(self.bug, superseded, RestartKeepsHeld => None) {
            let failed = command.operations.first() == Some(&Operation::Start);
            for channel in self.channels_of(old) {
                self.close(channel, failed, &mut effects);
            }
            self.end_if_unused(had_consumers, &mut effects);
            self.dispatch(None, &mut effects);
        }
        for (sequence, operation) in (command.first..).zip(command.operations).skip(skip) {
            self.drop_expired(None, &mut effects);
            let had_consumers = self.consumer_count() > 0;
            let number_before = self.number_last;
            let (channel, outcome) = self.apply_operation(command.session, sequence, operation, &mut effects);
            self.end_if_unused(had_consumers, &mut effects);
            effects.push(Effect::Outcome { session: command.session, sequence, channel, outcome });
            // A new message with a TTL of 0 can still be delivered to a waiting consumer.
            let fresh = (self.number_last > number_before).then_some(MessageNumber(self.number_last));
            self.dispatch(fresh, &mut effects);
            self.drop_expired(None, &mut effects);
            self.enforce_length_limit(&mut effects);
        }
        effects
    }

    /// Returns a hash of the whole state, which is equal on replicas that applied the same entries. The cost does not
    /// depend on the number of messages.
    pub fn state_hash(&self) -> u64 {
        let sessions = self
            .sessions
            .iter()
            .map(|(session, applied)| hash::item(Kind::Session, [session.node.0, session.incarnation, applied]))
            .fold(0, u64::wrapping_add);
        sessions
            .wrapping_add(hash::item(Kind::Counter, [0, self.number_last]))
            .wrapping_add(hash::item(Kind::Counter, [2, self.ended.into()]))
            .wrapping_add(hash::item(Kind::Counter, [3, self.used_at]))
            .wrapping_add(self.policy_arguments.as_ref().map_or(0, hash::rules))
            .wrapping_add(self.messages.hash())
            .wrapping_add(self.consumers.hash())
    }

    /// Returns whether a policy has changed the queue's arguments since it was created.
    pub(crate) fn was_changed_by_policy(&self) -> bool {
        self.policy_arguments.is_some()
    }

    /// Returns whether the queue has been deleted. Its state remains until the queue is removed from the metadata.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended
    }

    /// The number of the last message published; 0 before the first.
    pub(crate) fn number_last(&self) -> u64 {
        self.number_last
    }

    /// Returns the number of messages that are ready for delivery.
    pub fn ready_count(&self) -> u64 {
        self.messages.ready_count()
    }

    /// Returns the number of messages that are delivered but not yet settled.
    pub fn unacked_count(&self) -> u64 {
        self.messages.held().len() as u64
    }

    /// The bodies and properties of all messages, in bytes.
    pub fn bytes(&self) -> u64 {
        self.messages.bytes()
    }

    /// Returns the total body size in bytes of the ready messages and of the unacked messages.
    pub(crate) fn bytes_of_bodies(&self) -> [u64; 2] {
        [self.messages.ready_bytes(), self.messages.held().values().map(|held| held.item.body).sum()]
    }

    /// Returns the size in bytes of the bodies and properties that are not paged out.
    pub fn bytes_in_memory(&self) -> u64 {
        self.messages.bytes_in_memory()
    }

    /// Pages out all messages if they use at least `min_bytes` of memory.
    pub fn page_out(&mut self, min_bytes: u64, write: Write<'_>) {
        self.messages.page_out(min_bytes, write);
    }

    /// Pages out ready messages from the back of the queue, in pages of `page` bytes, while they use more memory than
    /// `max_bytes` plus one page.
    pub fn page_out_last(&mut self, max_bytes: u64, page: u64, write: Write<'_>) {
        self.messages.page_out_last(max_bytes, page, write);
    }

    pub fn consumer_count(&self) -> u64 {
        self.consumers.all().len() as u64
    }

    /// Returns whether `consumer` is on standby because another consumer is the single active one.
    pub(crate) fn is_standby(&self, consumer: ConsumerKey) -> bool {
        self.consumers.is_standby(consumer)
    }

    /// Returns the time in milliseconds at which the head message or the queue next expires. A command must be applied
    /// then to trigger the expiry.
    pub fn due_at(&self) -> Option<u64> {
        let expires = self.messages.first(self.turn()).and_then(|(_, terms)| terms.expires_at);
        let unused =
            self.rules.expires.filter(|_| self.consumer_count() == 0).map(|after| self.used_at.saturating_add(after));
        if self.ended { None } else { expires.into_iter().chain(unused).min() }
    }

    /// Returns up to `limit` dead letters that have not been forwarded yet, in order.
    pub(crate) fn dead_letters(&self, limit: usize) -> Vec<DeadLetter> {
        self.dead_numbers().take(limit).filter_map(|number| self.dead_letter(number)).collect()
    }

    pub(crate) fn dead_numbers(&self) -> impl DoubleEndedIterator<Item = MessageNumber> + ExactSizeIterator {
        self.messages.dead().keys().copied()
    }

    pub(crate) fn dead_letter(&self, number: MessageNumber) -> Option<DeadLetter> {
        let (item, reason) = self.messages.dead().get(&number)?;
        let (message, paged) = item.message();
        Some(DeadLetter { number, message, reason: *reason, paged })
    }

    /// Returns the size of a pending dead letter's body and properties, or 0 if it does not exist.
    pub(crate) fn dead_letter_bytes(&self, number: MessageNumber) -> u64 {
        self.messages.dead().get(&number).map_or(0, |(item, _)| item.body + u64::from(item.properties))
    }

    /// Returns the total body size of the ready messages.
    pub(crate) fn ready_bytes(&self) -> u64 {
        self.messages.ready_bytes()
    }

    pub(crate) fn has_dead_letters(&self) -> bool {
        !self.messages.dead().is_empty()
    }

    pub(crate) fn rules(&self) -> &Rules {
        &self.rules
    }

    /// All consumers, in order of their keys.
    pub fn consumers(&self) -> impl Iterator<Item = ConsumerKey> {
        self.consumers.all().keys().copied()
    }

    pub(crate) fn has_consumer(&self, key: ConsumerKey) -> bool {
        self.consumers.all().contains_key(&key)
    }

    /// The number of the last operation applied for `session`; `None` when it is not its node's current session here.
    pub fn applied(&self, session: Session) -> Option<u64> {
        self.sessions.applied(session)
    }

    /// The current session of each node.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The channel that holds the message; `None` when it is ready or gone.
    pub fn holder(&self, message: MessageNumber) -> Option<ChannelKey> {
        self.messages.held().get(&message).map(|held| held.channel)
    }

    /// Returns an unacked message. If it is paged out, returns an empty message and the location on disk.
    pub(crate) fn held_message(
        &self,
        number: MessageNumber,
    ) -> Option<(super::Message, Option<super::MessageLocation>)> {
        self.messages.held().get(&number).map(|held| held.item.message())
    }

    /// Whether `session` has consumers here or holds messages.
    pub(crate) fn holds_for(&self, session: Session) -> bool {
        !self.channels_of(session).is_empty()
    }

    fn apply_operation(
        &mut self,
        session: Session,
        sequence: u64,
        operation: Operation,
        effects: &mut Vec<Effect>,
    ) -> (u64, Outcome) {
        let key = |channel| ChannelKey { session, channel };
        let ended = planted!(
            self.bug,
            self.ended,
            EndedTakesMore if matches!(operation, Operation::Publish { .. } | Operation::PublishOn { .. }) => false
        );
        match operation {
            Operation::Publish { channel, .. }
            | Operation::PublishOn { channel, .. }
            | Operation::AttachAlone { channel, .. }
            | Operation::Attach { channel, .. }
            | Operation::AttachFirst { channel, .. }
            | Operation::Get { channel, .. }
            | Operation::Purge { channel }
            | Operation::Count { channel }
            | Operation::Delete { channel, .. }
                if ended =>
            {
                (channel, Outcome::Ended)
            }
            // The previous session was already cleaned up when this session's first command was admitted.
            Operation::Start | Operation::Begin => {
                self.mark_used();
                (0, Outcome::Done)
            }
            Operation::Publish { channel, message } => (channel, self.publish(message, None, 0, effects)),
            Operation::PublishOn { channel, message, ttl, priority } => {
                (channel, self.publish(message, ttl, priority, effects))
            }
            Operation::Attach { channel, consumer, prefetch, acks } => {
                let options = ConsumerOptions { prefetch, acks, priority: 0, exclusive: false };
                (channel, self.attach(ConsumerKey { channel: key(channel), consumer }, options, effects))
            }
            Operation::AttachFirst { channel, consumer, prefetch, acks, priority } => {
                let options = ConsumerOptions { prefetch, acks, priority, exclusive: false };
                (channel, self.attach(ConsumerKey { channel: key(channel), consumer }, options, effects))
            }
            Operation::AttachAlone { channel, consumer, prefetch, acks, priority } => {
                let options = ConsumerOptions { prefetch, acks, priority, exclusive: true };
                (channel, self.attach(ConsumerKey { channel: key(channel), consumer }, options, effects))
            }
            Operation::Limit { channel, consumer, prefetch } => {
                let consumer = ConsumerKey { channel: key(channel), consumer };
                if let Some(prefetch) = self.consumers.limit(consumer, prefetch) {
                    effects.push(Effect::Limited { consumer, prefetch });
                }
                (channel, Outcome::Done)
            }
            Operation::Hold { channel, consumer } => {
                let consumer = ConsumerKey { channel: key(channel), consumer };
                if let Some(prefetch) = self.consumers.pause(consumer) {
                    effects.push(Effect::Limited { consumer, prefetch });
                }
                (channel, Outcome::Done)
            }
            Operation::Tick => {
                let unused = self.rules.expires.filter(|_| self.consumer_count() == 0);
                if !self.ended && unused.is_some_and(|after| self.now >= self.used_at.saturating_add(after)) {
                    self.ended = true;
                    effects.push(Effect::Ended);
                }
                (0, Outcome::Done)
            }
            Operation::Bury { messages } => {
                for message in planted!(self.bug, messages, BuriesAll => self.dead_numbers().collect()) {
                    if self.messages.remove_dead(message) {
                        effects.push(Effect::Settled { message });
                    }
                }
                (0, Outcome::Done)
            }
            Operation::Rule { arguments } => {
                self.set_arguments(&arguments, effects);
                (0, Outcome::Done)
            }
            Operation::Cancel { channel, consumer } => {
                let consumer = ConsumerKey { channel: key(channel), consumer };
                self.mark_used();
                if self.consumers.remove(consumer) {
                    effects.push(Effect::Detached { consumer });
                }
                planted!(self.bug, {}, CancelCloses => self.close(consumer.channel, false, effects));
                (channel, Outcome::Done)
            }
            Operation::Get { channel, acks } => (channel, self.get(key(channel), sequence, acks, effects)),
            Operation::Settle { channel, messages, settle } => {
                for message in messages {
                    self.settle(key(channel), message, settle, effects);
                }
                (channel, Outcome::Done)
            }
            Operation::CloseChannel { channel } => {
                self.close(key(channel), true, effects);
                (channel, Outcome::Done)
            }
            Operation::Purge { channel } => (channel, self.purge(effects)),
            Operation::Count { channel } => {
                self.mark_used();
                (channel, Outcome::Counted { ready: self.ready_count(), consumers: self.consumer_count() })
            }
            Operation::NodeLost { lost } | Operation::GiveUp { lost } => {
                let failed = matches!(operation, Operation::NodeLost { .. });
                for channel in self.channels_of(lost) {
                    self.close(channel, failed, effects);
                    effects.push(Effect::Revoked { channel });
                }
                (0, Outcome::Done)
            }
            Operation::Delete { channel, if_empty, if_unused } => (channel, self.delete(if_empty, if_unused, effects)),
        }
    }

    fn publish(&mut self, message: Message, ttl: Option<u64>, priority: u8, effects: &mut Vec<Effect>) -> Outcome {
        let ttl = match self.rules.is_delay_queue() {
            true => Some(ttl.unwrap_or(0)),
            false => {
                planted!(self.bug, ttl.into_iter().chain(self.rules.ttl).min(), LongerTtlWins => ttl.max(self.rules.ttl))
            }
        };
        let priority = self.effective_priority(priority);
        let terms = MessageAttributes { expires_at: ttl.map(|ttl| self.now.saturating_add(ttl)), priority };
        let refused = self.rules.overflow != Overflow::DropHead && self.is_full(message.body.len() as u64);
        if refused && planted!(self.bug, self.rules.overflow == Overflow::Reject, OverflowUnlettered => true) {
            return Outcome::Full;
        }
        self.number_last += 1;
        let number = MessageNumber(self.number_last);
        let item = Item::new(message, terms, 0, 0);
        if priority > 0 {
            effects.push(Effect::Ranked { message: number, priority });
        }
        if refused {
            self.discard(number, item, Reason::Length, effects);
            return Outcome::Full;
        }
        self.messages.add_ready(number, item);
        Outcome::Done
    }

    fn attach(&mut self, consumer: ConsumerKey, options: ConsumerOptions, effects: &mut Vec<Effect>) -> Outcome {
        if self.consumers.excludes(consumer, options.exclusive) {
            return Outcome::InUse;
        }
        self.mark_used();
        // A reused consumer id inherits the unacked messages of the cancelled consumer.
        let held = self.messages.held_through(consumer.channel, Recipient::Consumer(consumer.consumer));
        let held = planted!(self.bug, held, AttachForgetsHeld => 0);
        if let Some(prefetch) = self.consumers.attach(consumer, options, held) {
            effects.push(Effect::Attached { consumer, prefetch });
        }
        Outcome::Done
    }

    fn get(&mut self, channel: ChannelKey, sequence: u64, acks: Acks, effects: &mut Vec<Effect>) -> Outcome {
        self.mark_used();
        let delivery = self.messages.take_ready(self.turn()).map(|(number, item)| {
            let delivery = item.delivery(number);
            self.assign(number, item, channel, Recipient::Get { sequence }, acks, effects);
            delivery
        });
        Outcome::Got { delivery, ready: self.ready_count() }
    }

    fn settle(&mut self, channel: ChannelKey, message: MessageNumber, settle: Settle, effects: &mut Vec<Effect>) {
        let channel = planted!(self.bug, channel, AnyoneSettles => self.holder(message).unwrap_or(channel));
        let Some(held) = self.messages.take_held(message, channel) else { return };
        match settle {
            Settle::Ack => effects.push(Effect::Settled { message }),
            Settle::Drop => self.discard(message, held.item, Reason::Rejected, effects),
            Settle::Unseen => {
                self.messages.add_ready(message, held.item);
                effects.extend([Effect::Unseen { message, by: channel }, Effect::Requeued { message }]);
            }
            Settle::Requeue | Settle::Release => {
                let failed = settle == Settle::Requeue;
                let item = planted!(
                    self.bug,
                    held.item.requeued(failed),
                    CountStandsStill => held.item,
                    PriorityForgotten => super::planted_bugs::without_priority(held.item.requeued(failed)),
                    LifeBeginsAnew => self.with_restarted_ttl(held.item.requeued(failed))
                );
                let count = planted!(self.bug, item.count, OneMoreTry => item.count.saturating_sub(1));
                if self.rules.delivery_limit.is_some_and(|limit| count > limit) {
                    self.discard(message, item, Reason::DeliveryLimit, effects);
                } else {
                    self.messages.add_ready(message, item);
                    effects.push(Effect::Requeued { message });
                }
            }
        }
        if let Recipient::Consumer(consumer) = held.taker {
            planted!(
                self.bug,
                self.consumers.return_credit(ConsumerKey { channel, consumer }),
                CreditLeaks if message.0.is_multiple_of(20) => {}
            );
        }
    }

    fn purge(&mut self, effects: &mut Vec<Effect>) -> Outcome {
        let count = self.ready_count();
        // Group the numbers into ranges. Millions of individual effects would use more memory than the queue did.
        let mut ranges: Vec<RangeInclusive<u64>> = Vec::new();
        self.messages.take_all_ready(|MessageNumber(number)| match ranges.last_mut() {
            Some(last) if *last.end() + 1 == number => *last = *last.start()..=number,
            _ => ranges.push(number..=number),
        });
        for numbers in ranges {
            if numbers.end() - numbers.start() < INDIVIDUAL_SETTLES_MAX {
                effects.extend(numbers.map(|number| Effect::Settled { message: MessageNumber(number) }));
            } else {
                effects.push(Effect::SettledAll { numbers });
            }
        }
        Outcome::Purged { count }
    }

    /// If the last consumer has just left, restarts the `x-expires` timer and deletes an auto-delete queue.
    fn end_if_unused(&mut self, had_consumers: bool, effects: &mut Vec<Effect>) {
        if had_consumers && self.consumer_count() == 0 {
            planted!(self.bug, self.mark_used(), ExpiresFromAttach => {});
            if planted!(self.bug, self.rules.auto_delete && !self.ended, AutoDeleteStays => false) {
                self.ended = true;
                effects.push(Effect::Ended);
            }
        }
    }

    fn delete(&mut self, if_empty: bool, if_unused: bool, effects: &mut Vec<Effect>) -> Outcome {
        if if_unused && self.consumer_count() > 0 {
            return Outcome::InUse;
        }
        // Unacked messages make the queue non-empty, because they may be in flight and are requeued if they do not
        // arrive. Transient queues ignore them, as RabbitMQ does. Pending dead letters also count.
        let held = if self.rules.transient { 0 } else { planted!(self.bug, self.unacked_count(), HeldSeemsEmpty => 0) };
        let has_messages = self.ready_count() + held > 0 || self.has_dead_letters();
        if if_empty && has_messages {
            return Outcome::NotEmpty;
        }
        self.ended = true;
        effects.push(Effect::Ended);
        Outcome::Deleted { ready: self.ready_count() }
    }

    /// Removes the channel's consumers and requeues its unacked messages, as failed deliveries if `failed` is set. Does
    /// not dispatch, so the caller can close several channels first.
    fn close(&mut self, channel: ChannelKey, failed: bool, effects: &mut Vec<Effect>) {
        let detached = planted!(self.bug, self.consumers.remove_channel(channel), ClosedStillServed => Vec::new());
        effects.extend(detached.into_iter().map(|consumer| Effect::Detached { consumer }));
        let held: Vec<MessageNumber> = self.messages.held_by(channel).collect();
        let held = planted!(self.bug, held, GotNotReturned => self.held_by_consumers(held));
        let settle = if failed { Settle::Requeue } else { Settle::Release };
        for message in held {
            self.settle(channel, message, settle, effects);
        }
    }

    /// The channels of `session` that have consumers or hold messages.
    fn channels_of(&self, session: Session) -> BTreeSet<ChannelKey> {
        self.consumers.channels_of(session).chain(self.messages.channels_of(session)).collect::<BTreeSet<_>>()
    }

    /// Delivers ready messages in order until messages or consumer credit run out. Discards expired messages, except
    /// for the just published message `fresh`.
    fn dispatch(&mut self, fresh: Option<MessageNumber>, effects: &mut Vec<Effect>) {
        while !self.ended
            && planted!(
                self.bug,
                self.consumers.any_credit(),
                ActivePassedOver if self.consumers.any_in_rotation() => true
            )
        {
            planted!(self.bug, self.drop_expired(fresh, effects), ExpiredServed => {});
            let next = planted!(
                self.bug,
                self.messages.take_ready(self.turn()),
                RequeueAtEnd => self.messages.take_new_first(self.turn())
            );
            let Some((number, item)) = next else { return };
            let (to, acks) = self.consumers.serve_next(self.bug).expect("a consumer has credit");
            let delivery = item.delivery(number);
            self.assign(number, item, to.channel, Recipient::Consumer(to.consumer), acks, effects);
            effects.push(Effect::Deliver { to, delivery });
            planted!(self.bug, {}, ServeOnce => return);
        }
    }

    fn assign(
        &mut self,
        number: MessageNumber,
        item: Item,
        channel: ChannelKey,
        taker: Recipient,
        acks: Acks,
        effects: &mut Vec<Effect>,
    ) {
        let consumer = match taker {
            Recipient::Consumer(consumer) => Some(consumer),
            Recipient::Get { .. } => None,
        };
        effects.push(Effect::Assigned { message: number, by: channel, consumer, count: item.count });
        match acks {
            Acks::Manual => self.messages.add_held(number, Held { item, channel, taker }),
            Acks::Automatic => effects.push(Effect::Settled { message: number }),
        }
    }
}

#[cfg(test)]
mod tests;
