//! The parts of the simulated world that faults can impair, and how several impairments of one part combine.

use std::{ops::Range, time::Duration};

use ferret_record::size;
use ferret_scenario::{
    ChannelEnd, DiskError, LinkFault, MachineFault, Spread,
    faults::{format_duration, overlap},
};
use ferret_sim::{ClockRate, MachineId};
use warren_platform::NodeId;

/// A part of the simulated world that a fault can impair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultResource {
    /// One direction of the link between two machines.
    Link {
        from: MachineId,
        to: MachineId,
    },
    Disk(MachineId, DiskProperty),
    /// The running process of a node.
    Process(NodeId, MachineId),
    /// A node that a fault keeps down.
    Node(NodeId),
    /// One property, such as latency or loss, of one direction of a link.
    LinkQuality {
        from: MachineId,
        to: MachineId,
        property: LinkProperty,
    },
    /// A client process that a fault keeps down.
    Client(MachineId),
    Processor(MachineId),
    /// The placement of a disk's writes, which a fault can misdirect.
    WritePlacement(MachineId),
    DiskSpace(MachineId),
    /// The rate of a machine's monotonic clock and wall clock.
    Clock(MachineId),
    /// The offset of a machine's wall clock.
    WallOffset(MachineId),
    /// Whether a machine's wall clock advances.
    WallProgress(MachineId),
    /// A publisher's channel, which a fault can close repeatedly.
    Channel(MachineId),
    /// A publisher's response to backpressure.
    Flow(MachineId),
}

/// A property of a disk that a fault can degrade. Faults of different properties apply together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskProperty {
    Progress,
    SyncTime,
    Syncs,
    Reads,
    Writes,
}

impl DiskProperty {
    pub const ALL: [Self; 5] = [Self::Progress, Self::SyncTime, Self::Syncs, Self::Reads, Self::Writes];
}

/// A property of a link that a fault can degrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkProperty {
    Latency,
    Loss,
    Duplicate,
    Reorder,
    Bandwidth,
    FrameLoss,
}

impl LinkProperty {
    pub fn of(link_impairment: &LinkFault) -> Self {
        match link_impairment {
            LinkFault::Latency(_) => Self::Latency,
            LinkFault::Loss(_) => Self::Loss,
            LinkFault::Duplicate(_) => Self::Duplicate,
            LinkFault::Reorder { .. } => Self::Reorder,
            LinkFault::Bandwidth { .. } => Self::Bandwidth,
        }
    }
}

/// The change that a fault makes to a resource.
#[derive(Clone, Debug, PartialEq)]
pub enum Impairment {
    Cut,
    /// Delays each fsync by a random duration from this range.
    SlowSync(Range<Duration>),
    StallSync,
    StallAll,
    Pause,
    Down,
    LinkQuality(LinkFault),
    FrameLoss(f64),
    SlowCpu(Duration),
    DiskError(DiskError),
    Misdirect(u64),
    Fill(u64),
    Rate(ClockRate),
    WallJump(i64),
    WallFreeze,
    CloseChannels(ChannelEnd, Duration),
    IgnoreFlow,
}

type MachineResource = fn(MachineId) -> FaultResource;

impl Impairment {
    /// Returns the resource that `fault` impairs while it lasts, and how. Returns `None` if it impairs none.
    pub fn of(fault: &MachineFault) -> Option<(MachineResource, Self)> {
        use MachineFault::{AimedPowerLoss, BackUp, BitRot, Drain, KillErlangProcess, LoseFile, Restore};
        Some(match fault {
            MachineFault::SlowCpu { poll } => (FaultResource::Processor, Self::SlowCpu(*poll)),
            MachineFault::DiskError(error) => {
                let resource: MachineResource = match error {
                    DiskError::Sync => |machine| FaultResource::Disk(machine, DiskProperty::Syncs),
                    DiskError::Read => |machine| FaultResource::Disk(machine, DiskProperty::Reads),
                    DiskError::NoSpace => |machine| FaultResource::Disk(machine, DiskProperty::Writes),
                };
                (resource, Self::DiskError(*error))
            }
            MachineFault::DiskFill { bytes } => (FaultResource::DiskSpace, Self::Fill(*bytes)),
            MachineFault::Misdirect { writes } => (FaultResource::WritePlacement, Self::Misdirect(*writes)),
            MachineFault::ClockJump { by_nanos } => (FaultResource::WallOffset, Self::WallJump(*by_nanos)),
            MachineFault::ClockDrift { gain } => (FaultResource::Clock, Self::Rate(ClockRate::Drift(*gain))),
            MachineFault::ClockFreeze { wall_only: true } => (FaultResource::WallProgress, Self::WallFreeze),
            MachineFault::ClockFreeze { wall_only: false } => (FaultResource::Clock, Self::Rate(ClockRate::Frozen)),
            BitRot { .. } | LoseFile { .. } | BackUp | Restore | AimedPowerLoss | Drain | KillErlangProcess => {
                return None;
            }
        })
    }

