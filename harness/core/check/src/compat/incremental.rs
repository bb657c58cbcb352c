//! The released incremental checker.

use std::mem;

use ferret_history::{Event, History, Nanos};
use ferret_record::WitnessEvent;

use crate::{CheckConfig, internal};

/// Checks a long history while it grows, and prunes settled events.
pub struct IncrementalChecker {
    /// The retained history. `checker` holds it only during a check, so that most calls convert nothing.
    history: History,
    checker: internal::IncrementalChecker,
}

impl IncrementalChecker {
    /// Creates a checker that starts pruning once the history has `hold` events.
    pub fn new(history: History, config: CheckConfig, hold: usize) -> Self {
        Self { history, checker: internal::IncrementalChecker::new(Default::default(), config, hold) }
    }

    /// Protects the events within a second of `at` from pruning.
    pub fn keep_around(&mut self, at: Nanos) {
        self.checker.keep_around(at);
    }

    /// Protects the events around those of `witness` from pruning.
    pub fn keep_witness(&mut self, witness: &[WitnessEvent]) {
        self.checker.keep_witness(witness);
    }

    /// Returns the retained history. The caller must not modify its events.
    pub fn history(&mut self) -> &mut History {
        &mut self.history
    }

    /// Appends events, then checks and prunes the history if enough events have accumulated.
    pub fn extend(&mut self, events: Vec<Event>) {
        self.history.events.extend(events);
        if self.checker.is_check_due(self.history.events.len()) {
            *self.checker.history() = mem::take(&mut self.history).into();
            self.checker.extend(Vec::new());
            self.history = mem::take(self.checker.history()).into();
        }
    }

    /// Appends the final events and returns the pruned history.
    pub fn finish(mut self, events: Vec<Event>) -> History {
        *self.checker.history() = self.history.into();
        self.checker.finish(events.into_iter().map(Into::into).collect()).into()
    }
}
