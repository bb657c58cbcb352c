//! Generates a seed's faults (kinds, number, targets and times) and its baseline network and disk behavior.
//!
//! All values are integers (milliseconds, thousandths), so results are identical on every platform.

mod targets;

use std::{ops::Range, time::Duration};

use rand::RngExt;
use rand_pcg::Pcg64;
use toml_edit::{InlineTable, Value};
use warren_platform::NodeId;

use super::{
    Swarm, growth,
    kind::{Kind, free_spares},
    members::Members,
    sampling::Sampling,
};
use crate::Scenario;

/// The RNG stream for the swarm, which makes it independent of other uses of the seed.
const STREAM: u128 = 0x7377_6172_6d69_6e67;
/// The fault-free time before a node loses synced data, in milliseconds. It lets all other replicas receive the
/// committed entries.
const QUIET_BEFORE_MS: u64 = 4_000;
/// The fault-free time after a node returns from data loss, in milliseconds. It lets the node catch up.
const QUIET_AFTER_MS: u64 = 6_000;
/// The time from the first step of a data loss until the node is back, in milliseconds.
const DATA_LOSS_MS: u64 = 9_000;
/// With this many usually effective faults, at least one is assumed to have an effect.
const LIKELY_EFFECTIVE_MIN: usize = 3;
/// The number of attempts to find a valid time for a fault before it is omitted.
const TRIES: u32 = 20;

/// A generated step. Everything is fixed except role targets such as `leader:Q`.
#[derive(Clone)]
pub(super) struct DrawnStep {
    /// The start time. All times are in milliseconds.
    pub(super) at: u64,
    pub(super) lasts: Option<u64>,
    /// The event that triggers the step. If set, `at` is the delay after the event.
    pub(super) when: Option<String>,
    pub(super) kind: &'static str,
    pub(super) action: Value,
}

/// Network and disk behavior when no fault is active. Times are in microseconds, and probabilities in thousandths.
pub(super) struct Baseline {
    pub(super) latency: Range<u64>,
    pub(super) loss: u64,
    pub(super) duplicate: u64,
    pub(super) sync: Range<u64>,
}

pub(super) struct GeneratedTimeline {
    /// The initial cluster size, if the cluster starts small and grows during the run.
    pub(super) initial_nodes: Option<u64>,
    /// The steps, sorted by start time.
    pub(super) steps: Vec<DrawnStep>,
    pub(super) baseline: Option<Baseline>,
    /// How many spares the steps need.
    pub(super) spares: u64,
}

pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> GeneratedTimeline {
    let growth = growth::draw(scenario, swarm, seed);
    let initial = growth.as_ref().map_or(scenario, |growth| &growth.initial);
    let nodes = initial.cluster.nodes;
    let mut members = Members::new(nodes, free_spares(initial, swarm));
    for joins in growth.iter().flat_map(|growth| &growth.joins) {
        members.join(*joins).expect("there are spares enough");
    }
    let rng = Pcg64::new(u128::from(seed), STREAM);
    let mut draw = FaultGenerator {
        scenario: initial,
        original: scenario,
        swarm,
        rng,
        nodes: members.known_at(0),
        members,
        growth_end: 0,
    };
    let baseline = swarm.weather.then(|| draw.baseline());
    let initial_nodes = growth.is_some().then_some(nodes);
    let mut steps = Vec::new();
    if let Some(growth) = &growth {
        draw.growth_end = growth.done;
        steps = draw.timeline();
        steps.extend(growth.steps.iter().cloned());
        steps.sort_by_key(|step| step.at);
    } else {
        steps.extend(draw.timeline());
    }
    GeneratedTimeline { initial_nodes, steps, baseline, spares: draw.members.highest_id() - nodes }
}

