//! Reads RESP2 and RESP3 incrementally. It counts the elements of nested values, and so needs no stack.

use super::commands::has_secrets;
use crate::wire::{
    chunk::Input,
    decoder::Opaque,
    framing::{Lines, keep_start},
    values::Values,
};

const ARGUMENTS_MAX: usize = 8;
const STRING_BYTES_MAX: usize = 64;

/// A command without its long or later arguments.
#[derive(Default)]
pub(super) struct Command {
    /// In upper case. `None` for an empty command, which the server ignores.
    pub name: Option<String>,
    pub first_arguments: Vec<String>,
    pub argument_count: u64,
    pub values: Values,
}

impl Command {
    fn collects_values(&self) -> bool {
        self.name.as_deref().is_some_and(|name| !has_secrets(name))
    }

    fn push(&mut self, string: &[u8]) {
        let text = String::from_utf8_lossy(&string[..string.len().min(STRING_BYTES_MAX)]);
        if self.name.is_none() {
            self.name = Some(text.to_ascii_uppercase());
            return;
        }
        self.values.end_value();
        self.argument_count += 1;
        if self.collects_values() && self.first_arguments.len() < ARGUMENTS_MAX {
            self.first_arguments.push(text.into_owned());
        }
    }
}

/// A string that is being read.
struct Bulk {
    remaining: u64,
    /// The unread bytes of the CRLF after it.
    terminator: u64,
    start: Vec<u8>,
}

impl Bulk {
    fn new(length: u64) -> Self {
        Self { remaining: length, terminator: 2, start: Vec::new() }
    }

    /// Returns the next piece of the string.
    fn read<'a>(&mut self, input: &mut Input<'a>) -> &'a [u8] {
        let piece = input.take(&mut self.remaining);
        keep_start(&mut self.start, piece, STRING_BYTES_MAX);
        input.take(&mut self.terminator);
        piece
    }
}

#[derive(Default)]
pub(super) struct CommandReader {
    lines: Lines,
    bulk: Option<Bulk>,
    missing_strings: u64,
    command: Command,
}

impl CommandReader {
    /// Reads to the end of the current command. Returns `None` if the input ends first.
    pub fn read(&mut self, input: &mut Input) -> Result<Option<Command>, Opaque> {
        loop {
            if let Some(bulk) = &mut self.bulk {
                let piece = bulk.read(input);
                if self.command.collects_values() {
                    self.command.values.add_piece(piece);
                }
                let Some(bulk) = self.bulk.take_if(|bulk| bulk.terminator == 0) else { return Ok(None) };
                self.command.push(&bulk.start);
                self.missing_strings -= 1;
            } else {
                let Some(line) = self.lines.read(input)? else { return Ok(None) };
                match &line[..] {
                    [b'$', length @ ..] if self.missing_strings > 0 => self.bulk = Some(Bulk::new(number(length)?)),
                    _ if self.missing_strings > 0 => return Err(Opaque),
                    [b'*', count @ ..] => self.missing_strings = number(count)?,
                    inline => self.read_inline(inline),
                }
            }
            if self.missing_strings == 0 {
                return Ok(Some(std::mem::take(&mut self.command)));
            }
        }
    }

    fn read_inline(&mut self, line: &[u8]) {
        for string in line.split(u8::is_ascii_whitespace).filter(|string| !string.is_empty()) {
            if self.command.collects_values() {
                self.command.values.add_piece(string);
            }
            self.command.push(string);
        }
    }
}

/// A summary of one value from the server.
#[derive(Default)]
pub(super) struct Value {
    /// The byte that gives the type of the outermost value. It is `_` for every form of nil.
    pub marker: Option<u8>,
    /// The number of elements of an aggregate.
    pub length: Option<u64>,
    /// The start of the first string, which for a push is its type.
    pub first_string: Option<Vec<u8>>,
    /// The last integer, which for a confirmation is the number of subscriptions.
    pub last_integer: Option<u64>,
}

#[derive(Default)]
pub(super) struct ValueReader {
    lines: Lines,
    bulk: Option<Bulk>,
    /// The elements that the value still needs, at all depths.
    missing: u64,
    /// How many of them belong to an attribute before the value.
    missing_of_attribute: u64,
    pub value: Value,
}

impl ValueReader {
    pub fn is_between_values(&self) -> bool {
        self.missing == 0
    }

    /// Reads to the end of the current value, and returns whether it got there. The input must not be empty.
    pub fn read(&mut self, input: &mut Input) -> Result<bool, Opaque> {
        if self.is_between_values() {
            self.value = Value::default();
            self.missing = 1;
        }
        while self.missing > 0 {
            if let Some(bulk) = &mut self.bulk {
                bulk.read(input);
                let Some(bulk) = self.bulk.take_if(|bulk| bulk.terminator == 0) else { return Ok(false) };
                if self.missing_of_attribute == 0 {
                    self.value.first_string.get_or_insert(bulk.start);
                }
                self.end_element(0)?;
                continue;
            }
            let Some(first) = input.peek() else { return Ok(false) };
            if self.lines.is_between_lines() {
                if !b"+-:$*_#,(!=%~>|".contains(&first) {
                    return Err(Opaque);
                }
                if first != b'|' && self.missing_of_attribute == 0 {
                    self.value.marker.get_or_insert(first);
                }
            }
            let Some(line) = self.lines.read(input)? else { return Ok(false) };
            self.line(&line)?;
        }
        Ok(true)
    }

    fn line(&mut self, line: &[u8]) -> Result<(), Opaque> {
        let [marker, text @ ..] = line else { return Err(Opaque) };
        let is_outermost = self.value.length.is_none() && self.missing_of_attribute == 0;
        let mut children = 0;
        match marker {
            b'$' | b'*' if text == b"-1" => {
                self.value.marker = self.value.marker.map(|own| if is_outermost { b'_' } else { own })
            }
            b'$' | b'=' | b'!' => {
                self.bulk = Some(Bulk::new(number(text)?));
                return Ok(());
            }
            b'*' | b'~' | b'>' | b'%' => {
                let length = number(text)?;
                children = if *marker == b'%' { 2 * length } else { length };
                self.value.length = self.value.length.or(is_outermost.then_some(length));
            }
            // An attribute precedes an element, and does not count as one.
            b'|' => {
                let elements = 2 * number(text)?;
                self.missing = self.missing.checked_add(elements).ok_or(Opaque)?;
                self.missing_of_attribute += elements;
                return Ok(());
            }
            b':' => self.value.last_integer = number(text).ok(),
            b'+' | b'-' if is_outermost => {
                self.value.first_string = Some(text[..text.len().min(STRING_BYTES_MAX)].to_vec())
            }
            _ => {}
        }
        self.end_element(children)
    }

    fn end_element(&mut self, children: u64) -> Result<(), Opaque> {
        self.missing = (self.missing - 1).checked_add(children).ok_or(Opaque)?;
        if self.missing_of_attribute > 0 {
            self.missing_of_attribute = self.missing_of_attribute - 1 + children;
        }
        Ok(())
    }
}

/// Parses a length or a count.
fn number(text: &[u8]) -> Result<u64, Opaque> {
    str::from_utf8(text).ok().and_then(|text| text.parse::<u32>().ok()).map(u64::from).ok_or(Opaque)
}
