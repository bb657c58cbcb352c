//! Blocking calls and futexes.
//!
//! No thread sleeps in the kernel, where it would wake up concurrently with the running thread. A blocking call is
//! attempted with an interrupt pending. If it would sleep, the kernel restarts it, and the thread is parked at the
//! entry. It is attempted again after anything that could let it finish. The kernel therefore knows of no futex
//! waiters, and wake-ups are delivered here.

use std::io;

use rand::seq::SliceRandom;

use crate::{
    Supervisor,
    call::{Timeout, Unit, WaitKind, failure},
    clock::{Deadline, MILLISECOND, USAGE_BYTES},
    dispatch::answer_bad_argument,
    lifecycle::State,
    named_pipe::PipeOpen,
    schedule::Flow,
    sys::Request,
    tracee::{Caller, PAGE, Stop},
    transfer::Progress,
    x86_64::{Registers, Sysno},
};

/// The kernel's internal result for a call that restarts unless a signal handler runs (`ERESTARTNOHAND`).
const RESTART_WITHOUT_HANDLER: i64 = -514;
/// The kernel's internal result for a call that also restarts after a handler with `SA_RESTART` (`ERESTARTSYS`).
const RESTART: i64 = -512;

/// Returns whether an attempt ended because the call would have slept.
pub(crate) fn would_sleep(result: i64) -> bool {
    result == failure(libc::EINTR) || (-516..=RESTART).contains(&result)
}

/// Leaves the thread as an attempt does that would have slept, so that the kernel delivers its signals.
pub(crate) fn attempt_sleep(caller: &Caller) -> io::Result<i64> {
    caller.attempt(caller.registers.with_call(Sysno::ppoll, &[])).map(|_| RESTART)
}

/// A blocking call in progress.
pub(crate) struct Wait {
    pub caller: Caller,
    pub kind: WaitKind,
    /// The call to attempt. It has no timeout.
    pub attempt: Registers,
    pub deadline: Option<Deadline>,
    /// Where the program expects the remaining time.
    remainder: Option<(u64, Unit)>,
    pub progress: Option<Progress>,
    pub pipe: Option<PipeOpen>,
    /// Whether the call may be able to finish.
    pub retry: bool,
    woken: bool,
    /// Whether it waits for a socket that leads outside the supervisor.
    pub outside: bool,
}

impl Wait {
    pub fn new(caller: &Caller, kind: WaitKind, deadline: Option<Deadline>) -> Box<Self> {
        Box::new(Self {
            caller: caller.clone(),
            kind,
            attempt: caller.registers,
            deadline,
            remainder: None,
            progress: None,
            pipe: None,
            retry: false,
            woken: false,
            outside: false,
        })
    }

    /// Returns whether the wait can end without a signal, a death, a futex wake-up, a handshake or a timeout.
    pub fn is_polled(&self) -> bool {
        !self.is_emulated() && !matches!(self.kind, WaitKind::Signal | WaitKind::Child { .. })
    }

    /// Returns whether the wait needs an attempt only to receive a signal.
    fn is_emulated(&self) -> bool {
        matches!(self.kind, WaitKind::Sleep { .. } | WaitKind::Futex { .. } | WaitKind::Handshake(_))
    }

    fn transferred(&self) -> Option<i64> {
        self.progress.as_ref().map(|progress| progress.done as i64).filter(|done| *done > 0)
    }

    fn time_out(&self) -> io::Result<i64> {
        Ok(match self.kind {
            WaitKind::Sleep { .. } | WaitKind::Poll | WaitKind::Epoll => 0,
            WaitKind::Select => {
                let empty = vec![0; select_bytes(&self.caller)];
                self.caller.args[1..4].iter().try_for_each(|set| self.caller.write(*set, &empty))?;
                0
            }
            WaitKind::Futex { .. } => failure(libc::ETIMEDOUT),
            WaitKind::Connect | WaitKind::Handshake(_) => failure(libc::EINPROGRESS),
            WaitKind::Transfer if self.progress.is_some_and(|progress| progress.is_terminal()) => 0,
            _ => self.transferred().unwrap_or(failure(libc::EAGAIN)),
        })
    }
}

/// Returns the size of each descriptor set of a `select` call. The kernel limits it to the descriptor table.
pub(crate) fn select_bytes(caller: &Caller) -> usize {
    let mut count = u64::from(caller.args[0] as u32);
    if count > libc::FD_SETSIZE as u64 {
        count = count.min(crate::tracee::field(&caller.proc_file("status"), "FDSize:", 10));
    }
    count.div_ceil(8) as usize
}

