//! Converts broker definitions to scenario tables, starting at the queues and exchanges that the scenario uses and
//! following their routes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value as Json, json};

use super::{
    RunSettings,
    broker::{Mentions, VhostDefinitions, kind_of, queue_type},
    left_out,
    tables::{Table, Tables},
};
use crate::{
    QueueKind,
    rabbitmq::{ANY_RELEASE, Arguments, DeadLetterStrategy, MODELLED_ARGUMENTS, TYPE_ARGUMENT},
    topology::builtin_exchange_kind,
    write::{quoted, table},
};

/// Builds scenario tables by traversing a broker's topology.
pub(super) struct Converter<'a> {
    broker: &'a VhostDefinitions,
    mentions: &'a Mentions,
    setting: &'a RunSettings,
    tables: Tables,
    /// Maps `(is_queue, name)` to whether its conversion is complete. Reaching an incomplete exchange again means that
    /// there is a cycle.
    visited: BTreeMap<(bool, String), bool>,
    /// Whether each converted exchange has kept a binding.
    has_bindings: BTreeMap<String, bool>,
    /// The keys of `visited` in insertion order, for rollback.
    order: Vec<(bool, String)>,
    /// Dead-letter exchanges still to convert. They can be deferred because their position in the file does not matter.
    deferred: Vec<String>,
}

impl<'a> Converter<'a> {
    pub(super) fn new(broker: &'a VhostDefinitions, mentions: &'a Mentions, setting: &'a RunSettings) -> Self {
        let tables = Tables { left_out: broker.left_out.clone(), ..Tables::default() };
        Self {
            broker,
            mentions,
            setting,
            tables,
            visited: BTreeMap::new(),
            has_bindings: BTreeMap::new(),
            order: Vec::new(),
            deferred: Vec::new(),
        }
    }

    pub(super) fn finish(mut self, queues: &[&String], exchanges: &[&String]) -> Tables {
        queues.iter().for_each(|queue| self.add_queue(queue));
        exchanges.iter().for_each(|exchange| self.add_exchange(exchange));
        while let Some(exchange) = self.deferred.pop() {
            self.add_exchange(&exchange);
        }

        for name in self.mentions.queues.iter().filter(|name| self.broker.queues.contains_key(*name)) {
            let entry = format!("the arguments and policies of the queue `{name}`: `[[queues]]` replaces it");
            self.tables.left_out.push(entry);
        }
        self.tables
    }

    fn report_unsupported(&mut self, what: &str, name: &str, reason: impl Into<String>) {
        let message = format!("the {what} `{name}` uses a feature that scenarios do not support");
        self.tables.problems.push((message, reason.into()));
    }

    /// Reports each flag of a queue or exchange that differs from its `supported` value.
    fn check_flags(&mut self, what: &str, item: &Json, supported: &[(&str, bool)]) {
        for (flag, supported) in
            supported.iter().filter(|(flag, supported)| item[*flag].as_bool().is_some_and(|is| is != *supported))
        {
            self.report_unsupported(
                what,
                item["name"].as_str().unwrap_or_default(),
                format!("{flag} is {}", !supported),
            );
        }
    }

    /// Marks a queue or exchange as visited. Returns `false` if it was visited before.
    fn mark_visited(&mut self, is_queue: bool, name: &str) -> bool {
        let key = (is_queue, name.to_owned());
        if self.visited.contains_key(&key) {
            return false;
        }
        self.visited.insert(key.clone(), is_queue);
        self.order.push(key);
        true
    }

    /// Runs `make` to add the destination of a binding. If the destination is unsupported and is not `named` by the
    /// scenario, rolls the changes back and returns `false`.
    fn try_add(&mut self, source: &str, named: bool, make: impl FnOnce(&mut Self)) -> bool {
        let Tables { queues, exchanges, problems, left_out } = &self.tables;
        let left_out_before = left_out.len();
        let before = (queues.len(), exchanges.len(), problems.len(), self.order.len(), self.deferred.len());
        make(self);
        let fits = named || self.tables.problems.len() == before.2;
        if !fits {
            self.tables.queues.truncate(before.0);
            self.tables.exchanges.truncate(before.1);
            let (message, reason) = &self.tables.problems[before.2];
            self.tables.left_out.truncate(left_out_before);
            self.tables.left_out.push(format!("a binding of `{source}`: {message} ({reason})"));
            self.tables.problems.truncate(before.2);
            for key in self.order.drain(before.3..) {
                self.visited.remove(&key);
            }
            self.deferred.truncate(before.4);
        }
        fits
    }

