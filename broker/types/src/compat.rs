//! Released signatures that Warren and Ferret no longer use, so that programs written against them still compile.

use fancy_regex::Regex;

/// Compiles a PCRE-style pattern. Matching directly with the result can take exponential time, up to the default limit
/// of `fancy-regex`.
///
/// # Errors
/// Returns a message if `pattern` is not a valid regular expression.
pub fn compile_pattern(pattern: &str) -> Result<Regex, String> {
    crate::pattern::compile_pattern(pattern).map_err(|error| error.to_string())
}
