//! A queue's consumers, their prefetch credit and their round-robin order.
//!
//! Consumers with credit form a rotation: the first receives a message and moves to the back. A consumer leaves the
//! rotation when it runs out of credit, and rejoins at the back when it regains credit. Consumers with a higher
//! priority come first. The rotation is part of the replicated state.
//!
//! In single-active-consumer mode, the oldest consumer is active whether or not it has credit.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use serde::{Deserialize, Serialize};

use super::{
    Acks, ChannelKey, ConsumerKey,
    hash::{self, Kind, StateHash},
};
use crate::{planted::EnabledBug, session::Session};

#[derive(Clone, Debug, Default)]
pub(super) struct Consumers {
    all: BTreeMap<ConsumerKey, Consumer>,
    /// The consumers that have credit, ordered by priority and ticket. The first receives the next message.
    rotation: BTreeMap<(Reverse<i32>, u64), ConsumerKey>,
    /// All consumers, in the order in which they attached.
    arrivals: BTreeSet<(u64, ConsumerKey)>,
    /// Whether only the oldest consumer receives messages.
    single_active: bool,
    /// The last ticket issued. Tickets are increasing numbers that define the round-robin order.
    ticket_last: u64,
    hash: StateHash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Consumer {
    pub(super) acks: Acks,
    /// The maximum number of unacked messages. `None` is unlimited.
    pub(super) prefetch: Option<u32>,
    /// The number of unacked messages.
    pub(super) held: u32,
    /// The consumer's round-robin position among consumers of equal priority. `None` if it has no credit.
    pub(super) ticket: Option<u64>,
    pub(super) priority: i32,
    /// The last ticket issued before the consumer attached. Orders consumers by age.
    pub(super) joined: u64,
    /// Whether the consumer excludes all other consumers from the queue.
    pub(super) exclusive: bool,
}

/// The options with which a consumer attaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ConsumerOptions {
    pub(super) prefetch: Option<u32>,
    pub(super) acks: Acks,
    pub(super) priority: i32,
    pub(super) exclusive: bool,
}

impl Consumer {
    pub(super) fn has_credit(&self) -> bool {
        self.prefetch.is_none_or(|prefetch| self.held < prefetch)
    }
}

impl Consumers {
    pub(super) fn all(&self) -> &BTreeMap<ConsumerKey, Consumer> {
        &self.all
    }

    pub(super) fn ticket_last(&self) -> u64 {
        self.ticket_last
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash.value().wrapping_add(hash::item(Kind::Counter, [1, self.ticket_last]))
    }

    /// Creates an empty set. With `single_active`, only one consumer at a time receives messages.
    pub(super) fn new(single_active: bool) -> Self {
        Self { single_active, ..Self::default() }
    }

    pub(super) fn set_single_active(&mut self, single_active: bool) {
        self.single_active = single_active;
    }

    /// Returns whether exclusivity prevents `key` from attaching: another consumer is exclusive, or `key` requests
    /// exclusivity while other consumers exist.
    pub(super) fn excludes(&self, key: ConsumerKey, exclusive: bool) -> bool {
        let mut others = self.all.iter().filter(|(other, _)| **other != key);
        if exclusive {
            others.next().is_some()
        } else {
            self.all.len() == 1 && others.any(|(_, other)| other.exclusive)
        }
    }

    /// Rebuilds the consumer set from snapshot data.
    pub(super) fn from_snapshot(all: BTreeMap<ConsumerKey, Consumer>, ticket_last: u64) -> Self {
        let arrivals = all.iter().map(|(&key, consumer)| (consumer.joined, key)).collect::<BTreeSet<_>>();
        let mut consumers = Self { ticket_last, arrivals, ..Self::default() };
        for (&key, consumer) in &all {
            consumers.hash.add(consumer_hash(key, consumer));
            if let Some(ticket) = consumer.ticket {
                consumers.rotation.insert((Reverse(consumer.priority), ticket), key);
            }
        }
        consumers.all = all;
        consumers
    }

    /// Adds a consumer at the back of the rotation, starting with `held` unacked messages. Returns its effective
    /// prefetch limit, or `None` if it was already attached.
    pub(super) fn attach(
        &mut self,
        key: ConsumerKey,
        ConsumerOptions { prefetch, acks, priority, exclusive }: ConsumerOptions,
        held: u32,
    ) -> Option<Option<u32>> {
        if self.all.contains_key(&key) {
            return None;
        }
        let prefetch = match acks {
            Acks::Manual => prefetch.filter(|&prefetch| prefetch > 0),
            Acks::Automatic => None,
        };
        let joined = self.ticket_last;
        let consumer = Consumer { acks, prefetch, held, ticket: None, priority, joined, exclusive };
        self.arrivals.insert((joined, key));
        self.hash.add(consumer_hash(key, &consumer));
        self.all.insert(key, consumer);
        self.update(key, |_| {});
        Some(prefetch)
    }

    /// Removes a consumer and returns whether it existed.
    pub(super) fn remove(&mut self, key: ConsumerKey) -> bool {
        let Some(consumer) = self.all.remove(&key) else { return false };
        self.hash.remove(consumer_hash(key, &consumer));
        self.arrivals.remove(&(consumer.joined, key));
        if let Some(ticket) = consumer.ticket {
            let listed = self.rotation.remove(&(Reverse(consumer.priority), ticket));
            assert_eq!(listed, Some(key), "a ticket maps to its consumer");
        }
        true
    }

    /// Sets a consumer's prefetch limit and returns the new limit. Returns `None` if the consumer does not exist or
    /// uses automatic acks.
    pub(super) fn limit(&mut self, key: ConsumerKey, prefetch: Option<u32>) -> Option<Option<u32>> {
        self.set_limit(key, prefetch.filter(|&prefetch| prefetch > 0))
    }

