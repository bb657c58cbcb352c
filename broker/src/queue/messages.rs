//! A queue's messages. Each is in exactly one state: ready, held (unacked) by a channel, or waiting to be
//! dead-lettered.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::RangeBounds,
};

use super::{
    ChannelKey, Delivery, Message, MessageAttributes, MessageNumber, Reason,
    hash::{self, Kind, StateHash},
    paging::{
        BACKLOG_PAGES, Content, LONG_QUEUE_FACTOR, LONG_QUEUE_PAGES, MESSAGE_OVERHEAD_BYTES, MessageLocation,
        PAGE_BYTES, PageBuilder, PagedRun, Write,
    },
    two_priorities::{Head, Turn},
};
use crate::session::Session;

/// The sort key of a ready message: highest priority first, then earliest due time (in delay queues only), then lowest
/// message number.
pub(super) type SortKey = (Reverse<u8>, u64, MessageNumber);

/// The lowest sort key of a message with priority 0.
const NORMAL: SortKey = (Reverse(0), 0, MessageNumber(0));

/// Every message of the queue.
#[derive(Clone, Debug, Default)]
pub(super) struct Messages {
    ready: BTreeMap<SortKey, Item>,
    /// Whether ready messages are ordered by due time. If so, `runs` is empty.
    by_time: bool,
    /// Runs of ready messages that are paged out to disk, keyed by the sort key of each run's first message.
    runs: BTreeMap<SortKey, PagedRun>,
    /// How many messages are in `runs`.
    run_length: u64,
    held: BTreeMap<MessageNumber, Held>,
    /// The messages in `held` by their channel; no empty sets.
    by_channel: BTreeMap<ChannelKey, BTreeSet<MessageNumber>>,
    /// Dead letters that are not yet known to have reached their target queues.
    dead: BTreeMap<MessageNumber, (Item, Reason)>,
    bytes: u64,
    /// The part of `bytes` that is in memory.
    bytes_in_memory: u64,
    /// The bytes of memory used by ready messages, including per-message overhead.
    ready_memory: u64,
    /// Bytes of the bodies of ready messages.
    ready_bytes: u64,
    hash: StateHash,
}

/// A message with the queue's metadata for it.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) content: Content,
    pub(super) terms: MessageAttributes,
    /// The number of times the message was requeued.
    pub(super) count: u32,
    /// The number of failed deliveries of the message.
    pub(super) failures: u32,
    /// The size of the message body in bytes.
    pub(super) body: u64,
    pub(super) properties: u32,
    /// The hash of the message as published.
    pub(super) hash: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Held {
    pub(super) item: Item,
    pub(super) channel: ChannelKey,
    pub(super) taker: Recipient,
}

/// Whether a channel received a message through a consumer or through `basic.get`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum Recipient {
    Consumer(u64),
    /// Fetched by the `basic.get` with this sequence number in the channel's session.
    Get {
        sequence: u64,
    },
}

impl Item {
    pub(super) fn new(message: Message, terms: MessageAttributes, count: u32, failures: u32) -> Self {
        let hash = hash::message(&message);
        let body = message.body.len() as u64;
        let properties = u32::try_from(message.properties.len()).unwrap_or(u32::MAX);
        Self { content: Content::InMemory(message), terms, count, failures, body, properties, hash }
    }

    /// Creates an item for a paged-out message that has never been delivered.
    pub(super) fn paged(
        spot: MessageLocation,
        hash: u64,
        terms: MessageAttributes,
        body: u64,
        properties: u32,
    ) -> Self {
        Self { content: Content::Paged(spot), terms, count: 0, failures: 0, body, properties, hash }
    }

    pub(super) fn delivery(&self, number: MessageNumber) -> Delivery {
        let (message, paged) = self.message();
        Delivery {
            number,
            message,
            redelivered: self.count > 0,
            delivery_count: self.count,
            failures: self.failures,
            paged,
        }
    }

    /// Returns the message if it is in memory. Otherwise returns an empty message and the location on disk.
    pub(super) fn message(&self) -> (Message, Option<MessageLocation>) {
        match &self.content {
            Content::InMemory(message) => (message.clone(), None),
            Content::Paged(spot) => (Message::default(), Some(spot.clone())),
        }
    }

