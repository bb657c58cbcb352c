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

use crate::visible::{line, visible};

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
        line(&self.to_string_lossy())
    }
}

impl Shown for str {
    fn shown(&self) -> String {
        line(self)
    }
}

/// A writer that escapes control characters. Ferret's colour and clear-line sequences pass through, except in plain
/// mode.
pub struct Printable<W> {
    terminal: W,
    /// Whether colour and clear-line sequences pass through.
    ours: bool,
    /// Buffered bytes that may start an allowed escape sequence or a multi-byte control character.
    held: Vec<u8>,
}

impl<W: Write> Printable<W> {
    pub fn new(terminal: W) -> Self {
        Self { terminal, ours: true, held: Vec::new() }
    }

    /// Creates a writer that allows no escape sequences, for output without colours or a progress line.
    pub fn plain(stream: W) -> Self {
        Self { terminal: stream, ours: false, held: Vec::new() }
    }

    fn take(&mut self, byte: u8, out: &mut Vec<u8>) {
        self.held.push(byte);
        match self.held[..] {
            // In UTF-8, non-ASCII control characters start with 0xc2, and bidirectional controls with 0xd8 or 0xe2.
            // Harmless characters share these prefixes, so wait for more bytes.
            [0xc2 | 0xd8 | 0xe2] | [0xe2, 0x80 | 0x81] => {}
            [0xe2, 0x82..=0xbf] => out.append(&mut self.held),
            [0xc2 | 0xd8 | 0xe2, _] | [0xe2, 0x80 | 0x81, _] => {
                let harmless = String::from_utf8_lossy(&self.held).chars().all(|c| visible(c).len() == c.len_utf8());
                if harmless { out.append(&mut self.held) } else { self.show(out) }
            }
            [b'\n' | b'\t'] | [0x20..=0x7e] | [0x80..=0xff] => out.append(&mut self.held),
            _ if !self.ours => self.show(out),
            // Allow colour sequences.
            [0x1b, b'[', ref numbers @ .., b'm'] if numbers.iter().all(|byte| matches!(byte, b'0'..=b'9' | b';')) => {
                out.append(&mut self.held);
            }
            _ if self.held == CLEAR_LINE.as_bytes() => out.append(&mut self.held),
            _ if self.may_become_ours() => {}
            _ => {
                // This sequence is not allowed. Escape its first byte and rescan the rest, which may start an allowed
                // sequence.
                let rest = self.held.split_off(1);
                self.show(out);
                rest.into_iter().for_each(|byte| self.take(byte, out));
            }
        }
    }

    fn may_become_ours(&self) -> bool {
        let colour = match self.held[..] {
            [0x1b] => true,
            [0x1b, b'[', ref numbers @ ..] => numbers.iter().all(|byte| matches!(byte, b'0'..=b'9' | b';')),
            _ => false,
        };
        (colour || CLEAR_LINE.as_bytes().starts_with(&self.held)) && self.held.len() <= SEQUENCE_BYTES_MAX
    }

    /// Moves the buffered bytes to `out`, with control characters escaped.
    fn show(&mut self, out: &mut Vec<u8>) {
        let text: String = String::from_utf8_lossy(&self.held).chars().map(visible).collect();
        out.extend(text.into_bytes());
        self.held.clear();
    }
}

impl<W: Write> Write for Printable<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut out = Vec::with_capacity(bytes.len());
        bytes.iter().for_each(|byte| self.take(*byte, &mut out));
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
    fn only_what_ferret_writes_itself_is_obeyed() {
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
    fn on_a_plain_stream_nothing_is_obeyed() {
        let mut stream = Printable::plain(Vec::new());
        write!(stream, "\u{1b}[31mred\r\u{1b}[K→\n").expect("writing to a Vec cannot fail");
        assert_eq!(String::from_utf8(stream.terminal).expect("it is text"), "\\u{1b}[31mred\\r\\u{1b}[K→\n");
    }

    #[test]
    fn a_path_has_no_control_characters_in_any_text() {
        assert_eq!(Path::new("a\u{1b}[2J\n/b ö").shown(), "a\\u{1b}[2J\\n/b ö");
    }
}
