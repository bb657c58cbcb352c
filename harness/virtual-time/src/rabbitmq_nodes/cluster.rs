//! The state of a RabbitMQ cluster in one run: each node's process and files, the logs, and the queues' leaders.

mod updates;

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    mem,
    path::PathBuf,
    process::ExitStatus,
    rc::Rc,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use ferret_events::{ClusterView, Nanos, operator::OperatorEffects};
use ferret_rabbitmq::{
    LeaderSpans,
    leaders::Tracker,
    log::{Crash, FailureFilter, Line},
    ra::{LogEvent, Replicas},
};
use ferret_record::{ClusterState, CommandRecord, FunctionCoverage, NodeService, ReportedNode};
use ferret_run::{Command, ExternalBroker, NodeStatus, RemainingWork, ReplicaRecovery, Service, disk_free_limit};
use ferret_scenario::{Action, MachineFault, Scenario, TriggerEvent, chain::Situation};
use ferret_sim::{LocalBoxFuture, LogLine, SimPlatform, entropy::EPOCH};
use ferret_supervisor::{Disk, Reuse, Session, Setup, Summary};
use warren_platform::{NodeId, Platform};
use warren_protocol::ROOT;

use super::{
    Clusters,
    agent::{AgentError, Request},
    command::{self, Commands},
    effects::CommandEffects,
    files::NodeFiles,
    findings::{LOG_LINES_MAX, NodeLog},
    import,
    installation::Installation,
    node::{self, Node},
    recovery::Recovery,
    remaining_work,
    reports::Statuses,
    rules::ReportedRules,
    state::{self, StateReading},
    vm::LEAD_TIME,
};

/// How often a node that waits for its first start looks at its predecessor.
const TURN_INTERVAL: Duration = Duration::from_millis(50);
/// A node prints this, whatever its log level, when a tool ends its process.
const HALTING: &str = "Gracefully halting Erlang VM";

pub struct Cluster {
    pub installation: Installation,
    /// The files of a node before and after its upgrade.
    pub(super) initial_files: NodeFiles,
    upgraded_files: NodeFiles,
    /// The file that each start imports once the timeline has begun.
    definitions: Option<Rc<str>>,
    /// The scenario's folder, if it has one.
    pub(super) folder: Option<PathBuf>,
    queues: Vec<String>,
    pub(super) watched: Watched,
    pub(super) shared: Arc<Clusters>,
    pub(super) reuse: Reuse,
    stop: Arc<AtomicBool>,
    seed: u64,
    keeps_unsynced_writes: bool,
    nodes: RefCell<BTreeMap<NodeId, NodeState>>,
    /// The modules that the first node has loaded, one on each line. Later VMs load them in advance.
    pub(super) modules: OnceCell<String>,
    /// The nodes up to this one may have their first start.
    pub(super) last_started: Cell<NodeId>,
    has_timeline_begun: Cell<bool>,
    /// Set once the simulation exists.
    pub(super) clock: OnceCell<Box<dyn Fn() -> Nanos>>,
    view: Rc<RefCell<ClusterView>>,
    pub(super) tracker: RefCell<Tracker>,
    leaders: RefCell<LeaderSpans>,
    pub(super) replicas: RefCell<Replicas>,
    statuses: RefCell<Statuses>,
    rules: RefCell<ReportedRules>,
    effects: RefCell<CommandEffects>,
    /// The disturbances other than those that `statuses` counts.
    disturbances: Cell<u64>,
    reading: RefCell<StateReading>,
    recovery: RefCell<Recovery>,
    coverage: RefCell<FunctionCoverage>,
    pub(super) commands: RefCell<Commands>,
    summaries: RefCell<Vec<Summary>>,
    failure: OnceCell<String>,
}

/// The reports that cost time, and that only some scenarios need.
pub(super) struct Watched {
    pub status: bool,
    pub definitions: bool,
    pub coverage: bool,
    pub steps: bool,
}

impl Watched {
    fn of(scenario: &Scenario) -> Self {
        let is_of_operator = |action: &Action<_>| {
            matches!(
                action,
                Action::Operate { .. }
                    | Action::Runbook { .. }
                    | Action::Wipe { .. }
                    | Action::Trouble { trouble: MachineFault::Drain, .. }
            )
        };
        let has_operator = scenario.steps.iter().any(|step| is_of_operator(&step.action));
        Self {
            status: has_operator || disk_free_limit(scenario) > 0,
            definitions: scenario.has_runbook(),
            coverage: scenario.rabbitmq.measures_coverage,
            steps: scenario.records_steps(),
        }
    }
}

