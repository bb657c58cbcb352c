//! Checks that no thread stays parked although Linux would run it.
//!
//! A parked call is attempted again after each event that the supervisor knows could end it. In case that knowledge has
//! a gap, all parked calls are also attempted at each full second of virtual time, when no thread is runnable. A call
//! that finishes then was woken late. The thread continues, and the delay is reported as Ferret's error.

use crate::{
    Supervisor,
    call::WaitKind,
    clock::{Nanos, SECOND},
    lifecycle::State,
    supervisor::NOTES_MAX,
    sys::Pid,
    tracee::{Tracee, field},
    x86_64::call_name,
};

#[derive(Default)]
pub(crate) struct Audit {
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

    /// Notes that something has happened that can end a wait.
    pub fn clear_suspects(&mut self) {
        self.suspects.clear();
    }
}

impl Supervisor {
    /// Lists the threads that stayed parked for up to a second although they could run. Each is an error of Ferret.
    #[doc(hidden)]
    pub fn late_wakeups(&self) -> Vec<String> {
        self.audit.late_wakeups.clone()
    }

    /// If an audit is due, schedules an attempt for each parked call that may be able to finish, and returns true.
    pub(crate) fn start_audit(&mut self) -> bool {
        let now = self.clock.now;
        if self.step_ends || now / SECOND == self.audit.second {
            return false;
        }
        self.audit.second = now / SECOND;
        let threads_have_run = std::mem::take(&mut self.audit.is_needed);
        let has_outside = self.outside.has_contacts();
        for thread in &mut self.threads {
            let State::Waiting(wait) = &mut thread.state else { continue };
            let is_scheduled = wait.retry || thread.signalled || wait.deadline.is_some_and(|it| it.due <= now);
            if is_scheduled {
                continue;
            }
            // The attempt of a futex wait could also end because its waker has not made its call yet.
            wait.retry = wait.is_polled() || threads_have_run && has_deliverable_signal(&thread.tracee);
            // Processes outside the supervisor can end these waits at any time.
            let is_open = has_outside || wait.kind == WaitKind::Lock || self.commands[thread.command].watches_files;
            if wait.retry && !is_open {
                self.audit.suspects.push(thread.tracee.tid);
            }
        }
        true
    }

    /// Notes that the current thread makes progress.
    pub(crate) fn audit_progress(&mut self) {
        let thread = &self.threads[self.current];
        if self.audit.suspects.contains(&thread.tracee.tid) && self.audit.late_wakeups.len() < NOTES_MAX {
            self.audit.late_wakeups.push(format!(
                "Ferret kept thread {} of `{}` waiting in {} for up to 1 s, although Linux would have run it",
                thread.inner_id,
                self.commands[thread.command].name,
                call_name(thread.last_call),
            ));
        }
        self.audit.clear_suspects();
        self.audit.is_needed = true;
    }
}

fn has_deliverable_signal(tracee: &Tracee) -> bool {
    let status = tracee.proc_file("status");
    let pending = field(&status, "SigPnd:", 16) | field(&status, "ShdPnd:", 16);
    pending & !field(&status, "SigBlk:", 16) != 0
}
