//! A backend of the run engine with one turmoil host for each node and each client.
//!
//! A kill is `crash` and `bounce`. A partition is `hold` and `release`, because turmoil's TCP does not retransmit a
//! segment that was dropped. A scenario with any other fault than those and `disk-stall` panics.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::atomic::AtomicBool,
    time::Duration,
};

use ferret_engine::{
    Backend, BegunStep, BuiltinClients, Faults, Leaders, LocalBoxFuture, PhaseResult, RawRun, Roster, RunOptions,
    Scheduler, client_roles, empty_history, progress::Progress, rebase_fault_times, run_phases,
};
use ferret_events::{
    EventKind, Nanos, NodeDown, nanos,
    recorder::Recorder,
    simulation::{MachineId, SimError},
};
use ferret_run::{ClientHost, add_clients, client_address, drive, node_config};
use ferret_scenario::{Action, Partition, Scenario, StallScope, faults::ResolvedTargets};
use rand_pcg::Pcg64;
use warren_platform::{NodeId, Platform};

use super::{
    disk::MemoryDisk,
    platform::{Shared, TurmoilPlatform},
};

/// Each tick has a cost for each host. This one is as long as an fsync.
const TICK: Duration = Duration::from_millis(2);
/// The segments that a connection can have in flight. The default of 64 is far less than a socket's buffer.
const TCP_CAPACITY: usize = 4096;
/// The time after the drain in which the replicas apply the last entries.
const COOLDOWN: Duration = Duration::from_secs(3);

/// Runs all phases of `scenario`.
pub(super) fn execute(scenario: &Scenario, seed: u64) -> RawRun {
    let scenario = Rc::new(scenario.clone());
    let mut backend = TurmoilBackend::new(&scenario, seed);
    let state = BuiltinClients::initial_state(&scenario, &backend.shared.recorder);

    let clients = ClientTasks::default();
    add_clients(&clients, &scenario, &state, &backend.shared.view);
    backend.start_clients(clients);

    let mut workload = BuiltinClients { scenario: &scenario, state, stop: &AtomicBool::new(false) };
    let (result, _) = drive(&RunOptions::default(), run_phases(&mut backend, &mut workload, &Progress::default()));

    let load_began = workload.state.load_began.get().unwrap_or_default();
    let mut faults = backend.scheduler.fault_records();
    faults.iter_mut().for_each(|fault| rebase_fault_times(fault, load_began));
    backend.recorder().record(EventKind::Ended);
    let mut history = backend.recorder().close();
    history.rebase_time(load_began);
    history.faults = faults.iter().map(|fault| fault.description.clone()).collect();
    RawRun { history, faults, load_began, roles: client_roles(&scenario), failure: result.err(), ..RawRun::default() }
}

type Boot = Box<dyn Fn(TurmoilPlatform) -> LocalBoxFuture<'static, ()>>;

/// Collects the scenario's clients, each with its name, until their hosts start.
#[derive(Default)]
struct ClientTasks(RefCell<Vec<(String, Boot)>>);

impl ClientHost for ClientTasks {
    type Platform = TurmoilPlatform;

    fn add(&self, name: &str, boot: impl Fn(TurmoilPlatform) -> LocalBoxFuture<'static, ()> + 'static) -> MachineId {
        let mut clients = self.0.borrow_mut();
        clients.push((name.to_owned(), Box::new(boot)));
        MachineId(clients.len() as u32 - 1)
    }

    fn client_addresses(&self, _: u32) -> Rc<dyn Fn(NodeId) -> String> {
        Rc::new(client_address)
    }

    fn unplug(_: &TurmoilPlatform) {
        panic!("on turmoil, a client cannot vanish without closing its connection");
    }
}

/// A resource that a fault impairs.
#[derive(Clone, Copy, PartialEq)]
enum Impaired {
    /// The lower id is first.
    Link(NodeId, NodeId),
    Process(NodeId),
    Disk(NodeId),
}

struct ActiveFault {
    impaired: Vec<Impaired>,
    ends: Option<Nanos>,
}

