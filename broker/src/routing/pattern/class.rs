//! Tests on a single character or position of a name, with the meaning that `fancy-regex` gives them.

use fancy_regex::Assertion;
use regex_syntax::{
    hir::{Class, HirKind},
    is_word_character,
};

/// A set of characters, as sorted inclusive ranges.
pub(super) struct CharClass(Vec<(char, char)>);

impl CharClass {
    pub(super) fn any() -> Self {
        Self(vec![(char::MIN, char::MAX)])
    }

    /// The characters that `source` matches. `None` unless it is a dot, a class or a literal of one character.
    pub(super) fn parse(source: &str) -> Option<Self> {
        let ranges = match regex_syntax::parse(source).ok()?.into_kind() {
            HirKind::Class(Class::Unicode(class)) => class.iter().map(|range| (range.start(), range.end())).collect(),
            HirKind::Class(Class::Bytes(class)) if class.ranges().is_empty() => Vec::new(),
            HirKind::Literal(literal) => {
                let only: char = std::str::from_utf8(&literal.0).ok()?.parse().ok()?;
                vec![(only, only)]
            }
            _ => return None,
        };
        Some(Self(ranges))
    }

    pub(super) fn contains(&self, wanted: char) -> bool {
        let index = self.0.partition_point(|(_, last)| *last < wanted);
        self.0.get(index).is_some_and(|(first, _)| *first <= wanted)
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(self.0.as_slice())
    }
}

/// Whether `assertion` holds between the characters `name[position - 1]` and `name[position]`.
pub(super) fn holds(assertion: Assertion, name: &[char], position: usize) -> bool {
    let before = name[..position].last().copied();
    let after = name.get(position).copied();
    let is_break = |it: char, crlf: bool| it == '\n' || crlf && it == '\r';
    let is_line_edge = |neighbour: Option<char>, crlf: bool| {
        neighbour.is_none_or(|it| is_break(it, crlf)) && !(crlf && before == Some('\r') && after == Some('\n'))
    };
    let is_word = |neighbour: Option<char>| neighbour.is_some_and(is_word_character);
    match assertion {
        Assertion::StartText => before.is_none(),
        Assertion::EndText => after.is_none(),
        Assertion::EndTextIgnoreTrailingNewlines { crlf } => name[position..].iter().all(|it| is_break(*it, crlf)),
        Assertion::StartLine { crlf } => is_line_edge(before, crlf),
        Assertion::StartLineOniguruma { crlf } => is_line_edge(before, crlf) && (before.is_none() || after.is_some()),
        Assertion::EndLine { crlf } => is_line_edge(after, crlf),
        Assertion::LeftWordBoundary => !is_word(before) && is_word(after),
        Assertion::LeftWordHalfBoundary => !is_word(before),
        Assertion::RightWordBoundary => is_word(before) && !is_word(after),
        Assertion::RightWordHalfBoundary => !is_word(after),
        Assertion::WordBoundary => is_word(before) != is_word(after),
        Assertion::NotWordBoundary => is_word(before) == is_word(after),
    }
}
