//! The platform of a simulated process: network, disk, clocks, randomness and tasks.
//!
//! It models a single-threaded process whose tasks, timers, streams and open files end with it. Name resolution is
//! instant and always correct. Each machine has its own random stream, so its numbers do not depend on how many other
//! machines exist.
//!
//! Not modelled: slow, stale or wrong DNS, limits on files, sockets, memory or tasks, threads, and signals other than a
//! kill or a stop request.

use std::{future::Future, io, rc::Rc, time::Duration};

use ferret_events::{Nanos, broker_steps::StepClass};
use tokio::task::AbortHandle;
use warren_platform::{Chaos, LossPoint, NodeId, Observation, Platform, QueuedMessage, Sabotage, SentMessage};

use super::{
    MachineId, SimDisk, SimListener, SimStream, TraceKind,
    machine::Process,
    net::{dial, listen},
    stable_hash,
};

/// The interface through which one incarnation of a broker or client process accesses the simulation.
#[derive(Clone)]
pub struct SimPlatform {
    process: Rc<Process>,
    disk: SimDisk,
}

impl SimPlatform {
    pub(super) fn new(process: Rc<Process>, disk: SimDisk) -> Self {
        Self { process, disk }
    }

    /// Completes when a graceful shutdown of the process is requested.
    pub fn told_to_stop(&self) -> impl Future<Output = ()> + 'static {
        let process = Rc::clone(&self.process);
        async move { process.stop_requested().await }
    }

    /// The machine that the process runs on.
    pub fn machine(&self) -> MachineId {
        self.process.machine.id
    }

    /// Returns whether the machine has been upgraded to the newer program. See [`super::World::upgrade`].
    pub fn is_upgraded(&self) -> bool {
        self.process.machine.upgraded.get()
    }

    /// Returns the machine's host name.
    pub fn name(&self) -> &str {
        &self.process.machine.name
    }

    /// Returns the true time since the start of the simulation, ignoring clock faults.
    pub fn nanos(&self) -> Nanos {
        Nanos(self.process.machine.now())
    }

    /// Drops all current connections of the machine without notifying peers. New connections work normally.
    pub fn unplug(&self) {
        self.process.machine.kernel.with(super::net::Stack::unplug);
    }

    /// Starts to connect, and returns before the handshake has ended.
    pub fn dial(&self, address: &str) -> io::Result<SimStream> {
        let (host, port) = split_host_port(address)?;
        let machine = &self.process.machine;
        let to = machine.world.resolve(host).ok_or_else(|| {
            io::Error::new(io::ErrorKind::NotFound, format!("there is no machine called {host} in this world"))
        })?;
        Ok(dial(Rc::clone(machine), to, port))
    }

    /// Adds an event of the workload to the trace.
    pub fn trace(&self, a: u64, b: u64) {
        self.process.machine.world.trace(Some(self.machine()), TraceKind::Client, a, b);
    }

    /// Records a step of this node, if the run records steps. Returns whether a fault aims at it. No task of the node
    /// is then polled until the fault has begun.
    pub fn report_step(&self, class: StepClass) -> bool {
        self.process.machine.report_step(class)
    }

    /// Returns the hash of the whole simulation's trace so far.
    pub fn trace_hash(&self) -> u64 {
        self.process.machine.world.trace_hash()
    }
}

impl Platform for SimPlatform {
    type Stream = SimStream;
    type Listener = SimListener;
    type Disk = SimDisk;

    fn node(&self) -> NodeId {
        self.process.machine.node
    }

    fn disk(&self) -> &SimDisk {
        &self.disk
    }

    async fn listen(&self, address: &str) -> io::Result<SimListener> {
        let (_, port) = split_host_port(address)?;
        listen(Rc::clone(&self.process.machine), port)
    }

    async fn connect(&self, address: &str) -> io::Result<SimStream> {
        let stream = self.dial(address)?;
        stream.connected().await?;
        Ok(stream)
    }

    fn now(&self) -> Duration {
        let machine = &self.process.machine;
        Duration::from_nanos(machine.clock.read_monotonic(machine.now()))
    }

    fn wall(&self) -> Duration {
        let machine = &self.process.machine;
        Duration::from_nanos(machine.clock.read_wall(machine.now()))
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        self.process.machine.sleep(duration)
    }

    fn sleep_periodic(&self, period: Duration) -> impl Future<Output = ()> + 'static {
        self.process.machine.sleep_periodic(period)
    }

    fn report_next_work(&self, delay: impl FnOnce() -> Duration) {
        let world = &self.process.machine.world;
        world.rest.report(world.now(), delay);
    }

    fn random(&self) -> u64 {
        self.process.machine.rng.borrow_mut().next()
    }

    fn holds(&self, bytes: u64) {
        self.process.held_bytes.set(bytes);
        self.process.machine.held_peak.update(|peak| peak.max(bytes));
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) -> AbortHandle {
        self.process.spawn(name, Box::pin(task))
    }

    fn observe(&self, observation: Observation) {
        // Ignore observations from the destructors of a process that has ended.
        if !self.process.is_alive() {
            return;
        }
        let machine = &self.process.machine;
        machine.world.trace(Some(machine.id), TraceKind::Observation, stable_hash(&observation), 0);
        if machine.world.steps.follows_platform() {
            machine.report_transition(&observation);
        }
        machine.world.observe(machine.node, observation);
    }

    fn observe_send(&self, message: SentMessage) {
        let machine = &self.process.machine;
        if machine.world.steps.follows_platform() {
            machine.report_send(message);
        }
    }

    fn paging_divisor(&self) -> u64 {
        self.process.machine.world.paging_divisor.get()
    }

    fn drops_frame(&self, peer: NodeId) -> bool {
        let machine = &self.process.machine;
        machine.frame_loss.drops(peer, &mut machine.rng.borrow_mut())
    }

    fn chance(&self, point: Chaos) -> bool {
        let machine = &self.process.machine;
        let fires = machine.world.chaos.should_fire(point);
        if fires {
            machine.world.trace(Some(machine.id), TraceKind::ChaosPoint, point as u64, 0);
        }
        fires
    }

    fn sabotaged(&self, sabotage: Sabotage) -> bool {
        self.process.machine.world.sabotage.get() == Some(sabotage)
    }

    fn observe_message(&self, message: QueuedMessage<'_>) {
        if let Some(observe) = self.process.machine.world.message_hooks.observe.get() {
            observe(message);
        }
    }

    fn loss_point(&self) -> Option<LossPoint> {
        self.process.machine.world.message_hooks.destroy.get().map(|(point, _)| *point)
    }

    fn destroys(&self, message: QueuedMessage<'_>) -> bool {
        self.process.machine.world.message_hooks.destroy.get().is_some_and(|(_, selects)| selects(message))
    }
}

/// Parses an address of the form `host:port`.
fn split_host_port(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("`{address}` is not host:port")))
}
