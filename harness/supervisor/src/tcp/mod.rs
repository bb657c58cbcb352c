//! TCP among the programs and to the bridge.
//!
//! The kernel's TCP depends on real time, even on loopback: Nagle, delayed ACKs, window probes and buffer tuning. So
//! each TCP socket is really a Unix stream socket, and only its addresses and options are emulated. Ports are private
//! to the supervisor. Not modelled: `SO_REUSEPORT` groups, `TIME_WAIT`, and resets by `SO_LINGER`.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    ops::Range,
};

use crate::{
    Supervisor, bridge,
    call::{SocketCall, Unit, WaitKind, failure},
    clock::{Deadline, Nanos},
    dispatch::invalid,
    sys,
    tracee::{Caller, FileId},
    wait::{Wait, would_sleep},
    x86_64::Sysno,
};

/// Ports for listeners. They are above Linux's ephemeral range, so they rarely hide a server outside.
const SERVER_PORTS: Range<u16> = 61_000..65_535;
const CLIENT_PORTS: Range<u16> = 32_768..61_000;
const OPTION_BYTES_MAX: u32 = 256;

pub(crate) struct Network {
    /// Makes the names of this supervisor's Unix sockets unique on the machine.
    prefix: String,
    pub tcp: BTreeMap<FileId, TcpSocket>,
    /// The connections that each listener has not yet accepted, as their local and peer addresses.
    backlogs: BTreeMap<String, VecDeque<(SocketAddr, SocketAddr)>>,
    /// Ports that have been reserved or bound. A connection to one of them never goes outside.
    ports: BTreeSet<u16>,
    ports_drawn: usize,
    /// `SO_RCVTIMEO` (false) and `SO_SNDTIMEO` (true) of sockets of any kind.
    pub timeouts: BTreeMap<(FileId, bool), Nanos>,
}

#[derive(Clone, Default)]
pub(crate) struct TcpSocket {
    pub family: i32,
    local: Option<SocketAddr>,
    peer: Option<SocketAddr>,
    /// The name to which the Unix socket is bound.
    name: String,
    /// Values by level and option.
    pub options: BTreeMap<(i32, i32), Vec<u8>>,
}

impl TcpSocket {
    fn local(&self) -> SocketAddr {
        self.local.unwrap_or_else(|| wildcard(self.family == libc::AF_INET6, 0))
    }
}

impl Network {
    pub fn new() -> Self {
        Self {
            prefix: format!("ferret/{}.{}", rustix::thread::gettid().as_raw_pid(), sys::real_time().as_nanos()),
            tcp: BTreeMap::new(),
            backlogs: BTreeMap::new(),
            ports: BTreeSet::new(),
            ports_drawn: 0,
            timeouts: BTreeMap::new(),
        }
    }

    pub fn qualify(&self, name: &str) -> String {
        format!("{}/{name}", self.prefix)
    }

    /// Encodes an abstract `sockaddr_un`.
    fn unix_address(&self, name: &str) -> Vec<u8> {
        [&(libc::AF_UNIX as u16).to_ne_bytes()[..], &[0], self.qualify(name).as_bytes()].concat()
    }

    fn ephemeral_port(&mut self) -> u16 {
        self.ports_drawn += 1;
        CLIENT_PORTS.start + (self.ports_drawn % CLIENT_PORTS.len()) as u16
    }

    fn socket(&mut self, file: FileId) -> &mut TcpSocket {
        self.tcp.get_mut(&file).expect("the socket is an emulated one")
    }
}

impl Supervisor {
    /// Reserves a TCP port for a server among the programs. It exists only for this supervisor's programs.
    ///
    /// # Errors
    /// If no port is left.
    pub fn free_port(&mut self) -> io::Result<u16> {
        SERVER_PORTS.into_iter().find(|port| self.network.ports.insert(*port)).ok_or(io::ErrorKind::AddrInUse.into())
    }

    pub(crate) fn socket_deadline(&self, file: FileId, writes: bool) -> Option<Deadline> {
        self.network.timeouts.get(&(file, writes)).filter(|time| **time > 0).map(|time| self.clock.after(*time))
    }

