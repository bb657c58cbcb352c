//! Validates exchanges, bindings, publisher routes and admin clients.

use std::{collections::BTreeSet, ops::RangeInclusive, time::Duration};

use super::{
    Admins, Binding, BindingPath, ConsumerBehavior, Exchange, ExchangeKind, Publishers, Request, Routing, Scenario,
    check::{Checker, named, names_in_order},
    file::{AdminsTable, BindingTable, ClusterTable, ExchangeTable, PublishersTable},
    target::TargetScope,
    values::{At, DurationText, Field},
};

impl Scenario {
    /// Returns whether Ferret must declare the topology before the load, because a client depends on a queue, exchange
    /// or binding that it does not declare.
    pub fn needs_setup(&self) -> bool {
        let declare = self.publishers.iter().map(|group| group.declare);
        let declare = declare.chain(self.consumers.iter().map(|group| group.declare));
        let mut declare = declare.chain(self.getters.iter().map(|group| group.declare));
        let habits = |habits: &ConsumerBehavior| habits.cancel_every.is_some() || habits.forward.is_some();
        self.consumers.iter().any(|group| habits(&group.habits) || !group.also.is_empty())
            || !self.exchanges.is_empty()
            || self.queues.iter().any(|queue| queue.rules.dead_letters.is_some())
            || !self.admins.is_empty()
            || !declare.all(|declares| declares)
    }
}

/// The exchanges that every broker predeclares.
const BUILTIN_EXCHANGES: [(&str, ExchangeKind); 5] = [
    ("amq.direct", ExchangeKind::Direct),
    ("amq.fanout", ExchangeKind::Fanout),
    ("amq.topic", ExchangeKind::Topic),
    ("amq.headers", ExchangeKind::Headers),
    ("amq.match", ExchangeKind::Headers),
];

/// Returns the type of the built-in exchange `name`, if there is one.
pub(super) fn builtin_exchange_kind(name: &str) -> Option<ExchangeKind> {
    BUILTIN_EXCHANGES.iter().find(|(builtin, _)| *builtin == name).map(|(_, kind)| *kind)
}

