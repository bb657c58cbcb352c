//! Blocking calls and futexes.
//!
//! No thread sleeps in the kernel, where it would wake up concurrently with the running thread. A blocking call is
//! attempted with an interrupt pending. If it would sleep, the kernel restarts it, and the thread is parked at the
//! entry. It is attempted again after anything that could let it finish.
//!
//! Some calls, such as `sendfile`, `splice` and terminal writes, check for signals before they do anything. So a
//! transfer on anything but a pipe or a socket is parked only if it also fails with `EAGAIN` when made non-blocking.

use std::io;

use super::{Flow, Supervisor};
use crate::{
    guest::{
        Caller, Sysno,
        abi::{SemaphoreOperation, Usage},
        call::{RESTART, RESTART_WITHOUT_HANDLER, Timeout, Unit, WaitKind, would_sleep},
        failure,
        sys::{self, Request},
        tracee::Stop,
    },
    readiness::{Polled, write_events},
    scheduler::Wakeup,
    wait::{FileKind, Wait},
};

impl Supervisor {
    pub(super) fn wait_call(&mut self, caller: &Caller, kind: WaitKind, timeout: Timeout) -> io::Result<Flow> {
        if has_semaphore_undo(caller) {
            self.system_v.note_undo();
        }
        let wait = Wait::with_timeout(caller, kind, timeout, &self.clock)?;
        // Other threads get a chance after an unlock, and after a sleep of no length.
        let flow = if kind == WaitKind::Lock || wait.is_emulated() { Flow::Yield } else { Flow::Counted };
        self.begin_wait(wait).map(|()| flow)
    }

    /// Finishes the current thread's new call, or parks the thread.
    pub(super) fn begin_wait(&mut self, wait: Box<Wait>) -> io::Result<()> {
        self.continue_wait(wait, None).map(drop)
    }

    /// Finishes the current thread's call, or parks the thread. Returns whether the call made any progress.
    /// A new call has no `wakeup`.
    pub(super) fn continue_wait(&mut self, mut wait: Box<Wait>, wakeup: Option<Wakeup>) -> io::Result<bool> {
        let before = wait.transferred();
        let ended = self.try_wait(&mut wait, wakeup);
        if ended.or_else(|error| wait.caller.answer_bad_argument(error).map(|()| true))? {
            wait.update_timeout(&self.clock);
            return Ok(true);
        }
        let progressed = wait.transferred() != before;
        wait.outside = self.sockets.outside().is_watched_by(&wait);
        self.scheduler.park(wait, progressed, &mut self.log);
        Ok(progressed)
    }

    /// Returns whether the call has ended. If not, the thread is at its entry.
    fn try_wait(&mut self, wait: &mut Wait, wakeup: Option<Wakeup>) -> io::Result<bool> {
        if wakeup.is_some_and(|wakeup| wakeup.woken) {
            return wait.caller.answer(0).map(|()| true);
        }
        if let WaitKind::Handshake(id) = wait.kind
            && let Some(result) = self.sockets.take_handshake_result(id)
        {
            return wait.caller.answer(result).map(|()| true);
        }
        let expired = wait.deadline.is_some_and(|deadline| self.clock.reach(deadline));
        let polled = match wakeup {
            Some(Wakeup { signalled: true, .. }) => Polled::Unknown,
            Some(Wakeup { retry: true, .. }) if wait.is_emulated() => Polled::Unknown,
            _ if wait.is_emulated() => Polled::Idle,
            // The scheduler has just found the descriptor ready.
            Some(Wakeup { retry: true, .. }) if !matches!(wait.kind, WaitKind::Epoll | WaitKind::Poll) => {
                Polled::Unknown
            }
            Some(_) => wait.poll()?,
            None if wait.only_polls() && !self.may_read_signal(&wait.caller) => wait.poll()?,
            None => Polled::Unknown,
        };
        if let Polled::Finished(result) = polled {
            self.add_socket_errors(wait, result)?;
            return wait.caller.answer(result).map(|()| true);
        }
        if matches!(polled, Polled::Unknown) {
            let result = loop {
                let result = self.attempt(wait)?;
                if would_sleep(result) {
                    break result;
                }
                if let Some(result) = self.after_attempt(wait, result)? {
                    return wait.caller.answer(result).map(|()| true);
                }
                wait.caller.reenter()?;
                if !wait.progress.is_some_and(|progress| self.continues_at_once(progress)) {
                    return Ok(false);
                }
                self.update_sockets();
            };
            if !expired {
                return self.restart(wait, result);
            }
        }
        if expired {
            self.sockets.outside_mut().note_empty_poll(wait, &self.clock);
            wait.time_out()?;
        }
        Ok(expired)
    }

    /// Returns whether a `signalfd` of the caller may be ready.
    fn may_read_signal(&self, caller: &Caller) -> bool {
        self.programs.command(self.scheduler.current().command()).reads_signals && sys::may_have_signal(caller.tid)
    }

