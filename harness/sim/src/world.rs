//! The orchestrator's API for a simulation: adding machines, advancing time and injecting faults.

use std::{
    cell::{Cell, RefCell},
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    time::Duration,
};

use ferret_events::{Nanos, nanos, simulation::WorkCounts};
use warren_platform::{Chaos, NodeId, Observation, Sabotage};

use super::{
    Bandwidth, ClockRate, LinkCounters, LocalBoxFuture, MachineCounters, MachineId, Packet, PowerLoss, Reorder,
    SimDiskControl, SimError, SimPlatform, StreamConfig, TraceEvent, TraceKind, TraceMode,
    chaos::{ChaosCount, ChaosPoints},
    disk::DiskState,
    entropy,
    executor::Executor,
    isolate::panic_message,
    machine::{Boot, Identity, Machine},
    message_hooks::MessageHooks,
    net::{ConnectionId, Kernel, Stack, TransitQueue, Wire},
    rest::Rest,
    rng::SimRng,
    shared_host::SharedHost,
    timers::{Sleep, Timers},
    trace::Trace,
};

/// Receives the brokers' observations in the order in which they occur.
pub type ObservationSink = Rc<dyn Fn(Nanos, NodeId, Observation)>;

/// The ids of the network's random streams. The ids of the machines' streams lie between these two.
const LOSS_RNG_STREAM: u64 = 0;
const LATENCY_RNG_STREAM: u64 = u64::MAX;

/// The configuration of a simulation. All times are virtual.
#[derive(Clone, Debug)]
pub struct WorldConfig {
    pub seed: u64,
    /// The time by which [`World::step`] advances. The orchestrator acts between steps, so a shorter tick is more
    /// precise but slower.
    pub tick: Duration,
    /// The range of the base latency of a segment. Latencies follow a truncated exponential distribution, in whole
    /// milliseconds and at least 1 ms.
    pub latency: Range<Duration>,
    /// Probability that a segment is lost, on every link.
    pub loss: f64,
    /// Probability that a segment arrives twice.
    pub duplicate: f64,
    /// The range of fsync latencies.
    pub disk_sync: Range<Duration>,
    /// The physical sector size in bytes. A write torn by a power loss corrupts a whole sector.
    pub disk_sector: usize,
    /// The capacity of each disk, in bytes.
    pub disk_size: u64,
    pub streams: StreamConfig,
    pub trace: TraceMode,
    /// Whether to keep every packet for [`World::take_packets`].
    pub capture: bool,
}

impl Default for WorldConfig {
    fn default() -> Self {
        Self {
            seed: 1,
            tick: Duration::from_millis(1),
            latency: Duration::from_millis(1)..Duration::from_millis(5),
            loss: 0.0,
            duplicate: 0.0,
            disk_sync: Duration::from_millis(1)..Duration::from_millis(5),
            disk_sector: 4096,
            disk_size: u64::MAX,
            streams: StreamConfig::default(),
            trace: TraceMode::HashOnly,
            capture: false,
        }
    }
}

/// The simulation state shared by all machines.
pub(super) struct Shared {
    clock: Cell<u64>,
    pub(super) timers: Rc<Timers>,
    pub(super) rest: Rest,
    pub(super) paging_divisor: Cell<u64>,
    trace: Trace,
    pub(super) wire: RefCell<Wire>,
    pub(super) transit: RefCell<TransitQueue>,
    machines: RefCell<Vec<Rc<Machine>>>,
    connections: Cell<u64>,
    pub(super) sabotage: Cell<Option<Sabotage>>,
    pub(super) message_hooks: MessageHooks,
    pub(super) chaos: ChaosPoints,
    pub(super) steps: crate::steps::StepWatch,
    sink: ObservationSink,
    failure: RefCell<Option<SimError>>,
}

impl Shared {
    pub(super) fn now(&self) -> u64 {
        self.clock.get()
    }

    pub(super) fn set_clock(&self, nanos: u64) {
        self.clock.set(nanos);
        entropy::set_time(nanos);
    }

    pub(super) fn trace(&self, machine: Option<MachineId>, kind: TraceKind, a: u64, b: u64) {
        self.trace.add(TraceEvent { at: Nanos(self.now()), machine, kind, a, b });
    }