    /// Returns the sum of two impairments of one resource, if impairments of their kind add up.
    pub fn plus(&self, other: &Self) -> Option<Self> {
        Some(match (self, other) {
            (Self::SlowSync(one), Self::SlowSync(two)) => Self::SlowSync(one.start + two.start..one.end + two.end),
            (Self::SlowCpu(one), Self::SlowCpu(two)) => Self::SlowCpu(*one + *two),
            (Self::Fill(one), Self::Fill(two)) => Self::Fill(one.saturating_add(*two)),
            (Self::FrameLoss(one), Self::FrameLoss(two)) => Self::FrameLoss(overlap::either(*one, *two)),
            (Self::LinkQuality(one), Self::LinkQuality(two)) => Self::LinkQuality(link_sum(one, two)?),
            _ => return None,
        })
    }

    /// Compares two impairments of one resource that do not add up.
    pub fn is_stronger_than(&self, other: &Self) -> bool {
        use LinkFault::Bandwidth;
        match (self, other) {
            (Self::StallAll, Self::StallSync) | (Self::Rate(ClockRate::Frozen), Self::Rate(ClockRate::Drift(_))) => {
                true
            }
            (Self::Rate(ClockRate::Drift(own)), Self::Rate(ClockRate::Drift(other))) => {
                overlap::strongest_drift([*other, *own]) != Some(*other)
            }
            (Self::WallJump(own), Self::WallJump(other)) => overlap::strongest_jump([*other, *own]) != Some(*other),
            (Self::CloseChannels(_, own), Self::CloseChannels(_, other)) => own < other,
            (Self::Misdirect(own), Self::Misdirect(other)) => own > other,
            (
                Self::LinkQuality(Bandwidth { bytes_per_second: own, .. }),
                Self::LinkQuality(Bandwidth { bytes_per_second: other, .. }),
            ) => own < other,
            _ => false,
        }
    }

    /// Returns the chance that the impairment hits a packet or a frame, if it has one.
    pub fn chance(&self) -> Option<f64> {
        match self {
            Self::FrameLoss(share)
            | Self::LinkQuality(
                LinkFault::Loss(share) | LinkFault::Duplicate(share) | LinkFault::Reorder { share, .. },
            ) => Some(*share),
            _ => None,
        }
    }

    /// Describes the strength for the run's record.
    pub fn describe(&self) -> String {
        let range = |min: Duration, max: Duration| {
            if min == max {
                format_duration(min)
            } else {
                format!("{}..{}", format_duration(min), format_duration(max))
            }
        };
        let percent = |share: f64| format!("{}%", (share * 1e6).round() / 1e4);
        match self {
            Self::Cut => "cut".to_owned(),
            Self::SlowSync(extra) => format!("fsyncs take {} longer", range(extra.start, extra.end)),
            Self::StallSync => "fsyncs stall".to_owned(),
            Self::StallAll => "the disk stalls".to_owned(),
            Self::Pause => "paused".to_owned(),
            Self::Down => "down".to_owned(),
            Self::LinkQuality(LinkFault::Latency(extra)) => format!("{} more latency", range(extra.min, extra.max)),
            Self::LinkQuality(LinkFault::Loss(share)) => format!("{} loss", percent(*share)),
            Self::LinkQuality(LinkFault::Duplicate(share)) => format!("{} duplicates", percent(*share)),
            Self::LinkQuality(LinkFault::Reorder { share, delay }) => {
                format!("{} held back for {}", percent(*share), range(delay.min, delay.max))
            }
            Self::LinkQuality(LinkFault::Bandwidth { bytes_per_second, .. }) => {
                format!("{}/s", size(*bytes_per_second))
            }
            Self::FrameLoss(share) => format!("{} of frames lost", percent(*share)),
            Self::SlowCpu(poll) => format!("{} for each poll", format_duration(*poll)),
            Self::DiskError(DiskError::Sync) => "fsyncs fail".to_owned(),
            Self::DiskError(DiskError::Read) => "reads fail".to_owned(),
            Self::DiskError(DiskError::NoSpace) => "writes fail".to_owned(),
            Self::Misdirect(_) => "writes are misdirected".to_owned(),
            Self::Fill(bytes) => format!("{} occupied", size(*bytes)),
            Self::Rate(ClockRate::Frozen) => "the clocks stand still".to_owned(),
            Self::Rate(ClockRate::Drift(gain)) => {
                format!("the clocks run at {}", percent(1.0 + f64::from(*gain) / 1e6))
            }
            Self::WallJump(by) => {
                let direction = if *by < 0 { "behind" } else { "ahead" };
                format!("the wall clock is {} {direction}", format_duration(Duration::from_nanos(by.unsigned_abs())))
            }
            Self::WallFreeze => "the wall clock stands still".to_owned(),
            Self::CloseChannels(how, every) => format!("a {} close every {}", how.name(), format_duration(*every)),
            Self::IgnoreFlow => "flow control is ignored".to_owned(),
        }
    }
}

fn link_sum(one: &LinkFault, two: &LinkFault) -> Option<LinkFault> {
    use LinkFault::{Duplicate, Latency, Loss, Reorder};
    Some(match (one, two) {
        (Latency(one), Latency(two)) => Latency(Spread { min: one.min + two.min, max: one.max + two.max }),
        (Loss(one), Loss(two)) => Loss(overlap::either(*one, *two)),
        (Duplicate(one), Duplicate(two)) => Duplicate(overlap::either(*one, *two)),
        (Reorder { share, delay }, Reorder { share: other_share, delay: other }) => Reorder {
            share: overlap::either(*share, *other_share),
            delay: Spread { min: delay.min.max(other.min), max: delay.max.max(other.max) },
        },
        _ => return None,
    })
}
