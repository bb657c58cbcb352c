//! Draws the faults for built-in clients on RabbitMQ in virtual time.
//!
//! Such a run takes seconds of CPU time, so a seed has few steps and the load is not raised. The baseline network and
//! disks stay as the file has them, because a change of them needs another boot of the cluster.
//!
//! Erlang disconnects a silent node only after `net_ticktime`, and RabbitMQ takes different paths before and after
//! that. So half of the faults that silence a node last longer than this time, if the load is long enough.
//!
//! This draw replaces the chain of faults if `[swarm]` has `version = 1`, if it adds to the scenario's own steps, or if
//! the seed is stored without `aimed = true`.

use std::ops::RangeInclusive;

use rand::RngExt;
use rand_pcg::Pcg64;

use super::{
    Swarm,
    draw::{DrawnStep, GeneratedTimeline, SingleFaults, millis, step, table},
    kind::Kind,
    sampling::Sampling,
};
use crate::{Problems, QueueKind, Scenario, file::File};

const STREAM: u128 = 0x7261_6262_6974_6d71;
/// A run has at most `intensity` divided by this many faults, which is four by default.
const INTENSITY_PER_FAULT: f64 = 6.0;
/// Erlang's default of `net_ticktime`.
const NET_TICKTIME_MS: u64 = 60_000;
/// Even idle nodes exchange a heartbeat within this time, so a network fault of this length has an effect.
const EFFECTIVE_MS_MIN: u64 = 2_000;

/// The kinds that a swarm draws only with `combinations`.
const OPERATIONS: [Kind; 7] =
    [Kind::Drain, Kind::Wipe, Kind::TransferLeader, Kind::Grow, Kind::Shrink, Kind::AddMember, Kind::RemoveMember];

/// Returns how likely the kind is, relative to the others. It is 0 for operations, and for kinds that RabbitMQ lacks.
fn weight(kind: Kind) -> usize {
    use Kind::*;
    match kind {
        Partition => 8,
        Kill | PowerLoss => 3,
        OneWay | Pause | DiskStall | Reset => 2,
        Flap | BlackHole | Latency | Loss | Duplicate | Reorder | Bandwidth | RollingRestart | SlowCpu | DiskSlow
        | DiskError | ClockDrift | ClockFreeze | SlowConsumer | ClientCrash | Churn | ChannelClose | IgnoreFlow => 1,
        Wipe | BitRot | Misdirect | ClockJump | TransferLeader | Grow | Shrink | AddMember | RemoveMember
        | LoseFile | BackUp | Restore | AimedPowerLoss | Drain => 0,
    }
}

/// Returns whether other nodes receive nothing from the fault's target while it lasts.
fn silences_node(kind: Kind) -> bool {
    matches!(kind, Kind::Partition | Kind::OneWay | Kind::BlackHole | Kind::Pause)
}

/// Lists the kinds that a seed can draw, a likelier one several times.
fn possible_kinds(scenario: &Scenario, swarm: &Swarm) -> Vec<Kind> {
    let kinds = swarm.faults.iter().copied().filter(|kind| kind.applies_to(scenario, swarm));
    kinds.flat_map(|kind| std::iter::repeat_n(kind, weight(kind))).collect()
}

pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> GeneratedTimeline {
    let steps = Draw::new(&with_roles(scenario), swarm, seed).timeline();
    GeneratedTimeline { initial_nodes: None, steps, baseline: None, spares: 0 }
}

/// Returns the steps of one fault that begins at `at`. Each kind that the swarm allows is equally likely.
pub(super) fn any_fault(scenario: &Scenario, swarm: &Swarm, seed: u64, at: u64) -> Vec<DrawnStep> {
    let scenario = with_roles(scenario);
    let mut kinds = possible_kinds(&scenario, swarm);
    kinds.dedup();

    let mut draw = Draw::new(&scenario, swarm, seed);
    let Some(kind) = draw.rng.one_of(&kinds) else { return Vec::new() };
    let lasts = draw.length(kind).max(EFFECTIVE_MS_MIN.min(millis(swarm.lasts.max)));
    draw.fault_at(kind, at, lasts)
}

/// Returns the lengths of a silence after which the nodes have disconnected, if the load is long enough for one.
pub(super) fn disconnecting_silences(scenario: &Scenario) -> Option<RangeInclusive<u64>> {
    let ticktime = net_ticktime_ms(&scenario.rabbitmq_conf);
    let shortest = ticktime * 3 / 2;
    let longest = (ticktime * 5 / 2).min(millis(scenario.run.duration) * 9 / 10);
    (shortest <= longest).then_some(shortest..=longest)
}

