//! Finds the bindings that a routing key can match, without testing each one.

use std::collections::{BTreeMap, BTreeSet};

/// A word of a routing key, or of the pattern of a topic exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Word<'a> {
    Text(&'a str),
    /// `*`, which stands for one word.
    One,
    /// `#`, which stands for any number of words.
    Any,
}

/// Returns the words of a key, in which `*` and `#` have no meaning.
pub(crate) fn key_words(key: &str) -> Vec<Word<'_>> {
    if key.is_empty() { Vec::new() } else { key.split('.').map(Word::Text).collect() }
}

pub(crate) fn pattern_words(pattern: &str) -> Vec<Word<'_>> {
    let read = |word| match word {
        Word::Text("*") => Word::One,
        Word::Text("#") => Word::Any,
        text => text,
    };
    key_words(pattern).into_iter().map(read).collect()
}

/// A trie of keys and patterns, each with its values.
pub(crate) struct KeyIndex<T> {
    /// The first one is the root.
    nodes: Vec<Node<T>>,
}

struct Node<T> {
    after_text: BTreeMap<String, usize>,
    after_one: Option<usize>,
    after_any: Option<usize>,
    /// Whether a `#` leads here, so that the node can take further words.
    repeats: bool,
    values: Vec<T>,
}

impl<T> Default for KeyIndex<T> {
    fn default() -> Self {
        Self { nodes: vec![Node::new(false)] }
    }
}

impl<T> KeyIndex<T> {
    pub(crate) fn insert(&mut self, words: &[Word<'_>], value: T) {
        let mut at = 0;
        for word in words {
            let new = self.nodes.len();
            let node = &mut self.nodes[at];
            at = *match word {
                Word::Text(text) => node.after_text.entry((*text).to_owned()).or_insert(new),
                Word::One => node.after_one.get_or_insert(new),
                Word::Any => node.after_any.get_or_insert(new),
            };
            if at == new {
                self.nodes.push(Node::new(*word == Word::Any));
            }
        }
        self.nodes[at].values.push(value);
    }

    /// Returns the values of each entry for which some key matches both the entry and `words`.
    pub(crate) fn overlapping(&self, words: &[Word<'_>]) -> Vec<&T> {
        let mut values = Vec::new();

        // A state has a node, and the number of `words` that the same part of a key has used.
        let mut reached = BTreeSet::from_iter([(0, 0)]);
        let mut pending = vec![(0, 0)];
        while let Some((at, used)) = pending.pop() {
            let node = &self.nodes[at];
            let after_any_word = || node.after_text.values().copied().chain(node.after_one);

            let mut next = Vec::from_iter(node.after_any.map(|child| (child, used)));
            match words.get(used) {
                None => values.extend(&node.values),
                Some(Word::Text(text)) => {
                    let children = node.after_text.get(*text).copied().into_iter().chain(node.after_one);
                    next.extend(children.map(|child| (child, used + 1)));
                }
                Some(Word::One) => next.extend(after_any_word().map(|child| (child, used + 1))),
                Some(Word::Any) => next.extend(after_any_word().map(|child| (child, used)).chain([(at, used + 1)])),
            }
            if node.repeats && used < words.len() {
                next.push((at, used + 1));
            }

            pending.extend(next.into_iter().filter(|state| reached.insert(*state)));
        }
        values
    }
}

impl<T> Node<T> {
    fn new(repeats: bool) -> Self {
        Self { after_text: BTreeMap::new(), after_one: None, after_any: None, repeats, values: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ExchangeKind, binding_matches};

    /// Returns every text of up to `length_max` of these words.
    fn texts(words: &[&str], length_max: usize) -> Vec<String> {
        let mut all = vec![String::new()];
        for length in 0..length_max {
            let shorter = Vec::from_iter(all.iter().filter(|it| it.split_terminator('.').count() == length).cloned());
            let longer = shorter.iter().flat_map(|text| words.iter().map(move |word| format!("{text}.{word}")));
            all.extend(longer.map(|text| text.trim_start_matches('.').to_owned()));
        }
        all
    }

    fn matches(pattern: &str, key: &str) -> bool {
        binding_matches(ExchangeKind::Topic, pattern, key, false, std::iter::empty())
    }

    fn found<'a>(patterns: &'a [String], words: &[Word<'_>]) -> BTreeSet<&'a String> {
        let mut index = KeyIndex::default();
        patterns.iter().for_each(|pattern| index.insert(&pattern_words(pattern), pattern));
        index.overlapping(words).into_iter().copied().collect::<BTreeSet<_>>()
    }

    #[test]
    fn a_key_finds_exactly_the_patterns_that_match_it() {
        let patterns = texts(&["a", "b", "*", "#"], 3);
        for key in texts(&["a", "b", "#"], 4) {
            let matching = BTreeSet::from_iter(patterns.iter().filter(|pattern| matches(pattern, &key)));
            assert_eq!(found(&patterns, &key_words(&key)), matching, "{key}");
        }
    }

    #[test]
    fn two_patterns_overlap_exactly_if_a_key_matches_both() {
        let patterns = texts(&["a", "b", "*", "#"], 3);
        let keys = texts(&["a", "b"], 4);
        for one in &patterns {
            let keys = Vec::from_iter(keys.iter().filter(|key| matches(one, key)));
            let overlapping = patterns.iter().filter(|other| keys.iter().any(|key| matches(other, key)));
            assert_eq!(found(&patterns, &pattern_words(one)), BTreeSet::from_iter(overlapping), "{one}");
        }
    }
}
