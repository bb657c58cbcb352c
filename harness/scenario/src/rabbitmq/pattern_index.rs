//! Finds the policies whose patterns can match a name, without trying each pattern.

use std::collections::BTreeMap;

/// The positions of patterns, by the text with which all of their matches begin.
#[derive(Default)]
pub(crate) struct PatternIndex {
    by_prefix: BTreeMap<String, Vec<usize>>,
    count: usize,
}

impl PatternIndex {
    pub(crate) fn push(&mut self, pattern: &str) {
        self.by_prefix.entry(required_prefix(pattern)).or_default().push(self.count);
        self.count += 1;
    }

    /// Returns the positions of the patterns that may match `name`, in ascending order.
    pub(crate) fn candidates(&self, name: &str) -> Vec<usize> {
        let prefixes = (0..=name.len()).filter_map(|length| name.get(..length));
        let mut found = Vec::from_iter(prefixes.filter_map(|prefix| self.by_prefix.get(prefix)).flatten().copied());
        found.sort_unstable();
        found
    }
}

/// Returns a text with which every matching name begins. It reads only syntax that all dialects share, because RabbitMQ
/// matches the candidates too.
fn required_prefix(pattern: &str) -> String {
    let mut prefix = String::new();
    // An alternative need not have the anchor.
    let Some(rest) = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')) else { return prefix };

    let mut characters = rest.chars().peekable();
    while let Some(character) = characters.next() {
        if character.is_ascii_alphanumeric() || "_-/:".contains(character) {
            prefix.push(character);
        } else if let Some(escaped) = characters.next_if(|next| character == '\\' && ".-".contains(*next)) {
            prefix.push(escaped);
        } else {
            // The last character may be optional, also if a comment or an empty quotation follows it.
            if !"[.$".contains(character) {
                prefix.pop();
            }
            break;
        }
    }
    prefix
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_only_the_patterns_with_its_prefix_or_without_one() {
        let mut index = PatternIndex::default();
        for pattern in [r"^orders\.", "^order[0-9]$", "^bills", "dlq$", "^bills|x"] {
            index.push(pattern);
        }

        assert_eq!(index.candidates("orders.eu"), [0, 1, 3, 4]);
        assert_eq!(index.candidates("é"), [3, 4]);
    }

    #[test]
    fn every_matching_name_has_the_prefix() {
        const PARTS: [&str; 11] = ["", "a", "b", r"\.", "?", "*", "{0}", "|", "(?i)", "(?#c)", "."];
        let triples = PARTS.iter().flat_map(|a| PARTS.iter().flat_map(move |b| PARTS.map(|c| format!("^{a}{b}{c}"))));

        for pattern in triples {
            let Ok(regex) = warren_protocol::compile_pattern(&pattern) else { continue };
            for name in ["", "a", "b", ".", "A", "aa", "ab", "aB", "a.", "ba", "bb", "b.", ".a", "aab", "a.b"] {
                let is_match = regex.is_match(name).unwrap();
                assert!(!is_match || name.starts_with(&required_prefix(&pattern)), "{pattern} matches {name}");
            }
        }
    }
}
