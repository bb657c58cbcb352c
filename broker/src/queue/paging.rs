//! Pages message contents out to disk.
//!
//! Ready messages that were never delivered can number in the millions. They are stored in runs, and only a 28-byte
//! index entry per message stays in memory. All other messages keep their full metadata in memory and page out only
//! their contents.
//!
//! Snapshots only refer to pages, but each reference costs time. A long queue therefore has larger pages and less
//! frequent snapshots.

use std::cmp::Reverse;

use bytes::Bytes;

use super::{
    Message, MessageAttributes, MessageNumber,
    messages::{Item, SortKey},
};
use crate::storage::Page;

/// The size in bytes at which a page is full.
pub const PAGE_BYTES: usize = 256 << 10;

/// The page count at which a queue switches to larger pages. This limits overhead, because every snapshot lists all
/// pages and every start reads their indexes.
pub(super) const LONG_QUEUE_PAGES: usize = 512;
/// The factor by which the page size grows for a long queue.
pub(super) const LONG_QUEUE_FACTOR: usize = 2;

/// The page count at which a queue starts paging out every full page of ready messages. Its consumers read from disk
/// anyway, and messages kept in memory would be rewritten by every snapshot, which delays publishers.
pub(super) const BACKLOG_PAGES: usize = 8;

/// The approximate memory overhead per message. It counts towards filling a page. Otherwise hundreds of thousands of
/// small messages would accumulate and stall the node when they are written.
pub(super) const MESSAGE_OVERHEAD_BYTES: u64 = 256;

/// A callback that writes a page, given its contents and its index.
pub type Write<'a> = &'a mut dyn FnMut(Bytes, Bytes) -> Page;

/// A message's contents, either in memory or paged out to disk.
#[derive(Clone, Debug)]
pub(super) enum Content {
    InMemory(Message),
    Paged(MessageLocation),
}

/// The location of a paged-out message: a page and a byte range in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageLocation {
    pub(super) page: Page,
    pub(super) start: u32,
    pub(super) end: u32,
}

impl MessageLocation {
    /// Returns the page that contains the message.
    pub fn page(&self) -> &Page {
        &self.page
    }

    /// The size of the encoded message.
    pub(crate) fn bytes(&self) -> usize {
        (self.end - self.start) as usize
    }

    /// Decodes the message from the `contents` of its page.
    ///
    /// # Panics
    /// Panics if `contents` belongs to another page. The page checksum has already ruled out corruption.
    pub fn message(&self, contents: &[u8]) -> Message {
        let bytes = &contents[self.start as usize..self.end as usize];
        postcard::from_bytes(bytes).expect("a page holds what was written to it")
    }
}

/// A sequence of ready, never delivered messages stored in one page, in queue order.
#[derive(Clone, Debug)]
pub(super) struct PagedRun {
    pub(super) page: Page,
    pub(super) base: IndexBase,
    /// The position in the page of the first message that is still queued.
    pub(super) next: u32,
}

/// The base values that the entries of a page index are relative to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct IndexBase {
    number: u64,
    expires_at: u64,
    priority: u8,
}

/// The 28-byte entry for one message in a page index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct IndexEntry {
    hash: u64,
    number: u32,
    /// The expiry time in milliseconds after [`IndexBase::expires_at`], plus 1. Zero means that the message does not
    /// expire.
    expires: u32,
    end: u32,
    body: u32,
    properties: u32,
}

const INDEX_ENTRY_BYTES: usize = 28;

impl IndexEntry {
    fn write(self, index: &mut Vec<u8>) {
        index.extend(self.hash.to_le_bytes());
        for number in [self.number, self.expires, self.end, self.body, self.properties] {
            index.extend(number.to_le_bytes());
        }
    }

    fn read(index: &[u8], position: u32) -> Option<Self> {
        let bytes = index.get(position as usize * INDEX_ENTRY_BYTES..)?.first_chunk::<INDEX_ENTRY_BYTES>()?;
        let number = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        Some(Self {
            hash: u64::from_le_bytes(bytes[..8].try_into().expect("eight bytes")),
            number: number(8),
            expires: number(12),
            end: number(16),
            body: number(20),
            properties: number(24),
        })
    }
}

impl PagedRun {
    /// How many messages are left.
    pub(super) fn len(&self) -> u64 {
        self.page.index().len() as u64 / INDEX_ENTRY_BYTES as u64 - u64::from(self.next)
    }

