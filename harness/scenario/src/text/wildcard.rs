//! Patterns in which `*` matches any text.

use wildmatch::{WildMatch, WildMatchPattern};

/// Returns whether `pattern` matches all of `text`.
pub fn matches(pattern: &str, text: &str) -> bool {
    // No text of a user has a NUL, so this has no wildcard for one character.
    WildMatchPattern::<'*', '\0'>::new(pattern).matches(text)
}

/// Like [`matches()`], and `?` matches any one character.
pub fn matches_glob(pattern: &str, text: &str) -> bool {
    WildMatch::new(pattern).matches(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_mark_is_a_wildcard_only_in_a_glob() {
        assert!(matches("/a?b=*", "/a?b=1"));
        assert!(!matches("/a?b=*", "/axb=1"));
        assert!(matches_glob("/a?b=*", "/aéb=1"));
    }

    #[test]
    fn many_stars_take_no_exponential_time() {
        assert!(!matches(&"a*".repeat(2_000), &("a".repeat(1_999) + "b")));
    }
}
