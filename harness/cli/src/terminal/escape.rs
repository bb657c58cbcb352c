//! Escapes control characters in untrusted text, so that a terminal displays them instead of interpreting them.
//!
//! All terminal output, including file names, loaded records and error messages, passes through [`Printable`] last. It
//! allows only the sequences that Ferret uses: colours and clearing the line. In files and pipes, machine-readable
//! output is unchanged, and human-readable output uses [`Printable::plain`]. [`Shown`] escapes paths for use in any
//! text.

use std::{
    io::{self, Write},
    path::Path,
};

use ferret_scenario::text::visible::{escape_char, escape_line};

/// The escape sequence that erases the progress line.
pub(crate) const CLEAR_LINE: &str = "\r\x1b[K";

/// An upper bound on the length of the escape sequences that Ferret emits.
const SEQUENCE_BYTES_MAX: usize = 16;

/// Formats a path or an untrusted string for safe display.
pub(crate) trait Shown {
    /// Returns the text with its control characters escaped.
    fn shown(&self) -> String;
}

impl Shown for Path {
    fn shown(&self) -> String {
        escape_line(&self.to_string_lossy())
    }
}

impl Shown for str {
    fn shown(&self) -> String {
        escape_line(self)
    }
}

/// A writer that escapes control characters. Ferret's colour and clear-line sequences pass through, except in plain
/// mode.
pub struct Printable<W> {
    terminal: W,
    /// Whether colour and clear-line sequences pass through.
    allow_styling: bool,
    /// Buffered bytes that may start an allowed escape sequence or a multi-byte control character.
    pending: Vec<u8>,
}

impl<W: Write> Printable<W> {
    pub fn new(terminal: W) -> Self {
        Self { terminal, allow_styling: true, pending: Vec::new() }
    }

    /// Creates a writer that allows no escape sequences, for output without colours or a progress line.
    pub fn plain(stream: W) -> Self {
        Self { terminal: stream, allow_styling: false, pending: Vec::new() }
    }

    fn push_byte(&mut self, byte: u8, out: &mut Vec<u8>) {
        self.pending.push(byte);
        match self.pending[..] {
            // In UTF-8, non-ASCII control characters start with 0xc2, and bidirectional controls with 0xd8 or 0xe2.
            // Harmless characters share these prefixes, so wait for more bytes.
            [0xc2 | 0xd8 | 0xe2] | [0xe2, 0x80 | 0x81] => {}
            [0xe2, 0x82..=0xbf] => out.append(&mut self.pending),
            [0xc2 | 0xd8 | 0xe2, _] | [0xe2, 0x80 | 0x81, _] => {
                let harmless =
                    String::from_utf8_lossy(&self.pending).chars().all(|c| escape_char(c).len() == c.len_utf8());
                if harmless { out.append(&mut self.pending) } else { self.escape_pending(out) }
            }
            [b'\n' | b'\t'] | [0x20..=0x7e] | [0x80..=0xff] => out.append(&mut self.pending),
            _ if !self.allow_styling => self.escape_pending(out),
            // Allow colour sequences.
            [0x1b, b'[', ref numbers @ .., b'm'] if numbers.iter().all(|byte| matches!(byte, b'0'..=b'9' | b';')) => {
                out.append(&mut self.pending);
            }
            _ if self.pending == CLEAR_LINE.as_bytes() => out.append(&mut self.pending),
            _ if self.is_allowed_prefix() => {}
            _ => {
                // This sequence is not allowed. Escape its first byte and rescan the rest, which may start an allowed
                // sequence.
                let rest = self.pending.split_off(1);
                self.escape_pending(out);
                rest.into_iter().for_each(|byte| self.push_byte(byte, out));
            }
        }
    }

    fn is_allowed_prefix(&self) -> bool {
        let colour = match self.pending[..] {
            [0x1b] => true,
            [0x1b, b'[', ref numbers @ ..] => numbers.iter().all(|byte| matches!(byte, b'0'..=b'9' | b';')),
            _ => false,
        };
        let starts_allowed_sequence = colour || CLEAR_LINE.as_bytes().starts_with(&self.pending);
        starts_allowed_sequence && self.pending.len() <= SEQUENCE_BYTES_MAX
    }

    /// Moves the buffered bytes to `out`, with control characters escaped.
    fn escape_pending(&mut self, out: &mut Vec<u8>) {
        let text: String = String::from_utf8_lossy(&self.pending).chars().map(escape_char).collect();
        out.extend(text.into_bytes());
        self.pending.clear();
    }
}

impl<W: Write> Write for Printable<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut out = Vec::with_capacity(bytes.len());
        bytes.iter().for_each(|byte| self.push_byte(*byte, &mut out));
        self.terminal.write_all(&out)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.terminal.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the output of [`Printable`] for `text`, written in chunks of `piece` bytes.
    fn printed(text: &str, piece: usize) -> String {
        let mut terminal = Printable::new(Vec::new());
        for bytes in text.as_bytes().chunks(piece) {
            terminal.write_all(bytes).expect("writing to a Vec cannot fail");
        }
        String::from_utf8(terminal.terminal).expect("it is text")
    }

    #[test]
    fn only_colour_and_clear_line_sequences_pass_through() {
        for piece in [1, 2, 3, 100] {
            for ours in ["plain\ttext\n", "\u{1b}[1;31mred\u{1b}[0m", "\r\u{1b}[K12/40", "wö → “x” £", "\u{1f980}"]
            {
                assert_eq!(printed(ours, piece), ours, "in pieces of {piece}");
            }
            for (text, shown) in [
                ("a\u{1b}]0;title\u{7}b", "a\\u{1b}]0;title\\u{7}b"),
                ("\u{1b}[2J\u{1b}[31mx", "\\u{1b}[2J\u{1b}[31mx"),
                ("\u{1b}\u{1b}[0m", "\\u{1b}\u{1b}[0m"),
                ("a\rb\u{8}", "a\\rb\\u{8}"),
                ("\r\u{1b}[31mx", "\\r\u{1b}[31mx"),
                ("\u{9b}2J£", "\\u{9b}2J£"),
                ("\u{7f}", "\\u{7f}"),
                ("a\u{202e}b\u{2066}→\u{61c}\u{2028}", "a\\u{202e}b\\u{2066}→\\u{61c}\\u{2028}"),
            ] {
                assert_eq!(printed(text, piece), shown, "in pieces of {piece}");
            }
        }
    }

    #[test]
    fn plain_mode_escapes_all_sequences() {
        let mut stream = Printable::plain(Vec::new());
        write!(stream, "\u{1b}[31mred\r\u{1b}[K→\n").expect("writing to a Vec cannot fail");
        assert_eq!(String::from_utf8(stream.terminal).expect("it is text"), "\\u{1b}[31mred\\r\\u{1b}[K→\n");
    }

    #[test]
    fn control_characters_in_paths_are_escaped() {
        assert_eq!(Path::new("a\u{1b}[2J\n/b ö").shown(), "a\\u{1b}[2J\\n/b ö");
    }
}
