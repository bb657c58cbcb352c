//! Parses and validates a scenario file into a [`Scenario`], or reports all of its errors.

mod clients;
mod expect;
mod fields;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::LazyLock,
    time::Duration,
};

use warren_platform::Sabotage;

pub(super) use self::fields::names_in_order;
use super::{
    BACKLOG, CONSUMER_TIMEOUT, ClientKind, Cluster, DISK_MIN, DISK_UNLIMITED, DefinitionsSource, DiskSpeed, Exchange,
    Expect, Net, Publishers, Queue, QueueKind, Repro, Run, SECTOR, SPARES_MAX, Scenario, Seeds, Spread,
    file::{File, QueueTable, ReproTable, RunTable},
    schema, shape,
    steps::StepChecker,
    target::TargetScope,
    values::{At, Field, Name, SizeText},
};
use crate::text::problem::{Problem, Problems};

pub(super) const NO_CLIENTS: &str = "the scenario has no clients";

pub(super) const NO_APPLICATION: &str = "the scenario has no application";

// The defaults of the keys that some runs ignore.
pub(super) const NET_LATENCY: Spread<Duration> =
    Spread { min: Duration::from_millis(1), max: Duration::from_millis(5) };
pub(super) const DISK_SYNC: Spread<Duration> = Spread { min: Duration::from_millis(1), max: Duration::from_millis(3) };
pub(super) const COMPACT_AFTER: u64 = 4096;
pub(super) const IN_FLIGHT: u32 = 100;
pub(super) const PREFETCH: u16 = 50;

const EXAMPLE: &str = "a minimal scenario:\n\
    version = 1\n\
    name = \"first\"\n\
    run = { duration = \"10s\" }\n\
    cluster = { nodes = 3 }\n\
    queues = [{ name = \"orders\" }]\n\
    publishers = [{ name = \"pub\", queue = \"orders\", rate = 100 }]";

/// The clients with which a scenario is about to run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Clients {
    /// The built-in clients or the processes of the file.
    OfFile,
    /// The same, and thresholds that only an application has are refused for built-in clients.
    OfFileOnly,
    /// An application from outside the file, so the file needs no clients.
    External,
}

impl Scenario {
    /// Parses and validates a scenario. `path` is used only in messages and records.
    ///
    /// # Errors
    /// Returns all problems in file order. Only TOML syntax errors prevent further validation.
    pub fn parse(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        Self::read(path, text, Clients::OfFile)
    }

    /// Parses a scenario whose workload is an external application, so built-in clients are optional.
    ///
    /// # Errors
    /// See [`Self::parse`].
    pub fn parse_for_application(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        Self::read(path, text, Clients::External)
    }

    /// Parses a scenario that is about to run with its built-in clients.
    ///
    /// # Errors
    /// See [`Self::parse`].
    pub fn parse_for_builtin_clients(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        Self::read(path, text, Clients::OfFileOnly)
    }

    /// Parses a scenario for an application if it needs one, and for its built-in clients otherwise.
    ///
    /// # Errors
    /// See [`Self::parse`].
    pub fn parse_for_any_clients(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        let lacks_application = |problem: &Problem| [NO_CLIENTS, NO_APPLICATION].contains(&&*problem.message);
        match Self::parse(path, text) {
            Err(problems) if problems.iter().any(lacks_application) => Self::parse_for_application(path, text),
            parsed => parsed,
        }
    }

    /// Parses a text without reporting problems. Invalid values become placeholders, so the text should have been
    /// validated before. Returns `None` if it does not have the structure of a scenario.
    pub fn parse_unchecked(path: &str, text: &str) -> Option<Self> {
        Some(Checker::new(&mut Problems::new(path, text), text, false).scenario(path, toml::from_str(text).ok()?))
    }

