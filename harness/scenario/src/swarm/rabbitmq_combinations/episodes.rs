//! Turns the theme of a seed into steps. Most themes have two episodes. All times are in milliseconds.

use rand::RngExt;
use rand_pcg::Pcg64;
use toml_edit::{InlineTable, Value};

use super::{Plan, ROUTED_RATE, themes::Theme};
use crate::{
    QueueKind, Scenario,
    swarm::{
        Kind, Swarm,
        draw::{DrawnStep, GeneratedTimeline, step, table},
        kind::client_groups,
        rabbitmq::{self, disconnecting_silences},
        sampling::Sampling,
    },
};

/// `policed` names the queues that may get a policy.
pub(super) fn draw(
    scenario: &Scenario,
    swarm: &Swarm,
    plan: &Plan,
    policed: &[String],
    rng: &mut Pcg64,
) -> GeneratedTimeline {
    let mut episodes = Episodes { scenario, swarm, plan, rng, steps: Vec::new(), spares: 0 };
    let [first, second] = plan.starts;
    match plan.theme {
        // These steps are used only if the seed may not aim.
        Theme::Chain => return rabbitmq::draw(scenario, swarm, episodes.rng.random()),
        Theme::Clients => episodes.client_faults(),
        Theme::Crash => {
            episodes.crash(first);
            episodes.crash(second);
        }
        Theme::Partition => episodes.partitions(),
        Theme::PowerLoss => episodes.power_loss(),
        Theme::Restart => episodes.restart(first),
        Theme::Drain => episodes.drain(first),
        Theme::Replicas => episodes.replicas(first),
        Theme::Links => {
            episodes.reset(first);
            episodes.silence(second);
        }
        Theme::Policy => episodes.policy(first, policed),
        Theme::Alarm => episodes.alarms(first),
        Theme::Members => episodes.members(first),
    }

    // A publisher that crashes does not repeat its messages, and a consumer returns its own.
    if episodes.rng.coin() {
        let at = episodes.rng.pick(plan.starts) + episodes.rng.log_uniform(50, 4_000);
        episodes.client_crash(at.min(plan.load * 9 / 10));
    }
    GeneratedTimeline { initial_nodes: None, steps: episodes.steps, baseline: None, spares: episodes.spares }
}

struct Episodes<'a> {
    scenario: &'a Scenario,
    swarm: &'a Swarm,
    plan: &'a Plan,
    rng: &'a mut Pcg64,
    steps: Vec<DrawnStep>,
    spares: u64,
}

fn on(node: impl Into<Value>) -> InlineTable {
    table([("node", node.into())])
}

