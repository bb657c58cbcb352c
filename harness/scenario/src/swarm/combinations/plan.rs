//! What a seed's workloads and faults must both know: which episodes there are, when, and whom most of them hit.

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

/// A shorter load has no room for episodes.
pub(in crate::swarm) const LOAD_MIN: Duration = Duration::from_secs(10);
/// The end of the load, in which no episode begins, in milliseconds.
const LAST: u64 = 3_000;
/// How long an absence lasts at least, in milliseconds: the others must have done without the node by then.
const ABSENCE: u64 = 14_000;
/// The most nodes that a seed makes of a cluster.
const NODES_MAX: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Theme {
    /// A node is cut off, held or slow. Something happens meanwhile, and something else right at the end.
    Outage,
    /// A node is gone until the load ends, while the others are left in peace.
    Absence,
    /// A node ends again and again, right after each start.
    CrashLoop,
    /// An operator changes leaders and voters in quick succession.
    Changes,
    /// A node joins, and one may leave.
    Turnover,
    /// Faults of any kind.
    Mixed,
    /// A node loses synced data while its word counts most.
    DataLoss,
    /// Nothing is wrong, so nothing explains what goes wrong.
    Calm,
}

/// All times in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Episode {
    pub(super) theme: Theme,
    pub(super) at: u64,
    pub(super) lasts: u64,
}

pub(super) struct Plan {
    pub(super) nodes: u64,
    /// Whom most episodes hit.
    pub(super) victim: NodeId,
    /// At least one, in order of time.
    pub(super) episodes: Vec<Episode>,
    /// When all drawn publishers stop, if that is before the load ends: from then on nothing is put right by what
    /// comes next.
    pub(super) rest: Option<u64>,
    /// How long the load lasts, in milliseconds.
    pub(super) load: u64,
    /// The disks are small, and some messages large.
    pub(super) scarce: bool,
    /// Clients may keep a message for a few seconds only.
    pub(super) impatient: bool,
}

impl Plan {
    pub(super) fn has(&self, theme: Theme) -> bool {
        self.episodes.iter().any(|episode| episode.theme == theme)
    }

    pub(super) fn node(&self, rng: &mut Pcg64) -> NodeId {
        NodeId(rng.random_range(1..=self.nodes))
    }

    /// When one of the episodes begins.
    pub(super) fn moment(&self, rng: &mut Pcg64) -> u64 {
        rng.one_of(&self.episodes).expect("a plan has episodes").at
    }
}

pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> Plan {
    let mut rng = Pcg64::new(u128::from(seed), STREAM);
    let (load, own) = (millis(scenario.run.duration), scenario.cluster.nodes);
    // Own steps and spares have their numbers, and know nothing of who joins, leaves or loses a disk.
    let free = !has_own_steps(scenario, swarm) && scenario.cluster.spares == 0;
    let nodes = if free && own < NODES_MAX && rng.one_in(4) { rng.random_range(own + 1..=NODES_MAX) } else { own };
    let may_lose = free && nodes > 2 && swarm.faults.contains(&Kind::Wipe) && Kind::Wipe.fits(scenario, swarm);
    let loses = may_lose && rng.one_in(4);
    // Each of these comes once at most. With other voters a queue may not be able to do without one.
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
        // A node that lost its disk is whole again before the next episode, as a rule.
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
