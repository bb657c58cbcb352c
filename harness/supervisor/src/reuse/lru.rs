//! A small cache that drops the least recently used values.

/// Values that have been found and values that have not have separate limits. So many values that are never used cannot
/// push out those that are, and old values cannot keep new ones out.
pub(super) struct Lru<T> {
    /// In both lists, the oldest comes first.
    unused: Vec<T>,
    used: Vec<T>,
    limit: usize,
}

impl<T> Lru<T> {
    /// Keeps up to `limit` values of each kind.
    pub fn new(limit: usize) -> Self {
        Self { unused: Vec::new(), used: Vec::new(), limit }
    }

    pub fn insert(&mut self, value: T) {
        push_bounded(&mut self.unused, value, self.limit);
    }

    /// Returns the first value that `is_wanted` accepts, and counts it as used.
    pub fn find(&mut self, is_wanted: impl Fn(&T) -> bool) -> Option<&mut T> {
        let value = match self.used.iter().position(&is_wanted) {
            Some(index) => self.used.remove(index),
            None => self.unused.remove(self.unused.iter().position(is_wanted)?),
        };
        push_bounded(&mut self.used, value, self.limit);
        self.used.last_mut()
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.used.iter().chain(&self.unused)
    }

    /// Begins with the value that is least likely to be needed.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.unused.iter_mut().chain(&mut self.used)
    }

    /// Drops the value that is least likely to be needed. Returns false if there is none.
    pub fn evict(&mut self) -> bool {
        let list = if self.unused.is_empty() { &mut self.used } else { &mut self.unused };
        (!list.is_empty()).then(|| list.remove(0)).is_some()
    }
}

fn push_bounded<T>(list: &mut Vec<T>, value: T, limit: usize) {
    if list.len() == limit {
        list.remove(0);
    }
    list.push(value);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_are_never_found_do_not_push_out_one_that_was() {
        let mut cache = Lru::new(2);
        cache.insert(0);
        assert!(cache.find(|value| *value == 0).is_some());
        (1..100).for_each(|value| cache.insert(value));
        assert_eq!(cache.iter().copied().collect::<Vec<_>>(), [0, 98, 99]);
        assert!(cache.evict() && cache.evict());
        assert_eq!(cache.iter().copied().collect::<Vec<_>>(), [0]);
        assert!(cache.evict() && !cache.evict());
    }
}
