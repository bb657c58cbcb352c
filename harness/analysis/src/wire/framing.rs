//! Assembles lines and length-prefixed messages across chunks, in bounded memory.

use crate::wire::{chunk::Input, decoder::Opaque};

/// How much of a database client's message is kept. The rest of a longer statement is not analyzed.
pub(crate) const STATEMENT_BYTES_MAX: usize = 1 << 20;
/// The longest line, and the longest HTTP head.
pub(crate) const LINE_BYTES_MAX: usize = 128 << 10;

/// A message whose header gives the length of its body.
#[derive(Default)]
pub(crate) struct Frame {
    pub header: Vec<u8>,
    /// The start of the body.
    pub body: Vec<u8>,
    /// The length of the whole body.
    pub length: u64,
}

/// The size of a body, which a decoder derives from the header.
pub(crate) struct Extent {
    pub length: u64,
    /// How many bytes of the body to keep.
    pub kept: usize,
}

#[derive(Default)]
pub(crate) struct Frames {
    frame: Frame,
    /// The unread part of the body, once the header is complete.
    remaining: Option<Extent>,
}

impl Frames {
    pub fn is_between_frames(&self) -> bool {
        self.frame.header.is_empty()
    }

    /// Reads to the end of the current frame. Returns `None` if the input ends first.
    pub fn read(
        &mut self,
        input: &mut Input,
        header_length: usize,
        extent: impl FnOnce(&[u8]) -> Result<Extent, Opaque>,
    ) -> Result<Option<Frame>, Opaque> {
        let remaining = match &mut self.remaining {
            Some(remaining) => remaining,
            None => {
                let mut missing = header_length.saturating_sub(self.frame.header.len()) as u64;
                self.frame.header.extend_from_slice(input.take(&mut missing));
                if missing > 0 {
                    return Ok(None);
                }
                let extent = extent(&self.frame.header)?;
                self.frame.length = extent.length;
                self.remaining.insert(extent)
            }
        };
        keep_start(&mut self.frame.body, input.take(&mut remaining.length), remaining.kept);
        if remaining.length > 0 {
            return Ok(None);
        }
        self.remaining = None;
        Ok(Some(std::mem::take(&mut self.frame)))
    }
}

/// Appends to `kept` until it has `limit` bytes.
pub(crate) fn keep_start(kept: &mut Vec<u8>, bytes: &[u8], limit: usize) {
    kept.extend_from_slice(&bytes[..bytes.len().min(limit.saturating_sub(kept.len()))]);
}

#[derive(Default)]
pub(crate) struct Lines {
    partial: Vec<u8>,
}

impl Lines {
    pub fn is_between_lines(&self) -> bool {
        self.partial.is_empty()
    }

    /// Reads to the end of the current line, and returns it without LF or CRLF. Returns `None` if the input ends first.
    pub fn read(&mut self, input: &mut Input) -> Result<Option<Vec<u8>>, Opaque> {
        let rest = input.rest();
        let length = rest.iter().position(|&byte| byte == b'\n').map_or(rest.len(), |index| index + 1);
        if self.partial.len() + length > LINE_BYTES_MAX {
            return Err(Opaque);
        }
        self.partial.extend_from_slice(input.take(&mut (length as u64)));
        if self.partial.pop_if(|byte| *byte == b'\n').is_none() {
            return Ok(None);
        }
        self.partial.pop_if(|byte| *byte == b'\r');
        Ok(Some(std::mem::take(&mut self.partial)))
    }
}

/// Reads the fields of a message's body. Each method returns `None` if the body is too short.
pub(crate) struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    pub fn bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    /// Reads a value whose end may not have been kept.
    pub fn bytes_up_to(&mut self, length: u64) -> &'a [u8] {
        self.bytes(length.min(self.0.len() as u64) as usize).unwrap_or_default()
    }

    /// Reads a string that ends with a zero byte, or with the kept bytes.
    pub fn string(&mut self) -> &'a [u8] {
        let length = self.0.iter().take_while(|&&byte| byte != 0).count();
        let string = self.bytes_up_to(length as u64);
        self.bytes_up_to(1);
        string
    }

    pub fn big_endian(&mut self, length: usize) -> Option<u64> {
        Some(self.bytes(length)?.iter().fold(0, |number, &byte| number << 8 | u64::from(byte)))
    }

    pub fn little_endian(&mut self, length: usize) -> Option<u64> {
        Some(self.bytes(length)?.iter().rfold(0, |number, &byte| number << 8 | u64::from(byte)))
    }
}

/// Interprets the lowest `length` bytes, 1 to 8, as a two's complement number.
pub(crate) fn signed(number: u64, length: usize) -> i64 {
    let unused_bits = 64 - 8 * length;
    (number << unused_bits).cast_signed() >> unused_bits
}
