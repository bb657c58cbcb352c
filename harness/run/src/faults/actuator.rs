//! Sets the impairment of a resource in the simulated world, and reads the counters of its effect.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use ferret_clients::publisher_faults::PublisherFaults;
use ferret_scenario::{DiskError, LinkFault, faults::overlap};
use ferret_sim::{Bandwidth, ClockRate, DiskFault, MachineId, Reorder, World};

use super::resources::{DiskProperty, FaultResource, Impairment, LinkProperty};

/// The handles through which faults control publishers, by machine.
pub type PublisherControls = BTreeMap<MachineId, Rc<PublisherFaults>>;

pub(super) struct Actuator {
    pub(super) world: World,
    pub(super) controls: PublisherControls,
    applied: BTreeMap<FaultResource, Impairment>,
    /// The monotonic time at which each frozen wall clock stopped.
    frozen_at: BTreeMap<MachineId, u64>,
}

/// A snapshot of the simulation's counters for one resource. Counters that do not apply to the resource are 0.
#[derive(Clone, Copy, Default)]
pub(super) struct Counters {
    /// The packets, operations, polls or clock readings that were affected.
    pub(super) hits: u64,
    /// The total delay of those, where it is measured.
    pub(super) delay: Duration,
    pub(super) operations_held_now: u64,
    pub(super) syncs_held_now: u64,
}

impl Actuator {
    pub(super) fn new(world: World, controls: PublisherControls) -> Self {
        Self { world, controls, applied: BTreeMap::new(), frozen_at: BTreeMap::new() }
    }

    pub(super) fn applied(&self, resource: FaultResource) -> Option<&Impairment> {
        self.applied.get(&resource)
    }

    /// Replaces the impairment of `resource`. `None` restores it.
    pub(super) fn set(&mut self, resource: FaultResource, impairment: Option<Impairment>) {
        let before = match impairment.clone() {
            Some(impairment) => self.applied.insert(resource, impairment),
            None => self.applied.remove(&resource),
        };

        // Setting a link again would drop the packets in flight, or empty its queue. A disk counts misdirections down.
        if before == impairment && !matches!(resource, FaultResource::WritePlacement(_)) {
            return;
        }
        match (resource, impairment) {
            (FaultResource::Disk(machine, _), _) => self.set_disk(machine),
            (FaultResource::WallOffset(machine), after) => {
                let by = wall_offset(after.as_ref()).saturating_sub(wall_offset(before.as_ref()));
                self.world.jump_wall_clock(machine, by);
            }
            (_, Some(impairment)) => self.impair(resource, &impairment),
            (_, None) => self.restore(resource),
        }
    }

    fn set_disk(&self, machine: MachineId) {
        let impairments = DiskProperty::ALL.map(|property| self.applied(FaultResource::Disk(machine, property)));
        let faults = impairments.into_iter().flatten().map(|impairment| match impairment {
            Impairment::SlowSync(extra) => DiskFault::Slow(extra.clone()),
            Impairment::StallSync => DiskFault::StallSync,
            Impairment::StallAll => DiskFault::StallAll,
            Impairment::DiskError(DiskError::Sync) => DiskFault::FailSync,
            Impairment::DiskError(DiskError::Read) => DiskFault::ReadError,
            Impairment::DiskError(DiskError::NoSpace) => DiskFault::NoSpace,
            other => unreachable!("{other:?} does not apply to a disk"),
        });
        self.world.disk(machine).set_faults(faults.collect());
    }

