//! The network stack of one machine: connections, listeners and timers. It runs in the kernel, so it keeps
//! acknowledging and retransmitting while the process is paused or after it is killed.
//!
//! It models the following:
//! - A SYN to a port without a listener gets a reset. A retransmitted SYN does not open a second connection.
//! - Each listener has a backlog of 128 connections. When it is full, SYNs are dropped and retransmitted, as on Linux.
//! - Closing a listener resets the connections that it has not accepted.
//! - The kernel closes the streams of a process that has ended.
//! - A power loss discards all state without notifying peers.
//!
//! Not modelled: source ports (connections have unique ids, so there is no port exhaustion or reuse), TIME_WAIT (a
//! closed port can be bound again immediately), half-open connections in the backlog count, multiple addresses per
//! machine, routers, firewalls and shared socket memory.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    io, mem,
    task::Waker,
};

use bytes::Bytes;

use super::{
    ConnectionId, StreamConfig,
    connection::{Connection, Owner, Phase},
    segment::{Segment, SegmentKind},
};
use crate::MachineId;

/// The maximum number of unaccepted connections per listener. Further SYNs are dropped.
const BACKLOG_MAX: usize = 128;
/// The lowest port assigned when a process binds port 0.
const FIRST_EPHEMERAL_PORT: u16 = 49_152;

/// Wraps a [`Stack`] in a `RefCell`, and defers wake-ups until the borrow has ended.
pub(crate) struct Kernel(RefCell<Stack>);

impl Kernel {
    pub(crate) fn new(stack: Stack) -> Self {
        Self(RefCell::new(stack))
    }

    pub(crate) fn with<R>(&self, act: impl FnOnce(&mut Stack) -> R) -> R {
        let mut stack = self.0.borrow_mut();
        let result = act(&mut stack);
        if stack.wakes.is_empty() {
            return result;
        }
        let mut wakes = mem::take(&mut stack.wakes);
        drop(stack);
        wakes.drain(..).for_each(Waker::wake);
        self.0.borrow_mut().wakes = wakes;
        result
    }
}

/// A bound port.
struct ListenerState {
    /// Distinguishes this listener from earlier listeners on the same port, such as before a restart.
    number: u64,
    backlog: VecDeque<ConnectionId>,
    waker: Option<Waker>,
}

pub(crate) struct Stack {
    machine: MachineId,
    pub(super) config: StreamConfig,
    connections: BTreeMap<ConnectionId, Connection>,
    /// Maps a remote endpoint to the local endpoint created for its SYN, so that a retransmitted SYN does not create
    /// another.
    inbound_by_peer: BTreeMap<(MachineId, ConnectionId), ConnectionId>,
    listening: BTreeMap<u16, ListenerState>,
    listeners: u64,
    timers: BTreeSet<(u64, ConnectionId)>,
    dirty: Vec<ConnectionId>,
    /// Connections removed by [`Self::unplug`]. Their incoming segments are dropped without a reset.
    unplugged: BTreeSet<ConnectionId>,
    out: Vec<Segment>,
    wakes: Vec<Waker>,
    /// The waker of the kernel task that flushes this stack.
    kernel: Option<Waker>,
}

impl Stack {
    pub(crate) fn new(machine: MachineId, config: StreamConfig) -> Self {
        Self {
            machine,
            config,
            connections: BTreeMap::new(),
            inbound_by_peer: BTreeMap::new(),
            listening: BTreeMap::new(),
            listeners: 0,
            timers: BTreeSet::new(),
            dirty: Vec::new(),
            unplugged: BTreeSet::new(),
            out: Vec::new(),
            wakes: Vec::new(),
            kernel: None,
        }
    }

    /// Registers the task that calls [`Self::flush`].
    pub(crate) fn set_kernel_waker(&mut self, waker: &Waker) {
        if !self.kernel.as_ref().is_some_and(|kernel| kernel.will_wake(waker)) {
            self.kernel = Some(waker.clone());
        }
    }

    pub(crate) fn wake_kernel(&mut self) {
        self.wakes.extend(self.kernel.clone());
    }

    /// Schedules a connection to be flushed by the kernel task.
    fn mark_dirty(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if !mem::replace(&mut connection.dirty, true) {
            if self.dirty.is_empty() {
                self.wakes.extend(self.kernel.clone());
            }
            self.dirty.push(id);
        }
    }

