//! Gives an application the simulated cluster, and processes in virtual time.

use std::{
    cell::Cell,
    io, mem,
    path::{Path, PathBuf},
    rc::Rc,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use ferret_analysis::outcome::{Variant, Withheld};
use ferret_app::{
    Child, ClusterLogin, DeclaredDefinitions, Host, Idleness, Launch, Links, Network, Resolver, TestDefinitions,
    Variables, WithheldMessage, amqp_variables, compares_data, proxy::amqp::Proxy, skipped_entries,
};
use ferret_engine::{Backend, Faults, Halt, PhaseResult, Scheduler, WorkloadState};
use ferret_events::{History, Nanos, recorder::Recorder};
use ferret_record::FaultRecord;
use ferret_run::{Management, ManagementError, SimBackend};
use ferret_scenario::{Scenario, application::Role};
use ferret_sim::SimPlatform;
use ferret_supervisor::{ASSERTION_FILE, Session, Setup};
use serde_json::Value;
use warren_platform::{Listener, NodeId, Platform};

use crate::{
    containers::Containers,
    data::{Advances, Loads},
    driver::Machine,
    error::{Error, node_error, simulation_error},
    programs::{Ports, Programs, Route},
    rabbitmq_nodes::Cluster,
    shortcuts::Shortcuts,
    tls::Tls,
};

/// The time for the nodes to start, and for a request to their API.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(120);
/// Two late references differ by this time. That shows the data which a job changes every minute.
const LATE_DIFFERENCE: Duration = Duration::from_secs(61);

pub(crate) struct SimHost<'a> {
    pub backend: SimBackend<'a>,
    pub programs: Rc<Programs>,
    pub notes: Vec<String>,
    pub loads: Loads<'a>,
    advances: Advances,
    pub shortcuts: Shortcuts,
    pub containers: Containers,
    /// Whether the built-in clients belong to the backend, and not to the application.
    pub has_own_clients: bool,
    variant: &'a Variant,
    scenario: &'a Scenario,
    declared: DeclaredDefinitions,
    /// `None` if the nodes run Warren.
    rabbitmq: Option<Rc<Cluster>>,
    ports: Ports,
    /// The machine of the supervisor and of Ferret's own clients.
    admin: Rc<Machine>,
    data: PathBuf,
    setup: Setup,
    /// When the cluster became ready.
    pub zero: Nanos,
    pub trace_at_rest: Option<u64>,
    compares_data: bool,
    /// The number of faults that have been noted for stacks.
    started_faults: usize,
}

impl<'a> SimHost<'a> {
    /// `setup` is that of `supervisor`.
    pub fn new(
        mut backend: SimBackend<'a>,
        scenario: &'a Scenario,
        variant: &'a Variant,
        rabbitmq: Option<Rc<Cluster>>,
        mut supervisor: Session,
        setup: Setup,
    ) -> Result<Self, Error> {
        let data = supervisor.data_folder().map_err(|error| Error::Supervisor { reason: error.to_string() })?;

        let declared =
            DeclaredDefinitions::of(scenario).map_err(|error| Error::Definitions { reason: error.to_string() })?;
        let admin = Machine::add(&mut backend, "the harness");
        let tls = Tls::new(scenario, &mut supervisor).map_err(Error::Authority)?;
        let settings = rabbitmq.as_ref().map(|cluster| cluster.installation.settings.clone()).unwrap_or_default();
        let programs = Programs::new(supervisor, Rc::clone(&admin), tls, settings.http_ports(), backend.clock());
        let ports = Ports::default();
        admin.spawn(Box::pin(Rc::clone(&programs).run(Rc::clone(&ports))));
        Ok(Self {
            backend,
            programs,
            notes: settings.left_out.iter().map(|entry| format!("left out: {entry}")).collect(),
            scenario,
            declared,
            loads: Loads::new(scenario, variant),
            advances: Advances::default(),
            shortcuts: Shortcuts::of(scenario),
            containers: Containers::default(),
            has_own_clients: false,
            variant,
            rabbitmq,
            ports,
            admin,
            data,
            setup,
            zero: Nanos(0),
            trace_at_rest: None,
            compares_data: compares_data(scenario) && scenario.application.links != Some(false),
            started_faults: 0,
        })
    }

