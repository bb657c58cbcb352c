//! A node's report of its local state: clients, transient queues and resource use.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    cluster::{Cluster, ConnectionStatus, LocalQueue},
    platform::{NodeId, Platform},
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    pub node: NodeId,
    pub version: String,
    /// The time since the process started.
    pub uptime: Duration,
    /// The process's memory use in bytes, if the operating system reports it.
    pub memory: Option<u64>,
    /// The bytes of messages that the node's queues hold in memory.
    pub contents: u64,
    /// Whether the node's free disk space is low enough to block publishers.
    pub disk_is_low: bool,
    /// The number of connections opened since the process started.
    pub connections_total: u64,
    pub connections: Vec<ConnectionStatus>,
    pub queues: Vec<LocalQueue>,
}

impl NodeReport {
    pub(crate) fn collect<P: Platform>(cluster: &Cluster<P>) -> Self {
        let platform = cluster.platform();
        let now = platform.now();
        Self {
            node: cluster.session().node,
            version: match platform.build() {
                Some(build) => format!("{} build {build}", env!("CARGO_PKG_VERSION")),
                None => env!("CARGO_PKG_VERSION").to_owned(),
            },
            uptime: now,
            memory: platform.memory_used(),
            contents: cluster.memory_bytes(),
            disk_is_low: cluster.disk_is_low(),
            connections_total: cluster.clients().total(),
            connections: cluster.clients().status(now),
            queues: cluster.local_queues(),
        }
    }
}
