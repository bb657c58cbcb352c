//! A simulated machine: a kernel that runs for the whole simulation, and a process that can stop and restart.
//!
//! Besides start and exit, it models:
//! - Kill: all tasks are dropped immediately, the kernel closes the process's sockets, and the page cache survives.
//! - Power loss: the kernel discards its network state without sending anything, then the tasks are dropped, then the
//!   disk loses unsynced data.
//! - Pause: the process's tasks are not polled and their timers fire late, while the kernel keeps running.
//!
//! See also the slow [processor](super::processor) and the [clocks](super::clock). Not modelled: a kill in the middle
//! of a poll, and memory limits.

mod process;

use std::{
    cell::{Cell, OnceCell, RefCell},
    future::{Future, poll_fn},
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

pub(super) use process::Process;
use tokio::task::AbortHandle;
use warren_platform::NodeId;

use super::{
    ClockCounters, LocalBoxFuture, MachineId, ProcessorCounters, SimDisk, SimPlatform, TraceKind,
    clock::Clock,
    disk::DiskState,
    frame_loss::FrameLoss,
    net::{Arrival, Departure, Kernel, Segment},
    processor::Processor,
    rng::SimRng,
    timers::Sleep,
    world::Shared,
};

pub(super) type Boot = Box<dyn Fn(SimPlatform) -> LocalBoxFuture<'static, ()>>;

/// Counters of a machine's process starts, task polls and fault effects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MachineCounters {
    pub starts: u64,
    /// Task polls that were deferred because the process was paused.
    pub polls_held: u64,
    /// Task polls that ran.
    pub polls: u64,
    pub processor: ProcessorCounters,
    pub clock: ClockCounters,
}

pub(super) struct Machine {
    pub(super) id: MachineId,
    pub(super) name: String,
    pub(super) node: NodeId,
    pub(super) world: Rc<Shared>,
    pub(super) kernel: Kernel,
    pub(super) disk: Rc<DiskState>,
    pub(super) rng: RefCell<SimRng>,
    pub(super) clock: Clock,
    pub(super) frame_loss: FrameLoss,
    processor: Processor,
    boot: Boot,
    process: RefCell<Option<Rc<Process>>>,
    powered: Cell<bool>,
    /// Whether the kernel should start the process the next time it is polled.
    start_due: Cell<bool>,
    exited: Cell<bool>,
    /// Whether the newer version of the program is installed on this machine.
    pub(super) upgraded: Cell<bool>,
    paused: Cell<bool>,
    /// The wakers of tasks that became ready while the process was paused.
    paused_wakers: RefCell<Vec<Waker>>,
    /// While the process is held at a [step](crate::steps): the wakers of the tasks that are ready.
    held: RefCell<Option<Vec<Waker>>>,
    /// The name of the task that was polled last.
    pub(super) running_task: Cell<&'static str>,
    counters: Cell<MachineCounters>,
    /// The most message bytes that a process has held since the last sample.
    pub(super) held_peak: Cell<u64>,
    /// The abort handle of an empty task. Returned when a process that has already ended tries to spawn a task.
    noop_abort_handle: OnceCell<AbortHandle>,
}

/// The number and the host name of a machine, and the node id that its process sees.
pub(super) struct Identity {
    pub id: MachineId,
    pub name: String,
    pub node: NodeId,
}

