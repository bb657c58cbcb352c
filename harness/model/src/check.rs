//! Parses and validates a scenario file into a [`Scenario`], or reports all of its errors.

mod fields;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_text::problem::{Problem, Problems};
use warren_platform::Sabotage;

use super::{
    AckMode, BACKLOG, CONSUMER_TIMEOUT, ClientKind, Cluster, Consumers, DISK_MIN, DISK_UNLIMITED, DiskSpeed, Exchange,
    Expect, Getters, Invariant, Metric, Net, Publishers, Queue, QueueKind, Repro, Run, SECTOR, SPARES_MAX, Scenario,
    Seeds, Sometimes, Spread, Threshold,
    application::Application,
    file::{ConsumersTable, ExpectTable, File, GettersTable, PublishersTable, QueueTable, ReproTable, RunTable},
    findings::{LIKE_STANDSTILL, STANDSTILL_MAX},
    required, schema, shape,
    steps::StepChecker,
    target::TargetScope,
    text,
    values::{At, Field, Name, SizeText},
};

pub(super) const NO_CLIENTS: &str = "the scenario has no clients";

pub(super) const NO_APPLICATION: &str = "the scenario has no application";

const EXAMPLE: &str = "a minimal scenario:\n\
    version = 1\n\
    name = \"first\"\n\
    run = { duration = \"10s\" }\n\
    cluster = { nodes = 3 }\n\
    queues = [{ name = \"orders\" }]\n\
    publishers = [{ name = \"pub\", queue = \"orders\", rate = 100 }]";

impl Scenario {
    /// Parses and validates a scenario. `path` is used only in messages and records.
    ///
    /// # Errors
    /// Returns all problems in file order. Only TOML syntax errors prevent further validation.
    pub fn parse(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        Self::read(path, text, true)
    }

    /// Parses a scenario whose workload is an external application, so built-in clients are optional.
    ///
    /// # Errors
    /// See [`Self::parse`].
    pub fn parse_for_application(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        Self::read(path, text, false)
    }

    fn read(path: &str, text: &str, needs_clients: bool) -> Result<Self, Vec<Problem>> {
        let mut problems = Problems::new(path, text);
        let Some(file) = shape::read::<File>("scenario", EXAMPLE, schema().as_value(), text, &mut problems) else {
            return Err(problems.into_sorted());
        };
        let (scenario, _) = Checker { problems: &mut problems, text, needs_clients }.scenario(path, file);
        if problems.is_empty() { Ok(scenario) } else { Err(problems.into_sorted()) }
    }
}

/// Returns the application of a scenario whose `text` has been validated.
pub(super) fn application_of(text: &str) -> Option<Application> {
    let checker = Checker { problems: &mut Problems::new("", text), text, needs_clients: false };
    Some(checker.scenario("", toml::from_str(text).ok()?).1)
}

/// Validates deserialized tables and converts them to the scenario model.
///
/// A missing or invalid value is reported and replaced with a placeholder, so validation can continue. Callers never
/// see placeholders, because a file with problems yields no scenario.
pub(super) struct Checker<'a> {
    pub(super) problems: &'a mut Problems,
    pub(super) text: &'a str,
    pub(super) needs_clients: bool,
}

