//! Encodes and decodes queue snapshots.

mod legacy;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use legacy::{Saved1, Saved2};
use serde::{Deserialize, Serialize};

use super::{
    ChannelKey, ConsumerKey, Message, MessageAttributes, MessageLocation, MessageNumber, QueueState, Reason, Rules,
    consumers::{Consumer, Consumers},
    messages::{Held, Item, Messages, Recipient},
    paging::{Content, IndexBase, PagedRun},
};
use crate::{
    format,
    planted::EnabledBug,
    routing::Arguments,
    session::Sessions,
    storage::{Page, PagePlace, encode_page_list, split_page_list},
};

/// An error while restoring a queue from a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("the snapshot cannot be decoded: {0}")]
    Decode(#[from] postcard::Error),
    #[error("the snapshot is of format {0}, which a later version of Warren wrote: start that version")]
    Version(u8),
    #[error("the snapshot contradicts itself: {0}")]
    Inconsistent(String),
    #[error("the snapshot names a page of messages that is not on this disk")]
    PageMissing,
}

/// The serialized state of a queue, without derived data and paged runs.
#[derive(Serialize, Deserialize)]
struct Saved<M = SavedMessage> {
    sessions: Sessions,
    number_last: u64,
    ticket_last: u64,
    consumers: BTreeMap<ConsumerKey, Consumer>,
    ready: Vec<M>,
    held: Vec<(M, ChannelKey, Recipient)>,
    ended: bool,
    dead: Vec<(M, Reason)>,
    used_at: u64,
    #[serde(skip)]
    ruled: Option<Arguments>,
}

#[derive(Serialize, Deserialize)]
struct SavedMessage {
    number: MessageNumber,
    count: u32,
    failures: u32,
    message: Message,
    terms: MessageAttributes,
}

/// A serialized message whose contents are either inline or in a page that the snapshot refers to.
#[derive(Serialize, Deserialize)]
struct SavedPageableMessage {
    number: MessageNumber,
    count: u32,
    failures: u32,
    terms: MessageAttributes,
    content: SavedContent,
}

#[derive(Serialize, Deserialize)]
enum SavedContent {
    Here(Message),
    Paged { page: u32, start: u32, end: u32, hash: u64, body: u64, properties: u32 },
}

#[derive(Serialize, Deserialize)]
struct SavedRun {
    page: u32,
    base: IndexBase,
    next: u32,
}

/// The snapshot format used while no policy has changed the queue's arguments. Format 4 appends the changed arguments.
const FORMAT_WITHOUT_POLICIES: u8 = 3;

/// The list of pages that a snapshot refers to. Messages identify a page by its position in this list.
#[derive(Default)]
struct PageTable {
    places: Vec<PagePlace>,
    positions: BTreeMap<PagePlace, u32>,
}

impl PageTable {
    fn position(&mut self, page: &Page) -> u32 {
        let place = page.place();
        let next = self.places.len() as u32;
        *self.positions.entry(place).or_insert_with(|| {
            self.places.push(place);
            next
        })
    }
}

impl QueueState {
    /// Serializes the whole state. Equal states produce equal bytes if no messages are paged out.
    pub fn snapshot(&self) -> Bytes {
        let mut page_table = PageTable::default();
        let here = |number: MessageNumber, item: &Item| {
            let (message, paged) = item.message();
            let Item { count, failures, terms, .. } = *item;
            paged.is_none().then_some(SavedMessage { number, count, failures, message, terms })
        };
        let whole = (self.messages.runs().next().is_none()).then(|| self.save(here)).flatten();
        let bytes = match whole {
            Some(saved) => match &saved.ruled {
                None => postcard::to_extend(&saved, format::header(FORMAT_WITHOUT_POLICIES)),
                Some(arguments) => {
                    postcard::to_extend(&(&saved, arguments), format::header(format::USERS_AND_POLICIES))
                }
            },
            None => {
                let runs: Vec<SavedRun> = self.messages.runs().map(|run| SavedRun::of(run, &mut page_table)).collect();
                let saved = self.save(|number, item| Some(SavedPageableMessage::of(number, item, &mut page_table)));
                let saved = saved.expect("a message is here or in a page");
                postcard::to_extend(&(&saved, &saved.ruled, runs), encode_page_list(&page_table.places))
            }
        };
        bytes.expect("the state always encodes: it holds no unsized sequence").into()
    }

