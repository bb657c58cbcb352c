//! Serializes a scenario to TOML.
//!
//! [`Scenario::parse`] reads the output of [`Scenario::to_toml`] back to the same scenario. Default values are omitted.

mod step;

use std::{collections::BTreeMap, fmt::Write, time::Duration};

use super::{
    AckMode, AcquireMode, BACKLOG, Binding, BindingPath, CONSUMER_TIMEOUT, ClientKind, DISK_UNLIMITED, ExchangeKind,
    Placement, Publishers, QueueKind, SECTOR, Scenario, Spread, repro::TEXT_HASH,
};
use crate::text::toml_writer::{array, inline, string};

impl Scenario {
    /// Serializes the scenario to TOML, including `thresholds` and `sometimes`. The original comments and line numbers
    /// are not preserved.
    pub fn to_toml(&self) -> String {
        let mut text = String::new();
        let out = &mut text;
        line(out, "version", 1);
        line(out, "name", quoted(&self.name));
        if !self.description.is_empty() {
            line(out, "description", quoted(&self.description));
        }
        if !self.tags.is_empty() {
            line(out, "tags", list(&self.tags));
        }
        if let Some(sabotage) = self.sabotage {
            line(out, "sabotage", quoted(sabotage.name()));
        }
        if let Some(sabotage) = self.matching_sabotage {
            line(out, "matching-sabotage", quoted(sabotage.name()));
        }
        self.write_run(out);
        out.push_str("\n[cluster]\n");
        line(out, "nodes", self.cluster.nodes);
        self.broker.write(self.names_broker, out);
        if let Some(balancer) = &self.application.balancer {
            line(out, "connect-through", quoted(balancer));
        }
        if self.cluster.spares > 0 {
            line(out, "spares", self.cluster.spares);
        }
        if let Some(from) = &self.from {
            line(out, "from", quoted(from));
        }
        self.definitions.write(out);
        self.application.credentials.iter().for_each(|credentials| credentials.write(out));
        if self.cluster.compact_after != 4096 {
            line(out, "compact-after", self.cluster.compact_after);
        }
        if self.cluster.backlog != BACKLOG {
            line(out, "backlog", quoted(&format!("{}B", self.cluster.backlog)));
        }
        if let Some(memory) = self.cluster.memory {
            line(out, "memory", quoted(&format!("{memory}B")));
        }
        if self.cluster.consumer_timeout != CONSUMER_TIMEOUT {
            line(out, "consumer-timeout", time(self.cluster.consumer_timeout));
        }
        if !self.rabbitmq_conf.is_empty() {
            line(out, "rabbitmq-conf", toml::Value::String(self.rabbitmq_conf.clone()));
        }
        self.rabbitmq.write(out);
        for queue in &self.queues {
            out.push_str("\n[[queues]]\n");
            line(out, "name", quoted(&queue.name));
            if queue.kind != QueueKind::Quorum {
                line(out, "type", quoted(queue.kind.name()));
            }
            if queue.group_size != self.cluster.nodes.min(3) && !queue.is_stream() {
                line(out, "group-size", queue.group_size);
            }
            self.write_rules(out, &queue.rules);
            self.write_rabbitmq_keys_of(queue, out);
        }
        self.write_exchanges(out);
        self.write_clients(out);
        self.write_admins(out);
        self.application.write(out);
        if !self.steps.is_empty() {
            out.push_str("\n[timeline]\nsteps = [\n");
            for step in &self.steps {
                let _ = writeln!(out, "  {},", self.step(step));
            }
            out.push_str("]\n");
        }
        self.write_expect(out);
        if let Some(repro) = &self.repro {
            out.push_str("\n[repro]\n");
            line(out, "violates", quoted(&repro.violates));
            line(out, "trace", quoted(&repro.trace));
            let rest = [("build", &repro.build), ("found-by", &repro.found_by), (TEXT_HASH, &repro.text_hash)];
            for (key, value) in rest {
                if !value.is_empty() {
                    line(out, key, quoted(value));
                }
            }
        }
        text
    }