struct TurmoilBackend {
    sim: turmoil::Sim<'static>,
    shared: Rc<Shared>,
    scheduler: Scheduler,
    disks: BTreeMap<NodeId, MemoryDisk>,
    active: BTreeMap<u32, ActiveFault>,
}

impl TurmoilBackend {
    fn new(scenario: &Rc<Scenario>, seed: u64) -> Self {
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .enable_random_order()
            .tick_duration(TICK)
            .min_message_latency(scenario.run.net.latency.min)
            .max_message_latency(scenario.run.net.latency.max)
            .tcp_capacity(TCP_CAPACITY)
            .build();

        let clock = Rc::<Cell<Duration>>::default();
        let now = Rc::clone(&clock);
        let shared = Rc::new(Shared {
            recorder: Rc::new(Recorder::start(empty_history(scenario), move || Nanos(nanos(now.get())), |_| {})),
            clock,
            view: Rc::default(),
            rng: Pcg64::new(seed.into(), 0).into(),
            sabotage: scenario.sabotage,
            failure: RefCell::default(),
        });

        let mut disks = BTreeMap::new();
        for node in scenario.cluster.node_ids() {
            let platform = TurmoilPlatform { node, disk: MemoryDisk::default(), shared: Rc::clone(&shared) };
            disks.insert(node, platform.disk.clone());
            let config = node_config(scenario, node);
            sim.host(node.to_string(), move || {
                let running = warren::node::run_until(platform.clone(), config.clone(), std::future::pending::<()>());
                let shared = Rc::clone(&platform.shared);
                async move {
                    // A node exits if it finds its data damaged. The checkers judge that.
                    if running.await.is_err() {
                        shared.recorder.record(EventKind::NodeDown { node, how: NodeDown::Exited });
                        shared.view.borrow_mut().node_down(node);
                    }
                    Ok(())
                }
            });
            shared.recorder.record(EventKind::NodeUp { node });
        }

        let recorder = Rc::clone(&shared.recorder);
        let view = Rc::clone(&shared.view);
        let scheduler =
            Scheduler::for_steps(Rc::clone(scenario), recorder, view, Leaders::Observed, scenario.draw(seed));
        Self { sim, shared, scheduler, disks, active: BTreeMap::new() }
    }

    fn start_clients(&mut self, clients: ClientTasks) {
        let platform =
            TurmoilPlatform { node: NodeId(0), disk: MemoryDisk::default(), shared: Rc::clone(&self.shared) };
        for (name, boot) in clients.0.into_inner() {
            let platform = platform.clone();
            self.sim.host(name, move || {
                platform.spawn("client", boot(platform.clone()));
                std::future::pending()
            });
        }
    }

    fn is_impaired(&self, what: Impaired) -> bool {
        self.active.values().any(|fault| fault.impaired.contains(&what))
    }

    fn begin_due_faults(&mut self) {
        self.scheduler.poll_triggers();
        while let Some(due) = self.scheduler.next_due() {
            let members: Vec<NodeId> = self.disks.keys().copied().collect();
            let running = members.iter().copied().filter(|node| !self.is_impaired(Impaired::Process(*node))).collect();
            let roster = Roster { members, running };
            let BegunStep { fault, action, ends, .. } = self.scheduler.start_step(due, &roster);

            let impaired = impaired_by(&action, &roster.members);
            for &what in &impaired {
                if !self.is_impaired(what) {
                    self.impair(what);
                }
            }
            self.active.insert(fault, ActiveFault { impaired, ends });
        }
    }

    fn end_faults_where(&mut self, is_over: impl Fn(&ActiveFault) -> bool) {
        let ended: Vec<_> = self.active.extract_if(.., |_, fault| is_over(fault)).collect();
        for (fault, ActiveFault { impaired, .. }) in ended {
            let has_effect = impaired.iter().any(|what| self.has_effect(*what));
            self.scheduler.set_effect(fault, has_effect, "as turmoil shows it".to_owned());
            for what in impaired {
                if !self.is_impaired(what) {
                    self.restore(what);
                }
            }
            self.scheduler.end_step(fault);
        }
    }

