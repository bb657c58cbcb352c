//! Keeps text from becoming a command of the GitHub Actions runner, which reads the output of every step.
//!
//! The runner obeys `::name::value` at the start of a line, after any white space, and `##[name]value` anywhere in a
//! line. A carriage return also ends a line. See `ActionCommand.cs` in `actions/runner`. An application's text can
//! reach such a place through wrapping, so the output is filtered last, as a stream.

use std::{
    cell::Cell,
    io::{self, Write},
};

thread_local! {
    static IS_OWN_COMMAND: Cell<bool> = const { Cell::new(false) };
}

/// Writes Ferret's own workflow commands. Every [`WithoutCommands`] behind `stream` lets their `::` pass.
///
/// # Errors
/// The error of `stream`.
pub fn write_own_commands(stream: &mut dyn Write, commands: &str) -> io::Result<()> {
    IS_OWN_COMMAND.set(true);
    let written = stream.write_all(commands.as_bytes());
    IS_OWN_COMMAND.set(false);
    written
}

/// Breaks up the markers of commands in a stream that arrives in pieces: `::` becomes `: :`, and `##[` becomes `## [`.
#[derive(Default)]
pub struct CommandFilter {
    /// Whether the stream is JSON, whose strings must keep their value. `##[` then becomes `##\u005b`.
    is_json: bool,
    position: Position,
    /// The last two bytes.
    recent: [u8; 2],
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Position {
    /// The line has had only bytes that may be white space.
    #[default]
    Indentation,
    AfterLeadingColon,
    Text,
}

impl CommandFilter {
    pub fn filter(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut filtered = Vec::with_capacity(bytes.len());
        for &byte in bytes {
            let ends_marker = match byte {
                b':' => self.position == Position::AfterLeadingColon && !IS_OWN_COMMAND.get(),
                b'[' => self.recent == *b"##",
                _ => false,
            };
            match byte {
                b'[' if ends_marker && self.is_json => filtered.extend(br"\u005b"),
                _ if ends_marker => filtered.extend([b' ', byte]),
                _ => filtered.push(byte),
            }
            self.position = match (self.position, byte) {
                (_, b'\n' | b'\r') => Position::Indentation,
                (Position::Indentation, b':') => Position::AfterLeadingColon,
                // Unicode has many kinds of white space, so every character outside ASCII counts as one.
                (position, _) if !byte.is_ascii() => position,
                (Position::Indentation, _) if !byte.is_ascii_graphic() => Position::Indentation,
                _ => Position::Text,
            };
            self.recent = [self.recent[1], byte];
        }
        filtered
    }
}

/// A writer behind a [`CommandFilter`].
pub struct WithoutCommands<W> {
    stream: W,
    filter: CommandFilter,
}

impl<W: Write> WithoutCommands<W> {
    pub fn text(stream: W) -> Self {
        Self { stream, filter: CommandFilter::default() }
    }

    pub fn json(stream: W) -> Self {
        Self { stream, filter: CommandFilter { is_json: true, ..CommandFilter::default() } }
    }
}

impl<W: Write> Write for WithoutCommands<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.write_all(&self.filter.filter(bytes))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_are_broken_up_however_the_text_is_split() {
        for (text, expected) in [
            ("::error::a\n \t::stop-commands::b", ": :error::a\n \t: :stop-commands::b"),
            ("a\r::error::b\n\u{a0}::error::c", "a\r: :error::b\n\u{a0}: :error::c"),
            ("a ###[error]b", "a ### [error]b"),
            ("std::io ::1 #[a]\n: :", "std::io ::1 #[a]\n: :"),
        ] {
            for size in [1, 2, 100] {
                let mut writer = WithoutCommands::text(Vec::new());
                text.as_bytes().chunks(size).for_each(|piece| writer.write_all(piece).unwrap());
                assert_eq!(String::from_utf8(writer.stream).unwrap(), expected);
            }
        }
    }

    #[test]
    fn own_commands_pass_and_json_keeps_its_value() {
        let mut writer = WithoutCommands::json(Vec::new());
        write_own_commands(&mut writer, "::error::a\n").unwrap();
        writer.write_all(b"::b\n\"##[c]\"").unwrap();
        assert_eq!(writer.stream, b"::error::a\n: :b\n\"##\\u005bc]\"");
    }
}
