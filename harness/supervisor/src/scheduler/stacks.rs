//! The schedule while a process [prints its stacks](crate::supervisor::stacks). It ignores pauses and budgets.

use std::{fs, os::unix::fs::FileTypeExt};

use super::{Scheduler, Thread, threads::State};
use crate::{
    clock::Nanos,
    guest::{Pid, arch::Registers, call::Call, decode::decode},
};

impl Scheduler {
    /// Returns the thread that has run last, if it has written to a socket and has executed nothing since.
    pub fn socket_writer(&self) -> Option<&Thread> {
        let thread = self.threads.get(self.current?).filter(|thread| matches!(thread.state, State::Ready))?;
        // On arm64, the result has replaced the first argument.
        if Registers::load(thread.tracee.tid).ok()?.args()[1..] != thread.last_args[1..] {
            return None;
        }

        let Call::Transfer(transfer) = decode(thread.last_call, &thread.last_args) else { return None };
        let is_socket = fs::metadata(thread.tracee.fd_path(transfer.fd)).ok()?.file_type().is_socket();
        (transfer.writes && is_socket).then_some(thread)
    }

    /// Makes a thread forget its call, so that it can execute other code.
    pub fn abandon_call(&mut self, tid: Pid) {
        for thread in self.threads.iter_mut().filter(|thread| thread.tracee.tid == tid) {
            thread.state = State::Ready;
            thread.deliver = 0;
        }
    }

    /// Chooses the next thread that can run and that `select` accepts. Returns false if there is none.
    pub fn choose_among(&mut self, now: Nanos, select: impl Fn(&Thread) -> bool) -> bool {
        let next = self.current.map_or(0, |index| index + 1);
        let can_run = |index: &usize| {
            let thread = &self.threads[*index];
            select(thread) && thread.ready_at().is_some_and(|at| at <= now)
        };
        let chosen = (next..self.threads.len()).chain(0..next).find(can_run);
        self.current = chosen.or(self.current);
        chosen.is_some()
    }
}

impl Thread {
    /// Returns false for a thread that has exited, or that waits in `vfork`.
    pub fn can_be_resumed(&self) -> bool {
        !matches!(self.state, State::Vforked(_) | State::Zombie)
    }
}
