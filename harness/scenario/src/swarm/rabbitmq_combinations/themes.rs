//! The kinds of failure and operation that consecutive seeds take in turn.

use crate::{
    QueueKind, Scenario,
    swarm::{Kind, Swarm, draw::has_own_steps},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Theme {
    /// Only clients fail, so the checkers excuse almost nothing.
    Clients,
    Crash,
    Partition,
    /// Nodes lose power while their disks are behind.
    PowerLoss,
    /// The nodes stop gracefully.
    Restart,
    Drain,
    /// An operator changes the replicas and the leader of a quorum queue.
    Replicas,
    /// Connections between nodes break, or a node is unreachable in another way than by a partition.
    Links,
    /// An operator sets a length limit by a policy, and clears it.
    Policy,
    /// An operator causes memory alarms, and ends them.
    Alarm,
    /// A node is wiped, or a new one replaces it.
    Members,
    /// The faults follow the states of the replicas.
    Chain,
}

/// A seed has the entry at its remainder. The themes with the most variants come more than once.
const TURNS: [Theme; 16] = [
    Theme::Chain,
    Theme::Crash,
    Theme::Clients,
    Theme::PowerLoss,
    Theme::Partition,
    Theme::Drain,
    Theme::Restart,
    Theme::Replicas,
    Theme::Chain,
    Theme::Links,
    Theme::Policy,
    Theme::Crash,
    Theme::Alarm,
    Theme::Members,
    Theme::PowerLoss,
    Theme::Partition,
];

impl Theme {
    pub fn of_seed(scenario: &Scenario, swarm: &Swarm, seed: u64) -> Self {
        let possible: Vec<Self> = TURNS.into_iter().filter(|theme| theme.is_possible(scenario, swarm)).collect();
        possible[(seed % possible.len() as u64) as usize]
    }

    fn is_possible(self, scenario: &Scenario, swarm: &Swarm) -> bool {
        let allows =
            |kinds: &[Kind]| kinds.iter().all(|it| swarm.faults.contains(it) && it.applies_to(scenario, swarm));

        // An operator's command may fail during a step of the file, and a smaller cluster has no node to spare.
        let may_operate = !has_own_steps(scenario, swarm) && scenario.cluster.nodes >= 3;
        let has_replicas = scenario.queues.iter().any(|it| it.kind == QueueKind::Quorum && it.group_size >= 3);

        match self {
            Self::Chain => true,
            Self::Clients => allows(&[Kind::Churn]),
            Self::Crash => allows(&[Kind::Kill]),
            Self::Partition => allows(&[Kind::Partition]),
            Self::PowerLoss => allows(&[Kind::PowerLoss]),
            Self::Restart => allows(&[Kind::RollingRestart]),
            Self::Links => allows(&[Kind::Reset]),
            // `faults` has no names for the other commands of maintenance.
            Self::Drain | Self::Alarm => may_operate && allows(&[Kind::Drain]),
            Self::Policy => may_operate && allows(&[Kind::Drain]) && scenario.definitions.file.is_none(),
            Self::Replicas => may_operate && has_replicas && allows(&[Kind::Shrink, Kind::Grow]),
            // A classic queue or a stream would be lost with its node.
            Self::Members => {
                let is_replicated = scenario.queues.iter().all(|queue| queue.kind == QueueKind::Quorum);
                may_operate && is_replicated && scenario.cluster.spares == 0 && allows(&[Kind::Wipe])
            }
        }
    }
}

impl Theme {
    pub fn restarts_nodes(self) -> bool {
        matches!(self, Self::Crash | Self::PowerLoss | Self::Restart | Self::Drain | Self::Replicas | Self::Chain)
    }

    pub fn disconnects_nodes(self) -> bool {
        matches!(self, Self::Partition | Self::Links | Self::Chain)
    }
}
