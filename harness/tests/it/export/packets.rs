//! Tests `--format pcap` with an independent parser, and that capturing does not change a run.

use std::{collections::BTreeMap, fs, sync::atomic::AtomicBool};

use ferret_engine::{RunOptions, progress::Progress};
use ferret_reports::Verdict;
use ferret_scenario::Scenario;
use ferret_sim::{PacketOutcome, TraceKind};

use super::{Captured, FAULTY_SCENARIO, RunFixture, ferret, path_str};
use crate::exit;

type Address = [u8; 4];

/// The source and destination, each as address and port.
type Endpoints = ((Address, u16), (Address, u16));

/// A TCP segment of a capture.
#[derive(Clone, Debug)]
struct Segment {
    at: u64,
    from: (Address, u16),
    to: (Address, u16),
    sequence: u32,
    acknowledged: u32,
    syn: bool,
    ack: bool,
    fin: bool,
    rst: bool,
    payload: Vec<u8>,
    comment: Option<String>,
}

fn be_u16(bytes: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([bytes[at], bytes[at + 1]])
}

fn be_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from(be_u16(bytes, at)) << 16 | u32::from(be_u16(bytes, at + 2))
}

fn le_u32(bytes: &[u8], at: usize) -> u32 {
    be_u32(bytes, at).swap_bytes()
}

/// Returns the type and body of each block in a pcapng file.
fn blocks(file: &[u8]) -> Vec<(u32, &[u8])> {
    let mut at = 0;
    let mut found = Vec::new();
    while at < file.len() {
        let length = le_u32(file, at + 4) as usize;
        assert_eq!(length % 4, 0);
        assert_eq!(le_u32(file, at + length - 4) as usize, length, "a block ends with its length");
        found.push((le_u32(file, at), &file[at + 8..at + length - 4]));
        at += length;
    }
    found
}

fn segments(file: &[u8]) -> Vec<Segment> {
    let blocks = blocks(file);
    assert_eq!(blocks[0].0, 0x0a0d_0d0a, "a section header comes first");
    let interfaces = blocks.iter().filter(|(kind, _)| *kind == 1).count();
    let packets = blocks.iter().filter(|(kind, _)| *kind == 6).map(|(_, body)| {
        assert!((le_u32(body, 0) as usize) < interfaces);
        let length = le_u32(body, 12) as usize;
        let options = &body[20 + length.next_multiple_of(4)..];
        let comment = (!options.is_empty()).then(|| {
            let size = usize::from(be_u16(options, 2).swap_bytes());
            String::from_utf8(options[4..4 + size].to_vec()).expect("a comment is text")
        });
        let at = u64::from(le_u32(body, 4)) << 32 | u64::from(le_u32(body, 8));
        segment(at, &body[20..20 + length], comment)
    });
    packets.collect()
}

fn segment(at: u64, datagram: &[u8], comment: Option<String>) -> Segment {
    assert_eq!((datagram[0], datagram[9]), (0x45, 6), "TCP over IPv4");
    assert_eq!(usize::from(be_u16(datagram, 2)), datagram.len());
    let address = |at: usize| [datagram[at], datagram[at + 1], datagram[at + 2], datagram[at + 3]];
    let flag = |bit: u8| datagram[33] & bit != 0;
    Segment {
        at,
        from: (address(12), be_u16(datagram, 20)),
        to: (address(16), be_u16(datagram, 22)),
        sequence: be_u32(datagram, 24),
        acknowledged: be_u32(datagram, 28),
        syn: flag(2),
        ack: flag(16),
        fin: flag(1),
        rst: flag(4),
        payload: datagram[20 + usize::from(datagram[32] >> 4) * 4..].to_vec(),
        comment,
    }
}

/// One direction of a TCP connection, reconstructed from the captured packets.
#[derive(Default)]
struct Direction {
    initial: Option<u32>,
    bytes: Vec<u8>,
    /// The count of sequence numbers sent, including one for a FIN.
    sent: u64,
}