    pub(super) fn trace_hash(&self) -> u64 {
        self.trace.hash().0
    }

    pub(super) fn observe(&self, node: NodeId, observation: Observation) {
        (self.sink)(Nanos(self.now()), node, observation);
    }

    pub(super) fn fail(&self, error: SimError) {
        self.failure.borrow_mut().get_or_insert(error);
    }

    /// Runs the simulator's own `work` inside a task, and fails the run if it panics. tokio would discard the panic.
    pub(super) fn catch_panic<R>(&self, task: &'static str, work: impl FnOnce() -> R) -> Option<R> {
        catch_unwind(AssertUnwindSafe(work))
            .map_err(|panic| self.fail(SimError::Panic { machine: None, task, message: panic_message(&*panic) }))
            .ok()
    }

    pub(super) fn next_connection_id(&self) -> ConnectionId {
        self.connections.set(self.connections.get() + 1);
        ConnectionId(self.connections.get())
    }

    pub(super) fn machine(&self, machine: MachineId) -> Rc<Machine> {
        Rc::clone(&self.machines.borrow()[machine.0 as usize])
    }

    pub(super) fn each_machine(&self, act: impl Fn(&Machine)) {
        self.machines.borrow().iter().for_each(|machine| act(machine));
    }

    pub(super) fn name(&self, machine: MachineId) -> String {
        self.machines.borrow()[machine.0 as usize].name.clone()
    }

    pub(super) fn is_running(&self, machine: MachineId) -> bool {
        self.machines.borrow()[machine.0 as usize].is_running()
    }

    pub(super) fn resolve(&self, name: &str) -> Option<MachineId> {
        self.machines.borrow().iter().find(|machine| machine.name == name).map(|machine| machine.id)
    }

    pub(super) fn sleep(&self, duration: Duration) -> Sleep {
        self.timers.sleep_until(self.now().saturating_add(nanos(duration)))
    }
}

/// A handle to one simulation. Clones are cheap, refer to the same simulation and must stay on one thread.
#[derive(Clone)]
pub struct World(Rc<Inner>);

struct Inner {
    config: WorldConfig,
    seed: Cell<u64>,
    shared: Rc<Shared>,
    executor: RefCell<Executor>,
    ticks: Cell<u64>,
    host: Rc<SharedHost>,
}

impl Drop for Inner {
    /// Ends all processes, to break the reference cycle between process, platform and machine.
    fn drop(&mut self) {
        for machine in self.shared.machines.take() {
            machine.end_process();
        }
    }
}

impl World {
    /// Creates an empty world at time zero. `sink` receives every observation of every process. Its tasks cannot use
    /// `tokio::time`.
    pub fn new(config: WorldConfig, sink: ObservationSink) -> Self {
        let latency_min = config.latency.start.max(Duration::from_millis(1));
        let shared = Rc::new(Shared {
            clock: Cell::new(0),
            timers: Rc::default(),
            rest: Rest::default(),
            paging_divisor: Cell::new(1),
            trace: Trace::new(config.trace),
            wire: RefCell::new(Wire::new(
                SimRng::new(config.seed, LOSS_RNG_STREAM),
                config.loss,
                config.duplicate,
                config.capture,
            )),
            transit: RefCell::new(TransitQueue::new(
                SimRng::new(config.seed, LATENCY_RNG_STREAM),
                latency_min..config.latency.end.max(latency_min),
            )),
            machines: RefCell::default(),
            connections: Cell::new(0),
            sabotage: Cell::new(None),
            message_hooks: MessageHooks::default(),
            chaos: ChaosPoints::new(config.seed),
            steps: Default::default(),
            sink,
            failure: RefCell::default(),
        });
        shared.set_clock(0);
        let host = Rc::new(SharedHost::default());
        let executor = RefCell::new(Executor::new(Rc::clone(&host).run(Rc::downgrade(&shared))));
        Self(Rc::new(Inner { seed: Cell::new(config.seed), config, shared, executor, ticks: Cell::new(0), host }))
    }

