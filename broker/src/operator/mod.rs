//! What whoever runs a cluster may ask of it: who its members are, another leader, a voter more or less.
//!
//! A request comes on the port where nodes meet, as the first and only frame of a stream; one reply goes back. Any node
//! takes any request; one that does not lead what the request is about says who does, and [`ask()`] goes there. So
//! `warren ctl` and a simulated operator walk the same way, over the same network that nodes use.
//!
//! Like all traffic between nodes, requests are encrypted and authenticated only if the nodes share a secret.

mod ask;
mod members;
mod report;
mod serve;

use std::{collections::BTreeMap, fmt};

pub(crate) use ask::exchange;
pub use ask::{AskError, Asker, ask};
pub use report::NodeReport;
use serde::{Deserialize, Serialize};
pub(crate) use serve::{Api, Desk};
pub use warren_platform::GroupMembers;

use crate::{
    cluster::ConsumerName,
    platform::NodeId,
    routing::{ROOT, split},
};

/// What an operator wants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Who leads, votes and follows in each group.
    Members,
    /// Let `to`, a voter, lead the queue.
    TransferLeader { queue: String, to: NodeId },
    /// Let `node`, which follows the queue as a learner, vote in it.
    GrowQueue { queue: String, node: NodeId },
    /// Let `node` follow the queue without a vote. If it leads the queue, another voter takes over first.
    ShrinkQueue { queue: String, node: NodeId },
    /// Let `node`, which awaits the others at `address`, join the cluster.
    AddMember { node: NodeId, address: String },
    /// Take `node` out of the cluster, for good.
    RemoveMember { node: NodeId },
    /// What the node that is asked knows alone: its clients, and the queues that live on it.
    Report,
    /// End the connection of that name, if the node that is asked has it.
    CloseConnection { name: String, reason: String },
    /// Which of the node's clients' consumers wait until they are the single active one. Older nodes do not understand.
    WaitingConsumers,
    /// Take a node out of service while its operator works on it, or take it back. From here on, older nodes do not
    /// understand either.
    Drain { node: NodeId, drained: bool },
    /// Whether the node that is asked is out of service.
    IsDrained,
    /// How many entries of the queue's log each member lacks.
    Behind { queue: String },
    /// A request of the HTTP API, which whoever knows the cluster's secret may make without a password.
    Api { method: String, path: String, body: Vec<u8> },
}

impl Request {
    /// What is to change, in words; `None` if nothing is, or if the HTTP API's log says it.
    fn change(&self) -> Option<String> {
        Some(match self {
            Self::TransferLeader { queue, to } => format!("{to} is to lead {}", queue_named(queue)),
            Self::GrowQueue { queue, node } => format!("{node} is to vote in {}", queue_named(queue)),
            Self::ShrinkQueue { queue, node } => format!("{node} is to vote no more in {}", queue_named(queue)),
            Self::AddMember { node, address } => format!("{node} at {address} is to join the cluster"),
            Self::RemoveMember { node } => format!("{node} is to leave the cluster for good"),
            Self::CloseConnection { name, reason } => format!("the connection {name} is to end: {reason}"),
            Self::Drain { node, drained: true } => format!("{node} is to go out of service"),
            Self::Drain { node, drained: false } => format!("{node} is to come back into service"),
            Self::Members
            | Self::Report
            | Self::WaitingConsumers
            | Self::IsDrained
            | Self::Behind { .. }
            | Self::Api { .. } => return None,
        })
    }
}

/// A queue as people call it.
fn queue_named(full_name: &str) -> String {
    match split(full_name) {
        (ROOT, name) => format!("queue '{name}'"),
        (vhost, name) => format!("queue '{name}' in vhost '{vhost}'"),
    }
}

/// What a node answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Members(Vec<GroupMembers>),
    Done(Change),
    /// Another node leads what the request is about, and awaits it at `address`.
    Elsewhere {
        node: NodeId,
        address: String,
    },
    /// Not now, for this reason: ask again. What was begun may still come about.
    Later(String),
    /// Not at all, for this reason. `already`: because all is as was asked, namely so.
    Refused {
        reason: String,
        already: Option<Change>,
    },
    Report(Box<NodeReport>),
    /// Whether there was such a connection.
    Closed(bool),
    WaitingConsumers(Vec<ConsumerName>),
    Drained(bool),
    Behind(BTreeMap<NodeId, u64>),
    /// An HTTP status, and a body.
    Api(u16, Vec<u8>),
}

/// What a request has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// `from` is `None` if the answer to an earlier attempt was lost.
    Leader { from: Option<NodeId>, to: NodeId },
    /// Voters before and after; `before` is `None` if the answer to an earlier attempt was lost.
    Voters { before: Option<Vec<NodeId>>, after: Vec<NodeId> },
    /// The cluster's members before and after, likewise.
    Cluster { before: Option<Vec<NodeId>>, after: Vec<NodeId> },
    /// Whether a node is out of service.
    Drained { node: NodeId, drained: bool },
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader { from: Some(from), to } => write!(f, "{from} led, {to} leads"),
            Self::Leader { from: None, to } => write!(f, "{to} leads"),
            Self::Voters { before: Some(before), after } => {
                write!(f, "{} voted, {} vote", listed(before), listed(after))
            }
            Self::Voters { before: None, after } => write!(f, "{} vote", listed(after)),
            Self::Cluster { before: Some(before), after } => {
                write!(f, "{} were the cluster, {} are", listed(before), listed(after))
            }
            Self::Cluster { before: None, after } => write!(f, "{} are the cluster", listed(after)),
            Self::Drained { node, drained: true } => write!(f, "{node} takes no clients, and others lead its queues"),
            Self::Drained { node, drained: false } => write!(f, "{node} takes clients again"),
        }
    }
}

/// "n1, n3".
pub fn listed(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        return "none".to_owned();
    }
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
