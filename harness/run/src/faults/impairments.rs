//! Overlapping faults on one resource: what applies, and which faults are credited with the effect.
//!
//! Several faults may impair the same link, disk, process or node. The resource recovers only when the last fault
//! releases it. Until then, their impairments add up if they can, and all of the faults are credited. Otherwise the
//! strongest applies, and the earliest wins a tie. Only its fault is credited, so a fault that changes nothing for its
//! whole duration has no effect.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use ferret_events::Nanos;
use ferret_record::FaultTarget;
use ferret_scenario::faults::overlap;
use ferret_sim::{ClockRate, MachineId, World};

use super::{
    actuator::{Actuator, Counters, PublisherControls},
    effect::Effect,
    resources::{FaultResource, Impairment},
};

/// A target's record lists at most this many strengths.
const STRENGTHS_MAX: usize = 8;

/// The current impairments of all resources, and the accumulated effect of each fault.
pub struct Impairments {
    actuator: Actuator,
    nodes: BTreeSet<MachineId>,
    by_resource: BTreeMap<FaultResource, Vec<Entry>>,
    effects: Vec<Effect>,
    /// The log of each fault's effects, by the name of the target.
    targets: BTreeMap<(u32, String), TargetLog>,
}

struct Entry {
    fault: u32,
    impairment: Impairment,
    added_at: Nanos,
    /// Whether it is part of what applies to the resource.
    applies: bool,
    /// When it was last credited, and the resource's counters at that time.
    credited_at: Nanos,
    baseline: Counters,
    /// The stalled disk operations that it has taken over from another fault. They count once time has advanced.
    inherited: u64,
}

#[derive(Default)]
struct TargetLog {
    record: FaultTarget,
    effect: Effect,
    has_applied: bool,
    was_masked: bool,
}

impl Impairments {
    pub fn new(world: World, nodes: BTreeSet<MachineId>, controls: PublisherControls) -> Self {
        let actuator = Actuator::new(world, controls);
        Self { actuator, nodes, by_resource: BTreeMap::new(), effects: Vec::new(), targets: BTreeMap::new() }
    }

    pub fn add_controls(&mut self, controls: PublisherControls) {
        self.actuator.controls.extend(controls);
    }

    pub fn effect(&mut self, fault: u32) -> &mut Effect {
        // A step can be added during the run.
        self.effects.resize(self.effects.len().max(fault as usize + 1), Effect::default());
        &mut self.effects[fault as usize]
    }

    /// Adds to the effect of a fault, and to its effect on the target that `resource` belongs to.
    pub fn count(&mut self, fault: u32, resource: FaultResource, count: impl Fn(&mut Effect)) {
        count(self.effect(fault));
        count(&mut self.log(fault, resource).effect);
    }

    /// Adds `impairment` to `resource` on behalf of `fault`.
    pub fn add(&mut self, fault: u32, resource: FaultResource, impairment: Impairment) {
        self.credit(resource);
        let now = self.actuator.world.now();
        let baseline = self.actuator.counters(resource);
        let entry =
            Entry { fault, impairment, added_at: now, applies: false, credited_at: now, baseline, inherited: 0 };
        self.by_resource.entry(resource).or_default().push(entry);
        self.log(fault, resource);
        self.apply(resource, Counters::default());
    }

    /// Removes the impairment that `fault` has on `resource`. Returns true if the resource has no impairments left.
    pub fn release(&mut self, fault: u32, resource: FaultResource) -> bool {
        self.credit(resource);
        let Some(entries) = self.by_resource.get_mut(&resource) else { return true };
        let Some(position) = entries.iter().position(|entry| entry.fault == fault) else { return false };
        let released = entries.remove(position);

        // The links between a node and all clients are one target, and are released together.
        let now = self.actuator.world.now();
        let record = &mut self.log(fault, resource).record;
        if record.ended_ns.replace(now.0) != Some(now.0) {
            record.active_ns += now.since(released.added_at).0;
        }

        // If the released impairment was stalling disk operations, the next impairment inherits them.
        let inherited = if released.applies { self.actuator.counters(resource) } else { Counters::default() };
        self.apply(resource, inherited);
        !self.by_resource.contains_key(&resource)
    }

