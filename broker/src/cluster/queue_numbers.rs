//! Generates unique, unpredictable numbers for transient queues.
//!
//! The numbers appear in the generated names of reply queues, and knowing such a name lets a client publish to the
//! queue. So one number must not reveal the next. A counter is passed through a permutation (a four-round Feistel
//! network) with a per-session key, so no number repeats.

use ring::digest;

#[derive(Default)]
pub(super) struct QueueNumbers {
    counter: u32,
    key: Option<u64>,
}

impl QueueNumbers {
    /// Returns the next number. The first call uses `draw` to generate the key.
    pub(super) fn next(&mut self, draw: impl FnOnce() -> u64) -> u32 {
        let key = *self.key.get_or_insert_with(draw);
        self.counter = self.counter.wrapping_add(1);
        permute(self.counter, key)
    }
}

fn permute(number: u32, key: u64) -> u32 {
    let [a, b, c, d] = number.to_be_bytes();
    let mut left = [a, b];
    let mut right = [c, d];
    for round in 0..4_u8 {
        let mixed = digest::digest(&digest::SHA256, &[&key.to_le_bytes()[..], &[round], &right].concat());
        let [x, y] = [mixed.as_ref()[0], mixed.as_ref()[1]];
        (left, right) = (right, [left[0] ^ x, left[1] ^ y]);
    }
    u32::from_be_bytes([left[0], left[1], right[0], right[1]])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn numbers_are_unique_and_not_sequential() {
        let mut numbers = QueueNumbers::default();
        let drawn: Vec<u32> = (0..100_000).map(|_| numbers.next(|| 7)).collect();
        assert_eq!(drawn.iter().collect::<BTreeSet<_>>().len(), drawn.len());
        let near = drawn.windows(2).filter(|pair| pair[0].abs_diff(pair[1]) < 1 << 16).count();
        assert!(near < 20, "{near} of 100,000 are near the one before");
        assert_ne!(QueueNumbers::default().next(|| 8), drawn[0]);
    }
}
