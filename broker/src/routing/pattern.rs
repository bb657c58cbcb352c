//! Patterns of policies and permissions. They are written for RabbitMQ, whose regular expressions are PCRE's.

use fancy_regex::Regex;

/// # Errors
/// If it is no regular expression.
pub fn compile_pattern(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).or_else(|_| Regex::new(&rewritten(pattern))).map_err(|error| error.to_string())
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
    fn what_pcre_takes_literally_is_taken_so() {
        for (pattern, fits, other) in [(r"^[\w-.]+$", "a-b.c", "a,b"), (r"^\Qa.b\E\d", "a.b1", "axb1")] {
            let compiled = compile_pattern(pattern).expect("RabbitMQ takes it");
            assert_eq!([fits, other].map(|name| compiled.is_match(name).ok()), [Some(true), Some(false)]);
            assert!(needs_rewriting(pattern));
        }
        assert!(!needs_rewriting(r"\w-\\Q") && compile_pattern("a\\").is_err());
    }
}
