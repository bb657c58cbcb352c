//! What the checkers must know to judge a run from its clients' events: the broker, the kinds of its queues, the
//! priorities of messages, and how far each fault can reach.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use warren_platform::{GroupId, NodeId};

use crate::{ClientId, EventKind, MessageId, Nanos, QueueId, QueueRules, operator::OperatorEffects};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Conditions {
    pub broker: Broker,
    /// In the order of [`History::queues`](crate::History::queues).
    pub queues: Vec<QueueTraits>,
    /// The priorities with which each client publishes, by client id.
    pub priorities: Vec<Priorities>,
    /// The reach of each fault that has begun. A fault without an entry has [`Reach::Links`].
    pub reach: BTreeMap<u32, Reach>,
    /// The impact of each fault that has begun. A fault without an entry has [`Impact::Degrades`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub impacts: BTreeMap<u32, Impact>,
    /// For each operator's step on a single queue: the name of that queue, by fault number.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub operated_queues: BTreeMap<u32, String>,
    /// Whether delays and disconnects can happen at any time, because of chaos points or a bad network or disk.
    pub is_always_disturbed: bool,
    /// The strength of each clock fault that has begun, by fault number. `None` in the histories of earlier versions.
    pub clock_faults: Option<BTreeMap<u32, ClockFault>>,
    /// The effects of the broker's accepted bugs in this run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accepted_effects: Vec<BugEffect>,
    /// The spares and the removed nodes at the end of a run whose nodes do not report their members.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub absent_nodes: BTreeSet<NodeId>,
    /// The changes of [`History::rules`](crate::History::rules) during the run, in the order of their times.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rule_changes: Vec<RuleChange>,
    /// The queues that an operator's command may have deleted.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub deleted_queues: BTreeSet<QueueId>,
    #[serde(skip_serializing_if = "OperatorEffects::is_empty")]
    pub operator: OperatorEffects,
    /// The queues whose purge or deletion the scenario expects.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub intended_purges: BTreeSet<QueueId>,
    /// The queues that an operator has replaced by a queue of another type.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub retyped_queues: BTreeSet<QueueId>,
    /// The queues that have lost the disks of all their replicas in one fault, each with the time of that fault.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub erased_queues: BTreeMap<QueueId, Nanos>,
    /// The faults that erase the disks of their nodes.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub wipes: BTreeSet<u32>,
    /// The major and minor version of RabbitMQ with which the nodes began, if the run upgrades them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgraded_from: Option<(u32, u32)>,
    /// The power losses that the scenario allows to destroy confirmed messages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unsynced_losses: Vec<UnsyncedLoss>,
    /// The routes of each client's messages through the dead-letter exchanges that lead to more than one queue.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub letter_routes: BTreeMap<ClientId, LetterRoutes>,
    /// Whether a policy has changed the dead-letter settings of a queue, so that no route is known.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_unknown_letter_routes: bool,
    /// The messages that simulated Warren has enqueued, and that no client has received from that queue.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unreceived: BTreeSet<NumberedMessage>,
    /// The queues whose rules may differ from those that the history has, each with the reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub doubted_queues: BTreeMap<QueueId, String>,
    /// The longest time for which each of these queues holds back a returned message, in milliseconds.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub retry_delays_ms: BTreeMap<QueueId, u64>,
    /// The queues in which the scenario accepts the losses that a correct broker can have.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub accepted_losses: BTreeSet<QueueId>,
    /// The size of each body, if a queue has a limit in bytes.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub body_sizes: BTreeSet<(MessageId, u64)>,
}

/// A message, with the number by which the log of its queue names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NumberedMessage {
    pub message: MessageId,
    pub group: GroupId,
    pub number: u64,
}

/// For a queue, the queues that certainly get a copy of a message when it dead-letters that message.
pub type LetterRoutes = BTreeMap<QueueId, Vec<QueueId>>;

/// A node has lost power while it stored a queue that confirms messages without an fsync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsyncedLoss {
    pub queue: QueueId,
    pub node: NodeId,
    pub at: Nanos,
}

/// A policy or an upgrade has given a queue other limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleChange {
    pub queue: QueueId,
    /// The queue cannot have had these rules before this time.
    pub earliest: Nanos,
    /// When a node was seen to know them. The queue applies them a little later. `None` if it may never do so.
    pub seen: Option<Nanos>,
    pub rules: QueueRules,
}

/// The effect of one occurrence of a known bug on one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BugEffect {
    pub queue: QueueId,
    pub harm: Harm,
    pub from: Nanos,
    pub to: Nanos,
}

