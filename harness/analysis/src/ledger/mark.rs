//! Marks each message with an id in the `x-ferret-id` header. The proxy adds the header to a publish and removes it
//! from a delivery, so the application never sees it.
//!
//! The content properties are edited in their wire encoding: flags, content type, content encoding, headers, and then
//! the rest, which is copied. The application's properties therefore arrive byte for byte.

/// The start of the encoded header: the length of its name, the name, and the type tag for a long string.
const HEADER_PREFIX: &[u8] = b"\x0bx-ferret-idS";
const HEADERS_FLAG: u16 = 1 << 13;

/// Returns the properties with the id header added, or `None` if they do not parse.
pub fn put(properties: &[u8], id: u64) -> Option<Vec<u8>> {
    let flags = u16::from_be_bytes(*properties.first_chunk()?);
    let headers = headers_offset(properties, flags)?;
    let had_none = flags & HEADERS_FLAG == 0;
    let entry = encode_header(id, had_none);
    let mut marked = (flags | HEADERS_FLAG).to_be_bytes().to_vec();
    marked.extend_from_slice(&properties[2..headers]);
    let (length, rest) = if had_none {
        (0, &properties[headers..])
    } else {
        let (length, rest) = properties[headers..].split_first_chunk::<4>()?;
        (u32::from_be_bytes(*length), rest)
    };
    marked.extend_from_slice(&(length + u32::try_from(entry.len()).ok()?).to_be_bytes());
    marked.extend_from_slice(&entry);
    marked.extend_from_slice(rest);
    Some(marked)
}

/// Returns the id, and the properties without the id header. Returns `None` if there is no such header.
pub fn take(properties: &[u8]) -> Option<(u64, Vec<u8>)> {
    let flags = u16::from_be_bytes(*properties.first_chunk()?);
    if flags & HEADERS_FLAG == 0 {
        return None;
    }
    let headers = headers_offset(properties, flags)?;
    let (length, rest) = properties[headers..].split_first_chunk::<4>()?;
    let length = u32::from_be_bytes(*length);
    let table = rest.get(..length as usize)?;
    // Search for the header, because brokers may reorder headers and add others.
    let at = table.windows(HEADER_PREFIX.len()).position(|bytes| bytes == HEADER_PREFIX)?;
    let (size, value) = table[at + HEADER_PREFIX.len()..].split_first_chunk::<4>()?;
    let value = value.get(..u32::from_be_bytes(*size) as usize)?;
    let text = std::str::from_utf8(value).ok()?;
    let (had_none, number) = text.strip_prefix('-').map_or((false, text), |number| (true, number));
    let id = number.parse().ok()?;
    let end = at + HEADER_PREFIX.len() + 4 + value.len();
    let left = [&table[..at], &table[end..]].concat();
    let rest = &rest[length as usize..];
    let mut bare = Vec::with_capacity(properties.len());
    if had_none && left.is_empty() {
        bare.extend_from_slice(&(flags & !HEADERS_FLAG).to_be_bytes());
        bare.extend_from_slice(&properties[2..headers]);
    } else {
        bare.extend_from_slice(&properties[..headers]);
        bare.extend_from_slice(&u32::try_from(left.len()).ok()?.to_be_bytes());
        bare.extend_from_slice(&left);
    }
    bare.extend_from_slice(rest);
    Some((id, bare))
}

/// Encodes the id header. A leading `-` in the value records that the message had no header table.
fn encode_header(id: u64, had_none: bool) -> Vec<u8> {
    let value = format!("{}{id}", if had_none { "-" } else { "" });
    let size = (value.len() as u32).to_be_bytes();
    [HEADER_PREFIX, &size, value.as_bytes()].concat()
}

/// Returns the offset at which the header table is or would be: after the content type and content encoding.
fn headers_offset(properties: &[u8], flags: u16) -> Option<usize> {
    let mut at = 2;
    for flag in [1 << 15, 1 << 14] {
        if flags & flag != 0 {
            at += 1 + usize::from(*properties.get(at)?);
        }
    }
    (at <= properties.len()).then_some(at)
}

#[cfg(test)]
mod tests {
    use amq_protocol::{
        protocol::BasicProperties,
        types::{AMQPValue, FieldTable},
    };
    use proptest::prelude::*;
    use warren_protocol::codec::{decode_properties, encode_properties};

    use super::*;

    fn properties() -> impl Strategy<Value = BasicProperties> {
        let headers = proptest::option::of(proptest::collection::btree_map("[a-z-]{1,12}", any::<i32>(), 0..4));
        let text = || proptest::option::of("[a-z/]{0,20}");
        (text(), text(), headers, any::<bool>()).prop_map(|(kind, encoding, headers, persistent)| {
            let mut properties = BasicProperties::default();
            if let Some(kind) = kind {
                properties = properties.with_content_type(kind.into());
            }
            if let Some(encoding) = encoding {
                properties = properties.with_content_encoding(encoding.into());
            }
            if let Some(headers) = headers {
                let mut table = FieldTable::default();
                for (name, value) in headers {
                    table.insert(name.into(), AMQPValue::LongInt(value));
                }
                properties = properties.with_headers(table);
            }
            if persistent { properties.with_delivery_mode(2) } else { properties }
        })
    }

    proptest! {
        #[test]
        fn removing_the_mark_restores_the_properties(properties in properties(), id: u64) {
            let plain = encode_properties(&properties);
            prop_assert_eq!(take(&plain), None);
            let marked = put(&plain, id).expect("valid properties can be marked");
            let parsed = decode_properties(&marked).expect("a broker can read them");
            prop_assert!(parsed.headers().as_ref().is_some_and(|headers| headers.contains_key("x-ferret-id")));
            // A broker that decodes the headers may encode them in another order.
            for passed in [marked, encode_properties(&parsed).to_vec()] {
                let (found, bare) = take(&passed).expect("the mark is present");
                prop_assert_eq!((found, decode_properties(&bare)), (id, decode_properties(&plain)));
            }
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>, id: u64) {
            let _ = (put(&bytes, id), take(&bytes));
        }
    }
}
