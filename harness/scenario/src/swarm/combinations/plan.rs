//! The plan that the workload and fault generators share: a seed's fault episodes, their times and the main target
//! node.

use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64;
use warren_platform::NodeId;

use crate::{
    Scenario,
    swarm::{
        Kind, Swarm,
        chance::Chance,
        draw::{has_own_steps, millis},
    },
};

const STREAM: u128 = 0x6570_6973_6f64_6573;

/// The minimum load duration that leaves enough time for episodes.
pub(in crate::swarm) const LOAD_MIN: Duration = Duration::from_secs(10);
/// No episode starts within this many milliseconds of the end of the load.
const LAST: u64 = 3_000;
/// The duration of an absence episode, in milliseconds. The other nodes must have recovered without the absent node by
/// then.
const ABSENCE: u64 = 14_000;
/// The maximum size to which a plan enlarges the cluster.
const NODES_MAX: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Theme {
    /// A node is partitioned, paused or slowed. Further faults may occur during the outage and just as it ends.
    Outage,
    /// One node is unavailable until the load ends. The other nodes get no faults.
    Absence,
    /// A node crashes repeatedly, shortly after each start.
    CrashLoop,
    /// An operator changes leaders and voters in quick succession.
    Changes,
    /// A node joins the cluster, and another may be removed.
    Turnover,
    /// Faults of any kind.
    Mixed,
    /// A node loses synced data at a time when it decides the next election.
    DataLoss,
    /// No faults are injected, so no anomaly in this period can be excused by a fault.
    Calm,
}

/// A period of related faults. Times are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Episode {
    pub(super) theme: Theme,
    pub(super) at: u64,
    pub(super) lasts: u64,
}

pub(super) struct Plan {
    pub(super) nodes: u64,
    /// The node that most episodes target.
    pub(super) victim: NodeId,
    /// The episodes, sorted by start time. Never empty.
    pub(super) episodes: Vec<Episode>,
    /// The time at which generated publishers stop early, in milliseconds. Stopping early exposes bugs that later
    /// traffic would mask.
    pub(super) rest: Option<u64>,
    /// How long the load lasts, in milliseconds.
    pub(super) load: u64,
    /// Whether the run uses small disks and some large messages.
    pub(super) scarce: bool,
    /// Whether the consumer timeout is only a few seconds.
    pub(super) impatient: bool,
}

impl Plan {
    pub(super) fn has(&self, theme: Theme) -> bool {
        self.episodes.iter().any(|episode| episode.theme == theme)
    }

    pub(super) fn node(&self, rng: &mut Pcg64) -> NodeId {
        NodeId(rng.random_range(1..=self.nodes))
    }

    /// Returns the start time of a random episode, in milliseconds.
    pub(super) fn moment(&self, rng: &mut Pcg64) -> u64 {
        rng.one_of(&self.episodes).expect("a plan has episodes").at
    }
}

pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> Plan {
    let mut rng = Pcg64::new(u128::from(seed), STREAM);
    let (load, own) = (millis(scenario.run.duration), scenario.cluster.nodes);
    // The file's steps and spares use fixed node ids, and do not expect membership changes or data loss.
    let free = !has_own_steps(scenario, swarm) && scenario.cluster.spares == 0;
    let nodes = if free && own < NODES_MAX && rng.one_in(4) { rng.random_range(own + 1..=NODES_MAX) } else { own };
    let may_lose = free && nodes > 2 && swarm.faults.contains(&Kind::Wipe) && Kind::Wipe.fits(scenario, swarm);
    let loses = may_lose && rng.one_in(4);
    // A plan has at most one of these two episodes. After a membership change, a queue may not tolerate losing a
    // voter's data.
    let mut rare = match loses {
        true => Some(Theme::DataLoss),
        false => (free && rng.one_in(3)).then_some(Theme::Turnover),
    };
    let absence = (load >= 2 * ABSENCE && nodes > 2 && rng.one_in(4)).then(|| load - ABSENCE);
    let end = absence.unwrap_or(load);
    let mut episodes = Vec::new();
    let mut at = rng.random_range(800..2_000);
    while at + LAST < end {
        let is_due = rng.one_in(3) || at > end / 3;
        let theme = rare.take_if(|_| is_due).unwrap_or_else(|| usual(&mut rng));
        let lasts = match theme {
            Theme::Outage if rng.one_in(3) => rng.random_range(6_500..11_000),
            Theme::Outage => rng.doubling(400, 3_000),
            Theme::DataLoss | Theme::Turnover => rng.random_range(5_000..6_500),
            _ => rng.doubling(1_500, 4_000),
        };
        episodes.push(Episode { theme, at, lasts });
        // After data loss, leave extra time so that the node usually catches up before the next episode.
        at += lasts + rng.random_range(1_000..2_200) + if theme == Theme::DataLoss { 2_500 } else { 0 };
    }
    episodes.extend(absence.map(|at| Episode { theme: Theme::Absence, at, lasts: ABSENCE }));
    let (victim, scarce, impatient) = (NodeId(rng.random_range(1..=nodes)), rng.one_in(12), rng.one_in(8));
    let mut plan = Plan { nodes, victim, episodes, rest: None, load, scarce, impatient };
    plan.rest = rng.one_in(3).then(|| plan.moment(&mut rng) + rng.doubling(10, 600));
    plan
}

fn usual(rng: &mut Pcg64) -> Theme {
    match rng.random_range(0..12) {
        0..6 => Theme::Outage,
        6 | 7 => Theme::CrashLoop,
        8 => Theme::Changes,
        9 | 10 => Theme::Mixed,
        _ => Theme::Calm,
    }
}
