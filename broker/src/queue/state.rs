//! The queue's state and how commands change it.

mod limits;

use std::{collections::BTreeSet, ops::RangeInclusive};

use super::{
    Acks, ChannelKey, Command, ConsumerKey, DeadLetter, Effect, Message, MessageNumber, Operation, Outcome, Overflow,
    Reason, Rules, Settle, Terms,
    consumers::{Consumers, Wishes},
    hash::{self, Kind},
    messages::{Held, Item, Messages, Taker},
    paging::Write,
};
use crate::{
    platform::Sabotage,
    routing::Arguments,
    session::{Admission, Session, Sessions},
};

/// A purge tells of so many messages in a row one by one, at most.
const SETTLED_ONE_BY_ONE: u64 = 64;

/// What a publish that is served at once comes to, and an ack that lets the next message go.
const EFFECTS_OF_AN_OPERATION: usize = 4;

/// A queue: its messages, its consumers, and how far it has got with each session.
#[derive(Clone, Debug, Default)]
pub struct QueueState {
    pub(super) sessions: Sessions,
    /// The number of the last message published.
    pub(super) number_last: u64,
    pub(super) messages: Messages,
    pub(super) consumers: Consumers,
    pub(super) rules: Rules,
    /// The arguments behind `rules`, once they are others than the queue began with.
    pub(super) ruled: Option<Arguments>,
    /// The queue has a normal and a high priority. This comes from the declaration, and is not in snapshots.
    pub(super) two_priorities: bool,
    /// It was deleted, and the metadata is about to follow.
    pub(super) ended: bool,
    /// When it was last used, in its own time. Kept only where that ends the queue some day.
    pub(super) used_at: u64,
    /// The time of the command being applied, in milliseconds. No part of the state, as every command says it anew.
    pub(super) now: u64,
    /// A bug that is planted for the command being applied. No part of the state.
    pub(super) planted: Option<Sabotage>,
}

impl QueueState {
    /// An empty queue that follows `rules`.
    pub fn following(rules: Rules) -> Self {
        let mut state = Self { consumers: Consumers::serving(rules.single_active), ..Self::default() };
        state.messages.order_by_time(rules.waits());
        Self { rules, ..state }
    }

    /// The same queue as `self`, in the state that a snapshot brought.
    pub(crate) fn replace(&mut self, state: Self) {
        let first = std::mem::take(&mut self.rules);
        let rules = state.ruled.as_ref().map_or_else(|| first.clone(), |arguments| first.with(arguments));
        *self = Self { rules, two_priorities: self.two_priorities, ..state };
        self.consumers.serves_single(self.rules.single_active);
        self.messages.order_by_time(self.rules.waits());
    }

    /// From now on all consumers are served, whatever was declared: a planted bug.
    pub(crate) fn forget_single_active(&mut self) {
        self.consumers.serves_single(false);
    }

    /// As if neither a declaration nor a policy had set a limit.
    pub(crate) fn forget_rules(&mut self) {
        let Rules { auto_delete, priority_max, single_active, .. } = self.rules;
        self.rules = Rules { auto_delete, priority_max, single_active, ..Rules::default() };
    }

    /// Applies one log entry: those of its operations that are next in its session, each followed by whatever can be
    /// dispatched after it. Effects are in the order in which they happened.
    pub fn apply(&mut self, command: &Command) -> Vec<Effect> {
        self.apply_at(None, self.planted, command.clone())
    }