    /// Returns whether another fault masked `fault` on some target for its whole duration.
    pub fn was_masked(&self, fault: u32) -> bool {
        self.logs_of(fault).any(|log| log.was_masked && !log.has_applied)
    }

    /// Returns what `fault` has done to each of its targets so far.
    pub fn targets(&self, fault: u32) -> Vec<FaultTarget> {
        let Some(Effect { hit_label, .. }) = self.effects.get(fault as usize) else { return Vec::new() };
        let target = |log: &TargetLog| {
            let fallback = if log.was_masked && !log.has_applied { "another step masked it" } else { "no effect" };
            let effect = Effect { hit_label: *hit_label, ..log.effect.clone() }.describe(fallback);
            FaultTarget { effect: Some(effect), ..log.record.clone() }
        };
        self.logs_of(fault).map(target).collect()
    }

    /// Adds the change in the resource's counters since the last call to the effects of the faults that apply.
    pub fn credit(&mut self, resource: FaultResource) {
        let Some(applied) = self.actuator.applied(resource).cloned() else { return };
        let Some(mut entries) = self.by_resource.remove(&resource) else { return };
        let now = self.actuator.world.now();
        let counters = self.actuator.counters(resource);
        let chance = applied.chance().map(|chance| overlap::either(chance, self.actuator.baseline_chance(resource)));

        for entry in &mut entries {
            let before = mem::replace(&mut entry.baseline, counters);
            let lasted = Duration::from_nanos(now.since(mem::replace(&mut entry.credited_at, now)).0);
            let mut hits = counters.hits - before.hits;
            if let Impairment::Misdirect(remaining) = &mut entry.impairment {
                *remaining = remaining.saturating_sub(hits);
            }

            if !lasted.is_zero() {
                self.log(entry.fault, resource).note(&applied, entry.applies);
                hits += mem::take(&mut entry.inherited);
            }

            // Other causes drop packets on the link too. A fault must account for at least one.
            let own_share = entry.impairment.chance().zip(chance).map_or(1.0, |(own, all)| own / all);
            if entry.applies && (hits == 0 || hits as f64 * own_share >= 0.5) {
                let delay = counters.delay.saturating_sub(before.delay);
                self.count(entry.fault, resource, |effect| add_to(effect, &entry.impairment, hits, delay, lasted));
            }
        }
        self.by_resource.insert(resource, entries);
    }

    /// Returns the impairment that currently applies to `resource`.
    pub fn current(&self, resource: FaultResource) -> Option<&Impairment> {
        self.actuator.applied(resource)
    }

    /// Returns all faults that impair `resource`, including masked faults.
    pub fn faults_on(&self, resource: FaultResource) -> Vec<u32> {
        self.by_resource.get(&resource).into_iter().flatten().map(|entry| entry.fault).collect()
    }

    /// Applies the combination of the resource's impairments, or restores the resource if it has none.
    fn apply(&mut self, resource: FaultResource, inherited: Counters) {
        let entries = self.by_resource.get_mut(&resource).expect("an entry was just added or removed");
        let Some((first, others)) = entries.split_first() else {
            self.by_resource.remove(&resource);
            self.actuator.set(resource, None);
            return;
        };

        let mut combined = first.impairment.clone();
        let mut strongest = Some(0);
        for (position, Entry { impairment, .. }) in (1..).zip(others) {
            if let Some(sum) = combined.plus(impairment) {
                combined = sum;
                strongest = None;
            } else if impairment.is_stronger_than(&combined) {
                combined = impairment.clone();
                strongest = Some(position);
            }
        }

        for (position, entry) in entries.iter_mut().enumerate() {
            let applied_before = mem::replace(&mut entry.applies, strongest.is_none_or(|only| only == position));
            if entry.applies && !applied_before {
                entry.inherited = match entry.impairment {
                    Impairment::StallSync => inherited.syncs_held_now,
                    Impairment::StallAll => inherited.operations_held_now,
                    _ => 0,
                };
            }
        }
        self.actuator.set(resource, Some(combined));
    }

