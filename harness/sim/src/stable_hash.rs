//! A hash that is stable across processes: XXH3 of the bytes that a value writes to a [`Hasher`].

use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

/// The size of the hash input buffer. Nearly all events and observations fit in it.
const BUFFER_BYTES: usize = 96;

pub fn stable_hash(value: &impl Hash) -> u64 {
    // Hashing one buffer is three times as fast as feeding a streaming hasher field by field.
    let mut short = BufferedHasher { bytes: [0; BUFFER_BYTES], written: 0 };
    value.hash(&mut short);
    if short.written <= BUFFER_BYTES {
        return short.finish();
    }
    let mut stream = Xxh3Default::new();
    value.hash(&mut stream);
    stream.digest()
}

/// Collects hash input in a fixed buffer. `written` also counts the bytes that did not fit.
struct BufferedHasher {
    bytes: [u8; BUFFER_BYTES],
    written: usize,
}

impl Hasher for BufferedHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        if let Some(room) = self.bytes.get_mut(self.written..self.written + bytes.len()) {
            room.copy_from_slice(bytes);
        }
        self.written += bytes.len();
    }

    fn finish(&self) -> u64 {
        xxh3_64(&self.bytes[..self.written])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffered_hash_matches_streaming_hash() {
        for length in 0..3 * BUFFER_BYTES {
            let value = (7_u64, "x".repeat(length), 9_u8);
            let mut stream = Xxh3Default::new();
            value.hash(&mut stream);
            assert_eq!(stable_hash(&value), stream.digest(), "{length}");
        }
    }
}
