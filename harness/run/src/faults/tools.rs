//! The interface through which an operator works on another broker than Warren, with that broker's own tools.

use std::time::Duration;

use ferret_record::CommandRecord;
use warren_platform::NodeId;

/// The purpose of one command. Queues have the names of the scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Takes the node out of service.
    Drain,
    /// Returns the node to service, after a drain or after a runbook has stopped its broker or its listeners.
    Resume,
    TransferLeader {
        queue: String,
        to: NodeId,
    },
    Grow {
        queue: String,
        node: NodeId,
    },
    Shrink {
        queue: String,
        node: NodeId,
    },
    /// Stops the broker, and leaves its process running.
    Stop,
    /// Removes a stopped node from the cluster and from its queues.
    Forget(NodeId),
    /// Gives a node the replicas that it had when it was wiped.
    Restore(NodeId),
    /// A line of the user's runbook.
    Line(String),
}

/// An operation, and the node on whose machine it runs.
#[derive(Clone, Debug)]
pub struct Command {
    pub node: NodeId,
    pub operation: Operation,
    pub timeout: Duration,
    /// Whether the node has the current version, and so the current tools.
    pub is_upgraded: bool,
    /// Differs from that of each command that runs at the same time.
    pub slot: u32,
}

/// The last report of a running node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    pub service: Service,
    pub has_memory_alarm: bool,
    pub has_disk_alarm: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    Serving,
    Drained,
    /// Its listeners accept no clients.
    Suspended,
    /// Its process runs, and its broker is stopped.
    Stopped,
    /// A command has begun the exit of its process. The status remains after the exit.
    Halting,
}

impl NodeStatus {
    pub const HEALTHY: Self = Self { service: Service::Serving, has_memory_alarm: false, has_disk_alarm: false };
}

/// Returns the first lines of a command's output, on one line.
pub(super) fn output_excerpt(command: &CommandRecord) -> String {
    const CHARACTERS_MAX: usize = 400;
    let mut excerpt = Vec::from_iter(command.output.split_whitespace()).join(" ");
    if let Some((end, _)) = excerpt.char_indices().nth(CHARACTERS_MAX) {
        excerpt.replace_range(end.., "…");
    }
    if excerpt.is_empty() { "it has printed nothing".to_owned() } else { format!("its output: {excerpt}") }
}
