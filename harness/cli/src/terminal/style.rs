//! Colours and line wrapping for text output.

use std::io::{IsTerminal, stderr, stdout};

/// The colour setting and line width of an output stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Style {
    pub colour: bool,
    /// Characters per line.
    pub width: usize,
}

impl Style {
    /// The style without colours, for files, pipes and tests.
    pub const PLAIN: Self = Self { colour: false, width: 100 };

    /// Returns the style for standard output.
    pub fn of_stdout() -> Self {
        Self { colour: stdout().is_terminal() && wants_colour(), ..Self::PLAIN }
    }

    /// Returns the style for standard error.
    pub fn of_stderr() -> Self {
        Self { colour: stderr().is_terminal() && wants_colour(), ..Self::PLAIN }
    }

    pub(crate) fn good(self, text: &str) -> String {
        self.paint("32", text)
    }

    pub(crate) fn bad(self, text: &str) -> String {
        self.paint("1;31", text)
    }

    pub(crate) fn warning(self, text: &str) -> String {
        self.paint("33", text)
    }

    pub(crate) fn strong(self, text: &str) -> String {
        self.paint("1", text)
    }

    pub(crate) fn faint(self, text: &str) -> String {
        self.paint("2", text)
    }

    fn paint(self, code: &str, text: &str) -> String {
        if self.colour { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }
}

/// Returns `false` if `NO_COLOR` is non-empty (<https://no-color.org>) or `TERM` is `dumb`.
fn wants_colour() -> bool {
    std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
        && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

/// Returns `lead` followed by `text`, word-wrapped to `width` with a hanging indent. Only the first line of `text` is
/// wrapped; later lines are unchanged.
pub(crate) fn wrapped(lead: &str, text: &str, width: usize) -> String {
    let indent = " ".repeat(lead.chars().count());
    let mut lines = text.lines();
    let mut wrapped = lead.to_owned();
    let mut column = indent.len();
    for (index, word) in lines.next().unwrap_or_default().split(' ').enumerate() {
        let length = word.chars().count();
        if index > 0 && column + 1 + length > width {
            wrapped += &format!("\n{indent}");
            column = indent.len();
        } else if index > 0 {
            wrapped.push(' ');
            column += 1;
        }
        wrapped += word;
        column += length;
    }
    for line in lines {
        wrapped += &format!("\n{line}");
    }
    wrapped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_wraps_with_a_hanging_indent() {
        assert_eq!(wrapped("  a: ", "one two three", 12), "  a: one two\n     three");
        assert_eq!(wrapped("x ", "first line\n  kept as it is", 100), "x first line\n  kept as it is");
    }

    #[test]
    fn without_colour_no_escape_is_written() {
        assert_eq!(Style::PLAIN.bad("x"), "x");
        assert_eq!(Style { colour: true, ..Style::PLAIN }.bad("x"), "\u{1b}[1;31mx\u{1b}[0m");
    }
}