    fn write_run(&self, out: &mut String) {
        let run = &self.run;
        out.push_str("\n[run]\n");
        line(out, "duration", time(run.duration));
        let seconds = Duration::from_secs;
        for (key, value, default) in [
            ("drain", run.drain, crate::DEFAULT_DRAIN),
            ("liveness", run.liveness, seconds(15)),
            ("publish-timeout", run.publish_timeout, seconds(10)),
            ("tick", run.tick, crate::check::default_tick(self.has_processes())),
        ] {
            if value != default {
                line(out, key, time(value));
            }
        }
        line(out, "seeds", format!("{{ from = {}, count = {} }}", run.seeds.from, run.seeds.count));
        if run.client != ClientKind::Native {
            line(out, "client", quoted(run.client.name()));
        }
        if run.records_steps {
            line(out, "record-steps", true);
        }
        if run.chaos != 0.0 {
            line(out, "chaos", run.chaos);
        }
        let mut net = Vec::new();
        if run.net.latency != millis(1, 5) {
            net.push(format!("latency = {}", times(run.net.latency)));
        }
        for (key, share) in [("loss", run.net.loss), ("duplicate", run.net.duplicate)] {
            if share != 0.0 {
                net.push(format!("{key} = {share}"));
            }
        }
        if !net.is_empty() {
            line(out, "net", inline(&net));
        }
        let sync = (run.disk.sync != millis(1, 3)).then(|| format!("sync = {}", times(run.disk.sync)));
        let sector = (run.disk.sector != SECTOR).then(|| format!("sector = \"{}B\"", run.disk.sector));
        let size = (run.disk.size != DISK_UNLIMITED).then(|| format!("size = \"{}B\"", run.disk.size));
        let disk: Vec<String> = [sync, sector, size].into_iter().flatten().collect();
        if !disk.is_empty() {
            line(out, "disk", inline(&disk));
        }
    }

    fn write_exchanges(&self, out: &mut String) {
        for exchange in &self.exchanges {
            out.push_str("\n[[exchanges]]\n");
            line(out, "name", quoted(&exchange.name));
            if exchange.kind != ExchangeKind::Direct {
                line(out, "type", quoted(exchange.kind.name()));
            }
            for (key, value) in [("delayed", exchange.delayed), ("internal", exchange.internal)] {
                if value {
                    line(out, key, true);
                }
            }
            if let Some(alternate) = exchange.alternate {
                line(out, "alternate", quoted(&self.exchanges[alternate].name));
            }
            let own = exchange.bindings.iter().filter(|binding| binding.way != BindingPath::Alternate);
            let (plain, others): (Vec<&Binding>, Vec<&Binding>) =
                own.partition(|binding| **binding == Binding::of(binding.queue));
            if !plain.is_empty() {
                let names: Vec<&str> = plain.iter().map(|it| self.queues[it.queue].name.as_str()).collect();
                line(out, "queues", list(&names));
            }
            if !others.is_empty() {
                let mut bindings: Vec<String> = others.into_iter().map(|binding| self.binding(binding)).collect();
                // An exchange-to-exchange binding is stored once per reachable queue. Write it only once.
                bindings.dedup();
                line(out, "bindings", array(bindings));
            }
        }
    }

    fn binding(&self, binding: &Binding) -> String {
        let mut fields = vec![match binding.way {
            BindingPath::Exchange(next) => format!("exchange = {}", quoted(&self.exchanges[next].name)),
            _ => format!("queue = {}", quoted(&self.queues[binding.queue].name)),
        }];
        fields.extend(binding.wanted.key.as_ref().map(|key| format!("key = {}", quoted(key))));
        if !binding.wanted.headers.is_empty() {
            fields.push(format!("headers = {}", table(&binding.wanted.headers)));
        }
        fields.extend(binding.any.then(|| "match = \"any\"".to_owned()));
        inline(&fields)
    }

    fn write_admins(&self, out: &mut String) {
        for group in &self.admins {
            self.write_head(out, "admins", &group.name, group.count, group.queue);
            if let Some(exchange) = group.exchange {
                line(out, "exchange", quoted(&self.exchanges[exchange].name));
            }
            line(out, "rate", group.rate);
            line(out, "requests", list(&group.requests.iter().map(|request| request.name()).collect::<Vec<_>>()));
            if let Some(until) = group.until {
                line(out, "until", time(until));
            }
            self.write_placement(out, group.node);
        }
    }

