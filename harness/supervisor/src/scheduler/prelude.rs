//! The schedule of a [prelude](crate::supervisor::prelude): the threads of one command take turns in a fixed order.

use super::{Scheduler, threads::State};
use crate::{ProcessId, clock::Nanos};

impl Scheduler {
    /// Retries the waits that the current thread may have ended. Those of other commands cannot have ended.
    pub fn retry_within(&mut self, command: ProcessId) {
        for (index, thread) in self.threads.iter_mut().enumerate() {
            if let State::Parked(parked) = &mut thread.state {
                parked.retry |= thread.command == command && parked.wait.is_polled() && Some(index) != self.current;
            }
        }
    }

    /// Returns the number of calls that a command has made in its prelude, which began at `start`.
    pub fn prelude_calls(&self, command: ProcessId, start: Nanos) -> u64 {
        self.groups[command.0].budget.calls_at(start)
    }

    /// Suspends a command until the other programs have reached the `time` that it has seen.
    pub fn end_prelude(&mut self, command: ProcessId, time: Nanos) {
        self.groups[command.0].budget.hold_until(time);
        // A process of the prelude may have ended. With an image, the same waits must be retried.
        self.retry_after_death();
        self.require_audit();
    }
}
