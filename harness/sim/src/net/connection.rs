//! One endpoint of a TCP-like connection, as a state machine. Its inputs are segments and timers, and its outputs are
//! segments and wake-ups.
//!
//! It models the TCP behaviour that applications can observe: three-way handshake, ordered bytes, cumulative
//! acknowledgement (delayed and piggybacked), reassembly, retransmission with exponential backoff, fast retransmit
//! after three duplicate acknowledgements, flow control with zero-window probes, half-close, reset, keep-alive, and
//! connect and user timeouts.
//!
//! Not modelled: congestion control, selective acknowledgement, Nagle's algorithm, TIME_WAIT, urgent data and the MTU.
//! A segment carries up to 32 KiB, because each datagram costs simulation time and only loss per segment matters to
//! applications.
//!
//! Sequence numbers start at 0. Connection ids are never reused, so a stale segment cannot match a later connection.
//! TCP achieves this with random initial sequence numbers.

mod sending;
mod timers;

use std::{collections::VecDeque, io, task::Waker};

use bytes::{Bytes, BytesMut};
use ferret_events::nanos;

use super::{
    ConnectionId, StreamConfig,
    reassembly::Reassembly,
    segment::{Segment, SegmentKind},
    timeouts::SocketTimeouts,
};
use crate::MachineId;

/// The number of duplicate acknowledgements that triggers a fast retransmit.
const DUPLICATE_ACKS: u32 = 3;
/// The maximum number of times that the retransmission timeout doubles. The timeout's upper limit is reached first.
const BACKOFF_MAX: u32 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    SynSent,
    SynReceived,
    Established,
}

/// The current owner of a connection endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// In the backlog of a listener.
    Backlog,
    /// A stream of the process.
    Stream,
    /// The process has closed the socket. The kernel sends the remaining data and then removes the connection.
    Orphan,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Closing {
    Open,
    /// The FIN will be sent after the last pending byte.
    FinQueued,
    FinSent,
}

/// A segment that was sent and not yet acknowledged.
struct InFlight {
    sequence: u64,
    payload: Bytes,
    fin: bool,
    sent_at: u64,
    /// Retransmitted segments are excluded from round-trip time measurement (Karn's algorithm).
    retransmitted: bool,
}

impl InFlight {
    fn end(&self) -> u64 {
        self.sequence + self.payload.len() as u64 + u64::from(self.fin)
    }
}

pub(super) struct Connection {
    pub(super) id: ConnectionId,
    pub(super) machine: MachineId,
    pub(super) peer: MachineId,
    pub(super) peer_id: ConnectionId,
    pub(super) phase: Phase,
    pub(super) owner: Owner,
    /// The port of the listener that the connection was made to.
    pub(super) port: u16,
    /// The error that ended the connection, if any.
    pub(super) error: Option<io::ErrorKind>,
    /// Whether a reset must be sent to the peer, after which this endpoint is removed.
    reset_due: bool,
    /// The deadline for completing the handshake, or for closing an orphaned connection.
    give_up_at: u64,

    /// Written, not yet sent.
    pending: BytesMut,
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    send_next: u64,
    send_acknowledged: u64,
    peer_window_end: u64,
    closing: Closing,
    syn_due: bool,
    retransmit_due: bool,
    probe_due: bool,
    /// During loss recovery, the position that the peer must acknowledge for recovery to end.
    recover_until: Option<u64>,
    duplicate_acks: u32,
    smoothed_rtt: Option<(u64, u64)>,
    timeout: u64,
    backoff: u32,
    /// When to retransmit, or to send a window probe if nothing is in flight.
    timeout_at: Option<u64>,
    /// The last time when the peer acknowledged something new, or when there was nothing to acknowledge.
    progress_at: u64,

    received: Reassembly,
    received_at: u64,
    probed_at: u64,
    /// The keep-alive probes since the last segment from the peer.
    unanswered_probes: u32,
    /// `None` for the timeouts of [`StreamConfig`].
    timeouts: Option<SocketTimeouts>,

    pub(super) read_waker: Option<Waker>,
    pub(super) write_waker: Option<Waker>,
    /// Whether this connection is on the stack's list of connections to flush.
    pub(super) dirty: bool,
    /// The deadline of this connection's entry in the stack's timer set.
    pub(super) scheduled: Option<u64>,
}

impl Connection {
    /// Creates an endpoint. `peer_id` is zero if this side initiates the connection.
    pub(super) fn new(
        id: ConnectionId,
        machine: MachineId,
        peer: MachineId,
        peer_id: ConnectionId,
        port: u16,
        now: u64,
        config: &StreamConfig,
    ) -> Self {
        let is_initiator = peer_id == ConnectionId(0);
        Self {
            id,
            machine,
            peer,
            peer_id,
            phase: if is_initiator { Phase::SynSent } else { Phase::SynReceived },
            owner: if is_initiator { Owner::Stream } else { Owner::Backlog },
            port,
            error: None,
            reset_due: false,
            give_up_at: now + nanos(config.connect_timeout),
            pending: BytesMut::new(),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            send_next: 0,
            send_acknowledged: 0,
            peer_window_end: 0,
            closing: Closing::Open,
            syn_due: true,
            retransmit_due: false,
            probe_due: false,
            recover_until: None,
            duplicate_acks: 0,
            smoothed_rtt: None,
            timeout: nanos(config.timeout_initial),
            backoff: 0,
            timeout_at: None,
            progress_at: now,
            received: Reassembly::new(),
            received_at: now,
            probed_at: now,
            unanswered_probes: 0,
            timeouts: None,
            read_waker: None,
            write_waker: None,
            dirty: false,
            scheduled: None,
        }
    }

