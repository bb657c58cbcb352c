//! Zero-copy parsing of `basic.publish`, `basic.deliver` and `basic.ack`. These methods accompany every message, and
//! the general parser would take most of the proxy's time.

/// A frequent AMQP method, with only the fields that the tracker needs.
#[derive(Debug, PartialEq, Eq)]
pub enum FrequentMethod<'a> {
    Publish { exchange: &'a str, key: &'a str },
    Deliver { consumer: &'a str, tag: u64, redelivered: bool },
    Ack { tag: u64, multiple: bool },
}

/// Parses a method frame's payload. Returns `None` for other methods and for malformed input.
pub fn read(payload: &[u8]) -> Option<FrequentMethod<'_>> {
    let (&[0, 60, 0, method], rest) = payload.split_first_chunk()? else { return None };
    match method {
        40 => {
            let (_ticket, rest) = rest.split_first_chunk::<2>()?;
            let (exchange, rest) = short_string(rest)?;
            let (key, rest) = short_string(rest)?;
            matches!(rest, [_flags]).then_some(FrequentMethod::Publish { exchange, key })
        }
        60 => {
            let (consumer, rest) = short_string(rest)?;
            let (tag, rest) = rest.split_first_chunk()?;
            let (flags, rest) = rest.split_first()?;
            let (_exchange, rest) = short_string(rest)?;
            let (_key, rest) = short_string(rest)?;
            let (tag, redelivered) = (u64::from_be_bytes(*tag), flags & 1 == 1);
            rest.is_empty().then_some(FrequentMethod::Deliver { consumer, tag, redelivered })
        }
        80 => {
            let (tag, rest) = rest.split_first_chunk()?;
            let [flags] = rest else { return None };
            Some(FrequentMethod::Ack { tag: u64::from_be_bytes(*tag), multiple: flags & 1 == 1 })
        }
        _ => None,
    }
}

/// Parses an AMQP short string, and returns it with the remaining bytes.
fn short_string(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (size, rest) = bytes.split_first()?;
    let (text, rest) = rest.split_at_checked(usize::from(*size))?;
    Some((std::str::from_utf8(text).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use amq_protocol::protocol::{AMQPClass, basic};
    use proptest::prelude::*;
    use warren::amqp::codec;

    use super::*;

    /// Returns the method's payload as the general codec encodes it.
    fn encode(method: basic::AMQPMethod) -> Vec<u8> {
        let mut frame = Vec::new();
        codec::put_method(&mut frame, 1, &AMQPClass::Basic(method));
        frame[7..frame.len() - 1].to_vec()
    }

    proptest! {
        #[test]
        fn fast_path_agrees_with_the_general_codec(
            exchange in "[a-zà-ÿ.]{0,20}", key in "[a-z.#]{0,20}", tag: u64, flag: bool
        ) {
            let (to, by) = (exchange.as_str(), key.as_str());
            let publish =
                basic::Publish { exchange: to.into(), routing_key: by.into(), mandatory: flag, immediate: false };
            let payload = encode(basic::AMQPMethod::Publish(publish));
            prop_assert_eq!(read(&payload), Some(FrequentMethod::Publish { exchange: to, key: by }));
            let deliver = basic::Deliver {
                consumer_tag: by.into(),
                delivery_tag: tag,
                redelivered: flag,
                exchange: to.into(),
                routing_key: by.into(),
            };
            let payload = encode(basic::AMQPMethod::Deliver(deliver));
            prop_assert_eq!(read(&payload), Some(FrequentMethod::Deliver { consumer: by, tag, redelivered: flag }));
            let payload = encode(basic::AMQPMethod::Ack(basic::Ack { delivery_tag: tag, multiple: flag }));
            prop_assert_eq!(read(&payload), Some(FrequentMethod::Ack { tag, multiple: flag }));
            let payload = encode(basic::AMQPMethod::Reject(basic::Reject { delivery_tag: tag, requeue: flag }));
            prop_assert_eq!(read(&payload), None);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(method in prop::sample::select(vec![40u8, 60, 80]), bytes: Vec<u8>) {
            let _ = read(&[&[0, 60, 0, method], &bytes[..]].concat());
        }
    }
}
