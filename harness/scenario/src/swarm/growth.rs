//! Generates clusters that start small and grow under load, to the configured size or beyond.
//!
//! Nodes join one at a time, and then each queue grows to its configured number of voters. This tests the later failure
//! of a small set of initial members, which a cluster that starts at full size never exercises.

use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64;
use warren_platform::NodeId;

use super::{
    Swarm,
    draw::{DrawnStep, has_own_steps, step, table},
    kind::{Kind, MEMBERS_MIN},
};
use crate::{SPARES_MAX, Scenario};

/// The RNG stream for cluster growth.
const STREAM: u128 = 0x6772_6f77_7468_2121;
/// The time at which the first node is added, in milliseconds.
const FIRST_JOIN_MS: u64 = 500;
const CHANGE_INTERVAL_MS: std::ops::Range<u64> = 400..1_200;
/// The minimum load time that must remain after growth is complete.
const REMAINING_LOAD_MIN: Duration = Duration::from_secs(5);

/// The fault kinds that must be enabled for the cluster to grow.
pub(super) const REQUIRED_KINDS: [Kind; 2] = [Kind::AddMember, Kind::Grow];

/// A schedule for growing a cluster.
pub(super) struct Growth {
    /// The scenario with the initial cluster size and queue group sizes.
    pub(super) initial: Scenario,
    pub(super) steps: Vec<DrawnStep>,
    /// The time at which each new node is added, in milliseconds. `done` is the expected end of the growth.
    pub(super) joins: Vec<u64>,
    pub(super) done: u64,
}

/// Generates a growth schedule for one seed in three, if the swarm may add members and voters. Returns `None` if the
/// file's steps are kept, because they assume the full cluster.
pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> Option<Growth> {
    let mut rng = Pcg64::new(u128::from(seed), STREAM);
    let allowed = swarm.growth && REQUIRED_KINDS.iter().all(|kind| swarm.faults.contains(kind));
    if !allowed || has_own_steps(scenario, swarm) || scenario.cluster.spares > 0 || rng.random_range(0..3) > 0 {
        return None;
    }
    let all = scenario.cluster.nodes.max(MEMBERS_MIN);
    let members = rng.random_range(all..=all.max(5)).min(scenario.cluster.nodes + SPARES_MAX);
    let fewest = members.saturating_sub(SPARES_MAX).max(1);
    let initial_nodes = rng.random_range(fewest..=scenario.cluster.nodes.min(members - 1));
    let mut initial = scenario.clone();
    initial.cluster.nodes = initial_nodes;
    let mut growth = Growth { initial, steps: Vec::new(), joins: Vec::new(), done: FIRST_JOIN_MS };
    for node in (initial_nodes + 1..=members).map(NodeId) {
        growth.joins.push(growth.done);
        let target = table([("node", node.to_string().into())]);
        growth.steps.push(step(Kind::AddMember, growth.done, None, target));
        growth.done += rng.random_range(CHANGE_INTERVAL_MS);
    }
    for (index, queue) in scenario.queues.iter().enumerate() {
        let initial = &mut growth.initial.queues[index];
        initial.group_size = queue.group_size.min(initial_nodes);
        // The initial nodes are already voters. Choose the remaining voters at random from the new nodes.
        let mut others: Vec<NodeId> = (1..=members).map(NodeId).collect();
        for _ in initial.group_size..queue.group_size {
            let node = others.remove(rng.random_range(initial_nodes as usize..others.len()));
            let keys = [("queue", queue.name.as_str().into()), ("node", node.to_string().into())];
            growth.steps.push(step(Kind::Grow, growth.done, None, table(keys)));
            growth.done += rng.random_range(CHANGE_INTERVAL_MS);
        }
    }
    (Duration::from_millis(growth.done) + REMAINING_LOAD_MIN < scenario.run.duration).then_some(growth)
}
