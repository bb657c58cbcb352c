//! The list of threads: their creation, `exec` and removal.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Group, SPIN_MAX, Scheduler, wakeups::Parked};
use crate::{
    ProcessId,
    clock::{Deadline, Nanos},
    guest::{
        Pid, Sysno, Tracee,
        call::{Args, SideEffect},
        decode::{call_name, side_effect},
        tracee::Preemption,
        watchdog::BUSY_MAX,
    },
    log::{Log, ThreadName},
    wait::Wait,
};

pub(crate) struct Thread {
    pub(super) tracee: Tracee,
    pub(super) name: ThreadName,
    pub(super) inner_id: Pid,
    pub(super) command: ProcessId,
    pub(super) state: State,
    /// Whether a signal may be pending.
    pub(super) signalled: bool,
    /// The signal to deliver when the thread resumes, or 0.
    pub(super) deliver: i32,
    pub(super) last_call: u64,
    pub(super) last_args: Args,
    pub(super) busy: WithoutCall,
}

/// The time that a thread has used since its last call.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct WithoutCall {
    /// In slices that ended with a preemption.
    pub cpu_time: Duration,
    /// In virtual time.
    pub spin_time: Nanos,
}

pub(super) enum State {
    Ready,
    Parked(Parked),
    /// In `fsync` or preempted, until this time. Signals do not end the delay.
    Delayed(Nanos),
    /// Before a call that changes a file, until the stall of the disk ends. Signals do not end the wait.
    Stalled,
    /// In a held sync, until the caller finishes this ticket. Signals do not end the wait.
    Syncing(u64),
    /// In `vfork`, until this child executes a program or exits.
    Vforked(Pid),
    /// A main thread that has exited before the other threads.
    Zombie,
}

impl Thread {
    pub fn tracee(&self) -> &Tracee {
        &self.tracee
    }

    pub fn name(&self) -> &ThreadName {
        &self.name
    }

    /// Returns the thread's id as programs see it.
    pub fn inner_id(&self) -> Pid {
        self.inner_id
    }

    pub fn command(&self) -> ProcessId {
        self.command
    }

    /// Names the thread's last call in a message.
    pub fn last_call_name(&self) -> String {
        call_name(self.last_call)
    }

    /// Returns the side effect of the thread's last call, which the kernel may not have executed yet.
    pub fn side_effect(&self) -> SideEffect {
        side_effect(self.last_call, &self.last_args)
    }

    /// Returns the call in which the thread is parked.
    pub fn wait(&self) -> Option<&Wait> {
        let State::Parked(parked) = &self.state else { return None };
        Some(&parked.wait)
    }

    /// Returns the time from which the thread can run, if its command can.
    pub(super) fn ready_at(&self) -> Option<Nanos> {
        match &self.state {
            State::Ready => Some(0),
            State::Parked(parked) if parked.retry || self.signalled => Some(0),
            State::Parked(parked) => parked.wait.deadline.map(Deadline::due),
            State::Delayed(end) => Some(*end),
            State::Stalled | State::Syncing(_) | State::Vforked(_) | State::Zombie => None,
        }
    }

    /// Returns the kind of preemption that the thread has had too often since its last call.
    pub fn exceeded_limit(&self) -> Option<Preemption> {
        if self.busy.spin_time > SPIN_MAX {
            return Some(Preemption::Spinning);
        }
        (self.busy.cpu_time >= BUSY_MAX).then_some(Preemption::Busy)
    }

    /// Returns whether it has used up a slice of CPU time since its last call.
    pub fn was_busy(&self) -> bool {
        !self.busy.cpu_time.is_zero()
    }
}

impl Scheduler {
    pub fn threads(&self) -> impl Iterator<Item = &Thread> {
        self.threads.iter()
    }

    /// Finds a thread by the id that programs see.
    pub fn find(&self, inner_id: Pid) -> Option<&Tracee> {
        self.threads.iter().find(|thread| thread.inner_id == inner_id).map(Thread::tracee)
    }

