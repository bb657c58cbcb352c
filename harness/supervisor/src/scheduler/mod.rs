//! Keeps the state of every thread, and chooses which one runs and for how long.
//!
//! Between turns every thread is in a ptrace stop. A turn ends when the thread blocks, or after a number of calls that
//! is drawn from the seed. Calls use up a [`Budget`], so a program that never sleeps still lets virtual time advance.
//!
//! The seed decides four things: the next thread, the length of its turn, the waiters that a futex wakes, and where a
//! spinning thread stops. All are logged. Stored seeds depend on their order.
//!
//! - [`threads`] adds and removes threads.
//! - [`wakeups`] parks threads, and decides when their calls are attempted again.
//! - [`audit`] checks those decisions.
//! - [`disk`] holds back the threads that use a stalled disk, or wait for a held sync.
//! - [`prelude`] runs the threads of one command alone.
//! - [`stacks`] runs only the threads that print a process's stacks.
//! - [`saving`] copies all of this for a snapshot.

mod audit;
mod budget;
mod disk;
mod prelude;
mod saving;
mod stacks;
mod threads;
mod wakeups;

use std::mem;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};

use self::{
    audit::Audit,
    budget::Budget,
    threads::{State, WithoutCall},
};
pub(crate) use self::{saving::SavedScheduler, threads::Thread, wakeups::Wakeup};
use crate::{
    ProcessId,
    clock::{MILLISECOND, Nanos},
    guest::{call::Args, spin_loop::SLICE, tracee::Preemption},
    log::{Log, Seconds},
};

const TURN_CALLS_MAX: u32 = 128;
/// How long the other threads run before a preempted thread continues.
const PREEMPTION: Nanos = 100 * MILLISECOND;
/// How long a thread may spin, in virtual time.
pub(crate) const SPIN_MAX: Nanos = 2_000 * MILLISECOND;

pub(crate) struct Scheduler {
    /// The source of all draws.
    random: Pcg64Mcg,
    /// In order of creation, which is the same in every run.
    threads: Vec<Thread>,
    threads_created: u64,
    /// The index of the thread whose turn it is. It is `None` after a thread has been removed.
    current: Option<usize>,
    /// Indexed by [`ProcessId`].
    groups: Vec<Group>,
    audit: Audit,
}

/// The state that the threads of one command share.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Group {
    budget: Budget,
    paused: bool,
    is_disk_stalled: bool,
    /// The number of calls that have had to wait for the disk.
    stalled_calls: u64,
    /// The ticket of its next sync, if the caller holds them.
    next_ticket: Option<u64>,
}

/// The timeouts that may expire late while a system is idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timeouts {
    /// Those of calls that also wait for input, as an event loop does. A loop of sleeps may count its rounds.
    OfEventLoops,
    All,
}

impl Scheduler {
    pub fn new(seed: u64) -> Self {
        Self {
            random: Pcg64Mcg::seed_from_u64(seed),
            threads: Vec::new(),
            threads_created: 0,
            current: None,
            groups: Vec::new(),
            audit: Audit::default(),
        }
    }

    /// Replaces the source of all draws, and returns the previous one.
    pub fn replace_random(&mut self, random: Pcg64Mcg) -> Pcg64Mcg {
        mem::replace(&mut self.random, random)
    }

    /// Returns the thread whose turn it is.
    pub fn current(&self) -> &Thread {
        &self.threads[self.current.expect("a thread has been chosen")]
    }

    /// Returns the earliest time at which a thread can run or an audit is due.
    pub fn next_due(&self) -> Option<Nanos> {
        let audit = self.audit.due().filter(|_| !self.threads.is_empty());
        self.threads.iter().filter_map(|thread| self.runnable_at(thread)).chain(audit).min()
    }

    /// Returns the earliest time at which a thread can run for another reason than one of the `postponed` timeouts.
    pub fn next_work(&self, postponed: Timeouts) -> Option<Nanos> {
        let is_postponed = |thread: &Thread| {
            let State::Parked(parked) = &thread.state else { return false };
            !parked.retry && !thread.signalled && (postponed == Timeouts::All || parked.wait.is_polled())
        };
        self.threads.iter().filter(|thread| !is_postponed(thread)).filter_map(|thread| self.runnable_at(thread)).min()
    }

    /// Draws the current thread from those that can run. Returns false if there is none.
    pub fn choose(&mut self, now: Nanos, log: &mut Log) -> bool {
        let is_runnable = |index: &usize| self.runnable_at(&self.threads[*index]).is_some_and(|at| at <= now);
        let runnable: Vec<_> = (0..self.threads.len()).filter(is_runnable).collect();
        if runnable.is_empty() {
            return false;
        }
        let position = self.random.random_range(0..runnable.len());
        let drawn = &self.threads[runnable[position]];
        log.note(drawn.name(), format_args!("drawn: {} of {} runnable", position + 1, runnable.len()));
        // The first thread to resume takes a process's signal. Linux prefers the main thread, and CPython needs that.
        let main = runnable.iter().copied().find(|index| self.threads[*index].tracee.tid == drawn.tracee.pid);
        let chosen = main.filter(|index| self.threads[*index].signalled).unwrap_or(runnable[position]);
        if chosen != runnable[position] {
            log.note(self.threads[chosen].name(), "runs instead, to take a signal");
        }
        self.current = Some(chosen);
        true
    }

