//! Collects an iterator into a B-tree by inserting each item, which needs no sort.

use std::collections::{BTreeMap, BTreeSet};

/// Replaces [`Iterator::collect`] for B-trees.
pub trait CollectTree: Iterator + Sized {
    /// Collects pairs into a map. If a key is repeated, its last value is kept.
    fn collect_map<K: Ord, V>(self) -> BTreeMap<K, V>
    where
        Self: Iterator<Item = (K, V)>,
    {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }

    /// Collects items into a set.
    fn collect_set(self) -> BTreeSet<Self::Item>
    where
        Self::Item: Ord,
    {
        let mut set = BTreeSet::new();
        for item in self {
            set.insert(item);
        }
        set
    }
}

impl<I: Iterator> CollectTree for I {}

/// Replaces `BTreeMap::from` and `BTreeMap::from_iter`.
pub fn map_of<K: Ord, V>(pairs: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    pairs.into_iter().collect_map()
}

/// Replaces `BTreeSet::from` and `BTreeSet::from_iter`.
pub fn set_of<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    items.into_iter().collect_set()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_key_keeps_its_last_value_as_with_collect() {
        let pairs = [(2, "first"), (1, "only"), (2, "last")];
        assert_eq!(pairs.into_iter().collect_map(), BTreeMap::from_iter(pairs));
        assert_eq!(pairs.into_iter().collect_map()[&2], "last");
    }

    #[test]
    fn a_set_has_each_item_once() {
        assert_eq!(Vec::from_iter([3, 1, 3, 2].into_iter().collect_set()), [1, 2, 3]);
    }
}
