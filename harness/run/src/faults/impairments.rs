//! Overlapping faults on one resource: which fault applies, and which is credited with the effect.
//!
//! Several faults may impair the same link, disk, process or node. The resource recovers only when the last fault
//! releases it. Until then, the impairment with the highest priority applies, and the earliest wins a tie. Only its
//! fault is credited, so a fault that is masked for its whole duration has no effect.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::Range,
    rc::Rc,
    time::Duration,
};

use ferret_events::Nanos;
use ferret_model::{ChannelEnd, DiskError, LinkFault, MachineFault};
use ferret_sim::{Bandwidth, ClockRate, DiskFault, MachineId, Reorder, World};
use ferret_workload::publisher_faults::PublisherFaults;
use warren_platform::NodeId;

use super::effect::Effect;

/// A part of the simulated world that a fault can impair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultResource {
    /// One direction of the link between two machines.
    Link {
        from: MachineId,
        to: MachineId,
    },
    Disk(MachineId),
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
    WallClock(MachineId),
    /// A publisher's channel, which a fault can close repeatedly.
    Channel(MachineId),
    /// A publisher's response to backpressure.
    Flow(MachineId),
}

/// The handles through which faults control publishers, by machine.
pub type PublisherControls = BTreeMap<MachineId, Rc<PublisherFaults>>;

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
        use MachineFault::{AimedPowerLoss, BackUp, BitRot, Drain, LoseFile, Restore};
        Some(match fault {
            MachineFault::SlowCpu { poll } => (FaultResource::Processor, Self::SlowCpu(*poll)),
            MachineFault::DiskError(error) => (FaultResource::Disk, Self::DiskError(*error)),
            MachineFault::DiskFill { bytes } => (FaultResource::DiskSpace, Self::Fill(*bytes)),
            MachineFault::Misdirect { writes } => (FaultResource::WritePlacement, Self::Misdirect(*writes)),
            MachineFault::ClockJump { by_nanos } => (FaultResource::WallClock, Self::WallJump(*by_nanos)),
            MachineFault::ClockDrift { gain } => (FaultResource::Clock, Self::Rate(ClockRate::Drift(*gain))),
            MachineFault::ClockFreeze { wall_only: true } => (FaultResource::WallClock, Self::WallFreeze),
            MachineFault::ClockFreeze { wall_only: false } => (FaultResource::Clock, Self::Rate(ClockRate::Frozen)),
            BitRot { .. } | LoseFile { .. } | BackUp | Restore | AimedPowerLoss | Drain => return None,
        })
    }

    fn priority(&self) -> u8 {
        match self {
            Self::StallAll => 2,
            Self::StallSync => 1,
            // A failing disk operation returns its error before it can stall.
            Self::DiskError(_) => 3,
            _ => 0,
        }
    }
}

/// The current impairments of all resources, and the accumulated effect of each fault.
pub struct Impairments {
    world: World,
    pub(super) controls: PublisherControls,
    by_resource: BTreeMap<FaultResource, Vec<ImpairmentEntry>>,
    effects: Vec<Effect>,
    /// Faults that another fault masked on some resource for their whole duration.
    masked: BTreeSet<u32>,
}

struct ImpairmentEntry {
    fault: u32,
    grip: Impairment,
    added_at: Nanos,
    /// When this impairment first applied. `None` if it has always been masked.
    first_applied_at: Option<Nanos>,
    /// When this impairment most recently began to apply.
    last_applied_at: Nanos,
    /// The resource's counters when this impairment began to apply or was last credited.
    baseline: Option<Counters>,
    /// The number of stalled disk operations taken over from the previous impairment. They are credited to this fault
    /// once time has advanced.
    inherited: u64,
}

impl ImpairmentEntry {
    /// Returns whether this impairment, which ends at `now`, was masked for its whole duration.
    ///
    /// First applying at `now` counts as masked, because two faults that end together are released one after the other.
    fn was_masked(&self, now: Nanos) -> bool {
        self.first_applied_at.is_none_or(|first| self.added_at < first && first == now)
    }
}

