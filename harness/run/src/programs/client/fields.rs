//! Writes the body of a message, and turns a received message into the fields of an observation.

use std::ops::RangeInclusive;

use amq_protocol::{
    protocol::BasicProperties,
    types::{AMQPValue, FieldTable},
};
use warren_platform::Platform;

use super::Shared;
use crate::programs::Observed;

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
        ("timestamp", properties.timestamp().map(|seconds| shared.show_time(seconds))),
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
    fn show_time(&self, number: u64) -> String {
        show_time(number, self.began.as_secs()..=self.platform.wall().as_secs())
    }

    /// A number keeps its type, because some clients cast it.
    fn show(&self, value: &AMQPValue) -> String {
        match value {
            AMQPValue::LongString(text) => format!("{:?}", text.to_string()),
            AMQPValue::Timestamp(seconds) => self.show_time(*seconds),
            AMQPValue::LongLongInt(number @ 0..) => self.show_time(number.cast_unsigned()),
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

/// Each run has its own time. A number that is a time within the run is shown as such, with its unit.
fn show_time(number: u64, seconds_of_run: RangeInclusive<u64>) -> String {
    const UNITS: [(&str, u64); 4] = [("s", 1), ("ms", 1_000), ("us", 1_000_000), ("ns", 1_000_000_000)];

    match UNITS.iter().find(|(_, per_second)| seconds_of_run.contains(&(number / per_second))) {
        Some((unit, _)) => format!("{{now in {unit}}}"),
        None => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_time_within_the_run_is_hidden_in_any_unit_and_another_time_is_not() {
        let show = |number| super::show_time(number, 1_767_225_600..=1_767_225_610);
        assert_eq!(show(1_767_225_609), "{now in s}");
        assert_eq!(show(1_767_225_609_500), "{now in ms}");
        assert_eq!(show(1_767_225_611), "1767225611");
    }
}