    /// Adds a machine with host name `name`, which starts at the next step. `boot` creates its process on each start.
    /// `node` is `NodeId(0)` for a client.
    ///
    /// # Panics
    /// If the name is taken.
    pub fn add_machine(
        &self,
        name: &str,
        node: NodeId,
        boot: impl Fn(SimPlatform) -> LocalBoxFuture<'static, ()> + 'static,
    ) -> MachineId {
        let machine = self.create_machine(name, node, Box::new(boot));
        let id = machine.id;
        self.0.host.add(machine);
        id
    }

    /// Adds a client machine. See [`Self::add_machine`].
    ///
    /// # Panics
    /// If the name is taken.
    pub fn add_client(
        &self,
        name: &str,
        boot: impl Fn(SimPlatform) -> LocalBoxFuture<'static, ()> + 'static,
    ) -> MachineId {
        self.add_machine(name, NodeId(0), boot)
    }

    fn create_machine(&self, name: &str, node: NodeId, boot: Boot) -> Rc<Machine> {
        let shared = &self.0.shared;
        assert!(shared.resolve(name).is_none(), "two machines cannot both be called {name}");
        let id = MachineId(shared.machines.borrow().len() as u32);
        let seed = self.seed();
        let stream = u64::from(id.0) * 2;
        let disk = DiskState::new(id, Rc::clone(shared), SimRng::new(seed, stream + 1), &self.0.config);
        let machine = Rc::new(Machine::new(
            Identity { id, name: name.to_owned(), node },
            Rc::clone(shared),
            Kernel::new(Stack::new(id, self.0.config.streams.clone())),
            disk,
            SimRng::new(seed, stream + 2),
            boot,
        ));
        shared.wire.borrow_mut().add_machine();
        shared.machines.borrow_mut().push(Rc::clone(&machine));
        machine
    }

    /// Makes `seed` decide all further draws. Worlds that began with one seed share their history up to here.
    pub fn reseed(&self, seed: u64) {
        if self.0.seed.replace(seed) == seed {
            return;
        }
        let shared = &self.0.shared;
        shared.wire.borrow_mut().rng.reseed(seed);
        shared.transit.borrow_mut().rng.reseed(seed);
        shared.chaos.rng.borrow_mut().reseed(seed);
        for machine in shared.machines.borrow().iter() {
            machine.rng.borrow_mut().reseed(seed);
            machine.disk.rng.borrow_mut().reseed(seed);
        }
    }

    /// Returns the seed that decides the draws now.
    pub fn seed(&self) -> u64 {
        self.0.seed.get()
    }

    /// Returns the configuration that the world was created with.
    pub fn config(&self) -> &WorldConfig {
        &self.0.config
    }

    /// Advances virtual time by one tick.
    ///
    /// # Errors
    /// Fails if a task panicked in this tick or an earlier one.
    pub fn step(&self) -> Result<(), SimError> {
        let shared = &self.0.shared;
        let mut executor = self.0.executor.borrow_mut();
        // Another world of this thread may have set the C library's clock.
        shared.set_clock(shared.now());
        let end = shared.now() + nanos(self.0.config.tick);
        let stepped = catch_unwind(AssertUnwindSafe(|| executor.run_until(shared, end)));
        self.0.ticks.update(|ticks| ticks + 1);
        super::watchdog::record_tick();

        if let Some(failure) = &*shared.failure.borrow() {
            return Err(failure.clone());
        }
        stepped.map_err(|panic| SimError::Engine(panic_message(&*panic)))
    }

    /// Advances virtual time by up to `ticks_max` ticks without a ready task, a timer or an arriving packet.
    /// Returns the skipped time. If that is zero, [`Self::step`] must run the tick.
    pub fn skip_idle_ticks(&self, ticks_max: u64) -> Duration {
        let shared = &self.0.shared;
        let tick = nanos(self.0.config.tick);
        let idle = self.0.executor.borrow().idle_ns(shared);
        let skipped = ticks_max.min(idle / tick) * tick;
        if skipped > 0 {
            shared.set_clock(shared.now() + skipped);
        }
        Duration::from_nanos(skipped)
    }

