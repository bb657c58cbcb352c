//! The caller's end of the connections that programs make to bridged ports, and of those that it makes to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    mem,
    net::{Ipv4Addr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use super::{
    Phase, Sockets, TcpTimeouts,
    links::Links,
    ports::Client,
    relay::{BRIDGE_BUFFER_BYTES, End, Peer},
};
use crate::{ConnectionId, Event, ProcessId, guest::FileId, report::Report};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Bridge {
    ports: BTreeMap<u16, Handshake>,
    /// For each connection, whether [`Event::Readable`] has been reported since the last transfer.
    announced: BTreeMap<ConnectionId, bool>,
    /// The connections whose options the caller has not seen.
    reconfigured: BTreeSet<ConnectionId>,
    /// The ports of the listeners that the caller has not seen.
    listened: BTreeSet<u16>,
    pub links: Links,
}

/// When a connection to a bridged port is established.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Handshake {
    Immediate,
    /// At [`Sockets::complete_handshake`].
    Delayed,
}

/// A connection to one of the [bridged addresses](crate::hosts::HostTable::bridged).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dial {
    pub client: ProcessId,
    pub server: SocketAddr,
}

impl Bridge {
    pub fn has_port(&self, port: u16) -> bool {
        self.ports.contains_key(&port)
    }

    pub fn handshake(&self, port: u16) -> Option<Handshake> {
        self.ports.get(&port).copied()
    }

    pub fn add(&mut self, id: ConnectionId) {
        self.announced.insert(id, false);
    }

    /// Returns false if the connection was not bridged.
    fn remove(&mut self, id: ConnectionId) -> bool {
        self.links.remove(id);
        self.announced.remove(&id).is_some()
    }

    pub fn note_data(&mut self, id: ConnectionId) {
        self.announced.entry(id).and_modify(|announced| *announced = false);
    }

    pub fn note_listener(&mut self, port: u16) {
        self.listened.insert(port);
    }

    pub fn note_option(&mut self, id: ConnectionId) {
        if self.announced.contains_key(&id) {
            self.reconfigured.insert(id);
        }
    }
}

/// [`Supervisor`](crate::Supervisor) documents the methods of the same names.
impl Sockets {
    pub fn is_bridged(&self, file: FileId) -> bool {
        self.find(file).is_some_and(|id| self.bridge.announced.contains_key(&id))
    }

    pub fn open_bridged_port(&mut self, handshake: Handshake) -> io::Result<u16> {
        let port = self.free_port()?;
        self.bridge.ports.insert(port, handshake);
        Ok(port)
    }

    pub fn connect_caller(&mut self, port: u16) -> io::Result<ConnectionId> {
        let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let client_port = self.ephemeral_port().ok_or(io::ErrorKind::AddrNotAvailable)?;
        let client = Client { host: None, is_in_container: false, port: client_port };
        let incoming = self.reach_listener(address(port), client)?.ok_or(io::ErrorKind::ConnectionRefused)?;
        let accepted = self.enter_backlog(incoming, Peer::Caller, address(client_port))?;
        self.bridge.add(accepted);
        Ok(accepted)
    }

    pub fn dial(&self, id: ConnectionId) -> Option<Dial> {
        let server = self[id].peer.filter(|server| self.hosts.is_bridged(*server) && self.link_ends(id).is_none())?;
        Some(Dial { client: self[id].command, server })
    }

    pub fn take_listened(&mut self) -> BTreeSet<u16> {
        mem::take(&mut self.bridge.listened)
    }

    pub fn complete_handshake(&mut self, id: ConnectionId) {
        if self.bridged_end(id).is_ok() && self[id].phase == Phase::Connecting {
            self[id].phase = Phase::JustConnected;
            self.update(id);
            self.after_handshake(id);
        }
    }

    pub fn fail(&mut self, id: ConnectionId, errno: i32) {
        if self.bridge.remove(id) {
            self.reset(id, errno);
            self.after_handshake(id);
        }
    }

    pub fn timeouts(&self, id: ConnectionId) -> TcpTimeouts {
        self[id].options.timeouts()
    }

    pub fn take_reconfigured(&mut self) -> BTreeSet<ConnectionId> {
        mem::take(&mut self.bridge.reconfigured)
    }

    pub fn read(&mut self, id: ConnectionId, buffer: &mut [u8]) -> io::Result<usize> {
        let has_reset = self.bridge.links.has_reset(id);
        let end = self.bridged_end(id)?;
        if end.sent.is_empty() {
            return match end.has_sent_all {
                true if has_reset => Err(io::ErrorKind::ConnectionReset.into()),
                true => Ok(0),
                false => Err(io::ErrorKind::WouldBlock.into()),
            };
        }
        // Otherwise the size of the read would depend on where the ring buffer wraps around.
        end.sent.make_contiguous();
        let count = end.sent.read(buffer)?;
        let is_throttled = end.is_throttled;
        self.bridge.note_data(id);
        if is_throttled {
            self.update(id);
            self.relay_changes();
        }
        Ok(count)
    }

    pub fn unread_bytes(&mut self, id: ConnectionId) -> usize {
        self.bridged_end(id).map_or(0, |end| end.sent.len())
    }

    pub fn write(&mut self, id: ConnectionId, bytes: &[u8]) -> io::Result<usize> {
        let end = self.bridged_end(id)?;
        if end.is_closed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let count = bytes.len().min(BRIDGE_BUFFER_BYTES - end.received.len());
        if count == 0 && !bytes.is_empty() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.receive(id, &bytes[..count]);
        Ok(count)
    }

    pub fn shut_down(&mut self, id: ConnectionId) {
        if let Ok(end) = self.bridged_end(id) {
            end.end_receiving();
            self.update(id);
            self.relay_changes();
        }
    }

    pub fn close(&mut self, id: ConnectionId) {
        let Ok(end) = self.bridged_end(id) else { return };
        if !end.sent.is_empty() {
            self.fail(id, libc::ECONNRESET);
        } else if self[id].phase == Phase::Connecting {
            self.fail(id, libc::ECONNREFUSED);
        } else {
            self.bridge.remove(id);
            self.finish(id);
            self.relay_changes();
        }
    }

    /// Reports [`Event::Readable`] for each connection that has become readable.
    pub fn announce_readable(&mut self, report: &mut Report) {
        for (id, announced) in &mut self.bridge.announced {
            let end = &self.relay.ends[id];
            let is_readable = !end.sent.is_empty() || end.has_sent_all;
            if is_readable && !mem::replace(announced, true) {
                report.push(Event::Readable(*id));
            }
        }
    }

    fn after_handshake(&mut self, id: ConnectionId) {
        self.wakeups.handshakes.insert(id);
        self.relay_changes();
    }

    fn bridged_end(&mut self, id: ConnectionId) -> io::Result<&mut End> {
        let end = self.relay.ends.get_mut(&id).filter(|end| end.peer == Peer::Caller);
        end.ok_or(io::ErrorKind::NotConnected.into())
    }
}
