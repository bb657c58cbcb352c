//! The caller's end of the connections that programs make to bridged ports.

use std::{
    collections::BTreeMap,
    io::{self, Read},
    net::Shutdown,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener, UnixStream},
    },
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::retry_on_intr,
    net::{SendFlags, send},
};

use crate::{ConnectionId, Event, Supervisor, sockets::Network, tracee::FileId};

/// The name of the socket behind all bridged ports.
pub(crate) const NAME: &str = "bridge";

pub(crate) struct Bridge {
    listener: UnixListener,
    pub ports: Vec<u16>,
    connections: BTreeMap<ConnectionId, Connection>,
    accepted: u64,
}

struct Connection {
    stream: UnixStream,
    /// The program's socket.
    peer: FileId,
    command: usize,
    /// Whether [`Event::Readable`] has been reported since the last transfer.
    announced: bool,
}

impl Bridge {
    pub fn new(network: &Network) -> io::Result<Self> {
        let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(network.qualify(NAME))?)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, ports: Vec::new(), connections: BTreeMap::new(), accepted: 0 })
    }

    /// Records a program's write to `socket`, and returns whether that is a bridged connection.
    pub fn note_write(&mut self, socket: FileId) -> bool {
        let Some(connection) = self.connections.values_mut().find(|each| each.peer == socket) else { return false };
        connection.announced = false;
        true
    }
}

impl Supervisor {
    /// Opens a bridged port of 127.0.0.1. It exists only for this supervisor's programs.
    ///
    /// # Errors
    /// If no port is left.
    pub fn listen(&mut self) -> io::Result<u16> {
        self.free_port().inspect(|port| self.bridge.ports.push(*port))
    }

    /// Reads bytes that the program has sent. Returns 0 at the end of the stream.
    ///
    /// # Errors
    /// `WouldBlock` if there are none, and `NotConnected` after [`Supervisor::close`].
    pub fn read(&mut self, id: ConnectionId, buffer: &mut [u8]) -> io::Result<usize> {
        let connection = self.bridge.connections.get_mut(&id).ok_or(io::ErrorKind::NotConnected)?;
        let count = match connection.stream.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => 0,
            result => result?,
        };
        if count > 0 {
            connection.announced = false;
            let command = connection.command;
            self.retry_command(command);
        }
        Ok(count)
    }

    /// Sends bytes to the program, and returns how many fitted into its socket.
    ///
    /// # Errors
    /// `WouldBlock` if the socket is full, `BrokenPipe` if the program has closed it, and `NotConnected` after
    /// [`Supervisor::close`].
    pub fn write(&mut self, id: ConnectionId, bytes: &[u8]) -> io::Result<usize> {
        let connection = self.bridge.connections.get(&id).ok_or(io::ErrorKind::NotConnected)?;
        let count = send(&connection.stream, bytes, SendFlags::NOSIGNAL)?;
        self.retry_command(connection.command);
        Ok(count)
    }

    /// Closes a connection. The program reads the remaining bytes and then the end of the stream. Its writes fail.
    pub fn close(&mut self, id: ConnectionId) {
        let Some(mut connection) = self.bridge.connections.remove(&id) else { return };
        // A fork on another thread can keep the descriptor open for a moment, so the drop must have no visible effect.
        let _ = connection.stream.shutdown(Shutdown::Both);
        let _ = connection.stream.read_to_end(&mut Vec::new());
        self.retry_command(connection.command);
    }

    fn retry_command(&mut self, command: usize) {
        self.retry_waits(|owner, wait| owner == command && wait.is_polled());
    }

    /// Accepts the connection that the current thread has just made from its socket `peer`.
    pub(crate) fn accept_bridged(&mut self, port: u16, peer: FileId) -> io::Result<()> {
        let (stream, _) = self.bridge.listener.accept()?;
        stream.set_nonblocking(true)?;
        let (connection, command) = (ConnectionId(self.bridge.accepted), self.thread().command);
        self.bridge.accepted += 1;
        self.bridge.connections.insert(connection, Connection { stream, peer, command, announced: false });
        self.events.push(Event::Connected { port, connection });
        Ok(())
    }

    pub(crate) fn announce_readable(&mut self) {
        let streams = self.bridge.connections.values();
        let mut fds: Vec<_> = streams.map(|connection| PollFd::new(&connection.stream, PollFlags::IN)).collect();
        if retry_on_intr(|| poll(&mut fds, Some(&Timespec::default()))) == Ok(0) {
            return;
        }
        let ready: Vec<_> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        for ((id, connection), ready) in self.bridge.connections.iter_mut().zip(ready) {
            if ready && !connection.announced {
                connection.announced = true;
                self.events.push(Event::Readable(*id));
            }
        }
    }
}
