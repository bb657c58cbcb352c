//! The trace hash of a run. Two runs are considered identical if their trace hashes match.
//!
//! Each packet, disk operation, process event, observation and client operation adds a fixed-size record. Only metadata
//! (lengths, positions, numbers) is hashed, because a difference in content soon causes a difference in metadata.

use std::{
    cell::{Cell, RefCell},
    fmt::{self, Write},
};

use ferret_events::Nanos;
use xxhash_rust::xxh3::Xxh3Default;

use super::MachineId;

/// Whether trace events are stored as well as hashed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TraceMode {
    /// Only the rolling hash and the count.
    #[default]
    HashOnly,
    /// Also stores every event (40 bytes each), for comparing two runs.
    Record,
}

/// The type of a trace event, which determines the meaning of its arguments `a` and `b`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum TraceKind {
    /// `a`: receiver and connection, `b`: sequence number and length.
    PacketSent,
    PacketReceived,
    /// A packet was dropped on a cut link, when sent or on arrival.
    PacketCut,
    /// A packet was dropped by random loss.
    PacketLost,
    PacketDuplicated,
    /// A packet was delayed by added latency, a bandwidth limit or reordering.
    PacketHeldUp,
    /// A packet was dropped because the bandwidth limit's queue was full.
    PacketOverflowed,
    /// A packet reached a machine without power.
    PacketUnheard,
    /// `a`: file, `b`: length.
    DiskRead,
    DiskWrite,
    /// An fsync completed. `a`: file (0 for the directory), `b`: bytes made durable.
    DiskSynced,
    /// An fsync failed. `a`: file (0 for the directory), `b`: errno.
    DiskFailed,
    /// A file was created, renamed or removed. `a`: operation, `b`: hash of the name.
    DiskName,
    /// `a`: bytes lost, `b`: bytes that survived although unsynced.
    DiskPowerLoss,
    /// A bit of synced data has flipped. `a`: file, `b`: position.
    DiskRotted,
    /// A sector was written to the wrong location. `a`: file, `b`: the intended and the actual sector.
    DiskMisdirected,
    /// `a`: bytes that were on the old disk.
    DiskWiped,
    /// `a`: how many times the process has started.
    ProcessStarted,
    ProcessExited,
    ProcessKilled,
    PowerLost,
    Paused,
    Resumed,
    /// `a`: nanoseconds that a poll costs.
    ProcessorSlowed,
    /// A clock fault was applied. `a`: the kind of change, `b`: its value.
    ClockChanged,
    /// A link was cut. `a`: the destination machine.
    Cut,
    Uncut,
    StreamsReset,
    /// A link impairment changed. `a`: the destination machine, `b`: a hash of the new value.
    LinkChanged,
    /// A chaos point fired in the broker. `a`: the chaos point.
    ChaosPoint,
    /// `a`: hash of the observation.
    Observation,
    /// A workload event. The workload defines `a` and `b`.
    Client,
}

/// One event of the simulation trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceEvent {
    pub at: Nanos,
    /// `None` if the event belongs to no particular machine.
    pub machine: Option<MachineId>,
    pub kind: TraceKind,
    pub a: u64,
    pub b: u64,
}

impl TraceEvent {
    /// Returns the destination machine of a packet event, as packed by `Segment::trace_a`.
    pub(super) fn receiver(&self) -> usize {
        (self.a >> 48) as usize
    }

    /// Formats the event's time, machine and action. `machines` comes from
    /// [`World::machine_names`](super::World::machine_names).
    pub fn describe(&self, machines: &[String]) -> String {
        let name = |id: u64| usize::try_from(id).ok().and_then(|id| machines.get(id)).map_or("?", String::as_str);
        let seconds = self.at.0 / 1_000_000_000;
        let nanos = self.at.0 % 1_000_000_000;
        let place = self.machine.map_or("world", |machine| name(machine.0.into()));
        let mut text = format!("{seconds}.{nanos:09} s  {place:<8} {}", self.kind.verb());
        let a = self.a;
        let b = self.b;
        // Writing to a string cannot fail.
        let _ = match self.kind.arguments() {
            Arguments::None => Ok(()),
            Arguments::Packet => {
                let to = name(self.receiver() as u64);
                let connection = a >> 8 & 0xff_ffff_ffff;
                write!(text, " to {to}, connection {connection}, shape {b:#x}")
            }
            Arguments::File(what) => write!(text, " file {a}, {what} {b:#x}"),
            Arguments::Machine => write!(text, " {}", name(a)),
            Arguments::Number(what) => write!(text, " ({what} {a})"),
            Arguments::Hash => write!(text, " {a:#x} {b:#x}"),
        };
        text
    }
}

impl fmt::Display for TraceEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&[]))
    }
}

