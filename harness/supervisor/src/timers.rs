//! `alarm`, `setitimer`, POSIX timers and `timerfd`, in virtual time.
//!
//! No kernel timer is ever armed. A `timerfd` is really a pipe, to which the supervisor writes when the timer expires.

use std::{
    fs::File,
    io::{self, Write},
    mem,
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::{
    Supervisor,
    call::{TimerCall, Unit},
    clock::{Deadline, Nanos, SECOND, is_cpu_clock},
    dispatch::invalid,
    sys::{self, Pid},
    tracee::{Caller, FileId, field, file_id, proc_file},
    x86_64::Sysno,
};

pub(crate) struct Timer {
    key: Key,
    action: Action,
    clock: i32,
    deadline: Option<Deadline>,
    interval: Nanos,
    /// Expirations since the last read of the descriptor, or those that the last signal stands for.
    expirations: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Key {
    /// One of the three timers of `setitimer`.
    Interval(Pid, i32),
    Posix(Pid, u32),
    Descriptor(FileId),
}

enum Action {
    Nothing,
    Signal { pid: Pid, tid: Option<Pid>, signal: i32, id: u32, value: u64 },
    Write { pipe: File, command: usize },
}

impl Timer {
    fn new(key: Key, action: Action, clock: i32) -> Self {
        Self { key, action, clock, deadline: None, interval: 0, expirations: 0 }
    }

    pub fn due(&self) -> Option<Nanos> {
        self.deadline.map(|deadline| deadline.due)
    }

    /// Returns whether the timer is deleted when process `pid` exits or, with `exec`, executes a program.
    pub fn ends_with(&self, pid: Pid, exec: bool) -> bool {
        match self.key {
            Key::Interval(owner, _) => owner == pid && !exec,
            Key::Posix(owner, _) => owner == pid,
            Key::Descriptor(_) => self.is_closed(),
        }
    }

    fn is_closed(&self) -> bool {
        let Action::Write { pipe, .. } = &self.action else { return false };
        poll(&mut [PollFd::new(pipe, PollFlags::ERR)], Some(&Timespec::default())) == Ok(1)
    }
}

impl Supervisor {
    pub(crate) fn timer_call(&mut self, caller: &Caller, call: TimerCall) -> io::Result<i64> {
        let [first, second, third, fourth, ..] = caller.args;
        let key = match call {
            TimerCall::Create => return self.create_posix_timer(caller).map(|()| 0),
            TimerCall::CreateFd => return self.create_descriptor_timer(caller),
            TimerCall::Alarm => self.interval_timer(caller.pid, libc::ITIMER_REAL),
            TimerCall::SetInterval | TimerCall::GetInterval => self.interval_timer(caller.pid, first as i32),
            TimerCall::SetFd | TimerCall::GetFd => Key::Descriptor(caller.fd_id(first).ok_or_else(invalid)?),
            _ => Key::Posix(caller.pid, first as u32),
        };
        let index = self.find_timer(key).ok_or_else(invalid)?;
        match call {
            TimerCall::Alarm => {
                let left = self.time_left(index);
                let time = u64::from(first as u32) * SECOND;
                self.timers[index].deadline = (time > 0).then(|| self.clock.after(time));
                self.timers[index].interval = 0;
                return Ok(left.div_ceil(SECOND) as i64);
            }
            TimerCall::SetInterval => self.set_timer(caller, index, [0, second, third], Unit::Micros)?,
            TimerCall::Set | TimerCall::SetFd => self.set_timer(caller, index, [second, third, fourth], Unit::Nanos)?,
            TimerCall::GetInterval => self.get_timer(caller, index, second, Unit::Micros)?,
            TimerCall::Overrun => return Ok(self.timers[index].expirations.saturating_sub(1) as i64),
            TimerCall::Delete => drop(self.timers.remove(index)),
            _ => self.get_timer(caller, index, second, Unit::Nanos)?,
        }
        Ok(0)
    }

    fn find_timer(&self, key: Key) -> Option<usize> {
        self.timers.iter().position(|timer| timer.key == key)
    }

    fn interval_timer(&mut self, pid: Pid, which: i32) -> Key {
        let key = Key::Interval(pid, which);
        if self.find_timer(key).is_none() && (libc::ITIMER_REAL..=libc::ITIMER_PROF).contains(&which) {
            let clock = if which == libc::ITIMER_REAL { libc::CLOCK_MONOTONIC } else { libc::CLOCK_PROCESS_CPUTIME_ID };
            let action = Action::Signal { pid, tid: None, signal: libc::SIGALRM, id: 0, value: 0 };
            self.timers.push(Timer::new(key, action, clock));
        }
        key
    }

    fn create_posix_timer(&mut self, caller: &Caller) -> io::Result<()> {
        let [clock, event, output, ..] = caller.args;
        let pid = caller.pid;
        let id = (0..u32::MAX).find(|id| self.find_timer(Key::Posix(pid, *id)).is_none()).ok_or_else(invalid)?;
        let [value, how, target] =
            if event == 0 { [id.into(), libc::SIGALRM as u64, 0] } else { caller.read_words(event)? };
        let signal = how as i32;
        let action = match (how >> 32) as i32 {
            libc::SIGEV_NONE => Action::Nothing,
            _ if !(1..=64).contains(&signal) => return Err(invalid()),
            libc::SIGEV_THREAD_ID => {
                let thread = self.threads.iter().find(|thread| thread.inner_id == target as Pid).ok_or_else(invalid)?;
                Action::Signal { pid, tid: Some(thread.tracee.tid), signal, id, value }
            }
            _ => Action::Signal { pid, tid: None, signal, id, value },
        };
        self.timers.push(Timer::new(Key::Posix(pid, id), action, clock as i32));
        caller.write(output, &id.to_ne_bytes())
    }

    fn create_descriptor_timer(&mut self, caller: &Caller) -> io::Result<i64> {
        self.timers.retain(|timer| !timer.is_closed());
        let ends = self.scratch(caller, &[])?;
        let result = caller.inject(Sysno::pipe2, &[ends, caller.args[1]])?;
        if result < 0 {
            return Ok(result);
        }
        let reader = caller.read_int(ends)?;
        let writer = caller.read_int(ends + 4)?;
        let pipe = caller.open_pipe(writer.into(), true)?;
        caller.inject(Sysno::close, &[writer.into()])?;
        let key = Key::Descriptor(file_id(&pipe.metadata()?));
        let command = self.thread().command;
        self.timers.push(Timer::new(key, Action::Write { pipe, command }, caller.args[0] as i32));
        Ok(reader.into())
    }

    /// Returns zero only for a disarmed timer.
    fn time_left(&self, index: usize) -> Nanos {
        self.timers[index].deadline.map_or(0, |deadline| self.clock.remaining(deadline).max(Unit::Micros as Nanos))
    }

    fn get_timer(&self, caller: &Caller, index: usize, output: u64, unit: Unit) -> io::Result<()> {
        if output == 0 {
            return Ok(());
        }
        caller.write_time(output, self.timers[index].interval, unit)?;
        caller.write_time(output + 16, self.time_left(index), unit)
    }

    fn set_timer(&mut self, caller: &Caller, index: usize, [flags, new, old]: [u64; 3], unit: Unit) -> io::Result<()> {
        let interval = caller.read_time(new, unit)?;
        let time = caller.read_time(new + 16, unit)?;
        self.get_timer(caller, index, old, unit)?;
        let timer = &mut self.timers[index];
        timer.interval = interval;
        timer.deadline = match time {
            0 => None,
            _ if is_cpu_clock(timer.clock) => return Err(io::Error::other("timers on CPU time are not supported")),
            _ if flags as i32 & libc::TIMER_ABSTIME != 0 => Some(self.clock.at(timer.clock, time)),
            _ => Some(self.clock.after(time)),
        };
        if mem::take(&mut timer.expirations) > 0 && matches!(timer.key, Key::Descriptor(_)) {
            caller.inject(Sysno::read, &[caller.args[0], self.scratch(caller, &[])?, 8])?;
        }
        Ok(())
    }

    /// If `file` is a `timerfd`, returns and resets its number of expirations.
    pub(crate) fn take_expirations(&mut self, file: FileId) -> Option<u64> {
        self.find_timer(Key::Descriptor(file)).map(|index| mem::take(&mut self.timers[index].expirations))
    }

    pub(crate) fn fire_timers(&mut self) {
        let now = self.clock.now;
        self.timers.retain(|timer| !(timer.due().is_some_and(|due| due <= now) && timer.is_closed()));
        for index in 0..self.timers.len() {
            let timer = &mut self.timers[index];
            let Some(deadline) = timer.deadline.filter(|deadline| self.clock.reach(*deadline)) else { continue };
            let count = 1 + (self.clock.visible - deadline.exact).checked_div(timer.interval).unwrap_or(0);
            timer.deadline = (timer.interval > 0).then(|| self.clock.deadline(deadline.exact + count * timer.interval));
            timer.expirations += count;
            match timer.action {
                Action::Write { ref mut pipe, command } if timer.expirations == count => {
                    // The pipe is open and empty. The real count replaces these bytes when they are read.
                    let _ = pipe.write(&[0; 8]);
                    self.retry_waits(|owner, wait| owner == command && wait.is_polled());
                }
                // A periodic timer has at most one signal queued.
                Action::Signal { pid, tid, signal, id, value }
                    if timer.expirations == count || !is_pending(tid.unwrap_or(pid), signal) =>
                {
                    timer.expirations = count;
                    let mut info = [0; 16];
                    let code = u64::from(libc::SI_TIMER as u32);
                    info[..4].copy_from_slice(&[signal as u64, code, (count - 1) << 32 | u64::from(id), value]);
                    sys::queue_signal(pid, tid, signal, &info);
                    self.threads.iter_mut().for_each(|thread| thread.signalled |= thread.tracee.pid == pid);
                }
                _ => {}
            }
        }
    }
}

fn is_pending(tid: Pid, signal: i32) -> bool {
    let status = proc_file(tid, "status");
    (field(&status, "SigPnd:", 16) | field(&status, "ShdPnd:", 16)) >> (signal - 1) & 1 == 1
}
