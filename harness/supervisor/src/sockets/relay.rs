//! Moves bytes, FINs and resets between the two ends of each connection.
//!
//! Two Unix sockets that are connected directly differ from TCP. Their buffer holds only 278 writes, however small. A
//! close shuts down both directions, so the peer sees `POLLHUP` and cannot write. The supervisor therefore stands
//! between them, buffers by bytes, and shuts down one direction at a time.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, Read},
    net::Shutdown,
    os::{fd::OwnedFd, unix::net::UnixStream},
};

use rustix::{
    buffer::spare_capacity,
    event::{
        PollFlags, Timespec,
        epoll::{self, EventData, EventFlags},
    },
    io::{Errno, retry_on_intr},
    net::{RecvFlags, SendFlags, recv, send},
};
use serde::{Deserialize, Serialize};

use super::{Phase, Sockets};
use crate::{
    ConnectionId,
    guest::{FileId, effort},
    readiness::ready_events,
};

/// The buffers of a connection between programs, unless they set `SO_SNDBUF` or `SO_RCVBUF`. Linux's loopback
/// connections grow to about this size.
const SEND_BUFFER_BYTES: usize = 2560 << 10;
const RECEIVE_BUFFER_BYTES: usize = 128 << 10;
/// Each buffer of a bridged connection. The simulated network behind it has further buffers.
pub(crate) const BRIDGE_BUFFER_BYTES: usize = 128 << 10;

/// More writes than a Unix socket holds with the usual size of its buffer.
const WRITES_MAX: usize = 512;

pub(super) struct Relay {
    /// Reports, edge-triggered, the streams whose program has written, read or closed.
    epoll: OwnedFd,
    pub ends: BTreeMap<ConnectionId, End>,
}

/// The supervisor's side of one connected socket of a program.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct End<S = UnixStream> {
    pub stream: S,
    pub peer: Peer,
    /// The bytes at the start of the stream that keep the socket from being writable during its handshake.
    pub padding: usize,
    /// Bytes from the program that the peer has not taken.
    pub sent: VecDeque<u8>,
    /// Whether the program sends nothing after `sent`.
    pub has_sent_all: bool,
    /// Whether the program's socket may hold bytes for which there was no room.
    pub is_throttled: bool,
    /// Bytes for the program that do not fit into its socket yet.
    pub received: VecDeque<u8>,
    /// The sizes of the writes to `stream`, newest first. Each takes room of its own, so a snapshot must repeat them.
    pub writes: VecDeque<usize>,
    receiving: Receiving,
    /// Whether the program has closed the socket, or both directions are shut down.
    pub is_closed: bool,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Peer {
    Program(ConnectionId),
    /// The caller of the supervisor.
    Caller,
    /// The peer has closed its socket. It answers data with a reset.
    Closed,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Receiving {
    Open,
    /// The stream ends after the bytes in `received`.
    Ending,
    Ended,
}

impl Relay {
    pub fn new() -> io::Result<Self> {
        Ok(Self { epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?, ends: BTreeMap::new() })
    }

    /// Takes over the non-blocking `stream`, whose peer is the program's socket `id`.
    pub fn add(&mut self, id: ConnectionId, stream: UnixStream, peer: Peer, padding: usize) -> io::Result<()> {
        let end = End {
            stream,
            peer,
            padding,
            sent: VecDeque::new(),
            has_sent_all: false,
            is_throttled: false,
            received: VecDeque::new(),
            writes: VecDeque::new(),
            receiving: Receiving::Open,
            is_closed: false,
        };
        self.insert(id, end)
    }

    pub fn insert(&mut self, id: ConnectionId, end: End) -> io::Result<()> {
        let events = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        epoll::add(&self.epoll, &end.stream, EventData::new_u64(id.0), events)?;
        self.ends.insert(id, end);
        Ok(())
    }

    fn changed(&self) -> Vec<ConnectionId> {
        if self.ends.is_empty() {
            return Vec::new();
        }
        effort::note_own_call();
        let mut events = Vec::with_capacity(self.ends.len());
        retry_on_intr(|| epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&Timespec::default())))
            .expect("the epoll descriptor is valid");
        let mut changed: Vec<_> = events.into_iter().map(|event| ConnectionId({ event.data }.u64())).collect();
        changed.sort();
        changed
    }

    fn remove(&mut self, id: ConnectionId) {
        // A fork on another thread can keep the descriptor open for a moment, so the drop alone would be too late.
        if let Some(end) = self.ends.remove(&id) {
            let _ = epoll::delete(&self.epoll, &end.stream);
        }
    }
}

