//! Encodes simulated segments as TCP over IPv4.
//!
//! A sequence number is the stream offset plus an initial sequence number. Each endpoint has a different initial
//! number, so connections that reuse a port can be distinguished. The simulated streams have no congestion window,
//! selective acknowledgements or timestamps, so these are omitted. A segment can carry 32 KiB, more than Ethernet
//! allows, and the SYN advertises this as its maximum segment size. The simulator marks keep-alive and window probes
//! with a flag. They are encoded as in TCP, with the next sequence number minus one.

use std::{collections::BTreeMap, net::Ipv4Addr};

use ferret_sim::{MachineId, Packet, PacketKind};

/// The first port of the Linux ephemeral port range.
const EPHEMERAL_PORT_FIRST: u16 = 32_768;
const EPHEMERAL_PORTS: u64 = 28_232;
/// TCP window scale. Windows are advertised in units of 8 bytes, which allows up to 512 KiB.
const WINDOW_SHIFT: u8 = 3;
const SEGMENT_BYTES_MAX: u16 = 32 << 10;
const IP_BYTES: usize = 20;
const PROTOCOL_TCP: u8 = 6;

const FIN: u8 = 1;
const SYN: u8 = 2;
const RST: u8 = 4;
const PSH: u8 = 8;
const ACK: u8 = 16;

/// Returns a synthetic IP address for a machine. Simulated machines have no addresses, because they connect by name.
pub(super) fn address(machine: MachineId) -> Ipv4Addr {
    Ipv4Addr::from_bits(0x0a00_0001 + machine.0)
}

/// The connections seen so far, keyed by the endpoint that initiated them.
#[derive(Default)]
pub(super) struct Conversations {
    ports: BTreeMap<u64, Ports>,
    /// The number of connections that each machine has initiated.
    dials: BTreeMap<MachineId, u64>,
}

#[derive(Clone, Copy)]
struct Ports {
    client: u16,
    server: u16,
}

impl Conversations {
    pub(super) fn count(&self) -> u64 {
        self.ports.len() as u64
    }

    /// Encodes `packet` as an IPv4 datagram.
    pub(super) fn datagram(&mut self, packet: &Packet) -> Vec<u8> {
        if let PacketKind::Syn { port } = packet.word {
            self.dial(packet, port);
        }
        let mut segment = self.segment(packet);
        let from = address(packet.from).octets();
        let to = address(packet.to).octets();
        let length = segment.len() as u16;
        let pseudo = [&from[..], &to, &[0, PROTOCOL_TCP], &length.to_be_bytes()].concat();
        let checksum = checksum(&[&pseudo, &segment]);
        segment[16..18].copy_from_slice(&checksum.to_be_bytes());
        let mut datagram = header(from, to, IP_BYTES + segment.len());
        datagram.append(&mut segment);
        datagram
    }

    fn dial(&mut self, packet: &Packet, dialled: u16) {
        let dials = &mut self.dials;
        self.ports.entry(packet.source).or_insert_with(|| {
            let dial = dials.entry(packet.from).or_default();
            let dialling = EPHEMERAL_PORT_FIRST + (*dial % EPHEMERAL_PORTS) as u16;
            *dial += 1;
            Ports { client: dialling, server: dialled }
        });
    }

    fn segment(&self, packet: &Packet) -> Vec<u8> {
        let (from, to) = match (self.ports.get(&packet.source), self.ports.get(&packet.destination)) {
            (Some(ports), _) => (ports.client, ports.server),
            (None, Some(ports)) => (ports.server, ports.client),
            (None, None) => unreachable!("the first packet of a connection is its SYN"),
        };
        let sequence = sequence(packet);
        let acknowledged = acknowledged(packet);
        let window = packet.window_end.saturating_sub(packet.acknowledged);
        let opening = matches!(packet.word, PacketKind::Syn { .. } | PacketKind::SynAck);
        let shift = if opening { 0 } else { WINDOW_SHIFT };
        let window = window.div_ceil(1 << shift).min(u16::MAX.into()) as u16;
        let options: &[u8] = if opening {
            let [high, low] = SEGMENT_BYTES_MAX.to_be_bytes();
            &[2, 4, high, low, 3, 3, WINDOW_SHIFT, 1]
        } else {
            &[]
        };
        let words = (20 + options.len() as u8) / 4;
        let mut segment = Vec::with_capacity(usize::from(words) * 4 + packet.payload.len());
        segment.extend(from.to_be_bytes());
        segment.extend(to.to_be_bytes());
        segment.extend(sequence.to_be_bytes());
        segment.extend(acknowledged.to_be_bytes());
        segment.extend([words << 4, flags(packet)]);
        segment.extend(window.to_be_bytes());
        // The checksum, which is filled in later, and the urgent pointer.
        segment.extend([0; 4]);
        segment.extend(options);
        segment.extend(&packet.payload);
        segment
    }
}