/// A snapshot of the simulation's counters for one resource. Counters that do not apply to the resource are 0.
#[derive(Clone, Copy, Default)]
struct Counters {
    packets_dropped: u64,
    operations_held: u64,
    operations_held_now: u64,
    syncs_held_now: u64,
    syncs_slowed: u64,
    slowed_for: Duration,
    polls_held: u64,
    /// The effect count of a resource that has only one counter.
    hits: u64,
    syncs_failed: u64,
    reads_failed: u64,
    writes_failed: u64,
}

impl Impairments {
    /// Creates an empty table with one effect record for each of `faults` faults.
    pub fn new(world: World, controls: PublisherControls, faults: usize) -> Self {
        let effects = vec![Effect::default(); faults];
        Self { world, controls, by_resource: BTreeMap::new(), effects, masked: BTreeSet::new() }
    }

    pub fn effect(&mut self, fault: u32) -> &mut Effect {
        // A step can be added during the run.
        self.effects.resize(self.effects.len().max(fault as usize + 1), Effect::default());
        &mut self.effects[fault as usize]
    }

    /// Adds `impairment` to `resource` on behalf of `fault`.
    pub fn add(&mut self, fault: u32, resource: FaultResource, impairment: Impairment) {
        self.credit(resource);
        let entries = self.by_resource.entry(resource).or_default();
        let before = highest_priority(entries).map(|position| entries[position].fault);
        let now = self.world.now();
        entries.push(ImpairmentEntry {
            fault,
            grip: impairment,
            added_at: now,
            first_applied_at: None,
            last_applied_at: now,
            baseline: None,
            inherited: 0,
        });
        self.apply_highest_priority(resource, before, Counters::default());
    }

    /// Removes the impairment that `fault` has on `resource`. Returns true if the resource has no impairments left.
    pub fn release(&mut self, fault: u32, resource: FaultResource) -> bool {
        self.credit(resource);
        let Some(entries) = self.by_resource.get_mut(&resource) else { return true };
        let before = highest_priority(entries).map(|position| entries[position].fault);
        if let Some(position) = entries.iter().position(|entry| entry.fault == fault)
            && entries.remove(position).was_masked(self.world.now())
        {
            self.masked.insert(fault);
        }
        // If the released impairment was stalling disk operations, the next impairment inherits them.
        let inherited = if before == Some(fault) { self.counters(resource) } else { Counters::default() };
        self.apply_highest_priority(resource, before, inherited);
        !self.by_resource.contains_key(&resource)
    }

    /// Returns whether another fault masked `fault` on some resource for its whole duration.
    pub fn was_masked(&self, fault: u32) -> bool {
        self.masked.contains(&fault)
    }

    /// Adds the change in the resource's counters since the last call to the effect of the fault that currently
    /// applies.
    pub fn credit(&mut self, resource: FaultResource) {
        let now = self.counters(resource);
        let Some(entries) = self.by_resource.get_mut(&resource) else { return };
        let Some(entry) = highest_priority(entries).map(|position| &mut entries[position]) else { return };
        let Some(before) = entry.baseline.replace(now) else { return };
        let effect = &mut self.effects[entry.fault as usize];
        if entry.last_applied_at < self.world.now() {
            effect.operations_held += mem::take(&mut entry.inherited);
        }
        match entry.grip {
            Impairment::Cut => effect.packets_dropped += now.packets_dropped - before.packets_dropped,
            Impairment::StallSync | Impairment::StallAll => {
                effect.operations_held += now.operations_held - before.operations_held
            }
            Impairment::SlowSync(_) => {
                effect.syncs_slowed += now.syncs_slowed - before.syncs_slowed;
                effect.slowed_for += now.slowed_for - before.slowed_for;
            }
            Impairment::Pause => effect.polls_held += now.polls_held - before.polls_held,
            Impairment::Down => {}
            Impairment::DiskError(DiskError::Sync) => effect.hits += now.syncs_failed - before.syncs_failed,
            Impairment::DiskError(DiskError::Read) => effect.hits += now.reads_failed - before.reads_failed,
            Impairment::DiskError(DiskError::NoSpace) => effect.hits += now.writes_failed - before.writes_failed,
            Impairment::LinkQuality(_)
            | Impairment::FrameLoss(_)
            | Impairment::SlowCpu(_)
            | Impairment::Misdirect(_)
            | Impairment::Fill(_)
            | Impairment::Rate(_)
            | Impairment::WallJump(_)
            | Impairment::WallFreeze
            | Impairment::CloseChannels(..)
            | Impairment::IgnoreFlow => effect.hits += now.hits - before.hits,
        }
    }