    /// The same at `now`, in milliseconds, if that is known; with a bug planted.
    pub(crate) fn apply_at(&mut self, now: Option<u64>, planted: Option<Sabotage>, command: Command) -> Vec<Effect> {
        self.planted = planted;
        self.now = now.unwrap_or(self.now);
        let mut effects = Vec::with_capacity(EFFECTS_OF_AN_OPERATION * command.operations.len());
        let lacks_one = |applied: u64| applied + 2 == command.first;
        let gap = usize::from(self.has(Sabotage::GapOfOne) && self.applied(command.session).is_some_and(lacks_one));
        let admission =
            self.sessions.admit(command.session, command.first - gap as u64, command.operations.len() + gap);
        let Admission::Apply { skip, superseded } = admission else { return effects };
        if self.has(Sabotage::RepeatRewinds) {
            self.sessions.rewind(command.session, command.first + command.operations.len() as u64 - 1);
        }
        if self.used_at == 0 {
            self.used();
        }
        let skip = skip.saturating_sub(usize::from(self.has(Sabotage::SeamTwice)));
        let consumed = self.consumer_count() > 0;
        if let Some(old) = superseded.filter(|_| !self.has(Sabotage::RestartKeepsHeld)) {
            let failed = command.operations.first() == Some(&Operation::Start);
            for channel in self.channels_of(old) {
                self.close(channel, failed, &mut effects);
            }
            self.end_if_unused(consumed, &mut effects);
            self.dispatch(None, &mut effects);
        }
        for (sequence, operation) in (command.first..).zip(command.operations).skip(skip) {
            self.drop_expired(None, &mut effects);
            let consumed = self.consumer_count() > 0;
            let number_before = self.number_last;
            let (channel, outcome) = self.perform(command.session, sequence, operation, &mut effects);
            self.end_if_unused(consumed, &mut effects);
            effects.push(Effect::Outcome { session: command.session, sequence, channel, outcome });
            // What is published with no time to live may still go to somebody who waits for it.
            let fresh = (self.number_last > number_before).then_some(MessageNumber(self.number_last));
            self.dispatch(fresh, &mut effects);
            self.drop_expired(None, &mut effects);
            self.drop_surplus(&mut effects);
        }
        effects
    }

    fn has(&self, planted: Sabotage) -> bool {
        self.planted == Some(planted)
    }