    pub(crate) fn socket_call(&mut self, caller: &Caller, call: SocketCall) -> io::Result<()> {
        if matches!(call, SocketCall::Create) {
            return self.create_socket(caller);
        }
        let Some(file) = caller.fd_id(caller.args[0]) else { return caller.answer(failure(libc::EBADF)) };
        let [fd, address, length, ..] = caller.args;
        let result = match (call, self.network.tcp.get(&file)) {
            (SocketCall::SetOption, _) => self.set_option(caller, file)?,
            (SocketCall::Accept, socket) => {
                let mut wait = Wait::new(caller, WaitKind::Accept, self.socket_deadline(file, false));
                if socket.is_some() {
                    wait.attempt = wait.attempt.with_arg(1, 0).with_arg(2, 0);
                }
                return self.continue_wait(wait, false).map(drop);
            }
            (SocketCall::Connect, None) => return self.connect_real(caller, file),
            (SocketCall::Bind, None) => self.bind_real(caller)?,
            (SocketCall::Create, _) | (_, None) => return Ok(()),
            (SocketCall::Connect, Some(socket)) if socket.peer.is_some() => failure(libc::EISCONN),
            (SocketCall::Connect, Some(_)) => return self.connect(caller, file),
            (SocketCall::Bind, Some(_)) => {
                self.bind(caller, file, read_address(caller, address, length)?.ok_or_else(invalid)?)?
            }
            (SocketCall::Listen, Some(socket)) => {
                if socket.local.is_none() {
                    self.bind(caller, file, socket.local())?;
                }
                let port = self.network.socket(file).local().port();
                self.network.ports.insert(port);
                self.command().shares_descriptors = true;
                // A TCP client retries when the backlog is full. The largest backlog has nearly the same effect.
                caller.inject(Sysno::listen, &[fd, i32::MAX as u64])?
            }
            (SocketCall::LocalName, Some(socket)) => write_address(caller, socket.family, socket.local())?,
            (SocketCall::PeerName, Some(socket)) => match socket.peer {
                Some(peer) => write_address(caller, socket.family, peer)?,
                None => failure(libc::ENOTCONN),
            },
            (SocketCall::GetOption, Some(socket)) => get_option(caller, socket)?,
        };
        caller.answer(result)
    }

