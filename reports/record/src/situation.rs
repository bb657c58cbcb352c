//! The situations that an exploration tries once for each process, and that a scenario can exclude by name.

use crate::PointFault;

/// A fault that lasts, or several faults together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum Situation {
    Outage,
    LongOutage,
    Silence,
    Balancer,
    SecondCut,
    Forgotten,
    LongNack,
    LongBlock,
    BlockedCut,
    SlowQueue,
    NoConfirm,
    SlowJob,
    Deploy,
    PowerLoss,
    NoDns,
    HalfOpen,
    OldConnection,
    NodeDown,
    ServerDown,
    LongServerDown,
    ServerErrors,
}

impl Situation {
    /// In the order of their columns.
    pub const ALL: [Self; 21] = {
        use Situation::*;
        [
            Outage,
            LongOutage,
            Silence,
            Balancer,
            NoDns,
            SecondCut,
            Forgotten,
            HalfOpen,
            SlowJob,
            Deploy,
            PowerLoss,
            LongNack,
            LongBlock,
            BlockedCut,
            SlowQueue,
            NoConfirm,
            OldConnection,
            NodeDown,
            ServerDown,
            LongServerDown,
            ServerErrors,
        ]
    };

    /// Returns the column of the matrix, which is also the name in a scenario.
    pub fn name(self) -> &'static str {
        PointFault::Situation(self).name()
    }

    /// Returns whether its faults also reach other processes than the one at whose event they begin.
    pub fn hits_several_processes(self) -> bool {
        matches!(self, Self::OldConnection | Self::NodeDown | Self::ServerDown | Self::LongServerDown)
    }

    /// Returns the other name that a scenario may use.
    pub(crate) fn alias(self) -> &'static str {
        PointFault::Situation(self).alias()
    }

    /// Returns all names, and then the aliases that differ from them.
    pub fn accepted_names() -> Vec<&'static str> {
        let names = Self::ALL.map(Self::name);
        let aliases = Self::ALL.map(Self::alias).into_iter().filter(|alias| !names.contains(alias));
        names.into_iter().chain(aliases).collect()
    }

    /// Accepts a name or an alias.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|situation| situation.name() == name || situation.alias() == name)
    }
}
