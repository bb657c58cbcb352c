//! Peer addresses and feature levels ([`crate::level`]), as known to this node.

use std::time::Duration;

use super::Cluster;
use crate::{
    level,
    platform::{NodeId, Platform},
    replication::is_responsive,
    routing::{Hashing, MetaOperation, Refusal, User},
};

const LEVEL_TIMEOUT: Duration = Duration::from_secs(30);
const LEVEL_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl<P: Platform> Cluster<P> {
    /// Returns the members not known to support `level`. This includes members that have not connected since this node
    /// started.
    fn older_than(&self, level: u32) -> Vec<NodeId> {
        if planted!(self.platform(), level == 0, NewTooSoon => true) {
            return Vec::new();
        }
        let own = self.platform().node();
        let others = self.nodes().into_iter().filter(|node| *node != own);
        others.filter(|node| self.inner.links.level(*node).is_none_or(|known| known < level)).collect()
    }

    /// Returns the last address at which `node` was reached, or else the address given when it joined.
    pub(crate) fn address_of(&self, node: NodeId) -> Option<String> {
        let joined = || self.meta().joined().find(|(other, _)| *other == node).map(|(_, address)| address.to_owned());
        self.inner.links.address(node).or_else(joined)
    }

    /// The number of members that have connected to this node and sent a message recently, including this node.
    pub(crate) fn online_count(&self) -> usize {
        let own = self.platform().node();
        let links = &self.inner.links;
        let is_online = |node: &NodeId| *node == own || links.level(*node).is_some() && is_responsive(links, *node);
        self.nodes().into_iter().filter(is_online).count()
    }

    /// Returns the peers that belong to a different cluster with the same initial members.
    pub(crate) fn other_cluster_nodes(&self) -> Vec<NodeId> {
        self.inner.links.other_cluster_nodes()
    }

    /// Whether all members are known to have `level`.
    pub(crate) fn all_have(&self, level: u32) -> bool {
        self.older_than(level).is_empty()
    }

    /// Whether a feature of `level` can be used: all members have it, or the cluster already refuses older nodes.
    pub(crate) fn supports(&self, level: u32) -> bool {
        level <= self.inner.links.required() || self.all_have(level)
    }

    /// Checks that all members support `operation`.
    ///
    /// # Errors
    /// Fails if a member's feature level is too low or unknown.
    pub(crate) fn check_level(&self, operation: &MetaOperation) -> Result<(), Refusal> {
        // The cluster already refuses nodes below this level.
        if operation.level() <= self.inner.links.required() {
            return Ok(());
        }
        match self.older_than(operation.level())[..] {
            [] => Ok(()),
            [node, ..] => {
                let text = format!("{node} is an older Warren, or away, and may not understand this: upgrade it first");
                Err(Refusal::precondition_failed(text))
            }
        }
    }

    /// Waits up to [`LEVEL_TIMEOUT`] until all members are known to support `operation`. Just after startup, their
    /// levels may be unknown.
    pub(crate) async fn await_level(&self, operation: &MetaOperation) {
        let deadline = self.platform().now() + LEVEL_TIMEOUT;
        while self.check_level(operation).is_err() && self.platform().now() < deadline {
            self.platform().sleep(LEVEL_POLL_INTERVAL).await;
        }
    }

    /// Creates a user record, hashing the password with the strongest algorithm that all members support.
    pub(crate) async fn user(&self, password: String, tags: Vec<String>) -> User {
        let random = || self.platform().random().to_le_bytes();
        if let [node, ..] = self.older_than(level::ARGON2)[..] {
            tracing::info!(
                "{node} runs an older version or is unreachable: hashing the password with SHA-256 instead of Argon2"
            );
            let [a, b, c, d, ..] = random();
            return User::with_password([a, b, c, d], password.as_bytes(), tags);
        }
        let salt = [random(), random()].concat();
        let memory = self.inner.config.password_memory;
        let hash = move || Hashing::argon2(&salt, password.as_bytes(), memory);
        User { password: self.platform().compute(hash).await, hashing: Hashing::Argon2, tags }
    }
}