    /// Handles a segment received from the network.
    pub(crate) fn receive(&mut self, now: u64, segment: Segment, new_id: impl FnOnce() -> ConnectionId) {
        if segment.kind == SegmentKind::Syn {
            return self.receive_syn(now, segment, new_id);
        }
        let Some(connection) = self.connections.get_mut(&segment.destination).filter(|it| it.error.is_none()) else {
            if segment.kind != SegmentKind::Reset && !self.unplugged.contains(&segment.destination) {
                self.reply_with_reset(&segment);
            }
            return;
        };
        let id = connection.id;
        let phase = connection.phase;
        connection.receive(now, segment, &self.config, &mut self.wakes);
        let became_established = phase == Phase::SynReceived && connection.phase == Phase::Established;
        let port = connection.port;
        if became_established {
            match self.listening.get_mut(&port) {
                Some(listening) => {
                    listening.backlog.push_back(id);
                    self.wakes.extend(listening.waker.take());
                }
                // The listener closed during the handshake.
                None => self.close(now, id),
            }
        }
        self.mark_dirty(id);
    }

    fn receive_syn(&mut self, now: u64, segment: Segment, new_id: impl FnOnce() -> ConnectionId) {
        let from = (segment.from, segment.source);
        if let Some(&id) = self.inbound_by_peer.get(&from) {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.receive(now, segment, &self.config, &mut self.wakes);
            }
            return self.mark_dirty(id);
        }
        let port = segment.sequence as u16;
        match self.listening.get(&port) {
            None => self.reply_with_reset(&segment),
            // As on Linux, drop the SYN if the backlog is full. The peer will retransmit it.
            Some(listening) if listening.backlog.len() >= BACKLOG_MAX => {}
            Some(_) => {
                let id = new_id();
                self.inbound_by_peer.insert(from, id);
                let (peer, peer_id) = from;
                self.connections.insert(id, Connection::new(id, self.machine, peer, peer_id, port, now, &self.config));
                self.mark_dirty(id);
            }
        }
    }

    /// Sends a reset in reply to a segment that belongs to no connection.
    fn reply_with_reset(&mut self, segment: &Segment) {
        if self.out.is_empty() {
            self.wakes.extend(self.kernel.clone());
        }
        self.out.push(Segment {
            from: self.machine,
            to: segment.from,
            source: segment.destination,
            destination: segment.source,
            kind: SegmentKind::Reset,
            sequence: segment.acknowledged,
            acknowledged: segment.sequence,
            window_end: 0,
            payload: Bytes::new(),
            fin: false,
            probe: false,
        });
    }

    /// Handles expired timers and appends outgoing segments to `out`. Returns the next timer deadline.
    pub(crate) fn flush(&mut self, now: u64, out: &mut Vec<Segment>) -> Option<u64> {
        while let Some(&(at, id)) = self.timers.first().filter(|(at, _)| *at <= now) {
            self.timers.remove(&(at, id));
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.scheduled = None;
                connection.handle_timers(now, &self.config, &mut self.wakes);
                if !mem::replace(&mut connection.dirty, true) {
                    self.dirty.push(id);
                }
            }
        }
        out.append(&mut self.out);
        let mut dirty = mem::take(&mut self.dirty);
        for id in dirty.drain(..) {
            let Some(connection) = self.connections.get_mut(&id) else { continue };
            connection.dirty = false;
            connection.flush(now, &self.config, out);
            let forgotten = connection.owner == Owner::Backlog && connection.error.is_some();
            if connection.is_closed() || forgotten {
                self.remove(id);
                continue;
            }
            // Only move a timer earlier. A timer that fires too early is rescheduled then, which avoids an update per
            // segment.
            let deadline = connection.deadline(&self.config).unwrap_or(u64::MAX);
            if deadline < connection.scheduled.unwrap_or(u64::MAX) {
                if let Some(scheduled) = connection.scheduled.replace(deadline) {
                    self.timers.remove(&(scheduled, id));
                }
                self.timers.insert((deadline, id));
            }
        }
        self.dirty = dirty;
        self.timers.first().map(|(at, _)| *at)
    }

    fn remove(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.remove(&id) else { return };
        if let Some(scheduled) = connection.scheduled {
            self.timers.remove(&(scheduled, id));
        }
        self.inbound_by_peer.remove(&(connection.peer, connection.peer_id));
        if let Some(listening) = self.listening.get_mut(&connection.port) {
            listening.backlog.retain(|waiting| *waiting != id);
        }
    }

    /// Starts connecting to `port` on machine `to`.
    pub(super) fn dial(&mut self, now: u64, id: ConnectionId, to: MachineId, port: u16) {
        self.connections.insert(id, Connection::new(id, self.machine, to, ConnectionId(0), port, now, &self.config));
        self.mark_dirty(id);
    }

    /// Returns the connection and the stream settings, or `None` if the connection has been removed.
    pub(super) fn connection(&mut self, id: ConnectionId) -> Option<(&mut Connection, &StreamConfig)> {
        self.connections.get_mut(&id).map(|connection| (connection, &self.config))
    }

    /// Schedules a flush of a connection after an operation on its stream.
    pub(super) fn request_flush(&mut self, id: ConnectionId) {
        self.mark_dirty(id);
    }

    /// Closes a connection whose stream was dropped.
    pub(super) fn close(&mut self, now: u64, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id).filter(|it| it.owner != Owner::Orphan) {
            connection.orphan(now, &self.config);
            // Cancel the timer and force a flush, which handles the close even if no timer is set.
            if let Some(scheduled) = connection.scheduled.take() {
                self.timers.remove(&(scheduled, id));
            }
            self.mark_dirty(id);
        }
    }

    /// Binds `port`, or any free port if it is 0. Returns the port and the listener's number.
    pub(super) fn bind(&mut self, port: u16) -> io::Result<(u16, u64)> {
        let port = match port {
            0 => (FIRST_EPHEMERAL_PORT..).find(|port| !self.listening.contains_key(port)),
            port => Some(port).filter(|port| !self.listening.contains_key(port)),
        };
        let port = port.ok_or(io::ErrorKind::AddrInUse)?;
        self.listeners += 1;
        let listening = ListenerState { number: self.listeners, backlog: VecDeque::new(), waker: None };
        self.listening.insert(port, listening);
        Ok((port, self.listeners))
    }

    /// Returns the next established connection, or registers `waker` and returns `None`. Fails if the listener is
    /// closed.
    pub(super) fn accept(
        &mut self,
        port: u16,
        number: u64,
        waker: &Waker,
    ) -> io::Result<Option<(ConnectionId, MachineId)>> {
        let listening =
            self.listening.get_mut(&port).filter(|it| it.number == number).ok_or(io::ErrorKind::NotConnected)?;
        while let Some(id) = listening.backlog.pop_front() {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.owner = Owner::Stream;
                return Ok(Some((id, connection.peer)));
            }
        }
        listening.waker = Some(waker.clone());
        Ok(None)
    }

    pub(super) fn unbind(&mut self, now: u64, port: u16, number: u64) {
        if self.listening.get(&port).is_some_and(|it| it.number == number) {
            let listening = self.listening.remove(&port);
            for id in listening.into_iter().flat_map(|it| it.backlog) {
                self.reset(now, id);
            }
        }
    }

    /// Closes a connection with a reset, even if there is no unread data.
    fn reset(&mut self, now: u64, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.abort(now);
            self.mark_dirty(id);
        }
    }

    /// Closes all listeners and connections after the process has ended.
    pub(crate) fn process_ended(&mut self, now: u64) {
        let ports: Vec<(u16, u64)> = self.listening.iter().map(|(port, it)| (*port, it.number)).collect();
        for (port, number) in ports {
            self.unbind(now, port, number);
        }
        let ids: Vec<ConnectionId> = self.connections.keys().copied().collect();
        for id in ids {
            self.close(now, id);
        }
        self.wake_kernel();
    }

    /// Discards all network state after a power loss, without notifying peers.
    pub(crate) fn power_lost(&mut self) {
        self.connections.clear();
        self.inbound_by_peer.clear();
        self.listening.clear();
        self.timers.clear();
        self.dirty.clear();
        self.out.clear();
    }

    /// Removes all connections silently, as if the cable were unplugged. Peers get no further replies on them, and
    /// local streams return errors.
    pub(crate) fn unplug(&mut self) {
        for (id, mut connection) in mem::take(&mut self.connections) {
            self.wakes.extend(connection.read_waker.take());
            self.wakes.extend(connection.write_waker.take());
            self.unplugged.insert(id);
        }
        self.inbound_by_peer.clear();
        self.timers.clear();
        self.dirty.clear();
        self.out.clear();
    }

    /// Fails the local end of every established connection to `peer`. Returns how many of them the process still had
    /// open.
    pub(crate) fn break_streams(&mut self, peer: MachineId) -> usize {
        let established: Vec<ConnectionId> = self
            .connections
            .values()
            .filter(|it| it.peer == peer && it.phase == Phase::Established && it.error.is_none())
            .map(|it| it.id)
            .collect();
        let mut held = 0;
        for id in established {
            let Some(connection) = self.connections.get_mut(&id) else { continue };
            held += usize::from(connection.owner != Owner::Orphan);
            connection.fail(io::ErrorKind::ConnectionReset, &mut self.wakes);
            self.mark_dirty(id);
        }
        held
    }
}
