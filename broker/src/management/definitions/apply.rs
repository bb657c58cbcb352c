//! Applies entries to the cluster. Independent entries are proposed together.

use std::time::Duration;

use super::{
    Definitions,
    entry::{Change, Entry, List},
};
use crate::{
    cluster::Cluster,
    management::join::join_all,
    platform::Platform,
    routing::{AccessChange, MetaOperation, Refusal},
};

/// The most exchanges, queues or bindings that are proposed at once.
const BATCH: usize = 256;

/// An import on a running node fails if one batch takes longer than this.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Why an import stopped. The entries that were applied before stay.
pub(in crate::management) enum ApplyError {
    /// One line for each entry that the cluster refused. All other entries are imported.
    Refused(Vec<String>),
    /// The cluster made no progress for `timeout`.
    Stalled { done: usize, total: usize, timeout: Duration },
}

/// Applies all entries. Queues and exchanges that exist already stay unchanged, as in RabbitMQ.
pub(in crate::management) async fn apply<P: Platform>(
    definitions: &Definitions,
    cluster: &Cluster<P>,
) -> Result<(), ApplyError> {
    let mut done = 0;
    let mut refused = Vec::new();
    for batch in batches(&definitions.entries) {
        tokio::select! {
            biased;
            failed = apply_batch(batch, cluster) => {
                refused.extend(failed.iter().map(|(entry, refusal)| entry.report(&refusal.text)));
            }
            () = cluster.platform().sleep(BATCH_TIMEOUT) => {
                return Err(ApplyError::Stalled { done, total: definitions.entries.len(), timeout: BATCH_TIMEOUT });
            }
        }
        done += batch.len();
    }
    if refused.is_empty() { Ok(()) } else { Err(ApplyError::Refused(refused)) }
}

pub(super) fn batches(entries: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    let independent =
        |a: &Entry, b: &Entry| a.list == b.list && matches!(a.list, List::Exchanges | List::Queues | List::Bindings);
    entries.chunk_by(independent).flat_map(|alike| alike.chunks(BATCH))
}

/// Applies the entries concurrently, and returns those that were refused. Pends while the cluster has no majority.
pub(super) async fn apply_batch<'a, P: Platform>(
    batch: &'a [Entry],
    cluster: &Cluster<P>,
) -> Vec<(&'a Entry, Refusal)> {
    let apply = async |entry: &'a Entry| entry.apply(cluster).await.err().map(|refusal| (entry, refusal));
    join_all(batch.iter().map(&apply)).await.into_iter().flatten().collect()
}

impl Entry {
    /// The operation of this entry that may need a feature level. A plain password needs none: its hash is chosen to
    /// suit all members.
    pub(super) fn gated_operation<P: Platform>(&self, cluster: &Cluster<P>) -> Option<MetaOperation> {
        match &self.change {
            Change::Vhost { name, default_queue_type } => cluster.meta().change_of_default(name, *default_queue_type),
            Change::User { name, user } => {
                let user = Some(user.hashed()?.clone());
                Some(MetaOperation::Access(AccessChange::User { name: name.clone(), user }))
            }
            Change::Meta(operation) if operation.level() > 0 => Some(operation.clone()),
            Change::Meta(_) | Change::Queue { .. } => None,
        }
    }

    /// Checks that all members have the feature level that the entry needs.
    ///
    /// # Errors
    /// Fails if a member's level is too low or unknown.
    pub(super) fn check_level<P: Platform>(&self, cluster: &Cluster<P>) -> Result<(), Refusal> {
        self.gated_operation(cluster).map_or(Ok(()), |operation| cluster.check_level(&operation))
    }

    /// Removes the default queue type from a virtual host entry, so that older members can apply it.
    pub(super) fn drop_default_queue_type(&mut self) {
        if let Change::Vhost { default_queue_type, .. } = &mut self.change {
            *default_queue_type = None;
            self.json["default_queue_type"].take();
        }
    }

    async fn apply<P: Platform>(&self, cluster: &Cluster<P>) -> Result<(), Refusal> {
        let (result, exists) = match &self.change {
            Change::Vhost { name, .. } => {
                cluster.change(MetaOperation::AddVhost { name: name.clone() }).await?;
                let Some(set_default) = self.gated_operation(cluster) else { return Ok(()) };
                return cluster.change(set_default).await;
            }
            Change::User { name, user } => {
                let user = Some(user.clone().into_user(cluster).await);
                return cluster.change(MetaOperation::Access(AccessChange::User { name: name.clone(), user })).await;
            }
            Change::Queue { full_name, spec } => {
                let spec = cluster.with_defaults(full_name, spec, None);
                let result = cluster.define_queue(full_name, &spec).await;
                (result, cluster.meta().queue(full_name).is_some())
            }
            Change::Meta(operation @ MetaOperation::DeclareExchange { name, .. }) => {
                let result = cluster.change(operation.clone()).await;
                (result, cluster.meta().exchange(name).is_some())
            }
            Change::Meta(operation) => return cluster.change(operation.clone()).await,
        };
        match result {
            Err(refusal) if exists => {
                tracing::info!("{}", self.report(&format!("exists already and stays unchanged: {refusal}")));
                Ok(())
            }
            result => result,
        }
    }
}
