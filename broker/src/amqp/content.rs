//! Reassembles a message from `basic.publish`, a content header and body frames (AMQP 0-9-1, 2.3.5).

use amq_protocol::{
    protocol::{
        AMQPClass,
        basic::{self, Publish},
        exchange, queue,
    },
    types::{AMQPValue, FieldTable, ShortString},
};
use bytes::Bytes;

use super::{
    codec::{BASIC_CLASS, ContentHeader},
    error::{AmqpError, ReplyCode},
};
use crate::budget::Charge;

/// An upper bound on the bytes of names in a method: three short strings.
const NAMES_BYTES: usize = 3 * 256;

/// The minimum memory of a non-empty parsed table: one B-tree node.
const TABLE_BYTES: usize = 11 * ENTRY_BYTES;
const ENTRY_BYTES: usize = size_of::<ShortString>() + size_of::<AMQPValue>();

/// One complete request on a channel.
#[derive(Debug, PartialEq)]
pub(super) enum Request {
    /// A method, and its charge against a memory limit.
    Method(AMQPClass, Option<Charge>),
    Publish(Publish, Content),
    /// A publish whose body of `size` bytes exceeds the maximum message size. Its frames are discarded.
    TooLarge {
        size: u64,
    },
    /// The connection is ending. This is the channel's last request.
    ConnectionEnds,
}

/// A message's properties, in wire encoding, and its body.
#[derive(Debug, PartialEq)]
pub(super) struct Content {
    pub(super) properties: Bytes,
    pub(super) user_id: Option<String>,
    pub(super) body: Bytes,
    /// Counts the message against a memory limit until it is submitted or dropped.
    pub(super) charge: Option<Charge>,
}

impl Content {
    pub(super) fn bytes(&self) -> usize {
        self.properties.len() + self.body.len()
    }
}

impl Request {
    /// Estimates the request's memory use, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        use basic::AMQPMethod::{Ack, Nack, Reject};
        size_of::<Self>()
            + match self {
                Self::Publish(publish, content) => {
                    let names = publish.exchange.as_str().len() + publish.routing_key.as_str().len();
                    names + content.bytes()
                }
                Self::Method(AMQPClass::Basic(Ack(_) | Nack(_) | Reject(_)), _) => 0,
                Self::Method(method, _) => NAMES_BYTES + arguments_of(method).map_or(0, table_bytes),
                Self::TooLarge { .. } | Self::ConnectionEnds => 0,
            }
    }
}

fn arguments_of(method: &AMQPClass) -> Option<&FieldTable> {
    match method {
        AMQPClass::Basic(basic::AMQPMethod::Consume(basic::Consume { arguments, .. }))
        | AMQPClass::Exchange(
            exchange::AMQPMethod::Declare(exchange::Declare { arguments, .. })
            | exchange::AMQPMethod::Bind(exchange::Bind { arguments, .. })
            | exchange::AMQPMethod::Unbind(exchange::Unbind { arguments, .. }),
        )
        | AMQPClass::Queue(
            queue::AMQPMethod::Declare(queue::Declare { arguments, .. })
            | queue::AMQPMethod::Bind(queue::Bind { arguments, .. })
            | queue::AMQPMethod::Unbind(queue::Unbind { arguments, .. }),
        ) => Some(arguments),
        _ => None,
    }
}

/// Estimates the memory of a parsed table, which can be a hundred times its size on the wire.
fn table_bytes(table: &FieldTable) -> usize {
    let entries = table.inner().iter().map(|(key, value)| ENTRY_BYTES + key.as_str().len() + value_bytes(value));
    if table.inner().is_empty() { 0 } else { TABLE_BYTES + entries.sum::<usize>() }
}

fn value_bytes(value: &AMQPValue) -> usize {
    size_of::<AMQPValue>()
        + match value {
            AMQPValue::FieldTable(table) => table_bytes(table),
            AMQPValue::FieldArray(array) => array.as_slice().iter().map(value_bytes).sum(),
            AMQPValue::LongString(text) => text.as_bytes().len(),
            AMQPValue::ByteArray(bytes) => bytes.as_slice().len(),
            _ => 0,
        }
}

/// The state of message reassembly on one channel.
#[derive(Debug, Default)]
pub(super) enum Assembly {
    #[default]
    Idle,
    Header(Publish),
    Body {
        publish: Publish,
        header: ContentHeader,
        body: Vec<u8>,
    },
    Discarding {
        remaining: u64,
    },
}

impl Assembly {
    /// Returns the number of bytes received for the incomplete message.
    pub(super) fn received(&self) -> usize {
        match self {
            Self::Body { header, body, .. } => header.properties.len() + body.len(),
            Self::Idle | Self::Header(_) | Self::Discarding { .. } => 0,
        }
    }

    /// Accepts a method frame. Returns a request, except for `basic.publish`, which awaits its content.
    ///
    /// # Errors
    /// 505 if a message is incomplete.
    pub(super) fn method(&mut self, method: AMQPClass) -> Result<Option<Request>, AmqpError> {
        if !matches!(self, Self::Idle) {
            return Err(unexpected("a method frame", "the rest of a message"));
        }
        if let AMQPClass::Basic(basic::AMQPMethod::Publish(publish)) = method {
            *self = Self::Header(publish);
            return Ok(None);
        }
        Ok(Some(Request::Method(method, None)))
    }