    fn add_queue(&mut self, name: &str) {
        let Some(item) = self.broker.queues.get(name) else { return };
        if self.mentions.queues.contains(name) || !self.mark_visited(true, name) {
            return;
        }
        let (arguments, by_policy) = self.broker.queue_arguments(item);
        self.check_flags("queue", item, &[("durable", true), ("auto_delete", false), ("exclusive", false)]);
        if name.contains(char::is_control) {
            self.report_unsupported("queue", &name.replace(char::is_control, " "), "its name has a control character");
        }

        let mut table = Table::named(name);
        match (queue_type(item), arguments.contains_key("x-ha-mode")) {
            (Some("quorum"), _) => {}
            (Some("stream"), _) => return self.add_stream(name, item, &arguments),
            (None | Some("classic"), false) => table.put_string("type", "classic"),
            (None | Some("classic"), true) => table.put_string("type", "mirrored"),
            (Some(other), _) => self.report_unsupported("queue", name, format!("its type is {other}")),
        }
        let default_size = self.setting.default_group_size.filter(|_| kind_of(item) == QueueKind::Quorum);
        if let Some(size) = arguments.get("x-quorum-initial-group-size").and_then(Json::as_u64).or(default_size) {
            table.put("group-size", size.clamp(1, self.setting.nodes));
        }
        let len_before_rules = table.len();
        // The other arguments reach RabbitMQ through `exported`.
        let mut unhandled =
            BTreeSet::from_iter(MODELLED_ARGUMENTS.into_iter().filter(|it| arguments.contains_key(*it)));
        write_limits(&arguments, &mut table, &mut unhandled);
        for timeout in ["x-expires", "x-consumer-timeout"] {
            // It is too long to expire during the run.
            let time = arguments.get(timeout).and_then(Json::as_u64);
            if time.is_some_and(|time| u128::from(time) > 2 * self.setting.load.as_millis()) {
                unhandled.remove(timeout);
            }
        }
        let exchange = text(&arguments, "x-dead-letter-exchange");
        let mut key = text(&arguments, "x-dead-letter-routing-key");

        // A retry queue returns each message by the key with which it has arrived.
        let is_retry_queue = exchange == Some("") && key.is_none() && !self.mentions.has_queue(name);
        let arriving_key = if is_retry_queue { self.broker.dead_letter_key_into(name) } else { None };
        key = key.or(arriving_key.as_deref());
        unhandled.remove("x-dead-letter-exchange");
        unhandled.remove("x-dead-letter-routing-key");
        let len_before_destination = table.len();
        match (exchange, key) {
            (None, _) => {}
            (Some(""), Some(queue)) => {
                if self.broker.queues.contains_key(queue) || self.mentions.queues.contains(queue) {
                    table.put_string("dead-letters", queue);
                }
            }
            (Some(""), None) => self.report_unsupported(
                "queue",
                name,
                "it dead-letters to the default exchange without a fixed routing key",
            ),
            (Some(exchange), key) => {
                if self.exchange_exists(exchange) {
                    table.put_string("dead-letter-exchange", exchange);
                    key.iter().for_each(|key| table.put_string("dead-letter-key", key));
                }
            }
        }
        let has_destination = table.len() > len_before_destination;
        if by_policy && table.len() > len_before_rules {
            table.put("by-policy", true);
        }
        if let Some(value) = arguments.get("x-max-priority").filter(|_| unhandled.remove("x-max-priority")) {
            table.put("priorities", value);
        }
        if let Some(single) = arguments.get("x-single-active-consumer").and_then(Json::as_bool) {
            unhandled.remove("x-single-active-consumer");
            if single {
                table.put("single-active", true);
            }
        }
        for argument in unhandled {
            self.report_unsupported("queue", name, format!("it has `{argument} = {}`", arguments[argument]));
        }
        self.write_exported(name, item, has_destination, &mut table);
        self.tables.queues.push(table);
        match exchange {
            Some("") => key.iter().for_each(|queue| self.add_queue(queue)),
            Some(exchange) => self.deferred.push(exchange.to_owned()),
            None => {}
        }
    }

