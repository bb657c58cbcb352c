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

/// Some combinations fail on every release of RabbitMQ, so a gate could not pass with them. These methods keep them out
/// of the draw. `docs/evidence/rabbitmq.md` describes each bug.
impl Theme {
    pub fn allows_classic_queues(self) -> bool {
        // A classic queue is lost with its node. A chain interrupts boots, after which it may never start.
        !matches!(self, Self::Members | Self::Chain)
    }

    pub fn allows_streams(self) -> bool {
        // A replica may never start again if a power loss has torn its files, or never serve again after a reset.
        self.allows_classic_queues() && !matches!(self, Self::PowerLoss | Self::Links)
    }

    /// A classic queue with `reject-publish` drops its oldest messages if it starts with more than its limit.
    pub fn allows_refusing_classic_queues(self) -> bool {
        !self.restarts_nodes()
    }

    /// From 4.3 on, a classic queue that stops gracefully redelivers its unacked messages without the flag.
    pub fn allows_classic_consumers(self) -> bool {
        self != Self::Restart
    }

    /// A consumer without a replica on its node never gets the deliveries that a disconnect has lost.
    pub fn allows_single_replicas(self) -> bool {
        !self.disconnects_nodes() && self != Self::Members
    }

    /// A deposed leader can hang, or deliver another message, if its overwritten entries had reached a segment file.
    pub fn allows_low_thresholds(self) -> bool {
        !self.disconnects_nodes()
    }

    /// On 4.2.5, each leader can crash after a power loss, because its log does not return a pending dead letter.
    pub fn allows_at_least_once(self) -> bool {
        self != Self::PowerLoss
    }

    /// After a disconnect, an exclusive queue can stop receiving messages, and its consumer is not cancelled.
    pub fn allows_subscribers(self) -> bool {
        !self.disconnects_nodes()
    }

    /// The clients of a quorum queue that is deleted while a node is away may never learn of the delete.
    pub fn allows_late_deletes(self) -> bool {
        matches!(self, Self::Clients | Self::Policy | Self::Alarm)
    }

    fn restarts_nodes(self) -> bool {
        matches!(self, Self::Crash | Self::PowerLoss | Self::Restart | Self::Drain | Self::Replicas | Self::Chain)
    }

    fn disconnects_nodes(self) -> bool {
        matches!(self, Self::Partition | Self::Links | Self::Chain)
    }
}
