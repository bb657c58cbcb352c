//! `connect` and `accept`.
//!
//! A connection to another program succeeds or fails at once, as on the loopback interface. The caller of the
//! supervisor can delay a connection to a bridged port, or one of a [link](super::links). The Unix socket is connected
//! even then, so its send buffer is filled with padding to keep it from being writable.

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
    Direction, Phase, Sockets, Target, TcpSocket,
    address::{read_address, unix_address, write_address},
    bridge::Handshake,
    descriptors::replace_descriptor,
    outside::Connection,
    ports::Client,
    relay::Peer,
};
use crate::{
    ConnectionId, Event,
    guest::{
        Caller, FileId, PAGE_MIN, Sysno,
        abi::{IoVector, MessageHeader},
        call::WaitKind,
        failure, invalid,
        memory::to_bytes,
    },
    programs::Context,
    wait::{Outcome, Wait},
};

/// The number of pages of padding in one call.
const PADDING_PAGES: u64 = 64;

/// A connection that a listener's Unix socket has in its backlog.
pub(super) struct Incoming {
    listener: ConnectionId,
    server: SocketAddr,
    stream: UnixStream,
}

impl Sockets {
    pub(super) fn connect_call(
        &mut self,
        context: &mut Context,
        file: FileId,
        mut id: ConnectionId,
    ) -> io::Result<Outcome> {
        let caller = context.caller;
        let blocks = caller.is_blocking(caller.args[0]);
        let deadline = self.deadline(file, Direction::Send, context.clock);
        match self[id].phase {
            Phase::Unconnected => {
                let server = self.hosts.destination(read_server(caller)?);
                if self[id].peer.is_some() {
                    id = self.renew_socket(context, file, id)?;
                }
                if self.is_inside(server) {
                    self.start_handshake(context, id, server)?;
                } else if !self.firewall.allows_address(server) {
                    self.firewall.note_refusal(context, Target::Tcp(server));
                    self.set_error(id, libc::ECONNREFUSED);
                } else {
                    match self.connect_outside(context, file, id, server)? {
                        Connection::Started(outcome) => return Ok(outcome),
                        Connection::Failed(libc::ECONNREFUSED) => self.set_error(id, libc::ECONNREFUSED),
                        Connection::Failed(errno) => return Outcome::answer(caller, failure(errno)),
                    }
                }
                if !blocks {
                    return Outcome::answer(caller, failure(libc::EINPROGRESS));
                }
            }
            Phase::Connecting if !blocks => return Outcome::answer(caller, failure(libc::EALREADY)),
            Phase::Connecting | Phase::JustConnected | Phase::JustFailed => {}
            Phase::Listening | Phase::Connected | Phase::Broken => {
                return Outcome::answer(caller, failure(libc::EISCONN));
            }
        }
        Ok(Outcome::Waits(Wait::new(caller, WaitKind::Handshake(id), deadline)))
    }