    fn attempt(&mut self, wait: &Wait) -> io::Result<i64> {
        if let Some(progress) = wait.progress {
            self.relay_is_stale |= progress.kind == FileKind::Socket || progress.transfer.source.is_some();
            return self.attempt_transfer(wait, progress);
        }
        let result = match (wait.kind, &wait.pipe) {
            (WaitKind::Handshake(_), _) => None,
            (_, Some(pipe)) => pipe.attempt(&wait.caller)?,
            _ => Some(wait.caller.attempt(wait.attempt)?),
        };
        result.map_or_else(|| wait.caller.attempt_sleep(), Ok)
    }

    /// Returns the result for the program, or `None` if the call must continue.
    fn after_attempt(&mut self, wait: &mut Wait, result: i64) -> io::Result<Option<i64>> {
        let caller = &wait.caller;
        match wait.kind {
            WaitKind::Transfer => return self.after_transfer(wait, result),
            WaitKind::Accept if result >= 0 => {
                self.relay_is_stale = true;
                self.sockets.after_accept(caller, result as u64)?;
            }
            WaitKind::Connect if result == 0 => {
                let context = self.programs.context(caller, &self.clock, &mut self.report);
                self.sockets.outside_mut().after_connect(&context)?;
            }
            WaitKind::Epoll if result > 1 => write_events(caller, caller.read_array(caller.pointer(1), result as _)?)?,
            WaitKind::Child { usage } if result >= 0 => caller.write(usage, Usage::default())?,
            _ => {}
        }
        self.add_socket_errors(wait, result).map(|()| Some(result))
    }

    /// Corrects the output of a call that has polled descriptors.
    fn add_socket_errors(&self, wait: &Wait, result: i64) -> io::Result<()> {
        match wait.kind {
            WaitKind::Poll if result > 0 => self.sockets.add_poll_errors(&wait.caller),
            WaitKind::Epoll if result > 0 => self.sockets.add_epoll_errors(&wait.caller, result as usize),
            _ => Ok(()),
        }
    }

    /// Lets the kernel restart the call. Returns true if a signal interrupts it instead.
    fn restart(&mut self, wait: &Wait, result: i64) -> io::Result<bool> {
        let caller = &wait.caller;
        let code = if result == RESTART && wait.deadline.is_none() { RESTART } else { RESTART_WITHOUT_HANDLER };
        caller.registers.with_result(code).store(caller.tid)?;
        while let Stop::Signal(signal) = caller.resume(Request::Continue, 0)? {
            caller.registers.repair_restart(caller)?;
            if self.accept_signal(caller, signal)? {
                if let Some(count) = wait.transferred() {
                    caller.answer(count)?;
                }
                if let WaitKind::Sleep { remainder } = wait.kind
                    && let Some(deadline) = wait.deadline
                {
                    caller.write_time(remainder, self.clock.remaining(deadline), Unit::Nanos)?;
                }
                return Ok(true);
            }
        }
        caller.registers.repair_restart(caller)?;
        Ok(false)
    }

    pub(super) fn futex(&mut self, caller: &Caller) -> io::Result<Flow> {
        let futex = caller.pointer::<u32>(0);
        let operation = caller.args[1] as i32;
        let value = caller.args[2] as u32;
        let shared = operation & libc::FUTEX_PRIVATE_FLAG == 0;
        let kind = WaitKind::Futex { shared };
        let clock =
            if operation & libc::FUTEX_CLOCK_REALTIME == 0 { libc::CLOCK_MONOTONIC } else { libc::CLOCK_REALTIME };
        let mut wake = |futex, limit| self.scheduler.wake_futex(futex, shared, limit, &mut self.log);
        // Futex users tolerate spurious wake-ups, so the rare operations wake every waiter.
        let result = match operation & libc::FUTEX_CMD_MASK {
            libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET if caller.read(futex)? != value => failure(libc::EAGAIN),
            libc::FUTEX_WAIT => return self.wait_call(caller, kind, Timeout::Relative(3)),
            libc::FUTEX_WAIT_BITSET => return self.wait_call(caller, kind, Timeout::Absolute(3, clock)),
            libc::FUTEX_WAKE => wake(futex, value.max(1)),
            libc::FUTEX_WAKE_BITSET | libc::FUTEX_REQUEUE | libc::FUTEX_CMP_REQUEUE => {
                wake(futex, u32::MAX);
                caller.execute()?
            }
            libc::FUTEX_WAKE_OP => {
                wake(futex, u32::MAX);
                wake(caller.pointer(4), u32::MAX);
                caller.execute()?
            }
            libc::FUTEX_UNLOCK_PI | libc::FUTEX_TRYLOCK_PI => caller.execute()?,
            _ => return Err(io::Error::other("waiting for a priority-inheritance mutex is not supported")),
        };
        caller.answer(result).map(|()| Flow::Counted)
    }
}

fn has_semaphore_undo(caller: &Caller) -> bool {
    /// The kernel refuses more operations in one call.
    const OPERATIONS_MAX: u64 = 500;
    const SEM_UNDO: i16 = 0x1000;
    if ![Sysno::semop, Sysno::semtimedop].iter().any(|call| *call as u64 == caller.registers.number()) {
        return false;
    }
    let operations =
        caller.read_array::<SemaphoreOperation>(caller.pointer(1), caller.args[2].min(OPERATIONS_MAX) as _);
    operations.unwrap_or_default().iter().any(|operation| operation.flags & SEM_UNDO != 0)
}
