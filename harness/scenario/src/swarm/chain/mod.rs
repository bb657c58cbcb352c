//! Chooses the faults of a run on RabbitMQ while the run proceeds, from the states of its replicas.
//!
//! Most bugs of a Raft implementation need a second fault while a replica still recovers from the first. That period
//! is short, and its time depends on timeouts, so faults at random times rarely hit it. A [`FaultChain`] is told the
//! states at regular intervals, and reacts when one begins. [`moves`] has the reactions. They follow from Raft, and
//! from no particular bug.
//!
//! Each step has a fixed time, so the result is an ordinary scenario. All times are in milliseconds.

mod moves;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, time::Duration};

use rand::RngExt;
use rand_pcg::Pcg64;
use warren_platform::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::moves::{Mover, Reaction};
use super::{
    Kind, Swarm,
    draw::{DrawnStep, GeneratedTimeline, millis},
    rabbitmq_combinations,
    sampling::Sampling,
    text, with_drawn_file,
};
use crate::{Placement, Scenario};

const STREAM: u128 = 0x0063_6861_696e;
/// RabbitMQ needs about 5 s to notice a silent leader. A load of this length has room for three such faults in a row.
const LOAD_WANTED: u64 = 28_000;
/// A shorter load is extended by at most this factor, because its rates may be high.
const EXTENSION_MAX: u64 = 3;
/// A run has at most `intensity` divided by this many faults, which is six by default.
const INTENSITY_PER_FAULT: f64 = 4.0;
/// With more faults of nodes at once, the cluster does nothing.
const ACTIVE_MAX: usize = 2;
/// A node is [`ReplicaState::Returning`] for this long before its fault ends.
const RETURN_NOTICE: u64 = 300;

/// A state of a replica in which a further fault is worth trying.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaState {
    /// The state of every replica that has a leader on another node.
    Follower,
    /// The leader has entries that it has not committed.
    UncommittedTail,
    /// The replica has entries that are not on its disk.
    Unsynced,
    Lagging,
    /// The leader has compacted entries that the follower lacks.
    BehindSnapshot,
    /// The leader holds dead letters that their target has not confirmed.
    PendingDeadLetters,
    Candidate,
    NewLeader,
    /// A new leader has taken over deliveries that are not acked yet.
    NewLeaderWithUnacked,
    /// The replica has uncommitted entries, and does not know that another node has been elected.
    DeposedLeader,
    /// The replica has just read its files.
    Recovering,
    /// The fault that keeps the node from the others is about to end. The chain adds this state itself.
    Returning,
    ReceivingSnapshot,
    /// The replica has just discarded entries that conflict with the leader's.
    Truncated,
}

/// A state of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Situation {
    pub state: ReplicaState,
    pub node: NodeId,
    /// The leader of the replica's queue.
    pub leader: Option<NodeId>,
}

/// The states that some replica has at one moment.
pub type Combination = BTreeSet<ReplicaState>;

/// A moment from which a chain makes other choices than the chain without this fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fork {
    pub at: Duration,
    /// Distinguishes the forks of one seed.
    pub number: u64,
}

/// The faults of one run.
#[derive(Clone)]
pub struct FaultChain {
    /// The scenario with the seed's load, and without generated steps.
    base: Scenario,
    swarm: Swarm,
    seed: u64,
    rng: Pcg64,
    forks: Vec<Fork>,
    steps: Vec<DrawnStep>,
    faults: Vec<Fault>,
    /// The states and their nodes at the last call of [`Self::advance`].
    previous: BTreeSet<(ReplicaState, NodeId)>,
    /// When the next fault begins if no state has called for one.
    next_opening: u64,
}

#[derive(Clone)]
struct Fault {
    ends: u64,
    /// The node that the fault keeps from the others.
    absent: Option<NodeId>,
    hits_nodes: bool,
}

impl FaultChain {
    /// Returns `None` if the steps of `seed` are drawn before the run.
    pub fn new(scenario: &Scenario, seed: u64, forks: &[Fork]) -> Option<Self> {
        if !scenario.chains_faults(seed) {
            return None;
        }
        let mut swarm = scenario.swarm.clone()?;
        let mut rng = Pcg64::new(xxh3_64_with_seed(scenario.name.as_bytes(), seed).into(), STREAM);
        let base = if swarm.combinations {
            swarm.ends_calm = rabbitmq_combinations::ends_calm(scenario, &swarm, seed);
            let (extended, _) = rabbitmq_combinations::draw(scenario, &swarm, seed);
            with_drawn_load(&scenario.accepting_drawn_risks(extended), &swarm, &mut rng)
        } else {
            with_drawn_load(scenario, &swarm, &mut rng)
        };

        // A restart erases the state in memory that earlier faults have built up, so half of the seeds have none.
        if rng.coin() && swarm.faults.contains(&Kind::Partition) && Kind::Partition.applies_to(scenario, &swarm) {
            swarm.faults.retain(|kind| !matches!(kind, Kind::Kill | Kind::PowerLoss | Kind::RollingRestart));
        }

        let load = millis(base.run.duration);
        let next_opening = rng.random_range(load / 25..=load / 8);
        let forks = forks.to_vec();
        Some(Self {
            base,
            swarm,
            seed,
            rng,
            forks,
            steps: vec![],
            faults: vec![],
            previous: BTreeSet::new(),
            next_opening,
        })
    }

