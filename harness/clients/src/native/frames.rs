//! Frame encoding and decoding for the native client.
//!
//! Methods use Warren's codec, which is faster for frequent methods and is tested against `amq-protocol`.

use amq_protocol::{
    frame::{AMQPContentHeader, AMQPFrame, WriteContext, gen_frame, parse_frame},
    protocol::{AMQPClass, BasicProperties},
};
use warren_protocol::codec;

use crate::link_error::LinkError;

/// The size of a frame header: type, channel and length.
const HEADER_BYTES: usize = 7;
/// The size of the frame header plus the frame-end octet.
const OVERHEAD_BYTES: usize = HEADER_BYTES + 1;
/// The maximum frame size that the client negotiates. Larger bodies are split across frames.
pub const FRAME_BYTES_MAX: u32 = 131_072;
const FRAME_METHOD: u8 = 1;
const FRAME_BODY: u8 = 3;
const FRAME_END: u8 = 0xCE;

/// Appends `frame` to `bytes`.
pub fn encode(frame: &AMQPFrame, bytes: &mut Vec<u8>) {
    if let AMQPFrame::Method(channel, method) = frame {
        return codec::put_method(bytes, *channel, method);
    }
    let context = WriteContext::from(std::mem::take(bytes));
    let (written, _) = gen_frame(frame)(context).expect("a Vec takes any frame").into_inner();
    *bytes = written;
}

/// Appends a method with its content: header and as many body frames as it takes.
pub fn encode_content(channel: u16, method: AMQPClass, properties: BasicProperties, body: &[u8], bytes: &mut Vec<u8>) {
    encode(&AMQPFrame::Method(channel, method), bytes);
    let header = AMQPContentHeader { class_id: 60, body_size: body.len() as u64, properties };
    encode(&AMQPFrame::Header(channel, header), bytes);
    for part in body.chunks(FRAME_BYTES_MAX as usize - OVERHEAD_BYTES) {
        bytes.push(FRAME_BODY);
        bytes.extend_from_slice(&channel.to_be_bytes());
        bytes.extend_from_slice(&u32::try_from(part.len()).expect("bounded by frame-max").to_be_bytes());
        bytes.extend_from_slice(part);
        bytes.push(FRAME_END);
    }
}

/// Splits a byte stream into frames.
#[derive(Default)]
pub struct FrameReader {
    bytes: Vec<u8>,
    /// The number of leading bytes that have already been parsed.
    consumed: usize,
}

impl FrameReader {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the buffer to read socket data into.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        self.bytes.drain(..self.consumed);
        self.consumed = 0;
        self.bytes.reserve(64 * 1024);
        &mut self.bytes
    }

    /// Returns the next complete frame, if there is one.
    ///
    /// # Errors
    /// Fails if the broker sent a malformed frame.
    pub fn take(&mut self) -> Result<Option<AMQPFrame>, LinkError> {
        let bytes = &self.bytes[self.consumed..];
        if bytes.first() == Some(&b'A') {
            return Err(LinkError::ProtocolRefused);
        }
        let Some(head) = bytes.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes([head[3], head[4], head[5], head[6]]) as usize;
        let Some(whole) = bytes.get(..length + OVERHEAD_BYTES) else { return Ok(None) };
        self.consumed += whole.len();
        if let [payload @ .., FRAME_END] = &whole[HEADER_BYTES..] {
            let channel = u16::from_be_bytes([head[1], head[2]]);
            if head[0] == FRAME_BODY {
                return Ok(Some(AMQPFrame::Body(channel, payload.to_vec())));
            }
            if head[0] == FRAME_METHOD
                && let Ok(method) = codec::decode_method(payload)
            {
                return Ok(Some(AMQPFrame::Method(channel, method)));
            }
        }
        match parse_frame(whole) {
            Ok((_, frame)) => Ok(Some(frame)),
            Err(error) => Err(LinkError::MalformedFrame { detail: error.to_string() }),
        }
    }
}
