//! The simulation backend: builds the world of a scenario and steps it for the run engine.

mod application;
pub(crate) mod destruction;
mod external;
mod idle;
pub(crate) mod management;
mod recovery;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    rc::Rc,
    sync::atomic::AtomicBool,
    task::{Context, Poll, Waker},
    time::Duration,
};

use ferret_check::Invariant;
use ferret_clients::{WorkloadState, model::Disturbances};
use ferret_engine::{
    Backend, BuiltinClients, ClientRole, Faults, Halt, PhaseResult, RawRun, RunOptions, client_roles, empty_history,
    progress::Progress, rebase_fault_times, run_phases,
};
use ferret_events::{ClusterView, Event, EventKind, History, Nanos, recorder::Recorder};
use ferret_record::{ChaosRecord, InvariantVerdict};
use ferret_scenario::Scenario;
use ferret_sim::{ChaosCount, LogLine, MachineId, SimError, StreamConfig, TraceMode, World, WorldConfig, stable_hash};
use warren_platform::{Chaos, NodeId, Observation};

use self::recovery::{EVENTS_MAX, Replicas};
use super::{event_sink::BatchSender, machines, nodes, samples::Sampler};
use crate::{
    client_host::SimClientHost,
    faults::{Machines, Nemesis, external::ExternalBroker},
    model::{self, ModelGroups},
    tenants::{self, has_client_for},
};

/// The client group name of the operator's machine. It is not a valid name in a scenario, so it cannot collide.
const OPERATOR: &str = "the operator";
/// The maximum time to wait for replicas to converge after the drain.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(10);

/// After the replicas converge, the run continues for the liveness bound divided by this value.
const COOLDOWN_DIVISOR: u32 = 4;

/// Simulates `scenario` on the current thread, which `ferret_sim::run_isolated` must have created.
pub(super) fn execute(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    handover: Option<BatchSender>,
    stop: &AtomicBool,
    progress: &Progress,
) -> RawRun {
    let mut backend = SimBackend { handover, ..SimBackend::build(scenario, seed, options, progress) };
    let mut clients = BuiltinClients { scenario, state: Rc::clone(&backend.workload_state), stop };
    let (result, log) = drive(options, run_phases(&mut backend, &mut clients, progress));
    RawRun { stopped: matches!(result, Ok(false)), failure: result.err(), ..backend.into_raw_run().with_log(log) }
}

/// Completes a future that waits only for ticks of the simulation. Also returns the brokers' log, if it is requested.
pub fn drive<T>(options: &RunOptions, phases: impl Future<Output = T>) -> (T, Vec<LogLine>) {
    let complete = || match pin!(phases).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("a simulated tick never suspends"),
    };
    if options.log { ferret_sim::capture_logs(complete) } else { (complete(), Vec::new()) }
}

/// The seeds of a run that shares its start with other runs.
#[derive(Clone, Copy, Debug)]
pub struct RunSeeds {
    /// Decides the world's draws until [`SimBackend::reseed`].
    pub start: u64,
    /// Decides the timeline.
    pub run: u64,
}

/// The simulated cluster of a scenario, with its built-in clients unless the scenario has processes.
pub struct SimBackend<'a> {
    progress: &'a Progress,
    /// The run is interrupted this long after its load began.
    until: Option<Duration>,
    pub(crate) scenario: Rc<Scenario>,
    world: World,
    recorder: Rc<Recorder>,
    workload_state: Rc<WorkloadState>,
    nodes: BTreeMap<NodeId, MachineId>,
    view: Rc<RefCell<ClusterView>>,
    replicas: Rc<RefCell<Replicas>>,
    /// A copy of the events that the event sink took, while they are few. The trace must not depend on `--hold`.
    released: Option<Vec<Event>>,
    /// Whether the scenario lets an idle cluster go without heartbeats.
    may_rest: bool,
    healed: Nanos,
    nemesis: Nemesis,
    /// Each node's start count at its last exit, so that each exit is reported only once.
    exited: BTreeMap<NodeId, u64>,
    /// Nodes whose timers currently fire late because of a fault.
    slowed: BTreeSet<NodeId>,
    roles: Vec<ClientRole>,
    sampler: Sampler,
    /// Sends batches of events to the event sink when the history grows too large.
    handover: Option<BatchSender>,
}

