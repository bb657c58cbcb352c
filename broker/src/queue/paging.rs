//! Messages whose contents are on disk: what stays in memory of them, and how they get there.
//!
//! Two ways, for what waits in line and was never handed out, which may be millions of messages, and for all others. Of
//! the former 28 bytes stay in memory, as the index of their page; the latter only leave their contents.

use std::cmp::Reverse;

use bytes::Bytes;

use super::{
    Message, MessageNumber, Terms,
    messages::{Item, Place},
};
use crate::storage::Page;

/// A page takes no further message once it has this many bytes.
pub const PAGE_BYTES: usize = 256 << 10;

/// A queue that has so many pages goes on with larger ones: each snapshot names all of them, and each start reads their
/// indexes.
pub(super) const PAGES_OF_A_LONG_QUEUE: usize = 512;
/// So many times as large.
pub(super) const LONG_QUEUE_FACTOR: usize = 2;

/// A queue that has so many pages keeps no ready message in memory that it could put into a full one. Its consumers
/// read from disk anyway, and every snapshot would write these messages again, while publishers wait.
pub(super) const PAGES_OF_A_BACKLOG: usize = 8;

/// About what a message takes in memory beside its contents. It counts when pages are filled, or small messages would
/// gather by the hundred thousand, and hold everybody up when they are written.
pub(super) const MESSAGE_OVERHEAD_BYTES: u64 = 256;

/// Writes a page with its index.
pub type Write<'a> = &'a mut dyn FnMut(Bytes, Bytes) -> Page;

/// What a client published.
#[derive(Clone, Debug)]
pub(super) enum Content {
    Here(Message),
    Paged(Spot),
}

/// Where a message is within a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spot {
    pub(super) page: Page,
    pub(super) start: u32,
    pub(super) end: u32,
}

impl Spot {
    /// The page that it is in.
    pub fn page(&self) -> &Page {
        &self.page
    }

    /// The size of the encoded message.
    pub(crate) fn bytes(&self) -> usize {
        (self.end - self.start) as usize
    }

    /// The message, out of the contents of its page.
    ///
    /// # Panics
    /// If these are another page's: their checksum was right.
    pub fn message(&self, contents: &[u8]) -> Message {
        let bytes = &contents[self.start as usize..self.end as usize];
        postcard::from_bytes(bytes).expect("a page holds what was written to it")
    }
}

/// Messages that wait in line, in order, all in one page. None was handed out before.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) page: Page,
    pub(super) base: Base,
    /// The position of the first one that is still here.
    pub(super) next: u32,
}

/// Where the numbers in an index begin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Base {
    number: u64,
    expires_at: u64,
    priority: u8,
}

/// One message in the index of its page, as seven numbers of four bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Slot {
    hash: u64,
    number: u32,
    /// One more than the milliseconds since [`Base::expires_at`]; 0 if it does not expire.
    expires: u32,
    end: u32,
    body: u32,
    properties: u32,
}

const SLOT_BYTES: usize = 28;

impl Slot {
    fn write(self, index: &mut Vec<u8>) {
        index.extend(self.hash.to_le_bytes());
        for number in [self.number, self.expires, self.end, self.body, self.properties] {
            index.extend(number.to_le_bytes());
        }
    }

