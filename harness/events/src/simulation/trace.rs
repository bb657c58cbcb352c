//! The events of a simulation's trace, and their descriptions.

use std::fmt::{self, Write};

use super::MachineId;
use crate::Nanos;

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
    pub(crate) fn receiver(&self) -> usize {
        (self.a >> 48) as usize
    }

    /// Formats the event's time, machine and action. `machines` comes from
    /// `World::machine_names`.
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
