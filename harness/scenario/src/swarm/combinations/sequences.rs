//! Turns each episode into steps. Faults are timed relative to each other, so a later fault hits the state that an
//! earlier fault created.
//!
//! Steps of a kind that the swarm excludes are omitted. All times are in milliseconds.

mod focused;

use rand::RngExt;
use rand_pcg::Pcg64;
use toml_edit::{Array, Value};
use warren_platform::NodeId;

use super::plan::{Episode, EpisodeKind, Plan};
use crate::{
    Scenario,
    swarm::{
        Kind, Swarm,
        draw::{DrawnStep, SingleFaults, step, table},
        kind::MEMBERS_MIN,
        sampling::Sampling,
    },
};

const STREAM: u128 = 0x7365_7175_656e_6365;

/// An outage of this many milliseconds exceeds the failure detection timeout of the other nodes.
const LONG_OUTAGE_MS: u64 = 5_000;
/// The minimum time between the start of the last step and the end of the load, in milliseconds.
const MARGIN_MS: u64 = 100;

/// Returns the steps sorted by time, and the number of spare nodes that they need.
pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, plan: &Plan, seed: u64) -> (Vec<DrawnStep>, u64) {
    let rng = Pcg64::new(u128::from(seed), STREAM);
    let single = SingleFaults::new(scenario, swarm, seed);
    let mut sequences = Sequences { scenario, swarm, plan, rng, single, steps: Vec::new() };
    plan.episodes.iter().for_each(|episode| sequences.episode(*episode));
    let crashes = if plan.focus().is_some() { 0 } else { sequences.rng.pick([0, 0, 1, 3]) };
    for _ in 0..crashes {
        sequences.crash_on_event();
    }
    let Sequences { mut steps, mut single, .. } = sequences;
    steps.retain(|step| step.at + MARGIN_MS < plan.load);
    // Ensure that at least one fault is certain to have an effect. A further crash would spoil a focused episode.
    let is_effective = |step: &DrawnStep| {
        let is_always_effective = Kind::from_name(step.kind).is_some_and(Kind::is_always_effective);
        plan.focus().is_some() || step.when.is_none() && is_always_effective
    };
    if !steps.iter().any(is_effective) {
        steps.extend(single.effective_fault(plan.episodes[0].at));
    }
    steps.sort_by_key(|step| (step.when.is_some(), step.at));
    let joins = steps.iter().any(|step| step.kind == Kind::AddMember.name());
    (steps, joins.into())
}

struct Sequences<'a> {
    scenario: &'a Scenario,
    swarm: &'a Swarm,
    plan: &'a Plan,
    rng: Pcg64,
    single: SingleFaults<'a>,
    steps: Vec<DrawnStep>,
}

