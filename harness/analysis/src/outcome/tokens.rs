//! Divides a value, so that a mask can hide one part of it and compare the others.
//!
//! A *token* is a time, a UUID, a number, or a run of letters and digits. A *word* is a run of tokens with only
//! [`JOINERS`] between them, such as `order-3` or a path. A random text can contain joiners, so two draws can differ in
//! their number of tokens. They are still one word each.

use std::ops::Range;

use crate::outcome::times;

const JOINERS: &str = "-_+/.$=";
const UUID_SHAPE: &[u8] = b"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";

/// Returns the byte range of each token.
pub(crate) fn token_ranges(text: &str) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    let mut position = 0;
    while let Some(skipped) = text[position..].find(char::is_alphanumeric) {
        let start = position + skipped;
        position = start + token_bytes(&text[start..], text[..start].ends_with('.'));
        ranges.push(start..position);
    }
    ranges
}

pub(crate) fn tokens(text: &str) -> Vec<&str> {
    token_ranges(text).into_iter().map(|range| &text[range]).collect()
}

/// A value as its words, and the punctuation around them.
pub(crate) struct Words<'a> {
    pub words: Vec<&'a str>,
    /// The text before each word, and then that after the last one.
    pub punctuation: Vec<&'a str>,
}

impl<'a> Words<'a> {
    pub fn of(text: &'a str) -> Self {
        let is_joiner = |c: char| JOINERS.contains(c);
        let mut ranges: Vec<Range<usize>> = Vec::new();
        for token in token_ranges(text) {
            let start = text[..token.start].trim_end_matches(is_joiner).len();
            let end = text.len() - text[token.end..].trim_start_matches(is_joiner).len();
            match ranges.last_mut() {
                Some(word) if word.end >= start => word.end = end,
                _ => ranges.push(start..end),
            }
        }

        let mut result = Self { words: Vec::new(), punctuation: Vec::new() };
        let mut position = 0;
        for range in ranges {
            result.punctuation.push(&text[position..range.start]);
            position = range.end;
            result.words.push(&text[range]);
        }
        result.punctuation.push(&text[position..]);
        result
    }

    /// Treats the whole value as one word.
    pub fn undivided(text: &'a str) -> Self {
        Self { words: vec![text], punctuation: vec!["", ""] }
    }
}

/// `text` begins with a letter or a digit.
fn token_bytes(text: &str, follows_dot: bool) -> usize {
    let shape = text.bytes().take(UUID_SHAPE.len()).map(|byte| if byte.is_ascii_hexdigit() { b'x' } else { byte });
    if shape.eq(UUID_SHAPE.iter().copied()) {
        return UUID_SHAPE.len();
    }
    if let Some(length) = times::length(text) {
        return length;
    }

    let run = leading(text, char::is_alphanumeric);
    let digits = leading(run, |c| c.is_ascii_digit());
    if digits.len() == run.len() {
        return run.len() + if follows_dot { 0 } else { fraction_bytes(&text[run.len()..]) };
    }

    // `INV0042` and `500ms` have two tokens.
    let letters = leading(run, char::is_alphabetic);
    if !letters.is_empty() && run[letters.len()..].bytes().all(|byte| byte.is_ascii_digit()) {
        return letters.len();
    }
    if !digits.is_empty() && run[digits.len()..].chars().all(char::is_alphabetic) {
        return digits.len();
    }
    run.len()
}

/// Returns the length of `.25`. A version or an address has more dots, and no fraction.
fn fraction_bytes(text: &str) -> usize {
    let Some(rest) = text.strip_prefix('.') else { return 0 };
    let run = leading(rest, char::is_alphanumeric);
    let continues = rest[run.len()..].strip_prefix('.').is_some_and(|next| next.starts_with(char::is_numeric));
    if run.is_empty() || continues || !run.bytes().all(|byte| byte.is_ascii_digit()) { 0 } else { run.len() + 1 }
}

fn leading(text: &str, is_wanted: impl Fn(char) -> bool) -> &str {
    &text[..text.find(|c| !is_wanted(c)).unwrap_or(text.len())]
}