    /// Increments the requeue count, and also the failure count if `failed` is set.
    pub(super) fn requeued(self, failed: bool) -> Self {
        let failures = self.failures.saturating_add(failed.into());
        Self { count: self.count.saturating_add(1), failures, ..self }
    }

    #[cfg(feature = "planted-bugs")]
    pub(super) fn with_terms(self, terms: MessageAttributes) -> Self {
        Self { terms, ..self }
    }

    fn sort_key(&self, number: MessageNumber, by_time: bool) -> SortKey {
        let due = self.terms.expires_at.filter(|_| by_time).unwrap_or(0);
        (Reverse(self.terms.priority), due, number)
    }

    fn bytes(&self) -> u64 {
        u64::from(self.properties) + self.body
    }

    fn bytes_in_memory(&self) -> u64 {
        if matches!(self.content, Content::InMemory(_)) { self.bytes() } else { 0 }
    }

    /// Returns the message's size in memory including overhead, or 0 if it is paged out.
    fn memory_footprint(&self) -> u64 {
        if matches!(self.content, Content::InMemory(_)) { self.bytes() + MESSAGE_OVERHEAD_BYTES } else { 0 }
    }

    /// Returns whether the message is in memory and has never been delivered.
    fn is_fresh(&self) -> bool {
        self.count == 0 && self.failures == 0 && matches!(self.content, Content::InMemory(_))
    }
}