    /// Waits for the nodes, and loads `[cluster] definitions`. The run's clock starts after that.
    pub async fn start_cluster(&mut self) -> PhaseResult<Error> {
        self.wait_for_nodes().await?;
        let skipped = match &self.rabbitmq {
            Some(cluster) => {
                cluster.set_up(&mut self.backend, self.scenario, &self.setup.stop).await.map_err(node_error)?
            }
            None => self.load_definitions().await?,
        };
        self.notes.extend(skipped.iter().map(|entry| format!("not loaded from `[cluster] definitions`: {entry}")));
        self.zero = self.backend.start_clock();
        Ok(())
    }

    /// Loads `[cluster] definitions` into Warren. Returns a line for each entry that was left out.
    async fn load_definitions(&mut self) -> Result<Vec<String>, Halt<Error>> {
        let refused = |reason| Error::Definitions { reason };
        let Some(TestDefinitions { definitions, skipped, .. }) = self.declared.for_import() else {
            return Ok(Vec::new());
        };
        let request =
            async move |cluster: Management, platform| cluster.import_definitions(&platform, &definitions).await;
        let response = self.ask_cluster(request).await?;
        let response = response.map_err(|error| refused(self.declared.mask(&error.to_string())))?;
        Ok(skipped.into_iter().chain(skipped_entries(&response)).collect())
    }

    /// Sends a request to the cluster's management interface, and lets time pass until the answer arrives.
    async fn ask_cluster(
        &mut self,
        request: impl AsyncFnOnce(Management, SimPlatform) -> Result<Value, ManagementError> + 'static,
    ) -> Result<Result<Value, ManagementError>, Halt<Error>> {
        let management = self.backend.management(CLUSTER_TIMEOUT);
        let answer = self.complete(async move |platform| request(management, platform).await).await?;
        Ok(answer.unwrap_or(Err(ManagementError::NoAnswer)))
    }

    /// Runs `task` on Ferret's machine, and lets time pass until it ends. Returns `None` if it takes too long.
    async fn complete<T: 'static>(
        &mut self,
        task: impl AsyncFnOnce(SimPlatform) -> T + 'static,
    ) -> Result<Option<T>, Halt<Error>> {
        let result = Rc::new(Cell::new(None));
        let admin = Rc::clone(&self.admin);
        let shared = Rc::clone(&result);
        self.admin.spawn(Box::pin(async move { shared.set(Some(task(admin.platform()).await)) }));
        self.wait(&AtomicBool::new(false), CLUSTER_TIMEOUT, Faults::Off, |_| Rc::strong_count(&result) == 1).await?;
        Ok(result.take())
    }

    fn note_started_faults(&mut self) {
        let scheduler = self.backend.scheduler();
        let count = scheduler.started_faults().count();
        if mem::replace(&mut self.started_faults, count) != count {
            scheduler.started_faults().for_each(|fault| self.programs.note_stack_point(Some(fault), None));
        }
    }

    fn url(&self, port: u16) -> String {
        self.declared.login.url(&format!("127.0.0.1:{port}"))
    }

    fn all_nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.scenario.cluster.node_ids().chain(self.scenario.cluster.spare_ids())
    }
}

