//! Metadata types of formats 1 and 2. Exchanges and queues had fewer properties, and a binding had only a queue and a
//! routing key.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Arguments, Binding, Destination, Exchange, ExchangeKind, ExchangeSpec, Home, Placement, QueueRecord, QueueSpec,
    Value, queue::GROUP_SIZE, snapshot::Saved,
};
use crate::{
    platform::{GroupId, NodeId},
    session::Sessions,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeSpec2 {
    pub kind: ExchangeKind,
    pub durable: bool,
    pub auto_delete: bool,
}

impl From<ExchangeSpec2> for ExchangeSpec {
    fn from(ExchangeSpec2 { kind, durable, auto_delete }: ExchangeSpec2) -> Self {
        Self { durable, auto_delete, ..Self::durable(kind) }
    }
}

/// A queue declaration in formats 1 and 2, in which every queue was durable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSpec2 {
    pub group_size: Option<u32>,
}

impl From<QueueSpec2> for QueueSpec {
    fn from(QueueSpec2 { group_size }: QueueSpec2) -> Self {
        let arguments = group_size.map(|size| (GROUP_SIZE.to_owned(), Value::Integer(size.into())));
        Self { arguments: arguments.into_iter().collect::<BTreeMap<_, _>>(), ..Self::default() }
    }
}

#[derive(Deserialize)]
struct Exchange2 {
    spec: ExchangeSpec2,
    bindings: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Deserialize)]
struct QueueRecord2 {
    group: GroupId,
    spec: QueueSpec2,
    placement: Placement,
}

/// A format 1 metadata snapshot, which has no cluster id.
#[derive(Deserialize)]
pub(super) struct Saved1 {
    exchanges: BTreeMap<String, Exchange2>,
    queues: BTreeMap<String, QueueRecord2>,
    next_group: u64,
    sessions: Sessions,
    members: BTreeMap<NodeId, Option<String>>,
    removed: BTreeSet<NodeId>,
}

#[derive(Deserialize)]
pub(super) struct Saved2 {
    exchanges: BTreeMap<String, Exchange2>,
    queues: BTreeMap<String, QueueRecord2>,
    next_group: u64,
    sessions: Sessions,
    members: BTreeMap<NodeId, Option<String>>,
    removed: BTreeSet<NodeId>,
    cluster: Option<u64>,
}

impl From<Saved1> for Saved2 {
    fn from(Saved1 { exchanges, queues, next_group, sessions, members, removed }: Saved1) -> Self {
        Self { exchanges, queues, next_group, sessions, members, removed, cluster: None }
    }
}

impl From<Saved2> for Saved {
    fn from(Saved2 { exchanges, queues, next_group, sessions, members, removed, cluster }: Saved2) -> Self {
        // Start from the current predeclared exchanges, so that exchanges added after format 2 exist too.
        let mut saved = Self::predeclared();
        for (name, Exchange2 { spec, bindings }) in exchanges {
            let mut exchange = Exchange::new(spec.into());
            for (routing_key, queues) in bindings {
                for queue in queues {
                    let to = Destination::Queue(queue);
                    let routing_key = routing_key.clone();
                    exchange.bind(&Binding { to, routing_key, arguments: Arguments::new() });
                }
            }
            saved.exchanges.insert(name, (exchange.spec.clone(), exchange.bindings().clone()));
        }
        saved.queues = queues
            .into_iter()
            .map(|(name, QueueRecord2 { group, spec, placement })| {
                (name, QueueRecord { group, spec: spec.into(), home: Home::Replicated(placement) })
            })
            .collect::<BTreeMap<_, _>>();
        Self { next_group, sessions, members, removed, cluster, ..saved }
    }
}