    fn create_socket(&mut self, caller: &Caller) -> io::Result<()> {
        let [family, kind, ..] = caller.args.map(|arg| arg as i32);
        if !matches!(family, libc::AF_INET | libc::AF_INET6) {
            return Ok(());
        }
        let is_tcp = kind & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC) == libc::SOCK_STREAM;
        if is_tcp {
            caller.registers.with_arg(0, libc::AF_UNIX as u64).with_arg(2, 0).store(caller.tid)?;
        }
        let result = caller.execute()?;
        match caller.fd_id(result as u64) {
            Some(file) if is_tcp => drop(self.network.tcp.insert(file, TcpSocket { family, ..TcpSocket::default() })),
            Some(file) => self.outside.add_datagram(file),
            None => {}
        }
        caller.answer(result)
    }

    fn bind(&mut self, caller: &Caller, file: FileId, mut local: SocketAddr) -> io::Result<i64> {
        if !is_local(local.ip()) {
            return Ok(failure(libc::EADDRNOTAVAIL));
        }
        if self.bridge.ports.contains(&local.port()) {
            return Ok(failure(libc::EADDRINUSE));
        }
        if local.port() == 0 {
            local.set_port(self.network.ephemeral_port());
        }
        let only_v6 = self.network.socket(file).options.get(&(libc::IPPROTO_IPV6, libc::IPV6_V6ONLY));
        let is_dual = local.ip() == Ipv6Addr::UNSPECIFIED && only_v6.into_iter().flatten().all(|byte| *byte == 0);
        let name = if is_dual { local.port().to_string() } else { local.to_string() };
        let address = self.network.unix_address(&name);
        let result =
            caller.inject(Sysno::bind, &[caller.args[0], self.scratch(caller, &address)?, address.len() as u64])?;
        if result == 0 {
            self.network.backlogs.insert(name.clone(), VecDeque::new());
            let socket = self.network.socket(file);
            (socket.local, socket.name) = (Some(local), name);
        }
        Ok(result)
    }

    fn connect(&mut self, caller: &Caller, file: FileId) -> io::Result<()> {
        let mut peer = read_address(caller, caller.args[1], caller.args[2])?.ok_or_else(invalid)?;
        if peer.ip().is_unspecified() {
            peer.set_ip(if peer.is_ipv6() { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() });
        }
        let port = peer.port();
        if !self.network.ports.contains(&port) || !is_local(peer.ip()) {
            return self.connect_outside(caller, file, peer);
        }
        let names = if self.bridge.ports.contains(&port) {
            vec![bridge::NAME.to_string()]
        } else {
            let names = [peer.to_string(), wildcard(peer.is_ipv6(), port).to_string(), port.to_string()];
            names.into_iter().filter(|name| self.network.backlogs.contains_key(name)).collect()
        };
        for name in names {
            let address = self.network.unix_address(&name);
            let args = [caller.args[0], self.scratch(caller, &address)?, address.len() as u64];
            match caller.attempt(caller.registers.with_call(Sysno::connect, &args))? {
                0 => return self.after_connect(file, &name, peer).and_then(|()| caller.answer(0)),
                result if would_sleep(result) => break,
                _ => caller.reenter()?,
            }
        }
        caller.answer(failure(libc::ECONNREFUSED))
    }

    fn after_connect(&mut self, file: FileId, name: &str, peer: SocketAddr) -> io::Result<()> {
        let port = self.network.ephemeral_port();
        let socket = self.network.socket(file);
        let local = SocketAddr::new(peer.ip(), socket.local.map_or(port, |local| local.port()));
        (socket.local, socket.peer) = (Some(local), Some(peer));
        let Some(backlog) = self.network.backlogs.get_mut(name) else { return self.accept_bridged(peer.port(), file) };
        backlog.push_back((peer, local));
        self.command().shares_descriptors = true;
        Ok(())
    }

    pub(crate) fn after_accept(&mut self, caller: &Caller, fd: u64) -> io::Result<()> {
        let network = &mut self.network;
        let (Some(listener), Some(file)) = (caller.fd_id(caller.args[0]), caller.fd_id(fd)) else { return Ok(()) };
        let Some(socket) = network.tcp.get(&listener).cloned() else { return Ok(()) };
        let addresses = network.backlogs.get_mut(&socket.name).and_then(VecDeque::pop_front);
        let (local, peer) = addresses.ok_or_else(|| io::Error::other("the client is not under the supervisor"))?;
        write_address(caller, socket.family, peer)?;
        network.tcp.insert(file, TcpSocket { local: Some(local), peer: Some(peer), ..socket });
        self.copy_timeouts(listener, file);
        Ok(())
    }

    pub(crate) fn copy_timeouts(&mut self, from: FileId, to: FileId) {
        for writes in [false, true] {
            if let Some(time) = self.network.timeouts.get(&(from, writes)).copied() {
                self.network.timeouts.insert((to, writes), time);
            }
        }
    }

    fn set_option(&mut self, caller: &Caller, file: FileId) -> io::Result<i64> {
        let [_, level, option, value, length, _] = caller.args;
        let key = (level as i32, option as i32);
        if let (libc::SOL_SOCKET, libc::SO_RCVTIMEO | libc::SO_SNDTIMEO) = key {
            self.network.timeouts.insert((file, key.1 == libc::SO_SNDTIMEO), caller.read_time(value, Unit::Micros)?);
        }
        if let Some(socket) = self.network.tcp.get_mut(&file) {
            socket.options.insert(key, caller.read(value, (length as u32).min(OPTION_BYTES_MAX) as usize)?);
            if is_emulated(key) {
                return Ok(0);
            }
        }
        caller.execute()
    }
}

