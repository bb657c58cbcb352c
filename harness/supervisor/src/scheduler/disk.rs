//! Holds back the threads that use a command's disk while it is stalled.

use super::{Scheduler, threads::State};
use crate::{ProcessId, log::Log};

impl Scheduler {
    pub fn set_disk_stalled(&mut self, command: ProcessId, is_stalled: bool) {
        self.groups[command.0].is_disk_stalled = is_stalled;
        for thread in self.threads.iter_mut().filter(|thread| thread.command == command) {
            if !is_stalled && matches!(thread.state, State::Stalled) {
                thread.state = State::Ready;
            }
        }
    }

    /// Returns whether the disk of the current thread's command is stalled.
    pub fn is_disk_stalled(&self) -> bool {
        self.group(self.current()).is_disk_stalled
    }

    /// Suspends the current thread until the stall ends. It must make its call again when it resumes.
    pub fn wait_for_disk(&mut self, log: &mut Log) {
        let thread = self.current();
        log.note(thread.name(), format_args!("waits for the stalled disk in {}", thread.last_call_name()));
        let command = thread.command;
        self.groups[command.0].stalled_calls += 1;
        self.suspend(State::Stalled);
    }

    pub fn stalled_calls(&self, command: ProcessId) -> u64 {
        self.groups[command.0].stalled_calls
    }
}
