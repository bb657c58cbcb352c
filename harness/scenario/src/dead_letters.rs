//! Determines the destinations of each queue's dead letters: another queue, or the queues bound to an exchange.
//!
//! Routing through an exchange depends on the keys and headers of the dead-lettered messages. If all of them route to
//! one queue, the queue's rules name it. Otherwise the rules list the possible destinations, and each client that
//! publishes has its own [`LetterRoutes`].

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{QueueId, QueueRules, conditions::LetterRoutes};

use super::{
    Publishers, Router, Scenario,
    check::Checker,
    file::QueueTable,
    values::{At, Field},
};

/// The key and the headers of a message.
type KeyAndHeaders = (String, BTreeMap<String, String>);
/// The keys and headers of the messages that reach a queue, by the queue's index.
pub(crate) type Arriving = BTreeMap<usize, BTreeSet<KeyAndHeaders>>;

impl Checker<'_> {
    /// Sets the dead-letter destinations of every queue. If the topology was `imported` from definitions, unroutable
    /// dead letters are allowed, as on the original broker.
    pub(super) fn resolve_dead_letters(&mut self, tables: &[At<QueueTable>], scenario: &mut Scenario, imported: bool) {
        for (index, At { value: table, .. }) in tables.iter().enumerate() {
            if table.dead_letters.0.is_some() {
                let to = QueueId(self.queue(&table.dead_letters) as u32);
                scenario.queues[index].rules.dead_letters = Some(to);
            }
            self.exchange_named(&table.dead_letter_exchange);
            if let Field(Some(at)) = &table.dead_letter_exchange
                && table.dead_letters.0.is_some()
            {
                let help = "leave one of them out".to_owned();
                let message = "`dead-letter-exchange` cannot be combined with `dead-letters`";
                self.problems.add(&at.span, message, "`dead-letters` names a queue", Some(help));
            }
            if let Field(Some(at)) = &table.dead_letter_key
                && table.dead_letter_exchange.0.is_none()
            {
                let help = "add `dead-letter-exchange` with the name of one of the `[[exchanges]]`".to_owned();
                self.problems.add(
                    &at.span,
                    "`dead-letter-key` requires `dead-letter-exchange`",
                    "this key is unused",
                    Some(help),
                );
            }
        }

        let router = scenario.router();
        let routes = Vec::from_iter((0..scenario.queues.len()).filter_map(|at| Some((at, router.letters_of(at)?))));
        for (queue, (to, lost)) in routes {
            if let (true, false, true, Field(Some(at))) =
                (to.is_empty(), imported, self.needs_clients, &tables[queue].value.dead_letter_exchange)
            {
                let label = format!(
                    "`{}` does not route the key `{}` to any queue",
                    at.value,
                    lost.as_deref().unwrap_or_default()
                );
                let help = "add a matching binding to the exchange, or set `dead-letter-key`".to_owned();
                let message = format!("dead letters of `{}` would be lost", scenario.queues[queue].name);
                self.problems.add(&at.span, message, label, Some(help));
            }
            let rules = &mut scenario.queues[queue].rules;
            match to.first().filter(|_| to.len() == 1 && lost.is_none()) {
                Some(only) => rules.dead_letters = Some(*only),
                None => rules.letters_also = to.into_iter().collect(),
            }
        }
        for (At { value: table, .. }, (index, queue)) in tables.iter().zip(scenario.queues.iter().enumerate()) {
            let QueueRules { dead_letters, delivery_limit, .. } = &queue.rules;
            if let Some(at) = table.dead_letters.0.as_ref().filter(|_| *dead_letters == Some(QueueId(index as u32)))
                && (queue.rules.drop_unseen() || delivery_limit.is_some())
            {
                let help = "name another queue".to_owned();
                let message = "the broker drops messages in this dead-letter cycle";
                self.problems.add(&at.span, message, "this is the queue itself", Some(help));
            }
        }
    }
}

impl Scenario {
    /// Returns one warning for each queue whose dead-letter exchange cannot route some of its dead letters.
    pub fn lost_letters(&self) -> Vec<String> {
        let router = self.router();
        let lost = self.queues.iter().enumerate().filter_map(|(index, queue)| {
            let key = router.letters_of(index)?.1?;
            let exchange = queue.rules.letter_exchange.as_ref()?;
            let queue = &queue.name;
            Some(format!(
                "dead letters of `{queue}` are lost: `{exchange}` does not route the key `{key}` to any queue"
            ))
        });
        lost.collect()
    }

    /// The queues that clients publish to.
    pub(super) fn published_to(&self) -> BTreeSet<usize> {
        self.router().keys_from_clients().into_keys().collect::<BTreeSet<_>>()
    }
}