    /// Returns the scenario with the steps so far.
    pub fn scenario(&self) -> Scenario {
        let timeline = GeneratedTimeline { initial_nodes: None, steps: self.steps.clone(), baseline: None, spares: 0 };
        with_drawn_file(&self.base, &text::write(&self.base, &self.swarm, self.seed, &timeline))
    }

    pub fn step_count(&self) -> usize {
        self.steps.len()
    }

    /// Takes the replicas' states at `elapsed`, and may add steps that begin after it. Returns the combination of the
    /// states if one has just begun and the chain could react to it. A [`Fork`] at such a moment always reacts.
    pub fn advance(&mut self, elapsed: Duration, mut situations: Vec<Situation>) -> Option<Combination> {
        let now = millis(elapsed);
        self.add_returning_nodes(now, &mut situations);
        let begun = self.most_advanced_new(&situations);
        if !self.has_room(now) {
            return None;
        }

        let mut is_forced = false;
        for fork in self.forks.iter().filter(|fork| fork.at == elapsed) {
            self.rng = Pcg64::new(self.rng.random(), fork.number.into());
            is_forced = true;
        }

        let Some(situation) = begun else {
            if now >= self.next_opening {
                let follower = self.any_follower(&situations);
                self.add_fault(now, follower);
            }
            return None;
        };
        if is_forced || self.rng.random_range(0..100) < Reaction::to(situation.state).percent {
            self.add_fault(now, situation);
        }
        Some(situations.iter().map(|situation| situation.state).collect::<BTreeSet<_>>())
    }

    fn add_returning_nodes(&self, now: u64, situations: &mut Vec<Situation>) {
        let ending = self.faults.iter().filter(|fault| now < fault.ends && fault.ends <= now + RETURN_NOTICE);
        for node in ending.filter_map(|fault| fault.absent) {
            let of_node = situations.iter().filter(|it| it.node == node).max_by_key(|it| it.state);
            let leader = of_node.or(situations.first()).and_then(|it| it.leader);
            situations.push(Situation { state: ReplicaState::Returning, node, leader });
        }
    }

    /// Returns the situation that has begun since the last call, and whose state comes last in a recovery.
    fn most_advanced_new(&mut self, situations: &[Situation]) -> Option<Situation> {
        let previous = std::mem::replace(
            &mut self.previous,
            situations.iter().map(|it| (it.state, it.node)).collect::<BTreeSet<_>>(),
        );
        // The states before the first fault are those of the queue's creation.
        if self.faults.is_empty() {
            return None;
        }
        let new = situations.iter().filter(|it| !previous.contains(&(it.state, it.node)));
        new.filter(|it| it.state != ReplicaState::Follower).max().copied()
    }

    fn has_room(&self, now: u64) -> bool {
        let faults_max = ((self.swarm.intensity / INTENSITY_PER_FAULT) as usize).max(1);
        let active = self.faults.iter().filter(|fault| fault.hits_nodes && now + RETURN_NOTICE < fault.ends).count();
        // A replay numbers the faults by their times, so the steps must be added in that order.
        let has_pending_step = self.steps.last().is_some_and(|step| now < step.at);
        let is_late = now >= millis(self.base.run.duration) * 9 / 10;
        self.faults.len() < faults_max && active < ACTIVE_MAX && !has_pending_step && !is_late
    }

    /// A cluster without a visible replica gets a random node.
    fn any_follower(&mut self, situations: &[Situation]) -> Situation {
        let followers: Vec<_> = situations.iter().filter(|it| it.state == ReplicaState::Follower).copied().collect();
        let node = NodeId(self.rng.random_range(1..=self.base.cluster.nodes));
        self.rng.one_of(&followers).unwrap_or(Situation { state: ReplicaState::Follower, node, leader: None })
    }

    fn add_fault(&mut self, now: u64, situation: Situation) {
        let absent = self.faults.iter().filter(|fault| now < fault.ends).filter_map(|fault| fault.absent).collect();
        let mut mover = Mover { scenario: &self.base, swarm: &self.swarm, rng: &mut self.rng, situation, absent };
        let Some(drawn) = mover.draw(now, self.faults.is_empty()) else { return };
        let ends = drawn.steps.iter().map(DrawnStep::end_time).max().unwrap_or(now);
        self.steps.extend(drawn.steps);
        self.faults.push(Fault { ends, absent: drawn.absent, hits_nodes: drawn.hits_nodes });

        // A recovery takes seconds, and its states come before an unrelated fault.
        self.next_opening = self.next_opening.max(ends + self.rng.random_range(2_000..=6_000));
    }
}

/// Extends the load, and moves the publishers to one node in some seeds. Logs then grow at different rates on the two
/// sides of a partition.
fn with_drawn_load(scenario: &Scenario, swarm: &Swarm, rng: &mut Pcg64) -> Scenario {
    // A threshold was written for the load of the file.
    if swarm.keeps && !scenario.expect.thresholds.is_empty() {
        return scenario.clone();
    }
    let mut file = scenario.file();

    let load = millis(scenario.run.duration);
    if load < LOAD_WANTED {
        file.set_duration(Duration::from_millis(LOAD_WANTED.min(load * EXTENSION_MAX)));
    }

    if rng.coin() {
        for (table, group) in file.tables("publishers").into_iter().zip(&scenario.publishers) {
            if group.node == Placement::Spread {
                table.insert("node", format!("leader:{}", scenario.queues[group.queue].name).into());
            }
        }
    }
    with_drawn_file(scenario, &file)
}
