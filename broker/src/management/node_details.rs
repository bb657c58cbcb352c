//! Node-local details that `NodeReport` lacks, such as resource limits and the message rates of transient queues. They
//! are sent as JSON, so later versions can add fields.

use serde_json::{Map, Value as Json, json};

use super::Management;
use crate::platform::{Disk, GroupId, Platform};

/// The API path from which other nodes fetch this node's details.
pub(super) const NODE_DETAILS_PATH: &str = "/api/nodes/here";

impl<P: Platform> Management<P> {
    /// Counts the Raft groups whose leader this node does not know. This node's clients cannot use these groups, even
    /// if other nodes know a leader.
    fn groups_without_leader(&self) -> usize {
        let meta = self.cluster.meta();
        let replicated = meta.queues().map(|(_, queue)| queue.group).filter(|group| !group.is_transient());
        replicated.chain([GroupId::META]).filter(|group| !self.cluster.has_leader(*group)).count()
    }

    pub(super) async fn node_details(&self) -> Json {
        let platform = self.cluster.platform();
        let config = &self.server.config;
        let (clients, clients_max) = self.server.connection_slots();
        let (open, files_max) = platform.files_open().unzip();
        let free = platform.disk().free().await.ok().flatten();
        let queue = |name: &str, status| (name.to_owned(), self.rates.queue_stats(name, status));
        let queues: Map<String, Json> =
            self.cluster.local_queues().iter().map(|it| queue(&it.name, it.status)).collect();
        json!({
            "node": {
                "disk_free": free, "disk_free_limit": self.cluster.disk_min(), "mem_limit": config.contents_max,
                "fd_used": open, "fd_total": files_max,
                "sockets_used": clients, "sockets_total": clients_max,
            },
            "queues": queues,
            "accepts_clients": self.server.is_open(),
            "definitions": {"failed": self.import.failed.get(), "waiting": self.import.waiting.get()},
            "groups_without_leader": self.groups_without_leader(),
        })
    }
}
