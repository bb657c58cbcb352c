//! Counts the simulations of a command, including references, confirmations and replays.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effort {
    pub runs: u64,
    /// The sum of the runs' virtual times. That includes a start-up which a run has taken from a snapshot.
    pub simulated: Duration,
}

impl Effort {
    pub fn since(self, earlier: Self) -> Self {
        Self { runs: self.runs - earlier.runs, simulated: self.simulated - earlier.simulated }
    }
}

#[derive(Default)]
pub struct EffortMeter(Mutex<Effort>);

impl EffortMeter {
    pub fn total(&self) -> Effort {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add_run(&self, virtual_seconds: f64) {
        let mut total = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        total.runs += 1;
        total.simulated += Duration::try_from_secs_f64(virtual_seconds).unwrap_or_default();
    }
}
