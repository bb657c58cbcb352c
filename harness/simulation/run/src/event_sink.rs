//! Processes the events of a long run incrementally: spools them to disk, measures and checks them, and keeps only
//! those of unsettled messages.
//!
//! The sink runs on a separate thread. It can block the simulation, but cannot otherwise affect it.

use std::{
    path::Path,
    sync::mpsc::{self, Receiver, SyncSender},
};

use ferret_check::{CheckConfig, internal::IncrementalChecker};
use ferret_engine::{Demand, Meter, RunMetrics, client_roles};
use ferret_events::{History, Nanos, Spool, nanos, spool::SpoolWriter};
use ferret_model::Scenario;

/// The maximum number of events that triggers a batch, after the first batch.
const BATCH_EVENTS: usize = 1 << 16;

/// The number of queued batches at which the simulation blocks.
const QUEUED_BATCHES_MAX: usize = 4;

/// The simulation's end of the channel to the [`EventSink`].
#[derive(Clone)]
pub(super) struct BatchSender {
    /// The number of events at which the next batch is sent.
    batch_size: usize,
    /// The channel for batches. `None` marks the end of the run.
    to: SyncSender<Option<History>>,
}

impl BatchSender {
    /// Creates the channel. The first batch is sent when `hold` events have accumulated.
    pub(super) fn new(hold: usize) -> (Self, Receiver<Option<History>>) {
        let (to, from) = mpsc::sync_channel(QUEUED_BATCHES_MAX);
        (Self { batch_size: hold.max(1), to }, from)
    }

    pub(super) fn is_due(&self, events: usize) -> bool {
        events >= self.batch_size
    }

    /// Sends a batch, which holds the next events and the run's current metadata.
    pub(super) fn send(&mut self, batch: History) {
        self.batch_size = self.batch_size.min(BATCH_EVENTS);
        // The send fails only if the sink has panicked. Joining its thread reports the panic.
        ferret_sim::without_watchdog(|| drop(self.to.send(Some(batch))));
    }

    /// Stops the sink, even if a stuck simulation still holds a clone of this sender.
    pub(super) fn close(self) {
        let _ = self.to.send(None);
    }
}

pub(super) struct EventSink {
    checker: IncrementalChecker,
    meter: Meter,
    spool: Option<SpoolWriter>,
}

impl EventSink {
    /// Processes batches until the run ends. Returns `None` if the run was too short to send a batch.
    pub(super) fn serve(from: &Receiver<Option<History>>, scenario: &Scenario, spool: Option<&Path>) -> Option<Self> {
        let mut batches = from.iter().map_while(|batch| batch);
        let first = batches.next()?;
        let config = CheckConfig { liveness_bound: scenario.run.liveness };
        let planned = Nanos(nanos(scenario.run.duration.saturating_add(scenario.run.liveness)));
        let mut sink = Self {
            checker: IncrementalChecker::new(first.without_events(), config, first.events.len()),
            meter: Meter::new(&first, &client_roles(scenario), Demand::of_builtin_clients(scenario), planned),
            spool: spool.map(SpoolWriter::new),
        };
        for batch in [first].into_iter().chain(batches) {
            sink.record(&batch);
            sink.checker.extend(batch.events);
        }
        Some(sink)
    }

    /// Processes the simulation's `last` batch. Returns the retained history, the run's metrics, and the spool with all
    /// events.
    pub(super) fn finish(mut self, last: History) -> (History, RunMetrics, Option<Spool>) {
        self.record(&last);
        let History { events, stored_at_end, samples, .. } = last;
        let mut history = History { stored_at_end, samples, ..self.checker.finish(events) };
        let mut metrics = self.meter.finish(&history);
        history.forgotten.overview = std::mem::take(&mut metrics.overview);
        (history, metrics, self.spool.map(SpoolWriter::finish))
    }

    fn record(&mut self, batch: &History) {
        self.checker.history().faults.clone_from(&batch.faults);
        self.checker.history().conditions.clone_from(&batch.conditions);
        self.meter.observe(batch);
        self.spool.iter_mut().for_each(|spool| spool.append(&batch.events));
    }
}
