//! Binding and listening, with Linux's rules for sharing a port.
//!
//! Commands with their own address each have their own ports. Only an explicit loopback address is shared, and a
//! connection to it reaches any command that listens on the port. Containers do not share it with each other.
//!
//! Each bound socket has an abstract name of its own. `close` is not traced, so a free name shows that it was closed.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    ops::Range,
};

use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, bind, socket_with};
use serde::{Deserialize, Serialize};

use super::{
    Phase, Sockets, TcpSocket,
    address::{is_local, unix_address},
};
use crate::{
    ConnectionId,
    guest::{Sysno, failure},
    programs::Context,
};

/// Ports for listeners. They are above Linux's ephemeral range, so they rarely hide a server outside.
const SERVER_PORTS: Range<u16> = 61_000..65_535;
const CLIENT_PORTS: Range<u16> = 32_768..61_000;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Ports {
    /// Ports that have been reserved or listened on. A connection to one of them never goes outside.
    reserved: BTreeSet<u16>,
    /// The sockets that were bound to each port. Some may have been closed.
    bound: BTreeMap<u16, Vec<ConnectionId>>,
    pub drawn: usize,
}

/// The properties of a connection's client that choose among listeners.
#[derive(Clone, Copy)]
pub(super) struct Client {
    pub host: Option<IpAddr>,
    pub is_in_container: bool,
    pub port: u16,
}

impl Ports {
    /// Returns whether a program has ever bound `port`.
    pub fn was_bound(&self, port: u16) -> bool {
        self.bound.contains_key(&port)
    }

    /// Returns the sockets that were bound. Some may have been closed.
    pub fn bound_sockets(&self) -> impl Iterator<Item = ConnectionId> {
        self.bound.values().flatten().copied()
    }
}

impl TcpSocket {
    /// Returns whether the socket's local address includes `ip`.
    fn covers(&self, ip: IpAddr) -> bool {
        let own = self.local().ip();
        let is_dual_stack = own.is_ipv6() && !self.options.is_set(libc::IPPROTO_IPV6, libc::IPV6_V6ONLY);
        let accepts_family = own.is_ipv6() == ip.is_ipv6() || is_dual_stack;
        own == ip || (own.is_unspecified() && accepts_family)
    }

    /// Returns whether `other`, which is bound to the same port, keeps this socket from using its address.
    fn conflicts_with(&self, other: &Self) -> bool {
        let both_have = |option| [self, other].iter().all(|socket| socket.options.is_set(libc::SOL_SOCKET, option));
        let overlaps = self.covers(other.local().ip()) || other.covers(self.local().ip());
        let reuses_address = both_have(libc::SO_REUSEADDR) && other.phase != Phase::Listening;
        let may_share = both_have(libc::SO_REUSEPORT) || reuses_address;
        overlaps && !may_share && self.shares_ports_with(other)
    }

    fn is_on_localhost(&self) -> bool {
        self.local().ip().is_loopback() && Some(self.local().ip()) != self.host
    }

    /// Returns whether this listener is in a container that a connection to `server` does not enter.
    fn is_hidden_from(&self, client: Client, server: SocketAddr) -> bool {
        // A port from `free_port` is unique in the run, and is meant for 127.0.0.1.
        if !self.is_in_container || SERVER_PORTS.contains(&server.port()) {
            return false;
        }
        if Some(server.ip()) == self.host {
            return self.is_on_localhost();
        }
        client.is_in_container && client.host != self.host
    }

    fn shares_ports_with(&self, other: &Self) -> bool {
        let are_on_two_hosts = self.command != other.command && self.host.is_some() && other.host.is_some();
        let is_shared = |socket: &Self| socket.is_on_localhost() && !socket.is_in_container;
        !are_on_two_hosts || (is_shared(self) && is_shared(other))
    }
}

impl Sockets {
    /// Returns whether a connection to `peer` stays among the programs and the bridge.
    pub(super) fn is_inside(&mut self, peer: SocketAddr) -> bool {
        let is_known = self.ports.reserved.contains(&peer.port()) || !self.open_sockets(peer.port()).is_empty();
        (is_known && is_local(peer.ip())) || self.hosts.is_simulated(peer.ip()) || self.hosts.is_bridged(peer)
    }

    pub(super) fn ephemeral_port(&mut self) -> Option<u16> {
        for _ in CLIENT_PORTS {
            self.ports.drawn += 1;
            let port = CLIENT_PORTS.start + (self.ports.drawn % CLIENT_PORTS.len()) as u16;
            if self.open_sockets(port).is_empty() {
                return Some(port);
            }
        }
        None
    }

