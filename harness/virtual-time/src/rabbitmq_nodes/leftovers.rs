//! `cluster-state`: judges the cluster as the timeline has left it, before Ferret has repaired anything.
//!
//! A cluster that an operator has left unable to serve fails the run. Anything else that is left over is a warning.
//! After faults alone, `liveness` decides, because it knows their excuses. The state then only names the cause. A node
//! that does not boot fails the run in both cases.

use std::collections::{BTreeMap, BTreeSet};

use ferret_engine::RawRun;
use ferret_record::{CLUSTER_STATE, ClusterState, ClusterStates, InvariantResult, NodeService, ReportedQueue};
use ferret_scenario::{Action, Invariant, Request, Scenario};

const PROMISE: &str = "the timeline leaves a cluster that serves its queues";
const DEAD_LETTER_EXCHANGE: &str = "dead-letter-exchange";
/// Without one of these, a queue keeps messages that it used to remove.
const LIMITS: [&str; 3] = ["message-ttl", "max-length", "max-length-bytes"];
/// A sentence names this many queues.
const QUEUES_NAMED_MAX: usize = 3;

/// One kind of thing that is left over.
struct Leftover {
    /// The expected state. Warnings with the same promise count as one over several seeds.
    promise: &'static str,
    summary: &'static str,
    explanation: String,
    /// Whether clients cannot work in this state.
    is_outage: bool,
}

struct Judge<'a> {
    scenario: &'a Scenario,
    start: &'a ClusterState,
    end: &'a ClusterState,
    found: Vec<Leftover>,
}

/// Returns the results for the state at the end. `deleted` has the queues that were gone after a command.
pub(super) fn judge(raw: &RawRun, scenario: &Scenario, deleted: &BTreeSet<String>) -> Vec<InvariantResult> {
    let Some(ClusterStates { start, end: Some(end), repairs }) = &raw.cluster else { return Vec::new() };
    let mut judge = Judge { scenario, start, end, found: Vec::new() };
    judge.failed_boots();
    judge.unserved_queues(raw);
    judge.nodes_out_of_service();
    judge.alarms();
    judge.splits();
    judge.stopped_replicas();
    judge.missing_queues(deleted);
    judge.lost_settings();
    judge.disabled_flags();

    let repaired =
        if repairs.is_empty() { String::new() } else { format!(". For its drain, Ferret then {}", repairs.join(", ")) };
    let result = InvariantResult::holding(CLUSTER_STATE, PROMISE, end.nodes.len() as u64, "nodes");

    // An accepted bug that has destroyed a replica's data can keep its node from booting.
    let has_failed_boot = end.nodes.iter().any(|node| node.boot_failure.is_some()) && raw.destroyed.is_empty();
    if (has_failed_boot || is_work_of_operator(raw, scenario))
        && !allows_outage(scenario)
        && let Some(outage) = judge.found.iter().find(|leftover| leftover.is_outage)
    {
        // The other leftovers are usually its causes.
        let sentences: Vec<&str> = judge.found.iter().map(|leftover| &*leftover.explanation).collect();
        let mut result = result.violated(outage.summary.to_owned(), sentences.join(". ") + &repaired);
        result.required = true;
        return vec![result];
    }

    let mut results = Vec::new();
    for Leftover { promise, summary, mut explanation, .. } in judge.found {
        if promise == NODES_SERVE {
            explanation += &repaired;
        }
        results.push(InvariantResult::warning(CLUSTER_STATE, promise, summary.to_owned(), explanation));
    }
    if results.is_empty() { vec![result] } else { results }
}

/// Returns whether the state is the result of the user's own procedure.
fn is_work_of_operator(raw: &RawRun, scenario: &Scenario) -> bool {
    let leaves_node_empty =
        scenario.steps.iter().any(|step| matches!(step.action, Action::Wipe { replace: false, .. }));
    // The runbook of a table only applies its advice. The state is the result of the failure after that.
    let has_runbook = scenario.has_runbook() && !scenario.is_of_table();
    let has_operator = has_runbook || scenario.from.is_some() || leaves_node_empty;

    // A step that may be missed can be the one that returns a node to service.
    let has_skipped_step = raw.faults.iter().any(|fault| fault.may_miss && fault.began_ns.is_none());
    has_operator && scenario.swarm.is_none() && !has_skipped_step
}