fn flags(packet: &Packet) -> u8 {
    let push = if packet.payload.is_empty() { 0 } else { PSH };
    let fin = if packet.fin { FIN } else { 0 };
    match packet.word {
        PacketKind::Syn { .. } => SYN,
        PacketKind::SynAck => SYN | ACK,
        PacketKind::Data => ACK | push | fin,
        PacketKind::Reset => RST | ACK,
    }
}

/// Returns the initial sequence number of an endpoint. Each endpoint gets a different number.
fn initial_sequence(end: u64) -> u32 {
    (end as u32).wrapping_mul(0x9e37_79b1)
}

/// Converts a stream offset to a sequence number. The SYN uses the number before the first byte.
fn sequence_at(end: u64, position: u64) -> u32 {
    initial_sequence(end).wrapping_add(1).wrapping_add(position as u32)
}

fn sequence(packet: &Packet) -> u32 {
    match packet.word {
        PacketKind::Syn { .. } | PacketKind::SynAck => initial_sequence(packet.source),
        // The sender is refusing a connection, so it has no stream and no sequence number.
        PacketKind::Reset if packet.source == 0 => 0,
        PacketKind::Reset => sequence_at(packet.source, packet.position),
        PacketKind::Data => sequence_at(packet.source, packet.position).wrapping_sub(packet.probe.into()),
    }
}

fn acknowledged(packet: &Packet) -> u32 {
    match packet.word {
        PacketKind::Syn { .. } => 0,
        // A refused connection acknowledges the SYN. `packet.acknowledged` holds the port number here, so it is
        // ignored.
        PacketKind::Reset if packet.source == 0 => sequence_at(packet.destination, 0),
        PacketKind::SynAck | PacketKind::Data | PacketKind::Reset => {
            sequence_at(packet.destination, packet.acknowledged)
        }
    }
}

fn header(from: [u8; 4], to: [u8; 4], length: usize) -> Vec<u8> {
    let mut header = vec![0x45, 0];
    header.extend((length as u16).to_be_bytes());
    // Identification 0 with the don't-fragment flag set, and a TTL of 64.
    header.extend([0, 0, 0x40, 0, 64, PROTOCOL_TCP, 0, 0]);
    header.extend(from);
    header.extend(to);
    let checksum = checksum(&[&header]);
    header[10..12].copy_from_slice(&checksum.to_be_bytes());
    header
}

