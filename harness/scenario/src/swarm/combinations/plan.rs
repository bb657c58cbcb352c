//! The plan that the workload and fault generators share: a seed's fault episodes, their times and the main target
//! node.

use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64;
use warren_platform::NodeId;

use super::Focus;
use crate::{
    Scenario,
    swarm::{
        Kind, Swarm,
        draw::{has_own_steps, millis},
        sampling::Sampling,
    },
};

const STREAM: u128 = 0x6570_6973_6f64_6573;

/// The minimum load duration that leaves enough time for episodes.
pub(in crate::swarm) const LOAD_MIN: Duration = Duration::from_secs(10);
/// No episode starts within this many milliseconds of the end of the load.
const END_MARGIN_MS: u64 = 3_000;
/// The duration of an absence episode, in milliseconds. The other nodes must have recovered without the absent node by
/// then.
const ABSENCE_MS: u64 = 14_000;
/// The maximum size to which a plan enlarges the cluster.
const NODES_MAX: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EpisodeKind {
    /// A node is partitioned, paused or slowed. Further faults may occur during the outage and just as it ends.
    Outage,
    /// One node is unavailable until the load ends. The other nodes get no faults.
    Absence,
    /// A node crashes repeatedly, shortly after each start.
    CrashLoop,
    /// An operator changes leaders and voters in quick succession.
    Reconfiguration,
    /// A node joins the cluster, and another may be removed.
    MembershipChange,
    /// Faults of any kind.
    Mixed,
    /// A node loses synced data at a time when it decides the next election.
    DataLoss,
    /// No faults are injected, so no anomaly in this period can be excused by a fault.
    FaultFree,
    /// The only episode of its plan. The rest of the load is fault-free, so that no later fault hides a stall.
    Focus(Focus),
}

/// A period of related faults. Times are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Episode {
    pub(super) kind: EpisodeKind,
    pub(super) at: u64,
    pub(super) duration: u64,
}

pub(super) struct Plan {
    pub(super) nodes: u64,
    /// The node that most episodes target.
    pub(super) victim: NodeId,
    /// The episodes, sorted by start time. Never empty.
    pub(super) episodes: Vec<Episode>,
    /// The time at which generated publishers stop early, in milliseconds. Stopping early exposes bugs that later
    /// traffic would mask.
    pub(super) publish_until: Option<u64>,
    /// How long the load lasts, in milliseconds.
    pub(super) load: u64,
    /// Whether the run uses small disks and some large messages.
    pub(super) small_disks: bool,
    /// Whether the consumer timeout is only a few seconds.
    pub(super) short_consumer_timeout: bool,
}

impl Plan {
    pub(super) fn has(&self, kind: EpisodeKind) -> bool {
        self.episodes.iter().any(|episode| episode.kind == kind)
    }

    pub(super) fn focus(&self) -> Option<Focus> {
        if let EpisodeKind::Focus(focus) = self.episodes[0].kind { Some(focus) } else { None }
    }

    /// Returns whether a node may lose synced data. Every queue must then tolerate the loss of a voter.
    pub(super) fn may_lose_data(&self) -> bool {
        self.has(EpisodeKind::DataLoss) || self.focus() == Some(Focus::RepeatedFault)
    }

    pub(super) fn random_node(&self, rng: &mut Pcg64) -> NodeId {
        NodeId(rng.random_range(1..=self.nodes))
    }

    /// Returns the start time of a random episode, in milliseconds.
    pub(super) fn random_episode_start(&self, rng: &mut Pcg64) -> u64 {
        rng.one_of(&self.episodes).expect("a plan has episodes").at
    }
}

pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> Plan {
    let mut rng = Pcg64::new(u128::from(seed), STREAM);
    let load = millis(scenario.run.duration);
    let own = scenario.cluster.nodes;
    // The file's steps and spares use fixed node ids, and do not expect membership changes or data loss.
    let may_change_cluster = !has_own_steps(scenario, swarm) && scenario.cluster.spares == 0;
    let nodes = if may_change_cluster && own < NODES_MAX && rng.one_in(4) {
        rng.random_range(own + 1..=NODES_MAX)
    } else {
        own
    };
    if let Some(focus) = Focus::of_seed(swarm, seed) {
        return focused(focus, nodes, load, &mut rng);
    }
    let may_lose =
        may_change_cluster && nodes > 2 && swarm.faults.contains(&Kind::Wipe) && Kind::Wipe.applies_to(scenario, swarm);
    let loses = may_lose && rng.one_in(4);
    // A plan has at most one of these two episodes. After a membership change, a queue may not tolerate losing a
    // voter's data.
    let mut rare = match loses {
        true => Some(EpisodeKind::DataLoss),
        false => (may_change_cluster && rng.one_in(3)).then_some(EpisodeKind::MembershipChange),
    };
    let absence = (load >= 2 * ABSENCE_MS && nodes > 2 && rng.one_in(4)).then(|| load - ABSENCE_MS);
    let end = absence.unwrap_or(load);
    let mut episodes = Vec::new();
    let mut at = rng.random_range(800..2_000);
    while at + END_MARGIN_MS < end {
        let is_due = rng.one_in(3) || at > end / 3;
        let kind = rare.take_if(|_| is_due).unwrap_or_else(|| common_episode_kind(&mut rng));
        let duration = match kind {
            EpisodeKind::Outage if rng.one_in(3) => rng.random_range(6_500..11_000),
            EpisodeKind::Outage => rng.log_uniform(400, 3_000),
            EpisodeKind::DataLoss | EpisodeKind::MembershipChange => rng.random_range(5_000..6_500),
            _ => rng.log_uniform(1_500, 4_000),
        };
        episodes.push(Episode { kind, at, duration });
        // After data loss, leave extra time so that the node usually catches up before the next episode.
        at += duration + rng.random_range(1_000..2_200) + if kind == EpisodeKind::DataLoss { 2_500 } else { 0 };
    }
    episodes.extend(absence.map(|at| Episode { kind: EpisodeKind::Absence, at, duration: ABSENCE_MS }));
    let victim = NodeId(rng.random_range(1..=nodes));
    let small_disks = rng.one_in(12);
    let short_consumer_timeout = rng.one_in(8);
    let mut plan = Plan { nodes, victim, episodes, publish_until: None, load, small_disks, short_consumer_timeout };
    plan.publish_until = rng.one_in(3).then(|| plan.random_episode_start(&mut rng) + rng.log_uniform(10, 600));
    plan
}

fn focused(focus: Focus, nodes: u64, load: u64, rng: &mut Pcg64) -> Plan {
    let at = rng.random_range(1_500..2_500);
    let duration = rng.random_range(7_000..10_000);
    let publish_until = if focus == Focus::IdleCluster { at } else { at + duration + 2_000 };
    Plan {
        nodes,
        victim: NodeId(rng.random_range(1..=nodes)),
        episodes: vec![Episode { kind: EpisodeKind::Focus(focus), at, duration }],
        publish_until: Some(publish_until),
        load,
        small_disks: false,
        short_consumer_timeout: false,
    }
}

fn common_episode_kind(rng: &mut Pcg64) -> EpisodeKind {
    match rng.random_range(0..12) {
        0..6 => EpisodeKind::Outage,
        6 | 7 => EpisodeKind::CrashLoop,
        8 => EpisodeKind::Reconfiguration,
        9 | 10 => EpisodeKind::Mixed,
        _ => EpisodeKind::FaultFree,
    }
}
