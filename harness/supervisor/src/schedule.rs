//! Chooses which thread runs, and for how long.
//!
//! Between turns every thread is in a ptrace stop. A turn ends when the thread blocks, or after a number of calls that
//! is drawn from the seed. Calls use up a [`Budget`], so a program that never sleeps still lets virtual time advance.

use std::{io, mem, sync::atomic::Ordering::Relaxed, time::Duration};

use rand::RngExt;

use crate::{
    Error, Step, Supervisor,
    clock::{MILLISECOND, Nanos},
    lifecycle::{State, Thread},
    sys::{self, Request},
    tracee::{Caller, Stop, Tracee, field},
    watchdog::{BUSY_MAX, SLICE, Verdict},
    x86_64::{call_name, emulate_counter},
};

/// The virtual duration of one call, once a burst is used up.
const CALL_COST: Nanos = 50_000;
/// The number of calls that take no time after an idle period.
const BURST: u64 = 2_000;
/// The burst of [`Flow::Quiet`] calls. It covers the start of a large program.
const BURST_QUIET: u64 = 50_000;
/// The cost of a new program, in calls.
const EXEC_CALLS: u64 = 100;
const TURN_CALLS_MAX: u32 = 128;
/// How long the other threads run before a preempted thread continues.
const PREEMPTION: Nanos = 100 * MILLISECOND;

/// How a call affects the turn.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Flow {
    /// The call counts towards the length of the turn.
    Counted,
    /// The call does not count. The number of file accesses depends on caches, so it should not affect the schedule.
    Quiet,
    /// The turn ends.
    Yield,
    /// The turn ends, and threads may be dying.
    Killed,
}

/// A command's two token buckets, each stored as the time at which it is full again.
#[derive(Default)]
pub(crate) struct Budget {
    counted: Nanos,
    quiet: Nanos,
}

impl Budget {
    fn available_at(&self) -> Nanos {
        self.counted.saturating_sub(BURST * CALL_COST).max(self.quiet.saturating_sub(BURST_QUIET * CALL_COST))
    }
}

impl Supervisor {
    /// Sets the clock, fires due timers, and runs threads until all of them sleep.
    ///
    /// The step returns early when much output has accumulated, and after each write to a bridged connection. The
    /// writer has then executed nothing after that call.
    ///
    /// # Errors
    /// If the run was stopped or a program cannot continue. All programs are killed, and later steps fail too.
    pub fn step(&mut self, now: Duration) -> Result<Step, Error> {
        if self.failure.is_none() {
            self.failure = self.run(now).err();
        }
        if let Some(error) = self.failure.clone() {
            self.kill_all();
            return Err(error);
        }
        self.announce_readable();
        self.output_bytes = 0;
        self.step_ends = false;
        let threads = self.threads.iter().filter_map(|thread| self.runnable_at(thread));
        let timers = self.timers.iter().filter_map(|timer| timer.due());
        let outside = self.waits_for_outside().then_some(self.clock.now + MILLISECOND);
        let audit = self.audit.due().filter(|_| !self.threads.is_empty());
        let next =
            threads.chain(timers).chain(outside).chain(audit).min().map(|next| Duration::from_nanos(next).max(now));
        Ok(Step { events: mem::take(&mut self.events), next })
    }

    fn run(&mut self, now: Duration) -> Result<(), Error> {
        let previous = self.clock.now;
        self.clock.set(now);
        self.follow_real_clock(self.clock.now - previous);
        self.audit.clear_suspects();
        self.fire_timers();
        while !self.config.stop.load(Relaxed) {
            let Some(index) = self.choose() else {
                if self.start_audit() {
                    continue;
                }
                return Ok(());
            };
            self.current = index;
            if let Err(error) = self.turn() {
                self.explain(&error)?;
                self.audit.clear_suspects();
                self.reap_dead();
            }
        }
        Err(Error::Stopped)
    }

    fn runnable_at(&self, thread: &Thread) -> Option<Nanos> {
        let command = &self.commands[thread.command];
        let time = match &thread.state {
            _ if command.paused => return None,
            State::Ready => 0,
            State::Waiting(wait) if wait.retry || thread.signalled => 0,
            State::Waiting(wait) => wait.deadline?.due,
            State::Delayed(end) => *end,
            State::Vforked(_) | State::Zombie => return None,
        };
        Some(time.max(command.budget.available_at()))
    }

    fn choose(&mut self) -> Option<usize> {
        let is_runnable =
            |index: &usize| self.runnable_at(&self.threads[*index]).is_some_and(|at| at <= self.clock.now);
        let runnable: Vec<_> = (0..self.threads.len()).filter(is_runnable).collect();
        if self.step_ends || runnable.is_empty() {
            return None;
        }
        let drawn = runnable[self.order.random_range(0..runnable.len())];
        // The first thread to resume takes a process's signal. Linux prefers the main thread, and CPython needs that.
        let pid = self.threads[drawn].tracee.pid;
        let main = runnable.into_iter().find(|index| self.threads[*index].tracee.tid == pid);
        Some(main.filter(|index| self.threads[*index].signalled).unwrap_or(drawn))
    }

