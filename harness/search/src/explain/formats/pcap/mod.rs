//! Exports a run's packets as a pcapng file for Wireshark, tshark and tcpdump. Client AMQP connections use port 5672,
//! and connections between nodes use port 25672.
//!
//! [`tcp`] encodes the simulated segments as TCP over IPv4. Packets are captured at the sender, on
//! one interface per machine, so lost packets are included. A packet that did not arrive
//! normally has a comment with the reason (`frame.comment` in Wireshark filters). Times are virtual and count from the
//! start of the run.
//!
//! The packets come from a second simulation, because capturing would slow every run. A capture at the receiver would
//! have gaps that look like errors.

mod tcp;

use std::{
    io::{self, Write},
    time::Duration,
};

use ferret_sim::{MachineId, Packet, PacketOutcome};
use pcap_file::{
    DataLink, Endianness,
    pcapng::{
        PcapNgWriteError, PcapNgWriter,
        blocks::{
            enhanced_packet::{EnhancedPacketBlock, EnhancedPacketOption},
            interface_description::{InterfaceDescriptionBlock, InterfaceDescriptionOption, InterfaceTsResolution},
            name_resolution::{Ipv4Record, NameResolutionBlock, Record},
            opt_common::CommonOption,
            section_header::{SectionHeaderBlock, SectionHeaderOption},
        },
    },
};

use self::tcp::{Conversations, address};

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
    write_blocks(out, title, packets, machines).map_err(|error| match error {
        PcapNgWriteError::Io(error) => error,
        other => io::Error::other(other),
    })
}

fn write_blocks(
    out: &mut dyn Write,
    title: &str,
    packets: &[Packet],
    machines: &[String],
) -> Result<Captured, PcapNgWriteError> {
    let options = vec![
        SectionHeaderOption::Common(CommonOption::Comment(title.into())),
        SectionHeaderOption::UserApplication(concat!("ferret ", env!("CARGO_PKG_VERSION")).into()),
    ];
    let section = SectionHeaderBlock { endianness: Endianness::Little, options, ..SectionHeaderBlock::default() };
    let mut file = PcapNgWriter::with_section_header(out, section)?;

    let mut records = Vec::new();
    for (id, name) in (0..).zip(machines) {
        let options = vec![
            InterfaceDescriptionOption::IfName(name.into()),
            InterfaceDescriptionOption::IfTsResol(InterfaceTsResolution::NANO),
        ];
        // With a snap length of 0, no packet is truncated.
        file.write_pcapng_block(InterfaceDescriptionBlock { linktype: DataLink::RAW, snaplen: 0, options })?;
        records.push(Record::Ipv4(Ipv4Record { ip_addr: address(MachineId(id)), names: vec![name.into()] }));
    }
    file.write_pcapng_block(NameResolutionBlock { records, options: Vec::new() })?;

    // Machines run one after another within a tick, so their timestamps overlap. No packet reaches another machine
    // within the same tick, so sorting by send time preserves causal order.
    let mut order: Vec<&Packet> = packets.iter().collect();
    order.sort_by_key(|packet| packet.sent);
    let mut conversations = Conversations::default();
    let mut captured = Captured { packets: packets.len() as u64, ..Captured::default() };
    for packet in order {
        let datagram = conversations.datagram(packet);
        let comment = comment(packet).map(|text| EnhancedPacketOption::Common(CommonOption::Comment(text.into())));
        file.write_pcapng_block(EnhancedPacketBlock {
            interface_id: packet.from.0,
            timestamp: Duration::from_nanos(packet.sent.0),
            original_len: datagram.len() as u32,
            data: datagram.into(),
            options: Vec::from_iter(comment),
        })?;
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
