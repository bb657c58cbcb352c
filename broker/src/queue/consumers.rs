//! Who consumes, how much more each may take, and whose turn it is.
//!
//! Consumers with credit stand in a line; the first one is served and goes to the back. Who runs out of credit leaves
//! the line, who gets some again joins it at the back. Whoever has a higher priority stands before all others. The line
//! is part of the replicated state.
//!
//! Where only a single consumer is to be active, that is the one that came first, credit or not.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use serde::{Deserialize, Serialize};

use super::{
    Acks, ChannelKey, ConsumerKey,
    hash::{self, Kind, StateHash},
};
use crate::session::Session;

#[derive(Clone, Debug, Default)]
pub(super) struct Consumers {
    all: BTreeMap<ConsumerKey, Consumer>,
    /// Those with credit, by priority and ticket: the first is next.
    line: BTreeMap<(Reverse<i32>, u64), ConsumerKey>,
    /// In the order in which they came.
    arrivals: BTreeSet<(u64, ConsumerKey)>,
    /// Only the first of them is served.
    single_active: bool,
    /// The highest ticket given out so far.
    ticket_last: u64,
    hash: StateHash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Consumer {
    pub(super) acks: Acks,
    /// How many messages it may hold at once; `None` is unlimited.
    pub(super) prefetch: Option<u32>,
    /// How many it holds.
    pub(super) held: u32,
    /// Its place in the line among those of its priority, if it has credit.
    pub(super) ticket: Option<u64>,
    pub(super) priority: i32,
    /// The highest ticket given out before it came.
    pub(super) joined: u64,
    /// Nobody else may consume.
    pub(super) exclusive: bool,
}

/// What a consumer asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wishes {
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

    /// Nobody yet. With `single_active`, one is served at a time.
    pub(super) fn serving(single_active: bool) -> Self {
        Self { single_active, ..Self::default() }
    }

    pub(super) fn serves_single(&mut self, single_active: bool) {
        self.single_active = single_active;
    }

    /// Whether somebody else than `key` consumes who wants to be alone, or `key` does although somebody is there.
    pub(super) fn excludes(&self, key: ConsumerKey, exclusive: bool) -> bool {
        let mut others = self.all.iter().filter(|(other, _)| **other != key);
        if exclusive {
            others.next().is_some()
        } else {
            self.all.len() == 1 && others.any(|(_, other)| other.exclusive)
        }
    }

    /// Consumers as a snapshot has them.
    pub(super) fn restored(all: BTreeMap<ConsumerKey, Consumer>, ticket_last: u64) -> Self {
        let arrivals = all.iter().map(|(&key, consumer)| (consumer.joined, key)).collect();
        let mut consumers = Self { ticket_last, arrivals, ..Self::default() };
        for (&key, consumer) in &all {
            consumers.hash.add(consumer_hash(key, consumer));
            if let Some(ticket) = consumer.ticket {
                consumers.line.insert((Reverse(consumer.priority), ticket), key);
            }
        }
        consumers.all = all;
        consumers
    }

