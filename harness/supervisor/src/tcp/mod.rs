//! TCP among the programs and to the bridge.
//!
//! The kernel's TCP depends on real time, even on loopback: Nagle, delayed ACKs, window probes and buffer tuning. So
//! each TCP socket is really a Unix stream socket whose peer is the supervisor. Ports are private to the supervisor.
//!
//! - [`ports`] binds and listens.
//! - [`connect`] makes and accepts connections.
//! - [`relay`] moves bytes, FINs and resets between the two ends of a connection.
//! - [`bridge`] is the caller's end of a connection.
//! - [`errors`] reports a socket's pending error to its program.
//! - [`options`] and [`address`] emulate options and addresses.
//!
//! Not modelled: `TIME_WAIT` and a full listen backlog.

pub(crate) mod address;
mod bridge;
mod connect;
mod errors;
mod options;
mod ports;
mod relay;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    net::SocketAddr,
    ops::{Index, IndexMut},
};

pub use self::options::{KeepAlive, TcpTimeouts};
use self::{
    address::{read_address, wildcard, write_address},
    bridge::Bridge,
    options::Options,
    ports::Ports,
    relay::Relay,
};
use crate::{
    ConnectionId, Supervisor,
    call::{SocketCall, failure},
    clock::{Deadline, Nanos},
    dispatch::invalid,
    sys,
    tracee::{Caller, FileId},
};

pub(crate) struct Network {
    names: Names,
    /// Every TCP socket so far. A [`ConnectionId`] is an index into this.
    sockets: Vec<TcpSocket>,
    files: BTreeMap<FileId, ConnectionId>,
    ports: Ports,
    relay: Relay,
    bridge: Bridge,
    /// Whether any socket has had a pending error.
    has_had_error: bool,
    /// The commands whose sockets may have become ready.
    woken: BTreeSet<usize>,
    /// `SO_RCVTIMEO` (false) and `SO_SNDTIMEO` (true) of sockets of any kind.
    timeouts: BTreeMap<(FileId, bool), Nanos>,
}

#[derive(Clone, Default)]
pub(crate) struct TcpSocket {
    pub family: i32,
    pub options: Options,
    phase: Phase,
    local: Option<SocketAddr>,
    peer: Option<SocketAddr>,
    /// The pending error, as `SO_ERROR` reports it.
    error: Option<i32>,
    /// The connections that a listener has not yet accepted.
    backlog: VecDeque<ConnectionId>,
    /// The command that created the socket or its listener.
    command: usize,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Phase {
    #[default]
    Unconnected,
    Listening,
    Connecting,
    /// The handshake has succeeded, and no `connect` has returned that result yet.
    JustConnected,
    /// The handshake has failed, and no `connect` has returned that result yet.
    JustFailed,
    Connected,
    /// The connection was reset or has timed out.
    Broken,
}

impl TcpSocket {
    fn local(&self) -> SocketAddr {
        self.local.unwrap_or_else(|| wildcard(self.family == libc::AF_INET6, 0))
    }

    fn is_connected(&self) -> bool {
        matches!(self.phase, Phase::JustConnected | Phase::Connected)
    }
}

/// The abstract names of a supervisor's Unix sockets. The prefix makes them unique on the machine.
struct Names {
    prefix: String,
}

impl Names {
    fn of_bridge(&self) -> String {
        format!("{}/bridge", self.prefix)
    }

    fn of_socket(&self, ConnectionId(number): ConnectionId) -> String {
        format!("{}/{number}", self.prefix)
    }
}

impl Network {
    pub fn new() -> io::Result<Self> {
        let prefix = format!("ferret/{}.{}", rustix::thread::gettid().as_raw_pid(), sys::real_time().as_nanos());
        let names = Names { prefix };
        Ok(Self {
            bridge: Bridge::new(&names.of_bridge())?,
            names,
            sockets: Vec::new(),
            files: BTreeMap::new(),
            ports: Ports::default(),
            relay: Relay::new()?,
            has_had_error: false,
            woken: BTreeSet::new(),
            timeouts: BTreeMap::new(),
        })
    }

    /// Returns the TCP socket that `file` stands for, if any.
    pub fn find(&self, file: FileId) -> Option<ConnectionId> {
        self.files.get(&file).copied()
    }

    fn add(&mut self, socket: TcpSocket) -> ConnectionId {
        self.sockets.push(socket);
        ConnectionId(self.sockets.len() as u64 - 1)
    }

