//! What every run on real processes stands on: nodes that run, faults that come and go, and a clock.

use std::{
    collections::BTreeMap,
    path::Path,
    rc::Rc,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use ferret_history::{Event, EventKind, History, Nanos, nanos, recorder::Recorder};
use ferret_reports::FaultRecord;
use ferret_run::count_from;
use ferret_scenario::{Action, DrawnStep, QueueKind, Scenario, Step};
use serde_json::Value;
use warren_platform::NodeId;
use warren_types::ROOT;

use super::{
    Broker, LiveError, READY_LIMIT, StartOptions, View,
    clients::Cast,
    cluster::Cluster,
    existing,
    existing::Door,
    faults::Timeline,
    growth::Growth,
    note, rabbitmq,
    readiness::log_tail,
    real::{now, sleep},
    standstill::Standstills,
    warren as warren_nodes,
    wires::Wires,
};

/// How often the timeline is looked at.
pub const STEP: Duration = Duration::from_millis(10);
/// Unsynced writes of this age survive a power loss (Linux's `dirty_expire_centisecs`).
const WRITEBACK: Duration = Duration::from_secs(30);

pub struct Ground {
    pub scenario: Rc<Scenario>,
    pub cluster: Cluster,
    /// The broker and its version: "RabbitMQ 4.2.5".
    pub broker: String,
    /// Whether the broker promises to serve clients of nodes that no fault touches.
    serves_untouched: bool,
    /// How clients log in, at the first node and the others.
    doors: Vec<Door>,
    pub recorder: Rc<Recorder>,
    pub view: View,
    /// When the cluster was ready.
    pub began: Instant,
    /// What the times of the history and of faults count from in the end.
    pub zero: Nanos,
    /// When this machine itself stood still.
    pub standstills: Standstills,
    growth: Growth,
    timeline: Option<Timeline>,
    declared_definitions: Option<Value>,
}

impl Ground {
    /// Starts the scenario's nodes for an application, waits until they serve, and loads `[cluster] definitions`.
    pub async fn prepare(scenario: &Scenario, target: (&Broker, &Path), history: History) -> Result<Self, LiveError> {
        let ground = Self::start(scenario, target, history, true).await?;
        match (&ground.declared_definitions, target.0) {
            (None, _) => {}
            (Some(_), Broker::Existing(..)) => note(
                "`[cluster] definitions` is not loaded into a cluster of --broker URL, because that would overwrite \
                 its users and policies. Import the file there first",
            ),
            (Some(file), _) => {
                for skipped in ground.cluster.management.import(file).await? {
                    note(&format!("not loaded from `[cluster] definitions`: {skipped}"));
                }
            }
        }
        ground.await_writeback(target.0).await;
        Ok(ground)
    }

    /// Starts the nodes for the scenario's own clients. These declare their part of the definitions themselves.
    pub async fn prepare_for_own_clients(
        scenario: &Scenario,
        target: (&Broker, &Path),
        history: History,
    ) -> Result<Self, LiveError> {
        let ground = Self::start(scenario, target, history, false).await?;
        ground.await_writeback(target.0).await;
        Ok(ground)
    }

    /// RabbitMQ does not sync some files of its first boot, and cannot start if they are torn. A power loss is meant
    /// to hit an established cluster, so the run begins after the kernel would have written them back.
    async fn await_writeback(&self, broker: &Broker) {
        let loses_power = self.scenario.steps.iter().any(|step| matches!(step.action, Action::PowerLoss { .. }));
        if loses_power && matches!(broker, Broker::RabbitMq(_)) {
            sleep(WRITEBACK).await;
        }
    }

    async fn start(
        scenario: &Scenario,
        (broker, folder): (&Broker, &Path),
        history: History,
        has_app: bool,
    ) -> Result<Self, LiveError> {
        let scenario = Rc::new(scenario.clone());
        let nodes: Vec<NodeId> = scenario.cluster.node_ids().collect();
        let view = View::default();
        let serves_untouched = matches!(broker, Broker::Warren(_));
        let file = if has_app { scenario.definitions_file() } else { Ok(None) };
        let (declared_definitions, vhost) = file.map_err(LiveError::io("read `[cluster] definitions`"))?.unzip();
        let setup = without_policies_of(declared_definitions.as_ref(), &scenario);
        let options =
            StartOptions { view: &view, wires: Wires::default(), vhost: vhost.as_deref().unwrap_or(ROOT), has_app };
        let (mut cluster, broker, doors) = match broker {
            Broker::Warren(program) => {
                let mut cluster = warren_nodes::start(program.first(), folder, &setup, options).await?;
                let version = format!("Warren {}", env!("CARGO_PKG_VERSION"));
                let older = program.older.as_ref().map(|older| format!("{} and then {version}", older.display()));
                cluster.run_from_now_on(&program.path);
                (cluster, older.unwrap_or(version), None)
            }
            Broker::RabbitMq(program) => {
                let (mut cluster, version) = rabbitmq::start(program.first(), &setup, folder, options).await?;
                let newer = program.older.is_some().then(|| format!("{version} and then {}", program.path.display()));
                cluster.run_from_now_on(&program.path);
                cluster.set_variable("PATH", &rabbitmq::search_path(&program.path));
                (cluster, newer.unwrap_or(version), None)
            }
            Broker::Existing(doors, commands) => {
                let addresses: Vec<&str> = doors.iter().map(|door| door.address.as_str()).collect();
                let name = format!("a running cluster at {}", addresses.join(", "));
                (existing::join(folder, doors, commands).await?, name, Some(doors.clone()))
            }
        };
        cluster.ready(&nodes, READY_LIMIT).await?;
        let doors = doors.unwrap_or_else(|| cluster.clients().iter().map(|address| Door::open(address)).collect());
        let began = now();
        let recorder = Rc::new(Recorder::new(history, move || Nanos(nanos(began.elapsed())), |_| {}));
        nodes.into_iter().for_each(|node| recorder.record(EventKind::NodeUp { node }));
        let standstills = Standstills::watch(folder, &recorder)?;
        let (zero, timeline) = (Nanos::default(), None);
        Ok(Self {
            scenario,
            cluster,
            broker,
            serves_untouched,
            doors,
            recorder,
            view,
            began,
            zero,
            standstills,
            growth: Growth::default(),
            timeline,
            declared_definitions,
        })
    }

    /// Where each node takes clients, and how they log in.
    pub fn doors(&self) -> BTreeMap<NodeId, Door> {
        self.cluster.nodes().into_iter().zip(self.doors.iter().cloned()).collect()
    }

    /// The current definitions of the whole cluster, as `GET /api/definitions` exports them, without password hashes.
    /// `None` if the cluster has no known API, or no node responds.
    pub async fn definitions(&self) -> Option<Value> {
        self.cluster.management.export().await.ok()
    }

    /// The file of `[cluster] definitions`, with `vhost` set in each entry. It includes entries that were not loaded.
    pub fn declared_definitions(&self) -> Option<Value> {
        self.declared_definitions.clone()
    }

    /// The total time for which rolling restarts have waited for nodes to stop and to boot.
    pub fn timeline_delay(&self) -> Duration {
        self.timeline.as_ref().map_or(Duration::ZERO, Timeline::delay)
    }

    /// After the heal, waits until no node is booting, and prints the log tail of each node that failed to start.
    /// Returns false if the run was interrupted.
    pub async fn wait_for_boots(&mut self, stop: &AtomicBool) -> Result<bool, LiveError> {
        let began = now();
        // Without a majority, the remaining nodes cannot finish booting.
        let has_majority = |cluster: &Cluster| cluster.without_process().count() * 2 < cluster.nodes().len();
        while self.cluster.booting().next().is_some() && has_majority(&self.cluster) && began.elapsed() < READY_LIMIT {
            if !self.wait(stop, STEP, false, || false).await? {
                return Ok(false);
            }
        }
        for node in self.cluster.without_process() {
            note(&format!("{node} exited after the heal{}", log_tail(&self.cluster.log(node))));
        }
        for (node, lasted) in self.cluster.booting().collect::<Vec<_>>() {
            let tail = log_tail(&self.cluster.log(node));
            note(&format!("{node} is still booting after {} s{tail}", lasted.as_secs()));
            // Warren boots within seconds, so `liveness` judges this node as one that runs and refuses clients.
            if self.serves_untouched && self.cluster.cancel_boot(node) {
                self.recorder.record(EventKind::NodeUp { node });
            }
        }
        Ok(true)
    }

    /// Begins the timeline: steps are timed from now. `cast`: the scenario's own clients, if they are there.
    pub fn begin_faults(&mut self, seed: u64, cast: Option<Cast>) {
        let (scenario, recorder, view) = (self.scenario.clone(), self.recorder.clone(), self.view.clone());
        self.timeline = Some(Timeline::begin(scenario, recorder, view, cast, seed, !self.serves_untouched));
    }

    /// The load is over, and so is every fault.
    pub fn heal(&mut self) -> Result<(), LiveError> {
        self.recorder.record(EventKind::LoadStopped);
        // Whoever has just ended is to be started too.
        self.record_exits()?;
        if let Some(timeline) = &mut self.timeline {
            timeline.heal(&mut self.cluster)?;
        }
        self.recorder.record(EventKind::Healed);
        Ok(())
    }

    /// Records which nodes ended by themselves.
    fn record_exits(&mut self) -> Result<(), LiveError> {
        let exited = self.cluster.exited()?;
        if let Some(timeline) = &mut self.timeline {
            exited.into_iter().for_each(|node| timeline.node_exited(node, &mut self.cluster));
        }
        Ok(())
    }

    /// Waits for `limit`, or until `done`; while `acting`, the timeline goes on. False if it was told to stop.
    pub async fn wait(
        &mut self,
        stop: &AtomicBool,
        limit: Duration,
        acting: bool,
        mut done: impl FnMut() -> bool,
    ) -> Result<bool, LiveError> {
        let end = self.recorder.now().0.saturating_add(nanos(limit));
        while self.recorder.now().0 < end && !done() {
            if stop.load(Ordering::Relaxed) {
                return Ok(false);
            }
            self.record_exits()?;
            self.growth.look(&self.cluster, self.recorder.now());
            if let Some(timeline) = self.timeline.as_mut().filter(|_| acting) {
                timeline.act(&mut self.cluster)?;
            }
            sleep(STEP).await;
            self.recorder.end_tick();
        }
        Ok(true)
    }

    /// Adds a step to the timeline, `drawn` from now on; its number, if the timeline has begun.
    pub fn add_fault(&mut self, step: Step, drawn: DrawnStep) -> Option<usize> {
        Some(self.timeline.as_mut()?.add(step, drawn))
    }

    /// Takes back a step that could not be done.
    pub fn withdraw_fault(&mut self, number: usize) {
        if let Some(timeline) = &mut self.timeline {
            timeline.withdraw(number);
        }
    }

    /// Whether a step has begun, with all that it does at once.
    pub fn has_begun(&self, number: usize) -> bool {
        self.timeline.as_ref().is_some_and(|timeline| timeline.has_begun(number))
    }

    /// Ends a step that has met nothing to change; what it says of that.
    pub fn end_idle_fault(&mut self, number: usize) -> Result<Option<String>, LiveError> {
        self.timeline.as_mut().map_or(Ok(None), |timeline| timeline.end_idle(number, &mut self.cluster))
    }

    pub fn fault(&self, number: usize) -> Option<&FaultRecord> {
        self.timeline.as_ref()?.record(number)
    }

    /// The history up to now, and what every step did.
    pub fn so_far(&self) -> (History, Vec<FaultRecord>) {
        let faults = self.timeline.as_ref().map(Timeline::so_far).unwrap_or_default();
        let mut history = self.recorder.with(|history| history.clone());
        history.events.push(Event { at: self.recorder.now(), kind: EventKind::Ended });
        history.faults = faults.iter().map(|fault| fault.description.clone()).collect();
        (history, faults)
    }

    /// Ends the nodes; the history, and what every step did.
    pub fn finish(self) -> (History, Vec<FaultRecord>) {
        self.recorder.record(EventKind::Ended);
        let mut faults = self.timeline.as_ref().map(Timeline::so_far).unwrap_or_default();
        faults.iter_mut().for_each(|fault| count_from(fault, self.zero));
        let mut history = self.recorder.finish();
        history.samples = self.growth.finish();
        history.count_from(self.zero);
        history.faults = faults.iter().map(|fault| fault.description.clone()).collect();
        (history, faults)
    }
}

/// The scenario without policies for the queues of `definitions`: they would compete with the file's own policies.
fn without_policies_of(definitions: Option<&Value>, scenario: &Scenario) -> Scenario {
    let mut scenario = scenario.clone();
    let defined = definitions.and_then(|file| file["queues"].as_array()).map(Vec::as_slice).unwrap_or_default();
    for queue in scenario.queues.iter_mut().filter(|queue| defined.iter().any(|entry| entry["name"] == queue.name)) {
        queue.rules.by_policy = false;
        if queue.kind == QueueKind::Mirrored {
            queue.kind = QueueKind::Classic;
        }
    }
    scenario
}