    /// Handles an incoming segment. The next [`Self::flush`] sends any reply.
    pub(super) fn receive(&mut self, now: u64, segment: Segment, config: &StreamConfig, wakes: &mut Vec<Waker>) {
        self.received_at = now;
        self.unanswered_probes = 0;
        match segment.kind {
            SegmentKind::Reset => self.receive_reset(wakes),
            // A retransmitted SYN means that our SYN-ACK was lost.
            SegmentKind::Syn => self.syn_due |= self.phase == Phase::SynReceived,
            SegmentKind::SynAck if self.phase == Phase::SynSent => {
                self.peer_id = segment.source;
                self.establish(now, &segment, config, wakes);
                self.received.ack_immediately();
            }
            // A repeated SYN-ACK: our acknowledgement was lost.
            SegmentKind::SynAck => self.received.ack_immediately(),
            SegmentKind::Data => {
                if self.phase == Phase::SynReceived {
                    self.establish(now, &segment, config, wakes);
                }
                self.receive_ack(now, &segment, config, wakes);
                self.receive_payload(now, segment, config, wakes);
            }
        }
    }

    fn establish(&mut self, now: u64, segment: &Segment, config: &StreamConfig, wakes: &mut Vec<Waker>) {
        self.phase = Phase::Established;
        self.syn_due = false;
        self.timeout_at = None;
        self.backoff = 0;
        self.timeout = nanos(config.timeout_initial);
        self.peer_window_end = segment.window_end;
        self.progress_at = now;
        self.probed_at = now;
        self.wake_all(wakes);
    }

    fn receive_reset(&mut self, wakes: &mut Vec<Waker>) {
        // Both sides have sent a FIN and the peer has already removed its endpoint, so this reset loses no data.
        if self.received.is_finished() && self.closing == Closing::FinSent {
            self.in_flight.clear();
            self.in_flight_bytes = 0;
            self.send_acknowledged = self.send_next;
            self.timeout_at = None;
            return;
        }
        let refused = self.phase == Phase::SynSent;
        self.fail(if refused { io::ErrorKind::ConnectionRefused } else { io::ErrorKind::ConnectionReset }, wakes);
    }

    fn receive_ack(&mut self, now: u64, segment: &Segment, config: &StreamConfig, wakes: &mut Vec<Waker>) {
        let acknowledged = segment.acknowledged;
        if acknowledged > self.send_next {
            return;
        }
        let window_grew = segment.window_end > self.peer_window_end;
        self.peer_window_end = self.peer_window_end.max(segment.window_end);
        if acknowledged > self.send_acknowledged {
            self.send_acknowledged = acknowledged;
            let mut round_trip = None;
            while let Some(first) = self.in_flight.front().filter(|first| first.end() <= acknowledged) {
                round_trip = (!first.retransmitted).then(|| now - first.sent_at);
                self.in_flight_bytes -= first.payload.len();
                self.in_flight.pop_front();
            }
            // Segments that were merged for retransmission may be partially acknowledged.
            if let Some(first) = self.in_flight.front_mut().filter(|first| first.sequence < acknowledged) {
                let known = (acknowledged - first.sequence) as usize;
                first.payload = first.payload.slice(known..);
                first.sequence = acknowledged;
                self.in_flight_bytes -= known;
            }
            if let Some(round_trip) = round_trip {
                self.update_rtt(round_trip, config);
            }
            self.progress_at = now;
            self.backoff = 0;
            self.duplicate_acks = 0;
            self.recover_until = self.recover_until.filter(|until| acknowledged < *until);
            // A partial acknowledgement during recovery means that the next segment was lost too.
            self.retransmit_due = self.recover_until.is_some();
            self.timeout_at = (!self.in_flight.is_empty()).then(|| now + self.current_timeout(config));
            wakes.extend(self.write_waker.take());
        } else if window_grew {
            if self.in_flight.is_empty() {
                self.backoff = 0;
                self.timeout_at = None;
            }
        } else if self.is_duplicate_ack(segment) {
            self.duplicate_acks += 1;
            if self.duplicate_acks == DUPLICATE_ACKS && self.recover_until.is_none() {
                self.recover_until = Some(self.send_next);
                self.retransmit_due = true;
            }
        }
    }

    /// Returns whether a segment that acknowledges nothing new suggests that a segment in flight was lost.
    fn is_duplicate_ack(&self, segment: &Segment) -> bool {
        segment.len() == 0 && !segment.probe && !self.in_flight.is_empty()
    }

