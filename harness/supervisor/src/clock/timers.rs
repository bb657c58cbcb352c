//! `alarm`, `setitimer`, POSIX timers and `timerfd`, in virtual time.
//!
//! Computing takes almost no virtual time, so a timer on a CPU clock stays armed and never expires.
//!
//! No kernel timer is ever armed. A `timerfd` is really a pipe, to which the supervisor writes when the timer expires.

use std::{
    fs::File,
    io::{self, Write},
    mem,
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::{Deserialize, Serialize};

use super::{Clock, Deadline, Nanos, SECOND, is_cpu_clock};
use crate::{
    ProcessId,
    guest::{
        Caller, FileId, GuestPtr, Pid, Sysno,
        abi::{SignalEvent, TimerSetting, TimerSignalInfo},
        call::{TimerCall, Unit},
        file_id, invalid,
        memory::field,
        sys,
        tracee::{pending_signals, proc_file},
    },
    kernel::{Handle, Obstacle, Restored, Saver},
    programs::Context,
};

/// The timers of all programs, in order of creation.
#[derive(Default)]
pub(crate) struct Timers {
    timers: Vec<Timer>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SavedTimers(Vec<Timer<Handle>>);

/// The effect of a timer that has expired.
pub(crate) enum Expiry {
    /// A `timerfd` of this command has become readable.
    Readable(ProcessId),
    /// This process has been sent a signal.
    Signalled(Pid),
}

/// `P` is the pipe of a `timerfd`.
#[derive(Clone, Serialize, Deserialize)]
struct Timer<P = File> {
    key: Key,
    action: Action<P>,
    clock: i32,
    deadline: Option<Deadline>,
    /// The setting of an armed timer on a CPU clock, which has no deadline.
    cpu_time_left: Nanos,
    interval: Nanos,
    /// Expirations since the last read of the descriptor, or those that the last signal stands for.
    expirations: u64,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Key {
    /// One of the three timers of `setitimer`.
    Interval(Pid, i32),
    Posix(Pid, u32),
    Descriptor(FileId),
}

#[derive(Clone, Serialize, Deserialize)]
enum Action<P = File> {
    Nothing,
    Signal { pid: Pid, tid: Option<Pid>, signal: i32, id: u32, value: u64 },
    Write { pipe: P, command: ProcessId },
}

/// The arguments of a call that sets a timer.
struct Change {
    flags: i32,
    new: GuestPtr<TimerSetting>,
    old: GuestPtr<TimerSetting>,
    unit: Unit,
}

impl<P> Timer<P> {
    fn map_pipe<T, E>(&self, map: impl FnOnce(&P) -> Result<T, E>) -> Result<Timer<T>, E> {
        let action = match self.action {
            Action::Nothing => Action::Nothing,
            Action::Signal { pid, tid, signal, id, value } => Action::Signal { pid, tid, signal, id, value },
            Action::Write { ref pipe, command } => Action::Write { pipe: map(pipe)?, command },
        };
        let Self { key, clock, deadline, cpu_time_left, interval, expirations, .. } = *self;
        Ok(Timer { key, action, clock, deadline, cpu_time_left, interval, expirations })
    }
}

impl Timer {
    /// Replaces the ids of the original's processes and files with those of the copy.
    fn translate(&mut self, restored: &Restored) {
        match &mut self.key {
            Key::Interval(pid, _) | Key::Posix(pid, _) => *pid = restored.thread(*pid).pid,
            Key::Descriptor(file) => *file = restored.file(*file).expect("the timer's pipe was saved"),
        }
        if let Action::Signal { pid, tid, .. } = &mut self.action {
            *pid = restored.thread(*pid).pid;
            match tid.map(|tid| restored.id(tid)) {
                // The thread has ended.
                Some(None) => self.action = Action::Nothing,
                copy => *tid = copy.flatten(),
            }
        }
    }

    fn new(key: Key, action: Action, clock: i32) -> Self {
        Self { key, action, clock, deadline: None, cpu_time_left: 0, interval: 0, expirations: 0 }
    }

    fn due(&self) -> Option<Nanos> {
        self.deadline.map(Deadline::due)
    }

    /// Returns whether the timer is deleted when process `pid` exits or, with `exec`, executes a program.
    fn ends_with(&self, pid: Pid, exec: bool) -> bool {
        match self.key {
            Key::Interval(owner, _) => owner == pid && !exec,
            Key::Posix(owner, _) => owner == pid,
            Key::Descriptor(_) => self.is_closed(),
        }
    }

    /// Returns zero only for a disarmed timer.
    fn time_left(&self, clock: &Clock) -> Nanos {
        self.deadline.map_or(self.cpu_time_left, |deadline| clock.remaining(deadline).max(Unit::Micros as Nanos))
    }

    fn get(&self, context: &Context, output: GuestPtr<TimerSetting>, unit: Unit) -> io::Result<()> {
        if output.is_null() {
            return Ok(());
        }
        context.caller.write_time(field!(output, TimerSetting.interval), self.interval, unit)?;
        context.caller.write_time(field!(output, TimerSetting.first), self.time_left(context.clock), unit)
    }

    fn set(&mut self, context: &mut Context, change: Change) -> io::Result<()> {
        let Change { flags, new, old, unit } = change;
        let caller = context.caller;
        let interval = caller.read_time(field!(new, TimerSetting.interval), unit)?;
        let time = caller.read_time(field!(new, TimerSetting.first), unit)?;
        self.get(context, old, unit)?;
        self.interval = interval;
        self.cpu_time_left = if is_cpu_clock(self.clock) { time } else { 0 };
        self.deadline = match time {
            0 => None,
            _ if is_cpu_clock(self.clock) => None,
            _ if flags & libc::TIMER_ABSTIME != 0 => Some(context.clock.at(self.clock, time)),
            _ => Some(context.clock.after(time)),
        };
        if mem::take(&mut self.expirations) > 0 && matches!(self.key, Key::Descriptor(_)) {
            caller.inject(Sysno::read, &[caller.args[0], context.scratch::<u64>()?.address(), 8])?;
        }
        Ok(())
    }

    /// Expires the timer if it is due, and restarts it if it is periodic.
    fn fire(&mut self, clock: &mut Clock) -> Option<Expiry> {
        let deadline = self.deadline.filter(|deadline| clock.reach(*deadline))?;
        let count = 1 + (clock.visible - deadline.exact).checked_div(self.interval).unwrap_or(0);
        self.deadline = (self.interval > 0).then(|| clock.deadline(deadline.exact + count * self.interval));
        let is_first = self.expirations == 0;
        self.expirations += count;
        match self.action {
            Action::Write { ref mut pipe, command } if is_first => {
                // The pipe is open and empty. The real count replaces these bytes when they are read.
                let _ = pipe.write(&[0; 8]);
                Some(Expiry::Readable(command))
            }
            // A periodic timer has at most one signal queued.
            Action::Signal { pid, tid, signal, id, value } if is_first || !is_pending(tid.unwrap_or(pid), signal) => {
                self.expirations = count;
                let overruns = (count - 1) as u32;
                let code = libc::SI_TIMER;
                let info = TimerSignalInfo { signal, code, timer: id, overruns, value, ..TimerSignalInfo::default() };
                sys::queue_signal(pid, tid, &info);
                Some(Expiry::Signalled(pid))
            }
            _ => None,
        }
    }

    fn is_closed(&self) -> bool {
        let Action::Write { pipe, .. } = &self.action else { return false };
        poll(&mut [PollFd::new(pipe, PollFlags::ERR)], Some(&Timespec::default())) == Ok(1)
    }
}

impl Timers {
    /// Handles a call, and returns its result. `find_thread` translates a thread id that programs see.
    pub fn handle(
        &mut self,
        context: &mut Context,
        call: TimerCall,
        find_thread: impl FnOnce(Pid) -> Option<Pid>,
    ) -> io::Result<i64> {
        let caller = context.caller;
        let first = caller.args[0];
        let key = match call {
            TimerCall::Create => return self.create_posix_timer(caller, find_thread).map(|()| 0),
            TimerCall::CreateFd => return self.create_descriptor_timer(context),
            TimerCall::Alarm => self.interval_timer(caller.pid, libc::ITIMER_REAL),
            TimerCall::SetInterval | TimerCall::GetInterval => self.interval_timer(caller.pid, first as i32),
            TimerCall::SetFd | TimerCall::GetFd => Key::Descriptor(caller.fd_id(first).ok_or_else(invalid)?),
            _ => Key::Posix(caller.pid, first as u32),
        };
        let index = self.find(key).ok_or_else(invalid)?;
        let timer = &mut self.timers[index];
        match call {
            TimerCall::Alarm => {
                let left = timer.time_left(context.clock);
                let time = u64::from(first as u32) * SECOND;
                timer.deadline = (time > 0).then(|| context.clock.after(time));
                timer.interval = 0;
                return Ok(left.div_ceil(SECOND) as i64);
            }
            TimerCall::SetInterval => {
                let change = Change { flags: 0, new: caller.pointer(1), old: caller.pointer(2), unit: Unit::Micros };
                timer.set(context, change)?;
            }
            TimerCall::Set | TimerCall::SetFd => {
                let flags = caller.args[1] as i32;
                let change = Change { flags, new: caller.pointer(2), old: caller.pointer(3), unit: Unit::Nanos };
                timer.set(context, change)?;
            }
            TimerCall::GetInterval => timer.get(context, caller.pointer(1), Unit::Micros)?,
            TimerCall::Overrun => return Ok(timer.expirations.saturating_sub(1) as i64),
            TimerCall::Delete => drop(self.timers.remove(index)),
            _ => timer.get(context, caller.pointer(1), Unit::Nanos)?,
        }
        Ok(0)
    }

    /// Returns the time of the step in which the next timer expires.
    pub fn next_due(&self) -> Option<Nanos> {
        self.timers.iter().filter_map(Timer::due).min()
    }

    /// Expires the timers that are due.
    pub fn fire(&mut self, clock: &mut Clock) -> Vec<Expiry> {
        self.timers.retain(|timer| !(timer.due().is_some_and(|due| due <= clock.now) && timer.is_closed()));
        self.timers.iter_mut().filter_map(|timer| timer.fire(clock)).collect()
    }

    /// If `file` is a `timerfd`, returns and resets its number of expirations.
    pub fn take_expirations(&mut self, file: FileId) -> Option<u64> {
        self.find(Key::Descriptor(file)).map(|index| mem::take(&mut self.timers[index].expirations))
    }

    /// Returns whether the pipe `file` stands for a `timerfd`.
    pub fn is_timer(&self, file: FileId) -> bool {
        self.find(Key::Descriptor(file)).is_some()
    }

    pub fn save(&self, saver: &mut Saver) -> Result<SavedTimers, Obstacle> {
        let timers = self.timers.iter().map(|timer| timer.map_pipe(|pipe| saver.keep(pipe)));
        timers.collect::<Result<_, _>>().map(SavedTimers)
    }

    pub fn restore(SavedTimers(saved): &SavedTimers, restored: &Restored) -> io::Result<Self> {
        let timers = saved.iter().map(|timer| timer.map_pipe(|pipe| restored.descriptor(pipe)));
        let mut timers: Vec<Timer> = timers.collect::<io::Result<_>>()?;
        timers.iter_mut().for_each(|timer| timer.translate(restored));
        Ok(Self { timers })
    }

    pub fn after_exec(&mut self, pid: Pid) {
        self.timers.retain(|timer| !timer.ends_with(pid, true));
    }

    pub fn after_exit(&mut self, pid: Pid) {
        self.timers.retain(|timer| !timer.ends_with(pid, false));
    }

    fn find(&self, key: Key) -> Option<usize> {
        self.timers.iter().position(|timer| timer.key == key)
    }

    fn interval_timer(&mut self, pid: Pid, which: i32) -> Key {
        let key = Key::Interval(pid, which);
        if self.find(key).is_none() && (libc::ITIMER_REAL..=libc::ITIMER_PROF).contains(&which) {
            let clock = if which == libc::ITIMER_REAL { libc::CLOCK_MONOTONIC } else { libc::CLOCK_PROCESS_CPUTIME_ID };
            let action = Action::Signal { pid, tid: None, signal: libc::SIGALRM, id: 0, value: 0 };
            self.timers.push(Timer::new(key, action, clock));
        }
        key
    }

    fn create_posix_timer(&mut self, caller: &Caller, find_thread: impl FnOnce(Pid) -> Option<Pid>) -> io::Result<()> {
        let pid = caller.pid;
        let id = (0..u32::MAX).find(|id| self.find(Key::Posix(pid, *id)).is_none()).ok_or_else(invalid)?;
        let event = caller.pointer(1);
        let SignalEvent { value, signal, notify, thread } = if event.is_null() {
            SignalEvent { value: id.into(), signal: libc::SIGALRM, notify: libc::SIGEV_SIGNAL, thread: 0 }
        } else {
            caller.read(event)?
        };
        let action = match notify {
            libc::SIGEV_NONE => Action::Nothing,
            _ if !(1..=64).contains(&signal) => return Err(invalid()),
            libc::SIGEV_THREAD_ID => {
                let tid = find_thread(thread).ok_or_else(invalid)?;
                Action::Signal { pid, tid: Some(tid), signal, id, value }
            }
            _ => Action::Signal { pid, tid: None, signal, id, value },
        };
        self.timers.push(Timer::new(Key::Posix(pid, id), action, caller.args[0] as i32));
        caller.write(caller.pointer::<u32>(2), id)
    }

    fn create_descriptor_timer(&mut self, context: &mut Context) -> io::Result<i64> {
        let caller = context.caller;
        self.timers.retain(|timer| !timer.is_closed());
        let ends = context.scratch::<[u32; 2]>()?;
        let result = caller.inject(Sysno::pipe2, &[ends.address(), caller.args[1]])?;
        if result < 0 {
            return Ok(result);
        }
        let [reader, writer] = caller.read(ends)?;
        let pipe = caller.open_pipe(writer.into(), true)?;
        caller.inject(Sysno::close, &[writer.into()])?;
        let key = Key::Descriptor(file_id(&pipe.metadata()?));
        let action = Action::Write { pipe, command: context.command.id() };
        self.timers.push(Timer::new(key, action, caller.args[0] as i32));
        Ok(reader.into())
    }
}

fn is_pending(tid: Pid, signal: i32) -> bool {
    pending_signals(&proc_file(tid, "status")) >> (signal - 1) & 1 == 1
}
