//! The message properties that the broker acts on: extra routing keys (CC and BCC), TTL, priority, the reply address,
//! and headers used for routing.
//!
//! Most messages set none of these, and their properties are not parsed again.

use amq_protocol::{
    protocol::BasicProperties,
    types::{AMQPValue, FieldTable},
};
use bytes::Bytes;

use super::{
    arguments, codec,
    consume::REPLY_TO,
    content::Content,
    delay,
    error::{AmqpError, ReplyCode},
    x_death::{REPUBLISHED, X_DEATH_HEADER, without_header},
};
use crate::routing::{Arguments, TIME_MAX};

/// The property flags of headers, priority, reply-to and expiration (AMQP 0-9-1, 4.2.6.1).
const RELEVANT_FLAGS: u16 = 1 << 13 | 1 << 11 | 1 << 9 | 1 << 8;

/// The header with extra routing keys that are hidden from consumers.
pub(super) const BCC_HEADER: &str = "BCC";

/// The headers that carry extra routing keys.
const ROUTING_KEY_HEADERS: [&str; 2] = ["CC", BCC_HEADER];

#[derive(Debug, Default)]
pub(super) struct Addressing {
    /// The encoded properties as published, if they include headers. The parsed form could take a hundred times as much
    /// memory.
    with_headers: Option<Bytes>,
    /// The reply address is `amq.rabbitmq.reply-to`.
    wants_direct_reply: bool,
    /// Extra routing keys from the CC and BCC headers.
    pub(super) copies: Vec<String>,
    /// The message's TTL, in milliseconds.
    pub(super) ttl: Option<u64>,
    pub(super) priority: u8,
    /// How long a delayed exchange should hold the message, in milliseconds.
    pub(super) delay: Option<u64>,
    /// The publisher sent an `x-death` header.
    pub(super) is_republished: bool,
}

impl Addressing {
    /// Parses a message's properties and removes the BCC header from them.
    ///
    /// # Errors
    /// 406 if CC or BCC is not a list of strings, or if the expiration is not a number of milliseconds.
    pub(super) fn extract(content: &mut Content) -> Result<Self, AmqpError> {
        let flags = content.properties.first_chunk().map_or(0, |flags| u16::from_be_bytes(*flags));
        if flags & RELEVANT_FLAGS == 0 {
            return Ok(Self::default());
        }
        let properties = codec::decode_properties(&content.properties)?;
        let ttl = properties.expiration().as_ref().map(|text| parse_expiration(text.as_str())).transpose()?;
        let priority = properties.priority().unwrap_or(0);
        let wants_direct_reply = properties.reply_to().as_ref().is_some_and(|name| name.as_str() == REPLY_TO);
        let Some(headers) = properties.headers() else {
            return Ok(Self { wants_direct_reply, ttl, priority, ..Self::default() });
        };
        let copies = copies(headers)?;
        let delay = delay::requested_delay(&properties);
        let with_headers = Some(content.properties.clone());
        if headers.contains_key(BCC_HEADER) {
            let visible = without_header(headers, BCC_HEADER);
            content.properties = codec::encode_properties(&properties.clone().with_headers(visible));
        }
        Ok(Self {
            with_headers,
            wants_direct_reply,
            copies,
            ttl,
            priority,
            delay,
            is_republished: headers.contains_key(X_DEATH_HEADER),
        })
    }

    fn parsed(&self) -> Option<BasicProperties> {
        codec::decode_properties(self.with_headers.as_ref()?).ok()
    }

    pub(super) fn headers(&self) -> Arguments {
        self.parsed().as_ref().map(arguments::headers).unwrap_or_default()
    }

    /// Returns `visible` with the original BCC header restored, for queues that route the message again later.
    pub(super) fn restore_bcc(&self, visible: &Bytes) -> Bytes {
        let published = self.parsed();
        let headers = published.as_ref().and_then(|properties| properties.headers().as_ref());
        let bcc = headers.and_then(|headers| headers.inner().get(BCC_HEADER));
        let Some(bcc) = bcc else { return visible.clone() };
        let Ok(properties) = codec::decode_properties(visible) else { return visible.clone() };
        let mut headers = properties.headers().clone().unwrap_or_default();
        headers.insert(BCC_HEADER.into(), bcc.clone());
        codec::encode_properties(&properties.with_headers(headers))
    }