/// Returns the reason why no seed can generate a fault, or `None` if faults are possible.
pub(super) fn no_fault_reason(scenario: &Scenario, swarm: &Swarm) -> Option<&'static str> {
    let fitting: Vec<Kind> = swarm.faults.iter().copied().filter(|kind| kind.applies_to(scenario, swarm)).collect();
    let data_loss_allowed = allows_data_loss(scenario, swarm, 0);
    if fitting.iter().any(|kind| data_loss_allowed || !kind.loses_data()) {
        return None;
    }
    Some(match fitting.is_empty() {
        true if swarm.faults.iter().all(|kind| kind.loses_data()) => {
            "data-loss faults require at least three voters in every queue: name another fault, or raise \
             `group-size`"
        }
        true => "none of the selected faults applies to this cluster, its queues and its clients: name another fault",
        false if has_own_steps(scenario, swarm) => {
            "data-loss faults need a fault-free period, which `[timeline]` steps could interrupt: name another \
             fault, or leave the timeline out"
        }
        false => {
            "data-loss faults need a fault-free period, so the run must last 19 s or more: name another fault, or \
             raise `duration`"
        }
    })
}

/// Returns whether the run has time for a data loss and the fault-free periods around it. Always `false` if the file's
/// steps are kept, because they could fall into those periods.
fn allows_data_loss(scenario: &Scenario, swarm: &Swarm, growth_end: u64) -> bool {
    let load = millis(scenario.run.duration);
    growth_end + QUIET_BEFORE_MS + DATA_LOSS_MS + QUIET_AFTER_MS <= load && !has_own_steps(scenario, swarm)
}

/// Returns whether there are publishers and none of them publishes for the whole load.
fn has_intermittent_load(scenario: &Scenario) -> bool {
    let publishers = &scenario.publishers;
    !publishers.is_empty()
        && publishers.iter().all(|it| it.start.is_some() || it.until.is_some() || it.messages.is_some())
}

pub(super) fn has_own_steps(scenario: &Scenario, swarm: &Swarm) -> bool {
    swarm.keeps && !scenario.steps.is_empty()
}

struct FaultGenerator<'a> {
    /// The scenario with the initial cluster size, before any growth.
    scenario: &'a Scenario,
    /// The scenario as written in the file.
    original: &'a Scenario,
    swarm: &'a Swarm,
    rng: Pcg64,
    members: Members,
    /// The possible targets of the current step: the nodes that have joined by its start.
    nodes: Vec<NodeId>,
    /// The time at which cluster growth is complete, in milliseconds. Faults start after it.
    growth_end: u64,
}

/// Generates individual faults at times that the caller chooses. Excludes data loss and membership changes.
pub(super) struct SingleFaults<'a> {
    draw: FaultGenerator<'a>,
    kinds: Vec<Kind>,
}

impl<'a> SingleFaults<'a> {
    pub(super) fn new(scenario: &'a Scenario, swarm: &'a Swarm, seed: u64) -> Self {
        let members = Members::new(scenario.cluster.nodes, Vec::new());
        let rng = Pcg64::new(u128::from(seed), STREAM);
        let draw = FaultGenerator {
            scenario,
            original: scenario,
            swarm,
            rng,
            nodes: members.known_at(0),
            members,
            growth_end: 0,
        };
        let single = |kind: &Kind| kind.applies_to(scenario, swarm) && !kind.loses_data() && !kind.changes_voters();
        Self { draw, kinds: swarm.faults.iter().copied().filter(single).collect() }
    }

    pub(super) fn any(&mut self, at: u64, lasts: u64) -> Vec<DrawnStep> {
        self.draw.rng.one_of(&self.kinds).map(|kind| self.of_kind(kind, at, lasts)).unwrap_or_default()
    }

    pub(super) fn of_kind(&mut self, kind: Kind, at: u64, lasts: u64) -> Vec<DrawnStep> {
        let load = millis(self.draw.scenario.run.duration);
        self.draw.fault_at(kind, at, lasts, load)
    }