    fn turn(&mut self) -> io::Result<()> {
        let signalled = mem::take(&mut self.thread().signalled);
        let command = self.thread().command;
        if let State::Waiting(wait) = mem::replace(&mut self.thread().state, State::Ready)
            && !self.continue_wait(wait, signalled)?
        {
            return Ok(());
        }
        self.audit_progress();
        let mut calls_left = self.order.random_range(1..=TURN_CALLS_MAX);
        let mut flow = Flow::Counted;
        while calls_left > 0 && self.can_continue() {
            flow = self.advance()?;
            match flow {
                Flow::Quiet => {
                    let budget = &mut self.commands[command].budget;
                    budget.quiet = budget.quiet.max(self.clock.now) + CALL_COST;
                    continue;
                }
                Flow::Counted => calls_left -= 1,
                Flow::Yield | Flow::Killed => calls_left = 0,
            }
            self.charge(1);
        }
        self.update_network();
        self.retry_after_turn();
        if flow == Flow::Killed {
            self.reap_dead();
        }
        Ok(())
    }

    fn can_continue(&mut self) -> bool {
        matches!(self.thread().state, State::Ready)
            && self.command().budget.available_at() <= self.clock.now
            && !self.step_ends
            && !self.config.stop.load(Relaxed)
    }

    fn charge(&mut self, calls: u64) {
        let now = self.clock.now;
        let budget = &mut self.command().budget;
        budget.counted = budget.counted.max(now) + calls * CALL_COST;
        self.process().virtual_cpu_time += calls * CALL_COST;
    }

    /// Runs the current thread to its next stop, and handles that stop.
    fn advance(&mut self) -> io::Result<Flow> {
        let tracee = self.thread().tracee.clone();
        match tracee.resume(Request::Continue, mem::take(&mut self.thread().deliver))? {
            Stop::CallEntry => self.dispatch(&Caller::new(tracee)?),
            Stop::Signal(libc::SIGSEGV) if emulate_counter(tracee.tid, || self.clock.read(libc::CLOCK_MONOTONIC))? => {
                Ok(Flow::Counted)
            }
            Stop::Signal(libc::SIGSTOP) if tracee.tracer.watchdog.take_preemption() => self.preempt(),
            Stop::Signal(signal) => self.accept_signal(&tracee, signal).map(|_| Flow::Quiet),
            Stop::Spawned { vfork } => {
                let child = tracee.child()?;
                let command = self.thread().command;
                let importer = self.process().importer.clone();
                self.processes.entry(child.pid).or_default().importer = importer;
                if vfork {
                    self.thread().state = State::Vforked(child.pid);
                }
                self.add_thread(child, command);
                Ok(Flow::Yield)
            }
            Stop::Exec => {
                self.charge(EXEC_CALLS);
                self.after_exec().map(|()| Flow::Yield)
            }
            Stop::CallExit | Stop::Idle => Ok(Flow::Quiet),
        }
    }

    /// Suspends a thread that has used its slice. The instruction at which it stopped differs between runs.
    fn preempt(&mut self) -> io::Result<Flow> {
        self.add_caveat(&format!("was preempted after {} s of CPU time without a system call", SLICE.as_secs_f32()));
        self.thread().busy += SLICE;
        self.thread().state = State::Delayed(self.clock.now + PREEMPTION);
        if self.thread().busy < BUSY_MAX { Ok(Flow::Yield) } else { Err(io::ErrorKind::TimedOut.into()) }
    }

    /// Arranges the delivery of the signal at which the current thread stopped. Returns false if it is ignored.
    pub(crate) fn accept_signal(&mut self, tracee: &Tracee, signal: i32) -> io::Result<bool> {
        let status = tracee.proc_file("status");
        let is_in = |set| field(&status, set, 16) >> (signal - 1) & 1 == 1;
        match signal {
            _ if is_in("SigCgt:") => {}
            _ if is_in("SigIgn:") => return Ok(false),
            libc::SIGCHLD | libc::SIGCONT | libc::SIGURG | libc::SIGWINCH => return Ok(false),
            libc::SIGSTOP if tracee.tracer.watchdog.take_preemption() => return Ok(false),
            libc::SIGSTOP | libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU => {
                return Err(io::Error::other("it received a stop signal, and job control is not supported"));
            }
            _ => self.process().real_cpu_time = sys::cpu_time(tracee.pid),
        }
        self.thread().deliver = signal;
        Ok(true)
    }

    /// Turns the error that ended a turn into a message, unless the thread has simply died.
    fn explain(&mut self, error: &io::Error) -> Result<(), Error> {
        let process = self.command().name.clone();
        let Thread { tracee, inner_id, last_call, busy, .. } = self.thread();
        let call = call_name(*last_call);
        let seconds = BUSY_MAX.as_secs();
        let spinning = (*busy >= BUSY_MAX).then(|| (Verdict::Busy, tracee.proc_file("comm")));
        let (problem, name) = match tracee.tracer.watchdog.verdict().cloned().or(spinning) {
            Some((Verdict::Busy, name)) => {
                (format!("is in a busy loop: it used {seconds} s of CPU time after its last call, {call}"), name)
            }
            Some((Verdict::Blocked, name)) => (format!("blocked in {call}, which cannot wait in virtual time"), name),
            None if tracee.is_dying() => return Ok(()),
            None => (format!("cannot continue in virtual time at {call}: {error}"), tracee.proc_file("comm")),
        };
        Err(Error::Program { process, thread: format!("{inner_id} ({})", name.trim_end().escape_debug()), problem })
    }
}
