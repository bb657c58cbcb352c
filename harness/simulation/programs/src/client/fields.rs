//! Writes the body of a message, and turns a received message into the fields of an observation.

use amq_protocol::{
    protocol::BasicProperties,
    types::{AMQPValue, FieldTable},
};
use warren_platform::Platform;

use super::Shared;
use crate::Observed;

/// The program's name for the address of the latest direct reply.
pub(super) const REPLY_ADDRESS: &str = "{reply-to}";
const DIRECT_REPLY_PREFIX: &str = "amq.rabbitmq.reply-to.";

/// Returns the number of a message, repeated up to `bytes`. A part of another message is therefore noticed.
pub(super) fn body(number: u64, bytes: usize) -> Vec<u8> {
    format!("{number} ").bytes().cycle().take(bytes).collect()
}

pub(super) fn add_content(shared: &Shared, observed: &mut Observed, properties: &BasicProperties, bytes: &[u8]) {
    let digits = bytes.split(|byte| *byte == b' ').next().unwrap_or_default();
    let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    observed.subject = match number {
        Some(number) if bytes == body(number, bytes.len()) => number.to_string(),
        _ if bytes.is_empty() => "without a body".to_owned(),
        _ => "with a damaged body".to_owned(),
    };

    let reply_to = properties.reply_to().as_ref().map(ToString::to_string);
    if let Some(address) = reply_to.as_ref().filter(|address| address.starts_with(DIRECT_REPLY_PREFIX)) {
        shared.aliases.borrow_mut().insert(REPLY_ADDRESS.to_owned(), address.clone());
    }

    fn text(value: Option<impl ToString>) -> Option<String> {
        value.map(|value| value.to_string())
    }
    let all = [
        ("bytes", text(Some(bytes.len()))),
        ("content-type", text(properties.content_type().as_ref())),
        ("content-encoding", text(properties.content_encoding().as_ref())),
        ("delivery-mode", text(*properties.delivery_mode())),
        ("priority", text(*properties.priority())),
        ("correlation-id", text(properties.correlation_id().as_ref())),
        ("reply-to", reply_to),
        ("expiration", text(properties.expiration().as_ref())),
        ("message-id", text(properties.message_id().as_ref())),
        ("timestamp", properties.timestamp().map(|seconds| shared.show_time(seconds, 1))),
        ("type", text(properties.kind().as_ref())),
        ("user-id", text(properties.user_id().as_ref())),
        ("app-id", text(properties.app_id().as_ref())),
    ];
    observed.fields.extend(all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    for (name, value) in properties.headers().iter().flat_map(FieldTable::inner) {
        observed.fields.insert(format!("header.{name}"), shared.show(value));
    }
}

impl Shared {
    /// Each run has its own time. A time within it is shown as such, and any other as its number.
    fn show_time(&self, time: u64, units_per_second: u64) -> String {
        let during = self.began.as_secs()..=self.platform.wall().as_secs();
        if during.contains(&(time / units_per_second)) { "{now}".to_owned() } else { time.to_string() }
    }

    /// A number keeps its type, because some clients cast it.
    fn show(&self, value: &AMQPValue) -> String {
        match value {
            AMQPValue::LongString(text) => format!("{:?}", text.to_string()),
            AMQPValue::Timestamp(seconds) => self.show_time(*seconds, 1),
            AMQPValue::LongLongInt(number @ 0..) => self.show_time(number.cast_unsigned(), 1_000),
            AMQPValue::FieldArray(items) => {
                format!("[{}]", Vec::from_iter(items.as_slice().iter().map(|item| self.show(item))).join(", "))
            }
            AMQPValue::FieldTable(table) => {
                let entries = table.inner().iter().map(|(key, value)| format!("{key}: {}", self.show(value)));
                format!("{{{}}}", Vec::from_iter(entries).join(", "))
            }
            other => format!("{other:?}"),
        }
    }
}