#[derive(Default)]
struct NodeState {
    process: Option<Rc<Node>>,
    /// The node's files at the end of its last process.
    disk: Disk,
    /// The files that Ferret has put into `disk`.
    files: Option<NodeFiles>,
    /// The nodes that it joins without data, if those are not the first node.
    peers: Option<Vec<NodeId>>,
    /// The queues of which it had a replica, at the last report of a node before its wipe.
    replicated_queues: BTreeSet<String>,
    /// The nodes of each of the scenario's queues, in this node's last listing.
    places: BTreeMap<String, Vec<String>>,
    is_wiped: bool,
    is_upgraded: bool,
    starts: u32,
    /// Drawn by its last process, for a power loss.
    loss_seed: u64,
    /// The clock of its last process, which a fault may have skewed.
    clock: Option<SimPlatform>,
    log: Vec<LogLine>,
    failures: FailureFilter,
    exits: Vec<Crash>,
    /// The index in `log` at which its last process began.
    first_line: usize,
}

/// The nodes' logs, leaders and summaries at the end of a run.
#[derive(Default)]
pub struct Remains {
    /// Each node's lines, with the times of the simulation.
    pub logs: BTreeMap<NodeId, NodeLog>,
    pub leaders: LeaderSpans,
    pub replicas: Replicas,
    pub recovery: Recovery,
    pub rules: ReportedRules,
    pub effects: OperatorEffects<String>,
    /// Empty if the nodes have not measured it.
    pub coverage: FunctionCoverage,
    /// The members that still have the older version, if there is one.
    pub not_upgraded: Vec<NodeId>,
    /// One for each start of a node, and for each command.
    pub summaries: Vec<Summary>,
}

impl Cluster {
    pub fn new(
        scenario: &Scenario,
        installation: Installation,
        seed: u64,
        shared: &Arc<Clusters>,
        reuse: Reuse,
        stop: &Arc<AtomicBool>,
    ) -> Rc<Self> {
        let view = Rc::default();
        let all_nodes = scenario.cluster.node_ids().chain(scenario.cluster.spare_ids());
        Rc::new(Self {
            initial_files: NodeFiles::new(scenario, installation.initial()),
            upgraded_files: NodeFiles::new(scenario, &installation),
            definitions: import::file_of_each_start(scenario, &installation.settings).map(Rc::from),
            replicas: Replicas::of_release(installation.initial().release()).into(),
            installation,
            folder: Some(scenario.working_directory()).filter(|folder| folder.is_absolute() && folder.is_dir()),
            queues: scenario.queues.iter().map(|queue| queue.name.clone()).collect(),
            watched: Watched::of(scenario),
            statuses: Statuses::new(scenario.cluster.node_ids().collect()).into(),
            rules: RefCell::default(),
            effects: RefCell::default(),
            disturbances: Cell::new(0),
            reading: RefCell::default(),
            recovery: RefCell::default(),
            coverage: RefCell::default(),
            commands: RefCell::default(),
            shared: Arc::clone(shared),
            reuse,
            stop: Arc::clone(stop),
            seed,
            keeps_unsynced_writes: scenario.rabbitmq.keeps_unsynced_writes,
            nodes: RefCell::new(all_nodes.map(|node| (node, NodeState::default())).collect::<BTreeMap<_, _>>()),
            modules: OnceCell::new(),
            last_started: Cell::new(NodeId(1)),
            has_timeline_begun: Cell::new(false),
            clock: OnceCell::new(),
            tracker: Tracker::new(&view, ROOT, scenario.cluster.node_ids().collect()).into(),
            view,
            leaders: RefCell::default(),
            summaries: RefCell::default(),
            failure: OnceCell::new(),
        })
    }

    /// Makes the run's seed decide all further draws of the nodes.
    pub fn begin_timeline(&self) {
        if self.has_timeline_begun.replace(true) {
            return;
        }
        self.for_each_session(|NodeId(node), session| session.reseed(self.seed.wrapping_mul(16).wrapping_add(node)));

        for node in self.nodes.borrow().values().flat_map(|state| &state.process) {
            node.begin_reports();
            if self.watched.steps {
                drop(node.agent.ask(&Request::WatchSteps));
            }
        }
    }

