//! The state hash: a wrapping sum of the hashes of all items in a queue's state.
//!
//! A sum can be updated in O(1) and does not depend on the order of changes. Equal states therefore have equal hashes
//! however they were reached, including through a snapshot, and a difference in any item changes the hash. The hash
//! detects bugs. It does not resist deliberate collisions.

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use super::{ChannelKey, Message, MessageAttributes};
use crate::routing::Arguments;

/// A type tag included in each item's hash, so that items of different types cannot cancel out.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Ready,
    Held,
    Consumer,
    Session,
    Counter,
    Dead,
}

/// A wrapping sum of item hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StateHash(u64);

impl StateHash {
    pub(super) fn add(&mut self, item: u64) {
        self.0 = self.0.wrapping_add(item);
    }

    pub(super) fn remove(&mut self, item: u64) {
        self.0 = self.0.wrapping_sub(item);
    }

    pub(super) fn value(self) -> u64 {
        self.0
    }
}

/// Hashes one item of the state from its type and its numeric fields.
pub(super) fn item<const N: usize>(kind: Kind, fields: [u64; N]) -> u64 {
    // At most ten fields are used; a fixed buffer keeps this free of allocation.
    let mut bytes = [0; 8 * 11];
    let fields = std::iter::once(kind as u64).chain(fields);
    for (slot, field) in bytes.chunks_exact_mut(8).zip(fields) {
        slot.copy_from_slice(&field.to_le_bytes());
    }
    const { assert!(N <= 10) };
    xxh3_64(&bytes[..8 * (N + 1)])
}

/// Returns the fields of a channel key for hashing.
pub(super) fn channel(key: ChannelKey) -> [u64; 3] {
    [key.session.node.0, key.session.incarnation, key.channel]
}

/// Hashes all fields of a message. Each field is length-prefixed, so moving bytes between fields changes the hash.
pub(super) fn message(message: &Message) -> u64 {
    let mut hasher = Xxh3Default::new();
    for part in [message.exchange.as_bytes(), message.routing_key.as_bytes(), &message.properties, &message.body] {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    hasher.digest()
}

/// Combines a message's hash with its expiry time and priority.
pub(super) fn content(message: u64, terms: MessageAttributes) -> u64 {
    let mut bytes = [0; 17];
    bytes[..8].copy_from_slice(&message.to_le_bytes());
    bytes[8..16].copy_from_slice(&terms.expires_at.unwrap_or(0).to_le_bytes());
    bytes[16] = terms.priority;
    xxh3_64(&bytes)
}

/// Hashes the queue arguments set by a policy change.
pub(super) fn rules(arguments: &Arguments) -> u64 {
    xxh3_64(&postcard::to_stdvec(arguments).expect("maps, strings and integers always encode"))
}
