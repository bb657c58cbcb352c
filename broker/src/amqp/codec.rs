//! Encodes and decodes an AMQP 0-9-1 [`Frame`].

pub(super) use warren_codec::encode_value;
pub use warren_codec::{
    BASIC_CLASS, ContentHeader, EARLIER_HEADER, FRAME_OVERHEAD, Frame, FrameError, FrequentMethod, PROTOCOL_HEADER,
    decode, decode_method, decode_properties, encode_properties, put_content, put_heartbeat, put_method,
};
