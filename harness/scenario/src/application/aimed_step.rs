//! A step that an exploration or a swarm aims at an event of the application, and its TOML.

use std::time::Duration;

use warren_platform::NodeId;

use super::{ApplicationTrigger, ProcessAction};
use crate::{
    faults::format_duration,
    text::toml_writer::{entry, inline, string},
};

/// A generated step. Unlike a [`Step`](crate::Step), it has exact times and belongs to no scenario.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct AimedStep {
    pub trigger: ApplicationTrigger,
    /// The time from the event to the fault. It is written in whole milliseconds.
    pub delay: Option<Duration>,
    pub action: AimedAction,
    pub lasts: Option<Duration>,
    /// Applies only with `lasts`.
    pub outlasts_load: bool,
    /// Applies only with `lasts`.
    pub max_retries: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum AimedAction {
    Process(Box<ProcessAction>),
    KillNode(NodeId),
}

impl From<ProcessAction> for AimedAction {
    fn from(action: ProcessAction) -> Self {
        Self::Process(Box::new(action))
    }
}

impl AimedStep {
    /// Returns a step without a delay or a duration.
    pub fn new(trigger: ApplicationTrigger, action: impl Into<AimedAction>) -> Self {
        Self { trigger, delay: None, action: action.into(), lasts: None, outlasts_load: false, max_retries: None }
    }

    /// Returns the step as an inline table.
    pub fn to_toml(&self) -> String {
        inline(&self.entries(format_duration))
    }

    /// Returns the entries without braces, and with all times in milliseconds, as a swarm writes them.
    pub(crate) fn to_swarm_entries(&self) -> String {
        self.entries(format_millis).join(", ")
    }

    fn entries(&self, format_lasts: fn(Duration) -> String) -> Vec<String> {
        let mut entries = vec![self.trigger.to_toml()];
        if let Some(delay) = self.delay {
            entries.push(entry("delay", string(&format_millis(delay))));
        }

        entries.push(match &self.action {
            AimedAction::Process(action) => action.to_toml(),
            AimedAction::KillNode(node) => entry("kill", inline(&[entry("node", string(&node.to_string()))])),
        });

        if let Some(lasts) = self.lasts {
            entries.push(entry("for", string(&format_lasts(lasts))));
            if self.outlasts_load {
                entries.push(entry("outlasts-load", true));
            }
            entries.extend(self.max_retries.map(|retries| entry("max-retries", retries)));
        }
        entries
    }
}

fn format_millis(time: Duration) -> String {
    format!("{}ms", time.as_millis())
}