impl Messages {
    /// The ready messages that are not in [`Self::runs`].
    pub(super) fn ready(&self) -> &BTreeMap<SortKey, Item> {
        &self.ready
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = &PagedRun> {
        self.runs.values()
    }

    /// Sets whether ready messages are ordered by due time, and re-sorts them if needed.
    pub(super) fn order_by_time(&mut self, by_time: bool) {
        if self.by_time != by_time {
            self.by_time = by_time;
            let ready = std::mem::take(&mut self.ready).into_iter();
            self.ready = ready.map(|(key, item)| (item.sort_key(key.2, by_time), item)).collect();
        }
    }

    pub(super) fn ready_count(&self) -> u64 {
        self.ready.len() as u64 + self.run_length
    }

    pub(super) fn held(&self) -> &BTreeMap<MessageNumber, Held> {
        &self.held
    }

    pub(super) fn dead(&self) -> &BTreeMap<MessageNumber, (Item, Reason)> {
        &self.dead
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn bytes_in_memory(&self) -> u64 {
        self.bytes_in_memory
    }

    pub(super) fn ready_bytes(&self) -> u64 {
        self.ready_bytes
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash.value()
    }

    /// Returns the sort key of the first ready message by strict priority, and whether it is in a paged run.
    fn next(&self) -> Option<(SortKey, bool)> {
        let ready = self.ready.first_key_value().map(|(key, _)| (*key, false));
        ready.into_iter().chain(self.runs.first_key_value().map(|(key, _)| (*key, true))).min()
    }

    /// Returns the sort key of the ready message that `turn` selects, and whether it is in a paged run.
    fn next_in(&self, turn: Turn) -> Option<(SortKey, bool)> {
        let first = self.next()?;
        if turn == Turn::Strict || first.0 >= NORMAL {
            return Some(first);
        }
        let ready = self.ready.range(NORMAL..).next().map(|(key, _)| (*key, false));
        let normal = ready.into_iter().chain(self.runs.range(NORMAL..).next().map(|(key, _)| (*key, true))).min();
        let is_requeued = |key| self.ready.get(&key).is_some_and(|item| item.count > 0);
        let head = |key: SortKey| Head { number: key.2, is_requeued: is_requeued(key) };
        normal.filter(|normal| turn.serves_normal(head(normal.0), head(first.0))).or(Some(first))
    }

    /// Returns the number and attributes of the next message to deliver.
    pub(super) fn first(&self, turn: Turn) -> Option<(MessageNumber, MessageAttributes)> {
        let (key, paged) = self.next_in(turn)?;
        let terms = match paged {
            true => self.runs.get(&key)?.first_attributes()?,
            false => self.ready.get(&key)?.terms,
        };
        Some((key.2, terms))
    }

    /// Copies the first `count` ready messages with a raised priority, and the first `count` others. These include the
    /// next `count` deliveries under every [`Turn`].
    pub(super) fn copy_of_head(&self, count: usize) -> Self {
        let mut head = Self { by_time: self.by_time, ..Self::default() };
        for ((.., number), item) in self.first_ready(..NORMAL, count).chain(self.first_ready(NORMAL.., count)) {
            head.add_ready(number, item);
        }
        head
    }

    /// Copies the first `count` ready messages among `keys`, which must not divide a priority.
    fn first_ready(
        &self,
        keys: impl RangeBounds<SortKey> + Clone,
        count: usize,
    ) -> impl Iterator<Item = (SortKey, Item)> {
        let mut first = BTreeMap::new();
        for (key, item) in self.ready.range(keys.clone()).take(count) {
            first.insert(*key, item.clone());
        }

        // Paged runs can lie before, between and after those messages.
        for (start, run) in self.runs.range(keys) {
            if first.len() == count && first.last_key_value().is_none_or(|(last, _)| last < start) {
                break;
            }
            for (number, item) in run.iter().take(count) {
                first.insert(item.sort_key(number, self.by_time), item);
                if first.len() > count {
                    first.pop_last();
                }
            }
        }
        first.into_iter()
    }

    pub(super) fn add_ready(&mut self, number: MessageNumber, item: Item) {
        assert!(!self.held.contains_key(&number), "message {} is ready and held at once", number.0);
        self.count_ready(number, &item);
        let old = self.ready.insert(item.sort_key(number, self.by_time), item);
        assert!(old.is_none(), "message {} is ready twice", number.0);
    }

    fn count_ready(&mut self, number: MessageNumber, item: &Item) {
        self.bytes += item.bytes();
        self.bytes_in_memory += item.bytes_in_memory();
        self.ready_memory += item.memory_footprint();
        self.ready_bytes += item.body;
        self.hash.add(ready_hash(number, item));
    }

    /// Adds a run of paged-out messages restored from a snapshot.
    pub(super) fn add_run(&mut self, run: PagedRun) {
        run.iter().for_each(|(number, item)| self.count_ready(number, &item));
        self.insert_run(run);
    }

    fn insert_run(&mut self, run: PagedRun) {
        if let Some(key) = run.sort_key() {
            self.run_length += run.len();
            let old = self.runs.insert(key, run);
            assert!(old.is_none(), "message {} is ready twice", key.2.0);
        }
    }

    /// Removes and returns the next message to deliver.
    pub(super) fn take_ready(&mut self, turn: Turn) -> Option<(MessageNumber, Item)> {
        let (key, paged) = self.next_in(turn)?;
        self.take_at(key, paged)
    }

    /// Removes all ready messages and calls `on_removed` with each number, in queue order.
    pub(super) fn take_all_ready(&mut self, mut on_removed: impl FnMut(MessageNumber)) {
        while let Some((key, paged)) = self.next() {
            if !paged {
                self.take_at(key, paged);
                on_removed(key.2);
                continue;
            }
            let mut run = self.runs.remove(&key).expect("the run is at the head of the queue");
            self.run_length -= run.len();
            let other = self.next().map(|(key, _)| key);
            while run.sort_key().is_some_and(|key| other.is_none_or(|other| key < other))
                && let Some((number, item)) = run.first()
            {
                self.uncount_ready(number, &item);
                on_removed(number);
                run.next += 1;
            }
            self.insert_run(run);
        }
    }

    pub(super) fn take_at(&mut self, key: SortKey, paged: bool) -> Option<(MessageNumber, Item)> {
        let (number, item) = if paged {
            let mut run = self.runs.remove(&key)?;
            let first = run.first()?;
            self.run_length -= run.len();
            run.next += 1;
            self.insert_run(run);
            first
        } else {
            (key.2, self.ready.remove(&key)?)
        };
        self.uncount_ready(number, &item);
        Some((number, item))
    }

    /// Like [`Self::take_ready`], but prefers messages that were never requeued.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn take_new_first(&mut self, turn: Turn) -> Option<(MessageNumber, Item)> {
        let new = self.ready.iter().find(|(_, item)| item.count == 0).map(|(key, _)| (*key, false));
        let paged = self.runs.first_key_value().map(|(key, _)| (*key, true));
        match new.into_iter().chain(paged).min() {
            Some((key, paged)) => self.take_at(key, paged),
            None => self.take_ready(turn),
        }
    }

    /// Pages out ready messages from the back of the queue, in pages of `page` bytes, while they use more memory than
    /// `max_bytes` plus one page.
    pub(super) fn page_out_last(&mut self, max_bytes: u64, page: u64, write: Write<'_>) {
        let page = page * self.page_factor() as u64;
        let max_bytes = if self.is_backlog() { 0 } else { max_bytes };
        while self.ready_memory > max_bytes + page && !self.by_time {
            let mut last = Vec::new();
            let mut weight = 0;
            while weight < page
                && let Some(entry) = self.ready.last_entry().filter(|entry| entry.get().is_fresh())
            {
                let (key, item) = entry.remove_entry();
                weight += item.memory_footprint();
                last.push((key, item));
            }
            if last.is_empty() {
                // The last ready message cannot join a run, for example because it was requeued. Leave paging to the
                // next snapshot.
                return;
            }
            self.write_runs(last.into_iter().rev(), PageBuilder::with_capacity(weight as usize), write);
        }
    }

    fn is_backlog(&self) -> bool {
        self.runs.len() >= BACKLOG_PAGES
    }

    fn page_factor(&self) -> usize {
        if self.runs.len() < LONG_QUEUE_PAGES { 1 } else { LONG_QUEUE_FACTOR }
    }

    /// Writes in-memory ready messages to pages, starting with `builder`. `fresh` must be in queue order.
    fn write_runs(
        &mut self,
        fresh: impl IntoIterator<Item = (SortKey, Item)>,
        mut builder: PageBuilder,
        write: Write<'_>,
    ) {
        let bytes_max = PAGE_BYTES * self.page_factor();
        for (key, item) in fresh {
            if !builder.add(key.2, &item, bytes_max) {
                let full = std::mem::take(&mut builder).finish(write);
                full.into_iter().for_each(|run| self.insert_run(run));
                assert!(builder.add(key.2, &item, bytes_max), "an empty page takes any message");
            }
            self.bytes_in_memory -= item.bytes();
            self.ready_memory -= item.memory_footprint();
        }
        builder.finish(write).into_iter().for_each(|run| self.insert_run(run));
    }

    /// Pages out all messages if they use at least `min_bytes` of memory. In a queue with a backlog, undelivered
    /// messages are always paged out.
    pub(super) fn page_out(&mut self, min_bytes: u64, write: Write<'_>) {
        let all = self.bytes_in_memory >= min_bytes;
        if !all && !self.is_backlog() {
            return;
        }
        let in_line = |item: &Item| item.is_fresh() && !self.by_time;
        let fresh: Vec<_> = self.ready.extract_if(.., |_, item| in_line(item)).collect();
        self.write_runs(fresh, PageBuilder::default(), write);
        if !all {
            return;
        }
        let held = self.held.values_mut().map(|held| &mut held.item);
        let others = held.chain(self.dead.values_mut().map(|(item, _)| item)).chain(self.ready.values_mut());
        let mut in_memory: Vec<&mut Item> =
            others.filter(|item| matches!(item.content, Content::InMemory(_))).collect();
        while !in_memory.is_empty() {
            let mut builder = PageBuilder::default();
            let mut ends = vec![0];
            for item in &in_memory {
                let Content::InMemory(message) = &item.content else { continue };
                ends.push(builder.write(message));
                if builder.is_full() {
                    break;
                }
            }
            let page = builder.finish_without_index(write);
            for (item, span) in in_memory.drain(..ends.len() - 1).zip(ends.windows(2)) {
                self.bytes_in_memory -= item.bytes();
                item.content = Content::Paged(MessageLocation { page: page.clone(), start: span[0], end: span[1] });
            }
        }
        self.ready_memory = 0;
        assert_eq!(self.bytes_in_memory, 0, "everything went to pages");
    }

    fn uncount_ready(&mut self, number: MessageNumber, item: &Item) {
        self.bytes -= item.bytes();
        self.bytes_in_memory -= item.bytes_in_memory();
        self.ready_memory -= item.memory_footprint();
        self.ready_bytes -= item.body;
        self.hash.remove(ready_hash(number, item));
    }

    pub(super) fn add_held(&mut self, number: MessageNumber, held: Held) {
        let key = held.item.sort_key(number, self.by_time);
        assert!(!self.ready.contains_key(&key), "message {} is held and ready at once", number.0);
        self.bytes += held.item.bytes();
        self.bytes_in_memory += held.item.bytes_in_memory();
        self.hash.add(held_hash(number, &held));
        self.by_channel.entry(held.channel).or_default().insert(number);
        let old = self.held.insert(number, held);
        assert!(old.is_none(), "message {} is held twice", number.0);
    }

    /// Removes and returns an unacked message, if `channel` holds it.
    pub(super) fn take_held(&mut self, number: MessageNumber, channel: ChannelKey) -> Option<Held> {
        let numbers = self.by_channel.get_mut(&channel)?;
        if !numbers.remove(&number) {
            return None;
        }
        if numbers.is_empty() {
            self.by_channel.remove(&channel);
        }
        let held = self.held.remove(&number).expect("a channel's messages are among the held ones");
        assert_eq!(held.channel, channel, "a held message is listed under its holder");
        self.bytes -= held.item.bytes();
        self.bytes_in_memory -= held.item.bytes_in_memory();
        self.hash.remove(held_hash(number, &held));
        Some(held)
    }

    pub(super) fn add_dead(&mut self, number: MessageNumber, item: Item, reason: Reason) {
        self.bytes += item.bytes();
        self.bytes_in_memory += item.bytes_in_memory();
        self.hash.add(dead_hash(number, &item, reason));
        self.dead.insert(number, (item, reason));
    }

    /// Removes a pending dead letter and returns whether it existed.
    pub(super) fn remove_dead(&mut self, number: MessageNumber) -> bool {
        let Some((item, reason)) = self.dead.remove(&number) else { return false };
        self.bytes -= item.bytes();
        self.bytes_in_memory -= item.bytes_in_memory();
        self.hash.remove(dead_hash(number, &item, reason));
        true
    }

    /// Resets the requeue and failure counts of all messages. Used only by a planted bug.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn without_counts(self) -> Self {
        let forgotten = |item: Item| Item { count: 0, failures: 0, ..item };
        let mut messages = Self::default();
        self.ready.into_iter().for_each(|(key, item)| messages.add_ready(key.2, forgotten(item)));
        self.runs.into_values().for_each(|run| messages.add_run(run));
        for (number, held) in self.held {
            messages.add_held(number, Held { item: forgotten(held.item), ..held });
        }
        self.dead.into_iter().for_each(|(number, (item, reason))| messages.add_dead(number, item, reason));
        messages
    }