    /// Ends the nodes.
    pub fn finish(&self) -> Remains {
        let mut not_upgraded = self.members();
        not_upgraded.retain(|node| self.installation.older.is_some() && !self.nodes.borrow()[node].is_upgraded);

        let mut logs = BTreeMap::new();
        for (id, NodeState { process, log, exits, first_line, .. }) in self.nodes.take() {
            process.into_iter().for_each(|node| self.add_summary(node.driver.call(Session::finish)));
            logs.insert(id, NodeLog { lines: log, exits, last_start: first_line });
        }
        Remains {
            logs,
            leaders: self.leaders.take(),
            replicas: self.replicas.take(),
            recovery: self.recovery.take(),
            rules: self.rules.take(),
            effects: self.effects.take().0,
            coverage: self.coverage.take(),
            not_upgraded,
            summaries: self.summaries.take(),
        }
    }

    /// Returns each node's lines and exits since the last call.
    pub(super) fn take_logs(&self) -> Vec<(NodeId, NodeLog)> {
        let take = |(id, state): (&NodeId, &mut NodeState)| {
            let last_start = mem::take(&mut state.first_line);
            (*id, NodeLog { lines: mem::take(&mut state.log), exits: mem::take(&mut state.exits), last_start })
        };
        self.nodes.borrow_mut().iter_mut().map(take).collect()
    }

    /// Returns the lines of a node's log that best explain why its last start has failed: those from its first error
    /// on, or else the last ones.
    pub(super) fn log_excerpt(&self, node: NodeId) -> Vec<String> {
        const LINES: usize = 12;
        let NodeState { log, first_line, .. } = &self.nodes.borrow()[&node];
        let log = &log[*first_line..];
        let first = log.iter().position(|line| line.level == "ERROR").unwrap_or(log.len().saturating_sub(LINES));
        log[first..].iter().take(LINES).map(|line| line.text.clone()).collect()
    }

    /// Sends a request to a node's agent.
    pub(super) fn ask(
        &self,
        node: NodeId,
        request: &Request<'_>,
    ) -> impl Future<Output = Result<String, AgentError>> + use<> {
        let reply = self.process(node).map(|node| node.agent.ask(request));
        async { reply.ok_or(AgentError::NoAnswer)?.await }
    }

    pub(super) fn situations(&self) -> Vec<Situation> {
        self.replicas.borrow().situations(self.now())
    }

    pub(super) fn for_each_session(&self, act: impl Fn(NodeId, &mut Session)) {
        for (id, state) in &*self.nodes.borrow() {
            state.process.iter().for_each(|node| node.driver.call(|session| act(*id, session)));
        }
    }

    pub(super) fn queues_before_wipe(&self, node: NodeId) -> BTreeSet<String> {
        self.nodes.borrow()[&node].replicated_queues.clone()
    }

    fn process(&self, node: NodeId) -> Option<Rc<Node>> {
        self.nodes.borrow().get(&node)?.process.clone()
    }

    fn now(&self) -> Nanos {
        self.clock.get().expect("the boot has begun")()
    }

    fn note_leaders(&self) {
        let nodes = self.nodes.borrow();
        let down: Vec<NodeId> = nodes.iter().filter(|(_, state)| state.process.is_none()).map(|(id, _)| *id).collect();
        let mut view = self.view.borrow_mut();
        // A node can still name one that has ended.
        down.iter().for_each(|node| view.node_down(*node));
        self.leaders.borrow_mut().sample(&view, &down, self.now());
    }
}

/// The interface for the nodes' processes.
impl Cluster {
    /// The nodes first start one after the other, so that each joins a complete cluster.
    pub(super) async fn wait_for_turn(&self, platform: &SimPlatform) {
        while !self.has_timeline_begun() && self.last_started.get() < platform.node() {
            platform.sleep(TURN_INTERVAL).await;
        }
    }

    pub(super) fn setup(&self, installation: &Installation) -> Setup {
        Setup {
            start_seed: 0,
            run_seed: self.seed,
            epoch: EPOCH - LEAD_TIME,
            stop: Arc::clone(&self.stop),
            has_layer: installation.image.is_some(),
            containers: installation.image.as_ref().map(|it| Arc::clone(&it.containers)).unwrap_or_default(),
            pinned_folders: installation.folders_to_pin(),
        }
    }

    pub(super) fn new_session(&self, installation: &Installation) -> Session {
        Session::new(
            self.setup(installation),
            &self.shared.snapshots,
            &installation.server.to_string_lossy(),
            self.reuse,
        )
    }

    /// Returns the number of the node's earlier starts.
    pub(super) fn count_start(&self, node: NodeId) -> u32 {
        let mut nodes = self.nodes.borrow_mut();
        let state = nodes.get_mut(&node).expect("the node is a member");
        state.starts += 1;
        state.starts - 1
    }

