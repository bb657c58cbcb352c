//! Colours and line wrapping for text output.

use std::io::{stderr, stdout};

use anstream::{AutoStream, ColorChoice};
use anstyle::AnsiColor;
use textwrap::{Options, WordSeparator, WordSplitter, WrapAlgorithm};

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
    pub(crate) fn of_stdout() -> Self {
        Self { colour: AutoStream::choice(&stdout()) != ColorChoice::Never, ..Self::PLAIN }
    }

    /// Returns the style for standard error.
    pub(crate) fn of_stderr() -> Self {
        Self { colour: AutoStream::choice(&stderr()) != ColorChoice::Never, ..Self::PLAIN }
    }

    pub(crate) fn good(self, text: &str) -> String {
        self.paint(AnsiColor::Green.on_default(), text)
    }

    pub(crate) fn bad(self, text: &str) -> String {
        self.paint(AnsiColor::Red.on_default().bold(), text)
    }

    pub(crate) fn warning(self, text: &str) -> String {
        self.paint(AnsiColor::Yellow.on_default(), text)
    }

    pub(crate) fn strong(self, text: &str) -> String {
        self.paint(anstyle::Style::new().bold(), text)
    }

    pub(crate) fn faint(self, text: &str) -> String {
        self.paint(anstyle::Style::new().dimmed(), text)
    }

    fn paint(self, style: anstyle::Style, text: &str) -> String {
        if self.colour { format!("{style}{text}{style:#}") } else { text.to_owned() }
    }
}

/// Returns `lead` followed by `text`, word-wrapped to `width` with a hanging indent. Only the first line of `text` is
/// wrapped; later lines are unchanged.
pub(crate) fn wrapped(lead: &str, text: &str, width: usize) -> String {
    let indent = " ".repeat(lead.chars().count());
    let options = Options::new(width)
        .initial_indent(lead)
        .subsequent_indent(&indent)
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(WordSplitter::NoHyphenation)
        .wrap_algorithm(WrapAlgorithm::FirstFit)
        .break_words(false);

    let mut lines = text.lines();
    let mut wrapped = textwrap::wrap(lines.next().unwrap_or_default(), options).join("\n");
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
        assert_eq!(Style { colour: true, ..Style::PLAIN }.bad("x"), "\u{1b}[1m\u{1b}[31mx\u{1b}[0m");
    }
}
