//! Parks threads, and decides when their calls are attempted again.
//!
//! The kernel knows of no futex waiters, because no thread sleeps in it. So futex wake-ups are also delivered here.

use std::mem;

use rand::seq::SliceRandom;

use super::{Scheduler, Thread, threads::State};
use crate::{
    ProcessId,
    guest::{GuestPtr, PAGE_MIN, call::WaitKind},
    log::{Log, Seconds},
    programs::Programs,
    readiness::are_idle,
    wait::Wait,
};

/// The state of a thread that is stopped at the entry of a blocking call.
pub(super) struct Parked {
    pub wait: Box<Wait>,
    /// Whether the call may be able to finish.
    pub retry: bool,
    /// Whether a futex wake-up has chosen the thread.
    pub woken: bool,
}

/// The reasons why a parked thread runs again. If none is set, its deadline has come.
#[derive(Clone, Copy)]
pub(crate) struct Wakeup {
    /// A signal may be pending.
    pub signalled: bool,
    /// The call may be able to finish.
    pub retry: bool,
    /// A futex wake-up has chosen the thread.
    pub woken: bool,
}

impl Scheduler {
    /// Parks the current thread. With `retry`, it stays runnable.
    pub fn park(&mut self, wait: Box<Wait>, retry: bool, log: &mut Log) {
        let thread = self.current();
        assert_eq!(wait.caller.tid, thread.tracee.tid, "the call belongs to the current thread");
        match wait.deadline {
            Some(deadline) => log.note(thread.name(), format_args!("waits until {}", Seconds(deadline.due()))),
            None => log.note(thread.name(), "waits"),
        }
        self.suspend(State::Parked(Parked { wait, retry, woken: false }));
    }

    /// Makes the chosen thread ready. If it was parked, returns its call and the reasons to attempt it.
    pub fn unpark(&mut self) -> Option<(Box<Wait>, Wakeup)> {
        let thread = self.current_mut();
        let signalled = mem::take(&mut thread.signalled);
        match mem::replace(&mut thread.state, State::Ready) {
            State::Parked(Parked { wait, retry, woken }) => Some((wait, Wakeup { signalled, retry, woken })),
            State::Ready | State::Delayed(_) => None,
            State::Stalled | State::Syncing(_) | State::Vforked(_) | State::Zombie => {
                panic!("a thread that cannot run was chosen")
            }
        }
    }

    /// Notes that a signal may be pending for the threads that `select` accepts.
    pub fn note_signal(&mut self, select: impl Fn(&Thread) -> bool) {
        for thread in &mut self.threads {
            thread.signalled |= select(thread);
        }
    }

    /// Schedules another attempt for the waits that `select` accepts. It also receives their command.
    pub fn retry_waits(&mut self, select: impl Fn(ProcessId, &Wait) -> bool) {
        for thread in &mut self.threads {
            if let State::Parked(parked) = &mut thread.state {
                parked.retry |= select(thread.command, &parked.wait);
            }
        }
    }

    /// Retries the waits that the current thread may have ended. A named pipe can connect any two commands.
    pub fn retry_after_turn(&mut self, programs: &Programs, has_named_pipes: bool) {
        let command = self.current().command;
        for (index, thread) in self.threads.iter_mut().enumerate() {
            let State::Parked(parked) = &mut thread.state else { continue };
            let owner = programs.command(thread.command);
            let is_related = thread.command == command || owner.shares_descriptors() || has_named_pipes;
            let may_have_ended = parked.wait.is_polled() && (is_related || parked.wait.kind == WaitKind::Lock);
            parked.retry |= may_have_ended && Some(index) != self.current;
            thread.signalled |= is_related && owner.gets_kernel_signals();
        }
    }

    /// Cancels the retries of the calls whose descriptors are not ready, so that those threads are not drawn.
    pub fn cancel_idle_retries(&mut self) {
        let mut indices = Vec::with_capacity(self.threads.len());
        let mut waits = Vec::with_capacity(self.threads.len());
        for (index, thread) in self.threads.iter().enumerate() {
            // A thread with a signal runs anyway, and its descriptors must not be polled.
            if let State::Parked(parked) = &thread.state
                && parked.retry
                && !thread.signalled
                && parked.wait.is_polled()
            {
                indices.push(index);
                waits.push(&*parked.wait);
            }
        }
        if waits.is_empty() {
            return;
        }

        for (index, is_idle) in indices.into_iter().zip(are_idle(&waits)) {
            if let State::Parked(parked) = &mut self.threads[index].state {
                parked.retry = !is_idle;
            }
        }
    }

    /// Retries the waits that a death may have ended. The kernel changes futexes for `pthread_join` and robust mutexes.
    pub(super) fn retry_after_death(&mut self) {
        self.retry_waits(|_, wait| wait.is_polled() || wait.kind == WaitKind::Futex { shared: true });
    }

    /// Returns the futex of each thread that a private wake-up of the current process can choose.
    pub fn private_futex_waiters(&self) -> impl Iterator<Item = GuestPtr<u32>> {
        let pid = self.current().tracee.pid;
        self.threads.iter().filter_map(move |thread| {
            let State::Parked(Parked { wait, woken: false, .. }) = &thread.state else { return None };
            let is_waiter = thread.tracee.pid == pid && wait.kind == WaitKind::Futex { shared: false };
            is_waiter.then(|| wait.caller.pointer(0))
        })
    }

    /// Draws up to `limit` threads that wait for a futex of the current process, wakes them, and returns their number.
    pub fn wake_futex(&mut self, futex: GuestPtr<u32>, shared: bool, limit: u32, log: &mut Log) -> i64 {
        let pid = self.current().tracee.pid;
        let mut waiters = Vec::new();
        for (index, thread) in self.threads.iter_mut().enumerate() {
            let State::Parked(parked) = &mut thread.state else { continue };
            if parked.wait.kind != (WaitKind::Futex { shared }) || parked.woken {
                continue;
            }
            let awaited = parked.wait.caller.pointer(0);
            if thread.tracee.pid == pid && awaited == futex {
                waiters.push(index);
            } else if shared && awaited.address() % PAGE_MIN == futex.address() % PAGE_MIN {
                // This may be another mapping of the same word. The attempt ends the wait if the word has changed.
                parked.retry = true;
            }
        }
        let count = waiters.len();
        let (chosen, _) = waiters.partial_shuffle(&mut self.random, limit as usize);
        for index in &*chosen {
            let thread = &mut self.threads[*index];
            log.note(thread.name(), format_args!("drawn: woken among {count} futex waiters"));
            let State::Parked(parked) = &mut thread.state else { unreachable!("a waiter is parked") };
            parked.woken = true;
            parked.retry = true;
        }
        chosen.len() as i64
    }
}
