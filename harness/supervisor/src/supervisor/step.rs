//! Runs the threads in the turns that the scheduler draws, and handles their ptrace stops.

use std::{io, mem, sync::atomic::Ordering::Relaxed, time::Duration};

use super::{Flow, Supervisor};
use crate::{
    Error, Step,
    clock::{Expiry, MILLISECOND, Nanos},
    files::SyncEnd,
    guest::{
        Caller, Tracee,
        arch::{call_result, emulate_counter, emulate_cpuid},
        call::SideEffect,
        spin_loop::{self, SLICE},
        sys::Request,
        tracee::{Awaited, Preemption, Stop, proc_field},
        watchdog::{BUSY_MAX, Limit},
    },
    scheduler::SPIN_MAX,
    tally::CallKind,
};

/// The cost of a new program, in calls.
const EXEC_CALLS: u64 = 100;

const REMEDY: &str = "Use `ferret live` to run it in real time";
/// A live run has no images.
const REMEDY_WITH_IMAGES: &str = "Replace it by an entry of `[services]`, or start it yourself and add its address to \
                                  `outside` under `[application]`";

/// The end of a thread's run between two stops.
pub(super) struct Arrival {
    pub stop: Stop,
    /// The number of local calls, and of reads through the vDSO.
    calls: u64,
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
            self.tally.resume();
            self.failure = self.run(now).err();
            self.tally.add_work(CallKind::Scheduling);
        }
        self.log.flush();
        if let Some(error) = self.failure.clone() {
            self.kill_all();
            return Err(error);
        }
        self.sockets.announce_readable(&mut self.report);
        let outside = self.waits_for_outside().then_some(self.clock.now() + MILLISECOND);
        let next = [self.scheduler.next_due(), self.timers.next_due(), outside].into_iter().flatten().min();
        Ok(Step {
            events: self.report.finish_step(),
            next: next.map(|next| Duration::from_nanos(next).max(now)),
            reconfigured: self.sockets.take_reconfigured(),
            listened: self.sockets.take_listened(),
            monotonic_time: Duration::from_nanos(self.clock.monotonic()),
        })
    }

    fn run(&mut self, time: Duration) -> Result<(), Error> {
        let previous = self.clock.now();
        self.clock.set(time);
        let now = self.clock.now();
        self.log.set_time(now);
        self.follow_real_clock(now - previous);
        self.scheduler.clear_suspects();
        self.fire_timers();
        self.files.finish_syncs(|end| matches!(end, SyncEnd::At(time) if time <= now), true);
        while !self.setup.stop.load(Relaxed) {
            if self.report.ends_step() {
                return Ok(());
            }
            self.scheduler.cancel_idle_retries();
            if !self.scheduler.choose(now, &mut self.log) {
                let has_outside = self.sockets.outside().has_contacts();
                if self.scheduler.start_audit(now, &self.programs, has_outside, &mut self.log) {
                    continue;
                }
                return Ok(());
            }
            if let Err(error) = self.turn() {
                self.recover(&error)?;
            }
        }
        Err(Error::Stopped)
    }

    /// Handles the error that ended a turn. Returns `Ok` if the thread has simply died.
    pub(super) fn recover(&mut self, error: &io::Error) -> Result<(), Error> {
        self.explain(error)?;
        self.scheduler.clear_suspects();
        self.reap_dead();
        Ok(())
    }

    fn fire_timers(&mut self) {
        for expiry in self.timers.fire(&mut self.clock) {
            match expiry {
                Expiry::Readable(owner) => {
                    self.scheduler.retry_waits(|command, wait| command == owner && wait.is_polled());
                }
                Expiry::Signalled(pid) => self.scheduler.note_signal(|thread| thread.tracee().pid == pid),
            }
        }
    }

    /// If a thread waits for an outside server, sleeps until `elapsed` has also passed in real time.
    fn follow_real_clock(&mut self, elapsed: Nanos) {
        if elapsed == 0 || !self.sockets.outside().has_contacts() {
            return;
        }
        if self.waits_for_outside() {
            self.sockets.outside().wait_for_real_clock(elapsed, &self.setup.stop);
            self.scheduler.retry_waits(|_, wait| wait.outside);
        }
        self.sockets.outside_mut().note_advance();
    }

    fn waits_for_outside(&self) -> bool {
        let is_polled = self.sockets.outside().is_polled(&self.clock);
        self.scheduler.unpaused_threads().any(|thread| is_polled || thread.wait().is_some_and(|wait| wait.outside))
    }

    fn turn(&mut self) -> io::Result<()> {
        self.tally.add_work(CallKind::Scheduling);
        if let Some((wait, wakeup)) = self.scheduler.unpark() {
            let kind = CallKind::of_wait(wait.kind);
            let has_progressed = self.continue_wait(wait, Some(wakeup))?;
            self.tally.add_work(kind);
            if !has_progressed {
                return Ok(());
            }
        }

        let mut calls_left = u64::from(self.scheduler.begin_turn(&mut self.log));
        // A loop with a counter always stops at one instruction, where it may hold a lock. Its next call then wakes the
        // waiting thread, which must get the lock before the loop takes it again.
        let was_busy = self.scheduler.current().was_busy();
        if was_busy {
            calls_left = 1;
        }

        let mut flow = Flow::Counted;
        while calls_left > 0 && self.can_continue() {
            let Arrival { stop, calls } = self.run_to_stop(calls_left)?;
            flow = self.begin_stop(stop)?;
            calls_left = match flow {
                Flow::Quiet => calls_left.saturating_sub(calls),
                Flow::Counted | Flow::Begun => calls_left.saturating_sub(calls + 1),
                Flow::Yield | Flow::Killed => 0,
            };
        }
        self.finish_call(flow)?;
        if was_busy && self.scheduler.is_current_ready() {
            self.scheduler.delay(self.clock.now() + MILLISECOND, &mut self.log);
        }

        self.update_sockets();
        self.scheduler.retry_after_turn(&self.programs, self.files.has_named_pipes());
        if flow == Flow::Killed {
            self.reap_dead();
        }
        Ok(())
    }

    fn can_continue(&self) -> bool {
        let step_continues = !self.report.ends_step() && !self.setup.stop.load(Relaxed);
        step_continues && self.scheduler.can_continue(self.clock.now())
    }

    fn charge(&mut self, calls: u64) {
        let time = self.scheduler.charge(calls, self.clock.now());
        self.programs.process(self.scheduler.current().tracee().pid).add_virtual_cpu_time(time);
    }

    /// Runs the current thread to its next stop, and charges its calls on the way. With `calls_left`, the rest of its
    /// turn, it may make local calls.
    pub(super) fn run_to_stop(&mut self, calls_left: u64) -> io::Result<Arrival> {
        let tracee = self.scheduler.current().tracee().clone();
        self.init.vdso.publish(&self.clock.state());
        let side_effect = self.scheduler.current().side_effect();
        match side_effect {
            SideEffect::ReplacesDescriptors => self.descriptors().clear(),
            SideEffect::CreatesUnwatched => self.descriptors().has_unwatched.set(true),
            SideEffect::SetsFlags => self.descriptors().clear_flags(),
            SideEffect::EndsThreads | SideEffect::None => {}
        }
        let awaited = if side_effect == SideEffect::EndsThreads { Awaited::Any } else { Awaited::Own };
        self.allow_local_calls(calls_left);
        let stop = self.resume(&tracee, awaited);

        let local = self.init.vdso.end_local_calls();
        if local.calls > 0 {
            self.apply_local_calls(&local);
        }
        let clock_reads = self.init.vdso.reads() + local.clock_reads;
        if clock_reads > 0 {
            self.clock.note_reads(clock_reads);
            self.log.note(self.scheduler.current().name(), format_args!("reads a clock {clock_reads}x"));
        }
        let calls = local.calls + clock_reads;
        if calls > 0 {
            self.charge(calls);
        }
        Ok(Arrival { stop: stop?, calls })
    }

    /// Handles the current thread's stop, and charges it.
    pub(super) fn handle_stop(&mut self, stop: Stop) -> io::Result<Flow> {
        let flow = self.begin_stop(stop)?;
        self.finish_call(flow).map(|()| flow)
    }

    /// Executes a call that was left to the kernel, because the thread does not continue at once.
    fn finish_call(&mut self, flow: Flow) -> io::Result<()> {
        if flow == Flow::Begun {
            self.scheduler.current().tracee().run_to(Request::UntilCallExit, Stop::CallExit)?;
            self.tally.add_work(CallKind::Transfer);
        }
        Ok(())
    }

    /// Like [`Self::handle_stop`], but the caller must resume the thread or call [`Self::finish_call`].
    fn begin_stop(&mut self, stop: Stop) -> io::Result<Flow> {
        let flow = self.pass_on(stop)?;
        match flow {
            Flow::Quiet => {
                self.scheduler.charge_quiet(self.clock.now());
                self.programs.command_mut(self.scheduler.current().command()).file_accesses += 1;
            }
            Flow::Counted | Flow::Begun | Flow::Yield | Flow::Killed => self.charge(1),
        }
        Ok(flow)
    }

    fn pass_on(&mut self, stop: Stop) -> io::Result<Flow> {
        let tracee = self.scheduler.current().tracee().clone();
        match stop {
            Stop::CallEntry => self.dispatch(&Caller::arrived(tracee)),
            Stop::Signal(libc::SIGSEGV) if emulate_counter(tracee.tid, || self.clock.read(libc::CLOCK_MONOTONIC))? => {
                self.log.note(self.scheduler.current().name(), "reads the cycle counter");
                Ok(Flow::Counted)
            }
            Stop::Preempted(preemption) => self.preempt(preemption),
            Stop::Signal(signal) => self.accept_signal(&tracee, signal).map(|_| Flow::Quiet),
            Stop::Spawned { vfork } => self.add_child(&tracee, vfork).map(|()| Flow::Yield),
            Stop::Exec => {
                self.log.leave_call(self.scheduler.current().name(), 0);
                self.charge(EXEC_CALLS);
                self.after_exec().map(|()| Flow::Yield)
            }
            Stop::CallExit | Stop::Idle => Ok(Flow::Quiet),
        }
    }

    /// Runs the current thread to its next stop, and logs the result with which it leaves its call.
    ///
    /// The log may need an extra stop at the exit of the call. That stop is not returned, so it uses no budget.
    fn resume(&mut self, tracee: &Tracee, awaited: Awaited) -> io::Result<Stop> {
        let mut signal = self.scheduler.take_signal();
        let thread = self.scheduler.current().name();
        if self.log.awaits_result(thread) {
            if tracee.is_in_call() {
                // A signal is only delivered from a signal stop, so there is none to pass on here.
                match tracee.resume_awaiting(Request::UntilCallExit, 0, awaited)? {
                    Stop::CallExit => {}
                    stop => return Ok(stop),
                }
            }
            self.log.leave_call(thread, call_result(tracee)?);
        }

        // The scheduler does not see a trapped `cpuid`, so that a machine without the trap draws the same turns.
        loop {
            let mut draw_position = |length| self.scheduler.draw_position(length, &mut self.log);
            let stop = spin_loop::run(tracee, mem::take(&mut signal), awaited, &mut draw_position)?;
            let may_be_cpuid =
                stop == Stop::Signal(libc::SIGSEGV) && self.programs.process(tracee.pid).cpuid_trap.is_active();
            if !may_be_cpuid || !emulate_cpuid(tracee.tid)? {
                return Ok(stop);
            }
        }
    }

    fn preempt(&mut self, preemption: Preemption) -> io::Result<Flow> {
        if preemption == Preemption::Busy {
            let name = self.programs.command(self.scheduler.current().command()).name();
            let seconds = SLICE.as_secs_f32();
            self.report.add_caveat(format!("{name} was preempted after {seconds} s of CPU time without a system call"));
        }

        self.scheduler.preempt(preemption, self.clock.now(), &mut self.log);
        match self.scheduler.current().exceeded_limit() {
            Some(_) => Err(io::ErrorKind::TimedOut.into()),
            None => Ok(Flow::Yield),
        }
    }

    /// Arranges the delivery of the signal at which the current thread stopped. Returns false if it is ignored.
    pub(super) fn accept_signal(&mut self, tracee: &Tracee, signal: i32) -> io::Result<bool> {
        let status = tracee.proc_file("status");
        let is_in = |set| proc_field(&status, set, 16) >> (signal - 1) & 1 == 1;
        match signal {
            _ if is_in("SigCgt:") => {}
            _ if is_in("SigIgn:") => return Ok(false),
            libc::SIGCHLD | libc::SIGCONT | libc::SIGURG | libc::SIGWINCH => return Ok(false),
            libc::SIGSTOP | libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU => {
                return Err(io::Error::other("it received a stop signal, and job control is not supported"));
            }
            _ => self.programs.sample_cpu_time(tracee.pid),
        }
        self.log.note(self.scheduler.current().name(), format_args!("receives signal {signal}"));
        self.scheduler.deliver_signal(signal);
        Ok(true)
    }

    /// Turns the error that ended a turn into a message, unless the thread has simply died.
    fn explain(&mut self, error: &io::Error) -> Result<(), Error> {
        let thread = self.scheduler.current();
        let tracee = thread.tracee();
        let call = thread.last_call_name();
        let verdict = tracee.tracer.watchdog.verdict().cloned();
        let problem = match (verdict.as_ref().map(|verdict| verdict.limit), thread.exceeded_limit()) {
            (Some(Limit::Blocked), _) => format!("blocked in {call}, which cannot wait in virtual time"),
            (Some(Limit::Busy), _) | (None, Some(Preemption::Busy)) => {
                format!("is in a busy loop: it used {} s of CPU time after its last call, {call}", BUSY_MAX.as_secs())
            }
            (None, Some(Preemption::Spinning)) => format!(
                "is in a busy loop that no other thread has ended within {} s of its last call, {call}",
                Duration::from_nanos(SPIN_MAX).as_secs()
            ),
            (None, None) if tracee.is_dying() => return Ok(()),
            (None, None) => format!("cannot continue in virtual time at {call}: {error}"),
        };
        let remedy = if self.setup.containers.is_empty() { REMEDY } else { REMEDY_WITH_IMAGES };
        self.log.note(thread.name(), &problem);
        let name = verdict.map_or_else(|| tracee.proc_file("comm"), |verdict| verdict.thread_name);
        Err(Error::Program {
            process: self.programs.command(thread.command()).name().to_owned(),
            thread: format!("{} ({})", thread.inner_id(), name.trim_end().escape_debug()),
            problem: format!("{problem}. {remedy}"),
        })
    }
}