    fn log(&mut self, fault: u32, resource: FaultResource) -> &mut TargetLog {
        let name = self.target_name(resource);
        let began_ns = self.actuator.world.now().0;
        self.targets.entry((fault, name)).or_insert_with_key(|(_, name)| TargetLog {
            record: FaultTarget { name: name.clone(), began_ns, ..FaultTarget::default() },
            ..TargetLog::default()
        })
    }

    fn logs_of(&self, fault: u32) -> impl Iterator<Item = &TargetLog> {
        self.targets.range((fault, String::new())..(fault + 1, String::new())).map(|(_, log)| log)
    }

    fn target_name(&self, resource: FaultResource) -> String {
        let world = &self.actuator.world;
        let end = |machine| if self.nodes.contains(&machine) { world.name(machine) } else { "clients".to_owned() };
        match resource {
            FaultResource::Link { from, to } | FaultResource::LinkQuality { from, to, .. } => {
                format!("{}→{}", end(from), end(to))
            }
            FaultResource::Node(node) => node.to_string(),
            FaultResource::Disk(machine, _)
            | FaultResource::Process(_, machine)
            | FaultResource::Client(machine)
            | FaultResource::Processor(machine)
            | FaultResource::WritePlacement(machine)
            | FaultResource::DiskSpace(machine)
            | FaultResource::Clock(machine)
            | FaultResource::WallOffset(machine)
            | FaultResource::WallProgress(machine)
            | FaultResource::Channel(machine)
            | FaultResource::Flow(machine) => world.name(machine),
        }
    }
}

impl TargetLog {
    /// Records that `applied` has been in effect for some time, with or without this fault's part.
    fn note(&mut self, applied: &Impairment, has_part: bool) {
        self.has_applied |= has_part;
        self.was_masked |= !has_part;

        let strength = applied.describe();
        let strengths = &mut self.record.strengths;
        if strengths.last() != Some(&strength) && strengths.len() < STRENGTHS_MAX {
            strengths.push(strength);
        }
    }
}

/// Adds the `hits` of an impairment that has `lasted` this long. `delay` is the total delay that the hits got.
fn add_to(effect: &mut Effect, impairment: &Impairment, hits: u64, delay: Duration, lasted: Duration) {
    match *impairment {
        Impairment::Cut => effect.packets_dropped += hits,
        Impairment::StallSync | Impairment::StallAll => effect.operations_held += hits,
        Impairment::SlowSync(_) => {
            effect.syncs_slowed += hits;
            effect.slowed_for += delay;
        }
        Impairment::Pause => effect.polls_held += hits,
        Impairment::Down => effect.kept_down = effect.kept_down.max(lasted),
        Impairment::SlowCpu(_) => effect.add_timed_hits(hits, delay),
        Impairment::Rate(ClockRate::Drift(gain)) => {
            effect.add_timed_hits(hits, lasted.mul_f64(f64::from(gain.unsigned_abs()) / 1e6));
        }
        Impairment::Rate(ClockRate::Frozen) | Impairment::WallFreeze => effect.add_timed_hits(hits, lasted),
        Impairment::WallJump(by) => effect.add_timed_hits(hits, Duration::from_nanos(by.unsigned_abs())),
        Impairment::DiskError(_)
        | Impairment::LinkQuality(_)
        | Impairment::FrameLoss(_)
        | Impairment::Misdirect(_)
        | Impairment::Fill(_)
        | Impairment::CloseChannels(..)
        | Impairment::IgnoreFlow => effect.hits += hits,
    }
}
