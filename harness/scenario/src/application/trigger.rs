//! Steps that begin just before or just after a publish, a confirm, a delivery or an ack of the application.

use warren_platform::NodeId;

use super::{FrameTrigger, RequestTrigger};
use crate::{
    MessageCounter, step_table::AfterTable, steps::StepChecker, text::toml_writer::inline_table, trigger::span,
    write::quoted,
};

/// Whether the fault happens before or after the proxy forwards the event's frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum Moment {
    Before,
    After,
}

/// A trigger that the application's proxies count.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ApplicationTrigger {
    Message(ProtocolTrigger),
    Request(RequestTrigger),
    Frame(FrameTrigger),
}

/// The `nth` event of one kind that passes a filter.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ProtocolTrigger {
    pub moment: Moment,
    pub kind: MessageCounter,
    /// Counts from 1, since the start of the run.
    pub nth: u64,
    pub filter: EventFilter,
}

/// An event passes if it matches every field that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct EventFilter {
    /// A group, or one process of a group.
    pub process: Option<String>,
    pub queue: Option<String>,
    pub exchange: Option<String>,
    pub key: Option<String>,
    pub redelivered: Option<bool>,
}

/// A publish, confirm, delivery or ack of one message, as the proxy saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtocolEvent {
    pub at_ns: u64,
    pub kind: MessageCounter,
    pub process: String,
    pub group: String,
    /// The node of the connection.
    pub node: NodeId,
    /// The queues of a publish or a confirm are listed only while a trigger names a queue.
    pub queues: Vec<String>,
    /// The exchange and the routing key of the publish. `None` for a message of another producer.
    pub address: Option<(String, String)>,
    pub redelivered: bool,
}

impl ApplicationTrigger {
    pub fn moment(&self) -> Moment {
        match self {
            Self::Message(trigger) => trigger.moment,
            Self::Request(trigger) => trigger.moment,
            Self::Frame(trigger) => trigger.moment,
        }
    }

    pub fn nth(&self) -> u64 {
        match self {
            Self::Message(trigger) => trigger.nth,
            Self::Request(trigger) => trigger.nth,
            Self::Frame(trigger) => trigger.nth,
        }
    }

    pub fn describe(&self) -> String {
        match self {
            Self::Message(trigger) => trigger.describe(),
            Self::Request(trigger) => trigger.describe(),
            Self::Frame(trigger) => trigger.describe(),
        }
    }

    /// Returns the key and the value as they are written in a step.
    pub(super) fn to_toml(&self) -> String {
        match self {
            Self::Message(trigger) => trigger.to_toml(),
            Self::Request(trigger) => trigger.to_toml(),
            Self::Frame(trigger) => trigger.to_toml(),
        }
    }
}

impl Moment {
    pub fn name(self) -> &'static str {
        match self {
            Self::Before => "before",
            Self::After => "after",
        }
    }
}

impl MessageCounter {
    /// Returns the name of one counted event.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Published => "publish",
            Self::Confirmed => "confirm",
            Self::Delivered => "delivery",
            Self::Acked => "ack",
        }
    }
}

/// Compares a name with a filter's. In the steps of an exploration, a mask stands for a secret within the name.
pub(super) fn is_named(name: &str, filter: &str) -> bool {
    match filter.split_once(super::MASK).zip(filter.rsplit_once(super::MASK)) {
        Some(((start, _), (_, end))) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => name == filter,
    }
}

impl ProtocolTrigger {
    /// Returns the trigger of `after = { KIND = nth }`.
    pub fn after(kind: MessageCounter, nth: u64) -> Self {
        Self { moment: Moment::After, kind, nth, filter: EventFilter::default() }
    }

    /// Returns whether `event` counts towards [`Self::nth`].
    pub fn counts(&self, event: &ProtocolEvent) -> bool {
        let EventFilter { process, queue, exchange, key, redelivered } = &self.filter;
        let address = event.address.as_ref();
        self.kind == event.kind
            && process.as_ref().is_none_or(|name| [&event.process, &event.group].contains(&name))
            && queue.as_ref().is_none_or(|name| event.queues.iter().any(|queue| is_named(queue, name)))
            && exchange.as_ref().is_none_or(|name| address.is_some_and(|(exchange, _)| is_named(exchange, name)))
            && key.as_ref().is_none_or(|name| address.is_some_and(|(_, key)| is_named(key, name)))
            && redelivered.is_none_or(|flag| flag == event.redelivered)
    }

    /// Describes the event: "ack 3 of billing (queue orders)".
    pub fn describe(&self) -> String {
        let EventFilter { process, queue, exchange, key, redelivered } = &self.filter;
        let named = [("queue", queue), ("exchange", exchange), ("key", key)].into_iter();
        let named = named.filter_map(|(what, name)| Some((what, name.as_ref().filter(|name| !name.is_empty())?)));
        let mut details: Vec<String> = named.map(|(what, name)| format!("{what} {name}")).collect();
        details.extend(redelivered.filter(|it| *it).map(|_| "redelivered".to_owned()));
        let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) };
        format!("{} {} of {}{details}", self.kind.noun(), self.nth, process.as_deref().unwrap_or("the application"))
    }

    /// Returns the key and the value as they are written in a step.
    pub(crate) fn to_toml(&self) -> String {
        let EventFilter { process, queue, exchange, key, redelivered } = &self.filter;
        let text = |name: &Option<String>| name.as_deref().map(quoted);
        let fields = [
            (self.kind.name(), Some(self.nth.to_string())),
            ("process", text(process)),
            ("queue", text(queue)),
            ("exchange", text(exchange)),
            ("key", text(key)),
            ("redelivered", redelivered.map(|flag| flag.to_string())),
        ];
        format!("{} = {}", self.moment.name(), inline_table(&fields))
    }
}

impl StepChecker<'_> {
    pub(crate) fn event_filter(&mut self, table: &AfterTable) -> EventFilter {
        if let Some(span) = span(&table.to).or(span(&table.name)) {
            let help =
                "count a `request` or a `reply`, or select messages with `queue`, `exchange` and `key`".to_owned();
            self.problems.add(span, "this key does not apply to messages", "it selects requests", Some(help));
        }
        EventFilter {
            process: self.process(&table.process),
            queue: table.queue.value().cloned(),
            exchange: table.exchange.value().cloned(),
            key: table.key.value().cloned(),
            redelivered: table.redelivered.value().copied(),
        }
    }
}

/// Replaces the generated parts of a name, such as numbers and UUIDs, with `*`.
pub fn name_pattern(name: &str) -> String {
    if let Some(prefix) = ["amq.gen", "amq.rabbitmq.reply-to."].into_iter().find(|prefix| name.starts_with(prefix)) {
        return format!("{prefix}*");
    }
    let has_digit = |text: &str| text.contains(|c: char| c.is_ascii_digit());
    let replace = |part: &str| {
        let word = part.trim_end_matches(|c: char| !c.is_alphanumeric());
        let is_hex = word.chars().all(|c| c.is_ascii_hexdigit());
        let is_number_or_token = has_digit(word) && (is_hex || word.len() >= 12);
        // A group of a UUID may consist of letters only.
        let is_uuid_group = is_hex && word.len() >= 4 && has_digit(name);
        if is_number_or_token || is_uuid_group { format!("*{}", &part[word.len()..]) } else { part.to_owned() }
    };
    name.split_inclusive(|c: char| !c.is_alphanumeric()).map(replace).collect()
}
