//! Reduces a long history to the events needed to explain a failure or one message.

use std::collections::BTreeSet;

use ferret_check::{CheckConfig, IncrementalChecker};
use ferret_events::{ClientId, Event, EventKind, History};
use ferret_record::{InvariantResult, MessageReference, RunResult};
use ferret_scenario::Scenario;
use warren_platform::Observation;

/// Maximum number of events passed to the incremental checker in one batch.
const BATCH: usize = 1 << 16;

/// Discards old events as the run did, but keeps the events around witnesses and around messages named by a violation
/// or by the user.
pub struct Excerpt {
    checker: IncrementalChecker,
    batch: Vec<Event>,
    batch_max: usize,
    kept: KeptMessages,
}

impl Excerpt {
    /// Creates an empty excerpt. `history` must have no events yet. `message` names a message to keep, such as
    /// `pub-1/417`.
    pub fn new(history: History, record: &RunResult, message: Option<&str>, hold: usize) -> Self {
        let mut kept = KeptMessages::default();
        for result in record.violated() {
            kept.add_subjects(&history, result);
        }
        if let Some(name) = message {
            kept.add_name(&history, name);
        }

        let scenario = Scenario::parse(&record.scenario.path, &record.scenario.text);
        let config = scenario.map(|scenario| CheckConfig { liveness_bound: scenario.run.liveness }).unwrap_or_default();
        let mut checker = IncrementalChecker::new(history, config, hold);
        record.invariants.iter().for_each(|result| checker.keep_witness(&result.witness));
        Self { checker, batch: Vec::new(), batch_max: hold.min(BATCH), kept }
    }

    pub fn push(&mut self, event: Event) {
        let is_named = match event.kind {
            EventKind::Publish { message, .. } => self.kept.names.contains(&(message.publisher, message.sequence)),
            EventKind::Observed { observation: Observation::Settled { message, .. }, .. } => {
                self.kept.numbers.contains(&message)
            }
            _ => false,
        };
        if is_named {
            self.checker.keep_around(event.at);
        }
        if self.batch.len() >= self.batch_max {
            self.checker.extend(std::mem::take(&mut self.batch));
        }
        self.batch.push(event);
    }

    pub fn finish(self) -> History {
        self.checker.finish(self.batch)
    }
}

#[derive(Default)]
pub(crate) struct KeptMessages {
    /// By publisher and sequence number.
    names: BTreeSet<(ClientId, u64)>,
    /// By their number in a queue.
    pub(crate) numbers: BTreeSet<u64>,
}

impl KeptMessages {
    fn add_subjects(&mut self, history: &History, result: &InvariantResult) {
        let subjects = &result.finding.subjects;
        if subjects.are_in_sentences {
            self.add_from_sentences(history, result);
        }

        for id in &subjects.messages {
            self.add_name(history, id);
        }
        for reference in &subjects.references {
            match reference {
                MessageReference::Published { publisher, sequence } => self.add(history, publisher, *sequence),
                MessageReference::Numbered { number, .. } => _ = self.numbers.insert(*number),
                MessageReference::Entry { .. } => {}
            }
        }
    }

    /// Adds the message with a name such as `pub-1/417`. Any other text is ignored.
    pub(crate) fn add_name(&mut self, history: &History, name: &str) {
        if let Some((publisher, sequence)) = name.rsplit_once('/')
            && let Ok(sequence) = sequence.parse()
        {
            self.add(history, publisher, sequence);
        }
    }

    fn add(&mut self, history: &History, publisher: &str, sequence: u64) {
        if let Some((client, _)) = (0..).map(ClientId).zip(&history.clients).find(|(_, name)| *name == publisher) {
            self.names.insert((client, sequence));
        }
    }
}
