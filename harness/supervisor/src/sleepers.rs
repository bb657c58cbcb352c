//! Reports the timeouts that a command's threads are waiting for.

use std::time::Duration;

use crate::{ProcessId, Supervisor, lifecycle::State};

impl Supervisor {
    /// Returns the remaining time of each sleep and of each blocking call with a timeout.
    #[doc(hidden)]
    pub fn sleeps(&self, ProcessId(command): ProcessId) -> Vec<Duration> {
        let threads = self.threads.iter().filter(|thread| thread.command == command);
        let deadlines = threads.filter_map(|thread| match &thread.state {
            State::Waiting(wait) => wait.deadline,
            _ => None,
        });
        deadlines.map(|deadline| Duration::from_nanos(self.clock.remaining(deadline))).collect()
    }
}