impl Router<'_> {
    /// Returns the routes of the dead letters of a group of publishers.
    pub fn letter_routes_of_publishers(&self, group: &Publishers) -> LetterRoutes {
        let mut arriving = Arriving::new();
        self.add_keys_of(group, &mut arriving);

        // A dead letter loses its `BCC` header, so it may have no key at all.
        if group.bcc {
            for keys in arriving.values_mut() {
                keys.insert((String::new(), group.routing.headers.clone()));
            }
        }
        self.letter_routes(arriving)
    }

    /// Returns the routes of the dead letters of a consumer that forwards messages to `queue`.
    pub fn letter_routes_of_forwards(&self, queue: usize) -> LetterRoutes {
        let keys = BTreeSet::from_iter([self.key_via_default_exchange(queue)]);
        self.letter_routes(Arriving::from_iter([(queue, keys)]))
    }

    /// Follows one message that a client has `published` to some queues.
    fn letter_routes(&self, published: Arriving) -> LetterRoutes {
        let mut routes = LetterRoutes::new();
        for (queue, arriving) in self.with_dead_letters(published) {
            let Some(exchange) = self.letter_exchanges[queue] else { continue };

            // The message can reach this queue on several paths, with another key on each.
            let mut certain = self.scenario.queues[queue].rules.letters_also.clone();
            for keys in arriving {
                let (targets, _) = self.route_dead_letters(queue, exchange, &BTreeSet::from_iter([keys]));
                certain.retain(|target| targets.contains(target));
            }
            if !certain.is_empty() {
                routes.insert(QueueId(queue as u32), certain);
            }
        }
        routes
    }

    /// Returns the queues behind the dead-letter exchange of `queue`, and one unroutable key if there is any. Returns
    /// `None` if it has no such exchange.
    pub(super) fn letters_of(&self, queue: usize) -> Option<(BTreeSet<QueueId>, Option<String>)> {
        let exchange = self.letter_exchanges[queue]?;
        let incoming = self.incoming.get_or_init(|| self.with_dead_letters(self.keys_from_clients()));
        let by_name = BTreeSet::from_iter([self.key_via_default_exchange(queue)]);
        Some(self.route_dead_letters(queue, exchange, incoming.get(&queue).unwrap_or(&by_name)))
    }

    fn route_dead_letters(
        &self,
        queue: usize,
        exchange: usize,
        arriving: &BTreeSet<KeyAndHeaders>,
    ) -> (BTreeSet<QueueId>, Option<String>) {
        let mut to = BTreeSet::new();
        let mut lost = None;
        for (original_key, headers) in arriving {
            let key = self.scenario.queues[queue].rules.letter_key.as_ref().unwrap_or(original_key);
            let matched = self.matching_bindings(exchange, key, headers);
            lost = lost.or_else(|| matched.is_empty().then(|| key.clone()));
            to.extend(matched.into_iter().map(|(queue, _)| queue));
        }
        (to, lost)
    }

    /// Returns the routing keys and headers of the messages that clients publish.
    fn keys_from_clients(&self) -> Arriving {
        let Scenario { publishers, consumers, lockers, .. } = self.scenario;
        let mut arriving = Arriving::new();
        for group in publishers {
            self.add_keys_of(group, &mut arriving);
        }

        let forwarded = consumers.iter().filter_map(|group| group.habits.forward);
        for to in forwarded.chain(lockers.iter().map(|group| group.queue)) {
            arriving.entry(to).or_default().insert(self.key_via_default_exchange(to));
        }
        arriving
    }

    /// Adds the routing key and headers of a group of publishers to each queue that its messages reach.
    fn add_keys_of(&self, group: &Publishers, arriving: &mut Arriving) {
        let sent = (self.scenario.routing_key(&group.routing, group.queue), group.routing.headers.clone());
        let queues = match self.bindings_of(group) {
            Some(bindings) => bindings.into_iter().map(|(queue, _)| queue.0 as usize).collect(),
            None => vec![group.queue],
        };
        for queue in queues {
            arriving.entry(queue).or_default().insert(sent.clone());
        }
    }

    fn key_via_default_exchange(&self, queue: usize) -> KeyAndHeaders {
        (self.scenario.queues[queue].name.clone(), BTreeMap::new())
    }

    /// Adds the routing keys and headers with which the `published` messages reach further queues as dead letters.
    fn with_dead_letters(&self, published: Arriving) -> Arriving {
        let mut arriving = Arriving::new();
        let mut pending = Vec::new();
        for (queue, keys) in published {
            pending.extend(keys.into_iter().map(|keys| (queue, keys)));
        }

        while let Some((from, (original_key, headers))) = pending.pop() {
            if !arriving.entry(from).or_default().insert((original_key.clone(), headers.clone())) {
                continue;
            }

            let QueueRules { dead_letters, letter_key, .. } = &self.scenario.queues[from].rules;
            if let Some(exchange) = self.letter_exchanges[from] {
                let key = letter_key.as_ref().unwrap_or(&original_key);
                let matched = self.matching_bindings(exchange, key, &headers);
                pending.extend(matched.iter().map(|(to, _)| (to.0 as usize, (key.clone(), headers.clone()))));
            } else if let Some(QueueId(to)) = *dead_letters {
                pending.push((to as usize, (self.scenario.queues[to as usize].name.clone(), headers)));
            }
        }
        arriving
    }
}
