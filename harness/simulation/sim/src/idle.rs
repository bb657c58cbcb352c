//! Skips the ticks in which no timer fires and no packet arrives.
//!
//! Turmoil advances in fixed ticks and does not expose its next timer. So the world notes the deadline of every timer
//! that it creates. A skipped tick only moves the world's clock. The runtime's clock catches up before the next step.
//!
//! Code between two ticks can also wake a task. It must then raise the [`WakeSignal`].
//!
//! An application's proxy must create its timers with `Network::sleep`. Each time that a wait compares with the clock
//! must be known to `AppRun::time_to_next_poll`, or the wait ends late.

use std::{
    cell::{Cell, OnceCell, RefCell},
    cmp::Reverse,
    collections::BinaryHeap,
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Wake, Waker},
    time::Duration,
};

use ferret_events::nanos;
use tokio::runtime::Handle;

/// The runtime rounds each deadline up to a multiple of this.
const RESOLUTION_NS: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct IdleTime {
    /// Includes the deadlines of cancelled timers, each of which costs one needless step.
    deadlines: RefCell<BinaryHeap<Reverse<u64>>>,
    pub(super) woken: WakeSignal,
    runtime: OnceCell<Handle>,
    /// The total time that turmoil has not seen.
    skipped_ns: Cell<u64>,
    /// The part of that time that the runtime's clock has not seen either.
    lag_ns: Cell<u64>,
}

impl IdleTime {
    /// Notes a new timer. Call it from a task of the simulation.
    pub(super) fn add_deadline(&self, at_ns: u64) {
        self.runtime.get_or_init(Handle::current);
        self.deadlines.borrow_mut().extend(at_ns.checked_next_multiple_of(RESOLUTION_NS).map(Reverse));
    }

    /// Skips up to `ticks_max` ticks from `now_ns` on, but none in which a task runs. Returns the skipped time.
    pub(super) fn skip(&self, now_ns: u64, tick_ns: u64, ticks_max: u64) -> u64 {
        let can_skip = self.runtime.get().is_some() && tick_ns.is_multiple_of(RESOLUTION_NS);
        if !can_skip || self.woken.0.load(Ordering::Relaxed) {
            return 0;
        }
        let next = self.deadlines.borrow().peek().map_or(u64::MAX, |next| next.0);
        let skipped = ticks_max.min(next.saturating_sub(now_ns) / tick_ns) * tick_ns;
        self.skipped_ns.update(|total| total + skipped);
        self.lag_ns.update(|lag| lag + skipped);
        skipped
    }

    pub(super) fn before_step(&self) {
        let lag = self.lag_ns.take();
        if lag > 0
            && let Some(runtime) = self.runtime.get()
        {
            let _entered = runtime.enter();
            // The first poll moves the clock. A second one would only yield.
            let _ = pin!(tokio::time::advance(Duration::from_nanos(lag))).poll(&mut Context::from_waker(Waker::noop()));
        }
    }

    /// A deadline of exactly `now_ns` stays, because its task runs in the next tick.
    pub(super) fn after_step(&self, now_ns: u64) {
        let mut deadlines = self.deadlines.borrow_mut();
        while deadlines.peek().is_some_and(|next| next.0 < now_ns) {
            deadlines.pop();
        }
        self.woken.0.store(false, Ordering::Relaxed);
    }

    /// Converts a time of turmoil to a time of the world.
    pub(super) fn world_time(&self, elapsed: Duration) -> u64 {
        nanos(elapsed) + self.skipped_ns.get()
    }
}

/// Keeps the next tick from being skipped, because a task is ready to run.
#[derive(Clone, Default)]
pub struct WakeSignal(Arc<AtomicBool>);

impl WakeSignal {
    pub fn raise(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Runs `task`, and raises the signal each time it is woken. The result must be spawned as a separate task.
    pub async fn watch(self, task: impl Future<Output = ()>) {
        let waker = poll_fn(|context| context.waker().clone().into()).await;
        let waker = Waker::from(Arc::new(WatchedWaker { signal: self, waker }));
        let mut task = pin!(task);
        poll_fn(|_| task.as_mut().poll(&mut Context::from_waker(&waker))).await;
    }
}

struct WatchedWaker {
    signal: WakeSignal,
    waker: Waker,
}

impl Wake for WatchedWaker {
    fn wake(self: Arc<Self>) {
        self.signal.raise();
        self.waker.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use warren_platform::Platform;

    use super::*;
    use crate::{World, WorldConfig};

    #[test]
    fn timers_fire_on_time_although_most_ticks_are_skipped() {
        for tick in [1, 5].map(Duration::from_millis) {
            let world = World::new(WorldConfig { tick, ..WorldConfig::default() }, Rc::new(|_, _, _| {}));
            let woken = Rc::new(RefCell::new(Vec::new()));
            let times = Rc::clone(&woken);
            world.add_client("sleeper", move |platform| {
                let times = Rc::clone(&times);
                Box::pin(async move {
                    for micros in [1_000, 4_000, 300, 70_000, 5_000_000] {
                        platform.sleep(Duration::from_micros(micros)).await;
                        times.borrow_mut().push(platform.now().as_millis());
                    }
                })
            });
            let mut steps = 0;
            while world.now().seconds() < 6.0 {
                if !world.skip_idle_tick() {
                    world.step().unwrap();
                    steps += 1;
                }
            }
            assert_eq!(*woken.borrow(), [1, 5, 6, 76, 5076]);
            assert!(steps <= 6, "{steps} steps");
        }
    }

    #[test]
    fn a_jump_ends_at_its_limit_at_a_timer_and_at_a_wake_from_outside() {
        let world = World::new(WorldConfig::default(), Rc::new(|_, _, _| {}));
        let notify = Rc::new(tokio::sync::Notify::new());
        let notified = Rc::clone(&notify);
        let signal = world.wake_signal();
        world.add_client("waiter", move |platform| {
            let notified = Rc::clone(&notified);
            Box::pin(signal.clone().watch(async move {
                notified.notified().await;
                platform.sleep(Duration::from_secs(60)).await;
            }))
        });
        world.step().unwrap();
        assert_eq!(world.skip_idle_ticks(999), Duration::from_millis(999));
        notify.notify_one();
        assert_eq!(world.skip_idle_ticks(999), Duration::ZERO);
        world.step().unwrap();
        world.skip_idle_ticks(u64::MAX);
        assert_eq!(world.now(), ferret_events::Nanos(61_000_000_000));
    }
}
