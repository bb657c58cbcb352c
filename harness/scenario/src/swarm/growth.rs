//! Clusters that begin smaller than the file says, and grow to that size and beyond while they are used.
//!
//! One founder or more begin; the others are asked in one after the other, and then each queue gets the voters that it
//! would have had. What a cluster of many founders never shows is what happens when its founders are few and fail
//! later.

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

/// The generator's stream.
const STREAM: u128 = 0x6772_6f77_7468_2121;
/// When the first node is asked in, in milliseconds; and from one change to the next.
const BEGINS: u64 = 500;
const PACE: std::ops::Range<u64> = 400..1_200;
/// What is left of the load when all have their places.
const REST: Duration = Duration::from_secs(5);

/// The steps without which no cluster grows.
pub(super) const TAKES: [Kind; 2] = [Kind::AddMember, Kind::Grow];

/// How a cluster gets its members.
pub(super) struct Growth {
    /// The scenario as its founders begin it.
    pub(super) begun: Scenario,
    pub(super) steps: Vec<DrawnStep>,
    /// When the new ones are asked in, and when all is done if nothing delays it, in milliseconds.
    pub(super) joins: Vec<u64>,
    pub(super) done: u64,
}

/// Lets one seed in three begin with fewer nodes, if the swarm may change the cluster and the queues. Steps of the
/// file's own know nothing of it.
pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> Option<Growth> {
    let mut rng = Pcg64::new(u128::from(seed), STREAM);
    let may = swarm.growth && TAKES.iter().all(|kind| swarm.faults.contains(kind));
    if !may || has_own_steps(scenario, swarm) || scenario.cluster.spares > 0 || rng.random_range(0..3) > 0 {
        return None;
    }
    let all = scenario.cluster.nodes.max(MEMBERS_MIN);
    let members = rng.random_range(all..=all.max(5)).min(scenario.cluster.nodes + SPARES_MAX);
    let fewest = members.saturating_sub(SPARES_MAX).max(1);
    let founders = rng.random_range(fewest..=scenario.cluster.nodes.min(members - 1));
    let mut begun = scenario.clone();
    begun.cluster.nodes = founders;
    let mut growth = Growth { begun, steps: Vec::new(), joins: Vec::new(), done: BEGINS };
    for node in (founders + 1..=members).map(NodeId) {
        growth.joins.push(growth.done);
        let whom = table([("node", node.to_string().into())]);
        growth.steps.push(step(Kind::AddMember, growth.done, None, whom));
        growth.done += rng.random_range(PACE);
    }
    for (index, queue) in scenario.queues.iter().enumerate() {
        let begun = &mut growth.begun.queues[index];
        begun.group_size = queue.group_size.min(founders);
        // Whoever founded the queue votes; which of the others do is drawn.
        let mut others: Vec<NodeId> = (1..=members).map(NodeId).collect();
        for _ in begun.group_size..queue.group_size {
            let node = others.remove(rng.random_range(founders as usize..others.len()));
            let keys = [("queue", queue.name.as_str().into()), ("node", node.to_string().into())];
            growth.steps.push(step(Kind::Grow, growth.done, None, table(keys)));
            growth.done += rng.random_range(PACE);
        }
    }
    (Duration::from_millis(growth.done) + REST < scenario.run.duration).then_some(growth)
}