    /// Returns the impairment that currently applies to `resource`.
    pub fn current(&self, resource: FaultResource) -> Option<&Impairment> {
        let entries = self.by_resource.get(&resource)?;
        highest_priority(entries).map(|position| &entries[position].grip)
    }

    /// Returns all faults that impair `resource`, including masked faults.
    pub fn faults_on(&self, resource: FaultResource) -> Vec<u32> {
        self.by_resource
            .get(&resource)
            .map(|entries| entries.iter().map(|entry| entry.fault).collect())
            .unwrap_or_default()
    }

    /// Applies the highest-priority impairment of `resource`, or restores the resource if there is none. `before` is
    /// the fault that applied until now.
    fn apply_highest_priority(&mut self, resource: FaultResource, before: Option<u32>, inherited: Counters) {
        let now = self.counters(resource);
        let Some(entries) = self.by_resource.get_mut(&resource) else { return };
        let Some(position) = highest_priority(entries) else {
            self.by_resource.remove(&resource);
            self.restore(resource);
            return;
        };
        let entry = &mut entries[position];
        entry.first_applied_at.get_or_insert(self.world.now());
        entry.baseline = Some(now);
        if before != Some(entry.fault) {
            entry.last_applied_at = self.world.now();
            entry.inherited = match entry.grip {
                Impairment::StallSync => inherited.syncs_held_now,
                Impairment::StallAll => inherited.operations_held_now,
                _ => 0,
            };
            let impairment = entry.grip.clone();
            self.apply(resource, &impairment, before.is_none());
        }
    }

    fn apply(&self, resource: FaultResource, impairment: &Impairment, first: bool) {
        let world = &self.world;
        match resource {
            // Cutting a link drops the packets in flight, so only the first fault cuts it.
            FaultResource::Link { from, to } if first => world.cut(from, to),
            FaultResource::Disk(machine) => set_disk(
                world,
                machine,
                match impairment {
                    Impairment::SlowSync(extra) => DiskFault::Slow(extra.clone()),
                    Impairment::StallSync => DiskFault::StallSync,
                    Impairment::StallAll => DiskFault::StallAll,
                    Impairment::DiskError(DiskError::Sync) => DiskFault::FailSync,
                    Impairment::DiskError(DiskError::Read) => DiskFault::ReadError,
                    Impairment::DiskError(DiskError::NoSpace) => DiskFault::NoSpace,
                    _ => DiskFault::None,
                },
            ),
            FaultResource::Process(_, machine) => world.pause(machine),
            FaultResource::Link { .. } | FaultResource::Node(_) | FaultResource::Client(_) => {}
            FaultResource::LinkQuality { .. }
            | FaultResource::Processor(_)
            | FaultResource::WritePlacement(_)
            | FaultResource::DiskSpace(_)
            | FaultResource::Clock(_)
            | FaultResource::WallClock(_)
            | FaultResource::Channel(_)
            | FaultResource::Flow(_) => {
                // Undo the previous impairment first, so that the two do not add up.
                self.restore(resource);
                self.apply_setting(resource, impairment);
            }
        }
    }