    fn write_head(&self, out: &mut String, table: &str, name: &str, count: u32, queue: usize) {
        let _ = writeln!(out, "\n[[{table}]]");
        line(out, "name", quoted(name));
        // The default `count` of lockers is 3, not 1, so always write it.
        if count != 1 || table == "lockers" {
            line(out, "count", count);
        }
        line(out, "queue", quoted(&self.queues[queue].name));
    }

    fn write_clients(&self, out: &mut String) {
        let head = |out: &mut String, table: &str, name: &str, count: u32, queue: usize| {
            self.write_head(out, table, name, count, queue);
        };
        let declares = |out: &mut String, declare: bool| {
            if !declare {
                line(out, "declare", false);
            }
        };
        let until = |out: &mut String, until: Option<Duration>| {
            if let Some(until) = until {
                line(out, "until", time(until));
            }
        };
        for group in &self.publishers {
            let Publishers { name, count, queue, confirms, rate, messages, body, in_flight, retry, node, .. } = group;
            head(out, "publishers", name, *count, *queue);
            if let Some(exchange) = group.exchange {
                line(out, "exchange", quoted(&self.exchanges[exchange].name));
            }
            if let Some(key) = &group.routing.key {
                line(out, "key", quoted(key));
            }
            if !group.routing.headers.is_empty() {
                line(out, "headers", table(&group.routing.headers));
            }
            for (key, after) in
                [("expires", group.expires), ("delay", group.delay), ("start", group.start), ("ramp", group.ramp)]
            {
                if let Some(after) = after {
                    line(out, key, time(after));
                }
            }
            if group.channels != 1 {
                line(out, "channels", group.channels);
            }
            if group.properties {
                line(out, "properties", true);
            }
            if group.priority != 0 {
                line(out, "priority", group.priority);
            }
            if group.transactions {
                line(out, "transactions", true);
            }
            if group.bcc {
                line(out, "bcc", true);
            }
            if !group.mandatory {
                line(out, "mandatory", false);
            }
            declares(out, group.declare);
            until(out, group.until);
            line(out, "rate", rate);
            if let Some(messages) = messages {
                line(out, "messages", messages);
            }
            if *body != Spread::exactly(128) {
                line(out, "body", sizes(*body));
            }
            if !confirms {
                line(out, "confirms", false);
            }
            if *in_flight != 100 {
                line(out, "in-flight", in_flight);
            }
            if !retry {
                line(out, "retry", false);
            }
            self.write_placement(out, *node);
        }
        for group in &self.consumers {
            head(out, "consumers", &group.name, group.count, group.queue);
            declares(out, group.declare);
            until(out, group.until);
            if group.ack == AckMode::Auto {
                line(out, "ack", quoted("auto"));
            }
            if group.prefetch != 50 {
                line(out, "prefetch", group.prefetch);
            }
            if group.work != Spread::exactly(Duration::ZERO) {
                line(out, "work", times(group.work));
            }
            for (key, share) in [("requeue", group.requeue), ("reject", group.reject), ("poison", group.poison)] {
                if share != 0.0 {
                    line(out, key, share);
                }
            }
            if group.channels != 1 {
                line(out, "channels", group.channels);
            }
            if !group.also.is_empty() {
                let names: Vec<String> = group.also.iter().map(|queue| quoted(&self.queues[*queue].name)).collect();
                line(out, "also", array(names));
            }
            self.write_consumer_behavior(out, &group.habits);
            self.write_placement(out, group.node);
        }
        for group in &self.getters {
            head(out, "getters", &group.name, group.count, group.queue);
            declares(out, group.declare);
            until(out, group.until);
            line(out, "rate", group.rate);
            if group.ack == AckMode::Auto {
                line(out, "ack", quoted("auto"));
            }
            self.write_placement(out, group.node);
        }
        for group in &self.lockers {
            head(out, "lockers", &group.name, group.count, group.queue);
            if group.take == AcquireMode::Consume {
                line(out, "take", quoted("consume"));
            } else {
                line(out, "retry", times(group.retry));
            }
            line(out, "hold", times(group.hold));
            self.write_placement(out, group.node);
        }
        self.write_subscribers(out);
    }