impl Host for SimHost<'_> {
    fn scheduler(&mut self) -> &mut Scheduler {
        self.backend.scheduler()
    }

    fn clock(&self) -> Box<dyn Fn() -> u64> {
        let clock = self.backend.clock();
        let zero = self.zero;
        Box::new(move || clock().since(zero).0)
    }

    fn unix_time(&self) -> Duration {
        ferret_sim::entropy::EPOCH + Duration::from_nanos(self.backend.clock()().0)
    }

    fn has_virtual_time(&self) -> bool {
        // While a process waits for a server outside the supervisor, virtual time follows the real clock.
        !self.programs.call(|supervisor| supervisor.has_outside_contacts())
    }

    async fn advance_up_to(&mut self, faults: Faults, limit: Duration) -> PhaseResult<Error> {
        self.backend.advance_up_to(faults, limit).map_err(simulation_error)?;
        self.note_started_faults();

        match &*self.programs.failure.borrow() {
            _ if self.setup.stop.load(Ordering::Relaxed) => Err(Halt::Interrupted),
            Some(reason) => Err(Error::Supervisor { reason: reason.clone() }.into()),
            None => Ok(()),
        }
    }

    fn shared_cluster_run(&self) -> Option<u32> {
        None
    }

    fn admin_access(&self) -> (Rc<dyn Network>, NodeId, String) {
        (self.admin.clone(), self.backend.members()[0], self.url(5672))
    }

    fn open_ports(&mut self, proxy: Proxy) -> Result<Variables, Error> {
        // The suffix keeps the name apart from those of built-in clients and of the operator.
        let machine = Machine::add(&mut self.backend, &format!("{}.app", proxy.name()));
        let mut ports = Vec::new();
        for node in self.all_nodes() {
            let port = self.programs.call(Session::listen_delayed).map_err(Error::Port)?;
            self.ports.borrow_mut().insert(port, Route { proxy: proxy.clone(), machine: Rc::clone(&machine), node });
            ports.push(port);
        }
        let mut variables = amqp_variables(&ports.iter().map(|port| self.url(*port)).collect::<Vec<_>>(), ports[0]);
        self.programs.tls.add_variables(&mut variables);
        Ok(variables)
    }

    async fn free_ports(&mut self, count: usize) -> Result<Vec<u16>, Error> {
        (0..count).map(|_| self.programs.call(Session::free_port).map_err(Error::Port)).collect()
    }

    fn resolver(&self) -> Option<Rc<dyn Resolver>> {
        Some(self.programs.resolver(self.all_nodes()))
    }

    fn intercept_links(&mut self, links: &Rc<Links>) -> bool {
        self.programs.links.replace(Rc::downgrade(links));
        true
    }

    fn data_folder(&self) -> &Path {
        &self.data
    }

    fn assertion_file(&self) -> Option<PathBuf> {
        Some(self.data.join(ASSERTION_FILE))
    }

    fn start_builtin_clients(&mut self, proxy: Proxy, state: &Rc<WorkloadState>) -> Result<(), Error> {
        if self.has_own_clients {
            return Ok(());
        }
        let machine = Machine::add(&mut self.backend, "proxy");
        let address = |node: NodeId| format!("proxy:{}", 5672 + node.0);
        for node in self.all_nodes() {
            let proxy = proxy.clone();
            let own = Rc::clone(&machine);
            machine.spawn(Box::pin(async move {
                let mut listener = own.platform().listen(&address(node)).await.expect("the port is free");
                while let Ok((client, _)) = listener.accept().await {
                    own.spawn(Box::pin(proxy.clone().relay(client, own.clone(), node, || None)));
                }
            }));
        }
        let login = self.declared.login.clone();
        let is_default = login == ClusterLogin::default();
        let with_login = move |node| if is_default { address(node) } else { login.url(&address(node)) };
        self.backend.add_redirected_clients(state, Rc::new(with_login));
        Ok(())
    }

    fn spawn(&mut self, mut launch: Launch) -> io::Result<Rc<dyn Child>> {
        // The references that send the inputs in other orders branch here.
        if self.scenario.application.processes.iter().any(|it| it.name == launch.name && it.is_simple_load()) {
            self.programs.call(Session::save);
        }

        self.loads.adapt(&mut launch);
        let is_check = self.scenario.application.checks.iter().any(|check| check.name == launch.name);
        self.programs.spawn(self.containers.program(&launch), launch, is_check)
    }

    async fn wait_for_nodes(&mut self) -> PhaseResult<Error> {
        if self.backend.has_load_ended() {
            self.backend.wait_for_boots(&self.setup.stop).await.map_err(simulation_error)?;
            self.backend.inspect_and_repair(&self.setup.stop).await.map_err(simulation_error)?;
        }
        for node in self.backend.members() {
            if let Some(cluster) = &self.rabbitmq {
                cluster.wait_for_boot(&mut self.backend, node, &self.setup.stop).await.map_err(node_error)?;
            }
            let management = self.backend.management(CLUSTER_TIMEOUT);
            let probe = async move |platform| management.wait_for_node(&platform, node).await;
            if self.complete(probe).await?.is_none() && self.backend.members().contains(&node) {
                return Err(Error::NodeNotReady { node, timeout: CLUSTER_TIMEOUT }.into());
            }
        }
        Ok(())
    }

    async fn definitions(&mut self) -> Option<Value> {
        if let Some(cluster) = &self.rabbitmq {
            return cluster.definitions(&mut self.backend, &self.setup.stop).await;
        }
        // A failure of the simulation is reported again by the next tick.
        self.ask_cluster(async |cluster, platform| cluster.export_definitions(&platform).await).await.ok()?.ok()
    }

    fn note_end(&mut self) {
        self.programs.note_stack_point(None, None);
    }

    fn late_wait(&self) -> Option<Duration> {
        let Variant { is_late, is_shifted, .. } = *self.variant;
        is_late.then_some(if is_shifted { LATE_DIFFERENCE } else { Duration::ZERO })
    }

    fn may_start(&mut self, group: &str) -> bool {
        if self.variant.is_shifted {
            self.advances.skip_process_id(&self.programs, self.scenario, &self.data);
        }
        !self.variant.advances_sequences || self.advances.is_done_for(group, &self.programs, self.scenario, &self.data)
    }

    fn withheld_messages(&self) -> Vec<WithheldMessage> {
        let mut messages = Vec::new();
        for Withheld { queue, exchange, routing_key, identity, position } in self.variant.withheld.iter().cloned() {
            messages.push(WithheldMessage { queue, exchange, routing_key, identity, position });
        }
        messages
    }

    fn silent_queue(&self) -> Option<String> {
        self.variant.silent_queue.clone()
    }

    fn repeats_load(&self) -> bool {
        self.variant.repeats_load
    }

    fn scripts(&self) -> Vec<ferret_analysis::flow::script::Script> {
        self.variant.scripts.clone()
    }

    fn set_idle(&self, idleness: Option<Idleness>) {
        let has_diverged = self.started_faults > 0 || (self.variant.is_late && self.scenario.steps.is_empty());
        let idle = idleness.and_then(|idleness| self.shortcuts.permit(idleness, self.zero, has_diverged));
        self.programs.driver.set_idle(idle);
    }

    fn suspensions(&self) -> u64 {
        self.programs.driver.suspensions()
    }

    fn avoids_restarts(&self) -> bool {
        self.scenario.application.shortcuts == Some(true)
    }

    fn trusts_pauses(&self) -> bool {
        self.compares_data && self.started_faults > 0
    }

    fn note_rest(&mut self) {
        self.trace_at_rest = Some(self.admin.platform().trace_hash());
    }

    fn skips_shutdown(&self) -> bool {
        self.shortcuts.skips_shutdown
    }

    fn note_server(&mut self, name: &str) {
        let application = &self.scenario.application;
        let dumps = &application.data.dumps;
        let is_helper = application.processes.iter().any(|it| it.role == Role::Helper && it.name == name);
        self.programs.keep_server(name, dumps.contains_key(name) || (is_helper && !dumps.is_empty()));
    }

    fn snapshot(&self) -> (History, Vec<FaultRecord>) {
        self.backend.history_and_faults()
    }
}

