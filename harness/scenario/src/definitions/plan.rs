//! Converts broker definitions to scenario tables, starting at the queues and exchanges that the scenario uses and
//! following their routes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value as Json, json};

use super::{
    Setting,
    broker::{Arguments, Broker, Mentions, kind_of},
    tables::{Table, Tables},
};
use crate::{
    topology::own_kind,
    write::{quoted, table},
};

/// The longest TTL that is imported, in milliseconds (one hour). A longer TTL is treated as no TTL.
const TTL_MAX: u64 = 3_600_000;

/// Queue arguments for placement, storage, replica growth and federation. They do not affect message outcomes in a
/// scenario.
const NO_MATTER: [&str; 13] = [
    "x-queue-type",
    "x-queue-mode",
    "x-queue-version",
    "x-queue-master-locator",
    "x-queue-leader-locator",
    "x-quorum-initial-group-size",
    "x-quorum-target-group-size",
    "x-target-group-size",
    "x-max-in-memory-length",
    "x-max-in-memory-bytes",
    "x-dead-letter-strategy",
    "x-federation-upstream",
    "x-federation-upstream-set",
];

/// Builds scenario tables by traversing a broker's topology.
pub(super) struct Plan<'a> {
    broker: &'a Broker,
    mentions: &'a Mentions,
    setting: &'a Setting,
    tables: Tables,
    /// Maps `(is_queue, name)` to whether its conversion is complete. Reaching an incomplete exchange again means that
    /// there is a cycle.
    made: BTreeMap<(bool, String), bool>,
    /// The keys of `visited` in insertion order, for rollback.
    order: Vec<(bool, String)>,
    /// Dead-letter exchanges still to convert. They can be deferred because their position in the file does not matter.
    later: Vec<String>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(broker: &'a Broker, mentions: &'a Mentions, setting: &'a Setting) -> Self {
        let (tables, made) = (Tables::default(), BTreeMap::new());
        Self { broker, mentions, setting, tables, made, order: Vec::new(), later: Vec::new() }
    }

    pub(super) fn finish(mut self, queues: &[&String], exchanges: &[&String]) -> Tables {
        queues.iter().for_each(|queue| self.queue(queue));
        exchanges.iter().for_each(|exchange| self.exchange(exchange));
        while let Some(exchange) = self.later.pop() {
            self.exchange(&exchange);
        }
        self.tables
    }

    fn refuse(&mut self, what: &str, name: &str, why: impl Into<String>) {
        let message = format!("the {what} `{name}` uses a feature that scenarios do not support");
        self.tables.problems.push((message, why.into()));
    }

    /// Reports each flag of a queue or exchange that differs from its `supported` value.
    fn flags(&mut self, what: &str, item: &Json, usual: &[(&str, bool)]) {
        for (flag, usual) in usual.iter().filter(|(flag, usual)| item[*flag].as_bool().is_some_and(|is| is != *usual)) {
            self.refuse(what, item["name"].as_str().unwrap_or_default(), format!("{flag} is {}", !usual));
        }
    }

    /// Marks a queue or exchange as visited. Returns `false` if it was visited before.
    fn begin(&mut self, is_queue: bool, name: &str) -> bool {
        let key = (is_queue, name.to_owned());
        if self.made.contains_key(&key) {
            return false;
        }
        self.made.insert(key.clone(), is_queue);
        self.order.push(key);
        true
    }

    /// Runs `make` to add the destination of a binding. If the destination is unsupported and is not `named` by the
    /// scenario, rolls the changes back and returns `false`.
    fn beside(&mut self, named: bool, make: impl FnOnce(&mut Self)) -> bool {
        let Tables { queues, exchanges, problems } = &self.tables;
        let before = (queues.len(), exchanges.len(), problems.len(), self.order.len(), self.later.len());
        make(self);
        let fits = named || self.tables.problems.len() == before.2;
        if !fits {
            self.tables.queues.truncate(before.0);
            self.tables.exchanges.truncate(before.1);
            self.tables.problems.truncate(before.2);
            for key in self.order.drain(before.3..) {
                self.made.remove(&key);
            }
            self.later.truncate(before.4);
        }
        fits
    }

    fn queue(&mut self, name: &str) {
        let Some(item) = self.broker.queues.get(name) else { return };
        if self.mentions.queues.contains(name) || !self.begin(true, name) {
            return;
        }
        let (arguments, by_policy) = self.broker.of_queue(item);
        self.flags("queue", item, &[("durable", true), ("auto_delete", false), ("exclusive", false)]);
        let mut table = Table::named(name);
        match (kind_of(item), arguments.contains_key("x-ha-mode")) {
            (Some("quorum"), _) => {}
            (None | Some("classic"), false) => table.text("type", "classic"),
            (None | Some("classic"), true) => table.text("type", "mirrored"),
            (Some(other), _) => self.refuse("queue", name, format!("its type is {other}")),
        }
        if let Some(size) = arguments.get("x-quorum-initial-group-size").and_then(Json::as_u64) {
            table.put("group-size", size.clamp(1, self.setting.nodes));
        }
        let ruled = table.len();
        let mut rest: BTreeSet<&str> = arguments.keys().map(String::as_str).collect();
        rest.retain(|key| !NO_MATTER.contains(key) && !key.starts_with("x-ha-"));
        limits(&arguments, self.setting, &mut table, &mut rest);
        let (exchange, key) =
            (text(&arguments, "x-dead-letter-exchange"), text(&arguments, "x-dead-letter-routing-key"));
        rest.remove("x-dead-letter-exchange");
        rest.remove("x-dead-letter-routing-key");
        match (exchange, key) {
            (None, _) => {}
            (Some(""), Some(queue)) => {
                if self.broker.queues.contains_key(queue) || self.mentions.queues.contains(queue) {
                    table.text("dead-letters", queue);
                }
            }
            (Some(""), None) => {
                self.refuse("queue", name, "it dead-letters to the default exchange without a fixed routing key")
            }
            (Some(exchange), key) => {
                if self.is_there(exchange) {
                    table.text("dead-letter-exchange", exchange);
                    key.iter().for_each(|key| table.text("dead-letter-key", key));
                }
            }
        }
        if by_policy && table.len() > ruled {
            table.put("by-policy", true);
        }
        if let Some(value) = arguments.get("x-max-priority").filter(|_| rest.remove("x-max-priority")) {
            table.put("priorities", value);
        }
        if let Some(single) = arguments.get("x-single-active-consumer").and_then(Json::as_bool) {
            rest.remove("x-single-active-consumer");
            if single {
                table.put("single-active", true);
            }
        }
        for argument in rest {
            self.refuse("queue", name, format!("it has `{argument} = {}`", arguments[argument]));
        }
        self.tables.queues.push(table);
        match exchange {
            Some("") => key.iter().for_each(|queue| self.queue(queue)),
            Some(exchange) => self.later.push(exchange.to_owned()),
            None => {}
        }
    }

    /// Returns whether the exchange is defined or built in. Messages to a missing exchange are lost, as on the broker.
    fn is_there(&self, exchange: &str) -> bool {
        self.broker.exchanges.contains_key(exchange)
            || self.mentions.exchanges.contains(exchange)
            || own_kind(exchange).is_some()
    }

    fn exchange(&mut self, name: &str) {
        if self.mentions.exchanges.contains(name) {
            return;
        }
        // Exports omit the built-in `amq.*` exchanges.
        let own = || own_kind(name).map(|kind| json!({ "name": name, "type": kind.name() }));
        let Some(item) = self.broker.exchanges.get(name).cloned().or_else(own) else { return };
        if !self.begin(false, name) {
            if self.made.get(&(false, name.to_owned())) == Some(&false) {
                self.refuse("exchange", name, "it is part of a cycle of exchanges");
            }
            return;
        }
        self.flags("exchange", &item, &[("durable", true), ("auto_delete", false)]);
        let arguments = self.broker.of_exchange(&item);
        let mut table = Table::named(name);
        let delayed = item["type"] == "x-delayed-message";
        let kind = if delayed { text(&arguments, "x-delayed-type") } else { item["type"].as_str() }.unwrap_or("direct");
        if !["direct", "fanout", "topic", "headers"].contains(&kind) {
            self.refuse("exchange", name, format!("its type is {kind}"));
        }
        table.text("type", kind);
        for (key, value) in [("delayed", delayed), ("internal", item["internal"] == true)] {
            if value {
                table.put(key, true);
            }
        }
        if let Some(alternate) = text(&arguments, "alternate-exchange") {
            self.exchange(alternate);
            if self.leads_on(alternate) {
                table.text("alternate", alternate);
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
        self.made.insert((false, name.to_owned()), true);
        self.tables.exchanges.push(table);
    }

    /// Returns whether the exchange has a route to a queue of the scenario.
    fn leads_on(&self, exchange: &str) -> bool {
        let leads = |binding: &Json| {
            let to = binding["destination"].as_str().unwrap_or_default();
            match binding["destination_type"] == "exchange" {
                true => self.leads_on(to),
                false => self.mentions.queues.contains(to) || self.made.contains_key(&(true, to.to_owned())),
            }
        };
        self.mentions.exchanges.contains(exchange)
            || self.made.get(&(false, exchange.to_owned())) == Some(&true)
                && self.broker.bindings.get(exchange).into_iter().flatten().any(leads)
    }

    /// Converts a binding of the exchange `source` to an inline TOML table. Returns `None` if it reaches no queue.
    fn binding(&mut self, of: &str, kind: &str, binding: &Json) -> Option<String> {
        let to = binding["destination"].as_str()?;
        let mut row = Table::default();
        if binding["destination_type"] == "exchange" {
            let named = self.mentions.of_exchanges.contains(to);
            if !self.beside(named, |plan| plan.exchange(to)) || !self.leads_on(to) {
                return None;
            }
            row.text("exchange", to);
        } else {
            let known = self.broker.queues.contains_key(to) || self.mentions.queues.contains(to);
            if !known || !self.beside(self.mentions.has_queue(to), |plan| plan.queue(to)) {
                return None;
            }
            row.text("queue", to);
        }
        if ["direct", "topic"].contains(&kind) {
            row.text("key", binding["routing_key"].as_str().unwrap_or_default());
            return Some(row.inline());
        }
        let arguments = binding["arguments"].as_object().filter(|_| kind == "headers");
        let mut headers = BTreeMap::new();
        for (name, value) in arguments.into_iter().flatten() {
            match value.as_str() {
                Some("all") if name == "x-match" => {}
                Some("any") if name == "x-match" => row.put("match", quoted("any")),
                Some(text) if name != "x-match" => drop(headers.insert(name.clone(), text.to_owned())),
                _ => self.refuse("exchange", of, format!("a binding has the unsupported argument `{name} = {value}`")),
            }
        }
        if !headers.is_empty() {
            row.put("headers", table(&headers));
        }
        Some(row.inline())
    }
}

pub(super) fn text<'a>(arguments: &'a Arguments, key: &str) -> Option<&'a str> {
    arguments.get(key).and_then(Json::as_str)
}

