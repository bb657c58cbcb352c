//! `connect` and `accept`.
//!
//! A connection to another program succeeds or fails at once, as on the loopback interface. The caller of the
//! supervisor can delay a connection to a bridged port. The Unix socket is connected even then, so its send buffer is
//! filled with padding to keep it from being writable.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    os::unix::net::UnixStream,
};

use rustix::{
    io::Errno,
    net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, connect, socket_with},
};

use super::{
    Network, Phase, TcpSocket,
    address::{read_address, unix_address, write_address},
    bridge::Handshake,
    relay::Peer,
};
use crate::{
    ConnectionId, Event, Supervisor,
    call::{WaitKind, failure},
    dispatch::invalid,
    tracee::{Caller, FileId, PAGE},
    wait::Wait,
    x86_64::Sysno,
};

/// The number of pages of padding in one call.
const PADDING_PAGES: u64 = 64;

/// A connection that a listener's Unix socket has in its backlog.
struct Incoming {
    listener: ConnectionId,
    server: SocketAddr,
    stream: UnixStream,
}

impl Supervisor {
    pub(super) fn connect_call(&mut self, caller: &Caller, file: FileId, mut id: ConnectionId) -> io::Result<()> {
        let blocks = caller.fd_flags(caller.args[0]) & libc::O_NONBLOCK == 0;
        let deadline = self.socket_deadline(file, true);
        match self.network[id].phase {
            Phase::Unconnected => {
                let server = read_server(caller)?;
                if self.network[id].peer.is_some() {
                    id = self.renew_socket(caller, file, id)?;
                }
                if self.network.is_inside(server) {
                    self.start_handshake(caller, id, server)?;
                } else {
                    let Some(errno) = self.connect_outside(caller, file, id, server)? else { return Ok(()) };
                    if errno != libc::ECONNREFUSED {
                        return caller.answer(failure(errno));
                    }
                    self.network.set_error(id, errno);
                }
                if !blocks {
                    return caller.answer(failure(libc::EINPROGRESS));
                }
            }
            Phase::Connecting if !blocks => return caller.answer(failure(libc::EALREADY)),
            Phase::Connecting | Phase::JustConnected | Phase::JustFailed => {}
            Phase::Listening | Phase::Connected | Phase::Broken => return caller.answer(failure(libc::EISCONN)),
        }
        self.continue_wait(Wait::new(caller, WaitKind::Handshake(id), deadline), false).map(drop)
    }

    /// Returns the result of `connect`, once the handshake has ended.
    pub(crate) fn take_handshake_result(&mut self, id: ConnectionId) -> Option<i64> {
        let socket = &mut self.network[id];
        match socket.phase {
            Phase::Connecting => None,
            Phase::JustConnected | Phase::Connected => {
                socket.phase = Phase::Connected;
                Some(0)
            }
            _ => {
                socket.phase = Phase::Unconnected;
                Some(failure(socket.error.take().unwrap_or(libc::ECONNABORTED)))
            }
        }
    }

    fn start_handshake(&mut self, caller: &Caller, id: ConnectionId, server: SocketAddr) -> io::Result<()> {
        let bound = self.network[id].local;
        let port = bound.map(|local| local.port()).or_else(|| self.network.ephemeral_port());
        let port = port.ok_or_else(|| io::Error::other("all TCP ports are in use"))?;
        let ip = bound.map(|local| local.ip()).filter(|ip| !ip.is_unspecified()).unwrap_or(server.ip());
        let client = SocketAddr::new(ip, port);
        let handshake = self.network.bridge.handshake(server.port());
        let incoming = if handshake.is_none() { self.network.reach_listener(server, port)? } else { None };
        if handshake.is_none() && incoming.is_none() {
            self.network.set_error(id, libc::ECONNREFUSED);
            return Ok(());
        }
        let address = unix_address(&self.network.names.of_bridge());
        let args = [caller.args[0], self.scratch(caller, &address)?, address.len() as u64];
        caller.require(Sysno::connect, &args)?;
        let stream = self.network.bridge.accept()?;
        let is_delayed = handshake == Some(Handshake::Delayed);
        let padding = if is_delayed { self.fill_send_buffer(caller)? } else { 0 };
        let peer = match incoming {
            Some(incoming) => Peer::Program(self.network.enter_backlog(incoming, id, client)?),
            None => Peer::Caller,
        };
        self.network.relay.add(id, stream, peer, padding)?;

        let command = self.thread().command;
        let socket = &mut self.network[id];
        socket.command = command;
        socket.local = Some(client);
        socket.peer = Some(server);
        socket.phase = if is_delayed { Phase::Connecting } else { Phase::JustConnected };
        if peer == Peer::Caller {
            self.network.bridge.add(id);
            self.events.push(Event::Connected { port: server.port(), connection: id });
        } else {
            self.command().shares_descriptors = true;
        }
        Ok(())
    }