/// Reassembles the TCP streams of a capture.
///
/// Fails on anything impossible in a sender-side capture: a gap in the data, an ACK of unsent data, a packet outside a
/// connection, or a retransmission with different bytes.
fn reassemble(segments: &[Segment]) -> Result<BTreeMap<Endpoints, Vec<u8>>, String> {
    let mut directions: BTreeMap<Endpoints, Direction> = BTreeMap::new();
    for (number, segment) in segments.iter().enumerate() {
        let refuse = |why: &str| Err(format!("packet {}: {why}: {segment:?}", number + 1));
        if number > 0 && segments[number - 1].at > segment.at {
            return refuse("time goes backwards");
        }
        let there = (segment.from, segment.to);
        let back = (segment.to, segment.from);
        if segment.ack {
            let other = directions.get(&back).filter(|it| it.initial.is_some());
            let Some(other) = other else { return refuse("it acknowledges a stream that was never opened") };
            let acknowledged = segment.acknowledged.wrapping_sub(other.initial.unwrap_or(0)).wrapping_sub(1);
            if u64::from(acknowledged) > other.sent {
                return refuse("it acknowledges what was never sent");
            }
        }
        let direction = directions.entry(there).or_default();
        if segment.syn {
            if direction.initial.replace(segment.sequence).is_some_and(|known| known != segment.sequence) {
                return refuse("a port is used by two connections");
            }
            continue;
        }
        if segment.rst {
            continue;
        }
        let Some(initial) = direction.initial else { return refuse("the stream was never opened") };
        // The SYN takes one sequence number. A probe can repeat that number, so the offset may wrap.
        let position = segment.sequence.wrapping_sub(initial).wrapping_sub(1);
        if segment.payload.is_empty() && !segment.fin {
            continue;
        }
        let begin = position as usize;
        if begin > direction.bytes.len() {
            return refuse("bytes are missing before it");
        }
        let known = (direction.bytes.len() - begin).min(segment.payload.len());
        if direction.bytes[begin..begin + known] != segment.payload[..known] {
            return refuse("it repeats other bytes than were sent");
        }
        direction.bytes.extend(&segment.payload[known..]);
        direction.sent = direction.sent.max((begin + segment.payload.len()) as u64 + u64::from(segment.fin));
    }
    Ok(directions.into_iter().map(|(ends, direction)| (ends, direction.bytes)).collect())
}

#[test]
#[ignore = "second tier: slow"]
fn a_capture_has_complete_streams_and_marks_lost_packets() {
    let run = RunFixture::run(FAULTY_SCENARIO, &[]);
    let segments = segments(&run.export("pcap", &[]));
    let streams = reassemble(&segments).unwrap_or_else(|why| panic!("{why}"));
    let to_brokers: Vec<_> = streams.iter().filter(|((_, to), bytes)| to.1 == 5672 && !bytes.is_empty()).collect();
    assert!(to_brokers.len() >= 4, "{} clients spoke", to_brokers.len());
    for ((from, _), bytes) in to_brokers {
        assert!(bytes.starts_with(b"AMQP\x00\x00\x09\x01"), "{from:?} begins with {:?}", &bytes[..8.min(bytes.len())]);
    }
    assert!(streams.keys().any(|(_, to)| to.1 == 25672), "nodes talk to each other");
    let with = |comment: &str| segments.iter().filter(|it| it.comment.as_deref() == Some(comment)).count();
    for comment in ["lost at random", "lost to a partition", "duplicated in transit"] {
        assert!(with(comment) > 0, "nothing was {comment}");
    }
    assert!(
        segments.iter().any(|it| it.fin) && segments.iter().any(|it| it.rst),
        "the capture has FIN and RST segments"
    );
}

#[test]
#[ignore = "second tier: slow"]
fn a_stream_with_a_hole_is_refused_and_so_is_an_early_acknowledgement() {
    let run = RunFixture::run(FAULTY_SCENARIO, &[]);
    let whole = segments(&run.export("pcap", &[]));
    let with_payload = |it: &Segment| !it.payload.is_empty() && it.to.1 == 5672;
    // Remove the first client's first data segment and its retransmissions, leaving a gap.
    let first = whole.iter().position(with_payload).expect("a client speaks");
    let ends = (whole[first].from, whole[first].to);
    let mut hole = whole.clone();
    hole.retain(|it| (it.from, it.to) != ends || it.sequence != whole[first].sequence || it.payload.is_empty());
    assert!(reassemble(&hole).is_err_and(|why| why.contains("missing") || why.contains("never sent")));
    let mut early = whole.clone();
    let ack = early.iter().position(|it| it.ack && !it.syn && !it.rst).expect("something is acknowledged");
    early[ack].acknowledged = early[ack].acknowledged.wrapping_add(1 << 20);
    assert!(reassemble(&early).is_err_and(|why| why.contains("never sent")));
    assert!(reassemble(&whole).is_ok());
}

#[test]
#[ignore = "second tier: slow"]
fn capturing_changes_nothing_and_matches_the_trace() {
    let scenario = Scenario::parse("rough.toml", FAULTY_SCENARIO).expect("the scenario is valid");
    let play = |packets: bool| {
        let options = RunOptions { packets, record_trace: true, ..RunOptions::default() };
        ferret_run::run(&scenario, 3, &options, &AtomicBool::new(false), &Progress::default())
    };
    let without = play(false);
    let with = play(true);
    assert!(without.packets.is_empty());
    assert_eq!(without.record.trace_hash, with.record.trace_hash);
    assert_eq!(without.history, with.history);
    let traced = |kinds: &[TraceKind]| with.trace.iter().filter(|event| kinds.contains(&event.kind)).count();
    let fate = |wanted: fn(PacketOutcome) -> bool| with.packets.iter().filter(|packet| wanted(packet.fate)).count();
    assert_eq!(fate(|it| it == PacketOutcome::Lost), traced(&[TraceKind::PacketLost]));
    assert_eq!(with.packets.iter().filter(|packet| packet.doubled).count(), traced(&[TraceKind::PacketDuplicated]));
    let departed = [
        TraceKind::PacketSent,
        TraceKind::PacketDuplicated,
        TraceKind::PacketHeldUp,
        TraceKind::PacketLost,
        TraceKind::PacketOverflowed,
    ];
    // A cut link drops a packet on send or on arrival. Either way, the packet is captured once.
    assert!(with.packets.len() >= traced(&departed));
    assert!(with.packets.len() <= traced(&departed) + traced(&[TraceKind::PacketCut]));
    assert!(fate(|it| it == PacketOutcome::Cut) > 0 && fate(|it| it == PacketOutcome::Unheard) == 0);
}

