//! Applies definitions: metadata changes and queue declarations that are not tied to a client connection.

use std::collections::BTreeSet;

use super::Cluster;
use crate::{
    level,
    platform::{GroupId, Platform},
    replication::is_responsive,
    routing::{
        DEFAULT_GROUP_SIZE, MetaOperation, MetaOutcome, Placement, QueueSpec, Refusal, delay_queue, place_avoiding,
        split,
    },
};

impl<P: Platform> Cluster<P> {
    /// Changes the metadata, and retries if the outcome is unknown. Waits while no leader is reachable.
    ///
    /// # Errors
    /// Fails if the change is refused, or a member is too old to support it.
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
            Some(limit) => {
                let (vhost, name) = split(name);
                spec.with_default_limit(limit, self.meta().policies(), vhost, name)
            }
            None => spec,
        }
    }

    /// Declares a non-exclusive queue.
    ///
    /// # Errors
    /// Fails if a queue with this name exists with different properties.
    pub(crate) async fn define_queue(&self, name: &str, spec: &QueueSpec) -> Result<(), Refusal> {
        if !spec.is_replicated() {
            let (_, created) = self.declare_transient(name, spec, None).await;
            let existing = self.meta().queue(name).map(|existing| existing.spec.clone());
            return existing.filter(|_| !created).map_or(Ok(()), |existing| spec.equivalent(name, &existing));
        }
        let placement = self.placement(spec.group_size().unwrap_or(DEFAULT_GROUP_SIZE)).await;
        self.change(MetaOperation::DeclareQueue { name: name.to_owned(), spec: spec.clone(), placement }).await?;
        match self.meta().queue(name) {
            Some(existing) => spec.equivalent(name, &existing.spec),
            // The queue was deleted concurrently.
            None => Ok(()),
        }
    }

    /// Declares the internal queues in which these delayed exchanges store messages until they are due. A refusal is
    /// only logged, because the exchange may just have been deleted.
    pub(crate) async fn define_waiting_queues(&self, exchanges: BTreeSet<String>) {
        for exchange in exchanges {
            let (name, spec) = delay_queue(&exchange);
            if let Err(refusal) = self.define_queue(&name, &spec).await {
                tracing::debug!(%exchange, %refusal, "cannot declare the queue of a delayed exchange");
            }
        }
    }

    /// Returns whether `group` is the internal queue of a delayed exchange.
    pub(crate) fn is_waiting_queue(&self, group: GroupId) -> bool {
        self.meta().queue_of(group).is_some_and(|(_, queue)| queue.spec.waits_for().is_some())
    }

    /// Chooses the voters and learners of a new queue.
    ///
    /// A newly joined node is only a learner until it votes in the metadata group. Until then it does not know which
    /// queues exist, and would treat a new queue as one whose log it may have lost.
    pub(crate) async fn placement(&self, size: u32) -> Placement {
        let mut nodes = self.nodes();
        let own = self.platform().node();
        let has_grown = self.meta().joined().next().is_some();
        let mut newcomers = Vec::new();
        if has_grown && let Some(meta) = self.driver().status(GroupId::META).await {
            (nodes, newcomers) = nodes.into_iter().partition(|node| meta.members.voters.contains(node));
        }
        if nodes.is_empty() {
            // All metadata voters are being removed.
            nodes.append(&mut newcomers);
        }
        let offline =
            nodes.iter().copied().filter(|node| !is_responsive(&self.inner.links, *node)).collect::<BTreeSet<_>>();
        let mut placement = place_avoiding(&nodes, &offline, own, size);
        placement.learners.extend(newcomers);
        placement.learners.sort_unstable();
        placement
    }
}