impl Checker<'_> {
    fn scenario(mut self, path: &str, file: File) -> (Scenario, Application) {
        if let Field(Some(version)) = &file.version
            && version.value != 1
        {
            let message = format!("unsupported format version {}", version.value);
            self.problems.add(
                &version.span,
                message,
                "this Ferret reads version 1",
                Some("write `version = 1`".into()),
            );
        }
        let name = self.name(&file.name, "a scenario");
        let mut application = self.application(&file);
        let run = self.run(&file.run, default_tick(!file.processes.is_empty()));
        self.check_definitions_expanded(&file.cluster);
        let nodes = file.cluster.nodes.or(3).clamp(1, 7);
        let spares = file.cluster.spares.or(0).clamp(0, SPARES_MAX);
        let queues = self.queues(&file.queues, nodes);
        let queue_names: Vec<&str> = queues.iter().map(|queue| queue.name.as_str()).collect();
        let roles = TargetScope { queues: &queues, nodes, spares };
        let exchanges = self.exchanges(&file, &queue_names);
        let publishers: Vec<Publishers> = file
            .publishers
            .iter()
            .map(|table| self.publishers(&table.value, &queue_names, &exchanges, roles))
            .collect();
        let consumers = file.consumers.iter().map(|table| self.consumers(&table.value, &queue_names, roles)).collect();
        let getters = file.getters.iter().map(|table| self.getters(&table.value, &queue_names, roles)).collect();
        let lockers = file.lockers.iter().map(|table| self.lockers(&table.value, &queue_names, roles)).collect();
        let admins =
            file.admins.iter().map(|table| self.admins(&table.value, &queue_names, &exchanges, roles)).collect();
        let subscribers = file.subscribers.iter().map(|table| self.subscribers(&table.value, roles)).collect();
        self.check_lock_queues(&file);
        let clients = self.client_names(&file);
        let mut steps = StepChecker {
            problems: self.problems,
            text: self.text,
            roles,
            clients: &clients,
            publishers: &publishers,
            run: &run,
            joining: BTreeSet::new(),
            application: &mut application,
        };
        let steps = steps.check(&file.timeline.steps);
        if self.needs_clients && file.processes.is_empty() {
            for step in steps.iter().filter(|step| application.steps.contains_key(&step.span.start)) {
                self.report_needs_application(&step.span);
            }
        }
        let swarm = self.swarm(&file.swarm, !file.processes.is_empty());
        let mut scenario = Scenario {
            name,
            description: file.description.0.map(|at| at.value).unwrap_or_default(),
            tags: file.tags.into_iter().map(|tag| tag.value).collect(),
            path: path.to_owned(),
            text: self.text.to_owned(),
            sabotage: named(&file.sabotage, Sabotage::from_name),
            matching_sabotage: named(&file.matching_sabotage, Sabotage::from_name),
            run,
            cluster: Cluster {
                nodes,
                spares,
                compact_after: file.cluster.compact_after.or(4096),
                backlog: file.cluster.backlog.size(self.problems, Some(BACKLOG)).unwrap_or(BACKLOG),
                memory: self.memory(&file.cluster.memory),
                consumer_timeout: self.duration(
                    &file.cluster.consumer_timeout,
                    Spread::exactly(CONSUMER_TIMEOUT),
                    (Duration::ZERO, Duration::from_secs(86_400)),
                ),
            },
            from: file.cluster.from.0.map(|at| at.value),
            rabbitmq_conf: file.cluster.rabbitmq_conf.0.map(|at| at.value).unwrap_or_default(),
            queues,
            exchanges,
            publishers,
            consumers,
            getters,
            lockers,
            subscribers,
            admins,
            steps,
            swarm,
            expect: Expect::default(),
            repro: file.repro.0.map(|at| repro(at.value)),
        };
        self.resolve_dead_letters(&file.queues, &mut scenario, file.cluster.defined_by.0.is_some());
        scenario.expect = self.expect(&file.expect, &scenario);
        self.check_publisher_routes(&file.publishers, &scenario);
        self.check_admin_targets(&file.admins, &scenario);
        self.check_swarm(&file.swarm, &scenario, &application);
        (scenario, application)
    }

    fn run(&mut self, table: &RunTable, tick: Duration) -> Run {
        let seconds = |count| Spread::exactly(Duration::from_secs(count));
        let millis = |min, max| Spread { min: Duration::from_millis(min), max: Duration::from_millis(max) };
        let long = (Duration::from_millis(100), Duration::from_secs(86_400));
        let duration = self.duration(&table.duration, seconds(60), long);
        let tick =
            self.duration(&table.tick, Spread::exactly(tick), (Duration::from_micros(100), Duration::from_millis(100)));
        let latency_bounds = (Duration::ZERO, Duration::from_secs(60));
        let seeds = match &table.seeds {
            Field(Some(seeds)) => Seeds { from: seeds.value.from.or(1), count: seeds.value.count.or(1) },
            Field(None) => Seeds { from: 1, count: 1 },
        };
        Run {
            duration,
            drain: self.duration(&table.drain, seconds(20), long),
            seeds,
            tick,
            client: named(&table.client, ClientKind::from_name).unwrap_or(ClientKind::Native),
            net: Net {
                latency: self.duration_range(&table.net.latency, millis(1, 5), latency_bounds),
                loss: table.net.loss.or(0.0),
                duplicate: table.net.duplicate.or(0.0),
            },
            disk: DiskSpeed {
                sync: self.duration_range(&table.disk.sync, millis(1, 3), latency_bounds),
                sector: self.sector(&table.disk.sector),
                size: self.disk_size(&table.disk.size),
            },
            chaos: table.chaos.or(0.0),
            liveness: self.duration(&table.liveness, seconds(15), long),
            publish_timeout: self.duration(&table.publish_timeout, seconds(10), long),
        }
    }

    fn disk_size(&mut self, field: &Field<SizeText>) -> u64 {
        let size = field.size(self.problems, Some(DISK_UNLIMITED)).unwrap_or(DISK_UNLIMITED);
        if let Field(Some(at)) = field
            && size < DISK_MIN
        {
            let help = Some("write `size = \"64MiB\"` or more, or leave it out".to_owned());
            self.problems.add(&at.span, "the disk is too small to start a node", "must be at least 16MiB", help);
        }
        size.max(DISK_MIN)
    }

    fn memory(&mut self, field: &Field<SizeText>) -> Option<u64> {
        let size = field.size(self.problems, None)?;
        if let Field(Some(at)) = field
            && size < warren_platform::defaults::CONTENTS_MAX_LEAST
        {
            let help = Some("write `memory = \"4MiB\"` or more, or leave it out".to_owned());
            self.problems.add(&at.span, "the memory limit is too low to run a node", "must be at least 1MiB", help);
        }
        Some(size)
    }

    fn sector(&mut self, field: &Field<SizeText>) -> u64 {
        let size = field.size(self.problems, Some(SECTOR)).unwrap_or(SECTOR);
        if let Field(Some(at)) = field
            && !(size.is_power_of_two() && (512..=SECTOR).contains(&size))
        {
            let help = Some("write `sector = \"512B\"` or `\"4KiB\"`".to_owned());
            self.problems.add(&at.span, "invalid sector size", "512B, 1KiB, 2KiB or 4KiB", help);
            return SECTOR;
        }
        size
    }

    fn queues(&mut self, tables: &[At<QueueTable>], nodes: u64) -> Vec<Queue> {
        let mut seen = BTreeMap::new();
        let mut queues = Vec::new();
        for At { value: table, .. } in tables {
            let name = self.amqp_name(&table.name, "a queue");
            self.check_unique(&mut seen, &table.name, "queue");
            let group_size = table.group_size.or(nodes.min(3));
            if group_size > nodes
                && let Field(Some(at)) = &table.group_size
            {
                let message = format!("a group of {group_size} does not fit into a cluster of {nodes}");
                let help = format!("write at most {nodes}, or raise `nodes` under `[cluster]`");
                self.problems.add(&at.span, message, format!("there are {nodes} nodes"), Some(help));
            }
            let kind = named(&table.kind, QueueKind::from_name).unwrap_or(QueueKind::Quorum);
            let rules = self.rules(table);
            queues.push(Queue { name, kind, group_size, rules });
        }
        queues
    }

    fn exchanges(&mut self, file: &File, queues: &[&str]) -> Vec<Exchange> {
        let mut seen = BTreeMap::new();
        let mut exchanges = Vec::new();
        for At { value: table, .. } in &file.exchanges {
            self.check_unique(&mut seen, &table.name, "exchange");
            let exchange = self.exchange(table, queues, &exchanges);
            exchanges.push(exchange);
        }
        exchanges
    }

    fn publishers(
        &mut self,
        table: &PublishersTable,
        queues: &[&str],
        exchanges: &[Exchange],
        roles: TargetScope<'_>,
    ) -> Publishers {
        let hour = Duration::from_secs(3_600);
        Publishers {
            name: self.name(&table.name, "a group of clients"),
            count: table.count.or(1),
            queue: self.queue(&table.queue, queues),
            exchange: self.exchange_named(&table.exchange, exchanges),
            routing: self.routing(table),
            expires: self.optional_duration(&table.expires, (Duration::from_millis(10), hour)),
            delay: self.optional_duration(&table.delay, (Duration::from_millis(1), hour)),
            properties: table.properties.or(false),
            priority: u8::try_from(table.priority.or(0)).unwrap_or(u8::MAX),
            channels: table.channels.or(1),
            mandatory: table.mandatory.or(true),
            declare: table.declare.or(true),
            confirms: table.confirms.or(true),
            transactions: table.transactions.or(false),
            bcc: table.bcc.or(false),
            rate: self.rate(&table.rate),
            messages: table.messages.0.as_ref().map(|at| at.value),
            body: self.body(table),
            in_flight: table.in_flight.or(100),
            retry: table.retry.or(true),
            start: self.load_offset(&table.start),
            ramp: self.load_offset(&table.ramp),
            until: self.load_offset(&table.until),
            node: self.placement(&table.node, roles),
        }
    }

    fn consumers(&mut self, table: &ConsumersTable, queues: &[&str], roles: TargetScope<'_>) -> Consumers {
        let ack = ack_mode(&table.ack);
        let requeue = table.requeue.or(0.0);
        if ack == AckMode::Auto
            && requeue > 0.0
            && let Field(Some(at)) = &table.requeue
        {
            let help = "write `ack = \"manual\"`, or leave `requeue` out".to_owned();
            self.problems.add(&at.span, "only manual acks can requeue", "the ack mode is auto", Some(help));
        }
        for (field, key) in [(&table.reject, "reject"), (&table.poison, "poison")] {
            if let (AckMode::Auto, Field(Some(at))) = (ack, field) {
                self.report_needs_manual_ack(&at.span, key);
            }
        }
        let longest = (Duration::ZERO, Duration::from_secs(3_600));
        let queue = self.queue(&table.queue, queues);
        let limited = roles.queues.get(queue).is_some_and(|queue| queue.rules.delivery_limit.is_some());
        Consumers {
            name: self.name(&table.name, "a group of clients"),
            count: table.count.or(1),
            queue,
            declare: table.declare.or(true),
            ack,
            prefetch: u16::try_from(table.prefetch.or(50)).unwrap_or(u16::MAX),
            work: self.duration_range(&table.work, Spread::exactly(Duration::ZERO), longest),
            requeue,
            reject: table.reject.or(0.0),
            poison: self.poison(table, limited),
            until: self.load_offset(&table.until),
            channels: table.channels.or(1),
            also: self.additional_queues(table, ack, queues),
            habits: self.consumer_behavior(table, ack, queues),
            node: self.placement(&table.node, roles),
        }
    }

    fn getters(&mut self, table: &GettersTable, queues: &[&str], roles: TargetScope<'_>) -> Getters {
        Getters {
            name: self.name(&table.name, "a group of clients"),
            count: table.count.or(1),
            queue: self.queue(&table.queue, queues),
            declare: table.declare.or(true),
            rate: self.rate(&table.rate),
            ack: ack_mode(&table.ack),
            until: self.load_offset(&table.until),
            node: self.placement(&table.node, roles),
        }
    }

    /// Returns the names of all client groups. Reports duplicates, and a scenario that needs clients but has none.
    fn client_names(&mut self, file: &File) -> Vec<String> {
        let publishers = file.publishers.iter().map(|table| &table.value.name);
        let consumers = file.consumers.iter().map(|table| &table.value.name);
        let getters = file.getters.iter().map(|table| &table.value.name);
        let lockers = file.lockers.iter().map(|table| &table.value.name);
        let subscribers = file.subscribers.iter().map(|table| &table.value.name);
        let admins = file.admins.iter().map(|table| &table.value.name);
        let mut seen = BTreeMap::new();
        let mut names = Vec::new();
        let mut clients = 0;
        for field in publishers.chain(consumers).chain(getters).chain(lockers).chain(subscribers).chain(admins) {
            clients += 1;
            self.check_unique(&mut seen, field, "group of clients");
            names.extend(field.0.as_ref().map(|at| at.value.clone()));
        }
        for table in &file.processes {
            self.check_unique(&mut seen, &table.value.name, "group of clients");
        }
        if file.queues.is_empty() && (clients > 0 || self.needs_clients && file.processes.is_empty()) {
            let help = "add `[[queues]]` with `name = \"orders\"`".to_owned();
            self.problems.add(&(0..0), "the scenario has no queues", "no `[[queues]]` here", Some(help));
        }
        if clients == 0 && self.needs_clients && file.processes.is_empty() {
            let help = "add `[[publishers]]` with `name = \"pub\"`, `queue`, `rate = 100`, or \
                        `[[processes]]`; only a run with `-- COMMAND` needs none";
            let label = "no publishers or consumers";
            self.problems.add(&(0..0), NO_CLIENTS, label, Some(help.to_owned()));
        }
        names
    }

    fn expect(&mut self, table: &ExpectTable, scenario: &Scenario) -> Expect {
        let violated = table.violated.iter().filter_map(|at| crate::expect::invariant_of(&at.value.text)).collect();
        let all = |at: &At<Vec<At<Name<_>>>>| at.value.iter().any(|item| item.value.text == "all");
        let listed = table.invariants.0.iter().flat_map(|list| &list.value);
        let named: BTreeSet<Invariant> = listed.filter_map(|at| crate::expect::invariant_of(&at.value.text)).collect();
        let invariants = match &table.invariants {
            Field(Some(list)) if !all(list) => named,
            // An invariant listed next to `all` is required even if the scenario does not exercise it.
            _ => &(&required::exercised_invariants(scenario) - &violated) | &named,
        };
        for at in &table.violated {
            if crate::expect::invariant_of(&at.value.text).is_some_and(|violated| invariants.contains(&violated)) {
                let message = format!("`{}` is expected both to hold and to be violated", at.value.text);
                self.problems.add(
                    &at.span,
                    message,
                    "also under `invariants`",
                    Some("remove it from one of the two lists".into()),
                );
            }
        }
        Expect {
            invariants,
            violated,
            sometimes: table.sometimes.iter().filter_map(|at| Sometimes::from_name(&at.value.text)).collect(),
            thresholds: self.thresholds(table),
            effective_faults: table.effective_faults.or(0),
        }
    }

    fn thresholds(&mut self, table: &ExpectTable) -> Vec<Threshold> {
        let mut thresholds = Vec::new();
        for (name, at) in &table.thresholds {
            let is_standstill = name == STANDSTILL_MAX;
            let Some(metric) = Metric::from_name(name).or(is_standstill.then_some(LIKE_STANDSTILL)) else { continue };
            match text::limit(metric, &at.value) {
                Ok(_) if is_standstill => {}
                Ok((comparison, limit)) => {
                    thresholds.push(Threshold { metric, comparison, limit, text: at.value.trim().to_owned() });
                }
                Err(error) => self.report_invalid(&at.span, &format!("`{name}` has no valid limit"), error),
            }
        }
        thresholds
    }
}