    /// Accepts a content header. `size_max` is the maximum body size in bytes.
    ///
    /// # Errors
    /// 505 if the previous frame was not `basic.publish`, or if the class is not `basic`.
    pub(super) fn header(&mut self, mut header: ContentHeader, size_max: u64) -> Result<Option<Request>, AmqpError> {
        let publish = match std::mem::take(self) {
            Self::Header(publish) => publish,
            Self::Idle => return Err(unexpected("a content header", "a method frame")),
            Self::Body { .. } | Self::Discarding { .. } => return Err(unexpected("a content header", "a body frame")),
        };
        if header.class != BASIC_CLASS {
            return Err(unexpected(&format!("a content header of class {}", header.class), "one of class 60"));
        }
        if header.body_size > size_max {
            *self = Self::Discarding { remaining: header.body_size };
            return Ok(Some(Request::TooLarge { size: header.body_size }));
        }
        // Copy the properties, so that the message does not keep a whole read buffer alive.
        header.properties = Bytes::copy_from_slice(&header.properties);
        Ok(self.complete_or_wait(publish, header, Vec::new()))
    }

    /// Accepts a body frame. Returns the publish once its body is complete.
    ///
    /// # Errors
    /// 505 if no body is expected, or if the body exceeds the size in its header.
    pub(super) fn body(&mut self, part: &[u8]) -> Result<Option<Request>, AmqpError> {
        let size = part.len() as u64;
        match std::mem::take(self) {
            Self::Body { publish, header, mut body } => {
                if body.len() as u64 + size > header.body_size {
                    return Err(unexpected("more body than announced", "a method frame"));
                }
                // Grow the buffer only as bytes arrive, and never beyond the announced size.
                let needed = body.len() + part.len();
                if needed > body.capacity() {
                    body.reserve_exact(needed.max(2 * body.len()).min(header.body_size as usize) - body.len());
                }
                body.extend_from_slice(part);
                Ok(self.complete_or_wait(publish, header, body))
            }
            Self::Discarding { remaining } if size < remaining => {
                *self = Self::Discarding { remaining: remaining - size };
                Ok(None)
            }
            Self::Discarding { remaining } if size == remaining => Ok(None),
            Self::Discarding { .. } => Err(unexpected("more body than announced", "a method frame")),
            Self::Idle => Err(unexpected("a body frame", "a method frame")),
            Self::Header(_) => Err(unexpected("a body frame", "a content header")),
        }
    }

    fn complete_or_wait(&mut self, publish: Publish, header: ContentHeader, body: Vec<u8>) -> Option<Request> {
        if (body.len() as u64) < header.body_size {
            *self = Self::Body { publish, header, body };
            return None;
        }
        let ContentHeader { properties, user_id, .. } = header;
        Some(Request::Publish(publish, Content { properties, user_id, body: body.into(), charge: None }))
    }
}

fn unexpected(got: &str, expected: &str) -> AmqpError {
    AmqpError::new(ReplyCode::UnexpectedFrame, format!("expected {expected}, got {got} instead"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn publish() -> AMQPClass {
        AMQPClass::Basic(basic::AMQPMethod::Publish(Publish::default()))
    }

    fn header(body_size: u64) -> ContentHeader {
        ContentHeader { class: BASIC_CLASS, body_size, properties: Bytes::from_static(&[0, 0]), user_id: None }
    }

    #[test]
    fn a_message_is_complete_with_the_last_byte_of_its_body() {
        let mut assembly = Assembly::default();
        assert_eq!(assembly.method(publish()), Ok(None));
        assert_eq!(assembly.header(header(5), 10), Ok(None));
        assert_eq!(assembly.body(b"abc"), Ok(None));
        let Ok(Some(Request::Publish(_, content))) = assembly.body(b"de") else { panic!() };
        assert_eq!(content.body.as_ref(), b"abcde");
        assert_eq!(assembly.method(publish()), Ok(None));
        assert!(matches!(assembly.header(header(0), 10), Ok(Some(Request::Publish(..)))), "an empty body has no frame");
    }

    #[test]
    fn frames_out_of_sequence_are_refused() {
        let code = |result: Result<_, AmqpError>| result.unwrap_err().code;
        assert_eq!(code(Assembly::default().body(b"x")), ReplyCode::UnexpectedFrame);
        assert_eq!(code(Assembly::default().header(header(1), 10)), ReplyCode::UnexpectedFrame);
        let mut assembly = Assembly::Header(Publish::default());
        assert_eq!(code(assembly.method(publish())), ReplyCode::UnexpectedFrame);
        assert_eq!(code(assembly.body(b"x")), ReplyCode::UnexpectedFrame);
        let mut assembly = Assembly::Header(Publish::default());
        assert_eq!(assembly.header(header(2), 10), Ok(None));
        assert_eq!(code(assembly.body(b"abc")), ReplyCode::UnexpectedFrame);
    }

    #[test]
    fn a_body_beyond_the_limit_is_reported_at_once_and_discarded() {
        let mut assembly = Assembly::Header(Publish::default());
        assert_eq!(assembly.header(header(11), 10), Ok(Some(Request::TooLarge { size: 11 })));
        assert_eq!(assembly.body(&[0; 6]), Ok(None));
        assert_eq!(assembly.body(&[0; 5]), Ok(None));
        assert_eq!(assembly.method(publish()), Ok(None));
    }
}
