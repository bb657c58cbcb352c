//! Connections between two commands that pass through the caller of the supervisor.
//!
//! Such a connection is two bridged ones: the client's, and one to the server that the caller opens for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
};

use serde::{Deserialize, Serialize};

use super::{Sockets, ports::Client, relay::Peer};
use crate::{ConnectionId, ProcessId};

/// The two commands of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkEnds {
    pub client: ProcessId,
    pub server: ProcessId,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Links {
    /// A connection between two of these commands is bridged.
    commands: BTreeSet<ProcessId>,
    /// The bridged sockets at both ends of such connections.
    sockets: BTreeMap<ConnectionId, LinkSocket>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct LinkSocket {
    ends: LinkEnds,
    /// Whether its program has closed it with a reset.
    has_reset: bool,
}

impl Links {
    pub fn add(&mut self, id: ConnectionId, ends: LinkEnds) {
        self.sockets.insert(id, LinkSocket { ends, has_reset: false });
    }

    pub fn remove(&mut self, id: ConnectionId) {
        self.sockets.remove(&id);
    }

    pub fn note_reset(&mut self, id: ConnectionId) {
        self.sockets.entry(id).and_modify(|socket| socket.has_reset = true);
    }

    pub fn has_reset(&self, id: ConnectionId) -> bool {
        self.sockets.get(&id).is_some_and(|socket| socket.has_reset)
    }
}

/// [`Supervisor`](crate::Supervisor) documents the public methods of the same names.
impl Sockets {
    pub fn link(&mut self, command: ProcessId) {
        self.bridge.links.commands.insert(command);
    }

    pub fn link_ends(&self, id: ConnectionId) -> Option<LinkEnds> {
        self.bridge.links.sockets.get(&id).map(|socket| socket.ends)
    }

    pub fn connect_link(&mut self, id: ConnectionId) -> io::Result<ConnectionId> {
        let ends = self.link_ends(id).ok_or(io::ErrorKind::NotConnected)?;
        let (client, server) = self[id].local.zip(self[id].peer).ok_or(io::ErrorKind::NotConnected)?;
        let chooser = Client { host: self[id].host, is_in_container: self[id].is_in_container, port: client.port() };
        let incoming = self.reach_listener(server, chooser)?.ok_or(io::ErrorKind::ConnectionRefused)?;
        let accepted = self.enter_backlog(incoming, Peer::Caller, client)?;
        self.bridge.add(accepted);
        self.bridge.links.add(accepted, ends);
        self.complete_handshake(id);
        Ok(accepted)
    }

    /// Returns the commands of a new connection from `client`, if it must pass through the caller.
    pub(super) fn find_link(&mut self, client: ProcessId, server: SocketAddr, chooser: Client) -> Option<LinkEnds> {
        let listener = self.listener_for(server, chooser)?;
        let server = self[listener].command;
        let commands = &self.bridge.links.commands;
        (client != server && commands.contains(&client) && commands.contains(&server))
            .then_some(LinkEnds { client, server })
    }
}
