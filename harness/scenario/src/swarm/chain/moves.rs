//! The faults with which a chain reacts to each state of a replica.

use rand::RngExt;
use rand_pcg::Pcg64;
use toml_edit::Value;
use warren_platform::NodeId;

use super::{ReplicaState, Situation};
use crate::{
    Scenario,
    swarm::{
        Swarm,
        draw::{DrawnStep, millis, step, table, time},
        kind::{Kind, client_groups},
        rabbitmq::{any_fault, disconnecting_silences},
        sampling::Sampling,
    },
};

/// The lengths of a silence after which Ra has elected another leader.
const ELECTING_SILENCES: std::ops::RangeInclusive<u64> = 6_000..=9_000;

#[derive(Clone, Copy)]
enum Move {
    Aimed(Kind, Victim),
    /// A fault of any kind, with random targets.
    Any,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Victim {
    /// The node that has the state.
    Replica,
    Leader,
    Followers,
    /// The followers, without the node that has the state.
    OtherFollowers,
    All,
    /// One group of clients.
    Clients,
    Publishers,
}

pub(super) struct Reaction {
    /// How likely a fault is when the state begins. It is low for a state that leads to rarer ones if left alone.
    pub percent: u32,
    /// The faults, each with its weight. A restart costs as much CPU time as the rest of a run, so crashes are rarer.
    moves: &'static [(usize, Move)],
}

impl Reaction {
    #[rustfmt::skip]
    pub fn to(state: ReplicaState) -> Self {
        use Kind::{ClientCrash, DiskSlow, DiskStall, Kill, Latency, Partition, Pause, PowerLoss, Reset};
        use Move::{Aimed, Any};
        use Victim::{All, Clients, Followers, Leader, OtherFollowers, Publishers, Replica};

        let (percent, moves): (u32, &[(usize, Move)]) = match state {
            // Start a recovery.
            ReplicaState::Follower => (0, &[
                (10, Aimed(Partition, Leader)), (4, Aimed(Partition, Replica)), (1, Aimed(Pause, Leader)),
                (1, Aimed(DiskSlow, Replica)), (1, Aimed(DiskSlow, Followers)), (1, Aimed(DiskStall, Leader)),
                (1, Aimed(Latency, Leader)), (1, Aimed(Kill, Leader)), (1, Aimed(PowerLoss, All)), (10, Any),
            ]),
            // Leave the entries undecided.
            ReplicaState::UncommittedTail => (10, &[
                (2, Aimed(Partition, Leader)), (1, Aimed(Reset, Leader)), (1, Aimed(PowerLoss, Leader)),
            ]),
            // Discard the writes, or let them finish under another leader.
            ReplicaState::Unsynced => (25, &[
                (4, Aimed(Partition, Leader)), (1, Aimed(PowerLoss, Replica)), (1, Aimed(PowerLoss, All)),
            ]),
            // Make the queue depend on the replica that is behind.
            ReplicaState::Lagging | ReplicaState::BehindSnapshot => (5, &[
                (2, Aimed(DiskStall, Leader)), (2, Aimed(DiskStall, OtherFollowers)), (1, Aimed(Kill, Leader)),
            ]),
            // Keep the senders of its entries from repeating them, so that the two logs stay different.
            ReplicaState::DeposedLeader => (60, &[(4, Aimed(ClientCrash, Publishers)), (1, Aimed(ClientCrash, Clients))]),
            // Hand unfinished work to another leader.
            ReplicaState::PendingDeadLetters => (40, &[(2, Aimed(Partition, Leader)), (1, Aimed(Kill, Leader))]),
            // Split the vote, or test that it is durable.
            ReplicaState::Candidate => (4, &[
                (2, Aimed(Partition, Replica)), (2, Aimed(Latency, Replica)), (1, Aimed(PowerLoss, All)),
            ]),
            // Interrupt the resending of commands and deliveries.
            ReplicaState::NewLeader | ReplicaState::NewLeaderWithUnacked => (15, &[
                (2, Aimed(Partition, Leader)), (2, Aimed(Reset, Leader)), (3, Aimed(ClientCrash, Clients)),
                (1, Aimed(Kill, Leader)),
            ]),
            // Prolong the catching up, or start an election before it.
            ReplicaState::Returning | ReplicaState::Recovering => (75, &[
                (6, Aimed(DiskSlow, Replica)), (1, Aimed(DiskStall, Replica)), (1, Aimed(Latency, Replica)),
                (2, Aimed(Partition, Leader)), (1, Aimed(Partition, OtherFollowers)), (1, Aimed(Kill, Leader)),
            ]),
            // Interrupt the replacement of the log, on either side.
            ReplicaState::Truncated | ReplicaState::ReceivingSnapshot => (75, &[
                (5, Aimed(Partition, Leader)), (1, Aimed(Partition, Replica)), (1, Aimed(PowerLoss, Replica)),
                (2, Aimed(Partition, OtherFollowers)), (1, Aimed(Kill, Replica)), (1, Aimed(PowerLoss, Leader)),
            ]),
        };
        Self { percent, moves }
    }
}

pub(super) struct DrawnFault {
    pub steps: Vec<DrawnStep>,
    /// The node that the fault keeps from the others.
    pub absent: Option<NodeId>,
    pub hits_nodes: bool,
}

/// Draws the fault for one situation.
pub(super) struct Mover<'a> {
    pub scenario: &'a Scenario,
    pub swarm: &'a Swarm,
    pub rng: &'a mut Pcg64,
    pub situation: Situation,
    /// The nodes that a fault already keeps from the others.
    pub absent: Vec<NodeId>,
}