    fn add_stream(&mut self, name: &str, item: &Json, arguments: &Arguments) {
        let replicas = arguments.get("x-initial-cluster-size").and_then(Json::as_u64);
        if replicas.is_some_and(|replicas| replicas < self.setting.nodes) {
            self.report_unsupported("queue", name, "the built-in clients need a replica of a stream on each node");
        } else if let Some(obstacle) = self.setting.stream_obstacle
            && !(self.mentions.has_queue(name) && self.setting.is_on_rabbitmq)
        {
            // If the scenario names the stream, the checks of its table point to the conflict.
            self.report_unsupported("queue", name, format!("it is a stream, and {obstacle}"));
        }

        let mut table = Table::named(name);
        table.put_string("type", QueueKind::Stream.name());
        self.write_exported(name, item, false, &mut table);
        self.tables.queues.push(table);
    }

    /// Writes the queue's own arguments and policy keys, and its dead-letter strategy.
    fn write_exported(&mut self, name: &str, item: &Json, has_destination: bool, table: &mut Table) {
        let kind = kind_of(item);
        let mut exported = self.broker.exported_queue(item);
        self.tables.left_out.extend(self.broker.ignored_policies(item));
        self.tables.left_out.extend(left_out::of_queue(name, &mut exported, kind, has_destination));

        let strategy = exported.settings(kind, ANY_RELEASE).strategy();
        if strategy != DeadLetterStrategy::default() {
            table.put_string("dead-letter-strategy", strategy.name());
        }

        // The clients use the virtual host `/`, which lacks the default type of the queue's own.
        exported.arguments.insert(TYPE_ARGUMENT.to_owned(), kind.declared_name().into());
        if self.setting.has_runbook {
            exported.policy_source = self.broker.policy_source(item);
        }
        table.put_string("exported", &exported.to_json());
    }

    /// Returns whether the exchange is defined or built in. Messages to a missing exchange are lost, as on the broker.
    fn exchange_exists(&self, exchange: &str) -> bool {
        self.broker.exchanges.contains_key(exchange)
            || self.mentions.exchanges.contains(exchange)
            || builtin_exchange_kind(exchange).is_some()
    }

    fn add_exchange(&mut self, name: &str) {
        if self.mentions.exchanges.contains(name) {
            return;
        }
        // Exports omit the built-in `amq.*` exchanges.
        let builtin = || builtin_exchange_kind(name).map(|kind| json!({ "name": name, "type": kind.name() }));
        let Some(item) = self.broker.exchanges.get(name).cloned().or_else(builtin) else { return };
        if !self.mark_visited(false, name) {
            if self.visited.get(&(false, name.to_owned())) == Some(&false) {
                self.report_unsupported("exchange", name, "it is part of a cycle of exchanges");
            }
            return;
        }
        self.check_flags("exchange", &item, &[("durable", true), ("auto_delete", false)]);
        let arguments = self.broker.exchange_arguments(&item);
        for key in arguments.keys().filter(|key| key.starts_with("federation-")) {
            let entry = format!("`{key}` of the exchange `{name}`: a test cluster connects to no other broker");
            self.tables.left_out.push(entry);
        }

        let mut table = Table::named(name);
        let delayed = item["type"] == "x-delayed-message";
        let kind = if delayed { text(&arguments, "x-delayed-type") } else { item["type"].as_str() }.unwrap_or("direct");
        if !["direct", "fanout", "topic", "headers"].contains(&kind) {
            self.report_unsupported("exchange", name, format!("its type is {kind}"));
        }
        table.put_string("type", kind);
        for (key, value) in [("delayed", delayed), ("internal", item["internal"] == true)] {
            if value {
                table.put(key, true);
            }
        }
        if let Some(alternate) = text(&arguments, "alternate-exchange") {
            self.add_exchange(alternate);
            if self.reaches_queue(alternate) {
                table.put_string("alternate", alternate);
            }
        }
        let broker = self.broker;
        let mut bindings = Vec::new();
        for binding in broker.bindings.get(name).into_iter().flatten() {
            bindings.extend(self.binding(name, kind, binding));
        }
        if !bindings.is_empty() {
            table.put("bindings", format!("[{}]", bindings.join(", ")));
        }
        self.visited.insert((false, name.to_owned()), true);
        self.has_bindings.insert(name.to_owned(), !bindings.is_empty());
        self.tables.exchanges.push(table);
    }

