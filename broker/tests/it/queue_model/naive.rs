//! A reference model of the queue that uses only vectors and linear search.

use std::collections::VecDeque;

use warren::{
    queue::{
        Acks, ChannelKey, Command, ConsumerKey, Delivery, Effect, Message, MessageNumber, Operation, Outcome, Settle,
    },
    session::{Admission, Session, Sessions},
};

#[derive(Clone, Default)]
pub(super) struct Naive {
    sessions: Sessions,
    pub(super) published: u64,
    /// All unsettled messages, ordered by number.
    pub(super) messages: Vec<Entry>,
    pub(super) consumers: Vec<Consumer>,
    rotation: VecDeque<ConsumerKey>,
    pub(super) ended: bool,
}

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) number: MessageNumber,
    message: Message,
    count: u32,
    failures: u32,
    /// The channel that holds the message, and the consumer unless it was a `basic.get`. `None` means that the message
    /// is ready.
    pub(super) held: Option<(ChannelKey, Option<u64>)>,
}

#[derive(Clone)]
pub(super) struct Consumer {
    pub(super) key: ConsumerKey,
    prefetch: Option<u32>,
    acks: Acks,
    priority: i32,
}

impl Entry {
    pub(super) fn delivery(&self) -> Delivery {
        Delivery {
            paged: None,
            number: self.number,
            message: self.message.clone(),
            redelivered: self.count > 0,
            delivery_count: self.count,
            failures: self.failures,
        }
    }
}

impl Naive {
    pub(super) fn ready(&self) -> u64 {
        self.messages.iter().filter(|entry| entry.held.is_none()).count() as u64
    }

    pub(super) fn apply(&mut self, command: &Command) -> Vec<Effect> {
        let mut effects = Vec::new();
        let admission = self.sessions.admit(command.session, command.first, command.operations.len());
        let Admission::Apply { skip, superseded } = admission else { return effects };
        if let Some(old) = superseded {
            let failed = command.operations.first() == Some(&Operation::Start);
            for channel in self.channels_of(old) {
                self.close(channel, failed, &mut effects);
            }
            self.dispatch(&mut effects);
        }
        for (at, operation) in command.operations.iter().enumerate().skip(skip) {
            let (channel, outcome) = self.apply_operation(command.session, operation, &mut effects);
            let sequence = command.first + at as u64;
            effects.push(Effect::Outcome { session: command.session, sequence, channel, outcome });
            self.dispatch(&mut effects);
        }
        effects
    }

