//! Steps a supervisor from a task of the simulation, and presents its connections as streams.
//!
//! The task sleeps until a timer of a program is due, or until something is sent to a program. Every byte that passes
//! enters the trace.

mod connection;
mod container;
mod idle;
mod machine;
mod relay;
mod upstream;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::poll_fn,
    mem,
    rc::Rc,
    task::{Poll, Waker},
    time::Duration,
};

use ferret_events::Nanos;
use ferret_sim::{SimPlatform, SimStream, Socket, without_watchdog};
use ferret_supervisor::{ConnectionId, Event, Session};
use tokio::sync::Notify;
use warren_platform::Platform;

pub use self::{connection::Connection, machine::Machine, relay::relay, upstream::errno};
pub(crate) use self::{container::container_of, idle::Idle, upstream::Dialled};
use crate::driver::{idle::Suspensions, upstream::simulated_timeouts};

pub struct Driver {
    supervisor: RefCell<Session>,
    /// The time of the programs.
    clock: Box<dyn Fn() -> Nanos>,
    readers: RefCell<BTreeMap<ConnectionId, Waker>>,
    writers: RefCell<BTreeMap<ConnectionId, Waker>>,
    /// The simulated socket of each connection.
    sockets: RefCell<BTreeMap<ConnectionId, Socket>>,
    changed: Notify,
    /// When bytes last passed a connection.
    last_traffic: Cell<Nanos>,
    suspensions: RefCell<Suspensions>,
}

/// The part that reacts to what the programs do.
pub trait Observer {
    /// Handles any event but [`Event::Readable`].
    fn on_event(self: &Rc<Self>, event: Event);

    /// A program has begun to listen on `port`.
    fn on_listen(self: &Rc<Self>, _port: u16) {}

    /// A connection has new data. A task that reads it has been woken.
    fn on_readable(&self, _connection: ConnectionId) {}

    fn before_step(&self) {}

    /// A step has ended with this reading of the programs' monotonic clock. Its events follow.
    fn on_step_end(&self, _monotonic_time: Duration) {}

    fn after_step(self: &Rc<Self>) {}
}

impl Driver {
    pub fn new(supervisor: Session, clock: impl Fn() -> Nanos + 'static) -> Rc<Self> {
        Rc::new(Self {
            supervisor: supervisor.into(),
            clock: Box::new(clock),
            readers: RefCell::default(),
            writers: RefCell::default(),
            sockets: RefCell::default(),
            changed: Notify::new(),
            last_traffic: Cell::default(),
            suspensions: RefCell::default(),
        })
    }

    pub fn now(&self) -> Nanos {
        (self.clock)()
    }

    pub fn last_traffic(&self) -> Nanos {
        self.last_traffic.get()
    }

    /// Steps the supervisor until it fails.
    pub async fn run(&self, platform: &SimPlatform, observer: &Rc<impl Observer>) -> ferret_supervisor::Error {
        loop {
            observer.before_step();
            let now = Duration::from_nanos(self.now().0);
            let step = match self.call(|supervisor| supervisor.step(now)) {
                Ok(step) => step,
                Err(error) => return error,
            };
            observer.on_step_end(step.monotonic_time);
            for event in step.events {
                match event {
                    Event::Readable(id) => {
                        self.readers.borrow_mut().remove(&id).into_iter().for_each(Waker::wake);
                        observer.on_readable(id);
                    }
                    other => observer.on_event(other),
                }
            }
            step.reconfigured.into_iter().for_each(|id| self.copy_timeouts(id));
            step.listened.into_iter().for_each(|port| observer.on_listen(port));
            observer.after_step();
            self.writers.take().into_values().for_each(Waker::wake);
            // A proxy must see a frame before its process goes on, so that a crash can come right after the frame.
            yield_to_woken_tasks().await;
            match step.next.map(|due| self.next_step(now, due).saturating_sub(now)) {
                Some(Duration::ZERO) => {}
                Some(wait) => tokio::select! {
                    biased;
                    () = self.changed.notified() => {}
                    () = platform.sleep(wait.min(Duration::from_secs(86_400))) => {}
                },
                None => self.changed.notified().await,
            }
        }
    }

    /// Gives or withdraws the permission to suspend the programs.
    pub fn set_idle(&self, idle: Option<Idle>) {
        if self.suspensions.borrow_mut().permit(idle, Duration::from_nanos(self.now().0)) {
            self.changed.notify_one();
        }
    }

    /// Returns how often a wake-up has been postponed.
    pub fn suspensions(&self) -> u64 {
        self.suspensions.borrow().count
    }

    fn next_step(&self, now: Duration, due: Duration) -> Duration {
        let last_traffic = Duration::from_nanos(self.last_traffic().0);
        let next_work = |postponed| self.call(|supervisor| supervisor.next_work(postponed));
        self.suspensions.borrow_mut().next_step(now, due, last_traffic, next_work)
    }

    /// Makes `stream` follow the timeouts that the program sets on its socket `id`.
    pub fn share_timeouts(&self, id: ConnectionId, stream: &SimStream) {
        self.sockets.borrow_mut().insert(id, stream.socket());
        self.copy_timeouts(id);
    }

    fn copy_timeouts(&self, id: ConnectionId) {
        if let Some(socket) = self.sockets.borrow().get(&id)
            && let Some(timeouts) = self.call(|supervisor| supervisor.timeouts(id))
        {
            socket.set_timeouts(simulated_timeouts(timeouts));
        }
    }

    /// Calls the supervisor. Any call can take long, because it may be the first that the programs must execute.
    pub fn call<T>(&self, act: impl FnOnce(&mut Session) -> T) -> T {
        without_watchdog(|| act(&mut self.supervisor.borrow_mut()))
    }

    /// Calls `act`, and makes the task step the supervisor.
    pub fn change<T>(&self, act: impl FnOnce(&mut Session) -> T) -> T {
        self.changed.notify_one();
        self.call(|supervisor| {
            supervisor.set_log_time(Duration::from_nanos(self.now().0));
            act(supervisor)
        })
    }
}

/// Moves the calling task to the end of the run queue.
async fn yield_to_woken_tasks() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
