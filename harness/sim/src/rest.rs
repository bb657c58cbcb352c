//! Stops the periodic timers of all nodes while the whole cluster is idle. The cluster then *rests*.
//!
//! An idle cluster only exchanges heartbeats, and they are most of the cost of a long wait. The timers of
//! `Platform::sleep_periodic` run on a clock that stands still during a rest, so they keep their order, and no node
//! misses a heartbeat. All clocks and all other timers continue, such as those of AMQP heartbeats and consumer
//! timeouts.
//!
//! A rest begins when no node has had work for [`SETTLE_NS`]. It ends when a node gets work, or [`LEAD_NS`] before the
//! earliest deadline that a node has reported.
//!
//! Not modelled: whatever could happen to a heartbeat. The orchestrator must not allow a rest if that matters.
//!
//! A node's reported deadline must cover all work that it does at a tick. Cheaper heartbeats would not replace a rest,
//! because their cost would still grow with the length of the wait.

use std::{cell::Cell, rc::Rc, time::Duration};

use ferret_events::nanos;
use tokio::sync::Notify;

use super::machine::Machine;

/// Every periodic check of a node that follows up on work runs twice in this time, and every node reports in it.
const SETTLE_NS: u64 = 2_000_000_000;
const LEAD_NS: u64 = 1_000_000_000;
/// A longer delay is cut to this, which keeps sums of times from overflowing.
const DELAY_MAX: Duration = Duration::from_hours(24);

#[derive(Default)]
pub(super) struct Rest {
    is_allowed: Cell<bool>,
    /// When a node last had work.
    busy_at: Cell<u64>,
    /// The earliest deadline that was reported since then.
    due: Cell<Option<u64>>,
    current: Cell<Option<Period>>,
    /// The total length of the rests before `current`.
    past_ns: Cell<u64>,
    interrupted: Notify,
}

#[derive(Clone, Copy)]
struct Period {
    from: u64,
    until: u64,
}

impl Rest {
    /// Forbidding a rest ends it, which wakes tasks.
    pub(super) fn allow(&self, now: u64, is_allowed: bool) {
        if self.is_allowed.replace(is_allowed) != is_allowed {
            self.note_work(now);
        }
    }

    /// Notes that a node needs no periodic timer for `delay`.
    pub(super) fn report(&self, now: u64, delay: impl FnOnce() -> Duration) {
        if !self.is_allowed.get() {
            return;
        }
        let reported = now + nanos(delay().min(DELAY_MAX));
        let due = self.due.get().map_or(reported, |due| due.min(reported));
        if due <= now + LEAD_NS {
            return self.note_work(now);
        }
        self.due.set(Some(due));
        if self.current.get().is_none() && now >= self.busy_at.get() + SETTLE_NS {
            self.current.set(Some(Period { from: now, until: due - LEAD_NS }));
        }
    }

    fn note_work(&self, now: u64) {
        self.busy_at.set(now);
        self.due.set(None);
        self.past_ns.set(self.total(now));
        if self.current.take().is_some() {
            self.interrupted.notify_waiters();
        }
    }

    /// Returns how long the cluster has rested so far.
    fn total(&self, now: u64) -> u64 {
        self.past_ns.get() + self.current.get().map_or(0, |period| now.min(period.until) - period.from)
    }

    /// Returns the time until the current rest ends, if there is one.
    fn remaining(&self, now: u64) -> Option<Duration> {
        let period = self.current.get().filter(|period| now < period.until)?;
        Some(Duration::from_nanos(period.until - now))
    }
}

impl Machine {
    /// Like [`Self::sleep`], but time in which the cluster rests does not count.
    pub(super) fn sleep_periodic(self: &Rc<Self>, period: Duration) -> impl Future<Output = ()> + 'static {
        let machine = Rc::clone(self);
        let rested = self.world.rest.total(self.now());
        let sleep = self.sleep(period);
        async move {
            sleep.await;
            if machine.world.rest.total(machine.now()) != rested {
                // The box keeps the future small for runs that never rest.
                Box::pin(machine.make_up_for_rest(rested)).await;
            }
        }
    }

    /// Extends a sleep that has just ended by the part of it in which the cluster rested. `rested` is the total at its
    /// start.
    async fn make_up_for_rest(self: Rc<Self>, mut rested: u64) {
        let rest = &self.world.rest;
        while let missed @ 1.. = rest.total(self.now()) - rested {
            while let Some(remaining) = rest.remaining(self.now()) {
                tokio::select! {
                    biased;
                    () = rest.interrupted.notified() => {}
                    () = self.world.sleep(remaining) => {}
                }
            }
            rested = rest.total(self.now());
            self.sleep(Duration::from_nanos(missed)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use warren_platform::Platform;

    use super::*;
    use crate::{World, WorldConfig};

    /// Returns the times, in milliseconds, at which a node ticks in its first 100 s. It has a deadline at 50 s, and a
    /// timer gives it work at 20.1 s.
    fn ticks(is_allowed: bool) -> Vec<u128> {
        let world = World::new(WorldConfig::default(), Rc::new(|_, _, _| {}));
        let ticks = Rc::new(RefCell::new(Vec::new()));
        let shared = Rc::clone(&ticks);
        world.add_client("node", move |platform| {
            let ticks = Rc::clone(&shared);
            let other = platform.clone();
            Box::pin(async move {
                platform.spawn("work", async move {
                    other.sleep(Duration::from_millis(20_100)).await;
                    other.report_next_work(|| Duration::ZERO);
                });
                loop {
                    platform.sleep_periodic(Duration::from_secs(1)).await;
                    let now = platform.now();
                    ticks.borrow_mut().push(now.as_millis());
                    platform.report_next_work(|| Duration::from_secs(50).checked_sub(now).unwrap_or(Duration::MAX));
                }
            })
        });
        world.allow_rest(is_allowed);
        while world.now().seconds() < 100.0 {
            world.step().unwrap();
            world.skip_idle_ticks(500);
        }
        ticks.take()
    }

    #[test]
    fn a_rest_ends_at_new_work_and_before_a_deadline() {
        assert_eq!(ticks(true), [1_000, 2_000, 21_100, 22_100, 50_000, 51_000, 52_000]);
    }

    #[test]
    fn no_tick_is_left_out_unless_a_rest_is_allowed() {
        assert_eq!(ticks(false)[..99], (1..100).map(|second| second * 1_000).collect::<Vec<_>>());
    }
}
