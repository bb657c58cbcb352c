//! Steps that begin at a *set-up frame*: an answer of the broker while a client connects, declares or subscribes.

use super::Moment;
use crate::{
    step_table::AfterTable,
    steps::StepChecker,
    text::{problem::suggestion, toml_writer::inline_table},
    trigger::span,
    write::quoted,
};

/// The name of each set-up frame, with its class id and method id in AMQP 0-9-1.
const FRAMES: [(&str, [u16; 2]); 12] = [
    ("connection.start", [10, 10]),
    ("connection.tune", [10, 30]),
    ("connection.open-ok", [10, 41]),
    ("channel.open-ok", [20, 11]),
    ("exchange.declare-ok", [40, 11]),
    ("exchange.bind-ok", [40, 31]),
    ("queue.declare-ok", [50, 11]),
    ("queue.bind-ok", [50, 21]),
    ("basic.qos-ok", [60, 11]),
    ("basic.consume-ok", [60, 21]),
    ("confirm.select-ok", [85, 11]),
    ("tx.select-ok", [90, 11]),
];

/// A set-up frame, as the proxy saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrameEvent {
    pub at_ns: u64,
    pub name: &'static str,
    pub process: String,
    pub group: String,
    /// Whether the process has connected to a node through a host name.
    pub uses_host_name: bool,
}

/// The `nth` set-up frame that matches every field that is set.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FrameTrigger {
    pub moment: Moment,
    /// Counts from 1, since the start of the run.
    pub nth: u64,
    /// A group, or one process of a group.
    pub process: Option<String>,
    pub name: Option<String>,
}

impl FrameEvent {
    /// Returns the name of the method with this payload, if it is a set-up frame.
    pub fn name_of(payload: &[u8]) -> Option<&'static str> {
        let &[class_high, class_low, method_high, method_low] = payload.first_chunk()?;
        let ids = [[class_high, class_low], [method_high, method_low]].map(u16::from_be_bytes);
        FRAMES.iter().find(|(_, known)| *known == ids).map(|(name, _)| *name)
    }
}

impl FrameTrigger {
    /// Returns whether `frame` counts towards [`Self::nth`].
    pub fn counts(&self, frame: &FrameEvent) -> bool {
        self.process.as_ref().is_none_or(|name| [&frame.process, &frame.group].contains(&name))
            && self.name.as_ref().is_none_or(|name| name == frame.name)
    }

    /// Describes the event: "queue.declare-ok 2 of billing".
    pub fn describe(&self) -> String {
        let name = self.name.as_deref().unwrap_or("set-up frame");
        format!("{name} {} of {}", self.nth, self.process.as_deref().unwrap_or("the application"))
    }

    /// Returns the key and the value as they are written in a step.
    pub(crate) fn to_toml(&self) -> String {
        let fields = [
            ("frame", Some(self.nth.to_string())),
            ("process", self.process.as_deref().map(quoted)),
            ("name", self.name.as_deref().map(quoted)),
        ];
        format!("{} = {}", self.moment.name(), inline_table(&fields))
    }
}

impl StepChecker<'_> {
    pub(crate) fn frame_trigger(&mut self, table: &AfterTable, moment: Moment, nth: u64) -> FrameTrigger {
        let others = [&table.to, &table.queue, &table.exchange, &table.key].map(span);
        if let Some(span) = others.into_iter().flatten().chain(span(&table.redelivered)).next() {
            let help = "select frames with `process` and `name`".to_owned();
            self.problems.add(span, "this key does not apply to a `frame`", "it selects other events", Some(help));
        }
        let names = FRAMES.map(|(name, _)| name);
        if let Some(name) = table.name.0.as_ref().filter(|name| !names.contains(&name.value.as_str())) {
            let help = suggestion(&name.value, &names);
            self.problems.add(&name.span, format!("unknown frame `{}`", name.value), "not a set-up frame", Some(help));
        }
        FrameTrigger { moment, nth, process: self.process(&table.process), name: table.name.value().cloned() }
    }
}
