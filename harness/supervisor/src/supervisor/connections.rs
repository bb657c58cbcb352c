//! The interface for ports, and for the caller's end of bridged connections.

use std::{io, mem};

use super::Supervisor;
use crate::{
    ConnectionId, ProcessId,
    hosts::{HostTable, Lookups},
    sockets::{Dial, Handshake, LinkEnds, Sockets, TcpTimeouts},
    tally::CallKind,
};

impl Supervisor {
    /// Reserves a TCP port for a server among the programs. It exists only for this supervisor's programs.
    ///
    /// # Errors
    /// If no port is left.
    pub fn free_port(&mut self) -> io::Result<u16> {
        self.sockets.free_port()
    }

    /// Opens a bridged port of 127.0.0.1. It exists only for this supervisor's programs.
    ///
    /// # Errors
    /// If no port is left.
    pub fn listen(&mut self) -> io::Result<u16> {
        self.sockets.open_bridged_port(Handshake::Immediate)
    }

    /// Like [`Supervisor::listen`], but each `connect` stays in progress until [`Supervisor::accept`] or
    /// [`Supervisor::fail`]. Until then, [`Readable`](crate::Event::Readable) means that the program has closed its
    /// socket.
    ///
    /// # Errors
    /// If no port is left.
    pub fn listen_delayed(&mut self) -> io::Result<u16> {
        self.sockets.open_bridged_port(Handshake::Delayed)
    }

    /// Replaces the host names and the addresses of the commands. A socket keeps the address that it was created with.
    pub fn set_hosts(&mut self, table: &HostTable) {
        self.sockets.hosts.set(table);
        self.files.note_new_hosts(self.clock.wall());
    }

    /// Lets the programs reach these servers. Every other connection, datagram and name lookup is refused.
    pub fn allow_servers(&mut self, allowed: &crate::sockets::Allowed) {
        self.sockets.allow_servers(allowed);
    }

    /// Returns how many host names the commands with this name have looked up.
    pub(crate) fn lookups(&self, command: &str) -> Lookups {
        self.sockets.hosts.lookups(command)
    }

    /// Returns the ends of a connection to a bridged address. It was reported like one to a port from
    /// [`Supervisor::listen_delayed`].
    pub(crate) fn dial(&self, id: ConnectionId) -> Option<Dial> {
        self.sockets.dial(id)
    }

    /// Completes the handshake of a connection to a port from [`Supervisor::listen_delayed`].
    pub fn accept(&mut self, id: ConnectionId) {
        self.change_sockets(|sockets| sockets.complete_handshake(id));
    }

    /// Ends a connection or its handshake with an error such as `ECONNREFUSED`, `ECONNRESET` or `ETIMEDOUT`.
    pub fn fail(&mut self, id: ConnectionId, errno: i32) {
        self.change_sockets(|sockets| sockets.fail(id, errno));
    }

    /// Makes the command's connections with other linked commands pass through the caller. Each is reported like one
    /// to a port from [`Supervisor::listen_delayed`], with the server's port.
    pub(crate) fn link(&mut self, command: ProcessId) {
        self.sockets.link(command);
    }

    /// Returns the commands of a connection between linked commands.
    pub(crate) fn link_ends(&self, id: ConnectionId) -> Option<LinkEnds> {
        self.sockets.link_ends(id)
    }

    /// Completes the handshake of a connection between linked commands, and returns the connection to its server.
    ///
    /// # Errors
    /// `ConnectionRefused` if the server no longer listens.
    pub(crate) fn connect_link(&mut self, id: ConnectionId) -> io::Result<ConnectionId> {
        self.change_sockets(|sockets| sockets.connect_link(id))
    }

    /// Connects the caller to the program that listens on `port` of 127.0.0.1.
    ///
    /// # Errors
    /// `ConnectionRefused` if no program listens there.
    pub fn connect(&mut self, port: u16) -> io::Result<ConnectionId> {
        self.change_sockets(|sockets| sockets.connect_caller(port))
    }

    /// Ends the stream to the program, which can still write.
    pub(crate) fn shut_down(&mut self, id: ConnectionId) {
        self.change_sockets(|sockets| sockets.shut_down(id));
    }

    /// Returns the timeouts that the program has set on a connection's socket.
    pub fn timeouts(&self, id: ConnectionId) -> TcpTimeouts {
        self.sockets.timeouts(id)
    }

    /// Reads bytes that the program has sent. Returns 0 at the end of the stream.
    ///
    /// # Errors
    /// `WouldBlock` if there are none, and `NotConnected` after [`Supervisor::close`].
    pub fn read(&mut self, id: ConnectionId, buffer: &mut [u8]) -> io::Result<usize> {
        self.transfer_for_caller(|sockets| sockets.read(id, buffer))
    }

    /// Returns how many bytes the next [`Self::read`] can return at most.
    pub(crate) fn unread_bytes(&mut self, id: ConnectionId) -> usize {
        self.transfer_for_caller(|sockets| sockets.unread_bytes(id))
    }

    /// Sends bytes to the program, and returns how many fitted into its socket.
    ///
    /// # Errors
    /// `WouldBlock` if the socket is full, `BrokenPipe` if the program has closed it, and `NotConnected` after
    /// [`Supervisor::close`].
    pub fn write(&mut self, id: ConnectionId, bytes: &[u8]) -> io::Result<usize> {
        self.transfer_for_caller(|sockets| sockets.write(id, bytes))
    }

    /// Closes a connection as TCP does. The program reads the remaining bytes and then the end of the stream. If it has
    /// sent bytes that were not read, or sends more, the connection is reset.
    pub fn close(&mut self, id: ConnectionId) {
        self.change_sockets(|sockets| sockets.close(id));
    }

    fn transfer_for_caller<T>(&mut self, transfer: impl FnOnce(&mut Sockets) -> T) -> T {
        self.tally.resume();
        self.update_sockets();
        let result = self.change_sockets(transfer);
        self.tally.add_work(CallKind::Scheduling);
        result
    }

    /// Passes on the programs' writes, reads and closes since the last call, and retries the waits that they affect.
    pub(super) fn update_sockets(&mut self) {
        if mem::take(&mut self.relay_is_stale) || self.descriptors().may_have_closed() {
            self.descriptors().forget_closes();
            self.change_sockets(Sockets::relay_changes);
        }
    }

    /// Calls `change`, and retries the waits that it affects.
    pub(super) fn change_sockets<T>(&mut self, change: impl FnOnce(&mut Sockets) -> T) -> T {
        let result = change(&mut self.sockets);
        let wakeups = self.sockets.take_wakeups();
        if !wakeups.is_empty() {
            self.scheduler.retry_waits(|command, wait| wakeups.may_end(command, wait));
        }
        result
    }
}