    /// Returns the result of `connect`, once the handshake has ended.
    pub fn take_handshake_result(&mut self, id: ConnectionId) -> Option<i64> {
        let socket = &mut self[id];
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

    fn start_handshake(&mut self, context: &mut Context, id: ConnectionId, server: SocketAddr) -> io::Result<()> {
        let caller = context.caller;
        let bound = self[id].local;
        let port = bound.map(|local| local.port()).or_else(|| self.ephemeral_port());
        let port = port.ok_or_else(|| io::Error::other("all TCP ports are in use"))?;
        // Linux sends from 127.0.0.1 to the whole loopback range.
        let source = if self.hosts.is_simulated(server.ip()) { Ipv4Addr::LOCALHOST.into() } else { server.ip() };
        let ip = bound.map(|local| local.ip()).filter(|ip| !ip.is_unspecified()).unwrap_or(source);
        let client = SocketAddr::new(ip, port);
        let chooser = Client { host: self[id].host, is_in_container: self[id].is_in_container, port };
        let link = self.find_link(context.command.id(), server, chooser);
        let is_held = link.is_some() || (self.hosts.is_bridged(server) && self.listener_for(server, chooser).is_none());
        let handshake = self.bridge.handshake(server.port()).or(is_held.then_some(Handshake::Delayed));
        let incoming = if handshake.is_none() { self.reach_listener(server, chooser)? } else { None };
        if handshake.is_none() && incoming.is_none() {
            self.set_error(id, libc::ECONNREFUSED);
            return Ok(());
        }
        let address = unix_address(&self.names.of_bridge());
        let args = [caller.args[0], context.put_bytes(&address)?.address(), address.len() as u64];
        caller.require(Sysno::connect, &args)?;
        let (stream, _) = self.listener.accept()?;
        stream.set_nonblocking(true)?;
        let is_delayed = handshake == Some(Handshake::Delayed);
        let padding = if is_delayed { fill_send_buffer(context)? } else { 0 };
        let peer = match incoming {
            Some(incoming) => Peer::Program(self.enter_backlog(incoming, Peer::Program(id), client)?),
            None => Peer::Caller,
        };
        self.relay.add(id, stream, peer, padding)?;

        let socket = &mut self[id];
        socket.command = context.command.id();
        socket.local = Some(client);
        socket.peer = Some(server);
        socket.phase = if is_delayed { Phase::Connecting } else { Phase::JustConnected };
        if peer == Peer::Caller {
            self.bridge.add(id);
            link.into_iter().for_each(|ends| self.bridge.links.add(id, ends));
            context.report.push(Event::Connected { port: server.port(), connection: id });
        }
        Ok(())
    }

    /// Replaces a socket whose handshake has failed. Unlike a TCP socket, its Unix socket cannot connect again.
    fn renew_socket(&mut self, context: &mut Context, file: FileId, old: ConnectionId) -> io::Result<ConnectionId> {
        let caller = context.caller;
        let fd = caller.args[0];
        let created = caller.require(Sysno::socket, &[libc::AF_UNIX as u64, libc::SOCK_STREAM as u64])?;
        let TcpSocket { family, options, command, host, is_in_container, .. } = self[old].clone();
        options.apply(context, created)?;
        replace_descriptor(context, fd, created)?;
        let id = self.add(TcpSocket { host, is_in_container, ..TcpSocket::new(family, options, command) });
        let renewed = caller.fd_id(fd).ok_or(io::ErrorKind::NotFound)?;
        self.files.insert(renewed, id);
        self.copy_timeouts(file, renewed);
        Ok(id)
    }

    pub(super) fn accept_call(&self, context: &Context, file: FileId) -> Outcome {
        let deadline = self.deadline(file, Direction::Receive, context.clock);
        let mut wait = Wait::new(context.caller, WaitKind::Accept, deadline);
        if self.is_tcp(file) {
            wait.attempt = wait.attempt.with_arg(1, 0).with_arg(2, 0);
        }
        Outcome::Waits(wait)
    }

    /// Takes a connection from the listener's backlog, after the kernel has returned its descriptor `fd`.
    pub fn after_accept(&mut self, caller: &Caller, fd: u64) -> io::Result<()> {
        let Some(listener_file) = caller.fd_id(caller.args[0]) else { return Ok(()) };
        let Some(listener) = self.find(listener_file) else { return Ok(()) };
        let file = caller.fd_id(fd).ok_or(io::ErrorKind::NotFound)?;
        let id = self[listener].backlog.pop_front();
        let id = id.ok_or_else(|| io::Error::other("the client is not under the supervisor"))?;
        self.files.insert(file, id);
        self.copy_timeouts(listener_file, file);
        let socket = &self[id];
        write_address(caller, socket.family, socket.peer.expect("an accepted socket has a peer")).map(drop)
    }

    /// Connects the supervisor to the program that listens on `server`, if there is one.
    pub(super) fn reach_listener(&mut self, server: SocketAddr, client: Client) -> io::Result<Option<Incoming>> {
        let Some(listener) = self.listener_for(server, client) else { return Ok(None) };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let stream = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        match connect(&stream, &SocketAddrUnix::new_abstract_name(self.names.of_socket(listener).as_bytes())?) {
            Ok(()) => Ok(Some(Incoming { listener, server, stream: stream.into() })),
            Err(Errno::CONNREFUSED | Errno::AGAIN) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates the server's socket for the connection from `peer`.
    pub(super) fn enter_backlog(
        &mut self,
        incoming: Incoming,
        peer: Peer,
        client: SocketAddr,
    ) -> io::Result<ConnectionId> {
        let Incoming { listener, server, stream } = incoming;
        let accepted = self.add(TcpSocket {
            phase: Phase::Connected,
            local: Some(server),
            peer: Some(client),
            ..TcpSocket::new(self[listener].family, self[listener].options.clone(), self[listener].command)
        });
        self.relay.add(accepted, stream, peer, 0)?;
        self[listener].backlog.push_back(accepted);
        self.wake(listener);
        Ok(accepted)
    }
}

/// Writes to the caller's socket until it is full. Returns the number of bytes.
fn fill_send_buffer(context: &mut Context) -> io::Result<usize> {
    let caller = context.caller;
    // The scratch page has the header, followed by buffers that all name the page itself.
    let page = context.scratch::<MessageHeader>()?;
    let header =
        MessageHeader { buffers: page.element(1).cast(), buffer_count: PADDING_PAGES, ..MessageHeader::default() };
    let buffers = [IoVector { start: page.cast(), length: PAGE_MIN }; PADDING_PAGES as usize];
    caller.write_bytes(page.cast(), &[to_bytes(&[header]), to_bytes(&buffers)].concat())?;
    let args = [caller.args[0], page.address(), libc::MSG_DONTWAIT as u64];
    let mut total = 0;
    while let Ok(count) = usize::try_from(caller.inject(Sysno::sendmsg, &args)?) {
        total += count;
    }
    Ok(total)
}

/// Reads the address argument of `connect`. The wildcard address means this machine.
fn read_server(caller: &Caller) -> io::Result<SocketAddr> {
    let mut server = read_address(caller, caller.pointer(1), caller.args[2])?.ok_or_else(invalid)?;
    if server.ip().is_unspecified() {
        server.set_ip(if server.is_ipv6() { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() });
    }
    Ok(server)
}