    /// Returns the listener with the most specific address for `server`. In an `SO_REUSEPORT` group, the client's port
    /// decides.
    pub(super) fn listener_for(&mut self, server: SocketAddr, client: Client) -> Option<ConnectionId> {
        let mut listeners = self.open_sockets(server.port());
        listeners.retain(|id| self[*id].phase == Phase::Listening && !self[*id].is_hidden_from(client, server));
        if self.hosts.is_simulated(server.ip()) {
            listeners.retain(|id| self[*id].host == Some(server.ip()));
            let newest = listeners.iter().map(|id| self[*id].command).max();
            listeners.retain(|id| Some(self[*id].command) == newest);
        } else {
            listeners.retain(|id| self[*id].covers(server.ip()) || Some(self[*id].local().ip()) == self[*id].host);
            let is_own = |id: &ConnectionId| client.host.is_some() && self[*id].host == client.host;
            if listeners.iter().any(is_own) {
                listeners.retain(is_own);
            }
        }
        let distance = |id: &ConnectionId| {
            let ip = self[*id].local().ip();
            u8::from(ip != server.ip()) + u8::from(ip.is_ipv6() != server.is_ipv6())
        };
        let nearest = listeners.iter().map(distance).min()?;
        listeners.retain(|id| distance(id) == nearest);
        Some(listeners[usize::from(client.port) % listeners.len()])
    }

    /// Returns the addresses at which another command reaches the listeners of `command`.
    pub fn listening_addresses(&mut self, command: crate::ProcessId) -> Vec<SocketAddr> {
        let mut addresses = Vec::new();
        for port in Vec::from_iter(self.ports.bound.keys().copied()) {
            for id in self.open_sockets(port) {
                let socket = &self[id];
                if socket.command == command && socket.phase == Phase::Listening {
                    addresses.push(SocketAddr::new(socket.host.unwrap_or(socket.local().ip()), port));
                }
            }
        }
        addresses.dedup();
        addresses
    }

    fn has_conflict(&mut self, id: ConnectionId, socket: &TcpSocket) -> bool {
        let bound = self.open_sockets(socket.local().port());
        bound.into_iter().any(|other| other != id && socket.conflicts_with(&self[other]))
    }

    /// Returns the sockets that are bound to `port`, and forgets those that have been closed.
    fn open_sockets(&mut self, port: u16) -> Vec<ConnectionId> {
        let Some(sockets) = self.ports.bound.get_mut(&port) else { return Vec::new() };
        sockets.retain(|id| try_bind(&self.names.of_socket(*id)).is_err());
        sockets.clone()
    }
}

fn try_bind(name: &str) -> rustix::io::Result<()> {
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    bind(&socket, &SocketAddrUnix::new_abstract_name(name.as_bytes())?)
}

impl Sockets {
    /// Reserves a port for a listener.
    pub fn free_port(&mut self) -> io::Result<u16> {
        let reserved = &mut self.ports.reserved;
        SERVER_PORTS.into_iter().find(|port| reserved.insert(*port)).ok_or(io::ErrorKind::AddrInUse.into())
    }

    pub(super) fn bind(&mut self, context: &mut Context, id: ConnectionId, mut local: SocketAddr) -> io::Result<i64> {
        if !is_local(local.ip()) {
            return Ok(failure(libc::EADDRNOTAVAIL));
        }
        if self[id].local.is_some() {
            return Ok(failure(libc::EINVAL));
        }
        if local.port() == 0 {
            let Some(port) = self.ephemeral_port() else { return Ok(failure(libc::EADDRINUSE)) };
            local.set_port(port);
        }
        let bound = TcpSocket { local: Some(local), ..self[id].clone() };
        if self.bridge.has_port(local.port()) || self.has_conflict(id, &bound) {
            return Ok(failure(libc::EADDRINUSE));
        }
        let address = unix_address(&self.names.of_socket(id));
        let args = [context.caller.args[0], context.put_bytes(&address)?.address(), address.len() as u64];
        let result = context.caller.inject(Sysno::bind, &args)?;
        if result == 0 {
            self[id] = bound;
            self.ports.bound.entry(local.port()).or_default().push(id);
        }
        Ok(result)
    }

    pub(super) fn listen_call(&mut self, context: &mut Context, id: ConnectionId) -> io::Result<i64> {
        if self[id].local.is_none() {
            self.bind(context, id, self[id].local())?;
        }
        let socket = self[id].clone();
        if self.has_conflict(id, &socket) {
            return Ok(failure(libc::EADDRINUSE));
        }
        // A TCP client retries when the backlog is full. The largest backlog has nearly the same effect.
        let result = context.caller.inject(Sysno::listen, &[context.caller.args[0], i32::MAX as u64])?;
        if result == 0 {
            self[id].phase = Phase::Listening;
            self.ports.reserved.insert(socket.local().port());
            self.bridge.note_listener(socket.local().port());
        }
        Ok(result)
    }
}
