//! Reports a socket's pending error to its program, in the results of transfers and polls.
//!
//! The Unix socket only shows that it is shut down. As on Linux, the first call that fails takes the error.

use std::io;

use super::{Network, Phase};
use crate::{
    ConnectionId,
    call::failure,
    outside::epoll_entries,
    tracee::{Caller, FileId},
    x86_64::{EPOLL_EVENT_BYTES, decode_epoll_event},
};

const POLL_ENTRY_BYTES: u64 = size_of::<libc::pollfd>() as u64;

impl Network {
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
        let [entries, count, ..] = caller.args;
        let bytes = caller.read(entries, (u64::from(count as u32) * POLL_ENTRY_BYTES) as usize)?;
        for (index, entry) in (0..).zip(bytes.chunks_exact(POLL_ENTRY_BYTES as usize)) {
            let fd = u32::from_ne_bytes([entry[0], entry[1], entry[2], entry[3]]);
            let requested = i16::from_ne_bytes([entry[4], entry[5]]);
            let returned = i16::from_ne_bytes([entry[6], entry[7]]);
            if returned & libc::POLLHUP != 0 && self.descriptor_has_error(caller, fd.into()) {
                let returned = returned | libc::POLLERR | requested & libc::POLLIN;
                caller.write(entries + index * POLL_ENTRY_BYTES + 6, &returned.to_ne_bytes())?;
            }
        }
        Ok(())
    }

    /// Adds `EPOLLERR` to the `count` results of an `epoll_wait` call.
    pub fn add_epoll_errors(&self, caller: &Caller, count: usize) -> io::Result<()> {
        if !self.has_had_error {
            return Ok(());
        }
        let [epoll, events, ..] = caller.args;
        for (index, event) in caller.read(events, count * EPOLL_EVENT_BYTES)?.chunks(EPOLL_EVENT_BYTES).enumerate() {
            let (returned, data) = decode_epoll_event(event);
            if returned & libc::EPOLLHUP as u32 == 0 {
                continue;
            }
            let mut watched = epoll_entries(caller, epoll).into_iter().filter(|[.., own]| *own == data);
            if let Some([_, requested, _]) = watched.find(|[fd, ..]| self.descriptor_has_error(caller, *fd)) {
                let returned = returned | (libc::EPOLLERR | requested as i32 & libc::EPOLLIN) as u32;
                caller.write(events + (index * EPOLL_EVENT_BYTES) as u64, &returned.to_ne_bytes())?;
            }
        }
        Ok(())
    }

    pub fn has_error(&self, file: FileId) -> bool {
        self.find(file).is_some_and(|id| self[id].error.is_some())
    }

    fn descriptor_has_error(&self, caller: &Caller, fd: u64) -> bool {
        caller.fd_id(fd).is_some_and(|file| self.has_error(file))
    }
}
