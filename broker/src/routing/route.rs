//! Routes a message through exchanges and their bindings to its destination queues.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    Arguments, Destination, ExchangeKind, MetaState, QueueRecord,
    delay::{delay, delay_queue},
    split,
};

impl MetaState {
    /// Returns the distinct queues, by name, that receive a message published to `exchange` with `routing_key`. Returns
    /// `None` if the exchange does not exist. The default exchange ("") routes to the queue named by the key. `headers`
    /// is called only if an exchange on the route needs them.
    pub fn route(
        &self,
        exchange: &str,
        routing_key: &str,
        headers: impl Fn() -> Arguments,
    ) -> Option<BTreeMap<&str, &QueueRecord>> {
        self.route_with_keys(exchange, &[routing_key], headers, &mut BTreeSet::new())
    }

    /// Like [`Self::route`], for a message with several routing keys (CC and BCC). Every key is matched at every
    /// exchange. Delayed exchanges that must store the message but have no delay queue yet are added to
    /// `missing_delay_queues`.
    pub(crate) fn route_with_keys(
        &self,
        exchange: &str,
        routing_keys: &[&str],
        headers: impl Fn() -> Arguments,
        missing_delay_queues: &mut BTreeSet<String>,
    ) -> Option<BTreeMap<&str, &QueueRecord>> {
        let mut queues = BTreeMap::new();
        if exchange.is_empty() {
            queues.extend(routing_keys.iter().filter_map(|key| self.queue_entry(key)));
            return Some(queues);
        }
        let (first, _) = self.exchanges_by_name().get_key_value(self.stored_key(exchange))?;
        let headers_once = OnceCell::new();
        let none = Arguments::new();
        let mut seen = BTreeSet::from_iter([first.as_str()]);
        let mut pending = vec![first.as_str()];
        while let Some(name) = pending.pop() {
            // Only an alternate exchange can be missing, because deleting an exchange removes the bindings to it.
            let Some(exchange) = self.exchange(name) else { continue };
            if exchange.spec.is_delayed() && delay(headers_once.get_or_init(&headers)).is_some() {
                match self.queue_entry(&delay_queue(name).0) {
                    Some(waiting) => queues.extend([waiting]),
                    None => drop(missing_delay_queues.insert(name.to_owned())),
                }
                continue;
            }
            let headers = match exchange.spec.kind {
                ExchangeKind::Headers => headers_once.get_or_init(&headers),
                _ => &none,
            };
            let matching = exchange.matching(routing_keys, headers);
            if matching.is_empty() {
                match exchange.alternate().map(|other| self.stored_key(other)) {
                    Some("") => {
                        let names = routing_keys.iter().map(|key| self.resolve(split(name).0, key));
                        queues.extend(names.filter_map(|name| self.queue_entry(&name)));
                    }
                    Some(other) if seen.insert(other) => pending.push(other),
                    _ => {}
                }
            }
            for destination in matching {
                match destination {
                    Destination::Queue(queue) => queues.extend(self.queue_entry(queue)),
                    Destination::Exchange(other) => {
                        if seen.insert(other) {
                            pending.push(other);
                        }
                    }
                }
            }
        }
        Some(queues)
    }

    /// Returns the queues that a message with unknown headers may reach from the exchange `first`. `routing_key` is
    /// `None` if it is unknown too. Returns `None` if the message may reach any queue, through the default exchange.
    pub(crate) fn reachable_queues(&self, first: &str, routing_key: Option<&str>) -> Option<BTreeSet<&str>> {
        let mut queues = BTreeSet::new();
        let mut seen = BTreeSet::from_iter([first]);
        let mut pending = vec![first];
        while let Some(name) = pending.pop() {
            if name.is_empty() {
                queues.extend(self.queue_entry(&self.resolve(split(first).0, routing_key?)).map(|(name, _)| name));
            }
            let Some(exchange) = self.exchange(name) else { continue };
            let key = routing_key.filter(|_| exchange.spec.kind != ExchangeKind::Headers);
            let matching = match key {
                Some(key) => exchange.matching(&[key], &Arguments::new()),
                None => exchange.bindings().iter().map(|binding| &binding.to).collect::<BTreeSet<_>>(),
            };
            let may_miss = matching.is_empty() || key.is_none() && exchange.spec.kind != ExchangeKind::Fanout;
            pending.extend(exchange.alternate().filter(|other| may_miss && seen.insert(other)));
            for destination in matching {
                match destination {
                    Destination::Queue(queue) => queues.extend([queue.as_str()]),
                    Destination::Exchange(other) => pending.extend(seen.insert(other).then_some(other.as_str())),
                }
            }
        }
        Some(queues)
    }

    /// Whether any message that is published to `first` can pass through `exchange`.
    pub(crate) fn leads_to(&self, first: &str, exchange: &str) -> bool {
        let mut seen = BTreeSet::from_iter([first]);
        let mut pending = vec![first];
        while let Some(name) = pending.pop() {
            if self.stored_key(name) == exchange {
                return true;
            }
            let Some(found) = self.exchange(name) else { continue };
            let bound = found.bindings().iter().filter_map(|binding| match &binding.to {
                Destination::Exchange(other) => Some(other.as_str()),
                Destination::Queue(_) => None,
            });
            pending.extend(bound.chain(found.alternate()).filter(|other| seen.insert(*other)));
        }
        false
    }

    fn queue_entry(&self, name: &str) -> Option<(&str, &QueueRecord)> {
        self.queues_by_name().get_key_value(self.stored_key(name)).map(|(name, queue)| (name.as_str(), queue))
    }
}
