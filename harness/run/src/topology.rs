//! Translates a scenario's exchanges and bindings into client requests.

use std::collections::BTreeMap;

use amq_protocol::types::{AMQPValue, FieldTable};
use ferret_clients::admin::{BindingSetup, BindingTarget, ExchangeSetup};
use ferret_engine::{millis, queue_id};
use ferret_events::{Change, ExchangeId, QueueId};
use ferret_scenario::{Admins, Binding, BindingPath, Exchange, ExchangeKind, Publishers, Request, Scenario};
use warren::routing::ALTERNATE_EXCHANGE;

/// Returns the changes that create the initial queues, exchanges and bindings. `only` restricts the queues and bindings
/// to one queue.
pub(super) fn initial_topology(scenario: &Scenario, only: Option<usize>) -> Vec<Change> {
    let of = |queue: &usize| only.is_none_or(|only| only == *queue);
    let queues = (0..scenario.queues.len()).filter(of);
    let mut changes: Vec<Change> = queues.map(|queue| Change::DeclareQueue { queue: queue_id(queue) }).collect();
    changes.extend((0..scenario.exchanges.len()).flat_map(|index| exchange_with_bindings(scenario, index, only)));
    changes
}

/// Returns the changes that declare an exchange and its bindings. `only` restricts the bindings to one queue.
fn exchange_with_bindings(scenario: &Scenario, index: usize, only: Option<usize>) -> impl Iterator<Item = Change> {
    let exchange = exchange_id(index);
    let of_file = &scenario.exchanges[index];
    let bound = of_file.numbered().filter(move |(binding, _)| only.is_none_or(|only| only == binding.queue));
    let binds = bound.map(move |(binding, number)| Change::Bind { exchange, queue: queue_id(binding.queue), number });
    [Change::DeclareExchange { exchange, fanout: of_file.kind == ExchangeKind::Fanout }].into_iter().chain(binds)
}

/// Returns the AMQP parameters for declaring an exchange and its bindings.
pub(super) fn exchange_setup(scenario: &Scenario, exchange: &Exchange) -> ExchangeSetup {
    let Exchange { name, kind, delayed, internal, alternate, .. } = exchange;
    let mut arguments = FieldTable::default();
    if *delayed {
        arguments.insert("x-delayed-type".into(), AMQPValue::LongString(kind.name().into()));
    }
    if let Some(alternate) = alternate {
        let name = scenario.exchanges[*alternate].name.as_str();
        arguments.insert(ALTERNATE_EXCHANGE.into(), AMQPValue::LongString(name.into()));
    }
    let binding = |(binding, number): (&Binding, u16)| {
        let leads = match binding.way {
            BindingPath::Straight => BindingTarget::ToQueue,
            BindingPath::Exchange(next) => BindingTarget::ToExchange(scenario.exchanges[next].name.clone()),
            BindingPath::Alternate => BindingTarget::ByDeclaration,
        };
        let key = binding.key(*kind, &scenario.queues);
        let arguments = binding.arguments();
        ((queue_id(binding.queue), number), BindingSetup { key, arguments, leads })
    };
    ExchangeSetup {
        name: name.clone(),
        kind: if *delayed { "x-delayed-message" } else { kind.name() },
        internal: *internal,
        arguments,
        key: (*kind == ExchangeKind::Fanout).then(String::new),
        bindings: exchange.numbered().map(binding).collect::<BTreeMap<_, _>>(),
    }
}

/// Returns the message headers that affect routing, including `x-delay`.
pub(super) fn headers(group: &Publishers) -> FieldTable {
    let mut headers = group.routing.table();
    if let Some(delay) = group.delay {
        headers.insert("x-delay".into(), AMQPValue::LongLongInt(millis(delay).cast_signed()));
    }
    headers
}

/// Expands an admin's request into topology changes. `Bind` creates each binding of the queue, and `DeclareExchange`
/// also restores the exchange's initial bindings.
pub(super) fn changes(scenario: &Scenario, group: &Admins, request: Request) -> Vec<Change> {
    let queue = queue_id(group.queue);
    let index = || group.exchange.expect("requests about bindings have an exchange");
    let each_binding = |change: fn(ExchangeId, QueueId, u16) -> Change| {
        let own = scenario.exchanges[index()].numbered().filter(|(binding, _)| binding.queue == group.queue);
        (0..own.count().max(1) as u16).map(|number| change(exchange_id(index()), queue, number)).collect()
    };
    match request {
        Request::Declare => vec![Change::DeclareQueue { queue }],
        Request::Delete => vec![Change::DeleteQueue { queue, if_empty: false, if_unused: false }],
        Request::DeleteIfEmpty => vec![Change::DeleteQueue { queue, if_empty: true, if_unused: false }],
        Request::DeleteIfUnused => vec![Change::DeleteQueue { queue, if_empty: false, if_unused: true }],
        Request::Purge => vec![Change::Purge { queue }],
        Request::Bind => each_binding(|exchange, queue, number| Change::Bind { exchange, queue, number }),
        Request::Unbind => each_binding(|exchange, queue, number| Change::Unbind { exchange, queue, number }),
        Request::DeleteExchange => vec![Change::DeleteExchange { exchange: exchange_id(index()) }],
        Request::DeclareExchange => exchange_with_bindings(scenario, index(), None).collect(),
    }
}

pub(super) fn exchange_id(exchange: usize) -> ExchangeId {
    ExchangeId(u32::try_from(exchange).expect("few exchanges"))
}
