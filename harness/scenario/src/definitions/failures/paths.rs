//! The queues of one virtual host, and the path of each: every queue that its dead letters reach.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{
    Refusals,
    export::ExportedHost,
    queue::{KnownQueue, TestCluster},
    routing::{Key, Router},
    survey::HostAnswers,
};
use crate::{QueueKind, rabbitmq::Arguments};

pub(super) struct Host {
    pub(super) name: String,
    /// Sorted by name. It lacks the queues that have the type of a plugin.
    pub(super) queues: Vec<KnownQueue>,
    pub(super) router: Router,
    /// The keys of the policy of each exchange.
    pub(super) exchange_policies: BTreeMap<String, Arguments>,
    /// By the index of the first queue.
    pub(super) paths: Vec<Path>,
    /// The delay queues that lead into, or follow, one that differs only in its TTL.
    pub(super) delay_levels: BTreeSet<usize>,
}

/// Where each queue on the path sends the messages of the first one, by the index of the queue.
pub(super) type Path = BTreeMap<usize, Hop>;

/// Where one queue sends its dead letters. It is empty for a queue without a dead-letter exchange.
#[derive(Default)]
pub(super) struct Hop {
    pub(super) queues: BTreeSet<usize>,
    /// The keys that reach no queue.
    pub(super) unroutable: BTreeSet<Key>,
    /// See [`super::routing::Route`].
    pub(super) unfollowed: BTreeSet<String>,
    pub(super) may_drop: bool,
    /// The keys with which the messages arrive in this queue as dead letters.
    letter_keys: BTreeSet<Key>,
}

impl Host {
    pub(super) fn new(
        exported: &ExportedHost,
        mut answers: HostAnswers,
        cluster: TestCluster,
        refusals: &Refusals,
    ) -> Self {
        let known = exported.queues.iter().filter_map(|(name, entry)| {
            let answer = answers.queues.remove(name)?;
            KnownQueue::new(name, entry, answer, cluster, refusals)
        });
        let queues: Vec<KnownQueue> = known.collect();
        let queue_by_name =
            queues.iter().enumerate().map(|(index, queue)| (queue.name.clone(), index)).collect::<BTreeMap<_, _>>();

        let mut host = Self {
            name: exported.name.clone(),
            router: Router::new(exported, &answers.exchanges, queue_by_name),
            exchange_policies: answers.exchanges,
            queues,
            paths: Vec::new(),
            delay_levels: BTreeSet::new(),
        };
        host.paths = host.find_paths();
        host.delay_levels = host.find_delay_levels();
        host
    }

    pub(super) fn index_of(&self, name: &str) -> Option<usize> {
        self.queues.binary_search_by(|queue| queue.name.as_str().cmp(name)).ok()
    }

    /// Returns whether some dead letters of the queue reach a queue, or a part that Ferret cannot follow.
    pub(super) fn passes_on_dead_letters(&self, queue: usize) -> bool {
        let hop = &self.paths[queue][&queue];
        !hop.queues.is_empty() || !hop.unfollowed.is_empty()
    }

    /// Returns the reason for each key with which the queue's dead letters reach no queue.
    pub(super) fn dead_ends(&self, queue: usize) -> Vec<String> {
        let exchange = self.queues[queue].text("x-dead-letter-exchange").unwrap_or_default();
        self.paths[queue][&queue].unroutable.iter().map(|key| self.why_unroutable(exchange, key)).collect()
    }

    fn why_unroutable(&self, exchange: &str, key: &Key) -> String {
        match key {
            _ if !self.router.has_exchange(exchange) => format!("there is no exchange `{exchange}`"),
            Key::Known(name) if exchange.is_empty() => format!("there is no queue `{name}`"),
            _ => format!("`{exchange}` has no route for {key}"),
        }
    }

    /// Returns whether the queue only holds messages back, and so has no consumers.
    ///
    /// Definitions do not list consumers, and a work queue can have a TTL and a dead-letter exchange too. So the queue
    /// must be a level of a chain of delays, or return its messages to a queue that feeds it and keeps them longer.
    pub(super) fn is_retry_queue(&self, queue: usize) -> bool {
        let ttl = |index: usize| self.queues[index].number("x-message-ttl").unwrap_or(u64::MAX);
        let is_fed_back = |next: &usize| ttl(*next) > ttl(queue) && self.paths[*next].contains_key(&queue);
        let returns_messages = self.paths[queue][&queue].queues.iter().any(is_fed_back);
        self.queues[queue].is_delay_queue() && (returns_messages || self.delay_levels.contains(&queue))
    }