impl Machine {
    pub(super) fn new(
        Identity { id, name, node }: Identity,
        world: Rc<Shared>,
        kernel: Kernel,
        disk: DiskState,
        rng: SimRng,
        boot: Boot,
    ) -> Self {
        Self {
            id,
            name,
            node,
            world,
            kernel,
            disk: Rc::new(disk),
            rng: RefCell::new(rng),
            clock: Clock::new(),
            frame_loss: FrameLoss::default(),
            processor: Processor::default(),
            boot,
            process: RefCell::default(),
            powered: Cell::new(true),
            start_due: Cell::new(true),
            exited: Cell::new(false),
            upgraded: Cell::new(false),
            paused: Cell::new(false),
            paused_wakers: RefCell::default(),
            held: RefCell::default(),
            running_task: Cell::new(""),
            counters: Cell::default(),
            held_peak: Cell::new(0),
            noop_abort_handle: OnceCell::new(),
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.world.now()
    }

    fn trace(&self, kind: TraceKind, a: u64) {
        self.world.trace(Some(self.id), kind, a, 0);
    }

    pub(super) fn held_bytes(&self) -> u64 {
        let process = self.process.borrow();
        process.as_ref().filter(|process| process.is_alive()).map_or(0, |process| process.held_bytes.get())
    }

    pub(super) fn counters(&self) -> MachineCounters {
        MachineCounters { processor: self.processor.counters(), clock: self.clock.counters(), ..self.counters.get() }
    }

    /// Sets the CPU time that each task poll takes.
    pub(super) fn set_poll_cost(&self, cost: Duration) {
        self.trace(TraceKind::ProcessorSlowed, cost.as_nanos() as u64);
        self.processor.set_cost(self.now(), cost);
        self.kernel.with(|stack| stack.wake_kernel());
    }

    /// Applies `change` to the clocks, and wakes all tasks so that they reschedule their timers.
    pub(super) fn change_clock(&self, what: u64, by: u64, change: impl FnOnce(&Clock, u64)) {
        self.world.trace(Some(self.id), TraceKind::ClockChanged, what, by);
        change(&self.clock, self.now());
        let process = self.process.borrow().clone();
        if let Some(process) = process {
            process.wake_all();
        }
    }

    /// Waits until this machine's monotonic clock has advanced by `duration`.
    pub(super) fn sleep(self: &Rc<Self>, duration: Duration) -> impl Future<Output = ()> + 'static {
        let length = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let deadline = self.clock.monotonic(self.now()).saturating_add(length);
        let mut changes = self.clock.changes();
        let first = if changes == 0 { duration } else { self.clock.true_wait(length) };
        let machine = Rc::clone(self);
        let sleep = self.world.sleep(first);
        async move {
            let mut sleep = pin!(sleep);
            poll_fn(move |context| {
                loop {
                    if changes == machine.clock.changes() {
                        ready!(sleep.as_mut().poll(context));
                    }
                    // The clock rate has never changed, so the timer fired at the correct time.
                    if machine.clock.changes() == 0 {
                        return Poll::Ready(());
                    }
                    let left = deadline.saturating_sub(machine.clock.monotonic(machine.now()));
                    if left == 0 {
                        machine.clock.timer_fired();
                        return Poll::Ready(());
                    }
                    changes = machine.clock.changes();
                    sleep.set(machine.world.sleep(machine.clock.true_wait(left)));
                }
            })
            .await;
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.start_due.get() || self.process.borrow().as_ref().is_some_and(|process| process.is_alive())
    }

    pub(super) fn has_exited(&self) -> bool {
        self.exited.get()
    }

    /// Powers the machine on and schedules its process to start. Does nothing if the process is running.
    pub(super) fn start(&self) {
        if self.is_running() {
            return;
        }
        self.powered.set(true);
        self.exited.set(false);
        self.resume();
        self.start_due.set(true);
        self.kernel.with(|stack| stack.wake_kernel());
    }

    /// Kills the process, like `SIGKILL`. Does nothing if it is not running.
    pub(super) fn kill(&self) {
        if !self.is_running() {
            return;
        }
        self.trace(TraceKind::ProcessKilled, 0);
        self.end_process();
        let now = self.now();
        self.kernel.with(|stack| stack.process_ended(now));
    }

    /// Requests a graceful shutdown of the process, like `SIGTERM`. Does nothing if it is not running.
    pub(super) fn request_stop(&self) {
        if let Some(process) = &*self.process.borrow() {
            process.request_stop();
        }
    }

    /// Simulates a power loss: ends the process, and discards network state and unsynced data.
    pub(super) fn power_off(&self) {
        if !self.powered.replace(false) {
            return;
        }
        self.trace(TraceKind::PowerLost, 0);
        // Clear the network stack first, so that the process's destructors cannot send any packets.
        self.kernel.with(|stack| stack.power_lost());
        self.end_process();
        self.kernel.with(|stack| stack.power_lost());
        self.disk.lose_power();
    }

    /// Drops the process and all its tasks immediately.
    pub(super) fn end_process(&self) {
        self.start_due.set(false);
        self.paused_wakers.take();
        self.processor.clear();
        let process = self.process.take();
        if let Some(process) = process {
            process.end();
        }
    }

    /// Stops the process until [`Self::release`]. Unlike a pause, this is no fault.
    pub(super) fn hold(&self) {
        self.held.borrow_mut().get_or_insert_default();
    }

    pub(super) fn release(&self) {
        self.held.take().into_iter().flatten().for_each(Waker::wake);
    }

    pub(super) fn pause(&self) {
        if !self.paused.replace(true) {
            self.trace(TraceKind::Paused, 0);
        }
    }

    pub(super) fn resume(&self) {
        if self.paused.replace(false) {
            self.trace(TraceKind::Resumed, self.counters.get().polls_held);
            for waker in self.paused_wakers.take() {
                waker.wake();
            }
        }
    }

    /// Runs the machine's kernel task until the simulation ends.
    pub(super) async fn run(self: Rc<Self>) {
        #[expect(clippy::disallowed_methods, reason = "this is the kernel, below the platform")]
        let spare = tokio::task::spawn_local(async {});
        self.noop_abort_handle.get_or_init(|| spare.abort_handle());
        let mut timer = KernelTimer::new(&self.world);
        let mut out = Vec::new();
        poll_fn(|context| {
            self.world
                .catch_panic("kernel", || self.poll_kernel(context, &mut timer, &mut out))
                .unwrap_or(Poll::Ready(()))
        })
        .await
    }

    /// Handles the arrival of the packet identified by `token`.
    pub(super) fn arrive(&self, token: u64) {
        let powered = self.powered.get();
        let arrival = self.world.wire.borrow_mut().arrive(self.now(), token, powered);
        let (kind, segment) = match arrival {
            Arrival::Cut(segment) => (TraceKind::PacketCut, segment),
            Arrival::Delivered(segment) if powered => (TraceKind::PacketReceived, segment),
            Arrival::Delivered(segment) => (TraceKind::PacketUnheard, segment),
        };
        self.world.trace(Some(self.id), kind, segment.trace_a(), segment.trace_b());
        if kind == TraceKind::PacketReceived {
            self.receive_segment(segment);
        }
    }

    fn receive_segment(&self, segment: Segment) {
        let now = self.now();
        self.kernel.with(|stack| stack.receive(now, segment, || self.world.next_connection_id()));
    }

    /// Runs the kernel once: starts the process if requested, sends pending segments and sets the timer.
    fn poll_kernel(
        self: &Rc<Self>,
        context: &mut Context<'_>,
        timer: &mut KernelTimer,
        out: &mut Vec<Segment>,
    ) -> Poll<()> {
        self.kernel.with(|stack| stack.set_kernel_waker(context.waker()));
        if self.start_due.take() {
            self.boot();
        }
        loop {
            let now = self.now();
            let flushed = self.kernel.with(|stack| stack.flush(now, out));
            let deadline = earlier(flushed, self.forward_delayed(now));
            let deadline = earlier(deadline, self.processor.grant(now));
            if out.is_empty() && !timer.poll_deadline(&self.world, deadline, context) {
                return Poll::Pending;
            }
            for segment in out.drain(..) {
                self.send(segment);
            }
        }
    }

    /// Releases the delayed packets that are now due, and returns when the next is due. This also happens without
    /// power, because the packets have already left the machine.
    fn forward_delayed(&self, now: u64) -> Option<u64> {
        let mut wire = self.world.wire.borrow_mut();
        while let Some((token, to)) = wire.pop_due(self.id, now) {
            self.world.transit.borrow_mut().depart(now, token, to);
        }
        wire.next_due_time(self.id)
    }

    fn send(&self, segment: Segment) {
        if !self.powered.get() {
            return;
        }
        let a = segment.trace_a();
        let b = segment.trace_b();
        let to = segment.to;
        let trace = |kind| self.world.trace(Some(self.id), kind, a, b);
        if to == self.id {
            // Loopback has no loss and no latency.
            trace(TraceKind::PacketReceived);
            self.receive_segment(segment);
            return;
        }
        let now = self.now();
        let departure = self.world.wire.borrow_mut().depart(now, segment);
        let transmit = |token| self.world.transit.borrow_mut().depart(now, token, to);
        match departure {
            Departure::Cut => trace(TraceKind::PacketCut),
            Departure::Lost => trace(TraceKind::PacketLost),
            Departure::Overflowed => trace(TraceKind::PacketOverflowed),
            Departure::Delayed => trace(TraceKind::PacketHeldUp),
            Departure::Once(token) => {
                trace(TraceKind::PacketSent);
                transmit(token);
            }
            Departure::Twice(first, second) => {
                trace(TraceKind::PacketDuplicated);
                transmit(first);
                transmit(second);
            }
        }
    }

    fn boot(self: &Rc<Self>) {
        let mut counters = self.counters.get();
        counters.starts += 1;
        self.counters.set(counters);
        self.trace(TraceKind::ProcessStarted, counters.starts);
        let process = Rc::new(Process::new(Rc::clone(self)));
        *self.process.borrow_mut() = Some(Rc::clone(&process));
        let platform = SimPlatform::new(Rc::clone(&process), SimDisk(Rc::clone(&self.disk)));
        let machine = Rc::clone(self);
        process.spawn(
            "main",
            Box::pin(async move {
                (machine.boot)(platform).await;
                machine.exit();
            }),
        );
    }

    /// Cleans up after the process exits by itself.
    fn exit(&self) {
        self.trace(TraceKind::ProcessExited, 0);
        self.exited.set(true);
        self.end_process();
        let now = self.now();
        self.kernel.with(|stack| stack.process_ended(now));
    }
}

fn earlier(a: Option<u64>, b: Option<u64>) -> Option<u64> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    }
}

/// A single timer for many deadlines, which fires no later than the earliest. Kernels use it for stream timers, and the
/// network for packet arrivals.
pub(super) struct KernelTimer {
    sleep: Sleep,
    armed: Option<u64>,
}

impl KernelTimer {
    pub(super) fn new(world: &Shared) -> Self {
        Self { sleep: world.sleep(Duration::ZERO), armed: Some(0) }
    }

    /// Arms the timer for `deadline`, unless it is set for an earlier time. Returns whether it has fired.
    pub(super) fn poll_deadline(&mut self, world: &Shared, deadline: Option<u64>, context: &mut Context<'_>) -> bool {
        if let Some(deadline) = deadline
            && self.armed.is_none_or(|armed| deadline < armed)
        {
            self.sleep.reset(deadline.max(world.now()));
            self.armed = Some(deadline);
        }
        let fired = self.armed.is_some() && Pin::new(&mut self.sleep).poll(context).is_ready();
        if fired {
            self.armed = None;
        }
        fired
    }
}