    /// Pauses a consumer by giving it no credit. Returns the new limit like [`Self::limit`].
    pub(super) fn pause(&mut self, key: ConsumerKey) -> Option<Option<u32>> {
        self.set_limit(key, Some(0))
    }

    fn set_limit(&mut self, key: ConsumerKey, prefetch: Option<u32>) -> Option<Option<u32>> {
        self.all.get(&key).filter(|consumer| consumer.acks == Acks::Manual)?;
        self.update(key, |consumer| {
            consumer.prefetch = prefetch;
            if !consumer.has_credit() {
                consumer.ticket = None;
            }
        });
        Some(prefetch)
    }

    /// Removes all consumers of `channel` and returns their keys.
    pub(super) fn remove_channel(&mut self, channel: ChannelKey) -> Vec<ConsumerKey> {
        let range = ConsumerKey { channel, consumer: 0 }..=ConsumerKey { channel, consumer: u64::MAX };
        let keys: Vec<ConsumerKey> = self.all.range(range).map(|(&key, _)| key).collect();
        for &key in &keys {
            self.remove(key);
        }
        keys
    }

    /// Returns whether any consumer can receive a message now.
    pub(super) fn any_credit(&self) -> bool {
        if self.single_active { self.active().is_some() } else { !self.rotation.is_empty() }
    }

    /// Returns whether any consumer has credit, ignoring single-active mode. Used only by a planted bug.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn any_in_rotation(&self) -> bool {
        !self.rotation.is_empty()
    }

    /// Returns whether the consumer is on standby because another consumer is the single active one.
    pub(super) fn is_standby(&self, key: ConsumerKey) -> bool {
        self.single_active && self.all.contains_key(&key) && self.arrivals.first().is_some_and(|(_, it)| *it != key)
    }

    /// Returns the position of the single active consumer in the rotation, if it has credit.
    fn active(&self) -> Option<(Reverse<i32>, u64)> {
        let (_, key) = self.arrivals.first()?;
        let consumer = &self.all[key];
        Some((Reverse(consumer.priority), consumer.ticket?))
    }

    /// Selects the next consumer, and moves it to the back of the rotation if it still has credit. With manual acks,
    /// increments its unacked count.
    pub(super) fn serve_next(&mut self, bug: EnabledBug) -> Option<(ConsumerKey, Acks)> {
        let next = match self.active().filter(|_| self.single_active) {
            Some(place) => self.rotation.get_key_value(&place),
            None => planted!(bug, self.rotation.first_key_value(), TurnForgotten => self.rotation.last_key_value()),
        };
        let (&(_, ticket), &key) = next?;
        let acks = self.all[&key].acks;
        self.update(key, |consumer| {
            assert_eq!(consumer.ticket, Some(ticket), "a ticket maps to its consumer");
            assert!(consumer.has_credit(), "only consumers with credit are in the rotation");
            consumer.ticket = None;
            if acks == Acks::Manual {
                consumer.held += 1;
            }
        });
        Some((key, acks))
    }

    /// Returns one credit to the consumer after a message is settled or requeued. Does nothing if the consumer has been
    /// cancelled.
    pub(super) fn return_credit(&mut self, key: ConsumerKey) {
        if self.all.contains_key(&key) {
            self.update(key, |consumer| {
                consumer.held = consumer.held.checked_sub(1).expect("the consumer has an unacked message");
            });
        }
    }

    /// Returns the channel of each consumer of `session`, in order.
    pub(super) fn channels_of(&self, session: Session) -> impl Iterator<Item = ChannelKey> {
        let first = ConsumerKey { channel: ChannelKey { session, channel: 0 }, consumer: 0 };
        let last = ConsumerKey { channel: ChannelKey { session, channel: u64::MAX }, consumer: u64::MAX };
        self.all.range(first..=last).map(|(key, _)| key.channel)
    }

    /// Applies `change` to a consumer, and adds it to the rotation if it has credit but no ticket.
    fn update(&mut self, key: ConsumerKey, change: impl FnOnce(&mut Consumer)) {
        let consumer = self.all.get_mut(&key).expect("only known consumers are changed");
        self.hash.remove(consumer_hash(key, consumer));
        let before = consumer.ticket;
        change(consumer);
        if let Some(ticket) = before.filter(|_| consumer.ticket.is_none()) {
            self.rotation.remove(&(Reverse(consumer.priority), ticket));
        }
        if consumer.ticket.is_none() && consumer.has_credit() {
            self.ticket_last += 1;
            consumer.ticket = Some(self.ticket_last);
            self.rotation.insert((Reverse(consumer.priority), self.ticket_last), key);
        }
        self.hash.add(consumer_hash(key, consumer));
    }
}

fn consumer_hash(key: ConsumerKey, consumer: &Consumer) -> u64 {
    let [node, incarnation, channel] = hash::channel(key.channel);
    let kind = consumer.acks as u64 | u64::from(consumer.exclusive) << 1;
    // `None` hashes as 0 for both fields. This is unambiguous: tickets start at 1, and a paused consumer's prefetch of
    // 0 hashes as `u64::MAX`.
    let prefetch = consumer.prefetch.map_or(0, |prefetch| if prefetch == 0 { u64::MAX } else { prefetch.into() });
    let ticket = consumer.ticket.unwrap_or(0);
    let held = consumer.held.into();
    let priority = u64::from(consumer.priority.cast_unsigned());
    let fields = [node, incarnation, channel, key.consumer, kind, prefetch, held, ticket, priority];
    hash::item(Kind::Consumer, fields)
}
