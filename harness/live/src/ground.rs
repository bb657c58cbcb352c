//! The backend for real processes: a running cluster, its faults and the real clock.

use std::{
    collections::BTreeMap,
    path::Path,
    rc::Rc,
    sync::atomic::AtomicBool,
    time::{Duration, Instant},
};

use ferret_history::{Event, EventKind, History, Nanos, nanos, recorder::Recorder};
use ferret_reports::FaultRecord;
use ferret_run::{
    count_from,
    engine::{Backend, Faults, PhaseResult},
};
use ferret_scenario::{Action, QueueKind, Scenario};
use serde_json::Value;
use warren_platform::NodeId;
use warren_types::ROOT;

use super::{
    Broker, LiveError, READY_LIMIT, StartOptions, View,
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

/// The interval at which the fault timeline is polled.
pub const STEP: Duration = Duration::from_millis(10);
/// Unsynced writes of this age survive a power loss (Linux's `dirty_expire_centisecs`).
const WRITEBACK: Duration = Duration::from_secs(30);

pub struct Ground {
    pub scenario: Rc<Scenario>,
    pub cluster: Cluster,
    /// The broker and its version: "RabbitMQ 4.2.5".
    pub broker: String,
    /// Whether the broker guarantees service to clients of nodes that no fault targets.
    serves_untouched: bool,
    /// The address and credentials for clients of each node, in node order.
    doors: Vec<Door>,
    pub recorder: Rc<Recorder>,
    pub view: View,
    /// When the cluster became ready.
    pub began: Instant,
    /// The time origin. `finish` makes all event and fault times relative to it.
    pub zero: Nanos,
    /// The periods during which the host machine itself stalled.
    pub standstills: Standstills,
    growth: Growth,
    pub timeline: Timeline,
    declared_definitions: Option<Value>,
}

impl Ground {
    /// Starts the scenario's nodes for an application, waits until they serve, and loads `[cluster] definitions`.
    pub async fn prepare(
        scenario: &Scenario,
        seed: u64,
        target: (&Broker, &Path),
        history: History,
    ) -> Result<Self, LiveError> {
        let ground = Self::start(scenario, seed, target, history, true).await?;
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

    /// Starts the nodes for the built-in clients, which declare their part of the definitions themselves.
    pub async fn prepare_for_own_clients(
        scenario: &Scenario,
        seed: u64,
        target: (&Broker, &Path),
        history: History,
    ) -> Result<Self, LiveError> {
        let ground = Self::start(scenario, seed, target, history, false).await?;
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
        seed: u64,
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
        let timeline = Timeline::new(scenario.clone(), recorder.clone(), view.clone(), seed, !serves_untouched);
        Ok(Self {
            scenario,
            cluster,
            broker,
            serves_untouched,
            doors,
            recorder,
            view,
            began,
            zero: Nanos::default(),
            standstills,
            growth: Growth::default(),
            timeline,
            declared_definitions,
        })
    }

    /// Returns the address and credentials for clients of each node.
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

    /// Records the nodes whose process has exited.
    fn record_exits(&mut self) -> Result<(), LiveError> {
        for node in self.cluster.exited()? {
            self.timeline.node_exited(node, &mut self.cluster);
        }
        Ok(())
    }

    /// Returns a copy of the current history and fault records.
    pub fn so_far(&self) -> (History, Vec<FaultRecord>) {
        let faults = self.timeline.scheduler.records();
        let mut history = self.recorder.with(|history| history.clone());
        history.events.push(Event { at: self.recorder.now(), kind: EventKind::Ended });
        history.faults = faults.iter().map(|fault| fault.description.clone()).collect();
        (history, faults)
    }

    /// Stops the nodes and returns the history and the fault records.
    pub fn finish(self) -> (History, Vec<FaultRecord>) {
        self.recorder.record(EventKind::Ended);
        let mut faults = self.timeline.scheduler.records();
        faults.iter_mut().for_each(|fault| count_from(fault, self.zero));
        let mut history = self.recorder.finish();
        history.samples = self.growth.finish();
        history.count_from(self.zero);
        history.faults = faults.iter().map(|fault| fault.description.clone()).collect();
        (history, faults)
    }
}

impl Backend for Ground {
    type Error = LiveError;

    const START_TIMEOUT: Duration = Duration::from_secs(30);

    fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    fn tick(&self) -> Duration {
        STEP
    }

    async fn advance(&mut self, faults: Faults) -> PhaseResult<LiveError> {
        self.record_exits()?;
        self.growth.look(&self.cluster, self.recorder.now());
        if faults == Faults::On {
            self.timeline.act(&mut self.cluster)?;
        }
        sleep(STEP).await;
        self.recorder.end_tick();
        Ok(())
    }

    fn begin_timeline(&mut self) {
        self.timeline.scheduler.begin();
    }

    fn timeline_delay(&self) -> Duration {
        self.timeline.delay()
    }

    fn end_faults(&mut self) -> Result<(), LiveError> {
        // A node that has only just exited must be started too.
        self.record_exits()?;
        self.timeline.heal(&mut self.cluster)
    }

    /// Waits until no node is booting, and prints the log tail of each node that failed to start.
    async fn wait_for_boots(&mut self, stop: &AtomicBool) -> PhaseResult<LiveError> {
        // Without a majority, the remaining nodes cannot finish booting.
        let is_over = |Self { cluster, .. }: &Self| {
            cluster.booting().next().is_none() || cluster.without_process().count() * 2 >= cluster.nodes().len()
        };
        self.wait(stop, READY_LIMIT, Faults::Off, is_over).await?;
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
        Ok(())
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