/// Only a quorum queue has followers that a step can target.
fn with_roles(scenario: &Scenario) -> Scenario {
    let mut scenario = scenario.clone();
    scenario.queues.iter_mut().filter(|queue| queue.kind != QueueKind::Quorum).for_each(|it| it.group_size = 1);
    scenario
}

/// All times are in milliseconds.
struct Draw<'a> {
    scenario: &'a Scenario,
    swarm: &'a Swarm,
    rng: Pcg64,
    faults: SingleFaults<'a>,
    load: u64,
}

impl<'a> Draw<'a> {
    fn new(scenario: &'a Scenario, swarm: &'a Swarm, seed: u64) -> Self {
        let rng = Pcg64::new(seed.into(), STREAM);
        Self {
            scenario,
            swarm,
            rng,
            faults: SingleFaults::new(scenario, swarm, seed),
            load: millis(scenario.run.duration),
        }
    }

    fn timeline(&mut self) -> Vec<DrawnStep> {
        let kinds = possible_kinds(self.scenario, self.swarm);
        // A run in which no fault has an effect fails, so the first fault is one that always has an effect.
        let is_effective = |kind: &Kind| kind.is_always_effective() || silences_node(*kind);
        let effective: Vec<Kind> = kinds.iter().copied().filter(is_effective).collect();
        let Some(first) = self.rng.one_of(&effective).or_else(|| self.rng.one_of(&kinds)) else { return Vec::new() };
        let shortest = EFFECTIVE_MS_MIN.min(millis(self.swarm.lasts.max));
        let lasts = self.length(first).max(shortest);
        let mut steps = self.fault(first, lasts);

        let intensity = self.swarm.intensity;
        let most = ((intensity * self.load as f64 / 60_000.0).min(intensity / INTENSITY_PER_FAULT) as u64).max(1);
        // The smaller of two draws favors short timelines.
        let count = self.rng.random_range(1..=most).min(self.rng.random_range(1..=most));
        for _ in 1..count {
            let kind = self.rng.one_of(&kinds).unwrap_or(first);
            let lasts = self.length(kind);
            let mut fault = self.fault(kind, lasts);
            if let [only] = &mut fault[..]
                && self.rng.one_in(4)
                && let Some(queue) = self.replicated_queue()
            {
                only.when = Some(format!("leader-changed:{queue}"));
                only.at = self.rng.log_uniform(1, (self.load / 10).min(1_000));
            }
            steps.extend(fault);
        }
        steps.sort_by_key(|step| (step.when.is_some(), step.at));
        steps
    }

    fn length(&mut self, kind: Kind) -> u64 {
        let lasts = self.swarm.lasts;
        let is_chosen_by_file = lasts != Swarm::default().lasts;
        if silences_node(kind) && !is_chosen_by_file && self.rng.coin() {
            return self.rng.random_range(self.long_silences());
        }
        self.rng.log_uniform(millis(lasts.min), millis(lasts.max))
    }

    /// Returns the lengths after which the nodes have disconnected, or else a large part of the load.
    fn long_silences(&self) -> RangeInclusive<u64> {
        disconnecting_silences(self.scenario).unwrap_or(self.load / 3..=self.load * 3 / 4)
    }

    /// Returns the steps of a fault that ends within the load, unless it is too long for that.
    fn fault(&mut self, kind: Kind, lasts: u64) -> Vec<DrawnStep> {
        let latest = self.load.saturating_sub(lasts).clamp(self.load / 10, self.load * 3 / 4);
        let at = self.rng.random_range(self.load / 20..=latest);
        self.fault_at(kind, at, lasts)
    }

    fn fault_at(&mut self, kind: Kind, at: u64, lasts: u64) -> Vec<DrawnStep> {
        match kind {
            Kind::Partition if !self.rng.one_in(3) => {
                vec![step(kind, at, Some(lasts), table([("isolate", self.one_node().into())]))]
            }
            // Replication hides the loss of unsynced data on a single node.
            Kind::PowerLoss if self.rng.one_in(3) => vec![step(kind, at, Some(lasts), table([("node", "all".into())]))],
            _ => loop {
                let steps = self.faults.of_kind(kind, at, lasts);
                if steps.iter().all(has_supported_variant) {
                    return steps;
                }
            },
        }
    }

    fn one_node(&mut self) -> String {
        match self.replicated_queue() {
            Some(queue) => format!("{}:{queue}", self.rng.pick(["leader", "one-follower"])),
            None => format!("n{}", self.rng.random_range(1..=self.scenario.cluster.nodes)),
        }
    }

