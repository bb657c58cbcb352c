//! The state of a RabbitMQ cluster as its nodes report it, before and after the timeline.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name of the results about the state in which the timeline has left the cluster.
pub const CLUSTER_STATE: &str = "cluster-state";
/// The name of the result about the replicas of RabbitMQ that have not recovered.
pub const REPLICA_RECOVERY: &str = "replica-recovery";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterStates {
    /// When the load began.
    pub start: ClusterState,
    /// When the timeline's own faults had ended, before Ferret repaired anything. Absent if the run ended earlier.
    pub end: Option<ClusterState>,
    /// Ferret's repairs for its final drain, such as "started n2".
    pub repairs: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterState {
    /// The members.
    pub nodes: Vec<ReportedNode>,
    /// The durable queues that any node lists.
    pub queues: Vec<ReportedQueue>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReportedNode {
    pub name: String,
    pub version: String,
    pub service: NodeService,
    /// The reason that the node has logged for its failed boot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boot_failure: Option<String>,
    /// This field and the next ones are known only while RabbitMQ runs on the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<MetadataStore>,
    /// The members of the cluster, as this node knows them.
    pub members: Vec<String>,
    /// The nodes from which its Mnesia is partitioned.
    pub partitions: Vec<String>,
    /// `memory` or `disk`.
    pub alarms: Vec<String>,
    /// The stable feature flags that are disabled.
    pub disabled_flags: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeService {
    Serving,
    /// In maintenance mode.
    Drained,
    /// Its listeners accept no clients.
    Suspended,
    /// Its Erlang VM runs without RabbitMQ.
    Stopped,
    /// A command has ended its Erlang VM.
    ShutDown,
    Booting,
    /// Its Erlang VM has ended by itself.
    Exited,
    /// It runs, and has not answered.
    #[default]
    Silent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MetadataStore {
    Mnesia,
    Khepri,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReportedQueue {
    pub name: String,
    pub vhost: String,
    #[serde(rename = "type")]
    pub kind: ReportedQueueType,
    /// The name of the policy that applies to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Its arguments and the keys of its policies, as far as they are in effect, such as `max-length`.
    pub settings: BTreeMap<String, String>,
    /// The exchanges to which it is bound.
    pub exchanges: Vec<String>,
    /// The nodes that have a replica or a mirror.
    pub replicas: Vec<String>,
    /// The nodes on which a replica or a mirror runs.
    pub running: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReportedQueueType {
    #[default]
    Classic,
    Mirrored,
    Quorum,
    Stream,
}

impl ClusterStates {
    /// Returns a text such as "Mnesia, then Khepri".
    pub fn stores(&self) -> Option<String> {
        let first = self.start.store();
        let last = self.end.as_ref().and_then(ClusterState::store);
        match (first, last) {
            (Some(first), Some(last)) if first != last => Some(format!("{}, then {}", first.name(), last.name())),
            _ => first.or(last).map(|store| store.name().to_owned()),
        }
    }
}

impl ClusterState {
    fn store(&self) -> Option<MetadataStore> {
        self.nodes.iter().find_map(|node| node.store)
    }

    pub fn queue_like(&self, other: &ReportedQueue) -> Option<&ReportedQueue> {
        self.queues.iter().find(|queue| queue.name == other.name && queue.vhost == other.vhost)
    }

    /// Returns whether nothing in this state can still heal by itself.
    pub fn is_final(&self) -> bool {
        self.nodes.iter().all(|node| match node.service {
            NodeService::Serving => {
                let mut own = self.queues.iter().filter(|queue| queue.replicas.contains(&node.name));
                node.alarms.is_empty() && own.all(|queue| queue.running.contains(&node.name))
            }
            // A node that has paused in a minority starts again by itself.
            NodeService::Stopped | NodeService::Booting | NodeService::Silent => false,
            NodeService::Drained | NodeService::Suspended | NodeService::ShutDown | NodeService::Exited => true,
        })
    }
}

impl NodeService {
    /// Returns the words that follow "is" or "are".
    pub fn label(self) -> &'static str {
        match self {
            Self::Serving => "running",
            Self::Drained => "drained",
            Self::Suspended => "not accepting clients",
            Self::Stopped => "stopped",
            Self::ShutDown => "shut down",
            Self::Booting => "still booting",
            Self::Exited => "down",
            Self::Silent => "not answering",
        }
    }
}

impl MetadataStore {
    pub fn name(self) -> &'static str {
        match self {
            Self::Mnesia => "Mnesia",
            Self::Khepri => "Khepri",
        }
    }
}

impl ReportedQueueType {
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Mirrored => "mirrored",
            Self::Quorum => "quorum",
            Self::Stream => "stream",
        }
    }

    /// A policy turns a classic queue into a mirrored one. Any other change of the type needs a new queue.
    pub fn is_classic(self) -> bool {
        matches!(self, Self::Classic | Self::Mirrored)
    }
}

impl ReportedQueue {
    /// Returns whether enough of its replicas run.
    pub fn can_serve(&self) -> bool {
        if self.kind.is_classic() { !self.running.is_empty() } else { self.running.len() * 2 > self.replicas.len() }
    }

    /// Returns whether it has replaced `earlier`, which had another type.
    pub fn has_replaced(&self, earlier: &Self) -> bool {
        self.kind != earlier.kind && !(self.kind.is_classic() && earlier.kind.is_classic())
    }
}
