//! Patterns of policies and permissions. They are written for RabbitMQ, whose regular expressions are PCRE's.

use std::{cell::RefCell, collections::BTreeMap};

use fancy_regex::{Regex, RegexBuilder};

/// A match is abandoned after this many backtracking steps, and counts as no match. A pattern with quadratic cost
/// needs a third of this on the longest name. Patterns without look-around or backreferences never backtrack.
const BACKTRACK_STEPS_MAX: usize = 100_000;

/// How many compiled patterns are cached.
const CACHED_MAX: usize = 1024;

thread_local! {
    /// A cache of a pure function, so nodes that share a thread in a simulation cannot affect each other through it.
    static COMPILED: RefCell<BTreeMap<String, Option<Regex>>> = RefCell::default();
}

/// # Errors
/// If it is no regular expression.
pub fn compile_pattern(pattern: &str) -> Result<Regex, String> {
    let build = |pattern: &str| RegexBuilder::new(pattern).backtrack_limit(BACKTRACK_STEPS_MAX).build();
    build(pattern).or_else(|_| build(&rewritten(pattern))).map_err(|error| error.to_string())
}

/// Whether `pattern` is valid and is found in `name`.
pub(super) fn is_match(pattern: &str, name: &str) -> bool {
    COMPILED.with_borrow_mut(|compiled| {
        if !compiled.contains_key(pattern) {
            if compiled.len() >= CACHED_MAX {
                compiled.clear();
            }
            compiled.insert(pattern.to_owned(), compile_pattern(pattern).ok());
        }
        compiled[pattern].as_ref().is_some_and(|regex| regex.is_match(name).unwrap_or(false))
    })
}

/// Whether nodes before [`crate::level::WIDER_POLICIES`] cannot read it.
pub(super) fn needs_rewriting(pattern: &str) -> bool {
    rewritten(pattern) != pattern && Regex::new(pattern).is_err()
}

/// Spells out what only PCRE takes literally: text between `\Q` and `\E`, and the hyphen of `[\w-.]`.
fn rewritten(pattern: &str) -> String {
    let (mut out, mut rest) = (String::new(), pattern);
    while let Some((before, escaped)) = rest.split_once('\\') {
        out.push_str(before);
        let mut chars = escaped.chars();
        let letter = chars.next();
        rest = chars.as_str();
        if letter == Some('Q') {
            let (quoted, after) = rest.split_once("\\E").unwrap_or((rest, ""));
            out.push_str(&fancy_regex::escape(quoted));
            rest = after;
            continue;
        }
        out.push('\\');
        out.extend(letter);
        if letter.is_some_and(|letter| "wWdDsS".contains(letter)) && rest.starts_with('-') {
            out.push('\\');
        }
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exponential_backtracking_is_abandoned_and_quadratic_is_not() {
        let exponential = compile_pattern(r"^([a-z]+\.?)+(?<!\.dlq)$").expect("it is valid");
        assert!(exponential.is_match(&format!("{}_", "a".repeat(17))).is_err());
        assert!(is_match(r"a*(?<!b)c|(?<=a)d$", &format!("{}d", "a".repeat(254))));
    }

    #[test]
    fn what_pcre_takes_literally_is_taken_so() {
        for (pattern, fits, other) in [(r"^[\w-.]+$", "a-b.c", "a,b"), (r"^\Qa.b\E\d", "a.b1", "axb1")] {
            let compiled = compile_pattern(pattern).expect("RabbitMQ takes it");
            assert_eq!([fits, other].map(|name| compiled.is_match(name).ok()), [Some(true), Some(false)]);
            assert!(needs_rewriting(pattern));
        }
        assert!(!needs_rewriting(r"\w-\\Q") && compile_pattern("a\\").is_err());
    }
}
