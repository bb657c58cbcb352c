//! The state that the engine shares with the built-in clients, and the time limits of their final drain.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

pub use ferret_check::drain_wait;
use ferret_events::{Nanos, QueueId, recorder::Recorder};
use ferret_scenario::{DEFAULT_DRAIN, Scenario};

/// The factor by which the drain may extend its time limit. It does so while messages still arrive (late, because a
/// clock was ahead) or nodes are unreachable.
pub const DRAIN_LIMIT_FACTOR_MAX: u32 = 2;
/// The time budget for draining one queue through one node. It bounds the last round, which may start just before the
/// deadline.
const TIME_PER_QUEUE_AND_NODE: Duration = Duration::from_secs(5);
const ROUND_MIN: Duration = Duration::from_secs(30);

/// After a delay, a publisher catches up on at most this much of its schedule in one burst.
pub const CATCH_UP_MAX: Duration = Duration::from_millis(100);
/// How long a client waits before it connects to the next node.
pub const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// Returns the time between two publishes. During the `ramp`, it is up to ten times the full rate's `interval`.
pub fn ramped_interval(interval: Duration, ramp: Option<Duration>, since_start: Duration) -> Duration {
    match ramp {
        Some(ramp) if since_start < ramp => interval.div_f64((since_start.as_secs_f64() / ramp.as_secs_f64()).max(0.1)),
        _ => interval,
    }
}

/// The current phase of the run, which determines the clients' behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Load,
    /// Publishers have stopped and wait for their last outcomes. Consumers continue.
    Settle,
    /// All clients stop, except the one that drains the queues.
    Drain,
    Done,
}

/// The state shared by all workload clients.
pub struct WorkloadState {
    pub recorder: Rc<Recorder>,
    pub phase: Cell<Phase>,
    /// The number of clients, such as publishers and the drain, that have unfinished work.
    pub busy: Cell<u32>,
    /// Whether the initial topology has been declared, so that clients that depend on it can start.
    pub prepared: Cell<bool>,
    /// The start time of the load, or `None` before it starts.
    pub load_began: Cell<Option<Nanos>>,
    /// Whether declarations are recorded in the history. Set if any client depends on another client's declarations.
    pub records_changes: bool,
    /// For each queue that a client has declared, the broker's refusal. `None` once it has accepted a declaration.
    pub(crate) declarations: RefCell<BTreeMap<QueueId, Option<String>>>,
}

impl WorkloadState {
    pub fn accept_declaration(&self, queue: QueueId) {
        self.declarations.borrow_mut().insert(queue, None);
    }

    /// Only the first declarations belong to the set-up. Later, an operator may have replaced the queue.
    pub fn refuse_declaration(&self, queue: QueueId, reason: String) {
        self.declarations.borrow_mut().entry(queue).or_insert(Some(reason));
    }

    /// Returns the broker's reason, if it has refused every declaration of a queue.
    pub fn refused_declaration(&self) -> Option<String> {
        self.declarations.borrow().values().find_map(Clone::clone)
    }

    /// Returns whether the load has been running for at least `until`. Returns `false` for `None`.
    pub fn is_past(&self, until: Option<Duration>) -> bool {
        until.is_some_and(|until| self.load_began.get().is_some() && self.load_elapsed() >= until)
    }

    /// Returns the time since the load started, or zero before then.
    pub fn load_elapsed(&self) -> Duration {
        let began = self.load_began.get();
        began.map_or(Duration::ZERO, |began| Duration::from_nanos(self.recorder.now().0.saturating_sub(began.0)))
    }
}

/// Returns whether a drain with this limit continues as long as new messages arrive. A user's own limit is binding.
pub fn drain_follows_arrivals(limit: Duration) -> bool {
    limit == DEFAULT_DRAIN
}

/// Returns an upper bound on the duration of the scenario's drain. If it [follows arrivals](drain_follows_arrivals),
/// the bound counts from the last new message.
pub(crate) fn drain_duration_max(scenario: &Scenario) -> Duration {
    let visits = scenario.queues.len() as u64 * (scenario.cluster.nodes + scenario.cluster.spares);
    let round = TIME_PER_QUEUE_AND_NODE * u32::try_from(visits).unwrap_or(u32::MAX);
    scenario.run.drain * DRAIN_LIMIT_FACTOR_MAX + scenario.drain_delay() + round.max(ROUND_MIN)
}
