//! A hash of a value that is the same in every process: XXH3 of what the value writes to a [`Hasher`].

use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

/// Nearly all events and observations write no more.
const SHORT_BYTES: usize = 96;

pub fn stable_hash(value: &impl Hash) -> u64 {
    // To set up a stream and feed it field by field takes three times as long as to hash the same bytes at once.
    let mut short = Short { bytes: [0; SHORT_BYTES], written: 0 };
    value.hash(&mut short);
    if short.written <= SHORT_BYTES {
        return short.finish();
    }
    let mut stream = Xxh3Default::new();
    value.hash(&mut stream);
    stream.digest()
}

/// Keeps what is written as far as there is room, and counts all of it.
struct Short {
    bytes: [u8; SHORT_BYTES],
    written: usize,
}

impl Hasher for Short {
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
    fn short_and_long_values_have_the_hash_of_a_stream() {
        for length in 0..3 * SHORT_BYTES {
            let value = (7_u64, "x".repeat(length), 9_u8);
            let mut stream = Xxh3Default::new();
            value.hash(&mut stream);
            assert_eq!(stable_hash(&value), stream.digest(), "{length}");
        }
    }
}