    fn apply_setting(&self, resource: FaultResource, impairment: &Impairment) {
        let world = &self.world;
        let defaults = self.world.config();
        let combine = |one: f64, other: f64| 1.0 - (1.0 - one) * (1.0 - other);
        match (resource, impairment) {
            (FaultResource::LinkQuality { from, to, .. }, Impairment::LinkQuality(link_impairment)) => {
                match link_impairment {
                    LinkFault::Latency(extra) => world.set_extra_latency(from, to, extra.min..extra.max),
                    LinkFault::Loss(share) => world.set_loss(from, to, combine(defaults.loss, *share)),
                    LinkFault::Duplicate(share) => world.set_duplicate(from, to, combine(defaults.duplicate, *share)),
                    LinkFault::Reorder { share, delay } => {
                        world.set_reorder(from, to, Some(Reorder { share: *share, delay: delay.min..delay.max }));
                    }
                    LinkFault::Bandwidth { bytes_per_second, queue_bytes } => {
                        let bytes_per_second = *bytes_per_second;
                        let queue_bytes = *queue_bytes;
                        world.set_bandwidth(from, to, Some(Bandwidth { bytes_per_second, queue_bytes }));
                    }
                }
            }
            (FaultResource::LinkQuality { from, to, .. }, Impairment::FrameLoss(share)) => {
                world.set_frame_loss(from, to, *share);
            }
            (FaultResource::Processor(machine), Impairment::SlowCpu(poll)) => world.set_poll_cost(machine, *poll),
            (FaultResource::WritePlacement(machine), Impairment::Misdirect(count)) => {
                world.disk(machine).set_misdirections(*count)
            }
            (FaultResource::DiskSpace(machine), Impairment::Fill(bytes)) => world.disk(machine).set_filled(*bytes),
            (FaultResource::Clock(machine), Impairment::Rate(rate)) => world.set_clock_rate(machine, *rate),
            (FaultResource::WallClock(machine), Impairment::WallJump(by)) => world.jump_wall_clock(machine, *by),
            (FaultResource::WallClock(machine), Impairment::WallFreeze) => world.freeze_wall_clock(machine, true),
            (FaultResource::Channel(machine), Impairment::CloseChannels(how, every)) => {
                self.controls[&machine].end_channels(Some((*how, *every)));
            }
            (FaultResource::Flow(machine), Impairment::IgnoreFlow) => self.controls[&machine].ignore_flow(true),
            _ => unreachable!("{impairment:?} does not apply to {resource:?}"),
        }
    }

    fn restore(&self, resource: FaultResource) {
        let defaults = self.world.config();
        match resource {
            FaultResource::Link { from, to } => self.world.uncut(from, to),
            FaultResource::Disk(machine) => set_disk(&self.world, machine, DiskFault::None),
            FaultResource::Process(_, machine) => self.world.resume(machine),
            // The nemesis restarts the node and records the event.
            FaultResource::Node(_) => {}
            FaultResource::LinkQuality { from, to, property } => match property {
                LinkProperty::Latency => self.world.set_extra_latency(from, to, Duration::ZERO..Duration::ZERO),
                LinkProperty::Loss => self.world.set_loss(from, to, defaults.loss),
                LinkProperty::Duplicate => self.world.set_duplicate(from, to, defaults.duplicate),
                LinkProperty::Reorder => self.world.set_reorder(from, to, None),
                LinkProperty::Bandwidth => self.world.set_bandwidth(from, to, None),
                LinkProperty::FrameLoss => self.world.set_frame_loss(from, to, 0.0),
            },
            FaultResource::Client(machine) => self.world.start(machine),
            FaultResource::Processor(machine) => self.world.set_poll_cost(machine, Duration::ZERO),
            FaultResource::WritePlacement(machine) => self.world.disk(machine).set_misdirections(0),
            FaultResource::DiskSpace(machine) => self.world.disk(machine).set_filled(0),
            FaultResource::Clock(machine) => self.world.set_clock_rate(machine, ClockRate::Drift(0)),
            FaultResource::WallClock(machine) => {
                self.world.freeze_wall_clock(machine, false);
                self.world.set_wall_clock_right(machine);
            }
            FaultResource::Channel(machine) => self.controls[&machine].end_channels(None),
            FaultResource::Flow(machine) => self.controls[&machine].ignore_flow(false),
        }
    }