impl Supervisor {
    pub(crate) fn wait_call(&mut self, caller: &Caller, kind: WaitKind, timeout: Timeout) -> io::Result<Flow> {
        let mut wait = Wait::new(caller, kind, None);
        let args = caller.args;
        let timed = match timeout {
            Timeout::Millis(index) if args[index] as i32 >= 0 => {
                Some((index, u64::MAX, self.clock.after(u64::from(args[index] as u32) * MILLISECOND)))
            }
            Timeout::Relative(index) if args[index] != 0 => {
                Some((index, 0, self.clock.after(caller.read_time(args[index], Unit::Nanos)?)))
            }
            Timeout::Updated(index, unit) if args[index] != 0 => {
                wait.remainder = Some((args[index], unit));
                Some((index, 0, self.clock.after(caller.read_time(args[index], unit)?)))
            }
            Timeout::Absolute(index, clock) if args[index] != 0 => {
                Some((index, 0, self.clock.at(clock, caller.read_time(args[index], Unit::Nanos)?)))
            }
            _ => None,
        };
        if let Some((index, unlimited, deadline)) = timed {
            wait.attempt = wait.attempt.with_arg(index, unlimited);
            wait.deadline = Some(deadline);
        }
        if matches!(kind, WaitKind::Sleep { .. }) {
            wait.attempt = wait.attempt.with_call(Sysno::ppoll, &[]);
        }
        // Other threads get a chance after an unlock, and after a sleep of no length.
        let flow = if kind == WaitKind::Lock || wait.is_emulated() { Flow::Yield } else { Flow::Counted };
        self.continue_wait(wait, false).map(|_| flow)
    }

    /// Finishes the current thread's call, or parks the thread. Returns whether the call made any progress.
    pub(crate) fn continue_wait(&mut self, mut wait: Box<Wait>, signalled: bool) -> io::Result<bool> {
        let before = wait.transferred();
        let ended = self.try_wait(&mut wait, signalled);
        if ended.or_else(|error| answer_bad_argument(&wait.caller, error).map(|()| true))? {
            if let (Some((address, unit)), Some(deadline)) = (wait.remainder, wait.deadline) {
                // The kernel also ignores a timeout in read-only memory.
                let _ = wait.caller.write_time(address, self.clock.remaining(deadline), unit);
            }
            return Ok(true);
        }
        let progressed = wait.transferred() != before;
        wait.retry = progressed;
        wait.outside = self.watches_outside(&wait);
        self.thread().state = State::Waiting(wait);
        Ok(progressed)
    }

