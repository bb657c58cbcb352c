//! Draws the groups of clients for a drawn queue.

use rand::RngExt;
use toml_edit::{InlineTable, Value};

use super::{
    ROUTED_RATE,
    workloads::{Queue, Workloads},
};
use crate::QueueKind;
use crate::swarm::{
    draw::{table, time},
    sampling::Sampling,
};

/// How a group of consumers uses its deliveries.
#[derive(Clone, Copy)]
enum Habit {
    Steady,
    /// It acks several at once.
    Batch,
    /// It has many, and acks them in any order.
    Wide,
    /// It is slower than the publishers.
    Slow,
    /// It keeps one for a large part of the load, and then returns it.
    Hold,
    Cancel,
    Leave,
}

impl Workloads<'_> {
    fn group(&mut self, stem: &str, queue: &Queue) -> InlineTable {
        let mut keys = table([("name", self.unique_name(stem).into()), ("queue", queue.name.as_str().into())]);
        // The only client of a group would always begin on n1.
        if self.plan.keeps_nodes() && !self.rng.one_in(4) {
            keys.insert("node", format!("n{}", self.rng.random_range(1..=self.plan.nodes)).into());
        }
        if self.rng.one_in(3) {
            keys.insert("declare", false.into());
        }
        keys
    }

    /// Sets `key` in one of `parts` cases, and returns whether it did.
    fn maybe_set(&mut self, parts: u32, keys: &mut InlineTable, key: &str, value: impl Into<Value>) -> bool {
        let is_set = self.rng.one_in(parts);
        if is_set {
            keys.insert(key, value.into());
        }
        is_set
    }

    /// Adds a steady publisher, and sometimes a burst. `route` has the keys that lead its messages to `queue`.
    pub(super) fn publishers(&mut self, queue: &Queue, route: &InlineTable) {
        let mut steady = self.publisher(queue, route, 3);
        self.message_options(&mut steady, queue);
        let never_refuses = queue.kind == QueueKind::Classic && !queue.is_limited;
        if never_refuses || (self.plan.allows_transactions_on_any_queue() && queue.kind != QueueKind::Stream) {
            self.maybe_set(4, &mut steady, "transactions", true);
        }
        self.add("publishers", steady);

        if !self.rng.one_in(3) && !queue.has_priorities {
            return;
        }

        // A channel applies flow control at 32 pending commands, and a fault may then find them in flight.
        let mut burst = self.publisher(queue, route, 100);
        let start = self.rng.pick(self.plan.starts) - self.rng.log_uniform(50, 1_000);
        burst.insert("start", time(start).into());
        burst.insert("messages", self.rng.random_range(36..=50i64).into());
        burst.insert("retry", false.into());
        self.message_options(&mut burst, queue);
        self.add("publishers", burst);
    }

    /// Adds a publisher whose messages every type of queue keeps as they are.
    pub(super) fn routed_publisher(&mut self, queue: &Queue, route: &InlineTable) {
        let keys = self.publisher(queue, route, ROUTED_RATE.cast_signed());
        self.add("publishers", keys);
    }

    fn publisher(&mut self, queue: &Queue, route: &InlineTable, rate: i64) -> InlineTable {
        let mut keys = self.group("pub", queue);
        keys.extend(route.iter().map(|(key, value)| (key, value.clone())));
        keys.insert("rate", rate.into());

        // A classic queue keeps a body of more than 4 KiB in the store that the queues of its node share. It
        // reads those of more than 12 kB in batches.
        self.maybe_set(if queue.kind == QueueKind::Classic { 2 } else { 4 }, &mut keys, "body", "2KiB..20KiB");
        self.maybe_set(3, &mut keys, "retry", false);
        self.maybe_set(5, &mut keys, "mandatory", false);
        self.maybe_set(6, &mut keys, "channels", 2);
        keys
    }

    fn message_options(&mut self, keys: &mut InlineTable, queue: &Queue) {
        if queue.has_priorities {
            keys.insert("priority", self.rng.random_range(0..=5i64).into());
        } else if queue.has_dead_letters && self.rng.one_in(4) {
            keys.insert("expires", time(self.rng.log_uniform(500, 4_000)).into());
        } else if queue.kind == QueueKind::Classic {
            self.maybe_set(4, keys, "properties", true);
        }
    }

    /// Adds the groups that read from the queue during the load.
    pub(super) fn receivers(&mut self, queue: &Queue) {
        use Habit::{Batch, Cancel, Hold, Leave, Slow, Steady, Wide};

        if queue.kind == QueueKind::Stream {
            self.consumers(queue, Slow);
            let second = self.rng.pick([Steady, Steady, Batch, Cancel, Leave]);
            return self.consumers(queue, second);
        }

        if !self.may_consume(queue) {
            return;
        }

        // Limits and priorities matter only with a backlog.
        if (queue.is_limited || queue.has_priorities) && !queue.is_single_active || self.rng.one_in(6) {
            return self.consumers(queue, Slow);
        }

        let first = self.rng.pick([Steady, Steady, Batch, Wide, Cancel, Leave]);
        self.consumers(queue, first);
        match self.rng.random_range(0..6) {
            _ if queue.is_single_active => {
                let second = self.rng.pick([Steady, Slow, Cancel, Leave]);
                self.consumers(queue, second);
            }
            0 | 1 => self.consumers(queue, Hold),
            2 => self.consumers(queue, Cancel),
            3 => self.consumers(queue, Leave),
            4 => {
                let mut keys = self.group("get", queue);
                keys.insert("rate", 1.into());
                self.add("getters", keys);
            }
            _ => {}
        }
    }

    pub(super) fn steady_consumer(&mut self, queue: &Queue) {
        if !self.may_consume(queue) {
            return;
        }
        let mut keys = self.group("con", queue);
        keys.insert("prefetch", 5.into());
        self.maybe_set(2, &mut keys, "work", "100ms..300ms");
        self.add("consumers", keys);
    }

    pub(super) fn may_consume(&self, queue: &Queue) -> bool {
        queue.kind != QueueKind::Classic || self.plan.allows_classic_consumers()
    }

    fn consumers(&mut self, queue: &Queue, habit: Habit) {
        let mut keys = self.group("con", queue);
        let (prefetch, work) = match habit {
            Habit::Steady => (self.rng.pick([1, 4, 10]), self.rng.duration_range(20, 250)),
            Habit::Batch => {
                keys.insert("ack-every", self.rng.random_range(2..=5i64).into());
                (8, "40ms".to_owned())
            }
            Habit::Wide => {
                keys.insert("any-order", true.into());
                (50, self.rng.duration_range(1_000, 3_000))
            }
            Habit::Slow => (self.rng.pick([1, 2, 4]), "350ms..600ms".to_owned()),
            Habit::Hold => (1, self.rng.duration_range(self.plan.load / 3, self.plan.load * 2 / 3)),
            Habit::Cancel => {
                keys.insert("cancel-every", self.rng.duration_range(2_000, 6_000).into());
                (4, "200ms..300ms".to_owned())
            }
            Habit::Leave => {
                keys.insert("leave-every", self.rng.duration_range(3_000, 8_000).into());
                self.maybe_set(3, &mut keys, "leave", "either");
                (4, "200ms..300ms".to_owned())
            }
        };
        keys.insert("prefetch", prefetch.into());
        keys.insert("work", work.into());

        if queue.kind != QueueKind::Stream {
            self.settle_options(&mut keys, queue, habit);
        }
        self.add("consumers", keys);
    }

    fn settle_options(&mut self, keys: &mut InlineTable, queue: &Queue, habit: Habit) {
        match habit {
            Habit::Hold => {
                keys.insert("requeue", 1.0.into());
                return;
            }
            Habit::Cancel => _ = keys.insert("on-cancel", self.rng.pick(["finish", "nack", "recover"]).into()),
            Habit::Steady => _ = self.maybe_set(8, keys, "transactions", true),
            Habit::Batch | Habit::Wide | Habit::Slow | Habit::Leave => {}
        }

        self.maybe_set(2, keys, "requeue", 0.15);
        self.maybe_set(8, keys, "priority", 2);
        if queue.has_dead_letters {
            keys.insert("reject", 0.3.into());
            self.maybe_set(2, keys, "reject-by-nack", true);
        }
        if queue.has_delivery_limit {
            keys.insert("poison", 0.1.into());
        }
    }

    /// Adds a client that removes the queue's route from `exchange`, and restores it.
    pub(super) fn rebinding_admin(&mut self, queue: &Queue, exchange: &str) {
        let requests: &[&str] = match self.rng.random_range(0..5) {
            0 => &["delete-exchange", "declare-exchange"],
            1 | 2 if self.may_delete(queue) => &["delete", "declare", "declare", "bind"],
            _ => &["unbind", "bind", "bind"],
        };
        let mut keys = self.admin(queue, requests);
        keys.insert("exchange", exchange.into());
        self.add("admins", keys);
    }

    /// A quorum queue refuses a delete with a condition.
    pub(super) fn removing_admin(&mut self, queue: &Queue) {
        let requests: &[&str] = match self.rng.random_range(0..4) {
            _ if !self.may_delete(queue) => &["purge"],
            0 => &["purge"],
            1 if queue.kind == QueueKind::Classic => {
                &["purge", "delete-if-empty", "declare", "delete-if-unused", "declare"]
            }
            _ => &["delete", "declare", "declare"],
        };
        let keys = self.admin(queue, requests);
        self.add("admins", keys);
    }

    fn may_delete(&self, queue: &Queue) -> bool {
        queue.kind != QueueKind::Stream && self.plan.allows_deletes()
    }

    fn admin(&mut self, queue: &Queue, requests: &[&str]) -> InlineTable {
        let mut keys = self.group("admin", queue);
        keys.remove("declare");
        keys.insert("requests", requests.iter().copied().collect());

        // A loss is certain only after the last removal, so the requests stop before the end of the load.
        let deletes_replicas = queue.kind == QueueKind::Quorum && requests.contains(&"delete");
        let (rate, until) = if deletes_replicas && !self.plan.allows_late_deletes() {
            (2.0, self.plan.starts[0] / 2)
        } else {
            (self.rng.pick([0.3, 0.6]), self.rng.pick(self.plan.starts) + self.rng.log_uniform(500, 3_000))
        };
        keys.insert("rate", rate.into());
        keys.insert("until", time(until.min(self.plan.load)).into());
        keys
    }

    /// From 4.3 on, RabbitMQ refuses the kinds of temporary queue that are neither exclusive nor durable.
    pub(super) fn subscribers(&mut self) {
        let kinds = ["exclusive", "server-named", "direct-reply", "durable-auto-delete", "durable-expiring"];
        let name = self.unique_name("sub");
        let keys = [("name", name.into()), ("rate", 3.into()), ("kinds", Value::from_iter(kinds))];
        self.add("subscribers", table(keys));
    }
}
