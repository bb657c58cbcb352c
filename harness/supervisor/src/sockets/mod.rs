//! The programs' sockets: TCP among the programs and to the bridge, and real sockets to servers outside.
//!
//! The kernel's TCP depends on real time, even on loopback: Nagle, delayed ACKs, window probes and buffer tuning. So
//! each TCP socket is really a Unix stream socket whose peer is the supervisor. Ports are private to the supervisor.
//!
//! - [`ports`] binds and listens.
//! - [`connect`] makes and accepts connections.
//! - [`relay`] moves bytes, FINs and resets between the two ends of a connection.
//! - [`bridge`] is the caller's end of a connection.
//! - [`links`] passes the connections between two commands through the caller.
//! - [`errors`] reports a socket's pending error to its program.
//! - [`options`] and [`address`] emulate options and addresses.
//! - [`outside`] tracks real sockets, and [`descriptors`] replaces a program's descriptor.
//! - [`firewall`] decides what may leave the run. [`lookup`] and [`contact`] describe that.
//! - [`saving`] copies all of this for a snapshot.
//!
//! Not modelled: `TIME_WAIT` and a full listen backlog.

mod address;
mod bridge;
mod connect;
mod contact;
mod descriptors;
mod errors;
mod firewall;
mod links;
mod lookup;
mod options;
mod outside;
mod ports;
mod relay;
mod saving;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io, mem,
    net::{IpAddr, SocketAddr},
    ops::{Index, IndexMut},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{self as unix, UnixListener},
    },
};

use serde::{Deserialize, Serialize};

use self::{
    address::{read_address, wildcard, write_address},
    bridge::Bridge,
    firewall::Firewall,
    options::Options,
    outside::Outside,
    ports::Ports,
    relay::Relay,
};
pub(crate) use self::{bridge::Dial, links::LinkEnds};
pub(crate) use self::{bridge::Handshake, outside::socket_path, relay::BRIDGE_BUFFER_BYTES, saving::SavedSockets};
pub use self::{
    contact::{Contact, Target},
    firewall::Allowed,
    options::{KeepAlive, TcpTimeouts},
};
use crate::{
    ConnectionId, ProcessId,
    clock::{Clock, Deadline, Nanos},
    guest::{
        Caller, FileId,
        call::{SocketCall, WaitKind},
        failure, invalid, sys,
    },
    hosts::Hosts,
    programs::Context,
    wait::{Outcome, Wait},
};

/// The state of all sockets. It does not know threads: it collects [`Wakeups`], and returns calls that must wait.
pub(crate) struct Sockets {
    pub hosts: Hosts,
    names: Names,
    /// Every TCP socket of a program connects to this.
    listener: UnixListener,
    /// Every TCP socket so far. A [`ConnectionId`] is an index into this.
    sockets: Vec<TcpSocket>,
    files: BTreeMap<FileId, ConnectionId>,
    ports: Ports,
    relay: Relay,
    bridge: Bridge,
    /// Whether any socket has had a pending error.
    has_had_error: bool,
    wakeups: Wakeups,
    /// `SO_RCVTIMEO` and `SO_SNDTIMEO` of sockets of any kind.
    timeouts: BTreeMap<(FileId, Direction), Nanos>,
    outside: Outside,
    firewall: Firewall,
}

/// The changes of sockets that may end a wait.
#[derive(Default)]
pub(crate) struct Wakeups {
    /// The commands whose sockets may have become ready.
    commands: BTreeSet<ProcessId>,
    /// The connections whose handshake the caller has ended.
    handshakes: BTreeSet<ConnectionId>,
}

impl Wakeups {
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.handshakes.is_empty()
    }

    /// Returns whether a call that a thread of `command` waits in must be attempted again.
    pub fn may_end(&self, command: ProcessId, wait: &Wait) -> bool {
        match wait.kind {
            WaitKind::Handshake(id) => self.handshakes.contains(&id),
            _ => wait.is_polled() && self.commands.contains(&command),
        }
    }
}

