//! Topic patterns in a trie. A routing key is matched word by word against all patterns at once.
//!
//! `*` matches one word and `#` matches zero or more. Matching tracks the set of trie nodes reachable with the words so
//! far, so the work per word is bounded by the size of the trie.

use std::collections::BTreeSet;

use super::{
    Destination,
    trie::{ROOT, Trie},
};

#[derive(Clone, Debug, Default)]
pub(super) struct Topics(Trie<String>);

/// A trie node index, and whether the node was reached through `#` and can therefore consume more words.
type MatchState = (usize, bool);

impl Topics {
    pub(super) fn add(&mut self, pattern: &str, destination: &Destination) {
        self.0.add(words(pattern).map(str::to_owned), destination);
    }

    /// Undoes one call to [`Self::add`].
    pub(super) fn remove(&mut self, pattern: &str, destination: &Destination) {
        self.0.remove(words(pattern).map(str::to_owned), destination);
    }

    /// Returns the destinations of the patterns that match `key`.
    pub(super) fn matching(&self, key: &str) -> BTreeSet<&Destination> {
        let mut states = BTreeSet::new();
        self.add_state((ROOT, false), &mut states);
        for word in words(key) {
            let mut next = BTreeSet::new();
            for &(state, any) in &states {
                let node = self.0.node(state);
                if any {
                    self.add_state((state, any), &mut next);
                }
                // A literal `*` or `#` in the routing key is an ordinary word, not a wildcard.
                for pattern in if word == "*" || word == "#" { ["*", "*"] } else { [word, "*"] } {
                    if let Some(&to) = node.next.get(pattern) {
                        self.add_state((to, false), &mut next);
                    }
                }
            }
            states = next;
            if states.is_empty() {
                break;
            }
        }
        states.into_iter().flat_map(|(state, _)| self.0.node(state).destinations.keys()).collect()
    }

    /// Adds `state` to `states`, with all states reachable from it by matching `#` against zero words.
    fn add_state(&self, mut state: MatchState, states: &mut BTreeSet<MatchState>) {
        while states.insert(state)
            && let Some(&child) = self.0.node(state.0).next.get("#")
        {
            state = (child, true);
        }
    }
}

/// Splits a key at its dots. An empty key has no words, as in RabbitMQ.
fn words(key: &str) -> impl Iterator<Item = &str> {
    key.split('.').filter(move |_| !key.is_empty())
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    fn queue(name: impl Into<String>) -> Destination {
        Destination::Queue(name.into())
    }

    /// A reference matcher that backtracks over every possible expansion of `#`.
    fn naive(pattern: &[&str], key: &[&str]) -> bool {
        match (pattern, key) {
            ([], []) => true,
            (["#", rest @ ..], _) => naive(rest, key) || !key.is_empty() && naive(pattern, &key[1..]),
            (["*", rest @ ..], [_, key @ ..]) => naive(rest, key),
            ([word, rest @ ..], [first, key @ ..]) => word == first && naive(rest, key),
            _ => false,
        }
    }

    #[test]
    fn the_rabbitmq_tutorial_patterns_match() {
        let mut topics = Topics::default();
        for (pattern, name) in [("*.orange.*", "q1"), ("*.*.rabbit", "q2"), ("lazy.#", "q2"), ("#", "all")] {
            topics.add(pattern, &queue(name));
        }
        let names = |key| topics.matching(key).into_iter().map(Destination::name).collect::<Vec<_>>();
        assert_eq!(names("quick.orange.rabbit"), ["all", "q1", "q2"]);
        assert_eq!(names("lazy.orange.new.rabbit"), ["all", "q2"]);
        assert_eq!(names("lazy"), ["all", "q2"]);
        assert_eq!(names("orange"), ["all"]);
        assert_eq!(names(""), ["all"]);
    }

    #[test]
    fn many_hash_wildcards_do_not_take_exponential_time() {
        let mut topics = Topics::default();
        topics.add(&vec!["#.a"; 60].join("."), &queue("q"));
        assert!(topics.matching(&["a"; 120].join(".")).contains(&queue("q")));
        assert!(topics.matching(&["b"; 120].join(".")).is_empty());
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn the_trie_agrees_with_the_reference_matcher_and_frees_its_nodes(
            patterns in vec(vec(select(vec!["a", "b", "", "*", "#"]), 1..6), 0..8),
            keys in vec(vec(select(vec!["a", "b", "c", ""]), 1..6), 1..8),
            kept in 0_usize..8,
        ) {
            let mut topics = Topics::default();
            let text: Vec<String> = patterns.iter().map(|pattern| pattern.join(".")).collect();
            for (at, pattern) in text.iter().enumerate() {
                topics.add(pattern, &queue(at.to_string()));
            }
            for (at, pattern) in text.iter().enumerate().skip(kept) {
                topics.remove(pattern, &queue(at.to_string()));
            }
            for key in keys {
                let split = |words: &[&str]| -> Vec<String> {
                    let joined = words.join(".");
                    super::words(&joined).map(str::to_owned).collect()
                };
                let key_words = split(&key);
                let key_words: Vec<&str> = key_words.iter().map(String::as_str).collect();
                let expected: BTreeSet<Destination> = patterns.iter().enumerate().take(kept).filter(|(_, pattern)| {
                    let words = split(pattern);
                    naive(&words.iter().map(String::as_str).collect::<Vec<_>>(), &key_words)
                }).map(|(at, _)| queue(at.to_string())).collect();
                let found: BTreeSet<Destination> = topics.matching(&key.join(".")).into_iter().cloned().collect();
                prop_assert_eq!(found, expected, "{:?} {:?}", text, key);
            }
            for (at, pattern) in text.iter().enumerate().take(kept) {
                topics.remove(pattern, &queue(at.to_string()));
            }
            prop_assert_eq!(topics.0.node_count(), 1);
        }
    }
}
