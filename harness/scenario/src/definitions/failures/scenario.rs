//! Writes the scenario of a group of rows in one failure.
//!
//! The first node declares and holds every queue, and the failure hits it. The *far* clients use the last node, and
//! their waits are the outages. The *near* clients use the first node, so that they are on the other side of a
//! partition. Each queue starts with a backlog, and its consumers are slightly slower than its publishers.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use warren_protocol::ROOT;

use super::{
    Failure, Request, TAG,
    advice::{exact_pattern, grow, set_policy},
    excerpt::{Excerpt, ExcerptQueue},
    export::ExportedPolicy,
};
use crate::QueueKind;
use crate::{
    ExchangeKind, Invariant, NAME_BYTES_MAX, Scenario,
    definitions::{convert::write_limits, tables::Table},
    rabbitmq::{ANY_RELEASE, Arguments, DeadLetterStrategy, ExportedQueue, conf, zones},
    write::{list, quoted},
};

/// How many runs with different timing a cell has.
const SEEDS: u64 = 3;
/// The failure begins at a random time in this range.
const START_SECONDS: [u64; 2] = [4, 6];
/// How long the load continues after the failure.
const RECOVERY_SECONDS: u64 = 25;
/// The clients stay this much longer for each command of an operator, which takes about a second.
const COMMAND_SECONDS: u64 = 2;
/// Room in a name for the number that makes it unique.
const SUFFIX_BYTES: usize = 5;

/// Any policy with `ha-mode` matters to an upgrade, also one that no tested queue has. This queue has no client. The
/// name of a queue of the user has a `~` only before a number.
const MIRRORED_QUEUE: &str = r#"
[[queues]]
name = "~mirroring"
type = "classic"
exported = '{"policy": {"ha-mode": "all"}}'
"#;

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

/// Writes scenarios for the user's cluster.
pub(super) struct ScenarioWriter {
    /// The path of the definitions.
    pub(super) file: String,
    pub(super) conf: String,
    pub(super) nodes: u64,
    /// Whether any policy of the definitions has `ha-mode`.
    pub(super) has_mirroring_policy: bool,
    /// Whether a tested queue places its replicas by a node tag.
    pub(super) has_node_tags: bool,
}

impl ScenarioWriter {
    pub(super) fn new(request: Request<'_>, nodes: u64) -> Self {
        let file = request.file.to_owned();
        Self { file, conf: request.conf.to_owned(), nodes, has_mirroring_policy: false, has_node_tags: false }
    }

    /// Returns a scenario that only describes the nodes. They are those of every run, so they share one boot.
    pub(super) fn nodes_only(&self) -> String {
        let workload = "\n[[queues]]\nname = \"q\"\n\n[[publishers]]\nname = \"p\"\nqueue = \"q\"\nrate = 1\n";
        format!(
            "version = 1\nname = \"nodes\"\ntags = {}\nrun.duration = \"1s\"\n\n{}{workload}",
            list(&[TAG]),
            self.cluster()
        )
    }

    /// Returns why no scenario can have this excerpt.
    pub(super) fn check(&self, excerpt: &Excerpt, failure: &Failure) -> Result<(), String> {
        let mut named = [excerpt.clone()];
        give_unique_names(&mut named);
        let text = self.scenario("trial", &[&named[0]], failure, false);
        let scenario = Scenario::parse("", &text).map_err(|problems| problems[0].label().to_owned())?;

        // The nodes would get only the settings that the checks know.
        for (queue, planned) in scenario.queues.iter().zip(&named[0].queues) {
            if planned.config != ExportedQueue::default() && scenario.exported(queue).is_none() {
                return Err(format!("the checks misread the settings of `{}`", queue.name));
            }
        }
        Ok(())
    }

