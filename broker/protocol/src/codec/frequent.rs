//! A fast path for the three per-message methods: `basic.publish`, `basic.deliver` and `basic.ack`.
//!
//! `amq-protocol` allocates the name of every flag that it reads or writes, so these are handled here. The bytes are
//! identical to its encoding. Any other or irregular input falls back to `amq-protocol`.

use amq_protocol::{
    protocol::{
        AMQPClass,
        basic::{AMQPMethod, Ack, Deliver, Publish},
    },
    types::ShortString,
};
use bytes::Buf;

/// The class id and method id, in wire encoding.
const PUBLISH: [u8; 4] = [0, 60, 0, 40];
const DELIVER: [u8; 4] = [0, 60, 0, 60];
const ACK: [u8; 4] = [0, 60, 0, 80];

/// A `basic.publish`, `basic.deliver` or `basic.ack` that borrows its strings from the frame.
#[derive(Debug, PartialEq, Eq)]
pub enum FrequentMethod<'a> {
    Publish { exchange: &'a str, key: &'a str, mandatory: bool, immediate: bool },
    Deliver { consumer: &'a str, tag: u64, redelivered: bool, exchange: &'a str, key: &'a str },
    Ack { tag: u64, multiple: bool },
}

impl<'a> FrequentMethod<'a> {
    /// Parses a method frame's payload. Returns `None` for other methods and for malformed input.
    #[inline]
    pub fn parse(payload: &'a [u8]) -> Option<Self> {
        let (&id, mut fields) = payload.split_first_chunk()?;
        let rest = &mut fields;
        let method = match id {
            PUBLISH => {
                let _reserved = rest.try_get_u16().ok()?;
                let exchange = read_string(rest)?;
                let key = read_string(rest)?;
                let flags = rest.try_get_u8().ok()?;
                Self::Publish { exchange, key, mandatory: flags & 1 != 0, immediate: flags & 2 != 0 }
            }
            DELIVER => Self::Deliver {
                consumer: read_string(rest)?,
                tag: rest.try_get_u64().ok()?,
                redelivered: rest.try_get_u8().ok()? & 1 != 0,
                exchange: read_string(rest)?,
                key: read_string(rest)?,
            },
            ACK => Self::Ack { tag: rest.try_get_u64().ok()?, multiple: rest.try_get_u8().ok()? & 1 != 0 },
            _ => return None,
        };
        rest.is_empty().then_some(method)
    }
}

/// Decodes `payload` if it is a [`FrequentMethod`].
pub(super) fn read(payload: &[u8]) -> Option<AMQPClass> {
    Some(AMQPClass::Basic(match FrequentMethod::parse(payload)? {
        FrequentMethod::Publish { exchange, key, mandatory, immediate } => {
            AMQPMethod::Publish(Publish { exchange: exchange.into(), routing_key: key.into(), mandatory, immediate })
        }
        FrequentMethod::Deliver { consumer, tag, redelivered, exchange, key } => AMQPMethod::Deliver(Deliver {
            consumer_tag: consumer.into(),
            delivery_tag: tag,
            redelivered,
            exchange: exchange.into(),
            routing_key: key.into(),
        }),
        FrequentMethod::Ack { tag, multiple } => AMQPMethod::Ack(Ack { delivery_tag: tag, multiple }),
    }))
}

#[inline]
fn read_string<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = rest.try_get_u8().ok()?;
    str::from_utf8(rest.split_off(..usize::from(length))?).ok()
}

