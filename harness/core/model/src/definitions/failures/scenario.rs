//! Writes the scenario of a group of queues in one failure.
//!
//! The first node declares and holds every queue, and the clients use the last node. Each queue starts with a backlog,
//! and its consumer is slightly slower than its publisher.

use std::{fmt::Write, path::Path};

use warren_collections::SharedSort;

use super::{Failure, Request, TAG, excerpt::Excerpt};
use crate::{
    Invariant, Problem, Scenario,
    definitions::{broker::VhostDefinitions, expand_definitions, routes::PublishRoute},
    rabbitmq::conf,
    write::{list, quoted, table},
};

/// How many runs with different timing a cell has.
const SEEDS: u64 = 3;
/// The failure begins at a random time in this range.
const START_SECONDS: [u64; 2] = [4, 6];
/// How long the load continues after the failure.
const RECOVERY_SECONDS: u64 = 25;

/// The invariants that a lost, repeated or reordered message violates.
const DAMAGE: [Invariant; 8] = [
    Invariant::NoConfirmedLoss,
    Invariant::NoFreshDuplicate,
    Invariant::NoAckResurrection,
    Invariant::PublisherOrder,
    Invariant::RequeueOrder,
    Invariant::SettleApplied,
    Invariant::QueueLinearizable,
    Invariant::DeadLetter,
];

/// A tested queue.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    queue: &'a str,
    /// The index of its class in the plan.
    pub(super) class: usize,
    /// Whether its publishers use an exchange of the definitions, and not the default exchange.
    has_route: bool,
    has_dead_letters: bool,
}

/// Writes the clients of one virtual host.
pub(super) struct Workload<'a> {
    pub(super) request: Request<'a>,
    pub(super) nodes: u64,
    /// The length of the longest failure. A queue's `expires` must not run out in any scenario.
    pub(super) longest_failure_seconds: u64,
    pub(super) broker: &'a VhostDefinitions,
}

