//! Packet capture: every segment sent on the simulated network, with its outcome.
//!
//! Each segment is recorded once, as it leaves the sender. The capture therefore includes lost segments, and lists
//! duplicated segments once. Loopback traffic is not captured. Capturing draws no random numbers and adds no trace
//! events, so it does not affect the run.

use ferret_events::Nanos;
pub use ferret_events::simulation::{Packet, PacketKind, PacketOutcome};

use super::{Segment, segment::SegmentKind};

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