impl<'a> SimBackend<'a> {
    /// Builds the world of `scenario`: its nodes, its clients and its timeline.
    pub(crate) fn build(scenario: &Scenario, seed: u64, options: &RunOptions, progress: &'a Progress) -> Self {
        Self::build_with_broker(scenario, RunSeeds { start: seed, run: seed }, options, progress, None)
    }

    /// Like [`Self::build`]. The nodes of an external `broker` boot first, so its world has no clients.
    pub fn build_with_broker(
        scenario: &Scenario,
        seeds: RunSeeds,
        options: &RunOptions,
        progress: &'a Progress,
        broker: Option<Rc<dyn ExternalBroker>>,
    ) -> Self {
        let has_clients = broker.is_none() && !scenario.has_processes();
        Self::assemble(scenario, seeds, options, progress, broker, has_clients)
    }

    /// Builds a cluster of Warren whose clients wait for [`Self::start_clients`].
    pub fn build_without_clients(
        scenario: &Scenario,
        seeds: RunSeeds,
        options: &RunOptions,
        progress: &'a Progress,
    ) -> Self {
        Self::assemble(scenario, seeds, options, progress, None, false)
    }

    fn assemble(
        scenario: &Scenario,
        seeds: RunSeeds,
        options: &RunOptions,
        progress: &'a Progress,
        broker: Option<Rc<dyn ExternalBroker>>,
        has_clients: bool,
    ) -> Self {
        let scenario = Rc::new(scenario.clone());
        let mut history = empty_history(&scenario);
        let roles = client_roles(&scenario);
        let has_processes = scenario.has_processes();
        if has_processes {
            let History { nodes, queues, skewed_clocks, .. } = history;
            history = History { nodes, queues, skewed_clocks, ..History::default() };
        }
        let view = broker.as_ref().map_or_else(Rc::default, |broker| broker.view());
        let replicas = Rc::new(RefCell::new(Replicas::default()));
        let recorder_cell: Rc<RefCell<Option<Rc<Recorder>>>> = Rc::default();
        let disturbances = Rc::<RefCell<Disturbances>>::default();
        let sink = {
            let disturbances = disturbances.clone();
            let model_groups = ModelGroups::default();
            let queue_names = application::QueueNames::of(&scenario);
            let recorder = recorder_cell.clone();
            let view = view.clone();
            let replicas = replicas.clone();
            move |at: Nanos, node: NodeId, mut observation: Observation| {
                let is_hidden = model_groups.hides(&observation);
                if let Observation::GroupOpened { queue, .. } = &mut observation {
                    queue_names.shorten(queue);
                }
                view.borrow_mut().observe(node, &observation);
                if !is_hidden {
                    replicas.borrow_mut().observe(node, &observation);
                }
                // The broker puts a zero byte between a virtual host and a name, and reports print this name.
                if let Observation::GroupOpened { queue, .. } = &mut observation {
                    *queue = queue.replace('\0', "/");
                }
                let event = EventKind::Observed { node, observation };
                disturbances.borrow_mut().track(at, &event);
                if !is_hidden && let Some(recorder) = &*recorder.borrow() {
                    recorder.record_at(at, event);
                }
            }
        };
        let world = World::new(world_config(&scenario, seeds.start, options), Rc::new(sink));
        let trace = {
            let world = world.clone();
            move |event: &Event| world.trace(None, event.at.0, stable_hash(&event.kind))
        };
        let recorder = Rc::new(Recorder::start(history, world.clock(), trace));
        recorder.watch({
            let disturbances = disturbances.clone();
            move |event| disturbances.borrow_mut().track(event.at, &event.kind)
        });
        *recorder_cell.borrow_mut() = Some(recorder.clone());
        if !has_processes {
            let recorder = recorder.clone();
            world.observe_messages(move |message| {
                if let Some((number, id)) = message.number.zip(ferret_clients::body::claimed_id(message.body)) {
                    recorder.record_number(message.group, number, id);
                }
            });
        }
        world.set_sabotage(scenario.sabotage);
        world.set_chaos(scenario.run.chaos);
        let workload_state = BuiltinClients::initial_state(&scenario, &recorder);
        let nodes = match &broker {
            Some(broker) => external::add_nodes(&world, &scenario, broker),
            None => nodes::add_nodes(&world, &scenario),
        };
        let is_warren = broker.is_none();
        let (mut clients, controls) = if has_clients {
            machines::add_clients(&SimClientHost::direct(&world), &scenario, &workload_state, &view)
        } else {
            Default::default()
        };
        let (operator, operator_machine) =
            if is_warren { machines::add_operator(&world, &scenario) } else { Default::default() };
        // Register the operator as a client, so that a black hole drops its packets too.
        clients.entry(OPERATOR.to_owned()).or_default().extend(operator_machine);
        for node in scenario.cluster.node_ids() {
            recorder.record(EventKind::NodeUp { node });
        }
        if is_warren && has_client_for(&scenario, Invariant::AmqpModel) {
            model::add(&world, &scenario, &workload_state, disturbances);
        }
        if is_warren && has_client_for(&scenario, Invariant::TenantIsolation) {
            tenants::add(&world, &scenario, &workload_state);
        }
        let sampler = Sampler::new(&nodes, clients.values().flatten().copied());
        let drawn = scenario.draw(seeds.run);
        let machines = Machines { world: world.clone(), nodes: nodes.clone(), clients, controls, operator };
        let nemesis = Nemesis::with_steps(machines, scenario.clone(), recorder.clone(), view.clone(), drawn, broker);
        Self {
            progress,
            until: options.until,
            may_rest: is_warren && (has_clients || has_processes) && idle::may_rest(&scenario),
            scenario,
            world,
            recorder,
            workload_state,
            nodes,
            view,
            replicas,
            released: Some(Vec::new()),
            healed: Nanos(0),
            nemesis,
            exited: BTreeMap::new(),
            slowed: BTreeSet::new(),
            roles,
            sampler,
            handover: None,
        }
    }