    fn apply_operation(
        &mut self,
        session: Session,
        operation: &Operation,
        effects: &mut Vec<Effect>,
    ) -> (u64, Outcome) {
        let key = |channel| ChannelKey { session, channel };
        match operation {
            Operation::Publish { channel, .. }
            | Operation::Attach { channel, .. }
            | Operation::AttachFirst { channel, .. }
            | Operation::Get { channel, .. }
            | Operation::Purge { channel }
            | Operation::Count { channel }
            | Operation::Delete { channel, .. }
                if self.ended =>
            {
                (*channel, Outcome::Ended)
            }
            Operation::Start | Operation::Begin => (0, Outcome::Done),
            Operation::Publish { channel, message } => {
                self.published += 1;
                let number = MessageNumber(self.published);
                self.messages.push(Entry { number, message: message.clone(), count: 0, failures: 0, held: None });
                (*channel, Outcome::Done)
            }
            Operation::Attach { channel, consumer, prefetch, acks } => {
                let key = ConsumerKey { channel: key(*channel), consumer: *consumer };
                self.attach(key, *prefetch, *acks, 0, effects);
                (*channel, Outcome::Done)
            }
            Operation::AttachFirst { channel, consumer, prefetch, acks, priority } => {
                let key = ConsumerKey { channel: key(*channel), consumer: *consumer };
                self.attach(key, *prefetch, *acks, *priority, effects);
                (*channel, Outcome::Done)
            }
            Operation::Limit { channel, consumer, prefetch } => {
                let key = ConsumerKey { channel: key(*channel), consumer: *consumer };
                self.limit(key, prefetch.filter(|&limit| limit > 0), effects);
                (*channel, Outcome::Done)
            }
            Operation::Hold { channel, consumer } => {
                let key = ConsumerKey { channel: key(*channel), consumer: *consumer };
                self.limit(key, Some(0), effects);
                (*channel, Outcome::Done)
            }
            Operation::Cancel { channel, consumer } => {
                let key = ConsumerKey { channel: key(*channel), consumer: *consumer };
                self.drop_consumers(|consumer| consumer.key == key, effects);
                (*channel, Outcome::Done)
            }
            Operation::Get { channel, acks } => {
                let first = self.messages.iter().position(|entry| entry.held.is_none());
                let delivery = first.map(|at| {
                    let delivery = self.messages[at].delivery();
                    self.assign(at, key(*channel), None, *acks, effects);
                    delivery
                });
                (*channel, Outcome::Got { delivery, ready: self.ready() })
            }
            Operation::Settle { channel, messages, settle } => {
                for &message in messages {
                    self.settle(key(*channel), message, *settle, effects);
                }
                (*channel, Outcome::Done)
            }
            Operation::CloseChannel { channel } => {
                self.close(key(*channel), true, effects);
                (*channel, Outcome::Done)
            }
            Operation::Purge { channel } => {
                let count = self.ready();
                let ready = self.messages.extract_if(.., |entry| entry.held.is_none());
                effects.extend(ready.map(|entry| Effect::Settled { message: entry.number }));
                (*channel, Outcome::Purged { count })
            }
            Operation::Count { channel } => {
                (*channel, Outcome::Counted { ready: self.ready(), consumers: self.consumers.len() as u64 })
            }
            Operation::Delete { channel, if_empty, if_unused } => {
                let outcome = if *if_unused && !self.consumers.is_empty() {
                    Outcome::InUse
                } else if *if_empty && !self.messages.is_empty() {
                    Outcome::NotEmpty
                } else {
                    self.ended = true;
                    effects.push(Effect::Ended);
                    Outcome::Deleted { ready: self.ready() }
                };
                (*channel, outcome)
            }
            Operation::NodeLost { lost } | Operation::GiveUp { lost } => {
                let failed = matches!(operation, Operation::NodeLost { .. });
                for channel in self.channels_of(*lost) {
                    self.close(channel, failed, effects);
                    effects.push(Effect::Revoked { channel });
                }
                (0, Outcome::Done)
            }
            other => panic!("the model knows nothing of {other:?}"),
        }
    }

    fn attach(
        &mut self,
        key: ConsumerKey,
        prefetch: Option<u32>,
        acks: Acks,
        priority: i32,
        effects: &mut Vec<Effect>,
    ) {
        if !self.consumers.iter().any(|consumer| consumer.key == key) {
            let prefetch = prefetch.filter(|&limit| limit > 0 && acks == Acks::Manual);
            self.consumers.push(Consumer { key, prefetch, acks, priority });
            effects.push(Effect::Attached { consumer: key, prefetch });
            self.join_rotation(key);
        }
    }

    fn limit(&mut self, key: ConsumerKey, prefetch: Option<u32>, effects: &mut Vec<Effect>) {
        let found = self.consumers.iter_mut().find(|it| it.key == key && it.acks == Acks::Manual);
        let Some(consumer) = found else { return };
        consumer.prefetch = prefetch;
        effects.push(Effect::Limited { consumer: key, prefetch });
        if self.has_credit(key) {
            self.join_rotation(key);
        } else {
            self.rotation.retain(|waiting| *waiting != key);
        }
    }

    /// Removes and returns the longest-waiting consumer of the highest priority.
    fn next_consumer(&mut self) -> Option<ConsumerKey> {
        let priority = |key: &ConsumerKey| self.consumers.iter().find(|it| it.key == *key).unwrap().priority;
        let highest = self.rotation.iter().map(priority).max()?;
        let at = self.rotation.iter().position(|key| priority(key) == highest)?;
        self.rotation.remove(at)
    }