    fn impair(&mut self, what: Impaired) {
        match what {
            Impaired::Link(one, other) => self.sim.hold(one.to_string(), other.to_string()),
            Impaired::Process(node) => {
                self.sim.crash(node.to_string());
                self.shared.recorder.record(EventKind::NodeDown { node, how: NodeDown::Killed });
                self.shared.view.borrow_mut().node_down(node);
            }
            Impaired::Disk(node) => self.disks[&node].stall.begin(),
        }
    }

    fn restore(&mut self, what: Impaired) {
        match what {
            Impaired::Link(one, other) => self.sim.release(one.to_string(), other.to_string()),
            Impaired::Process(node) => {
                self.shared.recorder.record(EventKind::NodeUp { node });
                self.sim.bounce(node.to_string());
            }
            Impaired::Disk(node) => self.disks[&node].stall.end(),
        }
    }

    /// Returns whether a segment or an fsync is being held, or the process is gone.
    fn has_effect(&mut self, what: Impaired) -> bool {
        match what {
            Impaired::Link(one, other) => {
                let pair = (self.sim.lookup(one.to_string()), self.sim.lookup(other.to_string()));
                let mut held = 0;
                self.sim.links(|links| held = links.filter(|link| link.pair() == pair).flatten().count());
                held > 0
            }
            Impaired::Process(node) => !self.sim.is_host_running(node.to_string()),
            Impaired::Disk(node) => self.disks[&node].stall.has_held(),
        }
    }
}

fn impaired_by(action: &Action<ResolvedTargets>, members: &[NodeId]) -> Vec<Impaired> {
    match action {
        Action::Kill { node } => node.nodes.iter().copied().map(Impaired::Process).collect(),
        Action::DiskStall { node, what: StallScope::Sync } => node.nodes.iter().copied().map(Impaired::Disk).collect(),
        Action::Partition(Partition::Isolate(inside)) => {
            let outside: Vec<NodeId> = members.iter().copied().filter(|node| !inside.nodes.contains(node)).collect();
            links_between(&[inside.nodes.clone(), outside])
        }
        Action::Partition(Partition::Halves(halves)) => {
            links_between(&Vec::from_iter(halves.iter().map(|half| half.nodes.clone())))
        }
        Action::Partition(Partition::Bridge(bridge)) => links_between(&bridge.other_halves(members)),
        other => panic!("turmoil has no fault like this `{}`", other.kind()),
    }
}

fn links_between(parts: &[Vec<NodeId>]) -> Vec<Impaired> {
    let mut links = Vec::new();
    for (index, part) in parts.iter().enumerate() {
        for &other in parts[..index].iter().flatten() {
            links.extend(part.iter().map(|&one| Impaired::Link(one.min(other), one.max(other))));
        }
    }
    links
}

impl Backend for TurmoilBackend {
    type Error = SimError;

    const START_TIMEOUT: Duration = Duration::from_secs(10);

    fn recorder(&self) -> &Recorder {
        &self.shared.recorder
    }

    fn tick(&self) -> Duration {
        TICK
    }

    async fn advance(&mut self, faults: Faults) -> PhaseResult<SimError> {
        if faults == Faults::On {
            let now = self.recorder().now();
            self.end_faults_where(|fault| fault.ends.is_some_and(|end| end <= now));
            self.begin_due_faults();
        }

        self.sim.step().map_err(|error| SimError::Engine(error.to_string()))?;
        self.shared.clock.set(self.sim.elapsed());
        self.recorder().end_tick();
        self.shared.failure.take().map_or(Ok(()), |failure| Err(failure.into()))
    }

    fn timeline(&self) -> &Scheduler {
        &self.scheduler
    }

    fn begin_timeline(&mut self) {
        self.scheduler.begin();
    }

    fn end_faults(&mut self) -> Result<(), SimError> {
        self.end_faults_where(|_| true);
        Ok(())
    }

    async fn wait_for_replicas(&mut self, stop: &AtomicBool) -> PhaseResult<SimError> {
        self.wait(stop, COOLDOWN, Faults::Off, |_| false).await
    }
}