/// Appends `method` if it is `basic.publish`, `basic.deliver` or `basic.ack`. Returns false for other methods.
#[inline]
pub(super) fn write(out: &mut Vec<u8>, method: &AMQPClass) -> bool {
    match method {
        AMQPClass::Basic(AMQPMethod::Publish(Publish { exchange, routing_key, mandatory, immediate })) => {
            out.extend_from_slice(&PUBLISH);
            out.extend_from_slice(&[0, 0]);
            write_string(out, exchange);
            write_string(out, routing_key);
            out.push(u8::from(*mandatory) | u8::from(*immediate) << 1);
        }
        AMQPClass::Basic(AMQPMethod::Deliver(Deliver {
            consumer_tag,
            delivery_tag,
            redelivered,
            exchange,
            routing_key,
        })) => {
            out.extend_from_slice(&DELIVER);
            write_string(out, consumer_tag);
            out.extend_from_slice(&delivery_tag.to_be_bytes());
            out.push(u8::from(*redelivered));
            write_string(out, exchange);
            write_string(out, routing_key);
        }
        AMQPClass::Basic(AMQPMethod::Ack(Ack { delivery_tag, multiple })) => {
            out.extend_from_slice(&ACK);
            out.extend_from_slice(&delivery_tag.to_be_bytes());
            out.push(u8::from(*multiple));
        }
        _ => return false,
    }
    true
}

#[inline]
fn write_string(out: &mut Vec<u8>, text: &ShortString) {
    out.push(u8::try_from(text.as_str().len()).expect("a short string has 255 bytes at most"));
    out.extend_from_slice(text.as_str().as_bytes());
}

#[cfg(test)]
mod tests {
    use amq_protocol::{
        frame::WriteContext,
        protocol::{gen_class, parse_class},
    };
    use proptest::{prelude::*, sample::Index};

    use super::*;
    use crate::codec::generated_bytes;

    fn method() -> impl Strategy<Value = AMQPClass> {
        let text = || prop_oneof!["(?s).{0,20}", "[a\0]{254,255}"].prop_map(ShortString::from);
        (0..3, [text(), text(), text()], any::<(u64, bool, bool)>()).prop_map(
            |(kind, [consumer_tag, exchange, routing_key], (delivery_tag, flag, immediate))| {
                AMQPClass::Basic(match kind {
                    0 => AMQPMethod::Publish(Publish { exchange, routing_key, mandatory: flag, immediate }),
                    1 => AMQPMethod::Deliver(Deliver {
                        consumer_tag,
                        delivery_tag,
                        redelivered: flag,
                        exchange,
                        routing_key,
                    }),
                    _ => AMQPMethod::Ack(Ack { delivery_tag, multiple: flag }),
                })
            },
        )
    }

    fn encode_with_library(method: &AMQPClass) -> Vec<u8> {
        generated_bytes(gen_class(method)(WriteContext::from(Vec::new())))
    }

    proptest! {
        #[test]
        fn arbitrary_fields_are_read_as_the_library_reads_them(id in 0..3usize, fields: Vec<u8>) {
            let bytes = [&[PUBLISH, DELIVER, ACK][id][..], &fields].concat();
            let theirs = parse_class(&bytes[..]).ok().filter(|(rest, _)| rest.is_empty()).map(|(_, method)| method);
            prop_assert_eq!(read(&bytes), theirs);
        }

        #[test]
        fn encoding_matches_the_library(method in method()) {
            let mut bytes = Vec::new();
            prop_assert!(write(&mut bytes, &method));
            prop_assert_eq!(&bytes, &encode_with_library(&method));
            prop_assert_eq!(read(&bytes), Some(method));
        }

        #[test]
        fn damaged_bytes_are_read_as_the_library_reads_them(
            method in method(),
            (at, byte, damage) in (any::<Index>(), any::<u8>(), 0..3),
        ) {
            let mut bytes = encode_with_library(&method);
            let at = 4 + at.index(bytes.len() - 4);
            match damage {
                0 => bytes[at] = byte,
                1 => bytes.insert(at, byte),
                _ => bytes.truncate(at),
            }
            let theirs = parse_class(&bytes[..]).ok().filter(|(rest, _)| rest.is_empty()).map(|(_, method)| method);
            prop_assert_eq!(read(&bytes), theirs);
        }
    }
}
