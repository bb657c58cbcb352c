//! Encodes and decodes an AMQP 0-9-1 [`Frame`].

pub(super) use warren_protocol::codec::encode_value;
pub(crate) use warren_protocol::codec::{
    BASIC_CLASS, ContentHeader, EARLIER_HEADER, FRAME_OVERHEAD, FrameError, put_heartbeat,
};
pub use warren_protocol::codec::{
    Frame, PROTOCOL_HEADER, decode, decode_method, decode_properties, encode_properties, put_content, put_method,
};