    fn counters(&self, resource: FaultResource) -> Counters {
        match resource {
            FaultResource::Link { from, to } => {
                Counters { packets_dropped: self.world.packets_dropped(from, to), ..Counters::default() }
            }
            FaultResource::Disk(machine) => {
                let disk = self.world.disk(machine).counters();
                Counters {
                    operations_held: disk.operations_held,
                    operations_held_now: disk.operations_held_now,
                    syncs_held_now: disk.syncs_held_now,
                    syncs_slowed: disk.syncs_slowed,
                    slowed_for: disk.slowed_for,
                    syncs_failed: disk.syncs_failed,
                    reads_failed: disk.reads_failed,
                    writes_failed: disk.writes_failed,
                    ..Counters::default()
                }
            }
            FaultResource::Process(_, machine) => {
                Counters { polls_held: self.world.machine_counters(machine).polls_held, ..Counters::default() }
            }
            FaultResource::Node(_) | FaultResource::Client(_) => Counters::default(),
            FaultResource::LinkQuality { .. }
            | FaultResource::Processor(_)
            | FaultResource::WritePlacement(_)
            | FaultResource::DiskSpace(_)
            | FaultResource::Clock(_)
            | FaultResource::WallClock(_)
            | FaultResource::Channel(_)
            | FaultResource::Flow(_) => Counters { hits: self.hits(resource), ..Counters::default() },
        }
    }
}

impl Impairments {
    /// Returns the effect count of a resource that has only one counter, or 0 for other resources.
    fn hits(&self, resource: FaultResource) -> u64 {
        match resource {
            FaultResource::LinkQuality { from, to, property } => {
                let link = self.world.link(from, to);
                match property {
                    LinkProperty::Latency => link.delayed,
                    LinkProperty::Loss => link.lost,
                    LinkProperty::Duplicate => link.duplicated,
                    LinkProperty::Reorder => link.held_back,
                    LinkProperty::Bandwidth => link.queued + link.overflowed,
                    LinkProperty::FrameLoss => self.world.frames_dropped(from, to),
                }
            }
            FaultResource::Processor(machine) => self.world.machine_counters(machine).processor.polls_delayed,
            FaultResource::WritePlacement(machine) => self.world.disk(machine).counters().sectors_misdirected,
            FaultResource::DiskSpace(machine) => self.world.disk(machine).fill_hits(),
            FaultResource::Clock(machine) => {
                let clock = self.world.machine_counters(machine).clock;
                clock.monotonic_skewed + clock.timers_skewed
            }
            FaultResource::WallClock(machine) => self.world.machine_counters(machine).clock.wall_skewed,
            FaultResource::Channel(machine) => self.controls[&machine].channels_ended(),
            FaultResource::Flow(machine) => self.controls[&machine].forced(),
            FaultResource::Link { .. }
            | FaultResource::Disk(_)
            | FaultResource::Process(..)
            | FaultResource::Node(_)
            | FaultResource::Client(_) => 0,
        }
    }
}

fn set_disk(world: &World, machine: MachineId, fault: DiskFault) {
    let disk = world.disk(machine);
    if disk.fault() != fault {
        disk.set_fault(fault);
    }
}

/// Returns the index of the impairment with the highest priority. The earliest wins a tie.
fn highest_priority(entries: &[ImpairmentEntry]) -> Option<usize> {
    let priority = entries.iter().map(|entry| entry.grip.priority()).max()?;
    entries.iter().position(|entry| entry.grip.priority() == priority)
}
