//! Derives the metadata of a history from a scenario: its clients, queues and nodes, and the rules that checkers need.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_events::{
    ClientId, History, Publishing, QueueId, QueueRules,
    conditions::{Broker, Conditions, LetterRoutes, Priorities, QueueTraits},
};
use ferret_scenario::{CONSUMER_TIMEOUT, DeadLetterStrategy, Publishers, QueueKind, Scenario, skews_clocks};

use crate::ClientRole;

/// The name of the client that declares queues, exchanges and bindings before the load.
pub const SETUP_CLIENT: &str = "setup";

/// Returns a history with the scenario's names and rules, and no events. Names are ordered by id.
pub fn empty_history(scenario: &Scenario) -> History {
    History {
        clients: client_roles(scenario).into_iter().map(|role| role.name).collect(),
        queues: scenario.queues.iter().map(|queue| queue.name.clone()).collect(),
        nodes: scenario.cluster.node_ids().chain(scenario.cluster.spare_ids()).collect(),
        locks: scenario.locks().into_iter().map(queue_id).collect(),
        exchanges: scenario.exchanges.iter().map(|exchange| exchange.name.clone()).collect(),
        rules: rules(scenario),
        publishing: publishing(scenario),
        skewed_clocks: skews_clocks(scenario),
        consumer_timeout_ms: Some(scenario.cluster.consumer_timeout)
            .filter(|timeout| *timeout != CONSUMER_TIMEOUT)
            .map(millis),
        body_max: scenario.publishers.iter().map(|group| group.body.max).max().filter(|_| scenario.from.is_none()),
        bodies: body_size_ranges(scenario),
        conditions: conditions(scenario),
        ..History::default()
    }
}

/// Returns the name and role of each built-in client, ordered by id.
pub fn client_roles(scenario: &Scenario) -> Vec<ClientRole> {
    let mut roles = Vec::new();
    let mut group = |name: &str, count: u32, role: &'static str| {
        roles.extend((1..=count).map(|number| ClientRole { name: format!("{name}-{number}"), role }));
    };
    for publishers in &scenario.publishers {
        group(&publishers.name, publishers.count, "publisher");
    }
    for consumers in &scenario.consumers {
        group(&consumers.name, consumers.count, "consumer");
    }
    for getters in &scenario.getters {
        group(&getters.name, getters.count, "getter");
    }
    for lockers in &scenario.lockers {
        group(&lockers.name, lockers.count, "locker");
    }
    for subscribers in &scenario.subscribers {
        group(&subscribers.name, subscribers.count, "subscriber");
    }
    for queue in scenario.locks() {
        roles.push(ClientRole { name: format!("{}-seeder", scenario.queues[queue].name), role: "seeder" });
    }
    roles.push(ClientRole { name: "drain".into(), role: "drain" });
    for admins in &scenario.admins {
        roles.extend(
            (1..=admins.count).map(|number| ClientRole { name: format!("{}-{number}", admins.name), role: "admin" }),
        );
    }
    if scenario.needs_setup() {
        roles.push(ClientRole { name: SETUP_CLIENT.into(), role: "setup" });
    }
    roles
}

/// Returns the conditions that are known before the run. A client's handshake later identifies the broker.
fn conditions(scenario: &Scenario) -> Conditions {
    let queues = scenario.queues.iter().map(|queue| QueueTraits {
        is_quorum: queue.kind == QueueKind::Quorum,
        dead_letters_at_least_once: queue.dead_letter_strategy() == DeadLetterStrategy::AtLeastOnce,
    });

    let mut priorities = Vec::new();
    for group in &scenario.publishers {
        let own =
            if group.properties { Priorities::Rotating } else { Priorities::Fixed(scenario.published_priority(group)) };
        priorities.extend((0..group.count).map(|_| own));
    }
    // A consumer that forwards messages sets all properties.
    priorities.extend(scenario.consumers.iter().flat_map(|group| (0..group.count).map(|_| Priorities::Rotating)));

    let broker = if scenario.uses_rabbitmq() { Broker::RabbitMq(None) } else { Broker::Warren };

    let mut doubted_queues = BTreeMap::new();
    let mut retry_delays_ms = BTreeMap::new();
    for (index, queue) in scenario.queues.iter().enumerate() {
        let doubt = scenario.settings_of(queue, broker).doubt(&queue.name);
        doubted_queues.extend(doubt.map(|doubt| (queue_id(index), doubt)));
        if !queue.retry_delay.is_zero() {
            retry_delays_ms.insert(queue_id(index), u64::try_from(queue.retry_delay.as_millis()).unwrap_or(u64::MAX));
        }
    }

    Conditions {
        broker,
        doubted_queues,
        retry_delays_ms,
        accepted_losses: accepted_losses(scenario, scenario.queues.iter().map(|queue| &queue.name)),
        queues: queues.collect(),
        priorities,
        is_always_disturbed: is_always_disturbed(scenario),
        clock_faults: Some(BTreeMap::new()),
        letter_routes: letter_routes(scenario),
        ..Conditions::default()
    }
}