    pub fn work(&self) -> WorkCounts {
        let shared = &self.0.shared;
        WorkCounts {
            ticks: self.0.ticks.get(),
            polls: shared.machines.borrow().iter().map(|machine| machine.counters().polls).sum(),
            timers: shared.timers.count(),
            packets: shared.transit.borrow().departed(),
        }
    }

    /// Sets whether the heartbeats of an idle cluster may be left out.
    pub fn allow_rest(&self, is_allowed: bool) {
        self.0.shared.rest.allow(self.now().0, is_allowed);
    }

    /// Advances virtual time by `duration`, rounded up to whole ticks.
    ///
    /// # Errors
    /// See [`Self::step`].
    pub fn run_for(&self, duration: Duration) -> Result<(), SimError> {
        let end = self.now().0 + duration.as_nanos() as u64;
        while self.now().0 < end {
            self.step()?;
        }
        Ok(())
    }

    /// Advances virtual time until `done` returns `true`. Returns `false` if `limit` elapses first.
    ///
    /// # Errors
    /// See [`Self::step`].
    pub fn run_until(&self, limit: Duration, mut done: impl FnMut() -> bool) -> Result<bool, SimError> {
        let end = self.now().0 + limit.as_nanos() as u64;
        while !done() {
            if self.now().0 >= end {
                return Ok(false);
            }
            self.step()?;
        }
        Ok(true)
    }

    /// Returns the current virtual time: the time of the running poll or, between steps, the end of the last tick.
    pub fn now(&self) -> Nanos {
        Nanos(self.0.shared.now())
    }

    /// Returns [`Self::now`] as a function that does not keep the world alive.
    pub fn clock(&self) -> impl Fn() -> Nanos + use<> {
        let shared = Rc::clone(&self.0.shared);
        move || Nanos(shared.now())
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.0.shared
    }

    fn machine(&self, machine: MachineId) -> Rc<Machine> {
        self.0.shared.machine(machine)
    }

    pub fn name(&self, machine: MachineId) -> String {
        self.0.shared.name(machine)
    }

    /// The names of all machines, by [`MachineId`].
    pub fn machine_names(&self) -> Vec<String> {
        self.0.shared.machines.borrow().iter().map(|machine| machine.name.clone()).collect()
    }

    /// Looks up a machine by name.
    pub fn find(&self, name: &str) -> Option<MachineId> {
        self.0.shared.resolve(name)
    }

    /// Powers a machine on if necessary, and starts its process at the next step. Does nothing if the process is
    /// running.
    pub fn start(&self, machine: MachineId) {
        self.machine(machine).start();
    }

    /// Installs the newer program on a machine. It takes effect when the process next starts.
    pub fn upgrade(&self, machine: MachineId) {
        self.machine(machine).upgraded.set(true);
    }

    pub fn is_upgraded(&self, machine: MachineId) -> bool {
        self.machine(machine).upgraded.get()
    }

    /// Kills a machine's process, like `SIGKILL`. The kernel closes its sockets, and no disk data is lost.
    pub fn kill(&self, machine: MachineId) {
        self.machine(machine).kill();
    }

    /// Requests a graceful shutdown of a machine's process, without waiting for it.
    pub fn tell_to_stop(&self, machine: MachineId) {
        self.machine(machine).request_stop();
    }

    /// Powers a machine off. Peers are not notified, and the disk loses unsynced data.
    pub fn power_off(&self, machine: MachineId) {
        self.machine(machine).power_off();
    }

    /// Whether the process runs, or is about to.
    pub fn is_running(&self, machine: MachineId) -> bool {
        self.machine(machine).is_running()
    }

    /// Whether the process ended by itself and was not started again.
    pub fn has_exited(&self, machine: MachineId) -> bool {
        self.machine(machine).has_exited()
    }

    /// Pauses a machine's process. Its kernel keeps running.
    pub fn pause(&self, machine: MachineId) {
        self.machine(machine).pause();
    }

    pub fn resume(&self, machine: MachineId) {
        self.machine(machine).resume();
    }

    /// Makes each task poll occupy the machine's processor for `cost`. Zero restores normal speed.
    pub fn set_poll_cost(&self, machine: MachineId, cost: Duration) {
        self.machine(machine).set_poll_cost(cost);
    }