    /// Writes to the caller's socket until it is full. Returns the number of bytes.
    fn fill_send_buffer(&mut self, caller: &Caller) -> io::Result<usize> {
        let page = self.scratch(caller, &[])?;
        // A `msghdr`, followed by `iovec`s that all name the scratch page.
        let mut message = vec![0, 0, page + size_of::<libc::msghdr>() as u64, PADDING_PAGES, 0, 0, 0];
        message.extend([page, PAGE].repeat(PADDING_PAGES as usize));
        caller.write(page, &message.iter().flat_map(|word| word.to_ne_bytes()).collect::<Vec<_>>())?;
        let args = [caller.args[0], page, libc::MSG_DONTWAIT as u64];
        let mut total = 0;
        while let Ok(count) = usize::try_from(caller.inject(Sysno::sendmsg, &args)?) {
            total += count;
        }
        Ok(total)
    }

    /// Replaces a socket whose handshake has failed. Unlike a TCP socket, its Unix socket cannot connect again.
    fn renew_socket(&mut self, caller: &Caller, file: FileId, old: ConnectionId) -> io::Result<ConnectionId> {
        let fd = caller.args[0];
        let created = caller.require(Sysno::socket, &[libc::AF_UNIX as u64, libc::SOCK_STREAM as u64])?;
        let TcpSocket { family, options, command, .. } = self.network[old].clone();
        self.apply_options(caller, created, &options)?;
        self.replace_descriptor(caller, fd, created)?;
        let id = self.network.add(TcpSocket { family, options, command, ..TcpSocket::default() });
        let renewed = caller.fd_id(fd).ok_or(io::ErrorKind::NotFound)?;
        self.network.files.insert(renewed, id);
        self.copy_timeouts(file, renewed);
        Ok(id)
    }

    pub(super) fn accept_call(&mut self, caller: &Caller, file: FileId) -> io::Result<()> {
        let mut wait = Wait::new(caller, WaitKind::Accept, self.socket_deadline(file, false));
        if self.network.find(file).is_some() {
            wait.attempt = wait.attempt.with_arg(1, 0).with_arg(2, 0);
        }
        self.continue_wait(wait, false).map(drop)
    }

    pub(crate) fn after_accept(&mut self, caller: &Caller, fd: u64) -> io::Result<()> {
        let Some(listener_file) = caller.fd_id(caller.args[0]) else { return Ok(()) };
        let Some(listener) = self.network.find(listener_file) else { return Ok(()) };
        let file = caller.fd_id(fd).ok_or(io::ErrorKind::NotFound)?;
        let id = self.network[listener].backlog.pop_front();
        let id = id.ok_or_else(|| io::Error::other("the client is not under the supervisor"))?;
        self.network.files.insert(file, id);
        self.copy_timeouts(listener_file, file);
        let socket = &self.network[id];
        write_address(caller, socket.family, socket.peer.expect("an accepted socket has a peer")).map(drop)
    }
}

impl Network {
    /// Connects the supervisor to the program that listens on `server`, if there is one.
    fn reach_listener(&mut self, server: SocketAddr, client_port: u16) -> io::Result<Option<Incoming>> {
        let Some(listener) = self.listener_for(server, client_port) else { return Ok(None) };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let stream = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        match connect(&stream, &SocketAddrUnix::new_abstract_name(self.names.of_socket(listener).as_bytes())?) {
            Ok(()) => Ok(Some(Incoming { listener, server, stream: stream.into() })),
            Err(Errno::CONNREFUSED | Errno::AGAIN) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates the server's socket for the connection from socket `peer`.
    fn enter_backlog(
        &mut self,
        incoming: Incoming,
        peer: ConnectionId,
        client: SocketAddr,
    ) -> io::Result<ConnectionId> {
        let Incoming { listener, server, stream } = incoming;
        let accepted = self.add(TcpSocket {
            family: self[listener].family,
            options: self[listener].options.clone(),
            command: self[listener].command,
            phase: Phase::Connected,
            local: Some(server),
            peer: Some(client),
            ..TcpSocket::default()
        });
        self.relay.add(accepted, stream, Peer::Program(peer), 0)?;
        self[listener].backlog.push_back(accepted);
        self.wake(listener);
        Ok(accepted)
    }
}

/// Reads the address argument of `connect`. The wildcard address means this machine.
fn read_server(caller: &Caller) -> io::Result<SocketAddr> {
    let mut server = read_address(caller, caller.args[1], caller.args[2])?.ok_or_else(invalid)?;
    if server.ip().is_unspecified() {
        server.set_ip(if server.is_ipv6() { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() });
    }
    Ok(server)
}
