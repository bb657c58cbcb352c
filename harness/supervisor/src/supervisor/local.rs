//! Prepares a thread's [local calls](crate::guest::local_calls), and applies their effects.
//!
//! Only a [dedicated](Supervisor::dedicate) supervisor allows them. They would save little for an application, whose
//! every write must stop, and a jump in the C library could confuse a runtime that inspects its own threads.

use std::io;

use super::{Supervisor, quick::COPIED_BYTES_MAX};
use crate::guest::{
    Caller, FileId, Sysno,
    local_calls::{Effect, LocalSocket, LocalWork},
};

/// The sockets that the running thread may use, with their files.
#[derive(Default)]
pub(super) struct LocalSockets(Vec<(LocalSocket, FileId)>);

impl Supervisor {
    /// Lets later calls from the caller's instruction be local, if they are of a kind that can be.
    pub(super) fn note_local_candidate(&self, caller: &Caller) -> io::Result<()> {
        let number = caller.registers.number();
        let is_transfer = number == Sysno::writev as u64 || number == Sysno::recvfrom as u64;
        if !self.programs.is_dedicated || !(is_transfer || number == Sysno::futex as u64) {
            return Ok(());
        }

        if is_transfer {
            caller.note_socket_use();
        }
        caller.patch_call_site()
    }

    /// `calls_left` is the rest of the turn. Its last call must stop, and so must the one that uses up the budget.
    pub(super) fn allow_local_calls(&mut self, calls_left: u64) {
        // The log needs a stop for each call.
        if !self.programs.is_dedicated || self.log.is_on() {
            return;
        }

        let tracee = self.scheduler.current().tracee();
        let descriptors = &tracee.tracer.descriptors;
        let sockets = &mut self.local_sockets.0;
        sockets.clear();
        if tracee.uses_sockets() && !self.relay_is_stale && !descriptors.may_have_closed() {
            descriptors.for_each_of(tracee.pid, |fd, description| {
                let file = description.file();
                // Two descriptors of one socket would each get all of its room.
                if self.sockets.is_bridged(file) && sockets.iter().all(|(_, other)| *other != file) {
                    let has_plain_reads = description.is_known_nonblocking() && self.sockets.has_plain_reads(file);
                    let room = COPIED_BYTES_MAX.min(self.sockets.room_for_copy(file) as u64);
                    sockets.push((LocalSocket { fd, has_plain_reads, room }, file));
                }
            });
        }

        let allowance = calls_left.saturating_sub(1).min(self.scheduler.calls_within_budget(self.clock.now()));
        let waiters = self.scheduler.private_futex_waiters();
        self.init.vdso.allow_local_calls(allowance, waiters, sockets.iter().map(|(socket, _)| *socket));
    }

    pub(super) fn apply_local_calls(&mut self, work: &LocalWork) {
        for effect in work.effects() {
            match effect {
                Effect::Wake { futex, limit } => _ = self.scheduler.wake_futex(futex, false, limit, &mut self.log),
                Effect::Write { socket, bytes } => {
                    if let Some(&(_, file)) = self.local_sockets.0.get(socket) {
                        self.sockets.send_copy(file, bytes);
                    }
                }
            }
        }
        self.scheduler.note_local_call();
        self.tally.add_local_calls(work.calls);
    }
}