    /// Sets the rate of a machine's clocks and timers. `ClockRate::Drift(0)` restores the normal rate, but keeps the
    /// accumulated offset.
    pub fn set_clock_rate(&self, machine: MachineId, rate: ClockRate) {
        let by = match rate {
            ClockRate::Frozen => u64::MAX,
            ClockRate::Drift(gain) => u64::from(gain.cast_unsigned()),
        };
        self.machine(machine).change_clock(1, by, |clock, now| clock.set_rate(now, rate));
    }

    /// Freezes a machine's wall clock, or resumes it from its current value.
    pub fn freeze_wall_clock(&self, machine: MachineId, frozen: bool) {
        self.machine(machine).change_clock(2, frozen.into(), |clock, now| clock.freeze_wall(now, frozen));
    }

    /// Moves a machine's wall clock by `by_nanos` nanoseconds.
    pub fn jump_wall_clock(&self, machine: MachineId, by_nanos: i64) {
        let by = by_nanos.cast_unsigned();
        self.machine(machine).change_clock(3, by, |clock, now| clock.jump_wall(now, by_nanos));
    }

    /// Returns a machine's monotonic time in nanoseconds, without counting as a reading of its process.
    pub fn monotonic_time(&self, machine: MachineId) -> u64 {
        self.machine(machine).clock.monotonic(self.now().0)
    }

    pub fn machine_counters(&self, machine: MachineId) -> MachineCounters {
        self.machine(machine).counters()
    }

    /// Returns the highest value of [`Self::held_bytes`] since the previous call.
    pub fn take_held_peak(&self, machine: MachineId) -> u64 {
        let machine = self.machine(machine);
        machine.held_peak.replace(machine.held_bytes())
    }

    /// Drops all packets from one machine to another, including those in flight.
    pub fn cut(&self, from: MachineId, to: MachineId) {
        self.0.shared.trace(Some(from), TraceKind::Cut, to.0.into(), 0);
        self.0.shared.wire.borrow_mut().cut(from, to);
    }

    pub fn uncut(&self, from: MachineId, to: MachineId) {
        self.0.shared.trace(Some(from), TraceKind::Uncut, to.0.into(), 0);
        self.0.shared.wire.borrow_mut().uncut(from, to);
    }

    /// Records the change of a link impairment in the trace.
    fn trace_link(&self, from: MachineId, to: MachineId, change: &str) {
        let hash = xxhash_rust::xxh3::xxh3_64(change.as_bytes());
        self.0.shared.trace(Some(from), TraceKind::LinkChanged, to.0.into(), hash);
    }

    /// Sets the packet loss probability for one direction of a link.
    pub fn set_loss(&self, from: MachineId, to: MachineId, probability: f64) {
        self.trace_link(from, to, &format!("loss {probability}"));
        self.0.shared.wire.borrow_mut().set_loss(from, to, probability);
    }

    /// Sets the probability that one node drops a frame for another. See [`warren_platform::Platform::drops_frame`].
    pub fn set_frame_loss(&self, from: MachineId, to: MachineId, probability: f64) {
        self.trace_link(from, to, &format!("frame loss {probability}"));
        self.machine(from).frame_loss.set(self.machine(to).node, probability);
    }

    /// Returns the number of frames that [`Self::set_frame_loss`] has dropped.
    pub fn frames_dropped(&self, from: MachineId, to: MachineId) -> u64 {
        self.machine(from).frame_loss.dropped(self.machine(to).node)
    }

    /// Sets the packet duplication probability for one direction of a link.
    pub fn set_duplicate(&self, from: MachineId, to: MachineId, probability: f64) {
        self.trace_link(from, to, &format!("duplicate {probability}"));
        self.0.shared.wire.borrow_mut().set_duplicate(from, to, probability);
    }

    /// Adds latency to one direction of a link. Each segment gets a random delay from `extra`, so a wide range also
    /// reorders segments. An empty range at zero removes the added latency.
    pub fn set_extra_latency(&self, from: MachineId, to: MachineId, extra: Range<Duration>) {
        self.trace_link(from, to, &format!("latency {extra:?}"));
        self.0.shared.wire.borrow_mut().set_latency(from, to, extra);
    }