    /// Waits until the replicas agree.
    ///
    /// # Errors
    /// If the simulation fails or is interrupted.
    pub async fn converge(&mut self, stop: &AtomicBool) -> PhaseResult<SimError> {
        self.wait(stop, CONVERGE_TIMEOUT, Faults::Off, Self::converged).await
    }

    fn elapsed(&self) -> Option<Duration> {
        Some(Duration::from_nanos(self.world.now().since(self.workload_state.load_began.get()?).0))
    }

    /// Like [`Backend::advance`], but if the tick is idle, also skips the idle ticks after it. Stops at the end of the
    /// first tick that reaches `limit`.
    ///
    /// # Errors
    /// If the simulation fails or is interrupted.
    pub fn advance_up_to(&mut self, faults: Faults, limit: Duration) -> PhaseResult<SimError> {
        if self.until.is_some() && self.elapsed() >= self.until {
            return Err(Halt::Interrupted);
        }
        match faults {
            Faults::On => self.nemesis.act(),
            Faults::Off => self.nemesis.poll_admin_replies(),
        }
        let has_acted = self.nemesis.take_acted();
        if self.may_rest {
            self.world.allow_rest(!has_acted && self.nemesis.is_idle());
        }
        if has_acted {
            self.record_slowed_nodes();
        }
        if has_acted || !self.skip_idle_ticks(faults, limit) {
            self.step()?;
        } else {
            self.nemesis.poll_procedures();
        }
        self.progress.count_advance();
        self.progress.set_virtual_time(self.elapsed().unwrap_or_default());
        Ok(())
    }