    /// Builds the serializable state, converting each message with `message`. Returns `None` if any conversion does.
    fn save<M>(&self, mut message: impl FnMut(MessageNumber, &Item) -> Option<M>) -> Option<Saved<M>> {
        let messages = &self.messages;
        let ready =
            messages.ready().iter().map(|((.., number), item)| message(*number, item)).collect::<Option<_>>()?;
        let held = messages
            .held()
            .iter()
            .map(|(&number, held)| message(number, &held.item).map(|message| (message, held.channel, held.taker)));
        let held = held.collect::<Option<_>>()?;
        let dead = messages.dead().iter();
        let dead = dead.map(|(&number, (item, reason))| message(number, item).map(|message| (message, *reason)));
        Some(Saved {
            number_last: self.number_last,
            ticket_last: self.consumers.ticket_last(),
            consumers: self.consumers.all().clone(),
            ready,
            held,
            dead: dead.collect::<Option<_>>()?,
            ended: self.ended,
            used_at: self.used_at,
            ruled: self.policy_arguments.clone(),
            sessions: self.sessions.clone(),
        })
    }

    /// Restores the state saved by [`QueueState::snapshot`]. The state hash is preserved.
    ///
    /// # Errors
    /// Fails if `snapshot` is invalid or refers to pages.
    pub fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        Self::restore_with(snapshot, |_| None)
    }

    /// Restores the state from a snapshot, using `find_page` to look up the pages that it refers to.
    ///
    /// # Errors
    /// Fails if `snapshot` is invalid or a page is missing.
    pub fn restore_with(snapshot: &[u8], find_page: impl Fn(&PagePlace) -> Option<Page>) -> Result<Self, RestoreError> {
        match format::version(snapshot) {
            (1, bytes) => Saved::from(Saved2::from(postcard::from_bytes::<Saved1>(bytes)?)).into_state(),
            (2, bytes) => Saved::from(postcard::from_bytes::<Saved2>(bytes)?).into_state(),
            (FORMAT_WITHOUT_POLICIES, bytes) => postcard::from_bytes::<Saved>(bytes)?.into_state(),
            (format::USERS_AND_POLICIES, bytes) => {
                let (saved, arguments): (Saved, Arguments) = postcard::from_bytes(bytes)?;
                Saved { ruled: Some(arguments), ..saved }.into_state()
            }
            (format::PAGED, _) => {
                let (places, bytes) = split_page_list(snapshot);
                let pages: Option<Vec<Page>> = places.iter().map(find_page).collect();
                let pages = pages.ok_or(RestoreError::PageMissing)?;
                let (saved, ruled, runs): (Saved<SavedPageableMessage>, Option<Arguments>, Vec<SavedRun>) =
                    postcard::from_bytes(bytes)?;
                let runs = runs.into_iter().map(|run| run.run(&pages)).collect::<Result<_, _>>()?;
                Saved { ruled, ..saved }.into_state_with(runs, |message| message.item(&pages))
            }
            (later, _) => Err(RestoreError::Version(later)),
        }
    }
}

impl SavedPageableMessage {
    fn of(number: MessageNumber, item: &Item, page_table: &mut PageTable) -> Self {
        let Item { terms, count, failures, body, properties, hash, .. } = *item;
        let content = match &item.content {
            Content::InMemory(message) => SavedContent::Here(message.clone()),
            Content::Paged(MessageLocation { page, start, end }) => {
                let page = page_table.position(page);
                SavedContent::Paged { page, start: *start, end: *end, hash, body, properties }
            }
        };
        Self { number, count, failures, terms, content }
    }

