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
    x_death::{DEATHS, REPUBLISHED, without},
};
use crate::routing::{Arguments, TIME_MAX};

/// The property flags of headers, priority, reply-to and expiration (AMQP 0-9-1, 4.2.6.1).
const OF_INTEREST: u16 = 1 << 13 | 1 << 11 | 1 << 9 | 1 << 8;

/// The header with extra routing keys that are hidden from consumers.
pub(super) const BLIND_COPIES: &str = "BCC";

/// The headers that carry extra routing keys.
const COPIES: [&str; 2] = ["CC", BLIND_COPIES];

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
    pub(super) fn take(content: &mut Content) -> Result<Self, AmqpError> {
        let flags = content.properties.first_chunk().map_or(0, |flags| u16::from_be_bytes(*flags));
        if flags & OF_INTEREST == 0 {
            return Ok(Self::default());
        }
        let properties = codec::decode_properties(&content.properties)?;
        let ttl = properties.expiration().as_ref().map(|text| milliseconds(text.as_str())).transpose()?;
        let priority = properties.priority().unwrap_or(0);
        let wants_direct_reply = properties.reply_to().as_ref().is_some_and(|name| name.as_str() == REPLY_TO);
        let Some(headers) = properties.headers() else {
            return Ok(Self { wants_direct_reply, ttl, priority, ..Self::default() });
        };
        let (copies, delay) = (copies(headers)?, delay::asked(&properties));
        let with_headers = Some(content.properties.clone());
        if headers.contains_key(BLIND_COPIES) {
            let open = without(headers, BLIND_COPIES);
            content.properties = codec::encode_properties(&properties.clone().with_headers(open));
        }
        Ok(Self {
            with_headers,
            wants_direct_reply,
            copies,
            ttl,
            priority,
            delay,
            is_republished: headers.contains_key(DEATHS),
        })
    }

    fn parsed(&self) -> Option<BasicProperties> {
        codec::decode_properties(self.with_headers.as_ref()?).ok()
    }

    pub(super) fn headers(&self) -> Arguments {
        self.parsed().as_ref().map(arguments::headers).unwrap_or_default()
    }

    /// Returns `visible` with the original BCC header restored, for queues that route the message again later.
    pub(super) fn with_blind_copies(&self, shown: &Bytes) -> Bytes {
        let published = self.parsed();
        let headers = published.as_ref().and_then(|properties| properties.headers().as_ref());
        let blind = headers.and_then(|headers| headers.inner().get(BLIND_COPIES));
        let (Some(blind), Ok(properties)) = (blind, codec::decode_properties(shown)) else { return shown.clone() };
        let mut headers = properties.headers().clone().unwrap_or_default();
        headers.insert(BLIND_COPIES.into(), blind.clone());
        codec::encode_properties(&properties.with_headers(headers))
    }

    /// Replaces the reply address `amq.rabbitmq.reply-to` with the name of the channel's reply queue.
    ///
    /// # Errors
    /// 406 if the channel has no reply queue.
    pub(super) fn direct_replies(&self, content: &mut Content, queue: Option<&str>) -> Result<(), AmqpError> {
        if !self.wants_direct_reply {
            return Ok(());
        }
        let Some(queue) = queue else {
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, "fast reply consumer does not exist"));
        };
        // Start from the current properties, so that the BCC header stays removed.
        let shown = codec::decode_properties(&content.properties)?;
        content.properties = codec::encode_properties(&shown.with_reply_to(queue.into()));
        Ok(())
    }
}

/// Returns stored properties without the headers that are hidden from consumers.
pub(super) fn without_hidden_headers(stored: Bytes) -> Bytes {
    // Search for the length-prefixed header names first. Most messages have neither header and need no parsing.
    if stored.windows(4).any(|bytes| bytes == b"\x03BCC" || bytes == b"\x14x-w")
        && let Ok(properties) = codec::decode_properties(&stored)
        && let Some(headers) = properties.headers()
        && (headers.contains_key(BLIND_COPIES) || headers.contains_key(REPUBLISHED))
    {
        let open = without(&without(headers, BLIND_COPIES), REPUBLISHED);
        return codec::encode_properties(&properties.with_headers(open));
    }
    stored
}

/// Parses the `expiration` property into milliseconds.
///
/// # Errors
/// 406 if the value is not a number or exceeds ten years.
pub(super) fn milliseconds(expiration: &str) -> Result<u64, AmqpError> {
    let wrong = match expiration.parse::<u64>() {
        Ok(time) if time <= TIME_MAX.unsigned_abs() => return Ok(time),
        Ok(time) => format!("{{value_too_large,{time}}}"),
        Err(_) => "not a number of milliseconds".to_owned(),
    };
    Err(AmqpError::new(ReplyCode::PreconditionFailed, format!("invalid expiration '{expiration}': {wrong}")))
}

/// Returns the extra routing keys in the CC and BCC headers.
///
/// # Errors
/// 406 if either header is not a list of strings.
pub(super) fn copies(headers: &FieldTable) -> Result<Vec<String>, AmqpError> {
    let mut copies = Vec::new();
    for name in COPIES {
        copies.extend(headers.inner().get(name).map(|value| names(name, value)).transpose()?.into_iter().flatten());
    }
    Ok(copies)
}

fn names(header: &str, value: &AMQPValue) -> Result<Vec<String>, AmqpError> {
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
    fn copies_are_routed_to_and_the_blind_ones_are_not_shown() {
        let mut message = content(&[("CC", list(&["a", "b"])), ("BCC", list(&["c"])), ("n", AMQPValue::LongInt(1))]);
        assert_eq!(Addressing::take(&mut message).expect("well formed").copies, ["a", "b", "c"]);
        let shown = codec::decode_properties(&message.properties).expect("well formed");
        let names: Vec<&str> = shown.headers().as_ref().expect("some").inner().keys().map(|key| key.as_str()).collect();
        assert_eq!(names, ["CC", "n"]);
        assert!(Addressing::take(&mut content(&[("CC", AMQPValue::LongString("a".into()))])).is_err());
    }
}