    /// The messages that `channel` holds, in order.
    pub(super) fn held_by(&self, channel: ChannelKey) -> impl Iterator<Item = MessageNumber> {
        self.by_channel.get(&channel).into_iter().flatten().copied()
    }

    /// Returns the number of unacked messages that `channel` received through `taker`.
    pub(super) fn held_through(&self, channel: ChannelKey, taker: Recipient) -> u32 {
        let count = self.held_by(channel).filter(|number| self.held[number].taker == taker).count();
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// Returns the channels of `session` that have unacked messages.
    pub(super) fn channels_of(&self, session: Session) -> impl Iterator<Item = ChannelKey> {
        let range = ChannelKey { session, channel: 0 }..=ChannelKey { session, channel: u64::MAX };
        self.by_channel.range(range).map(|(&channel, _)| channel)
    }
}

fn ready_hash(number: MessageNumber, item: &Item) -> u64 {
    hash::item(Kind::Ready, [number.0, hash::content(item.hash, item.terms), item.count.into(), item.failures.into()])
}

fn dead_hash(number: MessageNumber, item: &Item, reason: Reason) -> u64 {
    hash::item(Kind::Dead, [number.0, hash::content(item.hash, item.terms), reason as u64])
}

fn held_hash(number: MessageNumber, held: &Held) -> u64 {
    let [node, incarnation, channel] = hash::channel(held.channel);
    let (taker, id) = match held.taker {
        Recipient::Consumer(consumer) => (0, consumer),
        Recipient::Get { sequence } => (1, sequence),
    };
    let count = held.item.count.into();
    let failures = held.item.failures.into();
    let content = hash::content(held.item.hash, held.item.terms);
    let fields = [number.0, content, count, failures, node, incarnation, channel, taker, id];
    hash::item(Kind::Held, fields)
}