impl Checker<'_> {
    /// Validates an exchange. `earlier` holds the exchanges defined before it, which are the only ones that it may
    /// route to.
    pub(super) fn exchange(&mut self, table: &ExchangeTable, earlier: &[Exchange]) -> Exchange {
        let name = self.amqp_name(&table.name, "an exchange");
        let kind = named(&table.kind, |name| ExchangeKind::from_name(name).ok()).unwrap_or(ExchangeKind::Direct);
        if name.starts_with("amq.")
            && builtin_exchange_kind(&name) != Some(kind)
            && let Field(Some(at)) = &table.name
        {
            let (message, help) = match builtin_exchange_kind(&name) {
                Some(builtin) => (
                    format!("`{name}` is a {} exchange", builtin.name()),
                    format!("write `type = \"{}\"`", builtin.name()),
                ),
                None => (format!("`{name}` is a reserved exchange name"), "choose another name".to_owned()),
            };
            self.problems.add(&at.span, message, "the prefix `amq.` is reserved for built-in exchanges", Some(help));
        }
        let plain = table.queues.iter().map(|at| Binding::of(self.queue(&Field(Some(at.clone())))));
        let mut bindings: Vec<Binding> = plain.collect();
        for table in &table.bindings {
            let binding = self.binding(table, kind);
            match &table.value.exchange {
                Field(None) => bindings.push(binding),
                next @ Field(Some(_)) => {
                    let Some((next, reached)) = self.destination_exchange(next, earlier) else { continue };
                    let way = BindingPath::Exchange(next);
                    bindings.extend(reached.into_iter().map(|queue| Binding { queue, way, ..binding.clone() }));
                }
            }
        }
        let alternate = self.destination_exchange(&table.alternate, earlier);
        let via_alternate = alternate.iter().flat_map(|(_, reached)| reached);
        bindings.extend(via_alternate.map(|queue| Binding { way: BindingPath::Alternate, ..Binding::of(*queue) }));
        let alternate = alternate.map(|(next, _)| next);
        Exchange {
            name,
            kind,
            delayed: table.delayed.or(false),
            internal: table.internal.or(false),
            alternate,
            bindings,
        }
    }

    /// Looks up a destination exchange. Returns its index and the queues reachable from it.
    fn destination_exchange(
        &mut self,
        field: &Field<String>,
        earlier: &[Exchange],
    ) -> Option<(usize, BTreeSet<usize>)> {
        let Field(Some(at)) = field else { return None };
        let Some(next) = self.exchange_indexes.get(&at.value).copied() else {
            let message = format!("no exchange `{}` is defined before this one", at.value);
            let help = "define a destination exchange before any exchange that routes to it";
            self.problems.add(&at.span, message, "not defined yet", Some(help.to_owned()));
            return None;
        };
        let reached: BTreeSet<usize> = earlier[next].bindings.iter().map(|binding| binding.queue).collect();
        if reached.is_empty() {
            let help = format!("add `queues` or `bindings` to `{}`", at.value);
            let message = format!("`{}` does not route to any queue", at.value);
            self.problems.add(&at.span, message, "messages would be unroutable", Some(help));
        }
        Some((next, reached))
    }

    fn binding(&mut self, table: &At<BindingTable>, kind: ExchangeKind) -> Binding {
        let At { value: BindingTable { queue, exchange, key, headers, matching }, span } = table;
        let by_headers = kind == ExchangeKind::Headers;
        let matches_headers = !headers.is_empty() || matching.0.is_some();
        if matches_headers && !by_headers {
            let help = "write `type = \"headers\"` for the exchange, or remove `headers` and `match`".to_owned();
            let message = format!("a {} exchange ignores headers", kind.name());
            self.problems.add(span, message, "this binding matches on headers", Some(help));
        }
        if let Field(Some(at)) = key
            && matches!(kind, ExchangeKind::Fanout | ExchangeKind::Headers)
        {
            let message = format!("a {} exchange ignores routing keys", kind.name());
            self.problems.add(&at.span, message, "this key is unused", Some("leave `key` out".into()));
        }
        if queue.0.is_some() == exchange.0.is_some() {
            let help = "write `queue = \"orders\"`, or `exchange` with the name of another one".to_owned();
            self.problems.add(
                span,
                "a binding needs exactly one destination",
                "set either `queue` or `exchange`",
                Some(help),
            );
        }
        let key = match (&key.0, &exchange.0, kind) {
            (None, Some(_), ExchangeKind::Topic) => Some("#".to_owned()),
            (None, Some(at), ExchangeKind::Direct) => {
                let help = "add `key`".to_owned();
                self.problems.add(
                    &at.span,
                    "this binding has no routing key",
                    "a direct exchange requires a key",
                    Some(help),
                );
                None
            }
            (key, ..) => key.as_ref().map(|at| at.value.clone()),
        };
        let wanted = Routing { key, headers: headers.clone() };
        let any = matching.0.as_ref().is_some_and(|at| at.value.text == "any");
        Binding { queue: self.queue(queue), wanted, any, way: BindingPath::Straight }
    }

    /// Returns the routing key and headers of a publisher group, and reports options that conflict with them.
    pub(super) fn routing(&mut self, table: &PublishersTable) -> Routing {
        let PublishersTable { key, headers, exchange, properties, expires, .. } = table;
        if let Field(Some(at)) = key
            && exchange.0.is_none()
        {
            let help = "add `exchange` with the name of one of the `[[exchanges]]`".to_owned();
            let message = "the default exchange routes by the name of the queue";
            self.problems.add(&at.span, message, "`key` requires `exchange`", Some(help));
        }
        if let (Field(Some(at)), true) =
            (properties, properties.or(false) && !(headers.is_empty() && expires.0.is_none()))
        {
            let help = "leave `properties` out, or `headers` and `expires`".to_owned();
            let message = "`properties` generates its own headers and expiration";
            self.problems.add(&at.span, message, "conflicts with `headers` or `expires`", Some(help));
        }
        Routing { key: key.0.as_ref().map(|at| at.value.clone()), headers: headers.clone() }
    }

    /// Reports publishers whose messages cannot reach their queue before the final drain ends.
    pub(super) fn check_publisher_routes(&mut self, tables: &[At<PublishersTable>], scenario: &Scenario) {
        let router = scenario.router();
        for (At { value: table, span }, group) in tables.iter().zip(&scenario.publishers) {
            let Publishers { queue, exchange, routing, delay, .. } = group;
            let index = exchange.unwrap_or_default();
            let exchange = exchange.map(|exchange| &scenario.exchanges[exchange]);
            if let Field(Some(at)) = &table.exchange
                && exchange.is_some_and(|exchange| exchange.internal)
            {
                let help = "publish to an exchange that routes to it, or remove `internal` from it".to_owned();
                let message = format!("no client can publish to `{}`", at.value);
                self.problems.add(&at.span, message, "it is internal", Some(help));
            }
            if let Field(Some(at)) = &table.delay
                && let Some(delay) = delay
            {
                if !exchange.is_some_and(|exchange| exchange.delayed) {
                    let help = "publish through one of the `[[exchanges]]` with `delayed = true`".to_owned();
                    let message = "`delay` requires a delayed exchange";
                    self.problems.add(&at.span, message, "this delay would be ignored", Some(help));
                } else if *delay >= scenario.run.drain {
                    let help = "shorten `delay`, or raise `drain` under `[run]`".to_owned();
                    let message = "the final drain would end before the last messages arrive";
                    self.problems.add(&at.span, message, "must be shorter than `drain`", Some(help));
                }
            }
            let begins = group.start.unwrap_or_default();
            if let Field(Some(at)) = &table.start
                && begins >= group.until.unwrap_or(scenario.run.duration)
            {
                let help = "lower `start`, or raise `until` or the run's `duration`".to_owned();
                let message = format!("`{}` would never publish", group.name);
                self.problems.add(&at.span, message, "publishing has ended by this time", Some(help));
            }
            let Some(exchange) = exchange.filter(|exchange| exchange.has_custom_routing() || routing.key.is_some())
            else {
                continue;
            };
            let key = scenario.routing_key(routing, *queue);
            let reached = router.matching_bindings(index, &key, &routing.headers);
            if !reached.iter().any(|(of, _)| of.0 as usize == *queue) {
                let what = match exchange.kind {
                    ExchangeKind::Headers => "these headers".to_owned(),
                    _ => format!("the key `{key}`"),
                };
                let message =
                    format!("`{}` does not route {what} to `{}`", exchange.name, scenario.queues[*queue].name);
                let help = "add a matching entry to the exchange's `bindings`, or name another `queue`".to_owned();
                self.problems.add(span, message, "no binding matches", Some(help));
            }
        }
    }

    /// Reports admins that would delete or rebind a queue or exchange that other routes depend on.
    pub(super) fn check_admin_targets(&mut self, tables: &[At<AdminsTable>], scenario: &Scenario) {
        for (At { value: table, .. }, group) in tables.iter().zip(&scenario.admins) {
            let Field(Some(at)) = &table.exchange else { continue };
            let Some(exchange) = group.exchange else { continue };
            let Exchange { name, delayed, .. } = &scenario.exchanges[exchange];
            let is_protected = *delayed || name.starts_with("amq.");
            if group.requests.contains(&Request::DeleteExchange) && is_protected {
                let label = if *delayed { "its delayed messages would be lost" } else { "it is a built-in exchange" };
                let help = "let admins delete another exchange".to_owned();
                self.problems.add(&at.span, format!("`{name}` cannot be deleted"), label, Some(help));
            }
            let forwards =
                scenario.exchanges[exchange].bindings.iter().any(|binding| binding.way != BindingPath::Straight);
            let is_part_of_route = forwards || scenario.is_sent_to(exchange);
            if group.requests.iter().any(|request| request.binds()) && is_part_of_route {
                let message = format!("`{}` is part of an exchange-to-exchange or dead-letter route", at.value);
                let help = "choose an exchange that only routes from clients directly to queues".to_owned();
                self.problems.add(&at.span, message, "its bindings must stay as they are", Some(help));
            }
        }
        for (At { value: table, .. }, group) in tables.iter().zip(&scenario.admins) {
            let deletes = group.requests.iter().any(|request| request.deletes());
            if let (true, Field(Some(at)), Some(exchange)) =
                (deletes, &table.queue, scenario.exchange_with_alternate_for(group.queue))
            {
                let message = format!("deleting `{}` would divert its messages", at.value);
                let label = format!("`{}` would send them to its alternate exchange", exchange.name);
                let help = "use `purge`, or delete another queue".to_owned();
                self.problems.add(&at.span, message, label, Some(help));
            }
        }
    }

    /// Reports each remaining key that names a file. They are expanded only when the scenario is loaded from a file.
    pub(super) fn check_files_expanded(&mut self, table: &ClusterTable) {
        for (key, what, field) in [
            ("definitions", "definitions", &table.definitions),
            (crate::rabbitmq::CONF_FILE_KEY, "settings", &table.rabbitmq_conf_file),
            (crate::rabbitmq::PLUGINS_FILE_KEY, "list of plugins", &table.enabled_plugins_file),
        ] {
            let Field(Some(at)) = field else { continue };
            let label = format!("`{key}` works only in a scenario that is loaded from a file");
            let help = format!("save the scenario as a file next to the {what}, and pass its path");
            self.problems.add(&at.span, format!("`{}` was not read", at.value), label, Some(help));
        }
    }

    pub(super) fn admins(&mut self, table: &AdminsTable, roles: TargetScope<'_>) -> Admins {
        let requests: Vec<Request> =
            table.requests.iter().filter_map(|at| Request::from_name(&at.value.text)).collect();
        let exchange = self.exchange_named(&table.exchange);
        if table.exchange.0.is_none() {
            let binding =
                table.requests.iter().find(|at| Request::from_name(&at.value.text).is_some_and(Request::binds));
            if let Some(at) = binding {
                let message = format!("`{}` needs an exchange", at.value.text);
                let help = "add `exchange` with the name of one of the `[[exchanges]]`".to_owned();
                self.problems.add(&at.span, message, "`exchange` is not set", Some(help));
            }
        }
        Admins {
            name: self.name(&table.name, "a group of clients"),
            count: table.count.or(1),
            queue: self.queue(&table.queue),
            exchange,
            rate: self.rate(&table.rate),
            requests,
            until: self.load_offset(&table.until),
            node: self.placement(&table.node, roles),
        }
    }

    pub(super) fn exchange_named(&mut self, field: &Field<String>) -> Option<usize> {
        let Field(Some(at)) = field else { return None };
        let found = self.exchange_indexes.get(&at.value).copied();
        if found.is_none() {
            let names = names_in_order(&self.exchange_indexes);
            let help = match names.is_empty() {
                true => format!("add `[[exchanges]]` with `name = \"{}\"`", at.value),
                false => super::suggestion(&at.value, &names),
            };
            let message = format!("unknown exchange `{}`", at.value);
            self.problems.add(&at.span, message, "no such `[[exchanges]]`", Some(help));
        }
        found
    }

    /// Parses an optional time relative to the start of the load, such as `start` or `until`.
    pub(super) fn load_offset(&mut self, field: &Field<DurationText>) -> Option<Duration> {
        self.optional_duration(field, Duration::from_millis(1)..=Duration::from_secs(86_400))
    }

    /// Parses an optional duration that must be within `bounds`.
    pub(super) fn optional_duration(
        &mut self,
        field: &Field<DurationText>,
        bounds: RangeInclusive<Duration>,
    ) -> Option<Duration> {
        field.0.is_some().then(|| self.duration_range(field, super::Spread::exactly(*bounds.start()), bounds).min)
    }
}
