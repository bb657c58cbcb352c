//! Reports a socket's pending error to its program, in the results of transfers and polls.
//!
//! The Unix socket only shows that it is shut down. As on Linux, the first call that fails takes the error.

use std::io;

use super::{Phase, Sockets};
use crate::{
    ConnectionId,
    guest::{Caller, FileId, abi::PollEntry, arch::EpollEvent, failure, memory::field},
    readiness::epoll_registrations,
};

impl Sockets {
    /// Ends a socket's handshake or connection with an error.
    pub(super) fn set_error(&mut self, id: ConnectionId, errno: i32) {
        let socket = &mut self[id];
        socket.phase = if socket.is_connected() { Phase::Broken } else { Phase::JustFailed };
        socket.error = Some(errno);
        self.has_had_error = true;
        self.wake(id);
    }

    /// Takes the error with which a write fails. `EPIPE` is left to the kernel, which also raises `SIGPIPE`.
    pub fn take_write_error(&mut self, file: FileId) -> Option<i64> {
        let id = self.find(file)?;
        self[id].error.take().filter(|errno| *errno != libc::EPIPE).map(failure)
    }

    /// Turns the result of a write to the Unix socket into that of TCP.
    pub fn write_result(&self, file: FileId, result: i64) -> i64 {
        let is_unconnected = result == failure(libc::ENOTCONN) && self.find(file).is_some();
        if is_unconnected { failure(libc::EPIPE) } else { result }
    }

    /// Turns the result of a read from the Unix socket into that of TCP.
    pub fn read_result(&mut self, file: FileId, result: i64) -> i64 {
        let Some(id) = self.find(file) else { return result };
        let socket = &mut self[id];
        let is_unconnected = result == failure(libc::EINVAL) && socket.peer.is_none();
        if result != 0 && !is_unconnected {
            return result;
        }
        // `EPIPE` stands for a reset after the peer's FIN, which reads do not report.
        match socket.error.take_if(|errno| *errno != libc::EPIPE) {
            Some(errno) => failure(errno),
            None if is_unconnected => failure(libc::ENOTCONN),
            None => 0,
        }
    }

    /// Adds `POLLERR` to the results of a `poll` call.
    pub fn add_poll_errors(&self, caller: &Caller) -> io::Result<()> {
        if !self.has_had_error {
            return Ok(());
        }
        let entries = caller.pointer::<PollEntry>(0);
        for (index, entry) in (0..).zip(caller.read_array(entries, caller.args[1] as u32 as usize)?) {
            if entry.returned & libc::POLLHUP != 0 && self.descriptor_has_error(caller, entry.fd.into()) {
                let returned = entry.returned | libc::POLLERR | (entry.requested & libc::POLLIN);
                caller.write(field!(entries.element(index), PollEntry.returned), returned)?;
            }
        }
        Ok(())
    }

    /// Adds `EPOLLERR` to the `count` results of an `epoll_wait` call.
    pub fn add_epoll_errors(&self, caller: &Caller, count: usize) -> io::Result<()> {
        if !self.has_had_error {
            return Ok(());
        }
        let events = caller.pointer::<EpollEvent>(1);
        for (index, EpollEvent { events: returned, data }) in (0..).zip(caller.read_array(events, count)?) {
            if returned & libc::EPOLLHUP as u32 == 0 {
                continue;
            }
            let mut watched = epoll_registrations(caller, caller.args[0]).into_iter().filter(|it| it.data == data);
            if let Some(failed) = watched.find(|it| self.descriptor_has_error(caller, it.fd)) {
                let returned = returned | libc::EPOLLERR as u32 | (failed.events & libc::EPOLLIN as u32);
                caller.write(field!(events.element(index), EpollEvent.events), returned)?;
            }
        }
        Ok(())
    }

    /// Returns whether the kernel's result of a read from the socket `file` is final, and the relay need not follow it.
    pub fn has_plain_reads(&self, file: FileId) -> bool {
        let Some(id) = self.find(file) else { return !self.outside.has_contacts() };
        let has_no_backlog = self.relay.ends.get(&id).is_some_and(|end| end.received.is_empty());
        has_no_backlog && self[id].is_connected() && self[id].error.is_none()
    }

    pub fn has_error(&self, file: FileId) -> bool {
        self.find(file).is_some_and(|id| self[id].error.is_some())
    }

    fn descriptor_has_error(&self, caller: &Caller, fd: u64) -> bool {
        caller.fd_id(fd).is_some_and(|file| self.has_error(file))
    }
}
