//! The released methods that write and read a history.

use super::{Event, History};
use crate::{Nanos, recorder::Recorder, spool::SpoolWriter};

impl Recorder {
    pub fn new(history: History, clock: impl Fn() -> Nanos + 'static, trace: impl Fn(&Event) + 'static) -> Self {
        let trace = move |event: &crate::Event| Event::from_model(event.clone()).iter().for_each(&trace);
        Self::start(history.into(), clock, trace)
    }

    /// Calls `read` with a copy of the history recorded so far.
    pub fn with<T>(&self, read: impl FnOnce(&History) -> T) -> T {
        read(&self.read(crate::History::clone).into())
    }

    /// Removes and returns the events whose order is final. The last such event stays, as a lower bound for later
    /// timestamps.
    pub fn take_finalized(&self) -> History {
        self.take_batch().into()
    }

    /// Returns the finished history and drops the references to the world.
    pub fn finish(&self) -> History {
        self.close().into()
    }
}

impl SpoolWriter {
    /// Appends events. [`crate::Spool::copy_to`] reports a write error later.
    pub fn write(&mut self, events: &[Event]) {
        self.append(&events.iter().cloned().map(Into::into).collect::<Vec<_>>());
    }
}