impl Backend for SimHost<'_> {
    type Error = Error;

    const START_TIMEOUT: Duration = Duration::from_secs(30);

    fn recorder(&self) -> &Recorder {
        self.backend.recorder()
    }

    fn tick(&self) -> Duration {
        self.backend.tick()
    }

    async fn advance(&mut self, faults: Faults) -> PhaseResult<Error> {
        self.advance_up_to(faults, Duration::ZERO).await
    }

    fn begin_timeline(&mut self) {
        let seed = self.setup.run_seed;
        self.backend.reseed(seed);
        self.programs.call(|supervisor| supervisor.reseed(seed));
        self.rabbitmq.iter().for_each(|cluster| cluster.begin_timeline());
        if self.scenario.cuts_power_of_process() {
            self.programs.call(|supervisor| supervisor.track_unsynced(seed));
        }
        self.backend.begin_timeline();
    }

    fn timeline(&self) -> &ferret_engine::Scheduler {
        self.backend.timeline()
    }

    fn timeline_delay(&self) -> Duration {
        self.backend.timeline_delay()
    }

    fn end_faults(&mut self) -> Result<(), Error> {
        self.backend.end_faults().map_err(Error::Simulation)
    }

    async fn wait_for_replicas(&mut self, stop: &AtomicBool) -> PhaseResult<Error> {
        self.backend.converge(stop).await.map_err(simulation_error)
    }
}
