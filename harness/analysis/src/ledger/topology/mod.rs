//! The queues, exchanges and bindings of a run over time, from the wire and from the broker's definitions.

mod interim;
mod lifetimes;
mod replay;
mod route;
mod rules;

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

pub use ferret_check::fates::Subscribers;
pub(crate) use ferret_check::fates::{Certainty, RemovalCause};
use ferret_events::QueueId;
use ferret_scenario::QueueKind;
use serde_json::Value;

use self::lifetimes::Lifetimes;
pub use self::{
    interim::PolicyWatch,
    lifetimes::{Window, bound},
    route::Route,
    rules::{Policies, QueueRules},
};
pub(crate) use self::{
    interim::{PolicyChange, Residence},
    rules::ExchangeRules,
};
use crate::ledger::{
    message::Table,
    recording::{Name, Recording, Time},
};

pub struct QueueSpec {
    pub durable: bool,
    pub exclusive: bool,
    pub auto_delete: bool,
    pub arguments: Table,
}

pub struct ExchangeSpec {
    pub kind: String,
    pub arguments: Table,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    Queue(QueueId),
    Exchange(Name),
}

pub struct Binding {
    source: Name,
    key: String,
    to: Destination,
    arguments: Table,
}

impl Binding {
    pub fn new(source: Name, key: &str, to: Destination, mut arguments: Table) -> Self {
        arguments.sort_keys();
        Self { source, key: key.to_owned(), to, arguments }
    }
}

pub enum Change {
    /// The queue is `None` until the broker has named it. A passive declaration has no spec.
    DeclareQueue(Option<QueueId>, Option<QueueSpec>),
    DeleteQueue(QueueId),
    Purge(QueueId),
    DeclareExchange(Name, ExchangeSpec),
    DeleteExchange(Name),
    Bind(Binding),
    Unbind(Binding),
}

impl Change {
    pub fn declared_queue(&self) -> Option<QueueId> {
        if let Self::DeclareQueue(queue, _) = self { *queue } else { None }
    }
}

/// An export in the format of RabbitMQ's `GET /api/definitions`.
pub struct Definitions {
    export: Value,
    changes: Vec<Change>,
}

impl Definitions {
    /// Reads `export`, and gives its queues their ids in `recording`.
    pub fn read(export: Value, recording: &mut Recording) -> Self {
        let name = |entry: &Value, field: &str| {
            Name::new(entry["vhost"].as_str().unwrap_or("/"), entry[field].as_str().unwrap_or_default())
        };
        let arguments = |entry: &Value| entry["arguments"].as_object().cloned().unwrap_or_default();
        let mut changes = Vec::new();
        for entry in entries(&export, "queues") {
            let durable = entry["durable"] != false;
            let auto_delete = entry["auto_delete"] == true;
            let mut spec = QueueSpec { durable, exclusive: false, auto_delete, arguments: arguments(entry) };
            spec.arguments.entry("x-queue-type").or_insert_with(|| entry["type"].clone());
            changes.push(Change::DeclareQueue(Some(recording.add_queue(name(entry, "name"))), Some(spec)));
        }
        for entry in entries(&export, "exchanges") {
            let spec = ExchangeSpec {
                kind: entry["type"].as_str().unwrap_or("direct").to_owned(),
                arguments: arguments(entry),
            };
            changes.push(Change::DeclareExchange(name(entry, "name"), spec));
        }
        for entry in entries(&export, "bindings") {
            let to = match name(entry, "destination") {
                exchange if entry["destination_type"] == "exchange" => Destination::Exchange(exchange),
                queue => Destination::Queue(recording.add_queue(queue)),
            };
            let key = entry["routing_key"].as_str().unwrap_or_default();
            changes.push(Change::Bind(Binding::new(name(entry, "source"), key, to, arguments(entry))));
        }
        Self { export, changes }
    }
}

fn entries<'a>(export: &'a Value, list: &str) -> impl Iterator<Item = &'a Value> {
    export[list].as_array().into_iter().flatten()
}

/// The broker's definitions before the application started and after it ended, where they are available.
#[derive(Default)]
pub struct Exports {
    pub before: Option<Rc<Definitions>>,
    pub after: Option<Rc<Definitions>>,
}

/// An event that removes the messages of a queue.
#[derive(Clone, Copy)]
pub struct Removal {
    pub window: Window,
    pub cause: RemovalCause,
    /// The number of ready messages that the broker reported.
    pub messages: Option<u32>,
}

#[derive(Default)]
struct Queue {
    lifetimes: Lifetimes<QueueRules>,
    removals: Vec<Removal>,
    was_bound: bool,
}

#[derive(Default)]
struct Exchange {
    lifetimes: Lifetimes<ExchangeRules>,
    /// Indexes into [`Topology::bindings`], by binding key, then by destination and encoded arguments.
    bindings: BTreeMap<String, BTreeMap<(Destination, String), usize>>,
}

pub struct Topology<'a> {
    recording: &'a Recording,
    policies: Policies,
    /// By [`QueueId`].
    queues: Vec<Queue>,
    exchanges: BTreeMap<Name, Exchange>,
    bindings: Vec<Lifetimes<&'a Table>>,
    /// When the application removed a binding or an exchange.
    unbinds: BTreeSet<Time>,
    /// The list of exchanges is complete, so an unknown exchange does not exist.
    knows_all_exchanges: bool,
    unknown_rules: QueueRules,
    /// The broker's definitions, including its policies, are known.
    pub has_definitions: bool,
}

impl Topology<'_> {
    /// Returns whether this topology was built from `recording`.
    pub(crate) fn is_of(&self, recording: &Recording) -> bool {
        std::ptr::eq(self.recording, recording)
    }

    pub fn rules(&self, queue: QueueId, at: Time) -> &QueueRules {
        self.queues[queue.0 as usize].lifetimes.value(at).unwrap_or(&self.unknown_rules)
    }

    /// Returns the rules of each queue that can have had this name within `window`. There is at least one set.
    pub(crate) fn rules_within(&self, queue: QueueId, window: Window) -> Vec<&QueueRules> {
        let mut all: Vec<&QueueRules> = self.queues[queue.0 as usize].lifetimes.values_within(window).collect();
        if all.is_empty() {
            all.push(self.rules(queue, window.earliest));
        }
        all
    }

    /// Returns the type that `queue` gets if `spec` creates it.
    pub(crate) fn declared_kind(&self, queue: QueueId, spec: &QueueSpec) -> QueueKind {
        self.policies.queue(self.recording.queue(queue), spec).kind
    }

    /// See [`Policies::ignored_by_rabbitmq`].
    pub(crate) fn ignored_policy(&self, queue: QueueId, spec: &QueueSpec) -> Option<String> {
        self.policies.ignored_by_rabbitmq(self.recording.queue(queue), spec)
    }

    /// Returns the purges and deletions of `queue` in chronological order.
    pub(crate) fn removals(&self, queue: QueueId) -> &[Removal] {
        &self.queues[queue.0 as usize].removals
    }

    /// Whether the queue is temporary and receives only messages that name it.
    pub fn is_reply_queue(&self, queue: QueueId, at: Time) -> bool {
        self.rules(queue, at).is_temporary() && !self.queues[queue.0 as usize].was_bound
    }

    /// Whether the application may have removed an unknown binding to `queue` within the window.
    pub(crate) fn may_have_unbound(&self, queue: QueueId, from: Time, to: Time) -> bool {
        let deletes = |removal: &Removal| removal.cause != RemovalCause::Purge && removal.window.overlaps(from, to);
        self.unbinds.range(from..=to).next().is_some() || self.removals(queue).iter().any(deletes)
    }
}