    fn read(path: &str, text: &str, clients: Clients) -> Result<Self, Vec<Problem>> {
        // An exploration parses a scenario for each run.
        static SCHEMA: LazyLock<schemars::Schema> = LazyLock::new(schema);

        let mut problems = Problems::new(path, text);
        let Some(file) = shape::read::<File>("scenario", EXAMPLE, SCHEMA.as_value(), text, &mut problems) else {
            return Err(problems.into_sorted());
        };
        let limits = file.expect.thresholds.iter();
        let limits: Vec<_> =
            limits.filter_map(|(name, at)| Some((crate::Metric::from_name(name)?, at.span.clone()))).collect();
        let needs_clients = clients != Clients::External;
        let scenario = Checker::new(&mut problems, text, needs_clients).scenario(path, file);
        if problems.is_empty() {
            for (metric, span) in limits {
                expect::check_measurable(metric, &span, clients, &scenario, &mut problems);
            }
        }
        if problems.is_empty() { Ok(scenario) } else { Err(problems.into_sorted()) }
    }
}

/// Validates deserialized tables and converts them to the scenario model.
///
/// A missing or invalid value is reported and replaced with a placeholder, so validation can continue. Callers never
/// see placeholders, because a file with problems yields no scenario.
pub(super) struct Checker<'a> {
    pub(super) problems: &'a mut Problems,
    pub(super) text: &'a str,
    pub(super) needs_clients: bool,
    /// The index of each queue and exchange that has been read so far.
    pub(super) queue_indexes: BTreeMap<String, usize>,
    pub(super) exchange_indexes: BTreeMap<String, usize>,
}

impl<'a> Checker<'a> {
    fn new(problems: &'a mut Problems, text: &'a str, needs_clients: bool) -> Self {
        Self { problems, text, needs_clients, queue_indexes: BTreeMap::new(), exchange_indexes: BTreeMap::new() }
    }

