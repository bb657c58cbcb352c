//! Takes the events of a long run as they come: writes them to disk, measures and judges them, and keeps what is not
//! settled. It works on a thread of its own, which the simulation only ever waits for.

use std::{
    path::Path,
    sync::{
        mpsc,
        mpsc::{Receiver, SyncSender},
    },
};

use ferret_check::{Along, CheckConfig};
use ferret_history::{History, Nanos, Spool, nanos, spool::Spooling};
use ferret_scenario::Scenario;

use super::{
    cast,
    measure::{Figures, Meter},
};

/// So many events are handed over at once, after the first time.
const BATCH: usize = 1 << 16;

/// So many batches may wait.
const WAITING_MAX: usize = 4;

/// The simulation's end of the way to a clerk.
#[derive(Clone)]
pub(super) struct Handover {
    /// So many events make the next batch.
    due: usize,
    /// `None` says that no more will come.
    to: SyncSender<Option<History>>,
}

impl Handover {
    /// The first batch comes when there are `hold` events.
    pub(super) fn new(hold: usize) -> (Self, Receiver<Option<History>>) {
        let (to, from) = mpsc::sync_channel(WAITING_MAX);
        (Self { due: hold.max(1), to }, from)
    }

    pub(super) fn is_due(&self, events: usize) -> bool {
        events >= self.due
    }

    /// `batch` has the next events, and what is known of the run by now.
    pub(super) fn send(&mut self, batch: History) {
        self.due = self.due.min(BATCH);
        // A clerk that has panicked takes no more; whoever joins it hears of that.
        ferret_sim::waiting(|| drop(self.to.send(Some(batch))));
    }

    /// Ends the clerk's wait, also where a simulation is stuck and keeps its own end.
    pub(super) fn close(self) {
        let _ = self.to.send(None);
    }
}

pub(super) struct Clerk {
    along: Along,
    meter: Meter,
    spool: Option<Spooling>,
}

impl Clerk {
    /// Takes all batches. `None` if there was none: the run is short.
    pub(super) fn serve(from: &Receiver<Option<History>>, scenario: &Scenario, spool: Option<&Path>) -> Option<Self> {
        let mut batches = from.iter().map_while(|batch| batch);
        let first = batches.next()?;
        let config = CheckConfig { liveness_bound: scenario.run.liveness };
        let planned = Nanos(nanos(scenario.run.duration.saturating_add(scenario.run.liveness)));
        let mut clerk = Self {
            along: Along::new(first.without_events(), config, first.events.len()),
            meter: Meter::new(&first, &cast::names(scenario).1, planned),
            spool: spool.map(Spooling::new),
        };
        for batch in [first].into_iter().chain(batches) {
            clerk.note(&batch);
            clerk.along.take(batch.events);
        }
        Some(clerk)
    }

    /// `last` is what the simulation has at its end. Gives what is left of all events, their figures, and themselves.
    pub(super) fn finish(mut self, last: History) -> (History, Figures, Option<Spool>) {
        self.note(&last);
        let History { events, stored_at_end, samples, .. } = last;
        let mut history = History { stored_at_end, samples, ..self.along.finish(events) };
        let mut figures = self.meter.finish(&history);
        history.forgotten.overview = std::mem::take(&mut figures.overview);
        (history, figures, self.spool.map(Spooling::finish))
    }

    fn note(&mut self, batch: &History) {
        self.along.history().faults.clone_from(&batch.faults);
        batch.events.iter().for_each(|event| self.meter.see(event));
        self.spool.iter_mut().for_each(|spool| spool.write(&batch.events));
    }
}
