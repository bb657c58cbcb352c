//! Compiles the patterns of policies and permissions, which users write in PCRE syntax for RabbitMQ.

use fancy_regex::Regex;

/// Compiles a PCRE-style pattern. Matching directly with the result can take exponential time, up to the default limit
/// of `fancy-regex`.
///
/// # Errors
/// Fails if `pattern` is not a valid regular expression.
pub fn compile_pattern(pattern: &str) -> Result<Regex, fancy_regex::Error> {
    Regex::new(pattern).or_else(|_| Regex::new(&rewritten(pattern)))
}

/// Whether the pattern uses syntax that only PCRE has. Older nodes cannot compile such a pattern.
pub fn needs_rewriting(pattern: &str) -> bool {
    rewritten(pattern) != pattern && Regex::new(pattern).is_err()
}

/// Escapes the constructs that only PCRE treats as literals: text between `\Q` and `\E`, and the hyphen in `[\w-.]`.
fn rewritten(pattern: &str) -> String {
    let mut out = String::new();
    let mut rest = pattern;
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