impl Workload<'_> {
    /// Returns a scenario with the queue and as much of its routing as one can express, or the reason why none can.
    pub(super) fn fit<'q>(&self, queue: &'q str, class: usize) -> Result<(Subject<'q>, Scenario), String> {
        let mut reason = String::new();
        for (has_route, has_dead_letters) in [(true, true), (false, true), (true, false), (false, false)] {
            let subject = Subject { queue, class, has_route, has_dead_letters };
            match self.parse(&[subject]) {
                Ok(scenario) if misrouted(&scenario).is_some() => {}
                Ok(scenario) => return Ok((subject, scenario)),
                Err(problems) => reason = problems.first().map(|it| it.label().to_owned()).unwrap_or_default(),
            }
        }
        Err(format!("the built-in clients cannot use it: {reason}"))
    }

    /// Returns the subjects so that each publisher reaches only its own queue. Otherwise one queue could delay the
    /// confirms of another.
    pub(super) fn combine<'q>(&self, group: &[Subject<'q>]) -> Option<Vec<Subject<'q>>> {
        let mut subjects = group.to_vec();
        loop {
            let scenario = self.parse(&subjects).ok()?;
            let Some(queue) = misrouted(&scenario) else { return Some(subjects) };
            subjects.iter_mut().find(|subject| subject.queue == queue && subject.has_route)?.has_route = false;
        }
    }

    pub(super) fn scenario(
        &self,
        name: &str,
        subjects: &[Subject<'_>],
        failure: &Failure,
        is_accepted: bool,
    ) -> String {
        let mut tags = vec![TAG];
        let mut expect = "invariants = [\"no-confirmed-loss\"]\ntolerate-known-bugs = true\n\
                          findings = { app-durability = \"off\" }\n"
            .to_owned();
        if is_accepted {
            tags.push("no-thresholds");
            let _ = writeln!(expect, "tolerate = {}", list(&DAMAGE.map(Invariant::name)));
        }

        let holders: Vec<String> = subjects.iter().map(|it| quoted(&format!("leader:{}", it.queue))).collect();
        let [earliest, latest] = START_SECONDS;
        let seconds = failure.seconds;
        let duration = load_seconds(seconds);
        // A stopped queue collects a backlog. The drain uses all of its time if a message is missing.
        let drain = 15 + subjects.len() as u64 * seconds / 40;
        let head = format!(
            "name = {}\ndescription = {}\ntags = {}\n\n\
             [run]\nduration = \"{duration}s\"\nliveness = \"20s\"\ndrain = \"{drain}s\"\nseeds = {{ count = {SEEDS} }}\n\n\
             [timeline]\nsteps = [{}]\n\n\
             [expect]\n{expect}",
            quoted(name),
            quoted(&format!("A queue has a backlog, and {}", failure.clause())),
            list(&tags),
            failure.steps(&format!("{earliest}s..{latest}s"), &holders, self.nodes),
        );
        self.expand(&head, subjects, duration, failure.older_version()).expect("these queues were imported before")
    }

    fn parse(&self, subjects: &[Subject<'_>]) -> Result<Scenario, Vec<Problem>> {
        let seconds = load_seconds(self.longest_failure_seconds);
        let head = format!("name = \"trial\"\n\n[run]\nduration = \"{seconds}s\"\n");
        Scenario::parse("", &self.expand(&head, subjects, seconds, None)?)
    }

    /// Returns a scenario that begins with `head`, and has the cluster, the clients and the topology. The consumers
    /// stop with the load, after `seconds`, because the final drain takes the backlog much faster.
    fn expand(
        &self,
        head: &str,
        subjects: &[Subject<'_>],
        seconds: u64,
        from: Option<&str>,
    ) -> Result<String, Vec<Problem>> {
        let replicas = conf::find(self.request.conf, "quorum_queue.initial_cluster_size");
        let mut excerpt = Excerpt::new(self.broker, replicas.and_then(|setting| setting.value().parse().ok()));
        let route_of = |subject: &Subject<'_>| self.broker.route_to(subject.queue).filter(|_| subject.has_route);

        // A retry queue comes last. It takes its routing key from a queue that feeds it.
        let mut in_order = subjects.to_vec();
        in_order.shared_sort_by_key(|subject| self.broker.is_delay_queue(subject.queue));
        for subject in &in_order {
            let route = route_of(subject);
            let key = route.as_ref().and_then(|route| route.key.as_deref()).unwrap_or(subject.queue);
            excerpt.add_queue(subject.queue, key, subject.has_dead_letters);
            route.into_iter().for_each(|route| excerpt.add_binding(route.binding));
        }

        let mut text = format!("version = 1\n{head}\n{}", self.cluster());
        text.extend(from.map(|from| format!("from = {}\n", quoted(from))));
        for (number, subject) in (1..).zip(subjects) {
            // An upgrade stops every node in turn, so its clients fail over.
            let node = if from.is_some() { String::new() } else { format!("node = \"n{}\"\n", self.nodes) };
            let client = format!("queue = {}\n{node}declare = false\n", quoted(subject.queue));
            let routing = route_of(subject).map(|route| routing(&route)).unwrap_or_default();
            let reject = if excerpt.forwards(subject.queue) { "reject = 0.1\n" } else { "" };
            let _ = write!(
                text,
                "\n[[publishers]]\nname = \"to-{number}\"\n{client}{routing}rate = 2\n\
                 \n[[publishers]]\nname = \"backlog-{number}\"\n{client}{routing}rate = 10\nmessages = 10\n\
                 \n[[consumers]]\nname = \"from-{number}\"\n{client}until = \"{seconds}s\"\n\
                 prefetch = 2\nwork = \"900ms..1200ms\"\n{reject}"
            );
        }

        let json = excerpt.to_json();
        expand_definitions("", text, |_: &Path| Ok(json.clone()))
    }

    fn cluster(&self) -> String {
        let mut text = format!(
            "[cluster]\nnodes = {}\nbroker = \"rabbitmq\"\nrabbitmq-defaults = true\ndefinitions = {}\nvhost = {}\n",
            self.nodes,
            quoted(self.request.file),
            quoted(&self.broker.vhost)
        );

        // The node that declares a queue must hold it.
        let locators = ["queue_leader_locator", "queue_master_locator"].into_iter();
        let locators = locators.filter(|key| conf::find(self.request.conf, key).is_some());
        let lines: Vec<String> = locators.map(|key| format!("{key} = client-local")).collect();
        if !lines.is_empty() {
            let _ = writeln!(text, "rabbitmq-conf = {}", quoted(&lines.join("\n")));
        }
        text
    }
}

fn load_seconds(failure_seconds: u64) -> u64 {
    START_SECONDS[1] + failure_seconds + RECOVERY_SECONDS
}

/// Returns the keys of a publisher that uses `route`.
fn routing(route: &PublishRoute<'_>) -> String {
    let mut text = format!("exchange = {}\n", quoted(route.exchange));
    if let Some(key) = &route.key {
        let _ = writeln!(text, "key = {}", quoted(key));
    }
    if !route.headers.is_empty() {
        let _ = writeln!(text, "headers = {}", table(&route.headers));
    }
    text
}

/// Returns the last queue whose publishers do not reach exactly that queue.
fn misrouted(scenario: &Scenario) -> Option<&str> {
    let group = scenario.publishers.iter().rfind(|group| {
        let Some(exchange) = group.exchange else { return false };
        let key = scenario.routing_key(&group.routing, group.queue);
        let reached = scenario.matching_bindings(exchange, &key, &group.routing.headers);
        reached.is_empty() || reached.iter().any(|(queue, _)| queue.0 as usize != group.queue)
    })?;
    Some(&scenario.queues[group.queue].name)
}
