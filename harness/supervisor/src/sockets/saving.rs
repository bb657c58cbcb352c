//! Copies the supervisor's knowledge of sockets for a snapshot. [`crate::kernel`] saves the Unix sockets themselves.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use serde::{Deserialize, Serialize};

use super::{
    Direction, Options, Phase, Sockets, TcpSocket, bridge::Bridge, firewall::Firewall, outside::Outside, ports::Ports,
    relay::End,
};
use crate::{
    ConnectionId, ProcessId,
    clock::Nanos,
    guest::{FileId, launch::Init},
    hosts::Hosts,
    kernel::{Handle, Obstacle, Restored, Saver, SocketNames},
};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SavedSockets {
    hosts: Hosts,
    sockets: Vec<TcpSocket>,
    files: BTreeMap<FileId, ConnectionId>,
    ports: Ports,
    ends: Vec<(ConnectionId, End<Handle>)>,
    bridge: Bridge,
    has_had_error: bool,
    timeouts: BTreeMap<(FileId, Direction), Nanos>,
    outside: Outside,
    firewall: Firewall,
}

impl Sockets {
    /// Checks what can be known before the kernel's state is read.
    pub fn check_savable(&self) -> Result<(), Obstacle> {
        if self.outside.has_inner_datagrams() {
            return Err(Obstacle::Datagram);
        }
        let is_handshaking = |(id, end): (&ConnectionId, &End)| end.padding > 0 || self[*id].phase == Phase::Connecting;
        if self.relay.ends.iter().any(is_handshaking) { Err(Obstacle::Handshake) } else { Ok(()) }
    }

    pub fn names(&self) -> SocketNames {
        let bound: Vec<_> = self.ports.bound_sockets().collect();
        let bound =
            self.files.iter().filter(|(_, id)| bound.contains(id)).map(|(file, _)| *file).collect::<BTreeSet<_>>();
        SocketNames { prefix: self.names.prefix.clone(), bound }
    }

    pub fn name_prefix(&self) -> &str {
        &self.names.prefix
    }

    pub fn save(&self, saver: &mut Saver) -> Result<SavedSockets, Obstacle> {
        let mut ends = Vec::new();
        for (id, end) in &self.relay.ends {
            ends.push((*id, end.with_stream(saver.keep_stream(&end.stream, &end.writes)?)));
        }
        Ok(SavedSockets {
            hosts: self.hosts.clone(),
            sockets: self.sockets.clone(),
            files: self.files.clone(),
            ports: self.ports.clone(),
            ends,
            bridge: self.bridge.clone(),
            has_had_error: self.has_had_error,
            timeouts: self.timeouts.clone(),
            outside: self.outside.clone(),
            firewall: self.firewall.clone(),
        })
    }

    /// Replaces the state of a supervisor that has no socket.
    pub fn restore(&mut self, saved: &SavedSockets, restored: &Restored, init: &Init) -> io::Result<()> {
        assert!(self.sockets.is_empty(), "the supervisor is new");
        self.hosts = saved.hosts.clone();
        self.sockets.clone_from(&saved.sockets);
        self.files = restored.files(&saved.files);
        self.ports = saved.ports.clone();
        self.bridge = saved.bridge.clone();
        self.has_had_error = saved.has_had_error;
        let timeouts = saved.timeouts.iter();
        let timeouts =
            timeouts.filter_map(|((file, direction), time)| Some(((restored.file(*file)?, *direction), *time)));
        self.timeouts = timeouts.collect::<BTreeMap<_, _>>();
        self.outside = saved.outside.restore(init, restored);
        self.firewall = saved.firewall.clone();
        for (id, end) in &saved.ends {
            self.relay.insert(*id, end.with_stream(restored.descriptor(&end.stream)?))?;
        }
        // New epoll entries report the streams' present state, which the original has already handled.
        self.relay_changes();
        self.take_wakeups();
        Ok(())
    }

    /// Uses up the ids and ports that the closed sockets of a saved `command` have had.
    pub fn skip_closed(&mut self, saved: &SavedSockets, command: ProcessId) {
        for socket in &saved.sockets {
            self.add(TcpSocket::new(socket.family, Options::default(), command));
        }
        for _ in 0..saved.ports.drawn {
            self.ephemeral_port();
        }
    }
}