    pub(super) fn write_placement(&self, out: &mut String, node: Placement) {
        if let Placement::At(target) = node {
            line(out, "node", self.target(&target));
        }
    }

    fn write_expect(&self, out: &mut String) {
        let expect = &self.expect;
        out.push_str("\n[expect]\n");
        let names = |set: &std::collections::BTreeSet<super::Invariant>| {
            set.iter().map(|invariant| invariant.name()).collect::<Vec<_>>()
        };
        line(out, "invariants", list(&names(&expect.invariants)));
        if !expect.violated.is_empty() {
            let mut violated = names(&expect.violated);
            let checks = &expect.violated_liveness;
            violated.retain(|name| checks.is_empty() || *name != super::Invariant::Liveness.name());
            violated.extend(checks.iter().map(|check| check.name()));
            line(out, "violated", list(&violated));
        }
        if !expect.tolerated.is_empty() {
            line(out, "tolerate", list(&names(&expect.tolerated)));
        }
        if !expect.sometimes.is_empty() {
            line(out, "sometimes", list(&expect.sometimes.iter().map(|what| what.name()).collect::<Vec<_>>()));
        }
        if expect.only_tolerates {
            line(out, "tolerate-known-bugs", true.to_string());
            if !expect.tolerated_losses.is_empty() {
                line(
                    out,
                    "tolerate-losses",
                    list(&Vec::from_iter(expect.tolerated_losses.iter().map(|bug| bug.name()))),
                );
            }
        } else if !expect.accepted.is_empty() {
            let names: Vec<String> = expect.accepted.iter().map(|bug| quoted(bug.name())).collect();
            line(out, "accept", array(names));
        }
        if expect.effective_faults > 0 {
            line(out, "effective-faults", expect.effective_faults);
        }
        let limits = expect.thresholds.iter().map(|one| (one.metric.name(), one.text.clone()));
        let limits: Vec<String> = limits.map(|(name, text)| format!("{} = {}", quoted(name), quoted(&text))).collect();
        let findings = expect.severities.iter().map(|(name, it)| format!("{name} = {}", quoted(it.name()))).collect();
        for (key, entries) in [("thresholds", limits), ("findings", findings), ("fates", expect.fates.entries())] {
            if !entries.is_empty() {
                line(out, key, inline(&entries));
            }
        }
    }
}

pub(super) fn line(out: &mut String, key: &str, value: impl std::fmt::Display) {
    let _ = writeln!(out, "{key} = {value}");
}

/// Formats `text` as a quoted TOML string. Line breaks become spaces.
pub(super) fn quoted(text: &str) -> String {
    string(&text.replace(['\n', '\r'], " "))
}

pub(super) fn list<T: AsRef<str>>(items: &[T]) -> String {
    array(items.iter().map(|item| quoted(item.as_ref())))
}

/// Formats a string map as an inline TOML table.
pub(super) fn table(fields: &BTreeMap<String, String>) -> String {
    let fields: Vec<String> =
        fields.iter().map(|(name, value)| format!("{} = {}", quoted(name), quoted(value))).collect();
    inline(&fields)
}

fn millis(min: u64, max: u64) -> Spread<Duration> {
    Spread { min: Duration::from_millis(min), max: Duration::from_millis(max) }
}

/// Formats a duration in the largest unit that gives a whole number.
pub(crate) fn format_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    let units = [(1_000_000_000, "s"), (1_000_000, "ms"), (1_000, "us"), (1, "ns")];
    let (size, unit) = units.into_iter().find(|(size, _)| nanos.is_multiple_of(*size)).unwrap_or((1, "ns"));
    format!("{}{unit}", nanos / size)
}

pub(super) fn time(duration: Duration) -> String {
    quoted(&format_duration(duration))
}

pub(super) fn times(spread: Spread<Duration>) -> String {
    if spread.min == spread.max {
        return time(spread.min);
    }
    quoted(&format!("{}..{}", format_duration(spread.min), format_duration(spread.max)))
}

fn sizes(spread: Spread<u64>) -> String {
    if spread.min == spread.max {
        return quoted(&format!("{}B", spread.min));
    }
    quoted(&format!("{}B..{}B", spread.min, spread.max))
}

#[cfg(test)]
mod tests;