    /// Generates a fault that always has an effect, if the swarm allows such a kind. Otherwise generates any fault.
    pub(super) fn effective_fault(&mut self, at: u64) -> Vec<DrawnStep> {
        if self.kinds.iter().any(|kind| kind.is_always_effective()) {
            self.kinds.retain(|kind| kind.is_always_effective());
        }
        self.any(at, 500)
    }
}

impl FaultGenerator<'_> {
    fn baseline(&mut self) -> Baseline {
        let latency = self.rng.random_range(200..5_000);
        let sync = self.rng.random_range(100..5_000);
        Baseline {
            latency: latency..latency + self.rng.log_uniform(100, 30_000),
            loss: if self.rng.coin() { 0 } else { self.rng.random_range(1..=30) },
            duplicate: if self.rng.coin() { 0 } else { self.rng.random_range(1..=30) },
            sync: sync..sync + self.rng.log_uniform(100, 30_000),
        }
    }

    fn timeline(&mut self) -> Vec<DrawnStep> {
        let load = millis(self.scenario.run.duration);
        // Role targets are validated against the queue's initial voters, so test these kinds against the initial
        // cluster.
        let fits = |kind: &&Kind| {
            let roles = matches!(kind, Kind::TransferLeader | Kind::Shrink);
            kind.applies_to(if roles { self.scenario } else { self.original }, self.swarm)
        };
        let mut possible: Vec<Kind> = self.swarm.faults.iter().filter(fits).copied().collect();
        let data_loss_allowed = allows_data_loss(self.scenario, self.swarm, self.growth_end);
        possible.retain(|kind| data_loss_allowed || !kind.loses_data());
        let mut enabled: Vec<Kind> = possible.iter().copied().filter(|_| self.rng.coin()).collect();
        // Drawn even if it is not needed, because stored seeds depend on the number of draws.
        let fallback = self.rng.one_of(&possible);
        if enabled.is_empty() {
            enabled.extend(fallback);
        }
        let mut steps = Vec::new();
        let mut losses: Vec<Kind> = enabled.extract_if(.., |kind| kind.loses_data()).collect();
        // Data loss needs a long period without other faults, so skip it in two thirds of the seeds.
        if !enabled.is_empty() && self.rng.random_range(0..3) > 0 {
            losses.clear();
        }
        // Do not combine data loss with membership changes. A queue with fewer voters may not tolerate losing one.
        enabled.retain(|kind| losses.is_empty() || !kind.changes_voters());
        let quiet_period = self.rng.one_of(&losses).map(|kind| {
            let from = self.rng.random_range(self.growth_end + QUIET_BEFORE_MS..=load - DATA_LOSS_MS - QUIET_AFTER_MS);
            self.nodes = self.members.known_at(from);
            steps.extend(self.data_loss(kind, from));
            from - QUIET_BEFORE_MS..from + DATA_LOSS_MS + QUIET_AFTER_MS
        });
        let percent = self.rng.random_range(25..=100u64);
        let per_minute = self.swarm.intensity;
        let count = per_minute * percent as f64 / 100.0 * load as f64 / 60_000.0;
        let mut kinds: Vec<Kind> =
            (0..(count as u64).clamp(2, 1_000)).map_while(|_| self.rng.one_of(&enabled)).collect();
        // Generate membership changes first, because they determine which nodes other faults can target.
        for kind in kinds.extract_if(.., |kind| kind.changes_cluster()) {
            let change = (0..TRIES).find_map(|_| self.membership_change(kind, load));
            steps.extend(change.into_iter().flatten());
        }
        // At least one fault must have an effect. A single fault may hit an idle link, but several rarely all do.
        let likely_effective = kinds.iter().filter(|kind| !kind.is_often_ineffective()).count();
        let sure = kinds.iter().any(|kind| kind.is_always_effective()) || likely_effective >= LIKELY_EFFECTIVE_MIN;
        let always_effective: Vec<Kind> = possible.iter().copied().filter(|kind| kind.is_always_effective()).collect();
        if quiet_period.is_none() && !sure {
            kinds.extend(self.rng.one_of(&always_effective));
        }
        // If publishers are idle for part of the run, even several faults may all have no effect.
        let may_all_miss = quiet_period.is_none()
            && has_intermittent_load(self.original)
            && !kinds.iter().any(|kind| kind.is_always_effective());
        for kind in kinds {
            let overlaps_quiet_period = |fault: &[DrawnStep]| {
                let ends = fault.iter().map(DrawnStep::end_time).max().unwrap_or(0);
                let begins = fault.iter().map(|step| step.at).min().unwrap_or(0);
                quiet_period.as_ref().is_some_and(|quiet_period| begins < quiet_period.end && ends > quiet_period.start)
            };
            let fault = (0..TRIES).map(|_| self.fault(kind, load)).find(|fault| !overlaps_quiet_period(fault));
            steps.extend(fault.into_iter().flatten());
        }
        if may_all_miss && let Some(kind) = self.rng.one_of(&always_effective) {
            steps.extend(self.fault(kind, load));
        }
        steps.sort_by_key(|step| step.at);
        steps
    }

    /// Generates steps that destroy synced data on one node and then repair the node. Corruption is detected at the
    /// next start. The node may then refuse to run, so its disk is wiped, as an operator would do.
    fn data_loss(&mut self, kind: Kind, from: u64) -> Vec<DrawnStep> {
        let node = self.random_node();
        let of = |node: &str| table([("node", node.into())]);
        let wipe = |at, lasts| step(Kind::Wipe, at, Some(lasts), of(&node));
        if kind == Kind::Wipe {
            return vec![wipe(from, self.rng.random_range(3_000..=DATA_LOSS_MS))];
        }
        let begins = match kind {
            Kind::BitRot => {
                let bits = i64::from(self.rng.random_range(1..=16u8));
                step(kind, from, None, table([("node", node.as_str().into()), ("bits", bits.into())]))
            }
            Kind::LoseFile => step(kind, from, None, of(&node)),
            Kind::BackUp | Kind::Restore => step(Kind::BackUp, from, None, of(&node)),
            _ => step(kind, from, Some(2_000), of(&node)),
        };
        let found = from + self.rng.random_range(2_000..4_000);
        let crash = match kind {
            Kind::BackUp | Kind::Restore => Kind::Restore,
            _ if self.rng.coin() => Kind::Kill,
            _ => Kind::PowerLoss,
        };
        // Keep the node down until the other nodes have a leader, regardless of which data it lost.
        vec![begins, step(crash, found, Some(3_000), of(&node)), wipe(found + 3_500, 1_000)]
    }

    /// Generates one fault at a random time, with any steps that are needed to recover from it.
    fn fault(&mut self, kind: Kind, load: u64) -> Vec<DrawnStep> {
        let at = self.rng.random_range(self.growth_end..load * 19 / 20);
        self.nodes = self.members.known_at(at);
        let lasts = self.rng.log_uniform(millis(self.swarm.lasts.min), millis(self.swarm.lasts.max));
        self.fault_at(kind, at, lasts, load)
    }

    fn fault_at(&mut self, kind: Kind, at: u64, lasts: u64, load: u64) -> Vec<DrawnStep> {
        let until = |action: InlineTable| vec![step(kind, at, Some(lasts), action)];
        match kind {
            Kind::Partition => until(self.partition()),
            Kind::OneWay => until(self.link_endpoints([])),
            Kind::Flap => {
                let period = time(self.rng.log_uniform(100, 4_000));
                until(table([("isolate", self.some_nodes()), ("period", period.into())]))
            }
            Kind::BlackHole => until(table([("node", self.some_nodes())])),
            Kind::Latency => {
                let add = self.rng.log_uniform(10, 500);
                let add = format!("{}ms..{}ms", add / 2, add);
                until(self.link_endpoints([("add", add.into())]))
            }
            Kind::Loss | Kind::Duplicate => {
                let share = self.share(20, 500);
                until(self.link_endpoints([("share", share)]))
            }
            Kind::Reorder => {
                let share = self.share(20, 500);
                let delay = self.rng.log_uniform(4, 200);
                let delay = format!("{}ms..{}ms", delay / 2, delay);
                until(self.link_endpoints([("share", share), ("delay", delay.into())]))
            }
            Kind::Bandwidth => {
                let rate = format!("{}KiB", self.rng.log_uniform(5, 500));
                until(self.link_endpoints([("rate", rate.into())]))
            }
            Kind::Reset => {
                let client = self.client().filter(|_| self.rng.coin());
                let owner = client.map(|client| ("client", client));
                vec![step(kind, at, None, table([owner.unwrap_or_else(|| ("node", self.any_nodes()))]))]
            }
            Kind::Kill | Kind::PowerLoss | Kind::Pause | Kind::AimedPowerLoss | Kind::Drain => {
                until(table([("node", self.any_nodes())]))
            }
            Kind::RollingRestart => {
                let down = self.rng.log_uniform(100, 2_000);
                let pause = self.rng.log_uniform(100, 3_000);
                let target = [("node", "all".into()), ("down", time(down).into()), ("pause", time(pause).into())];
                // Derived from `down` instead of the RNG, so that existing seeds keep the rest of their timeline.
                let how = down.is_multiple_of(2).then_some(("how", "stop".into()));
                let mut rolling = step(kind, at, None, table(target.into_iter().chain(how)));
                rolling.lasts = Some((down + pause) * self.nodes.len() as u64);
                vec![rolling]
            }
            Kind::SlowCpu => {
                let poll = format!("{}us", self.rng.log_uniform(50, 10_000));
                until(table([("node", self.any_nodes()), ("poll", poll.into())]))
            }
            Kind::DiskSlow => {
                let sync = self.rng.log_uniform(10, 1_000);
                let sync = format!("{}ms..{}ms", sync / 2, sync);
                until(table([("node", self.any_nodes()), ("sync", sync.into())]))
            }
            Kind::DiskStall => {
                let what = if self.rng.coin() { "sync" } else { "all" };
                until(table([("node", self.any_nodes()), ("what", what.into())]))
            }
            Kind::DiskError => self.disk_error(at, lasts, load),
            Kind::ClockJump => {
                let way = if self.rng.coin() { "forward" } else { "back" };
                let by = self.rng.log_uniform(1, 3_600_000);
                until(table([("node", self.any_nodes()), (way, time(by).into())]))
            }
            Kind::ClockDrift => {
                let thousandths = match self.rng.random_range(200..=3_000) {
                    // A rate of exactly 1 means no drift, which validation rejects.
                    1_000 => 1_001,
                    other => other,
                };
                let rate = f64::from(thousandths) / 1_000.0;
                until(table([("node", self.any_nodes()), ("rate", rate.into())]))
            }
            Kind::ClockFreeze => {
                let what = if self.rng.coin() { "both" } else { "wall" };
                until(table([("node", self.any_nodes()), ("what", what.into())]))
            }
            Kind::SlowConsumer => {
                let poll = time(self.rng.log_uniform(1, 200));
                until(self.client_action([("poll", poll.into())]))
            }
            Kind::ClientCrash => until(self.client_action([])),
            Kind::Churn => {
                let every = time(self.rng.log_uniform(100, 3_000));
                until(self.client_action([("every", every.into())]))
            }
            Kind::ChannelClose => {
                let every = time(self.rng.log_uniform(100, 3_000));
                // `half` is less frequent because it closes the connection, which `churn` already covers.
                let how = ["clean", "clean", "error", "error", "half"][self.rng.random_range(0..5)];
                until(self.publisher_action([("every", every.into()), ("how", how.into())]))
            }
            Kind::IgnoreFlow => until(self.publisher_action([])),
            Kind::TransferLeader | Kind::Grow | Kind::Shrink => vec![step(kind, at, None, self.admin_action(kind))],
            Kind::Wipe | Kind::BitRot | Kind::Misdirect | Kind::LoseFile | Kind::BackUp | Kind::Restore => {
                unreachable!("data-loss faults are generated separately")
            }
            Kind::AddMember | Kind::RemoveMember => unreachable!("membership changes are generated earlier"),
        }
    }

    /// Generates steps that add, remove or replace a node. Returns `None` if that is impossible at the randomly chosen
    /// time.
    fn membership_change(&mut self, kind: Kind, load: u64) -> Option<Vec<DrawnStep>> {
        let latest = load * 19 / 20;
        let at = self.rng.random_range(self.growth_end..latest);
        let add = |at, node: NodeId| step(Kind::AddMember, at, None, table([("node", node.to_string().into())]));
        if kind == Kind::AddMember {
            return Some(vec![add(at, self.members.join(at)?)]);
        }
        if self.members.can_leave(at) {
            return Some(vec![self.removal(at)]);
        }
        // The cluster is too small to shrink, so add a replacement node first.
        let leaves = (at + self.rng.log_uniform(500, 8_000)).min(latest);
        let may_join = self.swarm.faults.contains(&Kind::AddMember);
        if !may_join || !self.members.can_be_replaced(at, leaves) {
            return None;
        }
        let replaces = add(at, self.members.join(at)?);
        Some(vec![replaces, self.removal(leaves)])
    }

    fn removal(&mut self, at: u64) -> DrawnStep {
        let named = self.members.remaining_at(at);
        let role = self.queue_with_followers();
        let target = self.rng.one_of(&named);
        let (target, node) = match (self.rng.random_range(0..4), role, target) {
            (0, Some(queue), _) => (None, format!("leader:{queue}")),
            (1, Some(queue), _) => (None, format!("one-follower:{queue}")),
            (_, _, node) => (node, node.expect("at least one node remains").to_string()),
        };
        self.members.leave(at, target);
        step(Kind::RemoveMember, at, None, table([("node", node.into())]))
    }

    /// Generates a disk error and a restart after it ends, because a node exits on a fatal disk error.
    fn disk_error(&mut self, at: u64, lasts: u64, load: u64) -> Vec<DrawnStep> {
        let node = self.random_node();
        let of = |more: Option<(&'static str, Value)>| table([("node", node.as_str().into())].into_iter().chain(more));
        let what = ["sync", "read", "no-space"][self.rng.random_range(0..3)];
        let mut steps = vec![step(Kind::DiskError, at, Some(lasts), of(Some(("what", what.into()))))];
        if what == "read" {
            // The log is read only at startup, so restart the node during the fault.
            steps.push(step(Kind::Kill, at + 1, Some((lasts / 2).max(1)), of(None)));
        }
        let mut restart = step(Kind::Kill, at + lasts + self.rng.log_uniform(10, 2_000), None, of(None));
        restart.kind = "restart";
        // A restart after the load is unnecessary, because all nodes are started when the load ends.
        steps.extend((restart.at < load).then_some(restart));
        steps
    }
}

impl DrawnStep {
    pub(super) fn end_time(&self) -> u64 {
        self.at + self.lasts.unwrap_or(0)
    }
}

pub(super) fn step(kind: Kind, at: u64, lasts: Option<u64>, action: InlineTable) -> DrawnStep {
    DrawnStep { at, lasts, when: None, kind: kind.name(), action: action.into() }
}

pub(super) fn table(keys: impl IntoIterator<Item = (&'static str, Value)>) -> InlineTable {
    keys.into_iter().collect()
}

pub(super) fn time(millis: u64) -> String {
    format!("{millis}ms")
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