    /// Returns the files with which the process starts.
    pub(super) fn begin_life(&self, id: NodeId, process: &Rc<Node>, platform: &SimPlatform) -> Disk {
        let mut nodes = self.nodes.borrow_mut();
        let state = nodes.get_mut(&id).expect("the node is a member");
        state.process = Some(Rc::clone(process));
        state.first_line = state.log.len();
        state.loss_seed = platform.random();
        state.clock = Some(platform.clone());
        state.is_upgraded = platform.is_upgraded();
        self.statuses.borrow_mut().begin_life(id);

        let mut files = if state.is_upgraded { &self.upgraded_files } else { &self.initial_files }.clone();
        files.peers = state.peers.clone().unwrap_or(files.peers);
        if self.has_timeline_begun() {
            files.definitions.clone_from(&self.definitions);
        }
        if state.files.as_ref() != Some(&files) {
            files.write_to(&mut state.disk, id);
            state.files = Some(files);
        }
        state.disk.clone()
    }

    /// Keeps the files of the node's process, and kills it. This has no effect after the end of the run.
    pub(super) fn end_life(&self, id: NodeId) {
        let Some(node) = self.nodes.borrow_mut().get_mut(&id).and_then(|state| state.process.take()) else { return };
        match node.driver.call(Session::export_disk) {
            Some(disk) => _ = self.nodes.borrow_mut().entry(id).and_modify(|state| state.disk = disk),
            None => self.fail(format!("the files of {id} could not be read")),
        }
        self.add_summary(node.driver.call(Session::finish));
        self.replicas.borrow_mut().end_node(id);
        self.statuses.borrow_mut().end_life(id);
        self.note_leaders();
    }

    pub(super) fn has_timeline_begun(&self) -> bool {
        self.has_timeline_begun.get()
    }

    pub(super) fn add_log_line(&self, platform: &SimPlatform, line: &str) {
        let line @ Line { level, text } = Line::parse(line);
        let at = platform.nanos();
        if let Some(state) = self.nodes.borrow_mut().get_mut(&platform.node()) {
            if state.log.len() < LOG_LINES_MAX && !text.is_empty() {
                state.log.push(LogLine { at, machine: platform.machine(), level, text: text.to_owned() });
            }
            if state.failures.shows_failure(&line) {
                self.note_disturbance();
            }
        }
        if text == HALTING {
            self.statuses.borrow_mut().note_halting(platform.node());
        }
        // A fault can skew the node's own timestamps.
        self.tracker.borrow_mut().read_log_line(platform.node(), &format!("{:020} {text}", at.0));
        self.note_leaders();
    }

    /// Notes that a node has exited, although no step has asked it to.
    pub(super) fn add_exit(&self, platform: &SimPlatform, status: ExitStatus) {
        if self.status(platform.node()).service == Service::Halting && status.success() {
            return;
        }
        let mut nodes = self.nodes.borrow_mut();
        let Some(state) = nodes.get_mut(&platform.node()) else { return };
        let line = state.log.len();
        state.exits.push(Crash { line, initial_call: "beam.smp".to_owned(), reason: status.to_string() });

        // As an error, the line would displace the cause in the excerpt of a failed boot.
        let text = format!("Ferret: the Erlang VM has ended with {status}");
        state.log.push(LogLine { at: platform.nanos(), machine: platform.machine(), level: "WARN", text });
    }

    fn note_disturbance(&self) {
        self.disturbances.set(self.disturbances.get() + 1);
    }

    /// Returns what is known about a node without asking it.
    fn known_state(&self, id: NodeId) -> ReportedNode {
        let service = match self.process(id) {
            Some(node) if node.has_booted.get() => NodeService::Silent,
            Some(_) => NodeService::Booting,
            None if self.status(id).service == Service::Halting => NodeService::ShutDown,
            None => NodeService::Exited,
        };
        ReportedNode {
            name: id.to_string(),
            version: self.installation.of_node(self.nodes.borrow()[&id].is_upgraded).version.clone(),
            service,
            boot_failure: if service == NodeService::Exited { self.boot_failure(id) } else { None },
            ..ReportedNode::default()
        }
    }

    pub(super) fn add_summary(&self, summary: Summary) {
        self.summaries.borrow_mut().push(summary);
    }

    pub(super) fn fail(&self, reason: String) {
        // An interruption ends the sessions too.
        if !self.stop.load(std::sync::atomic::Ordering::Relaxed) {
            self.failure.get_or_init(|| reason);
        }
    }
}