impl<S> End<S> {
    pub fn with_stream<T>(&self, stream: T) -> End<T> {
        End {
            stream,
            peer: self.peer,
            padding: self.padding,
            sent: self.sent.clone(),
            has_sent_all: self.has_sent_all,
            is_throttled: self.is_throttled,
            received: self.received.clone(),
            writes: self.writes.clone(),
            receiving: self.receiving,
            is_closed: self.is_closed,
        }
    }
}

impl End {
    /// Returns `HUP` if both directions are shut down, and `ERR` if the program closed the socket with unread data.
    fn state(&self) -> PollFlags {
        ready_events(&self.stream, PollFlags::empty()).expect("the stream is valid")
    }

    /// Moves up to `limit` bytes from the program's socket into `sent`. Returns their number.
    fn take_sent(&mut self, limit: usize) -> usize {
        effort::note_own_call();
        let mut bytes = Vec::new();
        match (&self.stream).take(limit as u64).read_to_end(&mut bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            _ => self.has_sent_all |= bytes.len() < limit,
        }
        self.is_throttled = bytes.len() == limit;
        let padding = self.padding.min(bytes.len());
        self.padding -= padding;
        self.sent.extend(&bytes[padding..]);
        bytes.len()
    }

    /// Moves `received` into the program's socket, as far as it fits. Returns whether the program can see a change.
    fn deliver(&mut self) -> bool {
        let before = self.received.len();
        while !self.received.is_empty() {
            effort::note_own_call();
            match send(&self.stream, self.received.as_slices().0, SendFlags::NOSIGNAL) {
                Ok(count) => {
                    self.received.drain(..count);
                    self.writes.truncate(WRITES_MAX);
                    self.writes.push_front(count);
                }
                Err(Errno::AGAIN) => break,
                // The program has shut down its reading side.
                Err(_) => self.received.clear(),
            }
        }
        let ends = self.received.is_empty() && self.receiving == Receiving::Ending;
        if ends {
            let _ = self.stream.shutdown(Shutdown::Write);
            self.receiving = Receiving::Ended;
        }
        ends || self.received.len() < before
    }

    pub fn end_receiving(&mut self) {
        if self.receiving == Receiving::Open {
            self.receiving = Receiving::Ending;
        }
    }
}

impl Sockets {
    /// Passes on the programs' writes, reads and closes since the last call.
    pub fn relay_changes(&mut self) {
        loop {
            let changed = self.relay.changed();
            if changed.is_empty() {
                return;
            }
            changed.into_iter().for_each(|id| self.update(id));
        }
    }

    /// Moves data in both directions of the connection of socket `id`.
    pub(super) fn update(&mut self, id: ConnectionId) {
        let Some(end) = self.relay.ends.get(&id) else { return };
        let peer = end.peer;
        self.deliver(id);
        self.forward(id);
        if let Peer::Program(peer) = peer {
            self.forward(peer);
        }
    }

    /// Returns the size of the largest write to `file` that can bypass its Unix socket. The relay must be up to date.
    pub fn room_for_copy(&self, file: FileId) -> usize {
        let Some(id) = self.find(file).filter(|id| self[*id].is_connected() && self[*id].error.is_none()) else {
            return 0;
        };
        let Some(end) = self.relay.ends.get(&id) else { return 0 };
        let is_open = end.peer != Peer::Closed && !end.has_sent_all && !end.is_closed;
        if !is_open || end.is_throttled || end.padding > 0 {
            return 0;
        }
        self.room(id)
    }

    /// Passes on `bytes` as if the program had written them to `file`. They must fit into [`Self::room_for_copy`].
    pub fn send_copy(&mut self, file: FileId, bytes: &[u8]) {
        let Some(id) = self.find(file).filter(|id| self.relay.ends.contains_key(id)) else { return };
        match self.end(id).peer {
            Peer::Program(peer) => self.receive(peer, bytes),
            Peer::Caller | Peer::Closed => {
                self.end(id).sent.extend(bytes);
                self.bridge.note_data(id);
            }
        }
    }

    /// Gives `bytes` to the program of socket `id`. The relay must be up to date.
    pub(super) fn receive(&mut self, id: ConnectionId, bytes: &[u8]) {
        let end = self.end(id);
        end.received.extend(bytes);
        if end.deliver() {
            self.wake(id);
        }
    }