impl<'a> Mover<'a> {
    /// Returns `None` if the swarm allows none of the situation's faults.
    pub fn draw(&mut self, now: u64, is_first: bool) -> Option<DrawnFault> {
        let mut possible = Vec::new();
        for &(weight, candidate) in Reaction::to(self.situation.state).moves {
            let is_possible = match candidate {
                Move::Aimed(_, victim) if self.nodes(victim).is_empty() && self.groups(victim).is_empty() => false,
                // A second silence would only prolong the first.
                Move::Aimed(Kind::Partition | Kind::Pause, victim) if self.absent.contains(&self.nodes(victim)[0]) => {
                    false
                }
                Move::Aimed(kind, _) => self.swarm.faults.contains(&kind) && kind.applies_to(self.scenario, self.swarm),
                // A run in which no fault has an effect fails, and an aimed fault is likelier to have one.
                Move::Any => !is_first || possible.is_empty(),
            };
            if is_possible {
                possible.extend(std::iter::repeat_n(candidate, weight));
            }
        }

        let load = millis(self.scenario.run.duration);
        let at = now + self.rng.log_uniform(1, (load / 100).clamp(1, 300));
        Some(match self.rng.one_of(&possible)? {
            Move::Aimed(kind, victim) => self.aimed(kind, victim, at),
            Move::Any => DrawnFault {
                steps: any_fault(self.scenario, self.swarm, self.rng.random(), at),
                absent: None,
                hits_nodes: true,
            },
        })
    }

    fn aimed(&mut self, kind: Kind, victim: Victim, at: u64) -> DrawnFault {
        let nodes = self.nodes(victim);
        let target = match nodes[..] {
            [node] => Value::from(node.to_string()),
            _ => nodes.iter().map(NodeId::to_string).collect(),
        };
        let action = match kind {
            Kind::Partition => table([("isolate", target)]),
            Kind::DiskSlow => table([("node", target), ("sync", time(self.rng.log_uniform(100, 1_500)).into())]),
            Kind::Latency => {
                let add = time(self.rng.log_uniform(50, 500));
                table([("from", target), ("to", "all".into()), ("add", add.into())])
            }
            Kind::ClientCrash => {
                let group = self.rng.one_of(&self.groups(victim)).expect("the fault applies to the scenario");
                table([("client", group.into())])
            }
            _ => table([("node", target)]),
        };

        let lasts = (kind != Kind::Reset).then(|| self.length(kind));
        let absent = match (kind, &nodes[..]) {
            (Kind::Partition | Kind::Pause, [node]) => Some(*node),
            _ => None,
        };
        DrawnFault { steps: vec![step(kind, at, lasts, action)], absent, hits_nodes: !nodes.is_empty() }
    }

    fn nodes(&self, victim: Victim) -> Vec<NodeId> {
        let Situation { node, leader, .. } = self.situation;
        let all = self.scenario.cluster.node_ids();
        match victim {
            Victim::Replica => vec![node],
            Victim::Leader => vec![leader.unwrap_or(node)],
            Victim::Followers => all.filter(|other| Some(*other) != leader).collect(),
            Victim::OtherFollowers => all.filter(|other| Some(*other) != leader && *other != node).collect(),
            Victim::All => all.collect(),
            Victim::Clients | Victim::Publishers => Vec::new(),
        }
    }

    fn groups(&self, victim: Victim) -> Vec<&'a str> {
        match victim {
            Victim::Clients => client_groups(self.scenario),
            Victim::Publishers => self.scenario.publishers.iter().map(|group| group.name.as_str()).collect(),
            _ => Vec::new(),
        }
    }

    fn length(&mut self, kind: Kind) -> u64 {
        let lasts = self.swarm.lasts;
        if lasts != Swarm::default().lasts {
            return self.rng.log_uniform(millis(lasts.min), millis(lasts.max));
        }
        let range = match kind {
            Kind::Partition | Kind::Pause => match self.rng.random_range(0..6) {
                0 => 1_000..=4_000,
                1 | 2 => disconnecting_silences(self.scenario).unwrap_or(ELECTING_SILENCES),
                _ => ELECTING_SILENCES,
            },
            // TCP can take seconds to resume after a partition.
            Kind::DiskSlow | Kind::DiskStall | Kind::Latency => 4_000..=9_000,
            Kind::ClientCrash => 1_000..=10_000,
            _ => 200..=3_000,
        };
        self.rng.random_range(range)
    }
}
