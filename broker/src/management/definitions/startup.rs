//! The import of `serve --definitions`.
//!
//! The node imports every entry that it can, and then accepts clients. It does not exit over the remaining entries:
//! all nodes usually have the same file, and the remedy often needs a running cluster. It reports them in its log and
//! in its health checks, and imports each one as soon as that is possible.

use std::{cell::Cell, collections::BTreeSet, convert::Infallible, time::Duration};

use super::{
    Definitions,
    apply::{apply_batch, batches},
    entry::{Change, Entry},
};
use crate::{amqp::Server, management::Management, platform::Platform, routing::MetaOperation};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How many entries of the node's definitions are not imported.
#[derive(Default)]
pub(crate) struct ImportStatus {
    /// Entries that refer to a missing object.
    pub(in crate::management) failed: Cell<usize>,
    /// Entries that wait for another entry, or until every member is known to support them.
    pub(in crate::management) waiting: Cell<usize>,
}

impl<P: Platform> Management<P> {
    /// Imports `definitions`, and returns the entries for [`Self::finish_import`]. Existing users and their permissions
    /// stay unchanged, because their passwords may have been changed since the file was written.
    pub(crate) async fn import_at_start(&self, mut definitions: Definitions) -> Vec<Entry> {
        let cluster = &self.cluster;
        let server = &*self.server;
        let users: BTreeSet<String> = cluster.meta().access().users().map(|(name, _)| name.to_owned()).collect();
        definitions.entries.retain(|entry| match &entry.change {
            Change::User { name, .. } => !users.contains(name),
            Change::Meta(MetaOperation::Access(change)) => !users.contains(change.user()),
            _ => true,
        });
        let mut unresolved = definitions.take_unresolved(|object| object.exists(server));
        if definitions.skip_unsupported {
            unresolved.drain(..).for_each(|(_, line)| tracing::warn!("definitions: skipped {line}"));
            definitions.warnings().iter().for_each(|line| tracing::warn!("definitions: {line}"));
        }
        let gated = definitions.entries.iter().filter_map(|entry| entry.gated_operation(cluster));
        if let Some(newest) = gated.max_by_key(MetaOperation::level) {
            cluster.await_level(&newest).await;
        }
        let mut remaining = Vec::new();
        for batch in batches(&definitions.entries) {
            // A user that waits for a feature level does not exist yet, so its permissions wait too.
            if let [entry] = batch
                && !entry.references().iter().all(|object| object.exists(server))
            {
                remaining.push((entry.clone(), entry.report("depends on an entry that is not imported")));
                continue;
            }
            let refused = apply_batch(batch, cluster).await;
            remaining.extend(refused.into_iter().map(|(entry, refusal)| (entry.clone(), entry.report(&refusal.text))));
        }
        let (remaining, lines): (Vec<_>, Vec<_>) = remaining.into_iter().chain(unresolved).unzip();
        self.count_remaining(&remaining);
        lines.iter().for_each(|line| tracing::warn!("definitions: not imported: {line}"));
        match (self.import.failed.get(), self.import.waiting.get()) {
            (0, 0) => tracing::info!("the definitions are imported"),
            (0, _) => tracing::warn!(
                "the import of the definitions is incomplete. It continues when all members are upgraded and reachable"
            ),
            _ => tracing::error!(
                "the import of the definitions failed for the entries above, so this node reports that it is not \
                 ready. Create the missing objects, or restart the node with a corrected file or --skip-unsupported"
            ),
        }
        remaining
    }

    /// Imports each of the `remaining` entries once its references exist and all members support it. Never returns.
    pub(crate) async fn finish_import(&self, mut remaining: Vec<Entry>) -> Infallible {
        while !remaining.is_empty() {
            self.cluster.platform().sleep(RETRY_INTERVAL).await;
            for entry in std::mem::take(&mut remaining) {
                let is_imported = is_applicable(&entry, &self.server)
                    && apply_batch(std::slice::from_ref(&entry), &self.cluster).await.is_empty();
                remaining.extend((!is_imported).then_some(entry));
            }
            self.count_remaining(&remaining);
            if remaining.is_empty() {
                tracing::info!("the remaining definitions are imported");
            }
        }
        std::future::pending().await
    }

    fn count_remaining(&self, remaining: &[Entry]) {
        let delayed = remaining.iter().filter_map(Entry::defines).collect::<BTreeSet<_>>();
        let is_unresolved = |entry: &&Entry| {
            entry.references().iter().any(|object| !object.exists(&self.server) && !delayed.contains(object))
        };
        let failed = remaining.iter().filter(is_unresolved).count();
        self.import.failed.set(failed);
        self.import.waiting.set(remaining.len() - failed);
    }
}

fn is_applicable<P: Platform>(entry: &Entry, server: &Server<P>) -> bool {
    entry.references().iter().all(|object| object.exists(server)) && entry.check_level(&server.cluster).is_ok()
}
