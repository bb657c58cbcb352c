//! The frames of HTTP/2 without TLS, which gRPC uses. Settings, pings and window updates are not requests or replies.
//!
//! Headers are not decoded. A reply is the first data or the end of its stream, because a server can send its headers
//! before it has done the work.

use super::{Unanswered, unnamed_request};
use crate::wire::{
    chunk::{ClientChunk, ServerChunk},
    decoder::Opaque,
    framing::{Extent, Fields, Frame, Frames},
    values::Values,
};

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADER_BYTES: usize = 9;
const KEPT_BYTES: usize = 4096;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const END_STREAM: u8 = 1;

#[derive(Default)]
pub(super) struct Http2 {
    client_frames: Frames,
    server_frames: Frames,
    unanswered: Unanswered,
    latest_stream: u64,
    latest_values: Values,
}

struct Header {
    frame_type: u8,
    flags: u8,
    stream: u64,
}

impl Http2 {
    pub fn client_sent(&mut self, chunk: &mut ClientChunk) -> Result<(), Opaque> {
        while let Some(frame) = self.client_frames.read(&mut chunk.input, HEADER_BYTES, extent)? {
            let Header { frame_type, stream, .. } = Header::of(&frame);
            let has_data = frame_type == DATA && frame.length > 0;

            // In a streaming call, data that follows a reply is a further request.
            if (frame_type == HEADERS || has_data) && !self.unanswered.contains(stream) {
                self.unanswered.push(stream)?;
                self.latest_stream = stream;
                self.latest_values = Values::default();
                chunk.announce(unnamed_request(frame.length));
            }

            if has_data && stream == self.latest_stream {
                self.latest_values.add(&frame.body);
            }
            chunk.continue_request(self.latest_values.take_new());
        }
        Ok(())
    }

    pub fn server_sent(&mut self, chunk: &mut ServerChunk) -> Result<(), Opaque> {
        while let Some(frame) = self.server_frames.read(&mut chunk.input, HEADER_BYTES, extent)? {
            let Header { frame_type, flags, stream } = Header::of(&frame);
            if matches!(frame_type, DATA | RST_STREAM) || (frame_type == HEADERS && flags & END_STREAM != 0) {
                self.unanswered.answer(stream, chunk);
            } else {
                chunk.pass(false);
            }
        }
        Ok(())
    }
}

impl Header {
    fn of(frame: &Frame) -> Self {
        let stream = Fields(&frame.header[5..]).big_endian(4).unwrap_or_default();
        Self { frame_type: frame.header[3], flags: frame.header[4], stream }
    }
}

fn extent(header: &[u8]) -> Result<Extent, Opaque> {
    Ok(Extent { length: Fields(header).big_endian(3).ok_or(Opaque)?, kept: KEPT_BYTES })
}