    /// Passes on the byte that a program has just sent with `MSG_OOB`. It overtakes data that waits for room.
    pub fn relay_urgent_byte(&mut self, file: FileId) {
        let Some(id) = self.find(file) else { return };
        let Some(End { stream, peer: Peer::Program(peer), .. }) = self.relay.ends.get(&id) else { return };
        let peer = *peer;
        let mut byte = [0];
        if recv(stream, &mut byte, RecvFlags::OOB).is_ok() {
            self.update(id);
            if let Some(end) = self.relay.ends.get(&peer) {
                let _ = send(&end.stream, &byte, SendFlags::OOB | SendFlags::NOSIGNAL);
            }
            self.wake(peer);
        }
    }

    fn deliver(&mut self, id: ConnectionId) {
        let Some(end) = self.relay.ends.get_mut(&id) else { return };
        // The bytes for a closed socket stay, and cause a reset.
        let is_refused = !end.received.is_empty() && end.state().contains(PollFlags::HUP);
        if !is_refused && end.deliver() {
            self.wake(id);
        }
    }

    /// Passes the program's bytes to its peer, and then its FIN or its reset.
    fn forward(&mut self, id: ConnectionId) {
        let Some(end) = self.relay.ends.get(&id) else { return };
        let peer = end.peer;
        let state = end.state();
        let is_closed = state.contains(PollFlags::HUP);
        let lingers_zero = end.receiving != Receiving::Ended && self[id].options.resets_on_close();
        let resets = is_closed && (state.contains(PollFlags::ERR) || !end.received.is_empty() || lingers_zero);
        self.end(id).is_closed = is_closed;
        loop {
            let room = if is_closed { usize::MAX } else { self.room(id) };
            let count = self.end(id).take_sent(room);
            if count > 0 {
                self.wake(id);
                self.bridge.note_data(id);
            }
            let Peer::Program(peer) = peer else { break };
            self.pass_on(id, peer, !resets);
            if count == 0 {
                break;
            }
        }
        match peer {
            Peer::Program(peer) if is_closed => {
                self.relay.remove(id);
                if resets { self.reset(peer, libc::ECONNRESET) } else { self.finish(peer) }
            }
            Peer::Caller if resets => self.bridge.links.note_reset(id),
            Peer::Closed if is_closed => self.relay.remove(id),
            Peer::Closed if !self.end(id).sent.is_empty() => self.reset(id, libc::ECONNRESET),
            _ => {}
        }
    }

    fn pass_on(&mut self, id: ConnectionId, peer: ConnectionId, with_fin: bool) {
        let mut bytes = std::mem::take(&mut self.end(id).sent);
        if with_fin && self.end(id).has_sent_all {
            self.end(peer).end_receiving();
        }
        self.end(peer).received.append(&mut bytes);
        self.deliver(peer);
    }

    /// Returns how many more bytes the connection takes from socket `id`.
    fn room(&self, id: ConnectionId) -> usize {
        let end = &self.relay.ends[&id];
        match end.peer {
            _ if self[id].phase == Phase::Connecting => 0,
            Peer::Program(peer) => {
                let send = self[id].options.buffer_bytes(libc::SO_SNDBUF).unwrap_or(SEND_BUFFER_BYTES);
                let receive = self[peer].options.buffer_bytes(libc::SO_RCVBUF).unwrap_or(RECEIVE_BUFFER_BYTES);
                (send + receive).saturating_sub(self.relay.ends[&peer].received.len())
            }
            Peer::Caller => end.padding + BRIDGE_BUFFER_BYTES.saturating_sub(end.sent.len()),
            Peer::Closed => usize::MAX,
        }
    }

    /// The peer of socket `id` has closed in order. The program reads the remaining bytes, and may write once more.
    pub(super) fn finish(&mut self, id: ConnectionId) {
        let end = self.end(id);
        end.peer = Peer::Closed;
        end.end_receiving();
        self.update(id);
    }

    /// The connection of socket `id` has failed with `errno`. The program can still read what it has received.
    pub(super) fn reset(&mut self, id: ConnectionId, errno: i32) {
        let end = self.end(id);
        let follows_fin = end.receiving != Receiving::Open;
        end.peer = Peer::Closed;
        end.end_receiving();
        let _ = end.stream.shutdown(Shutdown::Read);
        end.take_sent(usize::MAX);
        end.sent.clear();
        self.set_error(id, if follows_fin { libc::EPIPE } else { errno });
        self.update(id);
    }

    fn end(&mut self, id: ConnectionId) -> &mut End {
        self.relay.ends.get_mut(&id).expect("the socket is connected")
    }
}