/// How to format the two arguments of a trace event.
enum Arguments {
    None,
    /// A segment's destination and connection, and a digest of its header.
    Packet,
    /// A file number, and a value with this label.
    File(&'static str),
    /// The id of another machine.
    Machine,
    /// One number with this label.
    Number(&'static str),
    Hash,
}

impl TraceKind {
    fn verb(self) -> &'static str {
        match self {
            Self::PacketSent => "sends a packet",
            Self::PacketReceived => "receives a packet",
            Self::PacketCut => "loses a packet on a cut link",
            Self::PacketLost => "randomly loses a packet",
            Self::PacketDuplicated => "sends a packet twice",
            Self::PacketHeldUp => "delays a packet",
            Self::PacketOverflowed => "drops a packet at a bottleneck",
            Self::PacketUnheard => "is powered off and misses a packet",
            Self::DiskRead => "reads",
            Self::DiskWrite => "writes",
            Self::DiskSynced => "has synced",
            Self::DiskFailed => "cannot sync",
            Self::DiskName => "changes a file's name",
            Self::DiskPowerLoss => "loses unsynced bytes",
            Self::DiskRotted => "has a bit flip in",
            Self::DiskMisdirected => "misdirects a sector of",
            Self::DiskWiped => "gets an empty disk",
            Self::ProcessStarted => "starts",
            Self::ProcessExited => "exits",
            Self::ProcessKilled => "is killed",
            Self::PowerLost => "loses power",
            Self::Paused => "is paused",
            Self::Resumed => "resumes",
            Self::ProcessorSlowed => "gets a slow processor",
            Self::ClockChanged => "has its clock changed",
            Self::Cut => "no longer reaches",
            Self::Uncut => "reaches again",
            Self::StreamsReset => "has its connections reset with",
            Self::LinkChanged => "has its link changed to",
            Self::ChaosPoint => "triggers a rare code path",
            Self::Observation => "observes",
            Self::Client => "records",
        }
    }

    fn arguments(self) -> Arguments {
        match self {
            Self::PacketSent
            | Self::PacketReceived
            | Self::PacketCut
            | Self::PacketLost
            | Self::PacketDuplicated
            | Self::PacketHeldUp
            | Self::PacketOverflowed
            | Self::PacketUnheard => Arguments::Packet,
            Self::DiskRead | Self::DiskSynced => Arguments::File("bytes"),
            Self::DiskWrite => Arguments::File("offset and length"),
            Self::DiskFailed => Arguments::File("errno"),
            Self::DiskRotted | Self::DiskMisdirected => Arguments::File("at"),
            Self::DiskPowerLoss => Arguments::Number("bytes lost"),
            Self::DiskWiped => Arguments::Number("bytes erased"),
            Self::ChaosPoint => Arguments::Number("chaos point"),
            Self::ProcessStarted => Arguments::Number("start"),
            Self::Resumed => Arguments::Number("polls held"),
            Self::ProcessorSlowed => Arguments::Number("nanoseconds per poll"),
            Self::Cut | Self::Uncut | Self::StreamsReset | Self::LinkChanged => Arguments::Machine,
            Self::ProcessExited | Self::ProcessKilled | Self::PowerLost | Self::Paused => Arguments::None,
            Self::DiskName | Self::ClockChanged | Self::Observation | Self::Client => Arguments::Hash,
        }
    }
}

/// The first difference between two traces: its index, and each run's event there (`None` if that run had ended).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    pub position: usize,
    pub first: Option<TraceEvent>,
    pub second: Option<TraceEvent>,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |event: Option<TraceEvent>| event.map_or("nothing more".to_owned(), |event| event.to_string());
        write!(f, "event {}: first run {}; second run {}", self.position, show(self.first), show(self.second))
    }
}

/// Returns the first difference between two recorded traces, or `None` if they are equal.
pub fn first_difference(first: &[TraceEvent], second: &[TraceEvent]) -> Option<Divergence> {
    let position = first.iter().zip(second).position(|(a, b)| a != b).unwrap_or(first.len().min(second.len()));
    let a = first.get(position).copied();
    let b = second.get(position).copied();
    (a != b).then_some(Divergence { position, first: a, second: b })
}

/// The rolling trace hash of one simulation and, optionally, its events.
pub(super) struct Trace {
    hash: RefCell<Xxh3Default>,
    events: Cell<u64>,
    recorded: RefCell<Option<Vec<TraceEvent>>>,
}

impl Trace {
    pub(super) fn new(mode: TraceMode) -> Self {
        Self {
            hash: RefCell::new(Xxh3Default::new()),
            events: Cell::new(0),
            recorded: RefCell::new((mode == TraceMode::Record).then(Vec::new)),
        }
    }

    pub(super) fn add(&self, event: TraceEvent) {
        let mut record = [0; 32];
        record[..8].copy_from_slice(&event.at.0.to_le_bytes());
        let machine = event.machine.map_or(u32::MAX, |machine| machine.0);
        record[8..12].copy_from_slice(&machine.to_le_bytes());
        record[12..14].copy_from_slice(&(event.kind as u16).to_le_bytes());
        record[16..24].copy_from_slice(&event.a.to_le_bytes());
        record[24..].copy_from_slice(&event.b.to_le_bytes());
        self.hash.borrow_mut().update(&record);
        self.events.set(self.events.get() + 1);
        if let Some(recorded) = &mut *self.recorded.borrow_mut() {
            recorded.push(event);
        }
    }

    /// Returns the trace hash and the number of events so far.
    pub(super) fn hash(&self) -> (u64, u64) {
        (self.hash.borrow().digest(), self.events.get())
    }

    /// Takes the recorded events. The result is empty with [`TraceMode::HashOnly`].
    pub(super) fn take(&self) -> Vec<TraceEvent> {
        self.recorded.borrow_mut().as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Discards the recorded events and switches to [`TraceMode::HashOnly`].
    pub(super) fn stop_recording(&self) {
        self.recorded.take();
    }
}