    /// Executes one tick, and reports exited nodes to the nemesis.
    fn step(&mut self) -> Result<(), SimError> {
        let stepped = self.world.step();
        self.recorder.end_tick();
        self.sampler.sample_if_due(&self.world, self.world.now());
        for (node, machine) in &self.nodes {
            if self.world.has_exited(*machine)
                && let start = self.world.machine_counters(*machine).starts
                && self.exited.insert(*node, start) != Some(start)
            {
                self.nemesis.node_exited(*node);
            }
        }
        self.nemesis.poll_external();
        self.flush_events();
        stepped.and_then(|()| self.check_external_broker())
    }

    fn flush_events(&mut self) {
        let held = self.recorder.read(|history| history.events.len());
        let Some(handover) = self.handover.as_mut().filter(|handover| handover.is_due(held)) else { return };
        let Some(zero) = self.workload_state.load_began.get() else { return };
        let mut batch = self.nemesis.scheduler.release_history();
        self.released.take_if(|released| released.len() + batch.stored_events().count() > EVENTS_MAX);
        self.released.iter_mut().for_each(|released| released.extend(batch.stored_events().cloned()));
        batch.rebase_time(zero);
        batch.faults = self.nemesis.scheduler.fault_records().into_iter().map(|fault| fault.description).collect();
        handover.send(batch);

        let sink = handover.clone();
        self.recorder.set_archive(move |mut latest, question, limit| {
            latest.rebase_time(zero);
            sink.ask(latest, question, limit)
        });
        self.world.stop_recording_trace();
    }

    fn record_slowed_nodes(&mut self) {
        let slowed = self.nemesis.slowed();
        if slowed.is_empty() && self.slowed.is_empty() {
            return;
        }
        for &node in slowed.difference(&self.slowed) {
            self.recorder.record(EventKind::Slowed { node });
        }
        for &node in self.slowed.difference(&slowed) {
            self.recorder.record(EventKind::UpToSpeed { node });
        }
        self.slowed = slowed;
    }

    /// Ends the run, and returns its results. Their times count from the start of the load.
    pub fn into_raw_run(mut self) -> RawRun {
        self.recorder.record(EventKind::Ended);
        let (trace_hash, trace_events) = self.world.trace_hash();
        let is_external = !self.sees_replicas();
        let zero = self.workload_state.load_began.get().unwrap_or_default();
        let runbook = self.nemesis.external.as_ref().and_then(|external| external.runbook.result(zero));
        let members = self.members();
        let cluster = self.take_states();
        let mut steps = self.nemesis.take_steps();
        steps.steps.iter_mut().for_each(|step| step.at = step.at.since(zero));
        let mut faults = self.nemesis.into_records();
        let mut history = self.recorder.close();
        if is_external {
            history.conditions.absent_nodes =
                self.nodes.keys().copied().filter(|it| !members.contains(it)).collect::<BTreeSet<_>>();
        } else {
            history.stored_at_end = self.sampler.stored(&self.world);
        }
        self.sampler.sample_rest(&self.world);
        history.samples = self.sampler.finish();
        history.rebase_time(zero);
        faults.iter_mut().for_each(|fault| rebase_fault_times(fault, zero));
        let mut packets = self.world.take_packets();
        packets.iter_mut().for_each(|packet| packet.rebase_time(zero));
        let mut trace = self.world.take_trace();
        trace.iter_mut().for_each(|event| event.at = event.at.since(zero));
        history.faults = faults.iter().map(|fault| fault.description.clone()).collect();
        let chaos = match self.scenario.run.chaos > 0.0 {
            true => self.world.chaos().into_iter().map(|(point, count)| chaos_record(point, count)).collect(),
            false => Vec::new(),
        };
        RawRun {
            history,
            roles: self.roles,
            faults,
            chaos,
            trace_hash,
            trace_events,
            work: self.world.work(),
            trace,
            packets,
            load_began: zero,
            machines: self.world.machine_names(),
            found: Vec::from_iter(runbook),
            cluster,
            inside: ferret_engine::Inside { steps, replica_events: Vec::new() },
            from_outside: is_external,
            has_supervised_nodes: is_external,
            refused_declaration: self.workload_state.refused_declaration(),
            ..RawRun::default()
        }
    }
}

