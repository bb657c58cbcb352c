//! Processes the events of a long run incrementally: spools them to disk, measures and checks them, and keeps only
//! those of unsettled messages.
//!
//! The sink runs on a separate thread. It can block the simulation, but cannot otherwise affect it.

use std::{
    path::Path,
    sync::mpsc::{self, Receiver, SyncSender},
    time::Duration,
};

use ferret_check::{CheckConfig, IncrementalChecker};
use ferret_engine::{Demand, Meter, client_roles};
use ferret_events::{History, Nanos, Spool, nanos, recorder::HistoryQuestion, spool::SpoolWriter};
use ferret_scenario::Scenario;

/// The maximum number of events that triggers a batch, after the first batch.
const BATCH_EVENTS: usize = 1 << 16;

/// The number of queued batches at which the simulation blocks.
const QUEUED_BATCHES_MAX: usize = 4;

/// The simulation's end of the channel to the [`EventSink`].
#[derive(Clone)]
pub(super) struct BatchSender {
    /// The number of events at which the next batch is sent.
    batch_size: usize,
    to: SyncSender<SinkRequest>,
}

pub(super) enum SinkRequest {
    /// The next events, with the run's current metadata.
    Batch(History),
    /// A question about the retained events, followed by those of `latest`.
    Question {
        latest: History,
        question: HistoryQuestion,
        limit: Duration,
        answer: SyncSender<Option<Duration>>,
    },
    End,
}

impl BatchSender {
    /// Creates the channel. The first batch is sent when `hold` events have accumulated.
    pub(super) fn new(hold: usize) -> (Self, Receiver<SinkRequest>) {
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
        ferret_sim::without_watchdog(|| drop(self.to.send(SinkRequest::Batch(batch))));
    }

    /// Waits until the sink has processed all batches, and returns its answer.
    pub(super) fn ask(&self, latest: History, question: HistoryQuestion, limit: Duration) -> Option<Duration> {
        let (answer, answers) = mpsc::sync_channel(1);
        ferret_sim::without_watchdog(|| {
            self.to.send(SinkRequest::Question { latest, question, limit, answer }).ok()?;
            answers.recv().ok()?
        })
    }

    /// Stops the sink, even if a stuck simulation still holds a clone of this sender.
    pub(super) fn close(self) {
        let _ = self.to.send(SinkRequest::End);
    }
}

pub(super) struct EventSink {
    checker: IncrementalChecker,
    meter: Meter,
    spool: Option<SpoolWriter>,
}

impl EventSink {
    /// Processes batches until the run ends. Returns `None` if the run was too short to send a batch.
    pub(super) fn serve(from: &Receiver<SinkRequest>, scenario: &Scenario, spool: Option<&Path>) -> Option<Self> {
        let Ok(SinkRequest::Batch(first)) = from.recv() else { return None };
        let config = CheckConfig { liveness_bound: scenario.run.liveness };
        let planned = Nanos(nanos(scenario.run.duration.saturating_add(scenario.run.liveness)));
        let mut sink = Self {
            checker: IncrementalChecker::new(first.without_events(), config, first.events.len()),
            meter: Meter::new(&first, &client_roles(scenario), Demand::of_builtin_clients(scenario), planned),
            spool: spool.map(SpoolWriter::new),
        };
        for request in [SinkRequest::Batch(first)].into_iter().chain(from) {
            match request {
                SinkRequest::Batch(batch) => {
                    sink.record(&batch);
                    sink.checker.extend(batch.events);
                }
                SinkRequest::Question { latest, question, limit, answer } => {
                    // The send fails only if the simulation has been abandoned.
                    _ = answer.send(sink.answer(latest, question, limit));
                }
                SinkRequest::End => break,
            }
        }
        Some(sink)
    }

    /// Adds the events of `latest` only for the time of the question. They come again with the next batch.
    fn answer(&mut self, latest: History, question: HistoryQuestion, limit: Duration) -> Option<Duration> {
        let history = self.checker.history();
        let retained = history.events.len();
        let conditions = std::mem::replace(&mut history.conditions, latest.conditions);
        history.events.extend(latest.events);

        let answer = question(history, limit);
        history.events.truncate(retained);
        history.conditions = conditions;
        answer
    }

    /// Processes the simulation's `last` batch. Returns the retained history, the meter that has seen all events, and
    /// the spool with them.
    pub(super) fn finish(mut self, last: History) -> (History, Meter, Option<Spool>) {
        self.record(&last);
        let History { events, stored_at_end, samples, .. } = last;
        let history = History { stored_at_end, samples, ..self.checker.finish(events) };
        (history, self.meter, self.spool.map(SpoolWriter::finish))
    }

    fn record(&mut self, batch: &History) {
        self.checker.history().faults.clone_from(&batch.faults);
        self.checker.history().conditions.clone_from(&batch.conditions);
        self.meter.observe(batch);
        self.spool.iter_mut().for_each(|spool| spool.append(&batch.events));
    }
}