    /// A hash over everything in the state: replicas that applied the same log entries have the same. Costs
    /// no more with many messages than with few.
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
            .wrapping_add(self.ruled.as_ref().map_or(0, hash::rules))
            .wrapping_add(self.messages.hash())
            .wrapping_add(self.consumers.hash())
    }

    /// Whether the queue has ever gone by other arguments than it began with.
    pub(crate) fn was_ruled(&self) -> bool {
        self.ruled.is_some()
    }

    /// Whether the queue was deleted. It is still there until the metadata has followed.
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// The number of the last message published; 0 before the first.
    pub fn number_last(&self) -> u64 {
        self.number_last
    }

    /// How many messages wait for a taker.
    pub fn ready_count(&self) -> u64 {
        self.messages.ready_count()
    }

    /// How many messages are held, not yet settled.
    pub fn unacked_count(&self) -> u64 {
        self.messages.held().len() as u64
    }

    /// The bodies and properties of all messages, in bytes.
    pub fn bytes(&self) -> u64 {
        self.messages.bytes()
    }

    /// The bodies of ready messages, and of those that are held.
    pub fn bytes_of_bodies(&self) -> [u64; 2] {
        [self.messages.ready_bytes(), self.messages.held().values().map(|held| held.item.body).sum()]
    }

    /// Those of all messages that are in memory.
    pub fn bytes_in_memory(&self) -> u64 {
        self.messages.bytes_here()
    }

    /// Moves all messages from memory to pages, if they take `least` bytes or more.
    pub fn page_out(&mut self, least: u64, write: Write<'_>) {
        self.messages.page_out(least, write);
    }

    /// Moves the messages that will be served last to pages of `page` bytes, as long as those that wait take more than
    /// `most` bytes of memory and a page.
    pub fn page_out_last(&mut self, most: u64, page: u64, write: Write<'_>) {
        self.messages.page_out_last(most, page, write);
    }

    /// The same state as if no message had ever been put back: a planted bug.
    pub(crate) fn without_counts(mut self) -> Self {
        self.messages = self.messages.without_counts();
        self
    }

    pub fn consumer_count(&self) -> u64 {
        self.consumers.all().len() as u64
    }

    /// Whether another one is the queue's single active consumer.
    pub(crate) fn waits(&self, consumer: ConsumerKey) -> bool {
        self.consumers.waits(consumer)
    }

    /// When something will happen by itself, in milliseconds: a command is needed then.
    pub fn due_at(&self) -> Option<u64> {
        let expires = self.messages.first(self.turn()).and_then(|(_, terms)| terms.expires_at);
        let unused =
            self.rules.expires.filter(|_| self.consumer_count() == 0).map(|after| self.used_at.saturating_add(after));
        if self.ended { None } else { expires.into_iter().chain(unused).min() }
    }

    /// The messages that the queue gave up and that have not arrived elsewhere, in order; no more than `most`.
    pub fn dead_letters(&self, most: usize) -> Vec<DeadLetter> {
        self.dead_numbers().take(most).filter_map(|number| self.dead_letter(number)).collect()
    }

    pub(crate) fn dead_numbers(&self) -> impl DoubleEndedIterator<Item = MessageNumber> + ExactSizeIterator {
        self.messages.dead().keys().copied()
    }

    pub(crate) fn dead_letter(&self, number: MessageNumber) -> Option<DeadLetter> {
        let (item, reason) = self.messages.dead().get(&number)?;
        let (message, paged) = item.message();
        Some(DeadLetter { number, message, reason: *reason, paged })
    }

    /// Of its body and properties.
    pub(crate) fn dead_letter_bytes(&self, number: MessageNumber) -> u64 {
        self.messages.dead().get(&number).map_or(0, |(item, _)| item.body + u64::from(item.properties))
    }

    /// The bodies of ready messages.
    pub(crate) fn ready_bytes(&self) -> u64 {
        self.messages.ready_bytes()
    }

    pub(crate) fn has_dead_letters(&self) -> bool {
        !self.messages.dead().is_empty()
    }

    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// All consumers, in order of their keys.
    pub fn consumers(&self) -> impl Iterator<Item = ConsumerKey> {
        self.consumers.all().keys().copied()
    }

    pub fn has_consumer(&self, key: ConsumerKey) -> bool {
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

    /// A message that a channel holds. If it is on disk: an empty message, and its place.
    pub(crate) fn held_message(&self, number: MessageNumber) -> Option<(super::Message, Option<super::Spot>)> {
        self.messages.held().get(&number).map(|held| held.item.message())
    }

    /// Whether `session` has consumers here or holds messages.
    pub fn holds_for(&self, session: Session) -> bool {
        !self.channels_of(session).is_empty()
    }

    fn perform(
        &mut self,
        session: Session,
        sequence: u64,
        operation: Operation,
        effects: &mut Vec<Effect>,
    ) -> (u64, Outcome) {
        let key = |channel| ChannelKey { session, channel };
        let publishes = matches!(operation, Operation::Publish { .. } | Operation::PublishOn { .. });
        let slips_in = publishes && self.has(Sabotage::EndedTakesMore);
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
                if self.ended && !slips_in =>
            {
                (channel, Outcome::Ended)
            }
            // The admission of its session's first operation has done the work.
            Operation::Start | Operation::Begin => {
                self.used();
                (0, Outcome::Done)
            }
            Operation::Publish { channel, message } => (channel, self.publish(message, None, 0, effects)),
            Operation::PublishOn { channel, message, ttl, priority } => {
                (channel, self.publish(message, ttl, priority, effects))
            }
            Operation::Attach { channel, consumer, prefetch, acks } => {
                let wishes = Wishes { prefetch, acks, priority: 0, exclusive: false };
                (channel, self.attach(ConsumerKey { channel: key(channel), consumer }, wishes, effects))
            }
            Operation::AttachFirst { channel, consumer, prefetch, acks, priority } => {
                let wishes = Wishes { prefetch, acks, priority, exclusive: false };
                (channel, self.attach(ConsumerKey { channel: key(channel), consumer }, wishes, effects))
            }
            Operation::AttachAlone { channel, consumer, prefetch, acks, priority } => {
                let wishes = Wishes { prefetch, acks, priority, exclusive: true };
                (channel, self.attach(ConsumerKey { channel: key(channel), consumer }, wishes, effects))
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
                if let Some(prefetch) = self.consumers.hold(consumer) {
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
                let all: Option<Vec<_>> = self.has(Sabotage::BuriesAll).then(|| self.dead_numbers().collect());
                for message in all.unwrap_or(messages) {
                    if self.messages.bury(message) {
                        effects.push(Effect::Settled { message });
                    }
                }
                (0, Outcome::Done)
            }
            Operation::Rule { arguments } => {
                self.rule(&arguments, effects);
                (0, Outcome::Done)
            }
            Operation::Cancel { channel, consumer } => {
                let consumer = ConsumerKey { channel: key(channel), consumer };
                self.used();
                if self.consumers.remove(consumer) {
                    effects.push(Effect::Detached { consumer });
                }
                if self.has(Sabotage::CancelCloses) {
                    self.close(consumer.channel, false, effects);
                }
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
                self.used();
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
        let ttl = match self.rules.waits() {
            true => Some(ttl.unwrap_or(0)),
            false => ttl.into_iter().chain(self.rules.ttl).min(),
        };
        let priority = self.effective_priority(priority);
        let terms = Terms { expires_at: ttl.map(|ttl| self.now.saturating_add(ttl)), priority };
        let refused = self.rules.overflow != Overflow::DropHead && self.is_full(message.body.len() as u64);
        if refused && (self.rules.overflow == Overflow::Reject || self.has(Sabotage::OverflowUnlettered)) {
            return Outcome::Full;
        }
        self.number_last += 1;
        let (number, item) = (MessageNumber(self.number_last), Item::new(message, terms, 0, 0));
        if priority > 0 {
            effects.push(Effect::Ranked { message: number, priority });
        }
        if refused {
            self.give_up(number, item, Reason::Length, effects);
            return Outcome::Full;
        }
        self.messages.add_ready(number, item);
        Outcome::Done
    }

    fn attach(&mut self, consumer: ConsumerKey, wishes: Wishes, effects: &mut Vec<Effect>) -> Outcome {
        if self.consumers.excludes(consumer, wishes.exclusive) {
            return Outcome::InUse;
        }
        self.used();
        // An identifier that is used again takes over what its cancelled bearer still holds.
        let held = self.messages.held_through(consumer.channel, Taker::Consumer(consumer.consumer));
        let held = if self.has(Sabotage::AttachForgetsHeld) { 0 } else { held };
        if let Some(prefetch) = self.consumers.attach(consumer, wishes, held) {
            effects.push(Effect::Attached { consumer, prefetch });
        }
        Outcome::Done
    }

    fn get(&mut self, channel: ChannelKey, sequence: u64, acks: Acks, effects: &mut Vec<Effect>) -> Outcome {
        self.used();
        let delivery = self.messages.take_ready(self.turn()).map(|(number, item)| {
            let delivery = item.delivery(number);
            self.hand_over(number, item, channel, Taker::Get { sequence }, acks, effects);
            delivery
        });
        Outcome::Got { delivery, ready: self.ready_count() }
    }

    fn settle(&mut self, channel: ChannelKey, message: MessageNumber, settle: Settle, effects: &mut Vec<Effect>) {
        let channel = if self.has(Sabotage::AnyoneSettles) { self.holder(message).unwrap_or(channel) } else { channel };
        let Some(held) = self.messages.take_held(message, channel) else { return };
        match settle {
            Settle::Ack => effects.push(Effect::Settled { message }),
            Settle::Drop => self.give_up(message, held.item, Reason::Rejected, effects),
            Settle::Unseen => {
                self.messages.add_ready(message, held.item);
                effects.extend([Effect::Unseen { message, by: channel }, Effect::Requeued { message }]);
            }
            Settle::Requeue | Settle::Release => {
                let failed = settle == Settle::Requeue;
                let item = self.spoilt_requeue(&held.item, failed).unwrap_or_else(|| held.item.requeued(failed));
                let spared = u32::from(self.has(Sabotage::OneMoreTry));
                if self.rules.delivery_limit.is_some_and(|limit| item.count > limit.saturating_add(spared)) {
                    self.give_up(message, item, Reason::DeliveryLimit, effects);
                } else {
                    self.messages.add_ready(message, item);
                    effects.push(Effect::Requeued { message });
                }
            }
        }
        let leaks = self.has(Sabotage::CreditLeaks) && message.0.is_multiple_of(20);
        if let (Taker::Consumer(consumer), false) = (held.taker, leaks) {
            self.consumers.released(ConsumerKey { channel, consumer });
        }
    }

    fn purge(&mut self, effects: &mut Vec<Effect>) -> Outcome {
        let count = self.ready_count();
        // An effect for each of millions would take more memory than the queue did.
        let mut stretches: Vec<RangeInclusive<u64>> = Vec::new();
        self.messages.take_all_ready(|MessageNumber(number)| match stretches.last_mut() {
            Some(last) if *last.end() + 1 == number => *last = *last.start()..=number,
            _ => stretches.push(number..=number),
        });
        for numbers in stretches {
            if numbers.end() - numbers.start() < SETTLED_ONE_BY_ONE {
                effects.extend(numbers.map(|number| Effect::Settled { message: MessageNumber(number) }));
            } else {
                effects.push(Effect::SettledAll { numbers });
            }
        }
        Outcome::Purged { count }
    }

    /// An auto-delete queue ends after its last consumer: it was `consumed`, and is not any more.
    fn end_if_unused(&mut self, consumed: bool, effects: &mut Vec<Effect>) {
        if consumed && self.consumer_count() == 0 {
            if !self.has(Sabotage::ExpiresFromAttach) {
                self.used();
            }
            if self.rules.auto_delete && !self.ended && !self.has(Sabotage::AutoDeleteStays) {
                self.ended = true;
                effects.push(Effect::Ended);
            }
        }
    }

    fn delete(&mut self, if_empty: bool, if_unused: bool, effects: &mut Vec<Effect>) -> Outcome {
        if if_unused && self.consumer_count() > 0 {
            return Outcome::InUse;
        }
        // What was given to a consumer may still be on its way there, and comes back if it does not arrive. RabbitMQ
        // does not count it, so a transient queue does not either. A dead letter may be on its way to its next queue.
        let held = if self.rules.transient || self.has(Sabotage::HeldSeemsEmpty) { 0 } else { self.unacked_count() };
        if if_empty && (self.ready_count() + held > 0 || self.has_dead_letters()) {
            return Outcome::NotEmpty;
        }
        self.ended = true;
        effects.push(Effect::Ended);
        Outcome::Deleted { ready: self.ready_count() }
    }

    /// Removes the channel's consumers and requeues what it holds, which counts as `failed` deliveries or not. Nothing
    /// is dispatched before the caller has closed all that closes together.
    fn close(&mut self, channel: ChannelKey, failed: bool, effects: &mut Vec<Effect>) {
        if !self.has(Sabotage::ClosedStillServed) {
            let detached = self.consumers.remove_channel(channel).into_iter();
            effects.extend(detached.map(|consumer| Effect::Detached { consumer }));
        }
        let mut held: Vec<MessageNumber> = self.messages.held_by(channel).collect();
        if self.has(Sabotage::GotNotReturned) {
            held.retain(|message| matches!(self.messages.held()[message].taker, Taker::Consumer(_)));
        }
        let settle = if failed { Settle::Requeue } else { Settle::Release };
        for message in held {
            self.settle(channel, message, settle, effects);
        }
    }

    /// The channels of `session` that have consumers or hold messages.
    fn channels_of(&self, session: Session) -> BTreeSet<ChannelKey> {
        self.consumers.channels_of(session).chain(self.messages.channels_of(session)).collect()
    }

    /// Serves ready messages, lowest number first, to the consumers in line until either runs out. Those that are too
    /// old are given up instead, except for a `fresh` one.
    fn dispatch(&mut self, fresh: Option<MessageNumber>, effects: &mut Vec<Effect>) {
        let anybody = self.has(Sabotage::ActivePassedOver);
        while !self.ended && (self.consumers.any_credit() || (anybody && self.consumers.any_in_line())) {
            if !self.has(Sabotage::ExpiredServed) {
                self.drop_expired(fresh, effects);
            }
            let Some((number, item)) = self.messages.take_next(self.turn(), self.has(Sabotage::RequeueAtEnd)) else {
                return;
            };
            let next = self.consumers.serve_next(self.has(Sabotage::TurnForgotten));
            let (to, acks) = next.expect("someone in line has credit");
            let delivery = item.delivery(number);
            self.hand_over(number, item, to.channel, Taker::Consumer(to.consumer), acks, effects);
            effects.push(Effect::Deliver { to, delivery });
            if self.has(Sabotage::ServeOnce) {
                return;
            }
        }
    }

    fn hand_over(
        &mut self,
        number: MessageNumber,
        item: Item,
        channel: ChannelKey,
        taker: Taker,
        acks: Acks,
        effects: &mut Vec<Effect>,
    ) {
        let consumer = match taker {
            Taker::Consumer(consumer) => Some(consumer),
            Taker::Get { .. } => None,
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
