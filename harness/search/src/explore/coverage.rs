//! Lists the processes and connections that were active without faults, and that no fault of an exploration reached.
//!
//! `Planner::untested` lists what the plan leaves out. This list depends on the runs that were made, and on
//! whether their faults had an effect.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{
    RunResult,
    traffic::{ConnectionTraffic, Traffic},
};
use ferret_reports::Verdict;
use ferret_scenario::application::{Application, Process, ProtocolEvent, Role};

use super::{
    pattern,
    point::{Point, Route},
};

/// A note names at most this many queues or addresses.
const NAMES_MAX: usize = 4;

#[derive(Default, serde::Serialize, serde::Deserialize)]
pub struct Coverage {
    /// The instances at whose events a fault had an effect.
    instances: BTreeSet<String>,
    /// The routes of those events, by the group of the process.
    routes: BTreeMap<String, Vec<Route>>,
}

impl Coverage {
    /// Records the run of `point`, which had these `events`.
    pub fn add(&mut self, point: &Point, run: &RunResult, events: &[ProtocolEvent]) {
        let Some(site) = &point.site else { return };
        if run.verdict() == Verdict::Incomplete || !run.faults.iter().all(|fault| fault.bit) {
            return;
        }
        self.instances.extend(point.target(events).map(str::to_owned));
        let routes = self.routes.entry(point.group.clone()).or_default();
        if !routes.contains(&site.route) {
            routes.push(site.route.clone());
        }
    }

    /// Adds the runs that `other` has recorded.
    pub fn join(&mut self, other: &Self) {
        self.instances.extend(other.instances.iter().cloned());
        for (group, routes) in &other.routes {
            self.routes.entry(group.clone()).or_default().extend(routes.iter().cloned());
        }
    }

    /// Returns a sentence for each gap. `baseline` is the traffic of the run without faults.
    pub fn untested(&self, application: &Application, baseline: &Traffic) -> Vec<String> {
        let mut notes = Vec::new();
        for group in application.processes.iter().filter(|it| it.role != Role::Helper && it.faults != Some(false)) {
            let instances = group.instances();
            let connections: Vec<_> =
                baseline.connections.iter().filter(|it| instances.contains(&it.process)).collect();
            // The planner names a process without events.
            if connections.iter().all(|connection| is_idle(connection)) {
                continue;
            }
            let Some(routes) = self.routes.get(&group.name) else {
                notes.push(format!("no fault reached {}", group.name));
                continue;
            };
            let missed: Vec<String> = instances.into_iter().filter(|name| !self.instances.contains(name)).collect();
            if !missed.is_empty() {
                notes.push(format!(
                    "no fault was aimed at {}, only at other instances of {}",
                    list(missed),
                    group.name
                ));
            }
            notes.extend(untested_connections(group, &connections, routes));
        }
        notes
    }
}

/// Describes the connections and subscriptions of a group on which no event had a fault.
fn untested_connections(group: &Process, connections: &[&ConnectionTraffic], routes: &[Route]) -> Vec<String> {
    let name = &group.name;
    let (reached, missed): (Vec<&ConnectionTraffic>, Vec<_>) =
        connections.iter().partition(|connection| routes.iter().any(|route| carries(connection, route)));
    let mut by_use: BTreeMap<String, usize> = BTreeMap::new();
    for connection in missed {
        *by_use.entry(describe(connection)).or_default() += 1;
    }
    let mut notes = Vec::new();
    for (description, count) in by_use {
        notes.push(format!(
            "no fault was aimed at {count} of the {} connections of {name} ({description})",
            connections.len()
        ));
    }
    let received: BTreeSet<String> =
        connections.iter().flat_map(|it| &it.received_from).map(|it| pattern(it)).collect();
    let subscribed = reached.iter().flat_map(|connection| &connection.subscriptions).map(|it| pattern(&it.queue));
    let silent: BTreeSet<String> = subscribed.filter(|queue| !received.contains(queue)).collect();
    if !silent.is_empty() {
        notes.push(format!("{name} subscribed to {}, but received no message there", list(silent)));
    }
    if has_concurrent(&reached) {
        notes.push(format!(
            "the loss of only one connection of {name} at a publish or a delivery. There, `reset` breaks all of them"
        ));
    }
    notes
}

fn is_idle(connection: &ConnectionTraffic) -> bool {
    connection.received_from.is_empty() && connection.published_to.is_empty()
}

/// Returns whether the connection had events with this route.
fn carries(connection: &ConnectionTraffic, route: &Route) -> bool {
    let matches_key = |wanted: &str, key: &str| wanted == "*" || pattern(key) == wanted;
    match (&route.queue, &route.address) {
        (Some(queue), _) => connection.received_from.iter().any(|name| pattern(name) == *queue),
        (None, Some((exchange, key))) => connection
            .published_to
            .iter()
            .any(|address| pattern(&address.0) == *exchange && matches_key(key, &address.1)),
        (None, None) => false,
    }
}

/// Returns whether one instance had two of these connections open at once. They are in the order of their opening.
fn has_concurrent(connections: &[&ConnectionTraffic]) -> bool {
    let mut previous_end: BTreeMap<&str, u64> = BTreeMap::new();
    connections.iter().any(|connection| {
        let end = previous_end.insert(&connection.process, connection.ended_ns.unwrap_or(u64::MAX));
        end.is_some_and(|end| end > connection.opened_ns)
    })
}

/// Returns `named "events"; consumes from replies; carried no message`.
fn describe(connection: &ConnectionTraffic) -> String {
    let mut parts = Vec::from_iter(connection.name.as_ref().map(|name| format!("named \"{}\"", pattern(name))));
    let subscribed = connection.subscriptions.iter().map(|subscription| &subscription.queue);
    let queues: BTreeSet<String> = subscribed.chain(&connection.received_from).map(|queue| pattern(queue)).collect();
    if !queues.is_empty() {
        parts.push(format!("consumes from {}", list(queues)));
    }
    let addresses = connection.published_to.iter();
    let targets: BTreeSet<String> =
        addresses.map(|(exchange, key)| pattern(if exchange.is_empty() { key } else { exchange })).collect();
    if !targets.is_empty() {
        parts.push(format!("publishes to {}", list(targets)));
    }
    if is_idle(connection) {
        parts.push("carried no message".to_owned());
    }
    parts.join("; ")
}

fn list(names: impl IntoIterator<Item = String>) -> String {
    let mut names = Vec::from_iter(names);
    let more = names.split_off(names.len().min(NAMES_MAX)).len();
    let shown = names.join(", ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}
