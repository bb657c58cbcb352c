//! Generates client groups with random options for a generated queue.

mod focused;

use rand::RngExt;
use toml_edit::{InlineTable, Value};

use super::workloads::{Queue, Workloads};
use crate::swarm::{
    draw::{table, time},
    sampling::Sampling,
};

/// The total publish rate of a group during a burst, in messages per second.
const BURST_RATE: u64 = 300;

impl Workloads<'_> {
    /// Creates the table of a client group that is spread over the nodes or pinned to one. Returns the table and the
    /// number of clients.
    fn group(&mut self, stem: &str, queue: &Queue) -> (InlineTable, u64) {
        let mut keys = table([("name", self.unique_name(stem).into()), ("queue", queue.name.as_str().into())]);
        let plan = self.plan;
        let placed = self.maybe_set(2, &mut keys, "node", |rng| {
            let any = plan.random_node(rng);
            rng.pick([plan.victim, any]).to_string()
        });
        let count = if placed { self.rng.pick([1, 1, 2]) } else { plan.nodes.min(3) };
        keys.insert("count", count.cast_signed().into());
        self.maybe_set(3, &mut keys, "declare", |_| false);
        (keys, count)
    }

    /// Adds a steady publisher group, and sometimes a bursting one. `route` holds the TOML keys that route their
    /// messages to `queue`.
    pub(super) fn publishers(&mut self, queue: &Queue, route: &InlineTable) {
        for bursts in [false, true] {
            if bursts && self.rng.coin() {
                break;
            }
            let (mut keys, count) = self.group("pub", queue);
            keys.extend(route.iter().map(|(key, value)| (key, value.clone())));
            let mut rate = self.rng.log_uniform(6, 48);
            let moment = self.plan.random_episode_start(&mut self.rng);
            let soon = self.rng.log_uniform(150, 600);
            let mut until = self.plan.publish_until;
            if bursts {
                keys.insert("start", time(moment).into());
                rate = BURST_RATE;
                until = Some(moment + soon);
            } else if self.rng.one_in(4) {
                until = Some(until.unwrap_or(u64::MAX).min(moment + soon));
            }
            keys.extend(until.map(|until| ("until", time(until))));
            keys.insert("rate", (rate / count).cast_signed().into());
            if rate > 24 || self.plan.small_disks || !self.maybe_set(6, &mut keys, "body", |_| "1KiB..160KiB") {
                self.maybe_set(3, &mut keys, "body", |_| "64B..4KiB");
            }
            self.publish_options(&mut keys, queue);
            self.add("publishers", keys);
        }
    }

    fn publish_options(&mut self, keys: &mut InlineTable, queue: &Queue) {
        self.maybe_set(3, keys, "retry", |_| false);
        self.maybe_set(3, keys, "mandatory", |_| false);
        self.maybe_set(5, keys, "channels", |_| 2);
        self.maybe_set(8, keys, "transactions", |_| true);
        self.maybe_set(8, keys, "bcc", |_| true);
        let expires = self.maybe_set(10, keys, "expires", |rng| time(rng.log_uniform(200, 4_000)));
        // `properties` generates its own headers, expiration and priority, so it excludes those keys.
        let properties = !expires && !keys.contains_key("headers") && self.maybe_set(4, keys, "properties", |_| true);
        if queue.has_priorities && !properties {
            keys.insert("priority", self.rng.random_range(0..=5i64).into());
        }
    }

    /// Adds clients that publish large messages faster than they are consumed.
    pub(super) fn bulk(&mut self, queue: &Queue) {
        let (mut keys, count) = self.group("pub", queue);
        let start = self.plan.random_episode_start(&mut self.rng).saturating_sub(1_000).max(1);
        keys.extend([("start", time(start)), ("until", time((start + 5_000).min(self.plan.load)))]);
        keys.extend([("rate", (BURST_RATE / count).cast_signed()), ("in-flight", 20)]);
        keys.insert("body", "16KiB..128KiB".into());
        self.add("publishers", keys);
        let (mut keys, _) = self.group("con", queue);
        keys.extend([("prefetch", Value::from(10)), ("work", "50ms..200ms".into())]);
        self.add("consumers", keys);
    }

    /// Adds up to two groups of consumers or getters for the queue, possibly none.
    pub(super) fn receivers(&mut self, queue: &Queue) {
        for _ in 0..self.rng.pick([0, 1, 1, 1, 2, 2, 2, 2]) {
            if self.rng.one_in(5) { self.getters(queue) } else { self.consumers(queue) }
        }
    }

    /// Adds consumers that ack every message.
    pub(super) fn steady_consumers(&mut self, queue: &Queue) {
        let (mut keys, _) = self.group("con", queue);
        if self.maybe_set(3, &mut keys, "work", |rng| rng.duration_range(50, 1_000)) {
            keys.insert("prefetch", 5.into());
        }
        self.add("consumers", keys);
    }

    fn getters(&mut self, queue: &Queue) {
        let (mut keys, count) = self.group("get", queue);
        keys.insert("rate", (self.rng.log_uniform(5, 30) / count).cast_signed().into());
        self.maybe_set(5, &mut keys, "ack", |_| "auto");
        self.add("getters", keys);
    }

    fn consumers(&mut self, queue: &Queue) {
        let (mut keys, _) = self.group("con", queue);
        self.maybe_set(5, &mut keys, "channels", |_| 2);
        self.maybe_set(8, &mut keys, "priority", |rng| rng.pick([-1, 2]));
        self.maybe_set(4, &mut keys, "cancel-every", |rng| rng.duration_range(600, 6_000));
        if self.maybe_set(3, &mut keys, "leave-every", |rng| rng.duration_range(600, 6_000)) {
            self.maybe_set(3, &mut keys, "leave", |_| "either");
        }
        if !self.maybe_set(12, &mut keys, "ack", |_| "auto") {
            self.settle_options(&mut keys, queue);
        }
        self.add("consumers", keys);
    }

    fn settle_options(&mut self, keys: &mut InlineTable, queue: &Queue) {
        let prefetch = self.rng.pick([0, 1, 3, 10, 10, 40]);
        keys.insert("prefetch", prefetch.into());
        let slowest = if self.plan.short_consumer_timeout { (12_000, 24_000) } else { (1_000, 6_000) };
        let work = self.rng.pick([None, None, Some((10, 100)), Some((10, 100)), Some((100, 1_000)), Some(slowest)]);
        keys.extend(work.map(|(least, most)| ("work", self.rng.duration_range(least, most))));
        self.maybe_set(3, keys, "requeue", |rng| rng.pick([0.1, 0.4]));
        if queue.has_dead_letters && !self.rng.one_in(4) {
            keys.insert("reject", self.rng.pick([0.1, 0.5]).into());
            self.maybe_set(2, keys, "reject-by-nack", |_| true);
        }
        if queue.has_delivery_limit {
            keys.insert("poison", 0.05.into());
        }
        if self.rng.one_in(12) {
            let onward = self.plain_queue();
            self.steady_consumers(&onward);
            keys.insert("forward", onward.name.into());
            return;
        }
        let one_by_one = !self.maybe_set(4, keys, "ack-every", |rng| rng.random_range(2..=10i64));
        if one_by_one && self.rng.coin() && work.is_some() {
            keys.insert("any-order", true.into());
        }
        // Each commit blocks the channel, so use transactions only with a small prefetch.
        let commits = (1..=3).contains(&prefetch) && self.maybe_set(3, keys, "transactions", |_| true);
        let mut shares = false;
        if prefetch > 0 && !self.shared.is_empty() {
            let other = self.shared[self.rng.random_range(0..self.shared.len())].clone();
            shares = self.maybe_set(3, keys, "also", |_| Value::from_iter([other]));
        }
        if keys.contains_key("cancel-every") {
            let third = if commits || shares { "nack" } else { "recover" };
            keys.insert("on-cancel", self.rng.pick(["finish", "nack", third]).into());
        }
    }

    /// Adds an admin group whose deletes and unbinds are undone by later requests. `exchange` is the exchange that the
    /// queue is bound to.
    pub(super) fn admins(&mut self, queue: &Queue, exchange: Option<&str>) {
        let mut requests = match self.rng.random_range(0..if exchange.is_some() { 8 } else { 5 }) {
            0 => vec!["purge"],
            1 | 2 => vec!["delete", "declare"],
            3 => [&["purge"][..usize::from(self.rng.coin())], &["delete-if-empty", "declare"]].concat(),
            4 => vec!["delete-if-unused", "declare"],
            5 => vec!["delete-exchange", "declare-exchange"],
            _ => vec!["unbind", "bind"],
        };
        if exchange.is_some() && requests.contains(&"declare") {
            requests.push("bind");
        }
        // Repeat a request, because real applications also declare existing objects and delete missing ones.
        if self.rng.coin() {
            let repeated = self.rng.random_range(0..requests.len());
            requests.insert(repeated, requests[repeated]);
        }
        let mut keys = table([
            ("name", self.unique_name("adm").into()),
            ("queue", queue.name.as_str().into()),
            ("node", self.plan.random_node(&mut self.rng).to_string().into()),
            ("rate", self.rng.pick([0.5, 1.0, 2.0, 8.0]).into()),
            ("requests", Value::from_iter(requests)),
        ]);
        keys.extend(exchange.map(|exchange| ("exchange", exchange)));
        let plan = self.plan;
        self.maybe_set(2, &mut keys, "until", |rng| {
            time((plan.random_episode_start(rng) + rng.log_uniform(500, 4_000)).min(plan.load))
        });
        self.add("admins", keys);
    }

    /// Adds two competing lockers. The locker on the victim node holds the lock most of the time.
    pub(super) fn lockers(&mut self, queue: &Queue) {
        let rival = self.plan.random_node(&mut self.rng);
        for (node, (least, most)) in [(self.plan.victim, (1_000, 3_000)), (rival, (20, 300))] {
            let mut keys = table([
                ("name", self.unique_name("lock").into()),
                ("queue", queue.name.as_str().into()),
                ("count", 1.into()),
                ("node", node.to_string().into()),
                ("hold", self.rng.duration_range(least, most).into()),
            ]);
            if !self.maybe_set(3, &mut keys, "take", |_| "consume") {
                keys.insert("retry", self.rng.duration_range(100, 400).into());
            }
            self.add("lockers", keys);
        }
    }

    pub(super) fn subscribers(&mut self) {
        let stay = self.rng.pick(["500ms..4s", "500ms..4s", "3s..15s"]);
        let keys =
            [("name", self.unique_name("sub").into()), ("count", 4.into()), ("rate", 5.into()), ("stay", stay.into())];
        self.add("subscribers", table(keys));
    }
}