    fn scenario(mut self, path: &str, mut file: File) -> Scenario {
        self.derive_processes_and_checks(&mut file);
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
        let broker = self.broker(&file);
        let application = self.application(path, &file);
        let run = self.run(&file.run, default_tick(!file.processes.is_empty()));
        self.check_files_expanded(&file.cluster);
        self.check_base_merged(&file.extends);
        let nodes = file.cluster.nodes.or(3).clamp(1, 7);
        let spares = file.cluster.spares.or(0).clamp(0, SPARES_MAX);
        let mut queues = self.queues(&file.queues, nodes);
        let roles = TargetScope { queues: &queues, nodes, spares };
        let exchanges = self.exchanges(&file);
        let publishers: Vec<Publishers> =
            file.publishers.iter().map(|table| self.publishers(&table.value, roles)).collect();
        let consumers = file.consumers.iter().map(|table| self.consumers(&table.value, roles, &file.cluster)).collect();
        let getters = file.getters.iter().map(|table| self.getters(&table.value, roles)).collect();
        let lockers = file.lockers.iter().map(|table| self.lockers(&table.value, roles)).collect();
        let admins = file.admins.iter().map(|table| self.admins(&table.value, roles)).collect();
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
            earlier: Vec::new(),
            processes: &application.processes,
            hosts: &application.hosts,
            links: application.links,
        };
        let steps = steps.check(&file.timeline.steps);
        if self.needs_clients && file.processes.is_empty() {
            for step in steps.iter().filter(|step| step.needs_application()) {
                self.report_needs_application(&step.span);
            }
        }
        let swarm = self.swarm(&file.swarm, !file.processes.is_empty(), &broker);
        let definitions = DefinitionsSource::new(&file.cluster, self.text);
        let rabbitmq_conf = self.rabbitmq_conf(&file.cluster);
        let rabbitmq = self.rabbitmq_setup(&file, &mut queues);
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
                compact_after: file.cluster.compact_after.or(COMPACT_AFTER),
                backlog: file.cluster.backlog.size(self.problems, Some(BACKLOG)).unwrap_or(BACKLOG),
                memory: self.memory(&file.cluster.memory),
                consumer_timeout: self.duration(
                    &file.cluster.consumer_timeout,
                    Spread::exactly(CONSUMER_TIMEOUT),
                    Duration::ZERO..=Duration::from_secs(86_400),
                ),
            },
            broker,
            names_broker: file.cluster.broker.0.is_some(),
            from: file.cluster.from.0.map(|at| at.value),
            rabbitmq_conf,
            rabbitmq,
            definitions,
            queues,
            exchanges,
            publishers,
            consumers,
            getters,
            lockers,
            subscribers,
            admins,
            application,
            steps,
            swarm,
            expect: Expect::default(),
            repro: file.repro.0.map(|at| repro(at.value)),
        };

        // An unknown queue has been reported, and replaced by the first one. The next checks need that one to exist.
        let Scenario { publishers, consumers, getters, lockers, admins, .. } = &scenario;
        let groups = publishers.len() + consumers.len() + getters.len() + lockers.len() + admins.len();
        if scenario.queues.is_empty() && groups > 0 {
            return scenario;
        }

        self.resolve_dead_letters(&file.queues, &mut scenario, file.cluster.defined_by.0.is_some());
        scenario.expect = self.expect(&file.expect, &scenario);
        scenario.set_balancer(&file.cluster.connect_through, self.problems);
        self.check_publisher_routes(&file.publishers, &scenario);
        self.check_admin_targets(&file.admins, &scenario);
        self.check_streams(&file.queues, &scenario);
        self.check_swarm(&file.swarm, &scenario);
        scenario
    }

    fn run(&mut self, table: &RunTable, tick: Duration) -> Run {
        let seconds = |count| Spread::exactly(Duration::from_secs(count));
        const LONG: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(86_400);
        let duration = self.duration(&table.duration, seconds(60), LONG);
        let tick =
            self.duration(&table.tick, Spread::exactly(tick), Duration::from_micros(100)..=Duration::from_millis(100));
        const LATENCY: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(60);
        let seeds = match &table.seeds {
            Field(Some(seeds)) => Seeds { from: seeds.value.from.or(1), count: seeds.value.count.or(1) },
            Field(None) => Seeds { from: 1, count: 1 },
        };
        Run {
            duration,
            drain: self.duration(&table.drain, Spread::exactly(crate::DEFAULT_DRAIN), LONG),
            seeds,
            tick,
            client: named(&table.client, ClientKind::from_name).unwrap_or(ClientKind::Native),
            net: Net {
                latency: self.duration_range(&table.net.latency, NET_LATENCY, LATENCY),
                loss: table.net.loss.or(0.0),
                duplicate: table.net.duplicate.or(0.0),
            },
            disk: DiskSpeed {
                sync: self.duration_range(&table.disk.sync, DISK_SYNC, LATENCY),
                sector: self.sector(&table.disk.sector),
                size: self.disk_size(&table.disk.size),
            },
            chaos: table.chaos.or(0.0),
            records_steps: table.record_steps.or(false),
            liveness: self.duration(&table.liveness, seconds(15), LONG),
            publish_timeout: self.duration(&table.publish_timeout, seconds(10), LONG),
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
            let rules = self.rules(table);
            let kind = named(&table.kind, QueueKind::from_name).unwrap_or(QueueKind::Quorum);
            let group_size = if kind == QueueKind::Stream { nodes } else { group_size };
            self.queue_indexes.entry(name.clone()).or_insert(queues.len());
            queues.push(Queue { rules, ..Queue::new(name, kind, group_size) });
        }
        queues
    }

    fn exchanges(&mut self, file: &File) -> Vec<Exchange> {
        let mut seen = BTreeMap::new();
        let mut exchanges = Vec::new();
        for At { value: table, .. } in &file.exchanges {
            self.check_unique(&mut seen, &table.name, "exchange");
            let exchange = self.exchange(table, &exchanges);
            self.exchange_indexes.entry(exchange.name.clone()).or_insert(exchanges.len());
            exchanges.push(exchange);
        }
        exchanges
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

/// The 1-based line of the byte at `offset`.
pub fn line_of(text: &str, offset: usize) -> u32 {
    let breaks = text.as_bytes()[..offset.min(text.len())].iter().filter(|byte| **byte == b'\n').count();
    u32::try_from(breaks).unwrap_or(u32::MAX - 1) + 1
}