    /// Returns a sentence for each alternate exchange that drops what it gets.
    pub(super) fn dead_alternates<'a>(&'a self, exported: &'a ExportedHost) -> impl Iterator<Item = String> {
        exported.exchanges.keys().filter_map(|name| {
            let alternate = self.router.alternate(name)?;
            let route = self.router.route(alternate, &Key::any());
            let is_dead = route.queues.is_empty() && route.unfollowed.is_empty() && !alternate.is_empty();
            let reason = self.why_unroutable(alternate, &Key::any());
            is_dead.then(|| format!("the alternate exchange of `{name}` reaches no queue: {reason}"))
        })
    }

    /// Returns what the row of `queue` says about its routes.
    pub(super) fn route_notes(&self, queue: usize) -> Vec<String> {
        let mut notes = Vec::new();
        for exchange in &self.router.inbound[queue].plugin_exchanges {
            notes.push(format!("its route through {exchange} is left out, because a plugin provides it"));
        }

        for (source, hop) in &self.paths[queue] {
            let source_queue = &self.queues[*source];
            let Some(exchange) = source_queue.text("x-dead-letter-exchange") else { continue };
            let letters = if *source == queue {
                "its dead letters".to_owned()
            } else {
                format!("the dead letters of `{}`", source_queue.name)
            };

            for key in &hop.unroutable {
                notes.push(format!("{letters} reach no queue: {}", self.why_unroutable(exchange, key)));
            }
            if hop.may_drop {
                notes.push(format!("{letters} reach a queue only if they match a binding of `{exchange}`"));
            }
            for part in &hop.unfollowed {
                notes.push(format!("Ferret cannot follow {letters} to {part}. A quorum queue gets them in the runs"));
            }
            for destination in hop.queues.iter().map(|index| &self.queues[*index]) {
                if let Some(obstacle) = destination.obstacle {
                    notes.push(format!(
                        "{letters} reach `{}`, which is safer in the runs: {obstacle}",
                        destination.name
                    ));
                }
            }
        }
        notes
    }

    fn find_paths(&self) -> Vec<Path> {
        let keys_of = |queue: usize| match &self.router.inbound[queue].keys {
            // Only the default exchange leads to it.
            keys if keys.is_empty() => BTreeSet::from_iter([Key::Known(self.queues[queue].name.clone())]),
            keys => keys.clone(),
        };
        let mut paths: Vec<Path> = (0..self.queues.len()).map(|queue| self.follow(queue, keys_of(queue))).collect();

        // A retry queue behind a fanout exchange could have any key. In fact, it has those of the queues that feed it.
        let mut letter_keys: BTreeMap<usize, BTreeSet<Key>> = BTreeMap::new();
        for (queue, hop) in paths.iter().flatten() {
            letter_keys.entry(*queue).or_default().extend(hop.letter_keys.iter().cloned());
        }
        for (queue, mut keys) in letter_keys {
            let mut own = keys_of(queue);
            keys.remove(&Key::any());
            if !keys.is_empty() && own.remove(&Key::any()) {
                keys.extend(own);
                paths[queue] = self.follow(queue, keys);
            }
        }
        paths
    }

    /// Follows the messages that arrive in `first` with one of `keys`.
    fn follow(&self, first: usize, keys: BTreeSet<Key>) -> Path {
        let mut path = Path::new();
        let mut routed = BTreeSet::new();
        let mut pending: VecDeque<(usize, Key)> = keys.into_iter().map(|key| (first, key)).collect();
        while let Some((index, arriving_key)) = pending.pop_front() {
            let queue = &self.queues[index];
            let hop = path.entry(index).or_default();
            let Some(exchange) = queue.text("x-dead-letter-exchange") else { continue };
            let key = queue.text("x-dead-letter-routing-key").map_or(arriving_key, |key| Key::Known(key.to_owned()));
            if queue.kind == QueueKind::Stream || !routed.insert((index, key.clone())) {
                continue;
            }

            let route = self.router.route(exchange, &key);
            if route.queues.is_empty() && route.unfollowed.is_empty() {
                hop.unroutable.insert(key);
                continue;
            }
            hop.queues.extend(&route.queues);
            hop.unfollowed.extend(route.unfollowed.iter().cloned());
            hop.may_drop |= route.may_drop;

            for &next in &route.queues {
                path.entry(next).or_default().letter_keys.insert(key.clone());
                pending.push_back((next, key.clone()));
            }
        }
        path
    }

    fn find_delay_levels(&self) -> BTreeSet<usize> {
        let without_ttl = |queue: &KnownQueue| (queue.kind, queue.replicas, queue.settings(Some("")));
        let mut levels = BTreeSet::new();
        for (index, queue) in self.queues.iter().enumerate().filter(|(_, queue)| queue.is_delay_queue()) {
            for &next in &self.paths[index][&index].queues {
                if next != index && without_ttl(queue) == without_ttl(&self.queues[next]) {
                    levels.extend([index, next]);
                }
            }
        }
        levels
    }
}
