//! MySQL's packets and the encodings of their fields.

use crate::wire::{
    chunk::Input,
    decoder::Opaque,
    framing::{Extent, Fields, Frame, Frames, signed},
    values::Values,
};

/// A packet of this length is continued by the next one.
pub(super) const PACKET_BYTES_MAX: u64 = 0xff_ffff;

/// Joins continued packets into one.
#[derive(Default)]
pub(super) struct Packets {
    frames: Frames,
    continued: Option<Frame>,
}

impl Packets {
    pub fn is_between_packets(&self) -> bool {
        self.frames.is_between_frames() && self.continued.is_none()
    }

    /// Returns the first frame of a packet, with at most `kept` bytes of its body, once the whole packet was read.
    pub fn read(&mut self, input: &mut Input, kept: usize) -> Result<Option<Frame>, Opaque> {
        let extent = |header: &[u8]| Ok(Extent { length: Fields(header).little_endian(3).ok_or(Opaque)?, kept });
        while let Some(frame) = self.frames.read(input, 4, extent)? {
            if frame.length < PACKET_BYTES_MAX {
                return Ok(Some(self.continued.take().unwrap_or(frame)));
            }
            self.continued.get_or_insert(frame);
        }
        Ok(None)
    }
}

pub(super) fn encode(sequence: u8, body: &[u8]) -> Vec<u8> {
    [&body.len().to_le_bytes()[..3], &[sequence], body].concat()
}

/// Reads a length-encoded integer.
pub(super) fn integer(fields: &mut Fields) -> Option<u64> {
    match fields.little_endian(1)? {
        0xfc => fields.little_endian(2),
        0xfd => fields.little_endian(3),
        0xfe => fields.little_endian(8),
        small => Some(small),
    }
}

/// Reads a length-encoded string.
fn string<'a>(fields: &mut Fields<'a>) -> Option<&'a [u8]> {
    let length = integer(fields)?;
    Some(fields.bytes_up_to(length))
}

#[derive(Clone, Copy, PartialEq)]
pub(super) struct ParameterType {
    code: u8,
    is_unsigned: bool,
}

/// The parameters of COM_STMT_EXECUTE, or the attributes of COM_QUERY.
pub(super) struct Parameters<'a> {
    pub count: usize,
    /// With query attributes, each type is followed by a name.
    pub has_names: bool,
    /// The types of the previous execution. A client may omit them if they have not changed.
    pub types: &'a mut Vec<ParameterType>,
    /// The indexes of the parameters that COM_STMT_SEND_LONG_DATA has sent.
    pub sent_earlier: &'a [u64],
}

impl Parameters<'_> {
    /// Reads the NULL bitmap, the types and the values, as far as they were kept.
    pub fn read(self, fields: &mut Fields, values: &mut Values) -> Option<()> {
        if self.count == 0 {
            return Some(());
        }
        let nulls = fields.bytes(self.count.div_ceil(8))?;
        if fields.little_endian(1)? == 1 {
            self.types.clear();
            for _ in 0..self.count {
                let field = fields.bytes(2)?;
                self.types.push(ParameterType { code: field[0], is_unsigned: field[1] & 0x80 != 0 });
                if self.has_names {
                    string(fields)?;
                }
            }
        }
        for (index, parameter) in self.types.iter().enumerate().take(self.count) {
            let is_null = nulls[index / 8] >> (index % 8) & 1 == 1;
            if !is_null && !self.sent_earlier.contains(&(index as u64)) {
                parameter.read_value(fields, values)?;
            }
        }
        Some(())
    }
}

impl ParameterType {
    fn read_value(self, fields: &mut Fields, values: &mut Values) -> Option<()> {
        let mut number = |length| {
            let bits = fields.little_endian(length)?;
            Some(if self.is_unsigned { bits.to_string() } else { signed(bits, length).to_string() })
        };
        let text = match self.code {
            0x01 => number(1)?,                                                  // TINY
            0x02 | 0x0d => number(2)?,                                           // SHORT, YEAR
            0x03 | 0x09 => number(4)?,                                           // LONG, INT24
            0x08 => number(8)?,                                                  // LONGLONG
            0x04 => f32::from_bits(fields.little_endian(4)? as u32).to_string(), // FLOAT
            0x05 => f64::from_bits(fields.little_endian(8)?).to_string(),        // DOUBLE, as JavaScript's numbers are
            0x06 => return Some(()),                                             // NULL
            0x07 | 0x0a..=0x0c => return string(fields).map(drop),               // dates and times
            _ => return string(fields).map(|value| values.add_binary(value)),
        };
        values.add(text.as_bytes());
        Some(())
    }
}