#[test]
#[ignore = "second tier: slow"]
fn a_run_that_does_not_reproduce_is_not_exported() {
    let run = RunFixture::run(FAULTY_SCENARIO, &[]);
    let record = fs::read_to_string(run.record_path()).expect("a record");
    let begin = record.find("\"trace_hash\": \"").expect("it has a trace hash") + 15;
    fs::write(run.record_path(), [&record[..begin], "0123456789abcdef", &record[begin + 16..]].concat())
        .expect("written");
    let out = run.path("none.pcapng");
    let Captured { code, err, .. } =
        ferret(&["export", path_str(&run.record_path()), "--format", "pcap", "--out", path_str(&out)]);
    assert_eq!(code, 103, "{err}");
    assert!(err.contains("this build does not reproduce the recorded run") && err.contains("ferret run "), "{err}");
    assert!(!out.exists());
}

#[test]
#[ignore = "second tier: slow"]
fn a_run_that_kept_only_its_record_is_simulated_again_on_demand() {
    let run = RunFixture::run(FAULTY_SCENARIO, &["--keep", "minimal"]);
    let whole = RunFixture::run(FAULTY_SCENARIO, &[]);
    assert_eq!(run.read_record().verdict(), Verdict::Pass);
    assert_eq!(std::fs::read_dir(run.path("run/rough/seed-1")).unwrap().count(), 1);
    assert!(!reassemble(&segments(&run.export("pcap", &[]))).expect("whole streams").is_empty());
    assert!(run.export("events", &[]) == whole.export("events", &[]));
    assert!(String::from_utf8_lossy(&run.export("report", &[])).contains(&run.read_record().trace_hash));
    let Captured { out, err, .. } = ferret(&["diff", path_str(&run.path("run")), path_str(&whole.path("run"))]);
    let out = String::from_utf8_lossy(&out);
    assert!(out.contains("the histories are equal"), "{out}{err}");
    assert_eq!(ferret(&["merge", path_str(&run.path("run")), "--out", path_str(&run.path("merged"))]).code, exit::PASS);
}

#[test]
#[ignore = "second tier: slow"]
fn a_scenario_file_is_run_and_explained() {
    let run = RunFixture::run(FAULTY_SCENARIO, &[]);
    let Captured { code, out, err } = ferret(&["explain", &run.read_record().scenario.path]);
    let out = String::from_utf8_lossy(&out);
    assert!(code == exit::PASS && out.contains("rough seed 1 passed"), "{out}{err}");
}

#[test]
#[ignore = "second tier: slow"]
fn a_run_with_another_client_and_a_planted_bug_is_exported_as_it_was() {
    let options = ["--client", "lapin", "--sabotage", "prefetch-ignored"];
    let run = RunFixture::run(FAULTY_SCENARIO, &options);
    let streams = reassemble(&segments(&run.export("pcap", &[]))).unwrap_or_else(|why| panic!("{why}"));
    let lapin = |bytes: &Vec<u8>| bytes.windows(5).any(|it| it == b"lapin");
    assert!(streams.iter().any(|((_, to), bytes)| to.1 == 5672 && lapin(bytes)));
}

#[test]
#[ignore = "second tier: slow"]
fn the_client_is_recognized_with_verify_determinism() {
    let run = RunFixture::run(FAULTY_SCENARIO, &["--client", "lapin"]);
    let mut record = run.read_record();
    // The replay command of a nondeterministic run ends with this flag.
    record.replay += " --verify-determinism";
    fs::write(run.record_path(), serde_json::to_vec(&record).expect("it is JSON")).expect("written");
    assert!(!run.export("pcap", &[]).is_empty());
}

#[test]
#[ignore = "second tier: slow"]
fn a_scenario_is_run_and_exported_to_standard_output() {
    let run = RunFixture::run(FAULTY_SCENARIO, &["--seed", "4"]);
    let scenario = run.path("scenario.toml");
    let Captured { code, out, err } = ferret(&["export", path_str(&scenario), "--format", "pcap", "--seed", "4"]);
    assert_eq!(code, 0, "{err}");
    assert_eq!(out, run.export("pcap", &[]), "the run of the same seed, to the byte");
}