/// Which of a socket's two timeouts applies to a call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Direction {
    Receive,
    Send,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct TcpSocket {
    family: i32,
    options: Options,
    phase: Phase,
    local: Option<SocketAddr>,
    peer: Option<SocketAddr>,
    /// The pending error, as `SO_ERROR` reports it.
    error: Option<i32>,
    /// The connections that a listener has not yet accepted.
    backlog: VecDeque<ConnectionId>,
    /// The command that created the socket or its listener.
    command: ProcessId,
    /// The address of that command, if it has one.
    host: Option<IpAddr>,
    /// Whether it belongs to a container, which shares `localhost` with no other one.
    is_in_container: bool,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Phase {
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
    fn new(family: i32, options: Options, command: ProcessId) -> Self {
        let phase = Phase::Unconnected;
        Self {
            family,
            options,
            phase,
            local: None,
            peer: None,
            error: None,
            backlog: VecDeque::new(),
            command,
            host: None,
            is_in_container: false,
        }
    }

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

impl Sockets {
    pub fn new() -> io::Result<Self> {
        let prefix = format!("ferret/{}.{}", rustix::thread::gettid().as_raw_pid(), sys::real_time().as_nanos());
        let names = Names { prefix };
        let listener = UnixListener::bind_addr(&unix::SocketAddr::from_abstract_name(names.of_bridge())?)?;
        listener.set_nonblocking(true)?;
        Ok(Self {
            hosts: Hosts::default(),
            listener,
            bridge: Bridge::default(),
            names,
            sockets: Vec::new(),
            files: BTreeMap::new(),
            ports: Ports::default(),
            relay: Relay::new()?,
            has_had_error: false,
            wakeups: Wakeups::default(),
            timeouts: BTreeMap::new(),
            outside: Outside::default(),
            firewall: Firewall::default(),
        })
    }

    pub fn handle(&mut self, context: &mut Context, call: SocketCall) -> io::Result<Outcome> {
        let caller = context.caller;
        if matches!(call, SocketCall::Create) {
            return self.create(context);
        }
        let Some(file) = caller.fd_id(caller.args[0]) else { return Outcome::answer(caller, failure(libc::EBADF)) };
        let result = match (call, self.find(file)) {
            (SocketCall::SetOption, _) => self.set_option(caller, file)?,
            (SocketCall::Accept, _) => return Ok(self.accept_call(context, file)),
            (SocketCall::Connect, None) => return self.connect_real(context, file),
            (SocketCall::Bind, None) => self.outside.bind(context)?,
            (SocketCall::LocalName, None) => {
                self.outside.note_local_name(file);
                return Ok(Outcome::Done);
            }
            (SocketCall::Create, _) | (_, None) => return Ok(Outcome::Done),
            (SocketCall::Connect, Some(id)) => return self.connect_call(context, file, id),
            (SocketCall::Bind, Some(id)) => {
                let local = read_address(caller, caller.pointer(1), caller.args[2])?.ok_or_else(invalid)?;
                self.bind(context, id, local)?
            }
            (SocketCall::Listen, Some(id)) => self.listen_call(context, id)?,
            (SocketCall::Shutdown, Some(id)) => match self[id].phase {
                Phase::Unconnected | Phase::JustFailed | Phase::Broken => failure(libc::ENOTCONN),
                _ => caller.execute()?,
            },
            (SocketCall::LocalName, Some(id)) => write_address(caller, self[id].family, self[id].local())?,
            (SocketCall::PeerName, Some(id)) => match self[id].peer {
                Some(peer) if self[id].is_connected() => write_address(caller, self[id].family, peer)?,
                _ => failure(libc::ENOTCONN),
            },
            (SocketCall::GetOption, Some(id)) => options::get_option(caller, &mut self[id])?,
        };
        Outcome::answer(caller, result)
    }

    /// Returns whether a call only tries a socket. Libraries do that to detect IPv6, and to find a name service.
    pub fn is_probe(&self, caller: &Caller, call: SocketCall) -> bool {
        let [first, second, ..] = caller.args;
        match call {
            SocketCall::Create => {
                matches!(first as i32, libc::AF_INET | libc::AF_INET6 | libc::AF_UNIX) && is_stream(second as i32)
            }
            SocketCall::Connect => socket_path(caller).is_some_and(|path| path.ends_with("run/nscd/socket")),
            SocketCall::SetOption | SocketCall::GetOption => true,
            SocketCall::Bind => {
                let address = read_address(caller, caller.pointer(1), caller.args[2]).ok().flatten();
                caller.fd_id(first).is_some_and(|file| self.is_tcp(file)) && address.is_some_and(|it| it.port() == 0)
            }
            _ => false,
        }
    }

    /// Returns the changes since the last call.
    pub fn take_wakeups(&mut self) -> Wakeups {
        mem::take(&mut self.wakeups)
    }

    /// Returns whether `file` is an emulated TCP socket.
    pub fn is_tcp(&self, file: FileId) -> bool {
        self.files.contains_key(&file)
    }

    /// Returns when a call on `file` that begins now times out.
    pub fn deadline(&self, file: FileId, direction: Direction, clock: &Clock) -> Option<Deadline> {
        self.timeouts.get(&(file, direction)).filter(|time| **time > 0).map(|time| clock.after(*time))
    }

    pub fn outside(&self) -> &Outside {
        &self.outside
    }

    pub fn outside_mut(&mut self) -> &mut Outside {
        &mut self.outside
    }

    fn create(&mut self, context: &Context) -> io::Result<Outcome> {
        let caller = context.caller;
        let [family, kind, protocol, ..] = caller.args.map(|arg| arg as i32);
        if !Firewall::allows_kind(family, kind) {
            return Outcome::answer(caller, failure(libc::EPERM));
        }
        if !matches!(family, libc::AF_INET | libc::AF_INET6) {
            return Ok(Outcome::Done);
        }
        let is_tcp = is_stream(kind);
        if is_tcp {
            if !matches!(protocol, 0 | libc::IPPROTO_TCP) {
                return Outcome::answer(caller, failure(libc::EPROTONOSUPPORT));
            }
            caller.registers.with_arg(0, libc::AF_UNIX as u64).with_arg(2, 0).store(caller.tid)?;
        }
        let result = caller.execute()?;
        match caller.fd_id(result as u64) {
            Some(file) if is_tcp => {
                let host = self.hosts.address(context.command.name());
                let is_in_container = host.is_some() && context.caller.view.is_some();
                let id = self.add(TcpSocket {
                    host,
                    is_in_container,
                    ..TcpSocket::new(family, Options::default(), context.command.id())
                });
                self.files.insert(file, id);
            }
            Some(file) => self.outside.add_datagram(file),
            None => {}
        }
        Outcome::answer(caller, result)
    }

    fn copy_timeouts(&mut self, from: FileId, to: FileId) {
        for direction in [Direction::Receive, Direction::Send] {
            if let Some(time) = self.timeouts.get(&(from, direction)).copied() {
                self.timeouts.insert((to, direction), time);
            }
        }
    }

    /// Returns the TCP socket that `file` stands for, if any.
    fn find(&self, file: FileId) -> Option<ConnectionId> {
        self.files.get(&file).copied()
    }

    fn add(&mut self, socket: TcpSocket) -> ConnectionId {
        self.sockets.push(socket);
        ConnectionId(self.sockets.len() as u64 - 1)
    }

    /// Notes that the threads that wait for a socket must try again.
    fn wake(&mut self, id: ConnectionId) {
        self.wakeups.commands.insert(self[id].command);
    }
}

fn is_stream(kind: i32) -> bool {
    kind & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC) == libc::SOCK_STREAM
}

impl Index<ConnectionId> for Sockets {
    type Output = TcpSocket;

    fn index(&self, ConnectionId(number): ConnectionId) -> &TcpSocket {
        &self.sockets[number as usize]
    }
}

impl IndexMut<ConnectionId> for Sockets {
    fn index_mut(&mut self, ConnectionId(number): ConnectionId) -> &mut TcpSocket {
        &mut self.sockets[number as usize]
    }
}
