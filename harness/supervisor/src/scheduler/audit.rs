//! Checks that no thread stays parked although Linux would run it.
//!
//! A parked call is attempted again after each event that the supervisor knows could end it. In case that knowledge has
//! a gap, all parked calls are also attempted at each full second of virtual time, when no thread is runnable. A call
//! that finishes then was woken late. The thread continues, and the delay is reported as Ferret's error.

use std::mem;

use serde::{Deserialize, Serialize};

use super::{Scheduler, threads::State};
use crate::{
    clock::{Nanos, SECOND},
    guest::{
        Pid, Tracee,
        call::WaitKind,
        sys,
        tracee::{pending_signals, proc_field},
    },
    log::Log,
    programs::Programs,
    report::NOTES_MAX,
    wait::Wait,
};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Audit {
    /// The second of the last audit.
    second: u64,
    /// Whether a thread has run since the last audit.
    is_needed: bool,
    /// The threads whose next attempt has no other cause than the audit.
    suspects: Vec<Pid>,
    late_wakeups: Vec<String>,
}

impl Audit {
    /// Returns when the supervisor must be stepped for an audit.
    pub fn due(&self) -> Option<Nanos> {
        self.is_needed.then_some((self.second + 1) * SECOND)
    }
}

impl Scheduler {
    /// Describes the threads that an audit has found.
    pub fn late_wakeups(&self) -> &[String] {
        &self.audit.late_wakeups
    }

    /// Notes that something has happened that can end a wait, so that the audit does not count it as late.
    pub fn clear_suspects(&mut self) {
        self.audit.suspects.clear();
    }

    /// If an audit is due, schedules an attempt for each parked call that may be able to finish, and returns true.
    /// `has_outside` says whether any program is connected to a server outside.
    pub fn start_audit(&mut self, now: Nanos, programs: &Programs, has_outside: bool, log: &mut Log) -> bool {
        if now / SECOND == self.audit.second {
            return false;
        }
        log.note("supervisor", "audits the waiting threads");
        self.audit.second = now / SECOND;
        let threads_have_run = mem::take(&mut self.audit.is_needed);
        for thread in &mut self.threads {
            let State::Parked(parked) = &mut thread.state else { continue };
            let wait = &parked.wait;
            let is_scheduled = parked.retry || thread.signalled || wait.deadline.is_some_and(|it| it.due() <= now);
            if is_scheduled {
                continue;
            }
            // A futex wait is attempted only for a signal. It could also end because its waker has not made its call
            // yet.
            thread.signalled = threads_have_run && may_receive_signal(&thread.tracee, wait);
            parked.retry = wait.is_polled() || thread.signalled;
            // Processes outside the supervisor can end these waits at any time.
            let is_open =
                has_outside || wait.kind == WaitKind::Lock || programs.command(thread.command).watches_files();
            if parked.retry && !is_open {
                self.audit.suspects.push(thread.tracee.tid);
            }
        }
        true
    }

    /// Notes that threads have run outside their turns.
    pub(super) fn require_audit(&mut self) {
        self.audit.is_needed = true;
    }

    /// Notes that the current thread makes progress.
    pub(super) fn audit_progress(&mut self, log: &mut Log) {
        let thread = self.current();
        if self.audit.suspects.contains(&thread.tracee.tid) {
            log.note(thread.name(), "was woken late");
            if self.audit.late_wakeups.len() < NOTES_MAX {
                let message = format!(
                    "Ferret kept thread {} of `{}` waiting in {} for up to 1 s, although Linux would have run it",
                    thread.inner_id(),
                    thread.name().command,
                    thread.last_call_name(),
                );
                self.audit.late_wakeups.push(message);
            }
        }
        self.clear_suspects();
        self.audit.is_needed = true;
    }
}

/// A call that polls can also unblock a signal, or watch a `signalfd`.
fn may_receive_signal(tracee: &Tracee, wait: &Wait) -> bool {
    if !sys::may_have_signal(tracee.tid) {
        return false;
    }

    let status = tracee.proc_file("status");
    let blocked = if wait.is_polled() { 0 } else { proc_field(&status, "SigBlk:", 16) };
    pending_signals(&status) & !blocked != 0
}
