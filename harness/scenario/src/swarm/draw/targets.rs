//! Generates the targets of a fault: nodes, links, queues and clients.

use rand::RngExt;
use toml_edit::{Array, InlineTable, Value};

use super::{FaultGenerator, table};
use crate::swarm::{
    kind::{Kind, client_groups},
    sampling::Sampling,
};

impl FaultGenerator<'_> {
    pub(super) fn partition(&mut self) -> InlineTable {
        let nodes = self.nodes.len();
        match self.rng.random_range(0..6) {
            0 | 1 if nodes > 2 => {
                let mut names = self.shuffled();
                let other = names.split_off(self.rng.random_range(1..names.len()));
                let halves: Array = [names, other].into_iter().map(Value::from_iter).collect();
                table([("halves", Value::Array(halves))])
            }
            2 if nodes > 2 => table([("bridge", self.random_node().into())]),
            3 if self.scenario.cluster.nodes > 3 => table([("ring", "all".into())]),
            _ => table([("isolate", self.some_nodes())]),
        }
    }

    /// Generates the queue and the target node of a leader or voter change.
    pub(super) fn admin_action(&mut self, kind: Kind) -> InlineTable {
        let queues = &self.scenario.queues;
        let queue = &queues[self.rng.random_range(0..queues.len())];
        let followers = queue.group_size > 1;
        let queue = queue.name.as_str();
        let role = match (kind, self.rng.random_range(0..4)) {
            (_, 0) => self.random_node(),
            (Kind::Shrink, 1) => format!("leader:{queue}"),
            (Kind::Grow, _) => format!("one-learner:{queue}"),
            _ if followers => format!("one-follower:{queue}"),
            // The queue starts without followers. Pick any node, since it may have become a voter.
            _ => self.random_node(),
        };
        let target = if kind == Kind::TransferLeader { "to" } else { "node" };
        table([("queue", queue.into()), (target, role.into())])
    }

    /// Generates the `from` and `to` keys of a link fault, followed by the keys in `more`.
    pub(super) fn link_endpoints(&mut self, more: impl IntoIterator<Item = (&'static str, Value)>) -> InlineTable {
        let queue = self.queue_with_followers();
        let (from, to): (Value, Value) = match (self.rng.random_range(0..8), queue) {
            (0 | 1, Some(queue)) => (format!("leader:{queue}").into(), format!("followers:{queue}").into()),
            (2 | 3, Some(queue)) => (format!("followers:{queue}").into(), format!("leader:{queue}").into()),
            (4, _) => ("all".into(), "all".into()),
            (5, _) => (self.random_node().into(), "all".into()),
            (6, _) => ("all".into(), self.random_node().into()),
            _ => {
                let mut names = self.shuffled().into_iter();
                let one = names.next();
                let other = names.next();
                (one.expect("two nodes at least").into(), other.expect("two nodes at least").into())
            }
        };
        table([("from", from), ("to", to)].into_iter().chain(more))
    }

    /// Returns a random target for one or several nodes, but not all.
    pub(super) fn some_nodes(&mut self) -> Value {
        let nodes = self.nodes.len();
        match self.rng.random_range(0..10) {
            0..5 => self.role(),
            5 if nodes > 2 => {
                let mut names = self.shuffled();
                names.truncate(self.rng.random_range(1..=nodes / 2 + 1));
                Value::from_iter(names)
            }
            _ => self.random_node().into(),
        }
    }

    /// Returns a random target for one, several or all nodes.
    pub(super) fn any_nodes(&mut self) -> Value {
        if self.rng.random_range(0..12) == 0 { "all".into() } else { self.some_nodes() }
    }

    /// Returns a random role target such as `leader:Q`, which is resolved when the step starts.
    pub(super) fn role(&mut self) -> Value {
        let queues = &self.scenario.queues;
        let queue = &queues[self.rng.random_range(0..queues.len())];
        let role = if queue.group_size < 2 {
            "leader"
        } else {
            ["leader", "leader", "leader", "one-follower", "one-follower", "followers"][self.rng.random_range(0..6)]
        };
        format!("{role}:{}", queue.name).into()
    }

    pub(super) fn queue_with_followers(&mut self) -> Option<String> {
        let queues = self.scenario.queues.iter().filter(|queue| queue.group_size > 1);
        let names: Vec<&str> = queues.map(|queue| queue.name.as_str()).collect();
        self.rng.one_of(&names).map(ToOwned::to_owned)
    }

    pub(super) fn random_node(&mut self) -> String {
        self.nodes[self.rng.random_range(0..self.nodes.len())].to_string()
    }

    /// Returns the names of all nodes in random order.
    pub(super) fn shuffled(&mut self) -> Vec<String> {
        let mut left = self.nodes.clone();
        let mut names = Vec::new();
        while !left.is_empty() {
            names.push(left.swap_remove(self.rng.random_range(0..left.len())).to_string());
        }
        names
    }

    pub(super) fn client(&mut self) -> Option<Value> {
        let groups = client_groups(self.scenario);
        self.rng.one_of(&groups).map(Value::from)
    }

    pub(super) fn client_action(&mut self, more: impl IntoIterator<Item = (&'static str, Value)>) -> InlineTable {
        let client = self.client().expect("the scenario has clients");
        table([("client", client)].into_iter().chain(more))
    }

    pub(super) fn publisher_action(&mut self, more: impl IntoIterator<Item = (&'static str, Value)>) -> InlineTable {
        let names: Vec<&str> = self.scenario.publishers.iter().map(|group| group.name.as_str()).collect();
        let client = self.rng.one_of(&names).expect("the scenario has publishers");
        table([("client", client.into())].into_iter().chain(more))
    }

    pub(super) fn share(&mut self, least: u64, most: u64) -> Value {
        (self.rng.log_uniform(least, most) as f64 / 1_000.0).into()
    }
}