    /// Sets or removes packet reordering for one direction of a link.
    pub fn set_reorder(&self, from: MachineId, to: MachineId, reorder: Option<Reorder>) {
        self.trace_link(from, to, &format!("reorder {reorder:?}"));
        self.0.shared.wire.borrow_mut().set_reorder(from, to, reorder);
    }

    /// Sets or removes the bandwidth limit for one direction of a link.
    pub fn set_bandwidth(&self, from: MachineId, to: MachineId, bandwidth: Option<Bandwidth>) {
        self.trace_link(from, to, &format!("bandwidth {bandwidth:?}"));
        self.0.shared.wire.borrow_mut().set_bandwidth(from, to, bandwidth);
    }

    pub fn link(&self, from: MachineId, to: MachineId) -> LinkCounters {
        self.0.shared.wire.borrow().counters(from, to)
    }

    /// Returns the number of packets dropped by cuts. [`Self::link`] reports random loss separately.
    pub fn packets_dropped(&self, from: MachineId, to: MachineId) -> u64 {
        self.link(from, to).cut
    }

    /// Fails every established stream between two machines with `ConnectionReset` at both ends, without sending
    /// packets. Returns the number of streams.
    pub fn reset_streams(&self, a: MachineId, b: MachineId) -> usize {
        let at_a = self.machine(a).kernel.with(|stack| stack.break_streams(b));
        let at_b = self.machine(b).kernel.with(|stack| stack.break_streams(a));
        let broken = at_a.max(at_b);
        self.0.shared.trace(Some(a), TraceKind::StreamsReset, b.0.into(), broken as u64);
        broken
    }

    /// Returns the handle for injecting faults into a machine's disk.
    pub fn disk(&self, machine: MachineId) -> SimDiskControl {
        SimDiskControl::new(Rc::clone(&self.machine(machine).disk))
    }

    /// Sets how a power loss treats the machine's unsynced data.
    pub fn set_power_loss_policy(&self, machine: MachineId, policy: PowerLoss) {
        self.machine(machine).disk.set_policy(policy);
    }

    /// Enables a planted bug in all processes. `None` disables it.
    pub fn set_sabotage(&self, sabotage: Option<Sabotage>) {
        self.0.shared.sabotage.set(sabotage);
    }

    pub(super) fn message_hooks(&self) -> &MessageHooks {
        &self.0.shared.message_hooks
    }

    /// Sets the multiplier for the probability of each chaos point. 0 disables chaos points.
    pub fn set_chaos(&self, rate: f64) {
        self.0.shared.chaos.set_rate(rate);
    }

    /// Sets [`warren_platform::Platform::paging_divisor`] for all processes.
    pub fn set_paging_divisor(&self, divisor: u64) {
        self.0.shared.paging_divisor.set(divisor);
    }

    /// Returns how often each chaos point was reached and fired, in declaration order.
    pub fn chaos(&self) -> Vec<(Chaos, ChaosCount)> {
        self.0.shared.chaos.counts()
    }

    /// Adds an event of the workload or its recorder to the trace.
    pub fn trace(&self, machine: Option<MachineId>, a: u64, b: u64) {
        self.0.shared.trace(machine, TraceKind::Client, a, b);
    }

    /// Returns the trace hash and the number of events so far.
    pub fn trace_hash(&self) -> (u64, u64) {
        self.0.shared.trace.hash()
    }

    /// Takes the recorded events; empty unless [`WorldConfig::trace`] is [`TraceMode::Record`].
    pub fn take_trace(&self) -> Vec<TraceEvent> {
        self.0.shared.trace.take()
    }

    /// Discards the recorded trace events, and keeps only the hash from now on.
    pub fn stop_recording_trace(&self) {
        self.0.shared.trace.stop_recording();
    }

    /// Takes the captured packets in send order. The result is empty unless [`WorldConfig::capture`] is set.
    pub fn take_packets(&self) -> Vec<Packet> {
        self.0.shared.wire.borrow_mut().take_captured()
    }
}