    fn item(self, pages: &[Page]) -> Result<(MessageNumber, Item), RestoreError> {
        let Self { number, count, failures, terms, content } = self;
        let item = match content {
            SavedContent::Here(message) => Item::new(message, terms, count, failures),
            SavedContent::Paged { page, start, end, hash, body, properties } => {
                let location = MessageLocation { page: page_at(pages, page)?, start, end };
                Item { count, failures, ..Item::paged(location, hash, terms, body, properties) }
            }
        };
        Ok((number, item))
    }
}

impl SavedRun {
    fn of(run: &PagedRun, page_table: &mut PageTable) -> Self {
        Self { page: page_table.position(&run.page), base: run.base, next: run.next }
    }

    fn run(self, pages: &[Page]) -> Result<PagedRun, RestoreError> {
        Ok(PagedRun { page: page_at(pages, self.page)?, base: self.base, next: self.next })
    }
}

fn page_at(pages: &[Page], position: u32) -> Result<Page, RestoreError> {
    pages
        .get(position as usize)
        .cloned()
        .ok_or_else(|| RestoreError::Inconsistent(format!("there is no page {position}")))
}

impl Saved {
    fn into_state(self) -> Result<QueueState, RestoreError> {
        self.into_state_with(Vec::new(), |SavedMessage { number, count, failures, message, terms }| {
            Ok((number, Item::new(message, terms, count, failures)))
        })
    }
}

impl<M> Saved<M> {
    fn into_state_with(
        self,
        runs: Vec<PagedRun>,
        item: impl Fn(M) -> Result<(MessageNumber, Item), RestoreError>,
    ) -> Result<QueueState, RestoreError> {
        let mut messages = Messages::default();
        let mut holds: BTreeMap<ConsumerKey, u32> = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let mut check = |number: MessageNumber| {
            let was_issued = (1..=self.number_last).contains(&number.0);
            if !was_issued || !seen.insert(number) {
                return Err(RestoreError::Inconsistent(format!("message {} has no place or two", number.0)));
            }
            Ok(())
        };
        for message in self.ready {
            let (number, item) = item(message)?;
            check(number)?;
            messages.add_ready(number, item);
        }
        for (message, channel, taker) in self.held {
            let (number, item) = item(message)?;
            check(number)?;
            if let Recipient::Consumer(consumer) = taker {
                *holds.entry(ConsumerKey { channel, consumer }).or_default() += 1;
            }
            messages.add_held(number, Held { item, channel, taker });
        }
        for (message, reason) in self.dead {
            let (number, item) = item(message)?;
            check(number)?;
            messages.add_dead(number, item, reason);
        }
        // Paged runs are not validated here, because the page checksums protect them.
        runs.into_iter().for_each(|run| messages.add_run(run));
        let mut tickets = BTreeSet::new();
        for (key, consumer) in &self.consumers {
            let is_consistent = holds.get(key).copied().unwrap_or(0) == consumer.held
                && consumer.ticket.is_some() == consumer.has_credit()
                && consumer.ticket.is_none_or(|ticket| ticket <= self.ticket_last && tickets.insert(ticket));
            if !is_consistent {
                let reason = format!("consumer {} of {} has impossible credit", key.consumer, key.channel.session);
                return Err(RestoreError::Inconsistent(reason));
            }
        }
        Ok(QueueState {
            sessions: self.sessions,
            number_last: self.number_last,
            consumers: Consumers::from_snapshot(self.consumers, self.ticket_last),
            messages,
            ended: self.ended,
            used_at: self.used_at,
            now: 0,
            rules: Rules::default(),
            policy_arguments: self.ruled,
            two_priorities: false,
            bug: EnabledBug::NONE,
        })
    }
}