    /// Adds a consumer at the back of the line, unless it is there already, and gives its limit. `held` messages count
    /// as its own from the start.
    pub(super) fn attach(
        &mut self,
        key: ConsumerKey,
        Wishes { prefetch, acks, priority, exclusive }: Wishes,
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

    /// Whether it was there.
    pub(super) fn remove(&mut self, key: ConsumerKey) -> bool {
        let Some(consumer) = self.all.remove(&key) else { return false };
        self.hash.remove(consumer_hash(key, &consumer));
        self.arrivals.remove(&(consumer.joined, key));
        if let Some(ticket) = consumer.ticket {
            let listed = self.line.remove(&(Reverse(consumer.priority), ticket));
            assert_eq!(listed, Some(key), "a ticket names its holder");
        }
        true
    }

    /// Changes how many messages a consumer may hold, if it is there and acknowledges them; gives the new limit then.
    pub(super) fn limit(&mut self, key: ConsumerKey, prefetch: Option<u32>) -> Option<Option<u32>> {
        self.set_limit(key, prefetch.filter(|&prefetch| prefetch > 0))
    }

    /// The same with nothing at all.
    pub(super) fn hold(&mut self, key: ConsumerKey) -> Option<Option<u32>> {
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

    /// Removes all consumers of `channel`, and tells which.
    pub(super) fn remove_channel(&mut self, channel: ChannelKey) -> Vec<ConsumerKey> {
        let range = ConsumerKey { channel, consumer: 0 }..=ConsumerKey { channel, consumer: u64::MAX };
        let keys: Vec<ConsumerKey> = self.all.range(range).map(|(&key, _)| key).collect();
        for &key in &keys {
            self.remove(key);
        }
        keys
    }

    /// Whether anyone could take a message now.
    pub(super) fn any_credit(&self) -> bool {
        if self.single_active { self.active().is_some() } else { !self.line.is_empty() }
    }

    /// The same, active or not: for a planted bug.
    pub(super) fn any_in_line(&self) -> bool {
        !self.line.is_empty()
    }

    /// Whether the consumer is served only once those before it are gone.
    pub(super) fn waits(&self, key: ConsumerKey) -> bool {
        self.single_active && self.all.contains_key(&key) && self.arrivals.first().is_some_and(|(_, it)| *it != key)
    }

    /// The place in the line of the single active consumer, if it has credit.
    fn active(&self) -> Option<(Reverse<i32>, u64)> {
        let (_, key) = self.arrivals.first()?;
        let consumer = &self.all[key];
        Some((Reverse(consumer.priority), consumer.ticket?))
    }

    /// Serves whoever is next: it leaves the front of the line, for the back if it still has credit. With manual acks
    /// the message counts as held by it. `last_first` is a planted bug.
    pub(super) fn serve_next(&mut self, last_first: bool) -> Option<(ConsumerKey, Acks)> {
        let next = match self.active().filter(|_| self.single_active) {
            Some(place) => self.line.get_key_value(&place),
            None if last_first => self.line.last_key_value(),
            None => self.line.first_key_value(),
        };
        let (&(_, ticket), &key) = next?;
        let acks = self.all[&key].acks;
        self.update(key, |consumer| {
            assert_eq!(consumer.ticket, Some(ticket), "a ticket names its holder");
            assert!(consumer.has_credit(), "only consumers with credit stand in the line");
            consumer.ticket = None;
            if acks == Acks::Manual {
                consumer.held += 1;
            }
        });
        Some((key, acks))
    }

    /// A message that the consumer held is settled or requeued. It may have been cancelled meanwhile.
    pub(super) fn released(&mut self, key: ConsumerKey) {
        if self.all.contains_key(&key) {
            self.update(key, |consumer| {
                consumer.held = consumer.held.checked_sub(1).expect("a consumer holds what it gives back");
            });
        }
    }

    /// The channels of `session` that have a consumer, in order, each once.
    pub(super) fn channels_of(&self, session: Session) -> impl Iterator<Item = ChannelKey> {
        let first = ConsumerKey { channel: ChannelKey { session, channel: 0 }, consumer: 0 };
        let last = ConsumerKey { channel: ChannelKey { session, channel: u64::MAX }, consumer: u64::MAX };
        self.all.range(first..=last).map(|(key, _)| key.channel)
    }

    /// Changes a consumer, and gives it a place in the line if it now has credit and no place.
    fn update(&mut self, key: ConsumerKey, change: impl FnOnce(&mut Consumer)) {
        let consumer = self.all.get_mut(&key).expect("only known consumers are changed");
        self.hash.remove(consumer_hash(key, consumer));
        let before = consumer.ticket;
        change(consumer);
        if let Some(ticket) = before.filter(|_| consumer.ticket.is_none()) {
            self.line.remove(&(Reverse(consumer.priority), ticket));
        }
        if consumer.ticket.is_none() && consumer.has_credit() {
            self.ticket_last += 1;
            consumer.ticket = Some(self.ticket_last);
            self.line.insert((Reverse(consumer.priority), self.ticket_last), key);
        }
        self.hash.add(consumer_hash(key, consumer));
    }
}

fn consumer_hash(key: ConsumerKey, consumer: &Consumer) -> u64 {
    let [node, incarnation, channel] = hash::channel(key.channel);
    let kind = consumer.acks as u64 | u64::from(consumer.exclusive) << 1;
    // 0 is "none" in both: tickets begin at 1, and no consumer that gets nothing has a prefetch of 0 here.
    let prefetch = consumer.prefetch.map_or(0, |prefetch| if prefetch == 0 { u64::MAX } else { prefetch.into() });
    let ticket = consumer.ticket.unwrap_or(0);
    let (held, priority) = (consumer.held.into(), u64::from(consumer.priority.cast_unsigned()));
    let fields = [node, incarnation, channel, key.consumer, kind, prefetch, held, ticket, priority];
    hash::item(Kind::Consumer, fields)
}
