//! Definitions: what is laid down for the cluster, and not asked for by a client that goes on to use it.

use std::collections::BTreeSet;

use super::Cluster;
use crate::{
    level,
    platform::{GroupId, Platform},
    replication::heard_lately,
    routing::{
        DEFAULT_GROUP_SIZE, MetaOperation, MetaOutcome, Placement, QueueSpec, Refusal, place_around, split,
        waiting_queue,
    },
};

impl<P: Platform> Cluster<P> {
    /// Changes the metadata, again if what came of it is not known. Pends as long as there is no leader within reach.
    ///
    /// # Errors
    /// If the change is refused, or a node of the cluster is too old for it.
    pub(crate) async fn change(&self, operation: MetaOperation) -> Result<(), Refusal> {
        self.check_level(&operation)?;
        loop {
            match self.change_meta(operation.clone()).await {
                MetaOutcome::Refused(refusal) => return Err(refusal),
                MetaOutcome::Missed => {}
                _ => return Ok(()),
            }
        }
    }

    /// The declaration of a new queue, with every default that all members support.
    pub(crate) fn with_defaults(&self, name: &str, spec: &QueueSpec, delivery_limit: Option<u32>) -> QueueSpec {
        let mut spec = self.meta().with_default_type(name, spec);
        if self.supports(level::QUORUM_DEFAULTS) {
            spec = spec.with_quorum_defaults();
        }
        match delivery_limit.filter(|_| self.supports(level::DEFAULT_LIMIT)) {
            Some(limit) => spec.with_default_limit(limit, self.meta().policies(), split(name)),
            None => spec,
        }
    }

    /// Makes a queue exist that is no connection's own.
    ///
    /// # Errors
    /// If there is another one of that name.
    pub(crate) async fn define_queue(&self, name: &str, spec: &QueueSpec) -> Result<(), Refusal> {
        if !spec.is_replicated() {
            let (_, created) = self.declare_transient(name, spec, None).await;
            let there = self.meta().queue(name).map(|there| there.spec.clone());
            return there.filter(|_| !created).map_or(Ok(()), |there| spec.equivalent(name, &there));
        }
        let placement = self.placement(spec.group_size().unwrap_or(DEFAULT_GROUP_SIZE)).await;
        self.change(MetaOperation::DeclareQueue { name: name.to_owned(), spec: spec.clone(), placement }).await?;
        match self.meta().queue(name) {
            Some(there) => spec.equivalent(name, &there.spec),
            // Deleted this moment.
            None => Ok(()),
        }
    }

    /// Makes the queues in which these delayed exchanges keep what is to come later. One whose exchange was deleted
    /// this moment is not needed.
    pub(crate) async fn define_waiting_queues(&self, exchanges: BTreeSet<String>) {
        for exchange in exchanges {
            let (name, spec) = waiting_queue(&exchange);
            if let Err(refusal) = self.define_queue(&name, &spec).await {
                tracing::debug!(%exchange, %refusal, "no queue for what is to come later");
            }
        }
    }

    /// Whether messages only wait in the queue until they are due.
    pub(crate) fn is_waiting_queue(&self, group: GroupId) -> bool {
        self.meta().queue_of(group).is_some_and(|(_, queue)| queue.spec.waits_for().is_some())
    }

    /// Where a new queue goes. Who has just joined the cluster has no vote until it votes in the metadata too: it is
    /// yet to learn which queues there are, and takes a new one for one that its disk may have forgotten.
    pub(crate) async fn placement(&self, size: u32) -> Placement {
        let (mut nodes, own) = (self.nodes(), self.platform().node());
        let has_grown = self.meta().joined().next().is_some();
        let mut newcomers = Vec::new();
        if has_grown && let Some(meta) = self.driver().status(GroupId::META).await {
            (nodes, newcomers) = nodes.into_iter().partition(|node| meta.members.voters.contains(node));
        }
        if nodes.is_empty() {
            // All who vote are on their way out.
            nodes.append(&mut newcomers);
        }
        let away = nodes.iter().copied().filter(|node| !heard_lately(&self.inner.links, *node)).collect();
        let mut placement = place_around(&nodes, &away, own, size);
        placement.learners.extend(newcomers);
        placement.learners.sort_unstable();
        placement
    }
}
