//! The caller's end of the connections that programs make to bridged ports.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    mem,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener, UnixStream},
    },
};

use super::{
    Network, Phase, TcpTimeouts,
    relay::{BRIDGE_BUFFER_BYTES, End, Peer},
};
use crate::{ConnectionId, Event, Supervisor, call::WaitKind, tracee::FileId};

pub(super) struct Bridge {
    /// Every TCP socket of a program connects to this.
    listener: UnixListener,
    ports: BTreeMap<u16, Handshake>,
    /// For each connection, whether [`Event::Readable`] has been reported since the last transfer.
    announced: BTreeMap<ConnectionId, bool>,
    /// The connections whose options the caller has not seen.
    reconfigured: BTreeSet<ConnectionId>,
}

/// When a connection to a bridged port is established.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Handshake {
    Immediate,
    /// At [`Supervisor::accept`].
    Delayed,
}

impl Bridge {
    pub fn new(name: &str) -> io::Result<Self> {
        let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, ports: BTreeMap::new(), announced: BTreeMap::new(), reconfigured: BTreeSet::new() })
    }

    pub fn has_port(&self, port: u16) -> bool {
        self.ports.contains_key(&port)
    }

    pub fn handshake(&self, port: u16) -> Option<Handshake> {
        self.ports.get(&port).copied()
    }

    /// Returns the supervisor's end of the Unix connection that a program has just made.
    pub fn accept(&self) -> io::Result<UnixStream> {
        let (stream, _) = self.listener.accept()?;
        stream.set_nonblocking(true).map(|()| stream)
    }

    pub fn add(&mut self, id: ConnectionId) {
        self.announced.insert(id, false);
    }

    pub fn note_data(&mut self, id: ConnectionId) {
        self.announced.entry(id).and_modify(|announced| *announced = false);
    }

    pub fn note_option(&mut self, id: ConnectionId) {
        if self.announced.contains_key(&id) {
            self.reconfigured.insert(id);
        }
    }
}

impl Network {
    pub fn is_bridged(&self, file: FileId) -> bool {
        self.find(file).is_some_and(|id| self.bridge.announced.contains_key(&id))
    }

    fn bridged_end(&mut self, id: ConnectionId) -> io::Result<&mut End> {
        let end = self.relay.ends.get_mut(&id).filter(|end| end.peer == Peer::Caller);
        end.ok_or(io::ErrorKind::NotConnected.into())
    }
}

impl Supervisor {
    /// Opens a bridged port of 127.0.0.1. It exists only for this supervisor's programs.
    ///
    /// # Errors
    /// If no port is left.
    pub fn listen(&mut self) -> io::Result<u16> {
        self.open_bridged_port(Handshake::Immediate)
    }

    /// Like [`Supervisor::listen`], but each `connect` stays in progress until [`Supervisor::accept`] or
    /// [`Supervisor::fail`]. Until then, [`Event::Readable`] means that the program has closed its socket.
    ///
    /// # Errors
    /// If no port is left.
    #[doc(hidden)]
    pub fn listen_delayed(&mut self) -> io::Result<u16> {
        self.open_bridged_port(Handshake::Delayed)
    }

    fn open_bridged_port(&mut self, handshake: Handshake) -> io::Result<u16> {
        let port = self.free_port()?;
        self.network.bridge.ports.insert(port, handshake);
        Ok(port)
    }

    /// Completes the handshake of a connection to a port from [`Supervisor::listen_delayed`].
    #[doc(hidden)]
    pub fn accept(&mut self, id: ConnectionId) {
        if self.network.bridged_end(id).is_ok() && self.network[id].phase == Phase::Connecting {
            self.network[id].phase = Phase::JustConnected;
            self.network.update(id);
            self.after_handshake(id);
        }
    }

    /// Ends a connection or its handshake with an error such as `ECONNREFUSED`, `ECONNRESET` or `ETIMEDOUT`.
    #[doc(hidden)]
    pub fn fail(&mut self, id: ConnectionId, errno: i32) {
        if self.network.bridge.announced.remove(&id).is_some() {
            self.network.reset(id, errno);
            self.after_handshake(id);
        }
    }

    fn after_handshake(&mut self, id: ConnectionId) {
        self.retry_waits(|_, wait| wait.kind == WaitKind::Handshake(id));
        self.update_network();
    }

    /// Returns the timeouts that the program has set on a connection's socket.
    #[doc(hidden)]
    pub fn timeouts(&self, id: ConnectionId) -> TcpTimeouts {
        self.network[id].options.timeouts()
    }

    /// Returns the connections whose program has set an option since the last call.
    #[doc(hidden)]
    pub fn take_reconfigured(&mut self) -> BTreeSet<ConnectionId> {
        mem::take(&mut self.network.bridge.reconfigured)
    }

    /// Reads bytes that the program has sent. Returns 0 at the end of the stream.
    ///
    /// # Errors
    /// `WouldBlock` if there are none, and `NotConnected` after [`Supervisor::close`].
    pub fn read(&mut self, id: ConnectionId, buffer: &mut [u8]) -> io::Result<usize> {
        let end = self.network.bridged_end(id)?;
        if end.sent.is_empty() {
            return if end.has_sent_all { Ok(0) } else { Err(io::ErrorKind::WouldBlock.into()) };
        }
        // The position of the ring buffer's seam must not show.
        end.sent.make_contiguous();
        let count = end.sent.read(buffer)?;
        self.network.bridge.note_data(id);
        self.network.update(id);
        self.update_network();
        Ok(count)
    }

    /// Sends bytes to the program, and returns how many fitted into its socket.
    ///
    /// # Errors
    /// `WouldBlock` if the socket is full, `BrokenPipe` if the program has closed it, and `NotConnected` after
    /// [`Supervisor::close`].
    pub fn write(&mut self, id: ConnectionId, bytes: &[u8]) -> io::Result<usize> {
        let end = self.network.bridged_end(id)?;
        if end.is_closed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let count = bytes.len().min(BRIDGE_BUFFER_BYTES - end.received.len());
        if count == 0 && !bytes.is_empty() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        end.received.extend(&bytes[..count]);
        self.network.update(id);
        self.update_network();
        Ok(count)
    }

    /// Closes a connection as TCP does. The program reads the remaining bytes and then the end of the stream. If it has
    /// sent bytes that were not read, or sends more, the connection is reset.
    pub fn close(&mut self, id: ConnectionId) {
        let Ok(end) = self.network.bridged_end(id) else { return };
        if !end.sent.is_empty() {
            self.fail(id, libc::ECONNRESET);
        } else if self.network[id].phase == Phase::Connecting {
            self.fail(id, libc::ECONNREFUSED);
        } else {
            self.network.bridge.announced.remove(&id);
            self.network.finish(id);
            self.update_network();
        }
    }

    pub(crate) fn announce_readable(&mut self) {
        for (id, announced) in &mut self.network.bridge.announced {
            let end = &self.network.relay.ends[id];
            let is_readable = !end.sent.is_empty() || end.has_sent_all;
            if is_readable && !mem::replace(announced, true) {
                self.events.push(Event::Readable(*id));
            }
        }
    }
}