/// The effect of a bug on the clients of a queue during the period of its [`BugEffect`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Harm {
    /// The deliveries to this node's consumers wait.
    HeldDeliveries(NodeId),
    /// The settles of the channels that were open on this node at the start take no effect.
    HeldSettles(NodeId),
    /// The publishes of the channels that were open on this node at the start get no answer.
    HeldPublishes(NodeId),
    /// The messages that were confirmed may be gone.
    LostMessages,
}

/// How far a fault moves a clock from the true time, in either direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClockFault {
    Jump {
        nanos: u64,
    },
    /// A clock that stands still has a drift of one million.
    Drift {
        parts_per_million: u64,
    },
}

/// The broker whose documented behaviour applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Broker {
    /// Another product, or a history that does not name its broker.
    #[default]
    Unknown,
    Warren,
    /// The major and minor version, once a client has learnt it in a handshake.
    RabbitMq(Option<(u32, u32)>),
}

/// The properties of a queue that [`QueueRules`](crate::QueueRules) does not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueTraits {
    pub is_quorum: bool,
    /// Whether `dead-letter-strategy` is `at-least-once`, and the queue meets RabbitMQ's conditions for it.
    pub dead_letters_at_least_once: bool,
}

/// How a client chooses the priority of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Priorities {
    Fixed(u8),
    /// From 0 to 4 in turn. A quorum queue would reorder messages with a higher priority.
    Rotating,
}

/// The consumers whose nodes a fault can disconnect from their queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reach {
    /// None. The fault had no effect, or is as mild as an ordinary network, disk or clock. It excuses nothing.
    Harmless,
    /// Only those on the nodes that it targets, as in a crash.
    Targets,
    /// Those on any node, because both ends of a broken link consider the other end lost.
    Links,
}

/// The nodes or clients that a fault stops. Metrics use it to find the cause of an outage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Impact {
    /// Nothing. The fault is as mild as an ordinary network, disk or clock.
    None,
    /// It delays or disturbs nodes or clients, but they can still work.
    Degrades,
    /// These nodes cannot serve a queue. The set is empty if the nodes vary, as in a rolling restart.
    StopsNodes(BTreeSet<NodeId>),
    /// A resource alarm on each of these nodes, which are all of the cluster. Consumers can still work.
    BlocksPublishers(BTreeSet<NodeId>),
    /// The clients that it hits do not run.
    StopsClients,
}

impl Conditions {
    pub fn is_of_harmless_fault(&self, event: &EventKind) -> bool {
        let (EventKind::FaultBegan { fault } | EventKind::FaultHits { fault, .. } | EventKind::FaultEnded { fault }) =
            event
        else {
            return false;
        };
        self.reach.get(fault) == Some(&Reach::Harmless)
    }

    pub fn body_size(&self, message: MessageId) -> Option<u64> {
        self.body_sizes.range((message, 0)..=(message, u64::MAX)).next().map(|(_, bytes)| *bytes)
    }

    /// Returns whether the message has no `priority` property.
    pub fn omits_priority(&self, message: MessageId) -> bool {
        self.priorities.get(message.publisher.0 as usize) == Some(&Priorities::Fixed(0))
    }

    pub fn priority(&self, message: MessageId) -> u8 {
        self.priorities.get(message.publisher.0 as usize).map_or(0, |priorities| priorities.of(message))
    }
}

impl Priorities {
    pub fn of(self, message: MessageId) -> u8 {
        match self {
            Self::Fixed(priority) => priority,
            Self::Rotating => (message.sequence % 5) as u8,
        }
    }
}

impl Broker {
    /// Identifies a broker by the product and version of its `connection.start`, such as `RabbitMQ 4.2.5`.
    pub fn from_product(product: &str) -> Self {
        let (name, version) = product.split_once(' ').unwrap_or((product, ""));
        let mut numbers = version.split('.').map_while(|number| number.parse().ok());
        match name {
            "Warren" => Self::Warren,
            "RabbitMQ" => Self::RabbitMq(numbers.next().zip(numbers.next())),
            _ => Self::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_product_gives_the_broker_and_its_version() {
        assert_eq!(Broker::from_product("RabbitMQ 4.3.0-rc.1"), Broker::RabbitMq(Some((4, 3))));
        assert_eq!(Broker::from_product("RabbitMQ"), Broker::RabbitMq(None));
        assert_eq!(Broker::from_product("Warren 0.1.0"), Broker::Warren);
        assert_eq!(Broker::from_product("LavinMQ 2.0.0"), Broker::Unknown);
    }
}
