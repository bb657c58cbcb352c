//! Plans an exploration: the faults to try at the protocol events of a run.
//!
//! Events are equivalent if they have the same process, kind, queue and routing key, and so probably come from the same
//! code. Every fault is tried at one early event of each class. The commonest faults are also tried at its first and
//! its last event, where start-up and shutdown code runs.

pub(crate) mod advice;
pub(crate) mod causes;
pub(crate) mod coverage;
pub(crate) mod planner;
mod probes;
#[cfg(test)]
mod tests;
pub(crate) mod warnings;

use ferret_model::application::{ProtocolEvent, ProtocolTrigger};

use self::probes::PROBES;
pub use crate::compat::explore::*;

/// One run of an exploration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    /// The run's timeline.
    pub steps: Vec<String>,
    /// "billing acks a message from orders".
    pub event: String,
    /// "billing crashes just after it acks a message from orders".
    pub condition: String,
    pub group: String,
    /// The index of the first event of the class. It orders the rows of the matrix.
    pub row: usize,
    /// Selects the event of the last step.
    trigger: ProtocolTrigger,
    route: Route,
    /// An index into [`PROBES`].
    probe: usize,
    /// Whether this is the first or the last event of a longer class.
    is_edge: bool,
}

impl Point {
    /// Returns the column of the matrix.
    pub fn fault(&self) -> &'static str {
        PROBES[self.probe].label
    }

    /// Returns a name for files, such as `billing-ack-crash-after`.
    pub fn slug(&self) -> String {
        format!("{}-{}-{}", self.group, self.trigger.kind.noun(), self.fault().replace(' ', "-"))
    }

    /// Orders points so that the one which is easiest to understand and to repeat comes first.
    fn complexity(&self) -> impl Ord + use<> {
        (self.steps.len(), self.probe, self.is_edge)
    }

    /// Returns the instance whose event triggered the last step in a run with these `events`.
    fn target<'a>(&self, events: &'a [ProtocolEvent]) -> Option<&'a str> {
        let mut counted = events.iter().filter(|event| self.trigger.counts(event));
        counted.nth(self.trigger.nth as usize - 1).map(|event| event.process.as_str())
    }
}

/// The queue and the address that the events of a class share, as [`pattern`]s.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Route {
    /// Set for deliveries and acks.
    queue: Option<String>,
    /// The exchange and the routing key. The key is `*` if the process uses too many.
    address: Option<(String, String)>,
}

/// Replaces the generated parts of a name, such as numbers and UUIDs, with `*`.
fn pattern(name: &str) -> String {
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