    /// The message at `position` of the page.
    fn at(&self, position: u32) -> Option<(MessageNumber, Item)> {
        let entry = IndexEntry::read(self.page.index(), position)?;
        let start = position.checked_sub(1).and_then(|before| IndexEntry::read(self.page.index(), before));
        let location =
            MessageLocation { page: self.page.clone(), start: start.map_or(0, |before| before.end), end: entry.end };
        let number = MessageNumber(self.base.number + u64::from(entry.number));
        Some((number, Item::paged(location, entry.hash, self.attributes(entry), entry.body.into(), entry.properties)))
    }

    fn attributes(&self, entry: IndexEntry) -> MessageAttributes {
        let expires_at = entry.expires.checked_sub(1).map(|after| self.base.expires_at + u64::from(after));
        MessageAttributes { expires_at, priority: self.base.priority }
    }

    /// Returns the expiry time and priority of the first remaining message.
    pub(super) fn first_attributes(&self) -> Option<MessageAttributes> {
        IndexEntry::read(self.page.index(), self.next).map(|entry| self.attributes(entry))
    }

    /// Returns the first remaining message.
    pub(super) fn first(&self) -> Option<(MessageNumber, Item)> {
        self.at(self.next)
    }

    /// Iterates over the remaining messages in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (MessageNumber, Item)> {
        (self.next..).map_while(|position| self.at(position))
    }

    /// Returns the sort key of the first remaining message, or `None` if the run is empty.
    pub(super) fn sort_key(&self) -> Option<SortKey> {
        let entry = IndexEntry::read(self.page.index(), self.next)?;
        Some((Reverse(self.base.priority), 0, MessageNumber(self.base.number + u64::from(entry.number))))
    }
}

/// A page that is being filled.
#[derive(Default)]
pub(super) struct PageBuilder {
    contents: Vec<u8>,
    index: Vec<u8>,
    base: Option<IndexBase>,
}

impl PageBuilder {
    /// Preallocates `bytes` for the page contents, to avoid reallocation.
    pub(super) fn with_capacity(bytes: usize) -> Self {
        Self { contents: Vec::with_capacity(bytes), ..Self::default() }
    }

    /// Appends a message and its index entry. Returns `false` if the page has reached `bytes_max`, or if the index
    /// cannot represent the message's number, expiry time or priority.
    pub(super) fn add(&mut self, number: MessageNumber, item: &Item, bytes_max: usize) -> bool {
        let Content::InMemory(message) = &item.content else { return false };
        let MessageAttributes { expires_at, priority } = item.terms;
        let mut base = self.base.unwrap_or(IndexBase { number: number.0, expires_at: 0, priority });
        if base.expires_at == 0 {
            base.expires_at = expires_at.unwrap_or(0);
        }
        let short = |number: u64| u32::try_from(number).ok().filter(|number| *number < u32::MAX);
        let expires = match expires_at {
            None => Some(0),
            Some(at) => at.checked_sub(base.expires_at).and_then(short).map(|after| after + 1),
        };
        let number = number.0.checked_sub(base.number).and_then(short);
        let Some(number) = number else { return false };
        let Some(expires) = expires else { return false };
        if base.priority != priority || self.contents.len() >= bytes_max {
            return false;
        }
        self.base = Some(base);
        let end = self.write(message);
        let hash = item.hash;
        let body = message.body.len() as u32;
        IndexEntry { hash, number, expires, end, body, properties: item.properties }.write(&mut self.index);
        true
    }

    /// Appends a message without an index entry and returns its end offset.
    pub(super) fn write(&mut self, message: &Message) -> u32 {
        let contents = std::mem::take(&mut self.contents);
        self.contents = postcard::to_io(message, contents).expect("strings and bytes always encode");
        u32::try_from(self.contents.len()).expect("a page ends with the message that fills it, far below 4 GiB")
    }

    pub(super) fn is_full(&self) -> bool {
        self.contents.len() >= PAGE_BYTES
    }

    /// Writes the page and returns its run, or `None` if no message was added.
    pub(super) fn finish(self, write: Write<'_>) -> Option<PagedRun> {
        let base = self.base?;
        // Drop the spare capacity, because the index stays in memory.
        let index = self.index.into_boxed_slice();
        Some(PagedRun { page: write(self.contents.into(), index.into()), base, next: 0 })
    }

    /// Writes the contents as a page without an index.
    pub(super) fn finish_without_index(self, write: Write<'_>) -> Page {
        write(self.contents.into(), Bytes::new())
    }
}
