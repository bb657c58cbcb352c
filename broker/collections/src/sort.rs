//! A stable sort that is compiled once. It sorts positions, and reaches the items through trait objects.

use std::cmp::Ordering;

/// Replaces the stable sorts of slices. All callers share one copy of the algorithm.
pub trait SharedSort<T> {
    /// Like [`slice::sort_by`].
    fn shared_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Like [`slice::sort`].
    fn shared_sort(&mut self)
    where
        T: Ord,
    {
        self.shared_sort_by(T::cmp);
    }

    /// Like [`slice::sort_by_key`].
    fn shared_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.shared_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    /// Like [`slice::sort_by_cached_key`]: computes the key of each item once.
    fn shared_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = sorted_positions(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        rearrange(order, &mut |one, other| self.swap(one, other));
    }

    fn shared_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        let order = sorted_positions(keys.len(), &mut |one, other| keys[one].cmp(&keys[other]));
        rearrange(order, &mut |one, other| self.swap(one, other));
    }
}

/// Returns the positions `0..length` in the order of their items.
fn sorted_positions(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..length).collect();
    positions.sort_by(|&one, &other| compare(one, other));
    positions
}

/// Moves the item at `sources[position]` to `position`, for each position.
fn rearrange(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        // Follow one cycle of the permutation. A finished position becomes its own source, so no cycle is repeated.
        let mut position = start;
        while sources[position] != start {
            let source = sources[position];
            swap(position, source);
            sources[position] = position;
            position = source;
        }
        sources[position] = position;
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// There are few keys, so many items are equal and must keep their order.
        #[test]
        fn each_sort_agrees_with_the_standard_library(items in vec((0..8_u8, any::<u16>()), 0..100)) {
            let sorted = |sort: fn(&mut [(u8, u16)])| {
                let mut copy = items.clone();
                sort(&mut copy);
                copy
            };
            prop_assert_eq!(sorted(|items| items.shared_sort()), sorted(|items| items.sort()));

            let expected = sorted(|items| items.sort_by_key(|item| item.0));
            prop_assert_eq!(&sorted(|items| items.shared_sort_by(|one, other| one.0.cmp(&other.0))), &expected);
            prop_assert_eq!(&sorted(|items| items.shared_sort_by_key(|item| item.0)), &expected);
            prop_assert_eq!(&sorted(|items| items.shared_sort_by_cached_key(|item| item.0)), &expected);
        }
    }
}
