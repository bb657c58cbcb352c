//! Reduces a long history to the events needed to explain a failure or one message.

use std::collections::BTreeSet;

use ferret_check::{CheckConfig, internal::IncrementalChecker};
use ferret_events::{ClientId, Event, EventKind, History};
use ferret_model::Scenario;
use ferret_record::RunRecord;
use warren_platform::Observation;

/// Maximum number of events passed to the incremental checker in one batch.
const BATCH: usize = 1 << 16;

/// Discards old events as the run did, but keeps the events around witnesses and around messages named by a violation
/// or by the user.
pub struct Excerpt {
    checker: IncrementalChecker,
    batch: Vec<Event>,
    batch_max: usize,
    /// The messages to keep, by publisher and sequence number. `numbers` identifies further messages by their number in
    /// a queue.
    names: BTreeSet<(ClientId, u64)>,
    numbers: BTreeSet<u64>,
}

impl Excerpt {
    /// Creates an empty excerpt. `history` must have no events yet. `message` names a message to keep, such as
    /// `pub-1/417`.
    pub fn new(history: History, record: &RunRecord, message: Option<&str>, hold: usize) -> Self {
        let sentences = record.violated().filter_map(|result| result.explanation.as_deref()).chain(message);
        let words: Vec<&str> = sentences.flat_map(|text| text.split([' ', ',', ';', ':'])).collect();
        let name = |word: &&str| {
            let (client, sequence) = word.rsplit_once('/')?;
            let (client, _) = (0..).map(ClientId).zip(&history.clients).find(|(_, known)| *known == client)?;
            Some((client, sequence.parse().ok()?))
        };
        let names = words.iter().filter_map(name).collect();
        let numbers = words.windows(2).filter(|pair| pair[0] == "message").filter_map(|pair| pair[1].parse().ok());
        let numbers = numbers.collect();
        let scenario = Scenario::parse(&record.scenario.path, &record.scenario.text);
        let config = scenario.map(|scenario| CheckConfig { liveness_bound: scenario.run.liveness }).unwrap_or_default();
        let mut checker = IncrementalChecker::new(history, config, hold);
        record.invariants.iter().for_each(|result| checker.keep_witness(&result.witness));
        Self { checker, batch: Vec::new(), batch_max: hold.min(BATCH), names, numbers }
    }

    pub fn push(&mut self, event: Event) {
        let is_named = match event.kind {
            EventKind::Publish { message, .. } => self.names.contains(&(message.publisher, message.sequence)),
            EventKind::Observed { observation: Observation::Settled { message, .. }, .. } => {
                self.numbers.contains(&message)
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