    /// The excerpts must have passed through [`give_unique_names`] together.
    pub(super) fn scenario(&self, name: &str, excerpts: &[&Excerpt], failure: &Failure, is_accepted: bool) -> String {
        let mut tags = vec![TAG];
        let mut expect = "invariants = [\"no-confirmed-loss\"]\ntolerate-known-bugs = true\n\
                          findings = { app-durability = \"off\" }\n"
            .to_owned();
        if is_accepted {
            tags.push("no-thresholds");
            let _ = writeln!(expect, "tolerate = {}", list(&DAMAGE.map(Invariant::name)));
        }

        let mut holders: Vec<String> =
            excerpts.iter().map(|it| quoted(&format!("leader:{}", it.queues[0].name))).collect();
        // Placement by tag need not choose the first node. So only the loss of a zone has tags.
        let zones = if self.has_node_tags { failure.zones() } else { BTreeMap::new() };
        if !zones.is_empty() {
            holders = vec![quoted("n1")];
        }
        let [earliest, latest] = START_SECONDS;
        let seconds = load_seconds(failure.seconds);
        let commands = commands(excerpts);
        let steps = if commands.is_empty() {
            failure.steps(&format!("at = \"{earliest}s..{latest}s\""), &holders, self.nodes)
        } else {
            let start = format!("when = \"finished:previous\", delay = \"{}s..{}s\"", earliest - 1, latest - 1);
            let runbook = format!("command = {}, timeout = \"10min\"", quoted(&commands.join(" && ")));
            format!("{{ at = \"1s\", runbook = {{ {runbook} }} }}, {}", failure.steps(&start, &holders, self.nodes))
        };

        let mut text = format!(
            "version = 1\nname = {}\ndescription = {}\ntags = {}\n\n\
             [run]\nduration = \"{seconds}s\"\nliveness = \"{}s\"\nseeds = {{ count = {SEEDS} }}\n\n\
             [timeline]\nsteps = [{steps}]\n\n\
             [expect]\n{expect}\n{}",
            quoted(name),
            quoted(&format!("A queue has a backlog, and {}", failure.clause())),
            list(&tags),
            failure.liveness_seconds(&self.conf),
            self.cluster(),
        );
        zones::write(&zones, &mut text);
        text.extend(failure.older_version().map(|from| format!("from = {}\n", quoted(from))));

        let is_upgrade = failure.older_version().is_some();
        if is_upgrade && self.has_mirroring_policy {
            text += MIRRORED_QUEUE;
        }
        let until_seconds = seconds + COMMAND_SECONDS * commands.len() as u64;
        for (number, excerpt) in (1..).zip(excerpts) {
            write_topology(excerpt, is_upgrade, &mut text);
            self.write_clients(&Clients { excerpt, number, until_seconds }, failure, &mut text);
        }
        text
    }

    fn cluster(&self) -> String {
        let mut text = format!(
            "[cluster]\nnodes = {}\nbroker = \"rabbitmq\"\nrabbitmq-defaults = true\ndefined-by = {}\n",
            self.nodes,
            quoted(&self.file),
        );

        // The node that declares a queue must hold it.
        let locators = ["queue_leader_locator", "queue_master_locator"].into_iter();
        let locators = locators.filter(|key| conf::find(&self.conf, key).is_some());
        let lines: Vec<String> = locators.map(|key| format!("{key} = client-local")).collect();
        if !lines.is_empty() {
            let _ = writeln!(text, "rabbitmq-conf = {}", quoted(&lines.join("\n")));
        }
        text
    }

    fn write_clients(&self, clients: &Clients<'_>, failure: &Failure, out: &mut String) {
        let excerpt = clients.excerpt;

        // An upgrade stops every node in turn, so its clients fail over.
        let is_upgrade = failure.older_version().is_some();
        let far = (!is_upgrade).then_some(self.nodes);
        clients.publisher("to", far, "2").write("publishers", out);
        let mut backlog = clients.publisher("backlog", far, "10");
        backlog.put("messages", 10);
        backlog.write("publishers", out);
        clients.consumer("from", far, 2, "900ms..1200ms").write("consumers", out);

        if is_upgrade || self.nodes == 1 {
            return;
        }

        // The near clients measure no time, so a quarter of the rate is enough.
        clients.publisher("near-to", Some(1), "0.5").write("publishers", out);

        // If the near consumer were the single active one, the far one would get nothing without any failure. On a
        // stream, it would get each message again, and those would count as repeated.
        let consumed = &excerpt.queues[excerpt.consumed];
        let is_single_active = consumed.effective().get("x-single-active-consumer") == Some(&true.into());
        if !is_single_active && consumed.kind != QueueKind::Stream {
            clients.consumer("near-from", Some(1), 1, "2s..2400ms").write("consumers", out);
        }
    }
}

