//! Encodes and decodes metadata snapshots.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Access, Arguments, Binding, ExchangeKind, ExchangeSpec, MetaState, Policy, PolicyKey, QueueRecord,
    formats::{Saved1, Saved2},
    state::FIRST_QUEUE_GROUP,
};
use crate::{
    format,
    platform::{GroupId, NodeId},
    session::Sessions,
};

/// The snapshot format used while [`AccessAndPolicies`] is empty. Format 4 appends that data.
const FORMAT_WITHOUT_POLICIES: u8 = 3;

/// The serialized metadata, without derived data such as indexes.
#[derive(Serialize, Deserialize)]
pub(super) struct Saved {
    pub(super) exchanges: BTreeMap<String, (ExchangeSpec, BTreeSet<Binding>)>,
    pub(super) queues: BTreeMap<String, QueueRecord>,
    pub(super) next_group: u64,
    pub(super) sessions: Sessions,
    pub(super) members: BTreeMap<NodeId, Option<String>>,
    pub(super) removed: BTreeSet<NodeId>,
    pub(super) cluster: Option<u64>,
    #[serde(skip)]
    pub(super) ruled: AccessAndPolicies,
    /// The virtual hosts whose default queue type is quorum. From format 10 on, they follow `ruled`.
    #[serde(skip)]
    pub(super) quorum_vhosts: BTreeSet<String>,
}

/// The part of a snapshot that holds users, permissions, policies, and the initial arguments that policies gave to
/// queues.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct AccessAndPolicies {
    pub(super) access: Access,
    pub(super) policies: BTreeMap<PolicyKey, Policy>,
    pub(super) begun_with: BTreeMap<GroupId, Arguments>,
}

impl Saved {
    /// Returns the initial metadata of a cluster, which has only the predeclared `amq.*` exchanges.
    pub(super) fn predeclared() -> Self {
        let exchange = |name: &str, spec| (name.to_owned(), (spec, BTreeSet::new()));
        let trace = ExchangeSpec { internal: true, ..ExchangeSpec::durable(ExchangeKind::Topic) };
        Self {
            exchanges: BTreeMap::from_iter([
                exchange("amq.direct", ExchangeSpec::durable(ExchangeKind::Direct)),
                exchange("amq.fanout", ExchangeSpec::durable(ExchangeKind::Fanout)),
                exchange("amq.topic", ExchangeSpec::durable(ExchangeKind::Topic)),
                exchange("amq.headers", ExchangeSpec::durable(ExchangeKind::Headers)),
                exchange("amq.match", ExchangeSpec::durable(ExchangeKind::Headers)),
                exchange("amq.rabbitmq.trace", trace),
            ]),
            queues: BTreeMap::new(),
            next_group: FIRST_QUEUE_GROUP,
            sessions: Sessions::default(),
            members: BTreeMap::new(),
            removed: BTreeSet::new(),
            cluster: None,
            ruled: AccessAndPolicies::default(),
            quorum_vhosts: BTreeSet::new(),
        }
    }
}

/// An error while restoring the metadata from a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("metadata snapshot does not decode: {0}")]
    Decode(#[from] postcard::Error),
    #[error("the metadata snapshot is of format {0}, which a later version of Warren wrote: start that version")]
    Version(u8),
}

impl MetaState {
    pub(crate) fn snapshot(&self) -> Bytes {
        let saved = self.saved();
        let version = format::for_metadata(self.level());
        let bytes = if version >= format::DEFAULT_QUEUE_TYPE {
            postcard::to_extend(&(&saved, &saved.ruled, &saved.quorum_vhosts), format::header(version))
        } else if saved.ruled == AccessAndPolicies::default() {
            postcard::to_extend(&saved, format::header(FORMAT_WITHOUT_POLICIES))
        } else {
            postcard::to_extend(&(&saved, &saved.ruled), format::header(version))
        };
        bytes.expect("maps, strings and integers always encode").into()
    }

    /// Restores the metadata from a snapshot.
    ///
    /// # Errors
    /// Fails if `snapshot` was not made by [`Self::snapshot`], or has a newer format.
    pub fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        let saved = match format::version(snapshot) {
            (1, bytes) => Saved2::from(postcard::from_bytes::<Saved1>(bytes)?).into(),
            (2, bytes) => postcard::from_bytes::<Saved2>(bytes)?.into(),
            (FORMAT_WITHOUT_POLICIES, bytes) => postcard::from_bytes(bytes)?,
            (format::USERS_AND_POLICIES | format::ARGON2 | format::WIDER_POLICIES, bytes) => {
                let (saved, ruled): (Saved, AccessAndPolicies) = postcard::from_bytes(bytes)?;
                Saved { ruled, ..saved }
            }
            (format::DEFAULT_QUEUE_TYPE, bytes) => {
                let (saved, ruled, quorum_vhosts): (Saved, AccessAndPolicies, _) = postcard::from_bytes(bytes)?;
                Saved { ruled, quorum_vhosts, ..saved }
            }
            (later, _) => return Err(RestoreError::Version(later)),
        };
        Ok(Self::from_saved(saved))
    }
}