    fn replicated_queue(&mut self) -> Option<String> {
        let replicated = self.scenario.queues.iter().filter(|queue| queue.group_size > 1);
        let names: Vec<&str> = replicated.map(|queue| queue.name.as_str()).collect();
        self.rng.one_of(&names).map(str::to_owned)
    }
}

/// Disk faults act only on the fsyncs of RabbitMQ, and its two clocks stop only together.
fn has_supported_variant(step: &DrawnStep) -> bool {
    let what = step.action.as_inline_table().and_then(|table| table.get("what")?.as_str());
    matches!(what, None | Some("sync" | "both"))
}

fn net_ticktime_ms(rabbitmq_conf: &str) -> u64 {
    let seconds = |line: &str| {
        let (key, value) = line.split('#').next()?.split_once('=')?;
        value.trim().parse::<u32>().ok().filter(|seconds| key.trim() == "net_ticktime" && *seconds > 0)
    };
    rabbitmq_conf.lines().rev().find_map(seconds).map_or(NET_TICKTIME_MS, |seconds| u64::from(seconds) * 1_000)
}

/// Reports the settings of `[swarm]` that a swarm for RabbitMQ cannot follow.
pub(crate) fn check_swarm_for_rabbitmq(file: &File, problems: &mut Problems) {
    let Some(swarm) = file.swarm.value() else { return };
    let mut refuse = |span, name: &str| {
        let message = format!("a swarm does not generate `{name}` for RabbitMQ");
        problems.add(span, message, "only for Warren", Some("leave it out, or use the broker `warren`".to_owned()));
    };
    for (key, field) in [("growth", &swarm.growth), ("weather", &swarm.weather)] {
        if let Some(at) = field.0.as_ref().filter(|at| at.value) {
            refuse(&at.span, key);
        }
    }
    if let Some(at) = &swarm.focus.0 {
        refuse(&at.span, "focus");
    }

    let is_drawn = |kind: Kind| weight(kind) > 0 || swarm.combinations.or(false) && OPERATIONS.contains(&kind);
    for name in swarm.faults.value().into_iter().flatten() {
        if Kind::from_name(&name.value.text).is_some_and(|kind| !is_drawn(kind)) {
            refuse(&name.span, &name.value.text);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::{Action, Partition, Scenario, SimulatedBroker, Target};

    fn shipped(name: &str) -> String {
        std::fs::read_to_string(format!("{}/../../scenarios/live/{name}.toml", env!("CARGO_MANIFEST_DIR"))).unwrap()
    }

    /// Returns the scenarios that the first seeds draw.
    fn drawn(text: &str, seeds: u64) -> Vec<Scenario> {
        let scenario = Scenario::parse("s.toml", text).unwrap();
        let mut scenario = scenario.with_broker(SimulatedBroker::RabbitMq { version: None }).unwrap();
        scenario.enable_swarm();
        (1..=seeds).map(|seed| scenario.clone().drawn_by_swarm(seed)).collect()
    }

    fn isolates_for_long(scenario: &Scenario, is_wanted: impl Fn(&Target) -> bool) -> bool {
        scenario.steps.iter().any(|step| {
            let is_long = step.lasts.is_some_and(|lasts| lasts.min >= Duration::from_secs(7));
            is_long && matches!(&step.action, Action::Partition(Partition::Isolate(nodes)) if is_wanted(&nodes[0]))
        })
    }

    #[test]
    fn early_seeds_isolate_a_node_for_longer_than_the_tick_time() {
        let quorum = drawn(&shipped("isolated-follower"), 20);
        assert!(quorum.iter().any(|it| isolates_for_long(it, |target| matches!(target, Target::OneFollower(_)))));
        let mirrored = drawn(&shipped("mirrored-autoheal"), 20);
        assert!(mirrored.iter().any(|it| isolates_for_long(it, |target| matches!(target, Target::Node(_)))));
    }

    #[test]
    fn a_seed_keeps_the_cluster_and_the_load() {
        let text = &shipped("mirrored-autoheal");
        let original = Scenario::parse("s.toml", text).unwrap();
        for scenario in drawn(text, 50) {
            assert_eq!(scenario.cluster, original.cluster);
            assert_eq!((scenario.run.net, scenario.run.disk), (original.run.net, original.run.disk));
            assert_eq!(scenario.queues, original.queues);
            let faults = scenario.steps.iter().filter(|step| step.action.kind() != "restart");
            assert!((1..=4).contains(&faults.count()), "{}", scenario.text);
        }
    }
}