/// Returns the ids of those `queues` whose losses the scenario accepts.
pub(crate) fn accepted_losses<'a>(scenario: &Scenario, queues: impl Iterator<Item = &'a String>) -> BTreeSet<QueueId> {
    let accepted = queues.enumerate().filter(|(_, name)| scenario.accepts_loss("lost", name));
    accepted.map(|(index, _)| queue_id(index)).collect()
}

/// Omits the clients whose messages meet no dead-letter exchange with several destinations.
fn letter_routes(scenario: &Scenario) -> BTreeMap<ClientId, LetterRoutes> {
    let router = scenario.router();

    // The order is that of `client_roles`.
    let mut groups = Vec::new();
    for group in &scenario.publishers {
        groups.push((group.count, router.letter_routes_of_publishers(group)));
    }
    for group in &scenario.consumers {
        let routes = group.habits.forward.map(|queue| router.letter_routes_of_forwards(queue));
        groups.push((group.count, routes.unwrap_or_default()));
    }

    let mut by_client = BTreeMap::new();
    let mut first = 0;
    for (count, routes) in groups {
        if !routes.is_empty() {
            by_client.extend((first..first + count).map(|client| (ClientId(client), routes.clone())));
        }
        first += count;
    }
    by_client
}

fn is_always_disturbed(scenario: &Scenario) -> bool {
    // Beyond these, a few round trips with retransmissions can take seconds.
    const LOSS_MAX: f64 = 0.02;
    const DELAY_MAX: Duration = Duration::from_millis(200);

    let run = &scenario.run;
    run.chaos > 0.0 || run.net.loss > LOSS_MAX || run.net.latency.max > DELAY_MAX || run.disk.sync.max > DELAY_MAX
}

/// Returns the minimum and maximum body size for each queue. Empty if no queue has a limit in bytes.
fn body_size_ranges(scenario: &Scenario) -> Vec<[u64; 2]> {
    if scenario.queues.iter().all(|queue| queue.rules.bytes_max.is_none()) {
        return Vec::new();
    }
    let letter_queues = scenario.queues.iter().flat_map(|from| from.rules.letter_queues()).map(|to| to.0 as usize);
    let forwarded = scenario.consumers.iter().filter_map(|group| group.habits.forward);
    let fed_by_others = BTreeSet::from_iter(letter_queues.chain(forwarded));

    let of_queue = |queue: usize| {
        let gets_any = fed_by_others.contains(&queue);
        let senders =
            scenario.publishers.iter().filter(|group| gets_any || group.exchange.is_some() || group.queue == queue);
        let least = senders.clone().map(|group| group.body.min).min();
        let most = senders.map(|group| group.body.max).max();
        [least.unwrap_or(1), most.unwrap_or(u64::MAX)]
    };
    (0..scenario.queues.len()).map(of_queue).collect()
}

/// Returns the rules of each queue. Empty if all queues have the default rules.
fn rules(scenario: &Scenario) -> Vec<QueueRules> {
    let rules: Vec<QueueRules> = scenario.queues.iter().map(|queue| queue.rules.clone()).collect();
    if rules.iter().all(|rules| *rules == QueueRules::default()) { Vec::new() } else { rules }
}

/// Returns the routing, TTL and delay of each publisher. Omits publishers that just address a queue by name.
fn publishing(scenario: &Scenario) -> Vec<Publishing> {
    let mut publishing = Vec::new();
    let mut first = 0;
    let router = scenario.router();
    let has_custom_routing = Vec::from_iter(scenario.exchanges.iter().map(|exchange| exchange.has_custom_routing()));
    for group @ Publishers { count, exchange, routing, expires, delay, .. } in &scenario.publishers {
        let by_more = exchange.is_some_and(|exchange| has_custom_routing[exchange] || routing.key.is_some());
        let taken_by = if by_more { router.bindings_of(group) } else { None };
        let ttl_ms = expires.map(millis);
        let delay_ms = delay.map(millis);
        let has_settings = taken_by.is_some() || ttl_ms.is_some() || delay_ms.is_some();
        if has_settings {
            let how = |client| Publishing { client: ClientId(client), taken_by: taken_by.clone(), ttl_ms, delay_ms };
            publishing.extend((first..first + count).map(how));
        }
        first += count;
    }
    publishing
}

/// Converts a duration to milliseconds, saturating at `u64::MAX`.
pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the id of the scenario's queue with this index.
pub fn queue_id(queue: usize) -> QueueId {
    QueueId(u32::try_from(queue).expect("few queues"))
}
