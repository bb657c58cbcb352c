//! Runs the tasks of all machines, and moves the clock from one timer to the next.
//!
//! The tasks are in a `LocalSet` of tokio, which polls them in the order in which they were woken. Ferret's runs give
//! the runtime no clock: all their timers are [`Timers`](super::timers::Timers). A tick in which no task is ready and
//! no timer is due can be skipped.
//!
//! An application's proxy must create its timers with `Network::sleep`. Each time that a wait compares with the clock
//! must be known to `AppRun::time_to_next_poll`, or the wait ends late.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
};

use tokio::{runtime::Runtime, task::LocalSet};

use super::world::Shared;

pub(super) struct Executor {
    runtime: Runtime,
    tasks: LocalSet,
    has_ready_tasks: Arc<ReadyFlag>,
    /// Sets `has_ready_tasks`. The `LocalSet` calls it when a task is woken outside a poll, or is left after a batch.
    waker: Waker,
}

struct ReadyFlag(AtomicBool);

impl Wake for ReadyFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

impl Executor {
    /// Creates an executor whose first task is `main`.
    pub(super) fn new(main: impl Future<Output = ()> + 'static) -> Self {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.build().expect("a runtime without I/O needs no resource that can be refused");
        let tasks = LocalSet::new();
        tasks.spawn_local(main);

        let has_ready_tasks = Arc::new(ReadyFlag(AtomicBool::new(true)));
        Self { runtime, tasks, waker: Waker::from(Arc::clone(&has_ready_tasks)), has_ready_tasks }
    }

    /// Runs all tasks up to `end_ns`. The timers of that time fire, and their tasks run in the next call.
    pub(super) fn run_until(&mut self, world: &Shared, end_ns: u64) {
        let Self { runtime, tasks, has_ready_tasks, waker } = self;
        let ReadyFlag(has_ready_tasks) = &**has_ready_tasks;
        has_ready_tasks.store(true, Relaxed);

        runtime.block_on(poll_fn(|context| {
            while !has_ready_tasks.load(Relaxed) {
                let next_ns = world.timers.next_deadline().map_or(end_ns, |deadline| deadline.min(end_ns));
                world.set_clock(next_ns);
                world.timers.fire_until(next_ns);
                if next_ns == end_ns {
                    return Poll::Ready(());
                }
            }

            // One poll runs a batch of tasks. The set never ends, because `main` does not.
            has_ready_tasks.store(false, Relaxed);
            let _ = Pin::new(&mut *tasks).poll(&mut Context::from_waker(waker));
            // The timers at the end of skipped time have not fired yet.
            world.timers.fire_until(world.now());

            // The runtime wakes the tasks that have yielded only after this poll. They must run before time passes.
            context.waker().wake_by_ref();
            Poll::Pending
        }));
    }

    /// Returns for how long no task would run, from now on.
    pub(super) fn idle_ns(&self, world: &Shared) -> u64 {
        // Stored traces depend on which ticks are executed, so the deadline of a cancelled timer counts too.
        if self.has_ready_tasks.0.load(Relaxed) || world.timers.was_due_at(world.now()) {
            return 0;
        }
        world.timers.next_deadline().unwrap_or(u64::MAX).saturating_sub(world.now())
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, rc::Rc, time::Duration};

    use warren_platform::Platform;

    use crate::{World, WorldConfig};

    #[test]
    fn timers_fire_on_time_with_any_tick_although_most_ticks_are_skipped() {
        for tick in [100, 1_000, 1_500, 5_000].map(Duration::from_micros) {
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
                if world.skip_idle_ticks(1).is_zero() {
                    world.step().unwrap();
                    steps += 1;
                }
            }
            assert_eq!(*woken.borrow(), [1, 5, 6, 76, 5076], "with a tick of {tick:?}");
            assert!(steps <= 6, "{steps} steps");
        }
    }

    #[test]
    fn a_jump_ends_at_its_limit_at_a_timer_and_at_a_wake_from_outside() {
        let world = World::new(WorldConfig::default(), Rc::new(|_, _, _| {}));
        let notify = Rc::new(tokio::sync::Notify::new());
        let notified = Rc::clone(&notify);
        world.add_client("waiter", move |platform| {
            let notified = Rc::clone(&notified);
            Box::pin(async move {
                notified.notified().await;
                platform.sleep(Duration::from_secs(60)).await;
            })
        });
        world.step().unwrap();
        assert_eq!(world.skip_idle_ticks(999), Duration::from_millis(999));
        notify.notify_one();
        assert_eq!(world.skip_idle_ticks(999), Duration::ZERO);
        world.step().unwrap();
        world.skip_idle_ticks(u64::MAX);
        assert_eq!(world.now(), ferret_events::Nanos(61_000_000_000));
    }

    #[test]
    fn a_task_that_yields_continues_before_time_passes() {
        let world = World::new(WorldConfig::default(), Rc::new(|_, _, _| {}));
        let finished_at = Rc::new(RefCell::new(None));
        let result = Rc::clone(&finished_at);
        world.add_client("yielder", move |platform| {
            let result = Rc::clone(&result);
            Box::pin(async move {
                for _ in 0..200 {
                    tokio::task::yield_now().await;
                }
                result.replace(Some(platform.now()));
            })
        });
        world.step().unwrap();
        assert_eq!(*finished_at.borrow(), Some(Duration::ZERO));
    }
}