/// Computes the RFC 1071 checksum of `parts`. Every part but the last must have an even length.
fn checksum(parts: &[&[u8]]) -> u16 {
    let words = parts.iter().flat_map(|part| part.chunks(2));
    let sum: u64 = words.map(|word| u64::from(u16::from_be_bytes([word[0], word.get(1).copied().unwrap_or(0)]))).sum();
    let mut sum = sum;
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ferret_events::Nanos;
    use ferret_sim::PacketOutcome;

    use super::*;

    #[derive(Clone, Copy)]
    struct Endpoint {
        machine: MachineId,
        socket: u64,
    }

    const CLIENT: Endpoint = Endpoint { machine: MachineId(3), socket: 7 };
    const NODE: Endpoint = Endpoint { machine: MachineId(0), socket: 8 };
    const LISTENER: Endpoint = Endpoint { socket: 0, ..NODE };

    fn packet(from: Endpoint, to: Endpoint, word: PacketKind) -> Packet {
        Packet {
            sent: Nanos(0),
            from: from.machine,
            to: to.machine,
            source: from.socket,
            destination: to.socket,
            word,
            position: 0,
            acknowledged: 0,
            window_end: 262_144,
            payload: Bytes::new(),
            fin: false,
            probe: false,
            fate: PacketOutcome::UnderWay,
            doubled: false,
        }
    }

    /// The TCP fields parsed from a datagram.
    #[derive(Debug, PartialEq, Eq)]
    struct ParsedSegment {
        ports: (u16, u16),
        sequence: u32,
        acknowledged: u32,
        flags: u8,
        window: u16,
        payload: Vec<u8>,
    }

    fn read(datagram: &[u8]) -> ParsedSegment {
        let short = |at: usize| u16::from_be_bytes([datagram[at], datagram[at + 1]]);
        let long = |at: usize| u32::from(short(at)) << 16 | u32::from(short(at + 2));
        assert_eq!(usize::from(short(2)), datagram.len());
        assert_eq!(checksum(&[&datagram[..20]]), 0, "the IP header's checksum is right");
        let length = (datagram.len() as u16 - 20).to_be_bytes();
        let pseudo = [&datagram[12..20], &[0, 6], &length].concat();
        assert_eq!(checksum(&[&pseudo, &datagram[20..]]), 0, "the TCP checksum is right");
        ParsedSegment {
            ports: (short(20), short(22)),
            sequence: long(24),
            acknowledged: long(28),
            flags: datagram[33],
            window: short(34),
            payload: datagram[20 + usize::from(datagram[32] >> 4) * 4..].to_vec(),
        }
    }

    /// Opens a connection and returns its state, the client's SYN and the node's SYN-ACK.
    fn opened() -> (Conversations, ParsedSegment, ParsedSegment) {
        let mut conversations = Conversations::default();
        let syn = packet(CLIENT, LISTENER, PacketKind::Syn { port: 5672 });
        let syn = read(&conversations.datagram(&syn));
        let answer = read(&conversations.datagram(&packet(NODE, CLIENT, PacketKind::SynAck)));
        (conversations, syn, answer)
    }

    #[test]
    fn a_dial_is_a_handshake_and_the_first_byte_follows_the_syn() {
        let (mut conversations, syn, answer) = opened();
        assert_eq!((syn.flags, syn.acknowledged, syn.ports.1), (SYN, 0, 5672));
        assert_eq!((answer.flags, answer.acknowledged), (SYN | ACK, syn.sequence + 1));
        assert_eq!(answer.ports, (syn.ports.1, syn.ports.0));
        let mut data = packet(CLIENT, NODE, PacketKind::Data);
        data.position = 3;
        data.acknowledged = 5;
        data.window_end = 5 + 801;
        data.payload = Bytes::from_static(b"odd");
        data.fin = true;
        let data = read(&conversations.datagram(&data));
        assert_eq!((data.sequence, data.acknowledged), (syn.sequence + 4, answer.sequence + 6));
        assert_eq!((data.flags, &data.payload[..]), (ACK | PSH | FIN, &b"odd"[..]));
        assert_eq!(data.window, 101, "in units of 8 bytes, and never less than there is");
    }

    #[test]
    fn a_repeated_syn_keeps_its_port_and_another_dial_gets_another() {
        let (mut conversations, syn, _) = opened();
        let repeated = packet(CLIENT, LISTENER, PacketKind::Syn { port: 5672 });
        assert_eq!(read(&conversations.datagram(&repeated)), syn);
        let other = packet(Endpoint { socket: 9, ..CLIENT }, LISTENER, PacketKind::Syn { port: 5672 });
        let other = read(&conversations.datagram(&other));
        assert_ne!((other.ports, other.sequence), (syn.ports, syn.sequence));
        assert_eq!(conversations.count(), 2);
    }

    #[test]
    fn a_refused_dial_is_answered_with_a_reset_that_acknowledges_the_syn() {
        let mut conversations = Conversations::default();
        let syn = read(&conversations.datagram(&packet(CLIENT, LISTENER, PacketKind::Syn { port: 5672 })));
        // The simulated stack refuses a connection by acknowledging the SYN's position field, which holds the port.
        let mut reset = packet(LISTENER, CLIENT, PacketKind::Reset);
        reset.acknowledged = 5672;
        reset.window_end = 0;
        let reset = read(&conversations.datagram(&reset));
        assert_eq!((reset.flags, reset.sequence, reset.acknowledged), (RST | ACK, 0, syn.sequence + 1));
    }

    #[test]
    fn a_probe_repeats_the_position_before_the_next() {
        let (mut conversations, syn, _) = opened();
        let mut probe = packet(CLIENT, NODE, PacketKind::Data);
        probe.position = 10;
        probe.probe = true;
        assert_eq!(read(&conversations.datagram(&probe)).sequence, syn.sequence + 10);
    }
}