fn chaos_record(point: Chaos, ChaosCount { asked, fired }: ChaosCount) -> ChaosRecord {
    ChaosRecord { point: point.name().into(), sentence: point.describe().into(), asked, fired }
}

impl Backend for SimBackend<'_> {
    type Error = SimError;

    const START_TIMEOUT: Duration = Duration::from_secs(10);

    fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    fn tick(&self) -> Duration {
        self.scenario.run.tick
    }

    async fn advance(&mut self, faults: Faults) -> PhaseResult<SimError> {
        self.advance_up_to(faults, Duration::ZERO)
    }

    fn begin_timeline(&mut self) {
        self.nemesis.begin();
    }

    fn timeline(&self) -> &ferret_engine::Scheduler {
        &self.nemesis.scheduler
    }

    fn timeline_delay(&self) -> Duration {
        self.nemesis.rolling_delay()
    }

    async fn wait_for_boots(&mut self, stop: &AtomicBool) -> PhaseResult<SimError> {
        self.wait_for_external_boots(stop).await
    }

    async fn inspect_and_repair(&mut self, stop: &AtomicBool) -> Result<bool, Halt<SimError>> {
        self.inspect_external(stop).await
    }

    fn end_faults(&mut self) -> Result<(), SimError> {
        self.healed = self.world.now();
        self.nemesis.end_load();
        Ok(())
    }

    fn has_recovered(&self) -> bool {
        // Before the drain, the best verdict is undecided.
        self.sees_replicas() && self.liveness_at_rest() == Some(InvariantVerdict::Undecided)
    }

    async fn wait_for_recovery(&mut self, stop: &AtomicBool, limit: Duration) -> PhaseResult<SimError> {
        if !self.sees_replicas() {
            return self.wait_for_external_rest(stop, limit).await;
        }
        if self.has_recovered() {
            return Ok(());
        }
        self.wait(stop, limit, Faults::Off, |_| false).await
    }

    async fn wait_for_dead_letters(&mut self, stop: &AtomicBool) -> PhaseResult<SimError> {
        self.wait_for_external_dead_letters(stop).await
    }

    async fn wait_for_replicas(&mut self, stop: &AtomicBool) -> PhaseResult<SimError> {
        if !self.sees_replicas() {
            self.confirm_external_rest(stop).await?;
            return self.wait_for_external_replicas(stop).await;
        }
        self.converge(stop).await?;
        if self.liveness_at_rest() == Some(InvariantVerdict::Holds) {
            return Ok(());
        }
        let bound = self.scenario.run.liveness;
        let rest = bound.saturating_sub(Duration::from_nanos(self.world.now().since(self.healed).0));
        // The queues need time to requeue the messages that the last clients held.
        self.wait(stop, rest + bound / COOLDOWN_DIVISOR + self.tick(), Faults::Off, |_| false).await
    }
}

fn world_config(scenario: &Scenario, seed: u64, options: &RunOptions) -> WorldConfig {
    WorldConfig {
        seed,
        tick: scenario.run.tick,
        latency: scenario.run.net.latency.min..scenario.run.net.latency.max,
        loss: scenario.run.net.loss,
        duplicate: scenario.run.net.duplicate,
        disk_sync: scenario.run.disk.sync.min..scenario.run.disk.sync.max,
        disk_sector: scenario.run.disk.sector as usize,
        disk_size: scenario.run.disk.size,
        streams: StreamConfig::default(),
        trace: if options.record_trace { TraceMode::Record } else { TraceMode::HashOnly },
        capture: options.packets,
    }
}
