//! The key `focus`, with which each seed tests one situation that the usual episodes almost never produce.
//!
//! Only this key enables these draws, so the seeds of a scenario without it keep their meaning. For the same reason, a
//! new situation needs a new name.

use std::time::Duration;

use crate::{
    Scenario,
    check::Checker,
    file::SwarmTable,
    swarm::{Swarm, draw::has_own_steps, kind::MEMBERS_MIN},
    trigger::span,
};

/// The load that holds the longest situation and then the liveness bound.
const LOAD_MIN: Duration = Duration::from_secs(30);

/// A situation that replaces the episodes of a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Focus {
    /// An operator changes leaders, voters or members after the queues have begun to hibernate.
    IdleCluster,
    /// One node has the same fault twice, and the leader fails before that node has recovered.
    RepeatedFault,
    /// Frames between nodes are lost, while clients use transient queues through other nodes.
    FrameLoss,
    /// The cluster gives up on a node whose clients stay connected, and use every option.
    LongOutage,
}

impl Focus {
    pub(crate) const ALL: [Self; 4] = [Self::IdleCluster, Self::RepeatedFault, Self::FrameLoss, Self::LongOutage];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::IdleCluster => "idle-cluster",
            Self::RepeatedFault => "repeated-fault",
            Self::FrameLoss => "frame-loss",
            Self::LongOutage => "long-outage",
        }
    }

    pub(in crate::swarm) fn listed_in(table: &SwarmTable) -> Vec<Self> {
        let named = |name: &str| Self::ALL.into_iter().find(|focus| focus.name() == name);
        table.focus.value().into_iter().flatten().filter_map(|name| named(&name.value.text)).collect()
    }

    /// Returns the situation of `seed`. Consecutive seeds take the listed situations in turn.
    pub(super) fn of_seed(swarm: &Swarm, seed: u64) -> Option<Self> {
        let turn = seed.wrapping_sub(1).checked_rem(swarm.focus.len() as u64)?;
        Some(swarm.focus[turn as usize])
    }
}

impl Checker<'_> {
    /// Reports a `focus` that does not fit the scenario.
    pub(in crate::swarm) fn check_focus(&mut self, table: &SwarmTable, scenario: &Scenario, swarm: &Swarm) {
        let Some(span) = span(&table.focus).filter(|_| !swarm.focus.is_empty()) else { return };
        let (label, help) = if !swarm.combinations {
            ("it needs `combinations`", "write `combinations = true`".to_owned())
        } else if scenario.run.duration < LOAD_MIN {
            ("the load is too short", format!("write `duration = \"{}s\"` or more", LOAD_MIN.as_secs()))
        } else if scenario.cluster.nodes < MEMBERS_MIN {
            ("the cluster is too small", format!("write `nodes = {MEMBERS_MIN}` or more"))
        } else if has_own_steps(scenario, swarm) || scenario.cluster.spares > 0 {
            ("it changes the members and destroys data", "leave the timeline and `spares` out".to_owned())
        } else {
            return;
        };
        self.problems.add(span, "this scenario cannot use `focus`", label, Some(help));
    }
}