    /// Returns whether the call has ended. If not, the thread is at its entry.
    fn try_wait(&mut self, wait: &mut Wait, signalled: bool) -> io::Result<bool> {
        if wait.woken {
            return wait.caller.answer(0).map(|()| true);
        }
        if let WaitKind::Handshake(id) = wait.kind
            && let Some(result) = self.take_handshake_result(id)
        {
            return wait.caller.answer(result).map(|()| true);
        }
        let expired = wait.deadline.is_some_and(|deadline| self.clock.reach(deadline));
        if signalled || wait.retry || !wait.is_emulated() {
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
                self.update_network();
            };
            if !expired {
                return self.restart(wait, result);
            }
        }
        if expired {
            self.note_empty_poll(wait);
            wait.caller.answer(wait.time_out()?)?;
        }
        Ok(expired)
    }

    fn attempt(&mut self, wait: &Wait) -> io::Result<i64> {
        if let Some(progress) = wait.progress {
            return self.attempt_transfer(wait, progress);
        }
        let result = match (wait.kind, &wait.pipe) {
            (WaitKind::Handshake(_), _) => None,
            (_, Some(pipe)) => pipe.attempt(&wait.caller)?,
            _ => Some(wait.caller.attempt(wait.attempt)?),
        };
        result.map_or_else(|| attempt_sleep(&wait.caller), Ok)
    }

    /// Returns the result for the program, or `None` if the call must continue.
    fn after_attempt(&mut self, wait: &mut Wait, result: i64) -> io::Result<Option<i64>> {
        match wait.kind {
            WaitKind::Transfer => return self.after_transfer(wait, result),
            WaitKind::Accept if result >= 0 => self.after_accept(&wait.caller, result as u64)?,
            WaitKind::Connect if result == 0 => self.after_real_connect(&wait.caller)?,
            WaitKind::Poll if result > 0 => self.network.add_poll_errors(&wait.caller)?,
            WaitKind::Epoll if result > 0 => self.network.add_epoll_errors(&wait.caller, result as usize)?,
            WaitKind::Child { usage } if result >= 0 => wait.caller.write(usage, &[0; USAGE_BYTES])?,
            _ => {}
        }
        Ok(Some(result))
    }

    /// Lets the kernel restart the call. Returns true if a signal interrupts it instead.
    fn restart(&mut self, wait: &Wait, result: i64) -> io::Result<bool> {
        let caller = &wait.caller;
        let code = if result == RESTART && wait.deadline.is_none() { RESTART } else { RESTART_WITHOUT_HANDLER };
        caller.registers.with_result(code).store(caller.tid)?;
        while let Stop::Signal(signal) = caller.resume(Request::Continue, 0)? {
            if self.accept_signal(caller, signal)? {
                if let Some(count) = wait.transferred() {
                    caller.answer(count)?;
                }
                if let (WaitKind::Sleep { remainder }, Some(deadline)) = (wait.kind, wait.deadline) {
                    caller.write_time(remainder, self.clock.remaining(deadline), Unit::Nanos)?;
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Schedules another attempt for the waits that `select` accepts. It also receives the index of their command.
    pub(crate) fn retry_waits(&mut self, select: impl Fn(usize, &Wait) -> bool) {
        for thread in &mut self.threads {
            if let State::Waiting(wait) = &mut thread.state {
                wait.retry |= select(thread.command, wait);
            }
        }
    }

    /// Retries the waits that the current thread may have ended.
    pub(crate) fn retry_after_turn(&mut self) {
        let command = self.thread().command;
        for (index, thread) in self.threads.iter_mut().enumerate() {
            if let State::Waiting(wait) = &mut thread.state {
                let owner = &self.commands[thread.command];
                let related = thread.command == command || owner.shares_descriptors || !self.named_pipes.is_empty();
                wait.retry |= index != self.current && wait.is_polled() && (related || wait.kind == WaitKind::Lock);
                thread.signalled |= related && owner.gets_kernel_signals;
            }
        }
    }

    /// Retries the waits that a death may have ended. The kernel changes futexes for `pthread_join` and robust mutexes.
    pub(crate) fn retry_after_death(&mut self) {
        self.retry_waits(|_, wait| wait.is_polled() || wait.kind == WaitKind::Futex { shared: true });
    }

    pub(crate) fn futex(&mut self, caller: &Caller) -> io::Result<Flow> {
        let [address, operation, value, _, second, _] = caller.args;
        let operation = operation as i32;
        let value = value as u32;
        let shared = operation & libc::FUTEX_PRIVATE_FLAG == 0;
        let kind = WaitKind::Futex { shared };
        let clock =
            if operation & libc::FUTEX_CLOCK_REALTIME == 0 { libc::CLOCK_MONOTONIC } else { libc::CLOCK_REALTIME };
        // Futex users tolerate spurious wake-ups, so the rare operations wake every waiter.
        let result = match operation & libc::FUTEX_CMD_MASK {
            libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET if caller.read_int(address)? != value => failure(libc::EAGAIN),
            libc::FUTEX_WAIT => return self.wait_call(caller, kind, Timeout::Relative(3)),
            libc::FUTEX_WAIT_BITSET => return self.wait_call(caller, kind, Timeout::Absolute(3, clock)),
            libc::FUTEX_WAKE => self.wake(caller, address, shared, value.max(1)),
            libc::FUTEX_WAKE_BITSET | libc::FUTEX_REQUEUE | libc::FUTEX_CMP_REQUEUE => {
                self.wake(caller, address, shared, u32::MAX);
                caller.execute()?
            }
            libc::FUTEX_WAKE_OP => {
                self.wake(caller, address, shared, u32::MAX);
                self.wake(caller, second, shared, u32::MAX);
                caller.execute()?
            }
            libc::FUTEX_UNLOCK_PI | libc::FUTEX_TRYLOCK_PI => caller.execute()?,
            _ => return Err(io::Error::other("waiting for a priority-inheritance mutex is not supported")),
        };
        caller.answer(result).map(|()| Flow::Counted)
    }

    /// Wakes up to `limit` waiters, chosen by the seed, and returns their number.
    fn wake(&mut self, caller: &Caller, address: u64, shared: bool, limit: u32) -> i64 {
        let mut waiters = Vec::new();
        for thread in &mut self.threads {
            let State::Waiting(wait) = &mut thread.state else { continue };
            if wait.kind != (WaitKind::Futex { shared }) || wait.woken {
                continue;
            }
            if wait.caller.pid == caller.pid && wait.caller.args[0] == address {
                waiters.push(wait);
            } else if shared && wait.caller.args[0] % PAGE == address % PAGE {
                // This may be another mapping of the same word. The attempt ends the wait if the word has changed.
                wait.retry = true;
            }
        }
        let (chosen, _) = waiters.partial_shuffle(&mut self.order, limit as usize);
        chosen.iter_mut().for_each(|wait| (wait.woken, wait.retry) = (true, true));
        chosen.len() as i64
    }
}
