//! The fault kinds that a swarm can generate, and their preconditions.

use warren_platform::NodeId;

use super::Swarm;
use crate::{Action, AdminAction, ClientKind, SPARES_MAX, Scenario};

/// The smallest cluster that tolerates the loss of one member.
pub(super) const MEMBERS_MIN: u64 = 3;

macro_rules! kinds {
    ($($kind:ident $name:literal,)+) => {
        /// A fault kind that the swarm can generate. Each corresponds to a timeline action.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind {
            $($kind,)+
        }

        impl Kind {
            pub const ALL: [Self; [$($name),+].len()] = [$(Self::$kind),+];

            /// The action's key in a scenario.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }
        }
    };
}

kinds! {
    Partition "partition",
    OneWay "one-way",
    Flap "flap",
    BlackHole "black-hole",
    Latency "latency",
    Loss "loss",
    Duplicate "duplicate",
    Reorder "reorder",
    Bandwidth "bandwidth",
    Reset "reset",
    Kill "kill",
    PowerLoss "power-loss",
    RollingRestart "rolling-restart",
    Pause "pause",
    SlowCpu "slow-cpu",
    DiskSlow "disk-slow",
    DiskStall "disk-stall",
    DiskError "disk-error",
    Wipe "wipe",
    BitRot "bit-rot",
    Misdirect "misdirect",
    ClockJump "clock-jump",
    ClockDrift "clock-drift",
    ClockFreeze "clock-freeze",
    SlowConsumer "slow-consumer",
    ClientCrash "client-crash",
    Churn "churn",
    TransferLeader "transfer-leader",
    Grow "grow",
    Shrink "shrink",
    AddMember "add-member",
    RemoveMember "remove-member",
    ChannelClose "channel-close",
    IgnoreFlow "ignore-flow",
    LoseFile "lose-file",
    BackUp "back-up",
    Restore "restore",
    AimedPowerLoss "aimed-power-loss",
    Drain "drain",
}

impl Kind {
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Returns whether this kind often has no effect, such as growing a full-size queue or changing a clock that is not
    /// read.
    pub(super) fn is_often_ineffective(self) -> bool {
        let clock = matches!(self, Self::ClockJump | Self::ClockDrift | Self::ClockFreeze);
        let admin_action = matches!(self, Self::TransferLeader) || self.changes_voters();
        clock
            || admin_action
            || matches!(self, Self::SlowConsumer | Self::DiskError | Self::IgnoreFlow | Self::AimedPowerLoss)
    }

    /// Returns whether this kind has an effect regardless of its time and target.
    pub(super) fn is_always_effective(self) -> bool {
        matches!(self, Self::Kill | Self::PowerLoss | Self::RollingRestart)
    }

    /// Returns whether this kind destroys synced data on a node.
    pub(crate) fn loses_data(self) -> bool {
        matches!(self, Self::Wipe | Self::BitRot | Self::Misdirect | Self::LoseFile | Self::BackUp | Self::Restore)
    }

    /// Returns whether this kind is generated only if `faults` lists it. A larger default set would change the
    /// timelines of stored seeds.
    pub(super) fn is_opt_in(self) -> bool {
        matches!(self, Self::LoseFile | Self::BackUp | Self::Restore | Self::AimedPowerLoss | Self::Drain)
    }

    /// Returns whether this kind changes a queue's number of voters, and thus its fault tolerance.
    pub(super) fn changes_voters(self) -> bool {
        matches!(self, Self::Grow | Self::Shrink) || self.changes_cluster()
    }

    /// Returns whether this kind changes the cluster membership.
    pub(super) fn changes_cluster(self) -> bool {
        matches!(self, Self::AddMember | Self::RemoveMember)
    }

    /// Returns whether the scenario has the nodes, queues and clients that this kind needs.
    pub(super) fn applies_to(self, scenario: &Scenario, swarm: &Swarm) -> bool {
        let nodes = scenario.cluster.nodes;
        let clients = !client_groups(scenario).is_empty();
        match self {
            Self::Partition
            | Self::OneWay
            | Self::Flap
            | Self::Latency
            | Self::Loss
            | Self::Duplicate
            | Self::Reorder
            | Self::Bandwidth => nodes > 1,
            Self::SlowConsumer | Self::Churn => clients,
            Self::ClientCrash => clients && scenario.run.client == ClientKind::Native,
            Self::ChannelClose | Self::IgnoreFlow => {
                !scenario.publishers.is_empty() && scenario.run.client == ClientKind::Native
            }
            Self::Grow | Self::Drain => nodes > 1,
            Self::TransferLeader | Self::Shrink => scenario.queues.iter().any(|queue| queue.group_size > 1),
            Self::AddMember => !free_spares(scenario, swarm).is_empty(),
            // A cluster of minimum size needs a replacement before a removal. Removals in the file's steps are not
            // tracked, so they rule out generated removals.
            Self::RemoveMember => {
                let replaced = swarm.faults.contains(&Self::AddMember) && Self::AddMember.applies_to(scenario, swarm);
                let keeps_enough_members = nodes > MEMBERS_MIN || nodes == MEMBERS_MIN && replaced;
                keeps_enough_members && !keeps_admin_action(scenario, swarm, AdminAction::RemoveMember)
            }
            // Every queue must tolerate the loss of one voter.
            _ if self.loses_data() => scenario.queues.iter().all(|queue| queue.group_size > 2),
            _ => true,
        }
    }
}

/// Returns the node ids that generated steps may add. Excludes spares that the file's steps may use.
pub(super) fn free_spares(scenario: &Scenario, swarm: &Swarm) -> Vec<NodeId> {
    let cluster = scenario.cluster;
    let used = if keeps_admin_action(scenario, swarm, AdminAction::AddMember) { cluster.spares } else { 0 };
    (cluster.nodes + used + 1..=cluster.nodes + SPARES_MAX).map(NodeId).collect()
}

/// Returns whether the file's steps are kept and include the action `wanted`.
fn keeps_admin_action(scenario: &Scenario, swarm: &Swarm, wanted: AdminAction) -> bool {
    let sends = |action: &Action<_>| matches!(action, Action::Operate { admin_action, .. } if *admin_action == wanted);
    swarm.keeps && scenario.steps.iter().any(|step| sends(&step.action))
}

/// The names of the groups of clients.
pub(super) fn client_groups(scenario: &Scenario) -> Vec<&str> {
    let publishers = scenario.publishers.iter().map(|group| group.name.as_str());
    let consumers = scenario.consumers.iter().map(|group| group.name.as_str());
    let getters = scenario.getters.iter().map(|group| group.name.as_str());
    publishers.chain(consumers).chain(getters).collect()
}
