//! The operator protocol: requests to list and change members, transfer leadership, and add or remove voters.
//!
//! A request is the only frame of a connection to the cluster port, and gets one reply. Any node accepts any request. A
//! node that does not lead the affected group redirects to the leader, and [`send_request()`] follows the redirect.
//! `warren ctl` and the simulated operator therefore use the same code, over the same network as the nodes.
//!
//! Like all traffic between nodes, requests are encrypted and authenticated with the cluster secret.

mod client;
mod members;
mod report;
mod serve;

use std::{collections::BTreeMap, fmt};

pub(crate) use client::request_once;
pub use client::{OperatorTransport, RequestError, send_request};
pub(crate) use report::NodeReport;
use serde::{Deserialize, Serialize};
pub(crate) use serve::{AdminServer, ApiHandler};
pub use warren_platform::GroupMembers;

use crate::{
    cluster::ConsumerName,
    platform::NodeId,
    routing::{ROOT, split},
};

/// A request from an operator to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Lists the leader, voters and learners of each Raft group.
    Members,
    /// Transfers the queue's leadership to the voter `to`.
    TransferLeader { queue: String, to: NodeId },
    /// Promotes `node` from learner to voter of the queue.
    GrowQueue { queue: String, node: NodeId },
    /// Demotes `node` to a learner of the queue. If it is the leader, leadership is transferred first.
    ShrinkQueue { queue: String, node: NodeId },
    /// Adds `node`, whose cluster address is `address`, to the cluster.
    AddMember { node: NodeId, address: String },
    /// Permanently removes `node` from the cluster.
    RemoveMember { node: NodeId },
    /// Fetches the receiving node's local state: its clients and transient queues.
    Report,
    /// Closes the named connection, if the receiving node has it.
    CloseConnection { name: String, reason: String },
    /// Lists the node's consumers that are waiting to become the single active consumer. Older nodes do not support
    /// this request.
    WaitingConsumers,
    /// Takes a node out of service for maintenance, or returns it to service. Older nodes do not support this or the
    /// following variants.
    Drain { node: NodeId, drained: bool },
    /// Queries whether the receiving node is drained.
    IsDrained,
    /// Queries how many log entries each replica of the queue lags behind.
    Behind { queue: String },
    /// A management API request. The cluster secret authorizes it, so no password is needed.
    Api { method: String, path: String, body: Vec<u8> },
}

impl Request {
    /// Describes the requested change for the log. Returns `None` for read-only requests, and for API requests, which
    /// are logged separately.
    fn describe_change(&self) -> Option<String> {
        Some(match self {
            Self::TransferLeader { queue, to } => format!("make {to} the leader of {}", describe_queue(queue)),
            Self::GrowQueue { queue, node } => format!("promote {node} to voter of {}", describe_queue(queue)),
            Self::ShrinkQueue { queue, node } => format!("demote {node} to learner of {}", describe_queue(queue)),
            Self::AddMember { node, address } => format!("add {node} at {address} to the cluster"),
            Self::RemoveMember { node } => format!("remove {node} from the cluster"),
            Self::CloseConnection { name, reason } => format!("close connection {name}: {reason}"),
            Self::Drain { node, drained: true } => format!("drain {node}"),
            Self::Drain { node, drained: false } => format!("revive {node}"),
            Self::Members
            | Self::Report
            | Self::WaitingConsumers
            | Self::IsDrained
            | Self::Behind { .. }
            | Self::Api { .. } => return None,
        })
    }
}

/// Formats a queue's name for messages, adding its virtual host unless that is "/".
fn describe_queue(full_name: &str) -> String {
    match split(full_name) {
        (ROOT, name) => format!("queue '{name}'"),
        (vhost, name) => format!("queue '{name}' in vhost '{vhost}'"),
    }
}

/// A node's reply to an operator request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Members(Vec<GroupMembers>),
    Done(Change),
    /// A redirect: send the request to `node` at `address`, usually the leader of the affected group.
    Elsewhere {
        node: NodeId,
        address: String,
    },
    /// A temporary failure with its reason; the client should retry. A change that has started may still take effect.
    Later(String),
    /// A permanent refusal. If the requested state already holds, `already` describes that state.
    Refused {
        reason: String,
        already: Option<Change>,
    },
    Report(Box<NodeReport>),
    /// Whether the connection to close existed on this node.
    Closed(bool),
    WaitingConsumers(Vec<ConsumerName>),
    Drained(bool),
    Behind(BTreeMap<NodeId, u64>),
    /// The HTTP status and body of a management API response.
    Api(u16, Vec<u8>),
}

/// The effect of a completed operator request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Leadership was transferred. `from` is `None` if the reply to an earlier attempt was lost.
    Leader { from: Option<NodeId>, to: NodeId },
    /// A queue's voters changed. `before` is `None` if the reply to an earlier attempt was lost.
    Voters { before: Option<Vec<NodeId>>, after: Vec<NodeId> },
    /// The cluster's members changed. `before` is `None` if the reply to an earlier attempt was lost.
    Cluster { before: Option<Vec<NodeId>>, after: Vec<NodeId> },
    /// A node was drained or returned to service.
    Drained { node: NodeId, drained: bool },
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader { from: Some(from), to } => write!(f, "the leader changed from {from} to {to}"),
            Self::Leader { from: None, to } => write!(f, "the leader is now {to}"),
            Self::Voters { before: Some(before), after } => {
                write!(f, "the voters changed from {} to {}", format_nodes(before), format_nodes(after))
            }
            Self::Voters { before: None, after } => write!(f, "the voters are now {}", format_nodes(after)),
            Self::Cluster { before: Some(before), after } => {
                write!(f, "the members changed from {} to {}", format_nodes(before), format_nodes(after))
            }
            Self::Cluster { before: None, after } => write!(f, "the members are now {}", format_nodes(after)),
            Self::Drained { node, drained: true } => {
                write!(f, "{node} is drained: it accepts no clients, and other nodes lead its queues")
            }
            Self::Drained { node, drained: false } => write!(f, "{node} accepts clients again"),
        }
    }
}

/// Formats node ids as "n1, n3", or "none" if the list is empty.
pub fn format_nodes(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        return "none".to_owned();
    }
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
