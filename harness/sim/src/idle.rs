//! Skips the ticks in which no timer fires and no packet arrives.
//!
//! Turmoil advances in fixed ticks and does not expose its next timer. So the world notes the deadline of every timer
//! that it creates. A skipped tick only moves the world's clock. The runtime's clock catches up before the next step.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeSet,
    pin::pin,
    task::{Context, Waker},
    time::Duration,
};

use ferret_events::nanos;
use tokio::runtime::Handle;

/// The runtime rounds each deadline up to a multiple of this.
const RESOLUTION_NS: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct IdleTime {
    /// Includes the deadlines of cancelled timers, each of which costs one needless step.
    deadlines: RefCell<BTreeSet<u64>>,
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
        self.deadlines.borrow_mut().extend(at_ns.checked_next_multiple_of(RESOLUTION_NS));
    }

    /// Skips the tick that starts at `now_ns`, unless a timer fires in it. Returns whether it was skipped.
    pub(super) fn try_skip(&self, now_ns: u64, tick_ns: u64) -> bool {
        let is_idle = self.runtime.get().is_some()
            && tick_ns.is_multiple_of(RESOLUTION_NS)
            && self.deadlines.borrow().first().is_none_or(|next| *next >= now_ns + tick_ns);
        if is_idle {
            self.skipped_ns.update(|skipped| skipped + tick_ns);
            self.lag_ns.update(|lag| lag + tick_ns);
        }
        is_idle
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
        while deadlines.first().is_some_and(|first| *first < now_ns) {
            deadlines.pop_first();
        }
    }

    /// Converts a time of turmoil to a time of the world.
    pub(super) fn world_time(&self, elapsed: Duration) -> u64 {
        nanos(elapsed) + self.skipped_ns.get()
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
}