    fn impair(&mut self, resource: FaultResource, impairment: &Impairment) {
        let world = &self.world;
        match (resource, impairment) {
            (FaultResource::Link { from, to }, Impairment::Cut) => world.cut(from, to),
            (FaultResource::Process(_, machine), Impairment::Pause) => world.pause(machine),
            // The nemesis ends the process and records the event.
            (FaultResource::Node(_) | FaultResource::Client(_), Impairment::Down) => {}
            (FaultResource::LinkQuality { from, to, .. }, Impairment::LinkQuality(fault)) => {
                self.degrade_link(from, to, fault);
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
            (FaultResource::WallProgress(machine), Impairment::WallFreeze) => {
                self.frozen_at.insert(machine, world.monotonic_time(machine));
                world.freeze_wall_clock(machine, true);
            }
            (FaultResource::Channel(machine), Impairment::CloseChannels(how, every)) => {
                self.controls[&machine].end_channels(Some((*how, *every)));
            }
            (FaultResource::Flow(machine), Impairment::IgnoreFlow) => self.controls[&machine].ignore_flow(true),
            _ => unreachable!("{impairment:?} does not apply to {resource:?}"),
        }
    }

    fn degrade_link(&self, from: MachineId, to: MachineId, fault: &LinkFault) {
        let world = &self.world;
        let defaults = world.config();
        match *fault {
            LinkFault::Latency(extra) => world.set_extra_latency(from, to, extra.min..extra.max),
            LinkFault::Loss(share) => world.set_loss(from, to, overlap::either(defaults.loss, share)),
            LinkFault::Duplicate(share) => world.set_duplicate(from, to, overlap::either(defaults.duplicate, share)),
            LinkFault::Reorder { share, delay } => {
                world.set_reorder(from, to, Some(Reorder { share, delay: delay.min..delay.max }));
            }
            LinkFault::Bandwidth { bytes_per_second, queue_bytes } => {
                world.set_bandwidth(from, to, Some(Bandwidth { bytes_per_second, queue_bytes }));
            }
        }
    }

    fn restore(&mut self, resource: FaultResource) {
        let defaults = self.world.config();
        match resource {
            FaultResource::Link { from, to } => self.world.uncut(from, to),
            FaultResource::Disk(..) | FaultResource::WallOffset(_) => unreachable!("`set` handles {resource:?}"),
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
            FaultResource::WallProgress(machine) => {
                // The clock catches up only on its own freeze, so that other clock faults stay in effect.
                let frozen_at = self.frozen_at.remove(&machine).expect("the wall clock was frozen");
                let behind = self.world.monotonic_time(machine) - frozen_at;
                self.world.freeze_wall_clock(machine, false);
                self.world.jump_wall_clock(machine, behind.cast_signed());
            }
            FaultResource::Channel(machine) => self.controls[&machine].end_channels(None),
            FaultResource::Flow(machine) => self.controls[&machine].ignore_flow(false),
        }
    }

    /// Returns the chance that the network loses or duplicates a packet without any fault.
    pub(super) fn baseline_chance(&self, resource: FaultResource) -> f64 {
        match resource {
            FaultResource::LinkQuality { property: LinkProperty::Loss, .. } => self.world.config().loss,
            FaultResource::LinkQuality { property: LinkProperty::Duplicate, .. } => self.world.config().duplicate,
            _ => 0.0,
        }
    }

    pub(super) fn counters(&self, resource: FaultResource) -> Counters {
        let world = &self.world;
        let hits = match resource {
            FaultResource::Disk(machine, property) => return self.disk_counters(machine, property),
            FaultResource::Processor(machine) => {
                let processor = world.machine_counters(machine).processor;
                return Counters { hits: processor.polls_delayed, delay: processor.delayed_for, ..Counters::default() };
            }
            FaultResource::Link { from, to } => world.packets_dropped(from, to),
            FaultResource::Process(_, machine) => world.machine_counters(machine).polls_held,
            FaultResource::Node(_) | FaultResource::Client(_) => 0,
            FaultResource::LinkQuality { from, to, property } => {
                let link = world.link(from, to);
                match property {
                    LinkProperty::Latency => link.delayed,
                    LinkProperty::Loss => link.lost,
                    LinkProperty::Duplicate => link.duplicated,
                    LinkProperty::Reorder => link.held_back,
                    LinkProperty::Bandwidth => link.queued + link.overflowed,
                    LinkProperty::FrameLoss => world.frames_dropped(from, to),
                }
            }
            FaultResource::WritePlacement(machine) => world.disk(machine).counters().sectors_misdirected,
            FaultResource::DiskSpace(machine) => world.disk(machine).fill_hits(),
            FaultResource::Clock(machine) => {
                let clock = world.machine_counters(machine).clock;
                clock.monotonic_skewed + clock.timers_skewed
            }
            FaultResource::WallOffset(machine) | FaultResource::WallProgress(machine) => {
                world.machine_counters(machine).clock.wall_skewed
            }
            FaultResource::Channel(machine) => self.controls[&machine].channels_ended(),
            FaultResource::Flow(machine) => self.controls[&machine].forced(),
        };
        Counters { hits, ..Counters::default() }
    }

    fn disk_counters(&self, machine: MachineId, property: DiskProperty) -> Counters {
        let disk = self.world.disk(machine).counters();
        let hits = match property {
            DiskProperty::Progress => disk.operations_held,
            DiskProperty::SyncTime => disk.syncs_slowed,
            DiskProperty::Syncs => disk.syncs_failed,
            DiskProperty::Reads => disk.reads_failed,
            DiskProperty::Writes => disk.writes_failed,
        };
        Counters {
            hits,
            delay: disk.slowed_for,
            operations_held_now: disk.operations_held_now,
            syncs_held_now: disk.syncs_held_now,
        }
    }
}

fn wall_offset(impairment: Option<&Impairment>) -> i64 {
    match impairment {
        Some(Impairment::WallJump(by)) => *by,
        _ => 0,
    }
}
