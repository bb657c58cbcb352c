//! Holds back the threads that use a command's disk while it is stalled, and those in a held sync.

use super::{Scheduler, threads::State};
use crate::{ProcessId, guest::Tracee, log::Log};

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

    pub fn hold_syncs(&mut self, command: ProcessId) {
        self.groups[command.0].next_ticket.get_or_insert(0);
    }

    /// Returns whether the syncs of the current thread's command are held.
    pub fn holds_syncs(&self) -> bool {
        self.group(self.current()).next_ticket.is_some()
    }

    /// Suspends the current thread until [`Self::release_sync`], and returns its ticket.
    pub fn wait_for_sync(&mut self, log: &mut Log) -> u64 {
        let command = self.current().command;
        let next_ticket = self.groups[command.0].next_ticket.as_mut().expect("the command's syncs are held");
        let ticket = *next_ticket;
        *next_ticket += 1;
        log.note(self.current().name(), format_args!("waits for sync {ticket}"));
        self.suspend(State::Syncing(ticket));
        ticket
    }

    /// Makes the thread with this ticket ready, and returns it, unless it has died.
    pub fn release_sync(&mut self, command: ProcessId, ticket: u64) -> Option<&Tracee> {
        let mut threads = self.threads.iter_mut().filter(|thread| thread.command == command);
        let thread = threads.find(|thread| matches!(thread.state, State::Syncing(held) if held == ticket))?;
        thread.state = State::Ready;
        Some(&thread.tracee)
    }

    pub fn stalled_calls(&self, command: ProcessId) -> u64 {
        self.groups[command.0].stalled_calls
    }
}
