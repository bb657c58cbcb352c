//! The configurations that a search has entered, as fingerprints: a set that never grows beyond what a machine has.

#![expect(clippy::disallowed_types, reason = "nobody iterates over it, and its hasher has no chance in it")]

use std::{
    collections::HashSet,
    hash::{BuildHasherDefault, Hasher},
};

/// At 17 bytes each in a table that is at least half full, this is less than 300 MB, also while the table grows.
const SEEN_MAX: usize = 7_000_000;

#[derive(Default)]
pub(super) struct Seen(HashSet<u128, BuildHasherDefault<Fingerprint>>);

impl Seen {
    /// Whether `fingerprint` is new, as far as it is known. When the set is full, what is new is not kept: a search
    /// that comes there again does something twice, which its budget counts.
    pub fn insert(&mut self, fingerprint: u128) -> bool {
        if self.0.len() < SEEN_MAX { self.0.insert(fingerprint) } else { !self.0.contains(&fingerprint) }
    }
}

/// Fingerprints are hashes already.
#[derive(Default)]
struct Fingerprint(u64);

impl Hasher for Fingerprint {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(byte);
        }
    }

    fn write_u128(&mut self, fingerprint: u128) {
        self.0 = fingerprint as u64;
    }
}