    /// Draws the number of calls after which the current thread's turn ends.
    pub fn begin_turn(&mut self, log: &mut Log) -> u32 {
        self.audit_progress(log);
        let calls = self.random.random_range(1..=TURN_CALLS_MAX);
        log.note(self.current().name(), format_args!("drawn: turn of {calls} calls"));
        calls
    }

    /// Returns whether the current thread is neither suspended nor out of budget.
    pub fn can_continue(&self, now: Nanos) -> bool {
        self.is_current_ready() && self.group(self.current()).budget.available_at() <= now
    }

    /// Returns the number of further calls after which the current thread is still within its budget.
    pub fn calls_within_budget(&self, now: Nanos) -> u64 {
        self.group(self.current()).budget.calls_left(now)
    }

    /// Returns whether there is a current thread, and it is not suspended.
    pub fn is_current_ready(&self) -> bool {
        self.current.is_some_and(|index| matches!(self.threads[index].state, State::Ready))
    }

    /// Charges calls to the current thread's command, and returns their virtual CPU time.
    pub fn charge(&mut self, calls: u64, now: Nanos) -> Nanos {
        self.current_budget().charge(calls, now)
    }

    /// Charges one call that does not count towards the length of the turn.
    pub fn charge_quiet(&mut self, now: Nanos) {
        self.current_budget().charge_quiet(now);
    }

    /// Records that the current thread has reached a call.
    pub fn note_call(&mut self, number: u64, args: Args) {
        let thread = self.current_mut();
        thread.last_call = number;
        thread.last_args = args;
        thread.busy = WithoutCall::default();
    }

    /// Records that the current thread has made a call without a stop.
    pub fn note_local_call(&mut self) {
        self.current_mut().busy = WithoutCall::default();
    }

    /// Sets the signal that the current thread receives when it resumes.
    pub fn deliver_signal(&mut self, signal: i32) {
        self.current_mut().deliver = signal;
    }

    /// Takes the signal that the current thread receives when it resumes, or 0.
    pub fn take_signal(&mut self) -> i32 {
        mem::take(&mut self.current_mut().deliver)
    }

    /// Suspends the current thread until `end`. Signals do not end the delay.
    pub fn delay(&mut self, end: Nanos, log: &mut Log) {
        log.note(self.current().name(), format_args!("is delayed until {}", Seconds(end)));
        self.suspend(State::Delayed(end));
    }

    /// Draws the position at which the current thread stops in its cycle of `length` instructions.
    pub fn draw_position(&mut self, length: usize, log: &mut Log) -> usize {
        let position = self.random.random_range(0..length);
        log.note(self.current().name(), format_args!("drawn: instruction {} of a cycle of {length}", position + 1));
        position
    }

    /// Suspends the current thread. Most spins end at the next turn of another thread, so their delay begins short.
    pub fn preempt(&mut self, preemption: Preemption, now: Nanos, log: &mut Log) {
        log.note(self.current().name(), "is preempted");
        let busy = &mut self.current_mut().busy;
        let mut delay = PREEMPTION;
        match preemption {
            Preemption::Busy => busy.cpu_time += SLICE,
            Preemption::Spinning => {
                delay = busy.spin_time.clamp(MILLISECOND, PREEMPTION);
                busy.spin_time += delay;
            }
        }
        self.delay(now + delay, log);
    }

    pub fn set_paused(&mut self, command: ProcessId, paused: bool) {
        self.groups[command.0].paused = paused;
    }

    /// Returns the threads of the commands that are not paused.
    pub fn unpaused_threads(&self) -> impl Iterator<Item = &Thread> {
        self.threads.iter().filter(|thread| !self.group(thread).paused)
    }

    fn suspend(&mut self, state: State) {
        let thread = self.current_mut();
        assert!(matches!(thread.state, State::Ready), "only a running thread can be suspended");
        thread.state = state;
    }

    fn runnable_at(&self, thread: &Thread) -> Option<Nanos> {
        let group = self.group(thread);
        let time = thread.ready_at().filter(|_| !group.paused)?;
        Some(time.max(group.budget.available_at()))
    }

    fn current_mut(&mut self) -> &mut Thread {
        &mut self.threads[self.current.expect("a thread has been chosen")]
    }

    fn current_budget(&mut self) -> &mut Budget {
        let command = self.current().command;
        &mut self.groups[command.0].budget
    }

    fn group(&self, thread: &Thread) -> &Group {
        &self.groups[thread.command.0]
    }
}