fn allows_outage(scenario: &Scenario) -> bool {
    let expect = &scenario.expect;
    expect.violated.contains(&Invariant::Liveness) || expect.tolerated.contains(&Invariant::Liveness)
}

const NODES_SERVE: &str = "every node serves at the end";

impl Judge<'_> {
    fn warn(&mut self, promise: &'static str, summary: &'static str, sentences: &[String]) {
        self.add(promise, summary, sentences, false);
    }

    fn add(&mut self, promise: &'static str, summary: &'static str, sentences: &[String], is_outage: bool) {
        if sentences.is_empty() {
            return;
        }

        let mut explanation = sentences[..sentences.len().min(QUEUES_NAMED_MAX)].join("; ");
        if sentences.len() > QUEUES_NAMED_MAX {
            explanation += &format!("; and {} more", sentences.len() - QUEUES_NAMED_MAX);
        }
        self.found.push(Leftover { promise, summary, explanation, is_outage });
    }

    fn failed_boots(&mut self) {
        let mut sentences = Vec::new();
        for node in &self.end.nodes {
            if let Some(reason) = &node.boot_failure {
                sentences.push(format!("{} does not boot with RabbitMQ {}: {reason}", node.name, node.version));
            }
        }
        self.add("every node boots", "a node does not boot", &sentences, true);
    }

    fn unserved_queues(&mut self, raw: &RawRun) {
        let is_excused = |queue: &ReportedQueue| raw.destroyed.iter().any(|data| data.queue == queue.name);
        let mut sentences = Vec::new();
        for queue in self.end.queues.iter().filter(|queue| !queue.can_serve() && !is_excused(queue)) {
            let ReportedQueue { name, replicas, running, .. } = queue;
            sentences.push(if queue.kind.is_classic() {
                format!("`{name}` does not run on {}", replicas.join(", "))
            } else {
                format!("`{name}` has no majority, with {} of {} replicas running", running.len(), replicas.len())
            });
        }
        self.add("every queue serves at the end", "a queue cannot serve at the end", &sentences, true);
    }

    fn nodes_out_of_service(&mut self) {
        let mut by_service: BTreeMap<NodeService, Vec<&str>> = BTreeMap::new();
        for node in self.end.nodes.iter().filter(|node| node.boot_failure.is_none()) {
            by_service.entry(node.service).or_default().push(&node.name);
        }
        let is_outage = by_service.remove(&NodeService::Serving).is_none();

        let describe = |(service, names): (NodeService, Vec<&str>)| {
            format!("{} {} {}", names.join(", "), if names.len() == 1 { "is" } else { "are" }, service.label())
        };
        let sentences: Vec<String> = by_service.into_iter().map(describe).collect();
        let summary = if is_outage { "no node serves at the end" } else { "a node is out of service at the end" };
        self.add(NODES_SERVE, summary, &sentences, is_outage);
    }

    /// The alarm of one node blocks the publishers of all.
    fn alarms(&mut self) {
        let mut sentences = Vec::new();
        for node in &self.end.nodes {
            sentences
                .extend(node.alarms.iter().map(|alarm| format!("the {alarm} alarm of {} is still set", node.name)));
        }
        self.add("no alarm is set at the end", "an alarm blocks all publishers at the end", &sentences, true);
    }

    fn splits(&mut self) {
        let mut partitioned = Vec::new();
        let mut separate = Vec::new();
        for node in &self.end.nodes {
            if !node.partitions.is_empty() {
                partitioned.push(format!("{} is still partitioned from {}", node.name, node.partitions.join(", ")));
            }
            let knows_all = self.end.nodes.iter().all(|other| node.members.contains(&other.name));
            if !node.members.is_empty() && !knows_all {
                separate.push(format!("the cluster of {} has only {}", node.name, node.members.join(", ")));
            }
        }

        self.warn("Mnesia has no partition at the end", "Mnesia stays split until one side restarts", &partitioned);
        // Each cluster can have its own queue of the same name, so a consumer can miss the messages of a publisher.
        self.add("the nodes form one cluster", "the nodes form separate clusters", &separate, true);
    }

    /// A node that is out of service has been named already.
    fn stopped_replicas(&mut self) {
        let mut sentences = Vec::new();
        for queue in self.end.queues.iter().filter(|queue| queue.can_serve()) {
            for name in queue.replicas.iter().filter(|name| !queue.running.contains(name)) {
                let node = self.end.nodes.iter().find(|node| node.name == *name);
                if node.is_none_or(|node| node.service == NodeService::Serving) {
                    sentences.push(format!("the replica of `{}` on {name} does not run", queue.name));
                }
            }
        }
        self.warn("every replica runs at the end", "a queue has lost a replica", &sentences);
    }

    fn missing_queues(&mut self, deleted: &BTreeSet<String>) {
        let scenario = self.scenario;
        let mut needed = Vec::new();
        let mut of_nodes = Vec::new();
        for (index, queue) in scenario.queues.iter().enumerate() {
            let name = &queue.name;
            let is_missing = deleted.contains(name) && self.end.queues.iter().all(|it| it.name != *name);
            if !is_missing || has_deleting_admin(scenario, index) || scenario.expect.fates.allows("purged", name) {
                continue;
            }

            if !scenario.has_runbook() {
                of_nodes.push(format!("`{name}` was deleted with its node"));
            } else if is_used_to_the_end(scenario, index) {
                needed.push(format!("`{name}` was deleted, and its clients still use it"));
            }
        }
        self.add("the clients' queues exist at the end", "a queue is missing at the end", &needed, true);
        self.warn("the queues exist for the whole run", "an operator's step deleted a queue", &of_nodes);
    }

    /// A delete removes the bindings. A quorum queue ignores a whole policy that has a key such as `ha-mode`.
    fn lost_settings(&mut self) {
        let mut dead_letters = Vec::new();
        let mut limits = Vec::new();
        let mut bindings = Vec::new();
        for queue in &self.end.queues {
            let Some(earlier) = self.start.queue_like(queue).filter(|it| queue.has_replaced(it)) else { continue };
            let describe = |key: &str| {
                let value = earlier.settings.get(key).filter(|_| !queue.settings.contains_key(key))?;
                let policy =
                    queue.policy.as_ref().map_or("no policy".to_owned(), |name| format!("the policy `{name}`"));
                let kind = queue.kind.name();
                Some(format!("`{}` had `{key}` {value}, and as a {kind} queue with {policy} it has none", queue.name))
            };
            dead_letters.extend(describe(DEAD_LETTER_EXCHANGE));
            limits.extend(LIMITS.into_iter().filter_map(describe));

            for exchange in earlier.exchanges.iter().filter(|name| !queue.exchanges.contains(name)) {
                bindings.push(format!("`{}` was bound to `{exchange}`, and the new queue is not", queue.name));
            }
        }
        self.add("a replaced queue keeps its bindings", "a queue has lost a binding", &bindings, true);
        self.add(
            "a replaced queue keeps its dead letters",
            "a queue now discards its dead letters",
            &dead_letters,
            true,
        );
        self.warn("a replaced queue keeps its limits", "a queue has lost a limit", &limits);
    }

    /// The next upgrade needs the flags. Operators enable `khepri_db` separately, and each result names the store.
    fn disabled_flags(&mut self) {
        let [first, others @ ..] = &self.end.nodes[..] else { return };
        let was_upgraded = self.start.nodes.iter().any(|node| node.version != first.version);
        if !was_upgraded || others.iter().any(|node| node.version != first.version) {
            return;
        }

        let flags: Vec<&str> =
            first.disabled_flags.iter().map(String::as_str).filter(|it| *it != "khepri_db").collect();
        if !flags.is_empty() {
            let advice = format!("{}. End the upgrade with `rabbitmqctl enable_feature_flag all`", flags.join(", "));
            self.warn("an upgrade enables its feature flags", "feature flags are still disabled", &[advice]);
        }
    }
}

/// The checkers follow the deletes of the scenario's own admins.
fn has_deleting_admin(scenario: &Scenario, queue: usize) -> bool {
    let deletes =
        |request: &Request| matches!(request, Request::Delete | Request::DeleteIfEmpty | Request::DeleteIfUnused);
    scenario.admins.iter().any(|admin| admin.queue == queue && admin.requests.iter().any(deletes))
}

fn is_used_to_the_end(scenario: &Scenario, queue: usize) -> bool {
    let has_publisher =
        scenario.publishers.iter().any(|it| it.queue == queue && it.until.is_none() && it.messages.is_none());
    let has_consumer = scenario.consumers.iter().any(|it| it.queue == queue && it.until.is_none());
    has_publisher || has_consumer || scenario.getters.iter().any(|it| it.queue == queue && it.until.is_none())
}

#[cfg(test)]
mod tests;