/// Returns whether Unix sockets lack an option.
fn is_emulated((level, option): (i32, i32)) -> bool {
    level != libc::SOL_SOCKET || option == libc::SO_REUSEPORT
}

fn get_option(caller: &Caller, socket: &TcpSocket) -> io::Result<i64> {
    let [_, level, option, output, length, _] = caller.args;
    let key = (level as i32, option as i32);
    let default: i32 = match key {
        (libc::SOL_SOCKET, libc::SO_DOMAIN) => socket.family,
        (libc::SOL_SOCKET, libc::SO_PROTOCOL) => libc::IPPROTO_TCP,
        (libc::IPPROTO_TCP, libc::TCP_MAXSEG) => 536,
        (libc::IPPROTO_TCP, libc::TCP_KEEPIDLE) => 7200,
        (libc::IPPROTO_TCP, libc::TCP_KEEPINTVL) => 75,
        (libc::IPPROTO_TCP, libc::TCP_KEEPCNT) => 9,
        // Only the state is reported: established or closed.
        (libc::IPPROTO_TCP, libc::TCP_INFO) => socket.peer.map_or(7, |_| 1),
        _ if is_emulated(key) => 0,
        _ => return caller.execute(),
    };
    let mut value = socket.options.get(&key).cloned().unwrap_or_else(|| default.to_ne_bytes().into());
    if key == (libc::IPPROTO_TCP, libc::TCP_INFO) {
        value.resize(OPTION_BYTES_MAX as usize, 0);
    }
    value.truncate(caller.read_int(length)? as usize);
    caller.write(output, &value)?;
    caller.write(length, &(value.len() as u32).to_ne_bytes()).map(|()| 0)
}

fn wildcard(v6: bool, port: u16) -> SocketAddr {
    if v6 { (Ipv6Addr::UNSPECIFIED, port).into() } else { (Ipv4Addr::UNSPECIFIED, port).into() }
}

/// Returns whether `ip` is an address of this machine.
pub(crate) fn is_local(ip: IpAddr) -> bool {
    ip.is_loopback() || ip.is_unspecified() || UdpSocket::bind((ip, 0)).is_ok()
}

/// Reads a `sockaddr`, if it is an Internet address. IPv4-mapped addresses become IPv4 addresses.
pub(crate) fn read_address(caller: &Caller, address: u64, length: u64) -> io::Result<Option<SocketAddr>> {
    let bytes = caller.read(address, (length as u32).min(24) as usize)?;
    let parse = || {
        let ip = match u16::from_ne_bytes(*bytes.first_chunk()?).into() {
            libc::AF_INET => IpAddr::from(*bytes.get(4..)?.first_chunk::<4>()?),
            libc::AF_INET6 => IpAddr::from(*bytes.get(8..)?.first_chunk::<16>()?),
            _ => return None,
        };
        Some(SocketAddr::new(ip.to_canonical(), u16::from_be_bytes([bytes[2], bytes[3]])))
    };
    Ok(parse())
}

/// Writes a `sockaddr` to the second and third arguments of the call, and returns the result 0.
fn write_address(caller: &Caller, family: i32, address: SocketAddr) -> io::Result<i64> {
    let [_, output, length, ..] = caller.args;
    if output == 0 {
        return Ok(0);
    }
    let mut bytes = [(family as u16).to_ne_bytes(), address.port().to_be_bytes()].concat();
    let v6 = |ip: Ipv6Addr| [&[0; 4][..], &ip.octets(), &[0; 4]].concat();
    bytes.extend(match address.ip() {
        IpAddr::V4(ip) if family == libc::AF_INET => [ip.octets(), [0; 4], [0; 4]].concat(),
        IpAddr::V4(ip) => v6(ip.to_ipv6_mapped()),
        IpAddr::V6(ip) => v6(ip),
    });
    caller.write(output, &bytes[..bytes.len().min(caller.read_int(length)? as usize)])?;
    caller.write(length, &(bytes.len() as u32).to_ne_bytes()).map(|()| 0)
}