    /// Replaces the reply address `amq.rabbitmq.reply-to` with the name of the channel's reply queue.
    ///
    /// # Errors
    /// 406 if the channel has no reply queue.
    pub(super) fn rewrite_reply_to(&self, content: &mut Content, queue: Option<&str>) -> Result<(), AmqpError> {
        if !self.wants_direct_reply {
            return Ok(());
        }
        let Some(queue) = queue else {
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, "fast reply consumer does not exist"));
        };
        // Start from the current properties, so that the BCC header stays removed.
        let visible = codec::decode_properties(&content.properties)?;
        content.properties = codec::encode_properties(&visible.with_reply_to(queue.into()));
        Ok(())
    }
}

/// Returns stored properties without the headers that are hidden from consumers.
pub(crate) fn without_hidden_headers(stored: Bytes) -> Bytes {
    // Search for the length-prefixed header names first. Most messages have neither header and need no parsing.
    let may_have_hidden_header = stored.windows(4).any(|bytes| bytes == b"\x03BCC" || bytes == b"\x14x-w");
    if may_have_hidden_header
        && let Ok(properties) = codec::decode_properties(&stored)
        && let Some(headers) = properties.headers()
        && (headers.contains_key(BCC_HEADER) || headers.contains_key(REPUBLISHED))
    {
        let visible = without_header(&without_header(headers, BCC_HEADER), REPUBLISHED);
        return codec::encode_properties(&properties.with_headers(visible));
    }
    stored
}

/// Parses the `expiration` property into milliseconds.
///
/// # Errors
/// 406 if the value is not a number or exceeds ten years.
pub(super) fn parse_expiration(expiration: &str) -> Result<u64, AmqpError> {
    let problem = match expiration.parse::<u64>() {
        Ok(time) if time <= TIME_MAX.unsigned_abs() => return Ok(time),
        Ok(time) => format!("{{value_too_large,{time}}}"),
        Err(_) => "not a number of milliseconds".to_owned(),
    };
    Err(AmqpError::new(ReplyCode::PreconditionFailed, format!("invalid expiration '{expiration}': {problem}")))
}

/// Returns the extra routing keys in the CC and BCC headers.
///
/// # Errors
/// 406 if either header is not a list of strings.
pub(super) fn copies(headers: &FieldTable) -> Result<Vec<String>, AmqpError> {
    let mut copies = Vec::new();
    for name in ROUTING_KEY_HEADERS {
        copies.extend(
            headers.inner().get(name).map(|value| parse_routing_keys(name, value)).transpose()?.into_iter().flatten(),
        );
    }
    Ok(copies)
}

fn parse_routing_keys(header: &str, value: &AMQPValue) -> Result<Vec<String>, AmqpError> {
    let name = |value: &AMQPValue| match value {
        AMQPValue::LongString(name) => std::str::from_utf8(name.as_bytes()).ok().map(str::to_owned),
        _ => None,
    };
    let names = match value {
        AMQPValue::FieldArray(names) => names.as_slice().iter().map(name).collect(),
        _ => None,
    };
    names.ok_or_else(|| {
        let text = format!("invalid message: header '{header}' is not a list of routing keys");
        AmqpError::new(ReplyCode::PreconditionFailed, text)
    })
}

#[cfg(test)]
mod tests {
    use amq_protocol::types::FieldArray;

    use super::*;

    fn content(headers: &[(&str, AMQPValue)]) -> Content {
        let mut table = FieldTable::default();
        for (name, value) in headers {
            table.insert((*name).into(), value.clone());
        }
        let properties = codec::encode_properties(&BasicProperties::default().with_headers(table));
        Content { properties, user_id: None, body: Bytes::new(), charge: None }
    }

    fn list(names: &[&str]) -> AMQPValue {
        let mut list = FieldArray::default();
        names.iter().for_each(|name| list.push(AMQPValue::LongString((*name).into())));
        AMQPValue::FieldArray(list)
    }

    #[test]
    fn cc_and_bcc_add_routing_keys_and_bcc_is_hidden() {
        let mut message = content(&[("CC", list(&["a", "b"])), ("BCC", list(&["c"])), ("n", AMQPValue::LongInt(1))]);
        assert_eq!(Addressing::extract(&mut message).expect("well formed").copies, ["a", "b", "c"]);
        let visible = codec::decode_properties(&message.properties).expect("well formed");
        let names: Vec<&str> =
            visible.headers().as_ref().expect("some").inner().keys().map(|key| key.as_str()).collect();
        assert_eq!(names, ["CC", "n"]);
        assert!(Addressing::extract(&mut content(&[("CC", AMQPValue::LongString("a".into()))])).is_err());
    }
}