impl ExternalBroker for Cluster {
    fn run_node(self: Rc<Self>, platform: SimPlatform) -> LocalBoxFuture<'static, ()> {
        Box::pin(node::run(self, platform))
    }

    fn has_booted(&self, node: NodeId) -> bool {
        self.process(node).is_some_and(|node| node.has_booted.get())
    }

    fn has_pending_dead_letters(&self) -> Option<bool> {
        self.replicas.borrow().has_pending_dead_letters()
    }

    fn lose_power(&self, node: NodeId) -> u64 {
        if self.keeps_unsynced_writes {
            return 0;
        }

        let mut nodes = self.nodes.borrow_mut();
        let state = nodes.get_mut(&node).expect("the node is a member");
        let now = state.clock.as_ref().map_or(Duration::ZERO, Platform::now);
        state.disk.lose_power(self.seed ^ state.loss_seed, EPOCH + now)
    }

    fn wipe(&self, node: NodeId) {
        let mut nodes = self.nodes.borrow_mut();
        let state = nodes.get_mut(&node).expect("the node is a member");
        state.disk = Disk::default();
        state.files = None;
        state.is_wiped = true;
        self.replicas.borrow_mut().wipe_node(node);
    }

    fn prepare_join(&self, node: NodeId, members: &[NodeId]) {
        let peers = if members.is_empty() { vec![node] } else { members.to_vec() };
        self.nodes.borrow_mut().get_mut(&node).expect("the node exists").peers = Some(peers);
    }

    fn run_command(self: Rc<Self>, platform: SimPlatform, command: Command) -> LocalBoxFuture<'static, CommandRecord> {
        Box::pin(command::run(self, platform, command))
    }

    fn status(&self, node: NodeId) -> NodeStatus {
        self.statuses.borrow().of(node)
    }

    fn boot_failure(&self, node: NodeId) -> Option<String> {
        let nodes = self.nodes.borrow();
        let NodeState { log, first_line, .. } = nodes.get(&node)?;
        state::boot_failure(&log[*first_line..])
    }

    fn disturbances(&self) -> u64 {
        self.disturbances.get() + self.statuses.borrow().changes
    }

    fn request_state(&self, nodes: &[NodeId]) {
        self.reading.take();
        for &node in nodes {
            let known = self.known_state(node);
            if known.service == NodeService::Silent {
                drop(self.ask(node, &Request::ReportState));
            }
            self.reading.borrow_mut().add_node(node, known);
        }
    }

    fn has_state(&self) -> bool {
        self.reading.borrow().is_complete()
    }

    fn state(&self) -> ClusterState {
        self.reading.borrow().state()
    }

    fn remaining_work(&self, nodes: &[NodeId]) -> LocalBoxFuture<'static, RemainingWork> {
        let pending: Vec<_> = nodes.iter().map(|node| self.ask(*node, &Request::ListRemainingWork)).collect();
        Box::pin(async move {
            let mut replies = Vec::new();
            for reply in pending {
                replies.push(reply.await);
            }
            remaining_work::combine(&replies)
        })
    }

    fn read_replicas(self: Rc<Self>, nodes: &[NodeId]) -> LocalBoxFuture<'static, ReplicaRecovery> {
        let pending: Vec<_> = nodes.iter().map(|node| (*node, self.ask(*node, &Request::ListReplicas))).collect();
        Box::pin(async move {
            let mut replies = Vec::new();
            for (node, reply) in pending {
                replies.push((node, reply.await));
            }
            self.recovery.borrow_mut().update(&replies)
        })
    }

    fn kill_process_of_step(&self, node: NodeId) {
        self.process(node).inspect(|node| node.kill_process_of_step());
    }

    fn take_killed_process(&self, node: NodeId) -> bool {
        self.process(node).is_some_and(|node| node.has_killed_process.take())
    }

    fn members(&self) -> Vec<NodeId> {
        self.statuses.borrow().members.clone()
    }

    fn take_events(&self) -> Vec<TriggerEvent> {
        let index = |queue: &str| self.queues.iter().position(|name| name == queue);
        let to_trigger = |event| match event {
            LogEvent::SnapshotInstalled { queue } => index(&queue).map(TriggerEvent::SnapshotInstalled),
            LogEvent::Compacted { queue } => index(&queue).map(TriggerEvent::Compacted),
        };
        self.replicas.borrow_mut().take_log_events().into_iter().filter_map(to_trigger).collect()
    }

    fn upgrade(&self) -> Option<[String; 2]> {
        let older = self.installation.older.as_deref()?;
        Some([older, &self.installation].map(|installation| format!("RabbitMQ {}", installation.version)))
    }

    fn view(&self) -> Rc<RefCell<ClusterView>> {
        Rc::clone(&self.view)
    }

    fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }
}