    /// Returns whether the exchange has a route to a queue of the scenario.
    fn reaches_queue(&self, exchange: &str) -> bool {
        self.mentions.exchanges.contains(exchange)
            || self.visited.get(&(false, exchange.to_owned())) == Some(&true) && self.has_bindings[exchange]
    }

    /// Converts a binding of the exchange `source` to an inline TOML table. Returns `None` if it reaches no queue.
    fn binding(&mut self, source: &str, kind: &str, binding: &Json) -> Option<String> {
        let to = binding["destination"].as_str()?;
        let mut row = Table::default();
        if binding["destination_type"] == "exchange" {
            let named = self.mentions.exchange_refs.contains(to);
            if !self.try_add(source, named, |converter| converter.add_exchange(to)) || !self.reaches_queue(to) {
                return None;
            }
            row.put_string("exchange", to);
        } else {
            let known = self.broker.queues.contains_key(to) || self.mentions.queues.contains(to);
            if !known || !self.try_add(source, self.mentions.has_queue(to), |converter| converter.add_queue(to)) {
                return None;
            }
            row.put_string("queue", to);
        }
        if ["direct", "topic"].contains(&kind) {
            row.put_string("key", binding["routing_key"].as_str().unwrap_or_default());
            return Some(row.to_inline());
        }
        let arguments = binding["arguments"].as_object().filter(|_| kind == "headers");
        let mut headers = BTreeMap::new();
        for (name, value) in arguments.into_iter().flatten() {
            match value.as_str() {
                Some("all") if name == "x-match" => {}
                Some("any") if name == "x-match" => row.put("match", quoted("any")),
                Some(text) if name != "x-match" => drop(headers.insert(name.clone(), text.to_owned())),
                _ => self.report_unsupported(
                    "exchange",
                    source,
                    format!("a binding has the unsupported argument `{name} = {value}`"),
                ),
            }
        }
        if !headers.is_empty() {
            row.put("headers", table(&headers));
        }
        Some(row.to_inline())
    }
}

pub(super) fn text<'a>(arguments: &'a Arguments, key: &str) -> Option<&'a str> {
    arguments.get(key).and_then(Json::as_str)
}

/// Writes the queue's TTL, limits and overflow mode to `table`, and removes those arguments from `unhandled`.
pub(super) fn write_limits(arguments: &Arguments, table: &mut Table, unhandled: &mut BTreeSet<&str>) {
    let number = |key: &str| arguments.get(key).and_then(Json::as_u64);
    if let Some(ttl) = number("x-message-ttl") {
        unhandled.remove("x-message-ttl");
        table.put_string("ttl", &format!("{ttl}ms"));
    }
    for (argument, key) in [("x-max-length", "max-length"), ("x-delivery-limit", "delivery-limit")] {
        match arguments.get(argument).and_then(Json::as_i64) {
            // In newer RabbitMQ versions, -1 means unlimited.
            Some(-1) => drop(unhandled.remove(argument)),
            Some(limit @ 0..) if unhandled.remove(argument) => table.put(key, limit),
            _ => {}
        }
    }
    if let Some(bytes) = number("x-max-length-bytes").filter(|_| unhandled.remove("x-max-length-bytes")) {
        table.put_string("max-length-bytes", &format!("{bytes}B"));
    }
    let has_limit = ["x-max-length", "x-max-length-bytes"].iter().any(|key| arguments.contains_key(*key));
    match text(arguments, "x-overflow") {
        Some(overflow @ ("reject-publish" | "reject-publish-dlx")) if has_limit => {
            unhandled.remove("x-overflow");
            table.put_string("overflow", overflow);
        }
        Some("drop-head" | "reject-publish" | "reject-publish-dlx") => drop(unhandled.remove("x-overflow")),
        _ => {}
    }
}
