//! Overwrites secrets in captured packets. Each packet keeps its length, so Wireshark still decodes the frames.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ferret_analysis::ledger::recording::Recording;
use ferret_events::simulation::Packet;
use ferret_scenario::environment::passwords::Secrets;
use memchr::memmem;

const FILLER: u8 = b'*';
/// The mechanisms of `connection.start-ok`, as short strings. The login follows as a long string.
const MECHANISMS: [&[u8]; 2] = [b"\x05PLAIN", b"\x08AMQPLAIN"];
/// The first bytes of gzip, of zlib at its usual levels, and of Zstandard.
const COMPRESSED: [&[u8]; 5] = [b"\x1f\x8b\x08", b"\x78\x01", b"\x78\x9c", b"\x78\xda", b"\x28\xb5\x2f\xfd"];

/// Overwrites the secrets and the logins.
pub fn mask_packets(secrets: &Secrets, packets: &mut [Packet]) {
    overwrite(packets, |stream| secrets.find(stream).into_iter().chain(login(stream)).collect());
}

/// Overwrites the beginning of each compressed body. It may have a secret, and cannot be inflated without that part.
pub(crate) fn mask_compressed_bodies(recording: &Recording, packets: &mut [Packet]) {
    let heads = recording.publishes.iter().map(|publish| &publish.body.head[..]);
    let heads = BTreeSet::from_iter(heads.filter(|head| COMPRESSED.iter().any(|start| head.starts_with(start))));

    overwrite(packets, |stream| {
        let mut places = Vec::new();
        for at in COMPRESSED.iter().flat_map(|start| memmem::find_iter(stream, start)) {
            // A prefix of the rest of the stream sorts just before it.
            let rest = &stream[at..];
            let head = heads.range::<&[u8], _>(..=rest).next_back().filter(|head| rest.starts_with(head));
            places.extend(head.map(|head| at..at + head.len()));
        }
        places
    });
}

/// Returns the position of the user and the password, if `stream` is that of an AMQP client.
fn login(stream: &[u8]) -> Option<Range<usize>> {
    if !stream.starts_with(b"AMQP") {
        return None;
    }

    let ends = MECHANISMS.iter().filter_map(|mechanism| Some(memmem::find(stream, mechanism)? + mechanism.len()));
    let at = ends.min()?;
    let length = u32::from_be_bytes(*stream[at..].first_chunk()?) as usize;
    let start = at + size_of::<u32>();
    Some(start..stream.len().min(start + length))
}

/// A secret can span packets, and be sent again in others. So `find` gets each direction of a connection as a whole.
fn overwrite(packets: &mut [Packet], find: impl Fn(&[u8]) -> Vec<Range<usize>>) {
    let place_of = |packet: &Packet| packet.position as usize..packet.position as usize + packet.payload.len();

    let mut streams: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
    for packet in packets.iter().filter(|packet| !packet.payload.is_empty()) {
        let stream = streams.entry(packet.source).or_default();
        let place = place_of(packet);
        stream.resize(stream.len().max(place.end), 0);
        stream[place].copy_from_slice(&packet.payload);
    }

    for stream in streams.values_mut() {
        for place in find(stream) {
            stream[place].fill(FILLER);
        }
    }

    for packet in packets.iter_mut().filter(|packet| !packet.payload.is_empty()) {
        let masked = &streams[&packet.source][place_of(packet)];
        if packet.payload != masked {
            packet.payload = masked.to_vec().into();
        }
    }
}