    fn read(index: &[u8], position: u32) -> Option<Self> {
        let bytes = index.get(position as usize * SLOT_BYTES..)?.first_chunk::<SLOT_BYTES>()?;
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

impl Run {
    /// How many messages are left.
    pub(super) fn len(&self) -> u64 {
        self.page.index().len() as u64 / SLOT_BYTES as u64 - u64::from(self.next)
    }

    /// The message at `position` of the page.
    fn at(&self, position: u32) -> Option<(MessageNumber, Item)> {
        let slot = Slot::read(self.page.index(), position)?;
        let start = position.checked_sub(1).and_then(|before| Slot::read(self.page.index(), before));
        let spot = Spot { page: self.page.clone(), start: start.map_or(0, |before| before.end), end: slot.end };
        let number = MessageNumber(self.base.number + u64::from(slot.number));
        Some((number, Item::paged(spot, slot.hash, self.terms(slot), slot.body.into(), slot.properties)))
    }

    fn terms(&self, slot: Slot) -> Terms {
        let expires_at = slot.expires.checked_sub(1).map(|after| self.base.expires_at + u64::from(after));
        Terms { expires_at, priority: self.base.priority }
    }

    /// Those of the message that is next in line.
    pub(super) fn first_terms(&self) -> Option<Terms> {
        Slot::read(self.page.index(), self.next).map(|slot| self.terms(slot))
    }

    /// The message that is next in line.
    pub(super) fn first(&self) -> Option<(MessageNumber, Item)> {
        self.at(self.next)
    }

    /// All that are left, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (MessageNumber, Item)> {
        (self.next..).map_while(|position| self.at(position))
    }

    /// Where the next one stands in the queue; `None` if there is none left.
    pub(super) fn place(&self) -> Option<Place> {
        let slot = Slot::read(self.page.index(), self.next)?;
        Some((Reverse(self.base.priority), 0, MessageNumber(self.base.number + u64::from(slot.number))))
    }
}

/// A page that is being filled.
#[derive(Default)]
pub(super) struct Draft {
    contents: Vec<u8>,
    index: Vec<u8>,
    base: Option<Base>,
}

impl Draft {
    /// A page with room for about `bytes`, so that it is not copied while it grows.
    pub(super) fn of_about(bytes: usize) -> Self {
        Self { contents: Vec::with_capacity(bytes), ..Self::default() }
    }

    /// Adds a message behind those before it, if the page has fewer than `bytes_max` and the index words for it.
    pub(super) fn add(&mut self, number: MessageNumber, item: &Item, bytes_max: usize) -> bool {
        let Content::Here(message) = &item.content else { return false };
        let Terms { expires_at, priority } = item.terms;
        let mut base = self.base.unwrap_or(Base { number: number.0, expires_at: 0, priority });
        if base.expires_at == 0 {
            base.expires_at = expires_at.unwrap_or(0);
        }
        let short = |number: u64| u32::try_from(number).ok().filter(|number| *number < u32::MAX);
        let expires = match expires_at {
            None => Some(0),
            Some(at) => at.checked_sub(base.expires_at).and_then(short).map(|after| after + 1),
        };
        let number = number.0.checked_sub(base.number).and_then(short);
        let (Some(number), Some(expires)) = (number, expires) else { return false };
        if base.priority != priority || self.contents.len() >= bytes_max {
            return false;
        }
        self.base = Some(base);
        let end = self.write(message);
        let (hash, body) = (item.hash, message.body.len() as u32);
        Slot { hash, number, expires, end, body, properties: item.properties }.write(&mut self.index);
        true
    }

    /// Adds a message's contents alone; where they end.
    pub(super) fn write(&mut self, message: &Message) -> u32 {
        let contents = std::mem::take(&mut self.contents);
        self.contents = postcard::to_io(message, contents).expect("strings and bytes always encode");
        u32::try_from(self.contents.len()).expect("a page ends with the message that fills it, far below 4 GiB")
    }

    pub(super) fn is_full(&self) -> bool {
        self.contents.len() >= PAGE_BYTES
    }

    /// The messages that were added, if there are any.
    pub(super) fn finish(self, write: Write<'_>) -> Option<Run> {
        let base = self.base?;
        // It stays in memory, and so would its spare capacity.
        let index = self.index.into_boxed_slice();
        Some(Run { page: write(self.contents.into(), index.into()), base, next: 0 })
    }

    /// The page of what was written.
    pub(super) fn page(self, write: Write<'_>) -> Page {
        write(self.contents.into(), Bytes::new())
    }
}
