//! The backend for real processes: a running cluster, its faults and the real clock.

use std::{
    collections::BTreeMap,
    path::Path,
    rc::Rc,
    sync::atomic::AtomicBool,
    time::{Duration, Instant},
};

use ferret_app::{ClusterLogin, DeclaredDefinitions};
use ferret_engine::{Backend, Faults, PhaseResult, RunOptions, rebase_fault_times};
use ferret_events::{Event, EventKind, History, Nanos, nanos, recorder::Recorder};
use ferret_rabbitmq::{LeaderSpans, installation::search_path, policies};
use ferret_record::FaultRecord;
use ferret_scenario::{Action, Scenario};
use warren_platform::NodeId;

use super::{
    Broker, LiveError, READY_TIMEOUT, StartOptions, View,
    cluster::Cluster,
    existing::{self, NodeEndpoint, SharedCluster},
    faults::FaultInjector,
    growth::UsageSampler,
    host_stalls::HostStalls,
    note,
    proxy::NetworkProxy,
    rabbitmq,
    readiness::log_tail,
    real::{now, sleep},
    warren as warren_nodes,
};

/// The interval at which the fault timeline is polled.
pub const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Unsynced writes of this age survive a power loss (Linux's `dirty_expire_centisecs`).
const WRITEBACK: Duration = Duration::from_secs(30);

pub struct LiveBackend {
    pub scenario: Rc<Scenario>,
    pub cluster: Cluster,
    /// The broker and its version: "RabbitMQ 4.2.5".
    pub broker: String,
    /// Only Warren guarantees service to clients of nodes that no fault targets.
    is_warren: bool,
    /// The address and credentials for clients of each node, in node order.
    endpoints: Vec<NodeEndpoint>,
    pub recorder: Rc<Recorder>,
    pub view: View,
    /// When the cluster became ready.
    pub began: Instant,
    /// The time origin. `finish` makes all event and fault times relative to it.
    pub zero: Nanos,
    /// The periods during which the host machine itself stalled.
    pub standstills: HostStalls,
    growth: UsageSampler,
    pub leaders: LeaderSpans,
    pub injector: FaultInjector,
    declared: DeclaredDefinitions,
    /// Present if Ferret has not started the cluster.
    pub shared: Option<SharedCluster>,
}

impl LiveBackend {
    /// Starts the scenario's nodes for an application, waits until they serve, and loads `[cluster] definitions`.
    pub async fn prepare(scenario: &Scenario, seed: u64, broker: &Broker, folder: &Path) -> Result<Self, LiveError> {
        let backend = Self::start(scenario, seed, broker, folder, true).await?;
        if !matches!(broker, Broker::Existing(..)) {
            for skipped in backend.cluster.management.import(&backend.declared).await? {
                note(&format!("not loaded from `[cluster] definitions`: {skipped}"));
            }
        } else if backend.declared.file.is_some() {
            note(
                "`[cluster] definitions` is not loaded into a cluster of --broker URL, because that would overwrite \
                 its users and policies. Import the file there first",
            );
        } else if backend.declared.login != ClusterLogin::default() {
            note(
                "the login and the virtual host of --broker URL replace `user`, `password` and `vhost` of `[cluster]`",
            );
        }
        backend.await_writeback(broker).await;
        Ok(backend)
    }

    /// Prepares the healed cluster of an earlier run for `scenario`, by deleting its queues and exchanges.
    pub async fn reuse(mut self, scenario: &Scenario, seed: u64, folder: &Path) -> Result<Self, LiveError> {
        self.cluster
            .management
            .clear()
            .await
            .map_err(|error| LiveError::io("empty the cluster")(std::io::Error::other(error.to_string())))?;
        // The import elects leaders, and RabbitMQ logs each election only once.
        self.view.take();
        self.cluster.management.import(&self.declared).await?;
        self.leaders = LeaderSpans::default();
        self.scenario = Rc::new(scenario.clone());
        self.began = now();
        self.growth = UsageSampler::default();
        self.recorder = start_recording(History::default(), self.began, &self.cluster);
        self.standstills = HostStalls::watch(folder, &self.recorder)?;
        let scenario = self.scenario.clone();
        let recorder = self.recorder.clone();
        self.injector = FaultInjector::new(scenario, recorder, self.view.clone(), seed, !self.is_warren);
        Ok(self)
    }

    /// Starts the nodes for the built-in clients, which declare their part of the definitions themselves.
    pub async fn prepare_for_builtin_clients(
        scenario: &Scenario,
        seed: u64,
        broker: &Broker,
        folder: &Path,
    ) -> Result<Self, LiveError> {
        let backend = Self::start(scenario, seed, broker, folder, false).await?;
        backend.await_writeback(broker).await;
        Ok(backend)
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
        broker: &Broker,
        folder: &Path,
        has_app: bool,
    ) -> Result<Self, LiveError> {
        let mut scenario = Rc::new(scenario.clone());
        let nodes: Vec<NodeId> = scenario.cluster.node_ids().collect();
        let view = View::default();
        let is_warren = matches!(broker, Broker::Warren(_));
        let declared = has_app.then(|| DeclaredDefinitions::of(&scenario)).transpose();
        let declared = declared.map_err(LiveError::io("read `[cluster] definitions`"))?.unwrap_or_default();
        let setup = policies::without_those_of(declared.file.as_ref(), &declared.vhost, &scenario);
        let options = StartOptions { view: &view, wires: NetworkProxy::default(), vhost: &declared.vhost, has_app };
        let (mut cluster, broker, shared) = match broker {
            Broker::Warren(program) => {
                let mut cluster = warren_nodes::start(program.initial_path(), folder, &setup, options).await?;
                let version = format!("Warren {}", env!("CARGO_PKG_VERSION"));
                let older = program.older.as_ref().map(|older| format!("{} and then {version}", older.display()));
                cluster.set_program(&program.path);
                (cluster, older.unwrap_or(version), None)
            }
            Broker::RabbitMq(program) => {
                let (mut cluster, version) = rabbitmq::start(program.initial_path(), &setup, folder, options).await?;
                let newer = program.older.is_some().then(|| format!("{version} and then {}", program.path.display()));
                cluster.set_program(&program.path);
                cluster.set_variable("PATH", &search_path(&program.path));
                (cluster, newer.unwrap_or(version), None)
            }
            Broker::Existing(endpoints, commands) => {
                let addresses: Vec<&str> = endpoints.iter().map(|endpoint| endpoint.address.as_str()).collect();
                let name = format!("a running cluster at {}", addresses.join(", "));
                let (cluster, shared) = existing::join(folder, endpoints, commands).await?;
                (cluster, name, Some(shared))
            }
        };
        cluster.ready(&nodes, READY_TIMEOUT).await?;
        let endpoint = |address: &String| NodeEndpoint::with_login(address, &declared.login);
        let mut endpoints = cluster.clients().iter().map(endpoint).collect();

        if let Some(shared) = &shared {
            endpoints = shared.endpoints.clone();
            shared.guard.learn(cluster.management.export().await.unwrap_or_default());
            // A command replaces the scenario's clients, and may use other queues.
            if !has_app || scenario.has_processes() {
                scenario = Rc::new(shared.adopt(&scenario).await?);
            }
        }

        let history = if has_app { History::default() } else { ferret_engine::empty_history(&scenario) };
        let began = now();
        let recorder = start_recording(history, began, &cluster);
        let standstills = HostStalls::watch(folder, &recorder)?;
        let injector = FaultInjector::new(scenario.clone(), recorder.clone(), view.clone(), seed, !is_warren);
        Ok(Self {
            scenario,
            cluster,
            broker,
            is_warren,
            endpoints,
            recorder,
            view,
            began,
            zero: Nanos::default(),
            standstills,
            growth: UsageSampler::default(),
            leaders: LeaderSpans::default(),
            injector,
            declared,
            shared,
        })
    }

    /// Fails if the run has met another program's queue or message.
    pub async fn check_guard(&self) -> Result<(), LiveError> {
        match &self.shared {
            Some(shared) => Ok(shared.guard.check().await?),
            None => Ok(()),
        }
    }

    /// Returns the options with which this run is judged.
    pub fn run_options(&self) -> RunOptions {
        RunOptions { is_about_rabbitmq: self.is_warren, ..RunOptions::default() }
    }

    /// Returns the address and credentials for clients of each node.
    pub fn endpoints(&self) -> BTreeMap<NodeId, NodeEndpoint> {
        self.cluster.nodes().into_iter().zip(self.endpoints.iter().cloned()).collect::<BTreeMap<_, _>>()
    }

    /// Records the nodes whose process has exited.
    fn record_exits(&mut self) -> Result<(), LiveError> {
        for node in self.cluster.exited()? {
            self.injector.node_exited(node, &mut self.cluster);
        }
        Ok(())
    }

    /// Returns a copy of the current history and fault records.
    pub fn snapshot(&self) -> (History, Vec<FaultRecord>) {
        let faults = self.injector.scheduler.fault_records();
        let mut history = self.recorder.read(|history| history.clone());
        history.events.push(Event { at: self.recorder.now(), kind: EventKind::Ended });
        history.faults = faults.iter().map(|fault| fault.description.clone()).collect();
        (history, faults)
    }

    /// Stops the nodes and returns the history and the fault records.
    pub fn finish(self) -> (History, Vec<FaultRecord>) {
        self.recorder.record(EventKind::Ended);
        let mut faults = self.injector.scheduler.fault_records();
        faults.iter_mut().for_each(|fault| rebase_fault_times(fault, self.zero));
        let mut history = self.recorder.close();
        history.samples = self.growth.finish();
        history.rebase_time(self.zero);
        history.faults = faults.iter().map(|fault| fault.description.clone()).collect();
        (history, faults)
    }
}

impl Backend for LiveBackend {
    type Error = LiveError;

    const START_TIMEOUT: Duration = Duration::from_secs(30);

    fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    fn tick(&self) -> Duration {
        POLL_INTERVAL
    }

    async fn advance(&mut self, faults: Faults) -> PhaseResult<LiveError> {
        self.check_guard().await?;
        self.record_exits()?;
        self.growth.sample_if_due(&self.cluster, self.recorder.now());
        if faults == Faults::On {
            self.injector.act(&mut self.cluster)?;
        }
        let down: Vec<_> = self.cluster.without_process().chain(self.cluster.booting().map(|(node, _)| node)).collect();
        self.leaders.sample(&self.view.borrow(), &down, self.recorder.now());
        sleep(POLL_INTERVAL).await;
        self.recorder.end_tick();
        Ok(())
    }

    fn begin_timeline(&mut self) {
        self.injector.scheduler.begin();
    }

    fn timeline(&self) -> &ferret_engine::Scheduler {
        &self.injector.scheduler
    }

    fn timeline_delay(&self) -> Duration {
        self.injector.delay()
    }

    fn end_faults(&mut self) -> Result<(), LiveError> {
        // A node that has only just exited must be started too.
        self.record_exits()?;
        self.injector.heal(&mut self.cluster).map(drop)
    }

    /// Waits until no node is booting, and prints the log tail of each node that failed to start.
    async fn wait_for_boots(&mut self, stop: &AtomicBool) -> PhaseResult<LiveError> {
        // Without a majority, the remaining nodes cannot finish booting.
        let is_over = |Self { cluster, .. }: &Self| {
            cluster.booting().next().is_none() || cluster.without_process().count() * 2 >= cluster.nodes().len()
        };
        self.wait(stop, READY_TIMEOUT, Faults::Off, is_over).await?;
        for node in self.cluster.without_process() {
            note(&format!("{node} exited after the heal{}", log_tail(&self.cluster.log(node))));
        }
        for (node, lasted) in self.cluster.booting().collect::<Vec<_>>() {
            let tail = log_tail(&self.cluster.log(node));
            note(&format!("{node} is still booting after {} s{tail}", lasted.as_secs()));
            // Warren boots within seconds, so `liveness` judges this node as one that runs and refuses clients.
            if self.is_warren && self.cluster.cancel_boot(node) {
                self.recorder.record(EventKind::NodeUp { node });
            }
        }
        Ok(())
    }
}

fn start_recording(history: History, began: Instant, cluster: &Cluster) -> Rc<Recorder> {
    let recorder = Rc::new(Recorder::start(history, move || Nanos(nanos(began.elapsed())), |_| {}));
    cluster.nodes().into_iter().for_each(|node| recorder.record(EventKind::NodeUp { node }));
    recorder
}
