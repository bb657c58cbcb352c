//! A captured packet of the simulated network.

use bytes::Bytes;

use super::MachineId;
use crate::Nanos;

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