impl Episodes<'_> {
    fn allows(&self, kind: Kind) -> bool {
        self.swarm.faults.contains(&kind) && kind.applies_to(self.scenario, self.swarm)
    }

    /// Adds a step, unless the swarm excludes its kind. A fault ends within the load.
    fn add(&mut self, kind: Kind, at: u64, lasts: Option<u64>, action: InlineTable) {
        let load = self.plan.load;
        if self.allows(kind) && at < load {
            self.steps.push(step(kind, at, lasts.map(|lasts| lasts.min(load - at)), action));
        }
    }

    /// Like [`Self::add`], for a step that begins `delay` after the last one has finished.
    fn then(&mut self, kind: Kind, delay: u64, lasts: Option<u64>, action: InlineTable) {
        if self.allows(kind) {
            self.steps.push(after_previous(step(kind, delay, lasts, action)));
        }
    }

    /// Returns the names of all nodes, from a random one on.
    fn nodes(&mut self) -> Vec<String> {
        let count = self.plan.nodes;
        let first = self.rng.random_range(0..count);
        (0..count).map(|turn| format!("n{}", (first + turn) % count + 1)).collect()
    }

    fn node(&mut self) -> String {
        self.nodes().swap_remove(0)
    }

    fn client(&mut self) -> String {
        self.rng.one_of(&client_groups(self.scenario)).unwrap_or_default().to_owned()
    }

    fn client_crash(&mut self, at: u64) {
        let action = table([("client", self.client().into())]);
        let lasts = self.rng.log_uniform(200, 2_000);
        self.add(Kind::ClientCrash, at, Some(lasts), action);
    }

    fn client_faults(&mut self) {
        let load = self.plan.load;
        let scenario = self.scenario;
        for client in client_groups(scenario) {
            let at = self.rng.random_range(load / 10..load * 4 / 5);
            let lasts = Some(self.rng.log_uniform(500, 3_000));
            let mut action = table([("client", client.into())]);

            let is_publisher = scenario.publishers.iter().any(|group| group.name == client);
            let kind = match self.rng.random_range(0..3) {
                _ if self.steps.is_empty() => Kind::Churn,
                0 if is_publisher => Kind::ChannelClose,
                1 => Kind::Churn,
                _ => Kind::ClientCrash,
            };
            if kind != Kind::ClientCrash {
                action.insert("every", "400ms".into());
            }
            if kind == Kind::ChannelClose {
                action.insert("how", self.rng.pick(["clean", "error", "half"]).into());
            }
            self.add(kind, at, lasts, action);
        }
    }

    /// Delays the traffic or the fsyncs of `nodes` before `at`, so that a crash then finds work in flight.
    fn hold_up(&mut self, nodes: Value, at: u64) {
        let lead = self.rng.log_uniform(500, 1_500).min(at);
        let (kind, action) = match self.rng.random_range(0..3) {
            0 => (Kind::Latency, table([("from", nodes), ("to", "all".into()), ("add", "150ms".into())])),
            1 => (Kind::DiskSlow, table([("node", nodes), ("sync", "200ms..600ms".into())])),
            _ => (Kind::DiskStall, on(nodes)),
        };
        self.add(kind, at - lead, Some(lead + 100), action);
    }

    fn crash(&mut self, at: u64) {
        let node = if self.rng.one_in(8) { "all".to_owned() } else { self.node() };
        if self.rng.coin() {
            self.hold_up(node.as_str().into(), at);
        }
        let lasts = self.rng.log_uniform(200, 4_000);
        self.add(Kind::Kill, at, Some(lasts), on(node));
    }

    /// The first partition lasts until the nodes disconnect, if the load is long enough for that.
    fn partitions(&mut self) {
        let [first, second] = self.plan.starts;
        let long = self.rng.random_range(disconnecting_silences(self.scenario).unwrap_or(6_000..=9_000));
        let short = self.rng.log_uniform(1_000, 7_000);
        for (at, lasts) in [(first, long), (second, short)] {
            let action = table([("isolate", self.node().into())]);
            self.add(Kind::Partition, at, Some(lasts), action);
        }
    }

    /// Replication hides the loss of one node's unsynced writes, so most power losses hit several nodes.
    fn power_loss(&mut self) {
        let nodes = self.nodes();
        let count = self.rng.pick([1, nodes.len() / 2 + 1, nodes.len(), nodes.len()]);
        let hit: Value = nodes[..count].iter().collect();

        let at = self.rng.pick(self.plan.starts);
        let lead = self.rng.random_range(800..1_600).min(at);
        if self.rng.coin() {
            self.add(Kind::DiskStall, at - lead, Some(lead + 100), on(hit.clone()));
        } else {
            let action = table([("node", hit.clone()), ("sync", "200ms..800ms".into())]);
            self.add(Kind::DiskSlow, at - lead, Some(lead + 100), action);
        }
        let lasts = self.rng.log_uniform(200, 2_000);
        self.add(Kind::PowerLoss, at, Some(lasts), on(hit));
    }

    fn restart(&mut self, at: u64) {
        let nodes: Value = self.nodes().iter().collect();
        let action = [("node", nodes), ("how", "stop".into()), ("down", "500ms".into()), ("pause", "1s".into())];
        self.add(Kind::RollingRestart, at, None, table(action));
    }

    fn drain(&mut self, at: u64) {
        let nodes = self.nodes();
        let lasts = self.rng.random_range(4_000..7_000);
        self.add(Kind::Drain, at, Some(lasts), on(&nodes[0]));

        // The revived node must be able to lead and to serve again.
        let delay = self.rng.log_uniform(200, 2_000);
        if self.rng.coin() {
            self.then(Kind::Drain, delay, Some(4_000), on(&nodes[1]));
        } else {
            self.then(Kind::Kill, delay, Some(3_000), on(&nodes[1]));
        }
    }

    fn replicas(&mut self, at: u64) {
        let queues = self.scenario.queues.iter().enumerate();
        let is_kept = |index: usize| self.scenario.admins.iter().all(|group| group.queue != index);
        let replicated =
            queues.filter(|(index, it)| it.kind == QueueKind::Quorum && it.group_size >= 3 && is_kept(*index));
        let names: Vec<&str> = replicated.map(|(_, queue)| queue.name.as_str()).collect();
        let Some(queue) = self.rng.one_of(&names) else { return self.crash(at) };

        let nodes = self.nodes();
        let replica = table([("queue", queue.into()), ("node", nodes[0].as_str().into())]);
        self.add(Kind::Shrink, at, None, replica.clone());
        self.then(Kind::Grow, 500, None, replica);

        // The queue must then depend on the new replica.
        let delay = self.rng.log_uniform(200, 3_000);
        if self.rng.coin() {
            let action = table([("queue", queue.into()), ("to", nodes[0].as_str().into())]);
            self.then(Kind::TransferLeader, delay, None, action);
        }
        self.then(Kind::Kill, delay, Some(3_000), on(&nodes[1]));
    }

    fn reset(&mut self, at: u64) {
        let node = self.node();
        self.hold_up(node.as_str().into(), at);
        self.add(Kind::Reset, at, None, on(node));
    }

    fn silence(&mut self, at: u64) {
        let nodes = self.nodes();
        let node = nodes[0].as_str();
        let (kind, action) = match self.rng.random_range(0..5) {
            0 => (Kind::Pause, on(node)),
            1 => (Kind::BlackHole, on(node)),
            2 => (Kind::OneWay, table([("from", node.into()), ("to", "all".into())])),
            3 if nodes.len() >= 3 => (Kind::Partition, table([("bridge", node.into())])),
            _ => (Kind::Flap, table([("isolate", node.into()), ("period", "2s".into())])),
        };
        let lasts = self.rng.random_range(3_000..8_000);
        self.add(kind, at, Some(lasts), action);
    }

    /// The checkers apply a new limit only after 6 s, so the policy stays for longer than that.
    fn policy(&mut self, at: u64, queues: &[String]) {
        let pattern = queues.join("|");
        let overflow = self.rng.pick(["reject-publish", "reject-publish", "drop-head"]);

        let backlog = ROUTED_RATE * (at / 1_000);
        let is_below = self.plan.allows_limits_below_the_backlog() && self.rng.coin();
        let limit = if is_below { backlog / 2 + 1 } else { backlog + 5 * ROUTED_RATE };
        let keys = format!(r#"{{"max-length": {limit}, "overflow": "{overflow}"}}"#);
        let set = format!("rabbitmqctl set_policy short '^({pattern})$' '{keys}' --apply-to queues");
        self.steps.push(runbook(at, "n1", &set));
        self.steps.push(after_previous(runbook(self.plan.load * 2 / 5, "n1", "rabbitmqctl clear_policy short")));
    }

    /// With two alarms, the end of the first must not unblock the publishers.
    fn alarms(&mut self, at: u64) {
        const RAISE: &str = "rabbitmqctl set_vm_memory_high_watermark absolute 10MB";
        const CLEAR: &str = "rabbitmqctl set_vm_memory_high_watermark 0.6";

        let mut nodes = self.nodes();
        nodes.truncate(self.rng.pick([1, 2]));
        self.steps.push(runbook(at, &nodes[0], RAISE));
        for node in &nodes[1..] {
            self.steps.push(after_previous(runbook(100, node, RAISE)));
        }
        for node in &nodes {
            self.steps.push(after_previous(runbook(self.plan.load / 10, node, CLEAR)));
        }
    }

    fn members(&mut self, at: u64) {
        let nodes = self.nodes();
        let may_replace = [Kind::AddMember, Kind::Grow, Kind::RemoveMember].into_iter().all(|kind| self.allows(kind));
        if self.rng.coin() || !may_replace {
            self.add(Kind::Wipe, at, Some(2_000), on(&nodes[0]));
            return;
        }

        let spare = format!("n{}", self.plan.nodes + 1);
        self.spares = 1;
        self.add(Kind::AddMember, at, None, on(&spare));
        let grow = format!("rabbitmq-queues grow {spare}@localhost all");
        self.steps.push(after_previous(runbook(500, &nodes[1], &grow)));
        self.then(Kind::RemoveMember, 2_000, None, on(&nodes[0]));
    }
}

fn runbook(at: u64, node: &str, command: &str) -> DrawnStep {
    let action = table([("node", node.into()), ("command", command.into())]);
    DrawnStep { at, lasts: None, when: None, kind: "runbook", action: action.into() }
}

fn after_previous(step: DrawnStep) -> DrawnStep {
    DrawnStep { when: Some("finished:previous".to_owned()), ..step }
}