impl<T: Copy> Field<T> {
    pub(super) fn or(&self, default: T) -> T {
        self.0.as_ref().map_or(default, |at| at.value)
    }
}

/// The proxy holds a frame until the next tick, so an application does not need a short tick for precise faults.
pub(super) fn default_tick(has_processes: bool) -> Duration {
    Duration::from_millis(if has_processes { 10 } else { 1 })
}

fn repro(table: ReproTable) -> Repro {
    let text = |field: Field<String>| field.0.map(|at| at.value).unwrap_or_default();
    Repro {
        violates: text(table.violates),
        trace: text(table.trace),
        build: text(table.build),
        found_by: text(table.found_by),
        text_hash: text(table.text_hash),
    }
}

/// Converts an optional name to its value. The schema has already rejected unknown names.
pub(super) fn named<K, T>(field: &Field<Name<K>>, from_name: impl Fn(&str) -> Option<T>) -> Option<T> {
    field.0.as_ref().and_then(|at| from_name(&at.value.text))
}

fn ack_mode<K>(field: &Field<Name<K>>) -> AckMode {
    let mode = |name: &str| if name == "auto" { AckMode::Auto } else { AckMode::Manual };
    field.0.as_ref().map_or(AckMode::Manual, |at| mode(&at.value.text))
}

/// The 1-based line of the byte at `offset`.
pub fn line_of(text: &str, offset: usize) -> u32 {
    let breaks = text.as_bytes()[..offset.min(text.len())].iter().filter(|byte| **byte == b'\n').count();
    u32::try_from(breaks).unwrap_or(u32::MAX - 1) + 1
}