/// Writes the clients of one excerpt.
struct Clients<'a> {
    excerpt: &'a Excerpt,
    number: usize,
    until_seconds: u64,
}

impl Clients<'_> {
    fn publisher(&self, role: &str, node: Option<u64>, rate: &str) -> Table {
        let mut table = self.client(role, node, &self.excerpt.queues[0]);
        if let Some(entrance) = &self.excerpt.entrance {
            table.put_string("exchange", &entrance.exchange);
            match entrance.kind {
                ExchangeKind::Topic => {
                    let words = entrance.binding_key.split('.');
                    let words = words.map(|word| if matches!(word, "*" | "#") { "any" } else { word });
                    table.put_string("key", &Vec::from_iter(words).join("."));
                }
                ExchangeKind::Direct => table.put_string("key", &entrance.binding_key),
                ExchangeKind::Fanout | ExchangeKind::Headers => {}
            }
        }
        table.put("rate", rate);
        table
    }

    fn consumer(&self, role: &str, node: Option<u64>, prefetch: u32, work: &str) -> Table {
        let queue = &self.excerpt.queues[self.excerpt.consumed];
        let mut table = self.client(role, node, queue);

        // The final drain takes the backlog much faster.
        table.put_string("until", &format!("{}s", self.until_seconds));
        table.put("prefetch", prefetch);
        table.put_string("work", work);
        if queue.letter_exchange.is_some() {
            table.put("reject", 0.1);
        }
        table
    }

    fn client(&self, role: &str, node: Option<u64>, queue: &ExcerptQueue) -> Table {
        let mut table = Table::named(&format!("{role}-{}", self.number));
        table.put_string("queue", &queue.name);
        if let Some(node) = node {
            table.put_string("node", &format!("n{node}"));
        }
        table.put("declare", false);
        table
    }
}

/// Returns the commands of a correction, for the queues of the runs.
fn commands(excerpts: &[&Excerpt]) -> Vec<String> {
    let mut by_keys: BTreeMap<String, (Arguments, Vec<&str>)> = BTreeMap::new();
    let mut growing = Vec::new();
    for queue in excerpts.iter().flat_map(|excerpt| &excerpt.queues) {
        let Some(earlier) = &queue.earlier else { continue };
        if earlier.replicas < queue.replicas {
            growing.push(queue.name.as_str());
        }
        if !earlier.keys.is_empty() {
            let keys = config_in_run(queue).policy;
            by_keys.entry(serde_json::json!(keys).to_string()).or_insert((keys, Vec::new())).1.push(&queue.name);
        }
    }

    let mut commands = Vec::new();
    if !growing.is_empty() {
        commands.extend(["n2@localhost", "n3@localhost"].map(|node| grow(node, ROOT, &growing)));
    }
    for (number, (definition, queues)) in (1..).zip(by_keys.into_values()) {
        let policy = ExportedPolicy {
            name: format!("advice-{number}"),
            pattern: exact_pattern(&queues).into(),
            apply_to: "quorum_queues".into(),
            priority: 1.into(),
            definition,
        };
        commands.push(set_policy(ROOT, &policy, false));
    }
    commands
}

fn config_in_run(queue: &ExcerptQueue) -> ExportedQueue {
    let mut config = queue.config.clone();
    if let Some(exchange) = &queue.letter_exchange {
        config.replace("dead-letter-exchange", &exchange.as_str().into());
    }
    config
}