    pub fn processes_of(&self, command: ProcessId) -> Vec<Pid> {
        let threads = self.threads.iter().filter(|thread| thread.command == command);
        threads.filter(|thread| thread.tracee.is_main_thread()).map(|thread| thread.tracee.pid).collect()
    }

    /// Returns whether `tracee` is a main thread whose process has other threads. The kernel reports its death last.
    pub fn leads_other_threads(&self, tracee: &Tracee) -> bool {
        let is_sibling = |other: &Thread| other.tracee.pid == tracee.pid && other.tracee.tid != tracee.tid;
        tracee.is_main_thread() && self.threads.iter().any(is_sibling)
    }

    /// Adds the first thread of a new command, and makes it the current thread.
    pub fn add_command(&mut self, command: ProcessId, name: &str, tracee: Tracee, log: &mut Log) {
        assert_eq!(command.0, self.groups.len(), "commands are added in the order of their ids");
        self.groups.push(Group::default());
        self.current = Some(self.threads.len());
        let name = ThreadName { command: name.into(), number: self.next_number() };
        self.push(tracee, name, command, log);
    }

    /// Adds a thread or process that the current thread has created. After `vfork`, the current thread waits for it.
    pub fn add_child(&mut self, child: Tracee, vfork: bool, log: &mut Log) {
        if vfork {
            self.suspend(State::Vforked(child.pid));
        }
        let name = ThreadName { number: self.next_number(), ..self.current().name.clone() };
        self.push(child, name, self.current().command, log);
    }

    /// After an `execve` of the current thread, leaves only the main thread of its process, and makes that current.
    pub fn after_exec(&mut self, log: &mut Log) {
        let pid = self.current().tracee.pid;
        for other in self.threads.extract_if(.., |thread| thread.tracee.pid == pid && thread.tracee.tid != pid) {
            other.tracee.forget();
            log.abandon_call(&other.name);
            log.note(&other.name, "ends, because its process executes a new program");
        }
        self.current = self.threads.iter().position(|thread| thread.tracee.tid == pid);
        let thread = self.current_mut();
        thread.state = State::Ready;
        thread.last_call = Sysno::execve as u64;
        log.abandon_call(&thread.name);
        self.end_vfork(pid);
    }

    /// Records that the current thread has exited, and that the kernel keeps it until the other threads have ended.
    pub fn note_zombie(&mut self) {
        self.suspend(State::Zombie);
        self.retry_after_death();
    }

    /// Removes the newest thread that is dying and can be reaped. There is then no current thread.
    pub fn remove_dying(&mut self) -> Option<Thread> {
        let can_be_reaped = |thread: &Thread| thread.tracee.is_dying() && !self.leads_other_threads(&thread.tracee);
        let index = self.threads.iter().rposition(can_be_reaped)?;
        self.current = None;
        let thread = self.threads.remove(index);
        self.retry_after_death();
        if thread.tracee.is_main_thread() {
            self.end_vfork(thread.tracee.pid);
            // The parent receives `SIGCHLD`.
            self.note_signal(|other| other.command == thread.command);
        }
        Some(thread)
    }

    fn end_vfork(&mut self, child: Pid) {
        for thread in &mut self.threads {
            if matches!(thread.state, State::Vforked(pid) if pid == child) {
                thread.state = State::Ready;
            }
        }
    }

    fn next_number(&mut self) -> u64 {
        self.threads_created += 1;
        self.threads_created
    }

    fn push(&mut self, tracee: Tracee, name: ThreadName, command: ProcessId, log: &mut Log) {
        let inner_id = tracee.inner_id();
        let kind = if tracee.is_main_thread() { "process" } else { "thread" };
        log.note(&name, format_args!("starts as {kind} {inner_id}"));
        self.threads.push(Thread {
            tracee,
            name,
            inner_id,
            command,
            state: State::Ready,
            signalled: false,
            deliver: 0,
            last_call: Sysno::clone as u64,
            last_args: Args::default(),
            busy: WithoutCall::default(),
        });
    }
}