    /// Notes that the threads that wait for a socket must try again.
    fn wake(&mut self, id: ConnectionId) {
        self.woken.insert(self[id].command);
    }
}

impl Index<ConnectionId> for Network {
    type Output = TcpSocket;

    fn index(&self, ConnectionId(number): ConnectionId) -> &TcpSocket {
        &self.sockets[number as usize]
    }
}

impl IndexMut<ConnectionId> for Network {
    fn index_mut(&mut self, ConnectionId(number): ConnectionId) -> &mut TcpSocket {
        &mut self.sockets[number as usize]
    }
}

impl Supervisor {
    pub(crate) fn socket_call(&mut self, caller: &Caller, call: SocketCall) -> io::Result<()> {
        if matches!(call, SocketCall::Create) {
            return self.create_socket(caller);
        }
        let Some(file) = caller.fd_id(caller.args[0]) else { return caller.answer(failure(libc::EBADF)) };
        let [_, address, length, ..] = caller.args;
        let result = match (call, self.network.find(file)) {
            (SocketCall::SetOption, _) => self.set_option(caller, file)?,
            (SocketCall::Accept, _) => return self.accept_call(caller, file),
            (SocketCall::Connect, None) => return self.connect_real(caller, file),
            (SocketCall::Bind, None) => self.bind_real(caller)?,
            (SocketCall::Create, _) | (_, None) => return Ok(()),
            (SocketCall::Connect, Some(id)) => return self.connect_call(caller, file, id),
            (SocketCall::Bind, Some(id)) => {
                self.bind(caller, id, read_address(caller, address, length)?.ok_or_else(invalid)?)?
            }
            (SocketCall::Listen, Some(id)) => self.listen_call(caller, id)?,
            (SocketCall::Shutdown, Some(id)) => match self.network[id].phase {
                Phase::Unconnected | Phase::JustFailed | Phase::Broken => failure(libc::ENOTCONN),
                _ => caller.execute()?,
            },
            (SocketCall::LocalName, Some(id)) => {
                write_address(caller, self.network[id].family, self.network[id].local())?
            }
            (SocketCall::PeerName, Some(id)) => match self.network[id].peer {
                Some(peer) if self.network[id].is_connected() => write_address(caller, self.network[id].family, peer)?,
                _ => failure(libc::ENOTCONN),
            },
            (SocketCall::GetOption, Some(id)) => options::get_option(caller, &mut self.network[id])?,
        };
        caller.answer(result)
    }

    fn create_socket(&mut self, caller: &Caller) -> io::Result<()> {
        let [family, kind, protocol, ..] = caller.args.map(|arg| arg as i32);
        if !matches!(family, libc::AF_INET | libc::AF_INET6) {
            return Ok(());
        }
        let is_tcp = kind & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC) == libc::SOCK_STREAM;
        if is_tcp {
            if !matches!(protocol, 0 | libc::IPPROTO_TCP) {
                return caller.answer(failure(libc::EPROTONOSUPPORT));
            }
            caller.registers.with_arg(0, libc::AF_UNIX as u64).with_arg(2, 0).store(caller.tid)?;
        }
        let result = caller.execute()?;
        match caller.fd_id(result as u64) {
            Some(file) if is_tcp => {
                let command = self.thread().command;
                let id = self.network.add(TcpSocket { family, command, ..TcpSocket::default() });
                self.network.files.insert(file, id);
            }
            Some(file) => self.outside.add_datagram(file),
            None => {}
        }
        caller.answer(result)
    }

    /// Passes on the programs' writes, reads and closes since the last call, and retries the waits that they affect.
    pub(crate) fn update_network(&mut self) {
        self.network.relay_changes();
        let woken = std::mem::take(&mut self.network.woken);
        if !woken.is_empty() {
            self.retry_waits(|command, wait| woken.contains(&command) && wait.is_polled());
        }
    }

    pub(crate) fn socket_deadline(&self, file: FileId, writes: bool) -> Option<Deadline> {
        self.network.timeouts.get(&(file, writes)).filter(|time| **time > 0).map(|time| self.clock.after(*time))
    }

    pub(crate) fn copy_timeouts(&mut self, from: FileId, to: FileId) {
        for writes in [false, true] {
            if let Some(time) = self.network.timeouts.get(&(from, writes)).copied() {
                self.network.timeouts.insert((to, writes), time);
            }
        }
    }
}
