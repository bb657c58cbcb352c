//! A simulated TCP segment.
//!
//! It has the header fields that [`connection`](super::connection) needs: endpoints, sequence number, acknowledgement,
//! window, and the SYN, FIN and RST flags. Sequence numbers have 64 bits and never wrap. Not modelled: options,
//! checksums (a [`link`](super::link) never corrupts data), urgent data and fragments.

use bytes::Bytes;

use super::ConnectionId;
use crate::MachineId;

/// A data or control segment. It is never serialized: the [wire](super::wire) stores it and passes on a token, so the
/// payload is not copied.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) from: MachineId,
    pub(crate) to: MachineId,
    /// The sender's end of the connection.
    pub(super) source: ConnectionId,
    /// The receiver's connection id. Zero in a SYN, because the sender does not know it yet.
    pub(super) destination: ConnectionId,
    pub(super) kind: SegmentKind,
    /// Position of the first payload byte in the stream.
    pub(super) sequence: u64,
    /// Everything before this position has arrived at the sender of this segment.
    pub(super) acknowledged: u64,
    /// The end of the sender's receive window. Unlike TCP's window size, this is an absolute position that never
    /// decreases.
    pub(super) window_end: u64,
    pub(super) payload: Bytes,
    /// The FIN flag: the stream ends after the payload. The FIN takes one sequence number.
    pub(super) fin: bool,
    /// The receiver should answer at once: a keep-alive or a window probe.
    pub(super) probe: bool,
}

impl Segment {
    /// Returns the segment's length in sequence numbers: the payload size, plus one for a FIN.
    pub(super) fn len(&self) -> u64 {
        self.payload.len() as u64 + u64::from(self.fin)
    }

    /// Packs the receiver, the connection and the segment kind into trace argument `a`.
    pub(crate) fn trace_a(&self) -> u64 {
        u64::from(self.to.0) << 48 | (self.source.0 & 0xffff_ffff) << 8 | self.kind as u64
    }

    /// Mixes the sequence number, the acknowledgement and the length into trace argument `b`.
    pub(crate) fn trace_b(&self) -> u64 {
        self.sequence.rotate_left(32) ^ self.acknowledged.rotate_left(16) ^ self.len()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum SegmentKind {
    /// Opens a connection; `sequence` is the port.
    Syn,
    SynAck,
    Data,
    Reset,
}