/// Writes the queue's TTL, limits and overflow mode to `table`, and removes those arguments from `unhandled`.
fn limits(arguments: &Arguments, setting: &Setting, table: &mut Table, rest: &mut BTreeSet<&str>) {
    let number = |key: &str| arguments.get(key).and_then(Json::as_u64);
    if let Some(ttl) = number("x-message-ttl").filter(|_| rest.remove("x-message-ttl"))
        && ttl <= TTL_MAX
    {
        table.text("ttl", &format!("{ttl}ms"));
    }
    for (argument, key) in [("x-max-length", "max-length"), ("x-delivery-limit", "delivery-limit")] {
        match arguments.get(argument).and_then(Json::as_i64) {
            // In newer RabbitMQ versions, -1 means unlimited.
            Some(-1) => drop(rest.remove(argument)),
            Some(limit @ 0..) if rest.remove(argument) => table.put(key, limit),
            _ => {}
        }
    }
    if let Some(bytes) = number("x-max-length-bytes").filter(|_| rest.remove("x-max-length-bytes")) {
        table.text("max-length-bytes", &format!("{bytes}B"));
    }
    let has_limit = ["x-max-length", "x-max-length-bytes"].iter().any(|key| arguments.contains_key(*key));
    match text(arguments, "x-overflow") {
        Some(overflow @ ("reject-publish" | "reject-publish-dlx")) if has_limit => {
            rest.remove("x-overflow");
            table.text("overflow", overflow);
        }
        Some("drop-head" | "reject-publish" | "reject-publish-dlx") => drop(rest.remove("x-overflow")),
        _ => {}
    }
    // Ignore timeouts that are too long to expire during the run.
    for argument in ["x-expires", "x-consumer-timeout"] {
        if number(argument).is_some_and(|time| u128::from(time) > 2 * setting.load.as_millis()) {
            rest.remove(argument);
        }
    }
}