fn write_topology(excerpt: &Excerpt, is_upgrade: bool, out: &mut String) {
    for queue in &excerpt.queues {
        queue_table(&queue.at_start(), is_upgrade).write("queues", out);

        let Some(name) = &queue.letter_exchange else { continue };
        let mut exchange = Table::named(name);
        exchange.put_string("type", ExchangeKind::Fanout.name());
        exchange.put("queues", list(&Vec::from_iter(queue.destinations.iter().map(|to| &excerpt.queues[*to].name))));
        exchange.write("exchanges", out);
    }

    let Some(entrance) = &excerpt.entrance else { return };
    let mut binding = Table::default();
    binding.put_string("queue", &excerpt.queues[0].name);
    if entrance.kind != ExchangeKind::Fanout {
        binding.put_string("key", &entrance.binding_key);
    }
    let mut exchange = Table::named(&entrance.exchange);
    exchange.put_string("type", entrance.kind.name());
    exchange.put("bindings", format!("[{}]", binding.to_inline()));
    exchange.write("exchanges", out);
}

/// The checks read the keys that they know. The nodes get all arguments and policy keys, from `exported`.
fn queue_table(queue: &ExcerptQueue, is_upgrade: bool) -> Table {
    let is_quorum = queue.kind == QueueKind::Quorum;
    let mut table = Table::named(&queue.name);
    table.put_string("type", queue.kind.name());
    if is_quorum {
        table.put("group-size", queue.replicas);
    }

    let effective = queue.effective();
    write_limits(&effective, &mut table, &mut effective.keys().map(String::as_str).collect::<BTreeSet<_>>());
    if let Some(priorities) = effective.get("x-max-priority") {
        table.put("priorities", priorities);
    }
    if let Some(is_single) = effective.get("x-single-active-consumer") {
        table.put("single-active", is_single);
    }

    let mut config = config_in_run(queue);
    if is_upgrade {
        config.policy.extend(queue.before_upgrade.clone());
    }
    if let Some(exchange) = &queue.letter_exchange {
        table.put_string("dead-letter-exchange", exchange);
    }
    let strategy = config.settings(queue.kind, ANY_RELEASE).strategy();
    if strategy != DeadLetterStrategy::default() {
        table.put_string("dead-letter-strategy", strategy.name());
    }
    if config != ExportedQueue::default() {
        table.put_string("exported", &config.to_json());
    }
    table
}

/// Renames the queues and exchanges whose names repeat, or cannot be in a scenario. The tested queues choose first.
pub(super) fn give_unique_names(excerpts: &mut [Excerpt]) {
    let mut queues = BTreeSet::new();
    for excerpt in excerpts.iter_mut() {
        rename(&mut excerpt.queues[0].name, &mut queues);
    }

    let mut exchanges = BTreeSet::new();
    for excerpt in excerpts {
        for queue in &mut excerpt.queues[1..] {
            rename(&mut queue.name, &mut queues);
        }
        let entrance = excerpt.entrance.as_mut().map(|entrance| &mut entrance.exchange);
        let of_letters = excerpt.queues.iter_mut().filter_map(|queue| queue.letter_exchange.as_mut());
        for name in entrance.into_iter().chain(of_letters) {
            rename(name, &mut exchanges);
        }
    }
}

fn rename(name: &mut String, taken: &mut BTreeSet<String>) {
    // Only the broker may declare a name that begins with `amq.`.
    let mut base = match name.as_str() {
        "" => "default".to_owned(),
        reserved if reserved.starts_with("amq.") => format!("_{reserved}"),
        other => other.to_owned(),
    };
    base = base.replace(char::is_control, "_");
    base.truncate(base.floor_char_boundary(NAME_BYTES_MAX - SUFFIX_BYTES));

    name.clone_from(&base);
    let mut number = 1;
    while !taken.insert(name.clone()) {
        number += 1;
        *name = format!("{base}~{number}");
    }
}

pub(super) fn load_seconds(failure_seconds: u64) -> u64 {
    START_SECONDS[1] + failure_seconds + RECOVERY_SECONDS
}
