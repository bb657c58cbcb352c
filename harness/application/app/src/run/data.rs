//! Builds the outcome of a run from the data of its stores and from the messages that are left in its queues.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ferret_environment::Variables;
use ferret_findings::Wait;
use ferret_ledger::{message::Properties, recording::Recording};
use ferret_model::application::name_pattern;
use ferret_outcome::{Gap, Outcome, Part, Row, Table, TableKind};

use super::AppRun;
use crate::Launch;

const QUEUES: &str = "queues";

/// The data that a host has read.
#[derive(Default)]
pub struct StoredData {
    pub parts: Vec<Part>,
    /// The processes that were asked for their data.
    pub servers: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub struct RunData {
    pub outcome: Arc<Outcome>,
    /// See [`ferret_outcome::Inputs::failures`].
    pub failures: Vec<usize>,
    /// The number of distinct messages of each kind that were delivered.
    pub messages: BTreeMap<MessageKind, usize>,
}

/// One queue can carry several tasks, and a periodic one does not stand for a lost one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageKind {
    /// Without its generated parts.
    pub queue: String,
    task: Option<String>,
}

/// Why the data of a run is not compared. Each text can follow "because".
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum NotCompared {
    #[error("Ferret reads stores only in virtual time")]
    RealTime,
    #[error("the run uses a server or a file outside the scenario")]
    NotIsolated,
    #[error("the application did not become quiet")]
    NotQuiet,
    #[error("{0}")]
    Unreadable(String),
    #[error("the run without faults gave no data")]
    NoReference,
    #[error("the faults changed the inputs from {0}. A `[[load]]` always sends the same inputs")]
    OtherInputs(String),
    #[error("the inputs from {0} were not recorded. They are too many, or links are off")]
    UnseenInputs(String),
}

#[doc(hidden)]
impl AppRun<'_> {
    /// Returns whether the application had no work in progress when Ferret stopped it.
    pub fn has_finished(&self) -> bool {
        self.is_complete && self.services.start_failure.is_none() && self.final_activity.wait() == Wait::Complete
    }

    /// Returns the time of the run's clock at which the timeline began.
    pub fn load_began_ns(&self) -> u64 {
        self.load_began
    }

    /// Returns the commands of `[application] dumps`.
    pub fn dumps(&self) -> Vec<Launch> {
        let launcher = &self.services.launcher;
        let dumps = self.scenario.application.data.dumps.iter();
        dumps
            .map(|(name, command)| launcher.prepare(name, command, &Variables::new(), &launcher.new_output()))
            .collect()
    }

    pub fn data(&self, StoredData { parts, servers }: StoredData, failures: Vec<usize>) -> RunData {
        let queues = Queues::of(&self.recorder.read());
        let mask = self.masker();
        let mut outcome = Outcome { servers, ..Outcome::default() };
        for part in parts.into_iter().chain(queues.left) {
            outcome.add(part, &mask);
        }

        let masked = |kind: MessageKind| MessageKind { queue: mask(&kind.queue), ..kind };
        let messages = queues.seen.into_iter().map(|(kind, seen)| (masked(kind), seen.len())).collect();
        RunData { outcome: Arc::new(outcome), failures, messages }
    }
}

#[derive(Default)]
struct Queues {
    seen: BTreeMap<MessageKind, BTreeSet<MessageKey>>,
    left: Vec<Part>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct MessageKey {
    id: Option<String>,
    body_hash: u64,
}

impl Queues {
    fn of(recording: &Recording) -> Self {
        let mut queues = Self::default();
        let mut consumed = BTreeSet::new();
        let mut is_truncated = false;
        for delivery in &recording.deliveries {
            let Some(publish) = delivery.publish.map(|index| &recording.publishes[index]) else { continue };
            if publish.is_control_traffic() {
                continue;
            }

            let queue = &recording.queue(delivery.queue).name;
            let name = name_pattern(queue);
            let properties = Properties::decode(&publish.properties);
            let kind = MessageKind { queue: name.clone(), task: crate::flow::name(publish, &properties) };
            let key = MessageKey { id: properties.message_id, body_hash: publish.body.hash };
            queues.seen.entry(kind).or_default().insert(key.clone());
            if recording.connection(delivery.channel).is_of_application() {
                consumed.extend(delivery.acked().map(|_| (delivery.queue, key)));
                continue;
            }

            // A generated queue belongs to one connection, and the copy of a consumed message is no further work.
            if name != **queue || consumed.contains(&(delivery.queue, key.clone())) {
                continue;
            }
            is_truncated |= publish.body.head.is_empty() && publish.body.bytes > 0;
            let mut row = Row::from([("body".to_owned(), String::from_utf8_lossy(&publish.body.head).into_owned())]);
            row.extend(key.id.map(|id| ("message_id".to_owned(), id)));
            let table = Table { store: QUEUES.to_owned(), name, kind: TableKind::Messages, ..Table::default() };
            queues.left.push(Part::Table(Table { rows: vec![row], ..table }));
        }

        if is_truncated {
            let reason = "the run has too many messages".to_owned();
            queues.left = vec![Part::Gap(Gap { store: QUEUES.to_owned(), table: None, reason, is_damaged: false })];
        }
        queues
    }
}
