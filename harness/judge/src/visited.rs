//! A size-limited set of the fingerprints of the configurations that a search has visited.

#![expect(clippy::disallowed_types, reason = "the set is never iterated, and its hasher is deterministic")]

use std::{
    collections::HashSet,
    hash::{BuildHasherDefault, Hasher},
};

/// Maximum number of fingerprints. At 17 bytes each in a table that is at least half full, the set stays below 300 MB,
/// even during a resize.
const VISITED_MAX: usize = 7_000_000;

#[derive(Default)]
pub(super) struct VisitedSet(HashSet<u128, BuildHasherDefault<IdentityHasher>>);

impl VisitedSet {
    /// Inserts `fingerprint` and returns whether it was absent. A full set stores no new fingerprints, so the search
    /// may repeat work, which counts against its budget.
    pub fn insert(&mut self, fingerprint: u128) -> bool {
        if self.0.len() < VISITED_MAX { self.0.insert(fingerprint) } else { !self.0.contains(&fingerprint) }
    }
}

/// A pass-through hasher, because fingerprints are already hashes.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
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
