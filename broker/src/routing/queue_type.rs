//! The default queue type of a virtual host: the type of a new queue whose declaration names none.
//!
//! Every durable queue is replicated, whatever its type. The type selects the policies and the default delivery limit.
//! The declaring node adds it to the queue's arguments, so a later change of the default does not affect the queue.

use serde::{Deserialize, Serialize};

use super::{MetaOperation, MetaState, QueueSpec, Value, split};

/// The argument that names the type of a queue.
pub(crate) const QUEUE_TYPE: &str = "x-queue-type";

/// A supported value of `x-queue-type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueType {
    Classic,
    Quorum,
}

impl QueueType {
    pub(crate) const ALL: [Self; 2] = [Self::Classic, Self::Quorum];

    /// RabbitMQ's name for the type.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Quorum => "quorum",
        }
    }
}

impl QueueSpec {
    /// As in RabbitMQ, the default applies only to a declaration that is valid for a quorum queue.
    pub(crate) fn takes_default_type(&self) -> bool {
        self.is_replicated() && !self.auto_delete && !self.arguments.contains_key(QUEUE_TYPE)
    }
}

impl MetaState {
    /// `spec` of the new queue `full_name`, with the default type of its virtual host.
    pub(crate) fn with_default_type(&self, full_name: &str, spec: &QueueSpec) -> QueueSpec {
        let mut spec = spec.clone();
        let kind = self.default_queue_type(split(full_name).0);
        if kind == QueueType::Quorum && spec.takes_default_type() {
            spec.arguments.insert(QUEUE_TYPE.to_owned(), Value::text(kind.name()));
        }
        spec
    }

    /// The operation that gives a virtual host the `wanted` default. `None` if nothing has to change, so that a
    /// cluster with older members accepts "classic".
    pub(crate) fn change_of_default(&self, vhost: &str, wanted: Option<QueueType>) -> Option<MetaOperation> {
        let kind = wanted.filter(|kind| *kind != self.default_queue_type(vhost))?;
        Some(MetaOperation::SetDefaultQueueType { vhost: vhost.to_owned(), kind })
    }
}
