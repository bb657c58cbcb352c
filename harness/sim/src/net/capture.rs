//! Packet capture: every segment sent on the simulated network, with its outcome.
//!
//! Each segment is recorded once, as it leaves the sender. The capture therefore includes lost segments, and lists
//! duplicated segments once. Loopback traffic is not captured. Capturing draws no random numbers and adds no trace
//! events, so it does not affect the run.

use bytes::Bytes;
use ferret_events::Nanos;

use super::{Segment, segment::SegmentKind};
use crate::MachineId;

/// A captured segment. Positions are zero-based byte offsets in one direction of a stream. The FIN takes one position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    pub sent: Nanos,
    pub from: MachineId,
    pub to: MachineId,
    /// The sender's connection id, unique in the simulation. 0 if the sender has no such connection.
    pub source: u64,
    /// The receiver's connection id. 0 if the sender does not know it yet.
    pub destination: u64,
    pub word: PacketKind,
    /// The stream position of the first payload byte or, without a payload, of the next byte to be sent.
    pub position: u64,
    /// The cumulative acknowledgement: the sender has received all bytes before this position.
    pub acknowledged: u64,
    /// The stream position at which the sender's receive window ends.
    pub window_end: u64,
    pub payload: Bytes,
    /// The FIN flag: the sender has no more data after this payload.
    pub fin: bool,
    /// A keep-alive or a window probe.
    pub probe: bool,
    pub fate: PacketOutcome,
    /// Whether the link duplicated this packet.
    pub doubled: bool,
}

/// The TCP type of a captured packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketKind {
    /// Opens a connection to this port.
    Syn {
        port: u16,
    },
    SynAck,
    Data,
    Reset,
}

impl Packet {
    /// Makes the packet's timestamps relative to `zero`.
    pub fn rebase_time(&mut self, zero: Nanos) {
        self.sent = self.sent.since(zero);
        if let PacketOutcome::Arrived(at) = &mut self.fate {
            *at = at.since(zero);
        }
    }
}

/// Whether a captured packet arrived, or why it did not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketOutcome {
    /// The packet was still in flight when the run ended.
    UnderWay,
    Arrived(Nanos),
    Lost,
    /// Dropped because the link was cut when the packet was sent or while it was in flight.
    Cut,
    /// Dropped because the queue of a bandwidth-limited link was full.
    Overflowed,
    /// The receiver had no power.
    Unheard,
}

/// The position of a packet in the [`Capture`].
#[derive(Clone, Copy, Debug)]
pub(super) struct CaptureIndex(usize);

/// All packets captured so far.
#[derive(Default)]
pub(super) struct Capture(Vec<Packet>);

impl Capture {
    pub(super) fn record_sent(&mut self, now: u64, segment: &Segment) -> CaptureIndex {
        let word = match segment.kind {
            SegmentKind::Syn => PacketKind::Syn { port: segment.sequence as u16 },
            SegmentKind::SynAck => PacketKind::SynAck,
            SegmentKind::Data => PacketKind::Data,
            SegmentKind::Reset => PacketKind::Reset,
        };
        self.0.push(Packet {
            sent: Nanos(now),
            from: segment.from,
            to: segment.to,
            source: segment.source.0,
            destination: segment.destination.0,
            word,
            position: if matches!(word, PacketKind::Syn { .. }) { 0 } else { segment.sequence },
            acknowledged: segment.acknowledged,
            window_end: segment.window_end,
            payload: segment.payload.clone(),
            fin: segment.fin,
            probe: segment.probe,
            fate: PacketOutcome::UnderWay,
            doubled: false,
        });
        CaptureIndex(self.0.len() - 1)
    }

    /// Records a packet's outcome. For a duplicated packet, the first arrival of either copy takes precedence.
    pub(super) fn set_outcome(&mut self, index: CaptureIndex, fate: PacketOutcome) {
        let known = &mut self.0[index.0].fate;
        if !matches!(known, PacketOutcome::Arrived(_)) {
            *known = fate;
        }
    }

    pub(super) fn mark_duplicated(&mut self, index: CaptureIndex) {
        self.0[index.0].doubled = true;
    }

    pub(super) fn take(&mut self) -> Vec<Packet> {
        std::mem::take(&mut self.0)
    }
}
