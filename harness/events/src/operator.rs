//! The purges, deletes and shovels of an operator's commands.
//!
//! The nodes name the queues. The built-in clients and an application's proxy each number them in their own way.

use serde::{Deserialize, Serialize};

use crate::{Nanos, QueueId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorEffects<Q = QueueId> {
    /// In the order of their times.
    pub removals: Vec<OperatorRemoval<Q>>,
    pub shovels: Vec<Shovel<Q>>,
}

/// A purge or a delete that a node has carried out for a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorRemoval<Q = QueueId> {
    pub queue: Q,
    pub is_delete: bool,
    pub from: Nanos,
    pub to: Nanos,
    /// The number of ready messages that the node has counted.
    pub messages: u32,
}

/// A consumer inside the broker that publishes each message again, and then acks it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shovel<Q = QueueId> {
    pub name: String,
    /// `None` if it reads from an exchange, or from a queue that the run does not know.
    pub source: Option<Q>,
    /// The exchange to which it publishes, unless it names a queue.
    pub exchange: Option<String>,
    /// The queues that its messages can reach.
    pub destinations: Vec<Q>,
    /// Whether they can also reach a queue that is not in `destinations`.
    pub leaves_run: bool,
    pub from: Nanos,
    /// `None` if it ran until the end.
    pub to: Option<Nanos>,
}

impl<Q> Default for OperatorEffects<Q> {
    fn default() -> Self {
        Self { removals: Vec::new(), shovels: Vec::new() }
    }
}

impl OperatorEffects<String> {
    /// Returns the effects on `queues`, with times that count from `zero`.
    pub fn numbered(&self, queues: &[String], zero: Nanos) -> OperatorEffects {
        let id_of = |name: &String| (0..).map(QueueId).zip(queues).find(|(_, it)| *it == name).map(|(id, _)| id);
        let mut numbered = OperatorEffects::default();

        for &OperatorRemoval { ref queue, is_delete, from, to, messages } in &self.removals {
            let Some(queue) = id_of(queue) else { continue };
            let [from, to] = [from, to].map(|time| time.since(zero));
            numbered.removals.push(OperatorRemoval { queue, is_delete, from, to, messages });
        }

        for shovel in &self.shovels {
            // A destination with the name of the source is in another virtual host.
            let names = if shovel.leaves_run { queues } else { &shovel.destinations };
            let others = names.iter().filter(|name| Some(*name) != shovel.source.as_ref());
            let destinations: Vec<QueueId> = others.filter_map(id_of).collect();
            numbered.shovels.push(Shovel {
                name: shovel.name.clone(),
                source: shovel.source.as_ref().and_then(id_of),
                exchange: shovel.exchange.clone(),
                leaves_run: shovel.leaves_run || destinations.len() < names.len(),
                destinations,
                from: shovel.from.since(zero),
                to: shovel.to.map(|to| to.since(zero)),
            });
        }
        numbered
    }
}

impl OperatorEffects {
    pub(crate) fn is_empty(&self) -> bool {
        self.removals.is_empty() && self.shovels.is_empty()
    }

    /// Returns whether any shovel can put messages into `queue`.
    pub fn leads_to(&self, queue: QueueId) -> bool {
        self.shovels.iter().any(|shovel| shovel.destinations.contains(&queue))
    }

    /// Returns the shovels that read from `queue`.
    pub fn shovels_from(&self, queue: QueueId) -> impl Iterator<Item = &Shovel> {
        self.shovels.iter().filter(move |shovel| shovel.source == Some(queue))
    }

    /// Returns the queues that can get the messages of `shovel`. A further shovel can bring them back from outside.
    pub fn destinations_of<'a>(&'a self, shovel: &'a Shovel) -> impl Iterator<Item = QueueId> + 'a {
        let returning = self.shovels.iter().filter(|other| shovel.leaves_run && other.source.is_none());
        shovel.destinations.iter().chain(returning.flat_map(|other| &other.destinations)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(source: &str, destination: &str) -> Shovel {
        let shovel = Shovel {
            name: "s".to_owned(),
            source: Some(source.to_owned()),
            destinations: vec![destination.to_owned()],
            exchange: None,
            leaves_run: false,
            from: Nanos(7),
            to: None,
        };
        let effects = OperatorEffects { removals: Vec::new(), shovels: vec![shovel] };
        effects.numbered(&["old".to_owned(), "new".to_owned()], Nanos(5)).shovels.remove(0)
    }

    #[test]
    fn a_shovel_leaves_the_run_unless_its_destination_is_another_known_queue() {
        let known = numbered("old", "new");
        assert_eq!((known.destinations, known.leaves_run, known.from), (vec![QueueId(1)], false, Nanos(2)));
        assert!(numbered("old", "other").leaves_run);
        assert!(numbered("old", "old").leaves_run);
    }
}