    fn dispatch(&mut self, effects: &mut Vec<Effect>) {
        while !self.ended
            && let Some(at) = self.messages.iter().position(|entry| entry.held.is_none())
            && let Some(to) = self.next_consumer()
        {
            let acks = self.consumers.iter().find(|consumer| consumer.key == to).unwrap().acks;
            let delivery = self.messages[at].delivery();
            self.assign(at, to.channel, Some(to.consumer), acks, effects);
            self.join_rotation(to);
            effects.push(Effect::Deliver { to, delivery });
        }
    }

    fn assign(&mut self, at: usize, by: ChannelKey, consumer: Option<u64>, acks: Acks, effects: &mut Vec<Effect>) {
        let message = self.messages[at].number;
        let count = self.messages[at].count;
        effects.push(Effect::Assigned { message, by, consumer, count });
        match acks {
            Acks::Manual => self.messages[at].held = Some((by, consumer)),
            Acks::Automatic => {
                self.messages.remove(at);
                effects.push(Effect::Settled { message });
            }
        }
    }

    fn settle(&mut self, channel: ChannelKey, message: MessageNumber, settle: Settle, effects: &mut Vec<Effect>) {
        let holds = |entry: &Entry| entry.number == message && entry.held.is_some_and(|(by, _)| by == channel);
        let Some(at) = self.messages.iter().position(holds) else { return };
        let (_, consumer) = self.messages[at].held.take().unwrap();
        if let Settle::Requeue | Settle::Release = settle {
            self.messages[at].count += 1;
            self.messages[at].failures += u32::from(settle == Settle::Requeue);
            effects.push(Effect::Requeued { message });
        } else if settle == Settle::Unseen {
            effects.extend([Effect::Unseen { message, by: channel }, Effect::Requeued { message }]);
        } else {
            self.messages.remove(at);
            effects.push(Effect::Settled { message });
        }
        if let Some(consumer) = consumer {
            self.join_rotation(ConsumerKey { channel, consumer });
        }
    }

    fn close(&mut self, channel: ChannelKey, failed: bool, effects: &mut Vec<Effect>) {
        self.drop_consumers(|consumer| consumer.key.channel == channel, effects);
        let held: Vec<MessageNumber> = self
            .messages
            .iter()
            .filter(|entry| entry.held.is_some_and(|(by, _)| by == channel))
            .map(|entry| entry.number)
            .collect();
        let settle = if failed { Settle::Requeue } else { Settle::Release };
        for message in held {
            self.settle(channel, message, settle, effects);
        }
    }

    /// Appends a consumer to the round-robin rotation if it exists, has credit and is not already in the rotation.
    fn join_rotation(&mut self, key: ConsumerKey) {
        if self.has_credit(key) && !self.rotation.contains(&key) {
            self.rotation.push_back(key);
        }
    }

    fn has_credit(&self, key: ConsumerKey) -> bool {
        let through = Some((key.channel, Some(key.consumer)));
        let held = self.messages.iter().filter(|entry| entry.held == through).count() as u32;
        let consumer = self.consumers.iter().find(|consumer| consumer.key == key);
        consumer.is_some_and(|consumer| consumer.prefetch.is_none_or(|limit| held < limit))
    }

    fn drop_consumers(&mut self, gone: impl Fn(&Consumer) -> bool, effects: &mut Vec<Effect>) {
        let mut keys: Vec<ConsumerKey> =
            self.consumers.extract_if(.., |consumer| gone(consumer)).map(|consumer| consumer.key).collect();
        keys.sort_unstable();
        effects.extend(keys.iter().map(|&consumer| Effect::Detached { consumer }));
        self.rotation.retain(|key| !keys.contains(key));
    }

    fn channels_of(&self, session: Session) -> Vec<ChannelKey> {
        let holders = self.messages.iter().filter_map(|entry| entry.held.map(|(by, _)| by));
        let consumers = self.consumers.iter().map(|consumer| consumer.key.channel);
        let mut channels: Vec<ChannelKey> =
            holders.chain(consumers).filter(|channel| channel.session == session).collect();
        channels.sort_unstable();
        channels.dedup();
        channels
    }
}