impl Sequences<'_> {
    fn episode(&mut self, Episode { kind, at, duration }: Episode) {
        let node = if self.rng.one_in(3) { self.plan.random_node(&mut self.rng) } else { self.plan.victim };
        match kind {
            EpisodeKind::Outage => self.outage(node, at, duration),
            EpisodeKind::Absence => self.absence(at, duration),
            EpisodeKind::CrashLoop => self.crash_loop(node, at, duration),
            EpisodeKind::Reconfiguration => self.reconfiguration(node, at, duration),
            EpisodeKind::MembershipChange => self.membership_change(node, at, duration),
            EpisodeKind::DataLoss => self.data_loss(node, at, duration),
            EpisodeKind::Mixed => {
                for _ in 0..self.rng.random_range(2..=4) {
                    self.any_fault(at, duration);
                }
            }
            EpisodeKind::FaultFree => {}
            EpisodeKind::Focus(focus) => self.focused(focus, at, duration),
        }
    }

    fn outage(&mut self, node: NodeId, at: u64, duration: u64) {
        if self.rng.coin() {
            self.move_leaders_to(node, at);
        }
        self.impair(node, at, duration);
        if self.rng.coin() {
            let soon = at + self.rng.log_uniform(5, duration);
            self.operate(soon, Some(node));
        }
        if self.rng.one_in(3) {
            self.any_fault(at, duration);
        }
        let end = at + duration;
        let target = self.node_or_all(node);
        match self.rng.random_range(0..6) {
            // Crash the node just before the outage ends, while it has pending work, or just after it has caught up.
            0 => {
                let before = self.rng.log_uniform(10, duration.min(500));
                self.crash(target, end - before);
            }
            1 | 2 => {
                let after = self.rng.log_uniform(10, 1_200);
                self.crash(target, end + after);
            }
            // Impair a second node, so that the quorum needs the first node while it still lags.
            3 => {
                let other = self.plan.random_node(&mut self.rng);
                let overlap = self.rng.log_uniform(1, 200);
                let duration = self.rng.log_uniform(500, 1_500);
                self.impair(other, end - overlap, duration);
            }
            _ => {}
        }
    }

    fn absence(&mut self, at: u64, duration: u64) {
        let node = self.plan.victim;
        if self.rng.one_in(3) {
            self.move_leaders_to(node, at);
        }
        match self.rng.pick([Kind::PowerLoss, Kind::PowerLoss, Kind::Kill, Kind::BlackHole, Kind::DiskStall]) {
            Kind::DiskStall => self.add(Kind::DiskStall, at, Some(duration), [node_key(node), ("what", "all".into())]),
            kind => self.add(kind, at, Some(duration), [node_key(node)]),
        }
        for _ in 0..self.rng.pick([0, 0, 4]) {
            let soon = at + self.rng.log_uniform(200, 3_000);
            self.operate(soon, None);
        }
    }

    fn crash_loop(&mut self, node: NodeId, at: u64, duration: u64) {
        let target = self.node_or_all(node);
        if self.rng.coin() {
            let sync = self.rng.duration_range(60, 250);
            self.add(Kind::DiskSlow, at, Some(duration), [("node", target.clone()), ("sync", sync.into())]);
        }
        let mut next = at;
        while next < at + duration {
            let down = self.rng.log_uniform(30, 200);
            self.crash_for(target.clone(), next, down);
            next += down + self.rng.log_uniform(150, 1_100);
        }
    }

    /// Adds leader and voter changes in quick succession, so that each overlaps the previous change.
    fn reconfiguration(&mut self, node: NodeId, at: u64, duration: u64) {
        let queue = self.queue();
        if self.rng.coin() {
            let followers = self.others(node);
            let sync = self.rng.duration_range(100, 400);
            self.add(Kind::DiskSlow, at, Some(duration), [("node", followers), ("sync", sync.into())]);
        } else if self.rng.coin() {
            self.impair(node, at, duration);
        }
        let mut next = at;
        for _ in 0..self.rng.random_range(2..=6) {
            next += self.rng.log_uniform(5, 600);
            self.operate_on(&queue, next, None);
        }
    }

    fn membership_change(&mut self, node: NodeId, at: u64, duration: u64) {
        if !self.swarm.faults.contains(&Kind::AddMember) {
            return;
        }
        let new = NodeId(self.plan.nodes + 1);
        self.add(Kind::AddMember, at, None, [node_key(new)]);
        if self.rng.coin() {
            let target = self.rng.pick([new, node]);
            let soon = at + self.rng.log_uniform(20, 1_500);
            self.crash(target.to_string().into(), soon);
        }
        if self.plan.nodes >= MEMBERS_MIN && self.rng.coin() {
            let leaves = at + duration / 2;
            // Sometimes cut the node off first. A node that learns of its removal disconnects its clients and releases
            // their messages.
            if self.rng.coin() {
                self.add(Kind::BlackHole, leaves - MARGIN_MS, Some(duration), [node_key(node)]);
            }
            self.add(Kind::RemoveMember, leaves, None, [node_key(node)]);
        }
    }

    /// Makes a minority of nodes lag, then destroys synced data on `node` and partitions it together with them. They
    /// form a majority that lacks the latest confirmed messages.
    fn data_loss(&mut self, node: NodeId, at: u64, duration: u64) {
        let mut current: Vec<NodeId> = (1..=self.plan.nodes).map(NodeId).filter(|other| *other != node).collect();
        let behind: Vec<NodeId> =
            (0..(self.plan.nodes - 1) / 2).map(|_| current.remove(self.rng.random_range(0..current.len()))).collect();
        let lags = self.rng.log_uniform(1_500, 2_500);
        let lost = at + lags - MARGIN_MS;
        let down = self.rng.log_uniform(100, 900);
        if self.rng.coin() {
            self.move_leaders_to(behind[0], at);
        }
        self.add(Kind::Partition, at, Some(lags), [("isolate", list(&behind))]);
        if self.rng.coin() {
            let longer = self.rng.log_uniform(300, 1_200);
            self.add(Kind::Pause, at + 10, Some(lags + longer), [("node", list(&behind))]);
        }
        self.add(Kind::Partition, lost + MARGIN_MS / 2, Some(duration - lags), [("isolate", list(&current))]);
        if self.rng.one_in(3) {
            let bits = self.rng.log_uniform(3, 200).cast_signed();
            self.add(Kind::BitRot, lost - MARGIN_MS, None, [node_key(node), ("bits", bits.into())]);
            self.crash_for(node.to_string().into(), lost, down);
            // The node may refuse to start with corrupt data. Wipe its disk, as an operator would.
            self.add(
                Kind::Wipe,
                (at + duration + 500).min(self.plan.load - 5 * MARGIN_MS),
                Some(300),
                [node_key(node)],
            );
            return;
        }
        self.add(Kind::Wipe, lost, Some(down), [node_key(node)]);
        if self.rng.coin() {
            let soon = lost + down + self.rng.log_uniform(50, 600);
            self.crash_for(node.to_string().into(), soon, 100);
        }
    }

    /// Adds a crash that is triggered by a rare event: a snapshot install, a compaction or a leader change.
    fn crash_on_event(&mut self) {
        let queue = self.queue();
        let victim = self.plan.victim;
        let event = self.rng.pick(["snapshot-installed", "snapshot-installed", "compacted", "leader-changed"]);
        let target = self.node_or_all(victim);
        let delay = self.rng.log_uniform(1, 200);
        let before = self.steps.len();
        self.crash(target, delay);
        self.steps[before..].iter_mut().for_each(|step| step.when = Some(format!("{event}:{queue}")));
    }

    /// Adds a random fault that makes `node` unavailable or slow.
    fn impair(&mut self, node: NodeId, at: u64, duration: u64) {
        let one = Value::from(node.to_string());
        let others = self.others(node);
        let lasting = Some(duration);
        match self.rng.random_range(0..if duration < LONG_OUTAGE_MS { 13 } else { 9 }) {
            0..4 => self.add(Kind::Partition, at, lasting, [("isolate", one)]),
            4 => self.crash_for(one, at, duration),
            5 => self.add(Kind::Pause, at, lasting, [node_key(node)]),
            6 => {
                let (from, to) = if self.rng.coin() { (one, others) } else { (others, one) };
                self.add(Kind::OneWay, at, lasting, [("from", from), ("to", to)]);
            }
            7 => {
                let apart: Array = (1..=self.plan.nodes).map(|node| list(&[NodeId(node)])).collect();
                self.add(Kind::Partition, at, lasting, [("halves", apart.into())]);
            }
            8 | 9 => {
                let target = if self.rng.one_in(3) { others } else { one };
                let what = self.rng.pick(["sync", "all"]);
                self.add(Kind::DiskStall, at, lasting, [("node", target), ("what", what.into())]);
            }
            10 | 11 => {
                let add = self.rng.duration_range(80, 300);
                self.add(Kind::Latency, at, lasting, [("from", others), ("to", one), ("add", add.into())]);
            }
            _ => {
                let target = self.node_or_all(node);
                let sync = self.rng.duration_range(60, 400);
                self.add(Kind::DiskSlow, at, lasting, [("node", target), ("sync", sync.into())]);
            }
        }
    }

    /// Transfers the leadership of about half of the queues to `node`, shortly before `at`.
    fn move_leaders_to(&mut self, node: NodeId, at: u64) {
        for queue in self.scenario.queues.iter().filter(|queue| queue.group_size > 1) {
            if self.rng.coin() {
                let keys = [("queue", queue.name.as_str().into()), ("to", node.to_string().into())];
                self.add(Kind::TransferLeader, at.saturating_sub(3 * MARGIN_MS), None, keys);
            }
        }
    }

    fn operate(&mut self, at: u64, impaired: Option<NodeId>) {
        let queue = self.queue();
        self.operate_on(&queue, at, impaired);
    }

    /// Adds a leader or voter change for `queue`. The `impaired` node is the most likely target.
    fn operate_on(&mut self, queue: &str, at: u64, impaired: Option<NodeId>) {
        let node = impaired.filter(|_| self.rng.one_in(3)).unwrap_or_else(|| self.plan.random_node(&mut self.rng));
        let (kind, key) = match self.rng.random_range(0..4) {
            // Do not change voters if the plan has data loss: the queue might no longer tolerate losing a voter.
            0 if !self.plan.may_lose_data() => (Kind::Grow, "node"),
            1 if !self.plan.may_lose_data() => (Kind::Shrink, "node"),
            _ => (Kind::TransferLeader, "to"),
        };
        self.add(kind, at, None, [("queue", queue.into()), (key, node.to_string().into())]);
    }

    fn any_fault(&mut self, at: u64, within: u64) {
        let begins = at + self.rng.random_range(0..within);
        let duration = self.rng.log_uniform(100, 3_000);
        self.steps.extend(self.single.any(begins, duration));
    }

    fn crash(&mut self, target: Value, at: u64) {
        let down = self.rng.log_uniform(50, 1_000);
        self.crash_for(target, at, down);
    }

    fn crash_for(&mut self, target: Value, at: u64, down: u64) {
        let kind = self.rng.pick([Kind::Kill, Kind::PowerLoss, Kind::PowerLoss]);
        self.add(kind, at, Some(down), [("node", target)]);
    }

    fn add<const N: usize>(&mut self, kind: Kind, at: u64, duration: Option<u64>, keys: [(&'static str, Value); N]) {
        if self.swarm.faults.contains(&kind) && kind.applies_to(self.scenario, self.swarm) {
            self.steps.push(step(kind, at, duration, table(keys)));
        }
    }

    fn queue(&mut self) -> String {
        self.scenario.queues[self.rng.random_range(0..self.scenario.queues.len())].name.clone()
    }

    fn node_or_all(&mut self, node: NodeId) -> Value {
        if self.rng.one_in(3) { "all".into() } else { node.to_string().into() }
    }

    /// Returns all nodes except `node`. In a single-node cluster, returns `node` itself.
    fn others(&self, node: NodeId) -> Value {
        let others = (1..=self.plan.nodes).map(NodeId).filter(|other| *other != node || self.plan.nodes == 1);
        list(&others.collect::<Vec<_>>())
    }
}

fn node_key(node: NodeId) -> (&'static str, Value) {
    ("node", node.to_string().into())
}

fn list(nodes: &[NodeId]) -> Value {
    nodes.iter().map(ToString::to_string).collect()
}
