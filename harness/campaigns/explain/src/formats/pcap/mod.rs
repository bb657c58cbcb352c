//! Exports a run's packets as a pcapng file for Wireshark, tshark and tcpdump. Client AMQP connections use port 5672,
//! and connections between nodes use port 25672.
//!
//! [`tcp`] encodes the simulated segments as TCP over IPv4, and [`blocks`] writes them to the file. Packets are
//! captured at the sender, on one interface per machine, so lost packets are included. A packet that did not arrive
//! normally has a comment with the reason (`frame.comment` in Wireshark filters). Times are virtual and count from the
//! start of the run.
//!
//! The packets come from a second simulation, because capturing would slow every run. A capture at the receiver would
//! have gaps that look like errors. Writing the few block types here takes less code than a dependency.

mod blocks;
mod tcp;

use std::{io, io::Write};

use ferret_sim::{MachineId, Packet, PacketOutcome};
use warren_collections::SharedSort;

use self::{
    blocks::Blocks,
    tcp::{Conversations, address},
};

/// Summary counts of a written capture.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Captured {
    pub packets: u64,
    pub connections: u64,
    /// Packets that never arrived.
    pub gone: u64,
}

/// Writes a capture of the `packets` exchanged between `machines`. `title` identifies the run.
///
/// # Errors
/// Fails if writing to `out` fails.
pub fn write(out: &mut dyn Write, title: &str, packets: &[Packet], machines: &[String]) -> io::Result<Captured> {
    let mut blocks = Blocks::begin(out, title)?;
    for name in machines {
        blocks.interface(name)?;
    }
    blocks.names((0..).zip(machines).map(|(id, name)| (address(MachineId(id)), name.as_str())))?;
    // Machines run one after another within a tick, so their timestamps overlap. No packet reaches another machine
    // within the same tick, so sorting by send time preserves causal order.
    let mut order: Vec<&Packet> = packets.iter().collect();
    order.shared_sort_by_key(|packet| packet.sent);
    let mut conversations = Conversations::default();
    let mut captured = Captured { packets: packets.len() as u64, ..Captured::default() };
    for packet in order {
        let datagram = conversations.datagram(packet);
        blocks.packet(packet.from.0, packet.sent.0, &datagram, comment(packet))?;
        captured.gone += u64::from(!matches!(packet.fate, PacketOutcome::Arrived(_) | PacketOutcome::UnderWay));
    }
    captured.connections = conversations.count();
    Ok(captured)
}

fn comment(packet: &Packet) -> Option<&'static str> {
    match packet.fate {
        PacketOutcome::Arrived(_) if packet.doubled => Some("duplicated in transit"),
        PacketOutcome::Arrived(_) => None,
        PacketOutcome::UnderWay => Some("in flight when the run ended"),
        PacketOutcome::Lost => Some("lost at random"),
        PacketOutcome::Cut => Some("lost to a partition"),
        PacketOutcome::Overflowed => Some("dropped at a bottleneck"),
        PacketOutcome::Unheard => Some("unheard: the receiver had no power"),
    }
}