    /// Updates the round-trip estimate and the retransmission timeout as in RFC 6298, within the configured limits.
    fn update_rtt(&mut self, round_trip: u64, config: &StreamConfig) {
        let (smoothed, variance) = match self.smoothed_rtt {
            None => (round_trip, round_trip / 2),
            Some((smoothed, variance)) => {
                ((smoothed * 7 + round_trip) / 8, (variance * 3 + smoothed.abs_diff(round_trip)) / 4)
            }
        };
        self.smoothed_rtt = Some((smoothed, variance));
        self.timeout = (smoothed + 4 * variance).clamp(nanos(config.timeout_min), nanos(config.timeout_max));
    }

    fn current_timeout(&self, config: &StreamConfig) -> u64 {
        self.timeout.saturating_mul(1 << self.backoff).min(nanos(config.timeout_max))
    }

    fn receive_payload(&mut self, now: u64, segment: Segment, config: &StreamConfig, wakes: &mut Vec<Waker>) {
        if segment.probe {
            self.received.ack_immediately();
        }
        if segment.len() == 0 {
            return;
        }
        let has_new_data = !segment.payload.is_empty() && segment.sequence >= self.received.next();
        if self.owner == Owner::Orphan && has_new_data {
            // The socket is closed and the data will never be read, so reset the connection.
            self.reset_due = true;
        } else if self.received.receive(now, segment, config) {
            wakes.extend(self.read_waker.take());
        }
    }

    /// Fails this endpoint with `error`. Data that was already received can still be read.
    pub(super) fn fail(&mut self, error: io::ErrorKind, wakes: &mut Vec<Waker>) {
        if self.error.is_some() {
            return;
        }
        self.error = Some(error);
        self.reset_due = false;
        self.in_flight.clear();
        self.in_flight_bytes = 0;
        self.pending = BytesMut::new();
        self.received.discard_out_of_order();
        self.timeout_at = None;
        self.wake_all(wakes);
    }

    fn wake_all(&mut self, wakes: &mut Vec<Waker>) {
        wakes.extend(self.read_waker.take());
        wakes.extend(self.write_waker.take());
    }

    /// Reads received data into `buffer`. Returns `None` if the read would block, and 0 at the end of the stream.
    pub(super) fn read(
        &mut self,
        buffer: &mut tokio::io::ReadBuf<'_>,
        config: &StreamConfig,
    ) -> Option<io::Result<usize>> {
        let count = self.received.read(buffer, config);
        if count > 0 {
            return Some(Ok(count));
        }
        if let Some(error) = self.error {
            return Some(Err(error.into()));
        }
        self.received.is_finished().then_some(Ok(0))
    }

    /// Appends as much of `bytes` as fits in the send buffer. Returns `None` if the buffer is full.
    pub(super) fn write(&mut self, bytes: &[u8], config: &StreamConfig) -> Option<io::Result<usize>> {
        if let Some(error) = self.error {
            return Some(Err(error.into()));
        }
        if self.closing != Closing::Open {
            return Some(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let room = config.send_buffer_bytes.saturating_sub(self.pending.len() + self.in_flight_bytes);
        if room == 0 && !bytes.is_empty() {
            return None;
        }
        let count = room.min(bytes.len());
        self.pending.extend_from_slice(&bytes[..count]);
        Some(Ok(count))
    }

    /// Returns whether [`Self::flush`] would send a segment or start a timer.
    pub(super) fn wants_flush(&self) -> bool {
        let sendable = self.send_next < self.peer_window_end || self.timeout_at.is_none();
        self.received.is_ack_due() || self.closing == Closing::FinQueued || (!self.pending.is_empty() && sendable)
    }

    /// Shuts down the write side by queueing a FIN.
    pub(super) fn finish(&mut self) {
        if self.closing == Closing::Open {
            self.closing = Closing::FinQueued;
        }
    }

    /// Closes the socket for its owner. Sends a reset if there is unread data, and a FIN otherwise.
    pub(super) fn orphan(&mut self, now: u64, config: &StreamConfig) {
        let unread = self.received.has_unread();
        self.owner = Owner::Orphan;
        self.give_up_at = now + self.timeouts.map_or(nanos(config.user_timeout), |it| it.retransmission());
        self.read_waker = None;
        self.write_waker = None;
        self.received.discard();
        match self.phase {
            Phase::Established if !unread => self.finish(),
            // An unanswered SYN needs no reset now. The stack replies with a reset if the SYN-ACK arrives.
            Phase::SynSent => self.error = Some(io::ErrorKind::ConnectionAborted),
            _ => self.reset_due = true,
        }
    }

    /// Closes the socket with a reset, even if there is no unread data.
    pub(super) fn abort(&mut self, now: u64) {
        self.owner = Owner::Orphan;
        self.give_up_at = now;
        self.reset_due = true;
    }

    /// Returns whether the endpoint has no owner and nothing left to send, so that it can be removed.
    pub(super) fn is_closed(&self) -> bool {
        let closed = self.received.is_finished() && self.closing == Closing::FinSent && self.in_flight.is_empty();
        self.owner == Owner::Orphan
            && !self.reset_due
            && (self.error.is_some() || (closed && !self.received.is_ack_pending()))
    }
}
