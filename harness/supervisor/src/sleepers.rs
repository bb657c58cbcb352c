//! Reports the timeouts that a command's threads are waiting for.

use std::time::Duration;

use crate::{ProcessId, Supervisor, lifecycle::State};

impl Supervisor {
    /// Returns the remaining time of each blocking call with a timeout, and whether input can end that call too.
    #[doc(hidden)]
    pub fn sleeps(&self, ProcessId(command): ProcessId) -> Vec<(Duration, bool)> {
        let threads = self.threads.iter().filter(|thread| thread.command == command);
        let sleeps = threads.filter_map(|thread| {
            let State::Waiting(wait) = &thread.state else { return None };
            Some((Duration::from_nanos(self.clock.remaining(wait.deadline?)), wait.is_polled()))
        });
        sleeps.collect()
    }
}
