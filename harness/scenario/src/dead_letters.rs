//! Determines the destinations of each queue's dead letters: another queue, or the queues bound to an exchange.
//!
//! Routing through an exchange depends on the keys and headers of the dead-lettered messages. If all of them route to
//! one queue, the queue's rules name it. Otherwise the rules list the possible destinations, and each client that
//! publishes has its own [`LetterRoutes`].

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{QueueId, QueueRules, conditions::LetterRoutes};

use super::{
    Publishers, Scenario,
    check::Checker,
    file::QueueTable,
    values::{At, Field},
};

/// The key and the headers of a message.
type KeyAndHeaders = (String, BTreeMap<String, String>);

impl Checker<'_> {
    /// Sets the dead-letter destinations of every queue. If the topology was `imported` from definitions, unroutable
    /// dead letters are allowed, as on the original broker.
    pub(super) fn resolve_dead_letters(&mut self, tables: &[At<QueueTable>], scenario: &mut Scenario, imported: bool) {
        let names: Vec<String> = scenario.queues.iter().map(|queue| queue.name.clone()).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut exchanges = vec![None; scenario.queues.len()];
        for (index, At { value: table, .. }) in tables.iter().enumerate() {
            if table.dead_letters.0.is_some() {
                let to = QueueId(self.queue(&table.dead_letters, &names) as u32);
                scenario.queues[index].rules.dead_letters = Some(to);
            }
            exchanges[index] = self.exchange_named(&table.dead_letter_exchange, &scenario.exchanges);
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
        let arriving = scenario.incoming_keys(&exchanges);
        for (queue, exchange) in
            exchanges.iter().enumerate().filter_map(|(queue, exchange)| Some((queue, (*exchange)?)))
        {
            let (to, lost) = scenario.route_dead_letters(queue, exchange, &arriving[queue]);
            if let (true, false, true, Field(Some(at))) =
                (to.is_empty(), imported, self.needs_clients, &tables[queue].value.dead_letter_exchange)
            {
                let label = format!(
                    "`{}` does not route the key `{}` to any queue",
                    at.value,
                    lost.as_deref().unwrap_or_default()
                );
                let help = "add a matching binding to the exchange, or set `dead-letter-key`".to_owned();
                let message = format!("dead letters of `{}` would be lost", names[queue]);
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
        let exchanges = self.dead_letter_exchanges();
        let arriving = if exchanges.iter().any(Option::is_some) { self.incoming_keys(&exchanges) } else { Vec::new() };
        let routes = arriving.iter().zip(&exchanges).enumerate();
        let lost = routes.filter_map(|(queue, (arriving, exchange))| {
            let exchange = (*exchange)?;
            let key = self.route_dead_letters(queue, exchange, arriving).1?;
            let queue = &self.queues[queue].name;
            let exchange = &self.exchanges[exchange].name;
            Some(format!(
                "dead letters of `{queue}` are lost: `{exchange}` does not route the key `{key}` to any queue"
            ))
        });
        lost.collect()
    }

    /// Returns the queues behind the dead-letter exchange of `queue`, if it routes every dead letter.
    pub(super) fn targets_of_all_dead_letters(&self, queue: usize) -> Option<BTreeSet<QueueId>> {
        let exchanges = self.dead_letter_exchanges();
        let (to, lost) = self.route_dead_letters(queue, exchanges[queue]?, &self.incoming_keys(&exchanges)[queue]);
        lost.is_none().then_some(to)
    }

    /// Returns the routes of the dead letters of a group of publishers.
    pub fn letter_routes_of_publishers(&self, group: &Publishers) -> LetterRoutes {
        let mut arriving = vec![BTreeSet::new(); self.queues.len()];
        self.add_keys_of(group, &mut arriving);

        // A dead letter loses its `BCC` header, so it may have no key at all.
        if group.bcc {
            for keys in arriving.iter_mut().filter(|keys| !keys.is_empty()) {
                keys.insert((String::new(), group.routing.headers.clone()));
            }
        }
        self.letter_routes(arriving)
    }

    /// Returns the routes of the dead letters of a consumer that forwards messages to `queue`.
    pub fn letter_routes_of_forwards(&self, queue: usize) -> LetterRoutes {
        let mut arriving = vec![BTreeSet::new(); self.queues.len()];
        arriving[queue].insert(self.key_via_default_exchange(queue));
        self.letter_routes(arriving)
    }

    /// Follows one message that a client has `published` to some queues.
    fn letter_routes(&self, published: Vec<BTreeSet<KeyAndHeaders>>) -> LetterRoutes {
        let mut routes = LetterRoutes::new();
        if self.queues.iter().all(|queue| queue.rules.letters_also.is_empty()) {
            return routes;
        }

        let exchanges = self.dead_letter_exchanges();
        let arriving = self.with_dead_letters(published, &exchanges);
        for (queue, exchange) in exchanges.into_iter().enumerate() {
            let Some(exchange) = exchange else { continue };
            if arriving[queue].is_empty() {
                continue;
            }

            // The message can reach this queue on several paths, with another key on each.
            let mut certain = self.queues[queue].rules.letters_also.clone();
            for keys in &arriving[queue] {
                let (targets, _) = self.route_dead_letters(queue, exchange, &BTreeSet::from_iter([keys.clone()]));
                certain.retain(|target| targets.contains(target));
            }
            if !certain.is_empty() {
                routes.insert(QueueId(queue as u32), certain);
            }
        }
        routes
    }

    /// The dead-letter exchange of each queue.
    fn dead_letter_exchanges(&self) -> Vec<Option<usize>> {
        let named = |name: &String| self.exchanges.iter().position(|exchange| exchange.name == *name);
        self.queues.iter().map(|queue| queue.rules.letter_exchange.as_ref().and_then(named)).collect()
    }

    /// Returns the queues to which `exchange` routes the dead letters of `queue`, and one unroutable key if there is
    /// any.
    fn route_dead_letters(
        &self,
        queue: usize,
        exchange: usize,
        arriving: &BTreeSet<KeyAndHeaders>,
    ) -> (BTreeSet<QueueId>, Option<String>) {
        let unnamed = BTreeSet::from_iter([(self.queues[queue].name.clone(), BTreeMap::new())]);
        let mut to = BTreeSet::new();
        let mut lost = None;
        for (original_key, headers) in if arriving.is_empty() { &unnamed } else { arriving } {
            let key = self.queues[queue].rules.letter_key.as_ref().unwrap_or(original_key);
            let matched = self.matching_bindings(exchange, key, headers);
            lost = lost.or_else(|| matched.is_empty().then(|| key.clone()));
            to.extend(matched.into_iter().map(|(queue, _)| queue));
        }
        (to, lost)
    }

    /// The queues that clients publish to.
    pub(super) fn published_to(&self) -> BTreeSet<usize> {
        let published = self.keys_from_clients();
        (0..self.queues.len()).filter(|queue| !published[*queue].is_empty()).collect::<BTreeSet<_>>()
    }

    /// Returns, for each queue, the routing keys and headers of the messages that clients publish to it.
    fn keys_from_clients(&self) -> Vec<BTreeSet<KeyAndHeaders>> {
        let mut arriving = vec![BTreeSet::new(); self.queues.len()];
        for group in &self.publishers {
            self.add_keys_of(group, &mut arriving);
        }
        let forwarded = self.consumers.iter().filter_map(|group| group.habits.forward);
        for to in forwarded.chain(self.lockers.iter().map(|group| group.queue)) {
            arriving[to].insert(self.key_via_default_exchange(to));
        }
        arriving
    }

    /// Adds the routing key and headers of a group of publishers to each queue that its messages reach.
    fn add_keys_of(&self, group: &Publishers, arriving: &mut [BTreeSet<KeyAndHeaders>]) {
        let sent = (self.routing_key(&group.routing, group.queue), group.routing.headers.clone());
        match group.exchange {
            None => drop(arriving[group.queue].insert(sent)),
            Some(exchange) => {
                for (queue, _) in self.matching_bindings(exchange, &sent.0, &sent.1) {
                    arriving[queue.0 as usize].insert(sent.clone());
                }
            }
        }
    }

    fn key_via_default_exchange(&self, queue: usize) -> KeyAndHeaders {
        (self.queues[queue].name.clone(), BTreeMap::new())
    }

    /// Returns, for each queue, the routing keys and headers of all incoming messages, including dead letters.
    /// `exchanges` holds each queue's dead-letter exchange.
    fn incoming_keys(&self, exchanges: &[Option<usize>]) -> Vec<BTreeSet<KeyAndHeaders>> {
        self.with_dead_letters(self.keys_from_clients(), exchanges)
    }

    /// Adds the routing keys and headers with which the `arriving` messages reach further queues as dead letters.
    fn with_dead_letters(
        &self,
        mut arriving: Vec<BTreeSet<KeyAndHeaders>>,
        exchanges: &[Option<usize>],
    ) -> Vec<BTreeSet<KeyAndHeaders>> {
        let mut pending: Vec<usize> = (0..self.queues.len()).collect();
        while let Some(from) = pending.pop() {
            let QueueRules { dead_letters, letter_key, .. } = &self.queues[from].rules;
            let mut letters: Vec<(usize, KeyAndHeaders)> = Vec::new();
            for (original_key, headers) in &arriving[from] {
                match (exchanges[from], dead_letters) {
                    (Some(exchange), _) => {
                        let key = letter_key.as_ref().unwrap_or(original_key);
                        let matched = self.matching_bindings(exchange, key, headers);
                        letters.extend(matched.iter().map(|(to, _)| (to.0 as usize, (key.clone(), headers.clone()))));
                    }
                    (None, Some(to)) => {
                        let to = to.0 as usize;
                        letters.push((to, (self.queues[to].name.clone(), headers.clone())));
                    }
                    (None, None) => {}
                }
            }
            for (to, letter) in letters {
                if arriving[to].insert(letter) {
                    pending.push(to);
                }
            }
        }
        arriving
    }
}
