//! Throughput and latency statistics, shared by all clients of a benchmark.

use std::{
    cell::{Cell, OnceCell, RefCell},
    time::{Duration, Instant},
};

use ferret_reports::{LoadRound, Quantiles};
use hdrhistogram::Histogram;
use tokio::sync::Barrier;

/// The histogram's upper bound, one hour. Longer latencies are clamped to it.
const LATENCY_MAX_NS: u64 = 3_600_000_000_000;

/// The statistics of one measurement. Its clock starts when all clients are ready.
pub struct LoadStats {
    ready: Barrier,
    began: OnceCell<Instant>,
    /// Events before this time are not counted.
    warm_up: Duration,
    confirms: RefCell<Series>,
    deliveries: RefCell<Series>,
    blocked: Cell<Duration>,
    refused: Cell<u64>,
}

/// The rate, latency and longest gap of one kind of event.
struct Series {
    /// The number of events in each second after the warm-up.
    seconds: Vec<u64>,
    latency: Histogram<u64>,
    last: Duration,
    gap: Duration,
}

impl Series {
    fn new() -> Self {
        let latency = Histogram::new_with_max(LATENCY_MAX_NS, 3).expect("these bounds are possible");
        Self { seconds: Vec::new(), latency, last: Duration::ZERO, gap: Duration::ZERO }
    }

    fn count(&mut self, at: Duration, latency: Option<Duration>) {
        self.gap = self.gap.max(at.saturating_sub(self.last));
        self.last = at;
        let second = at.as_secs() as usize;
        if self.seconds.len() <= second {
            self.seconds.resize(second + 1, 0);
        }
        self.seconds[second] += 1;
        if let Some(latency) = latency {
            self.latency.saturating_record(nanos(latency));
        }
    }

    fn latency(&self) -> Option<Quantiles> {
        let at = |quantile| self.latency.value_at_quantile(quantile);
        (!self.latency.is_empty()).then(|| Quantiles {
            count: self.latency.len(),
            p50_ns: at(0.5),
            p90_ns: at(0.9),
            p99_ns: at(0.99),
            max_ns: self.latency.max(),
        })
    }

    /// Returns the event count of each whole second within `duration`.
    fn per_second(&self, duration: Duration) -> Vec<u64> {
        let mut seconds = self.seconds.clone();
        seconds.resize(duration.as_secs() as usize, 0);
        seconds
    }

    /// Returns the longest gap. The gap between the last event and the end of `duration` counts too.
    fn longest_gap_ns(&self, duration: Duration) -> u64 {
        nanos(self.gap.max(duration.saturating_sub(self.last)))
    }
}

impl LoadStats {
    /// Creates statistics whose clock starts when `clients` clients are ready.
    pub fn new(clients: usize, warm_up: Duration) -> Self {
        Self {
            ready: Barrier::new(clients),
            began: OnceCell::new(),
            warm_up,
            confirms: RefCell::new(Series::new()),
            deliveries: RefCell::new(Series::new()),
            blocked: Cell::default(),
            refused: Cell::default(),
        }
    }

    /// Waits until every client is ready.
    pub(super) async fn start(&self) {
        self.ready.wait().await;
        self.began.get_or_init(Instant::now);
    }

    /// Returns the time since all clients became ready.
    pub fn elapsed(&self) -> Duration {
        self.began.get().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Records an event at time `at`, unless it is in the warm-up. Its latency counts from `due`, if given.
    fn count(&self, series: &RefCell<Series>, at: Duration, due: Option<Duration>) {
        if let Some(measured) = at.checked_sub(self.warm_up) {
            series.borrow_mut().count(measured, due.map(|due| at.saturating_sub(due)));
        }
    }

    pub(super) fn confirmed(&self, at: Duration, due: Duration) {
        self.count(&self.confirms, at, Some(due));
    }

    /// Records a publish that is still unconfirmed when the load ends at `at`. Its wait so far is a lower bound on its
    /// latency.
    pub(super) fn unconfirmed_at_end(&self, at: Duration, due: Duration) {
        self.confirms.borrow_mut().latency.saturating_record(nanos(at.saturating_sub(due)));
    }

    pub(super) fn delivered(&self, at: Duration, due: Option<Duration>) {
        self.count(&self.deliveries, at, due);
    }

    pub(super) fn refused(&self) {
        self.refused.set(self.refused.get() + 1);
    }

    pub(super) fn blocked_for(&self, time: Duration) {
        self.blocked.set(self.blocked.get().max(time));
    }

    /// Writes the results into `turn`. `duration` is the length of the measurement.
    pub fn fill(&self, turn: &mut LoadRound, duration: Duration) {
        turn.duration_ns = nanos(duration);
        let confirms = self.confirms.borrow();
        turn.confirmed = confirms.per_second(duration);
        turn.confirm_gap_ns = confirms.longest_gap_ns(duration);
        turn.confirm = confirms.latency();
        let deliveries = self.deliveries.borrow();
        turn.delivered = deliveries.per_second(duration);
        turn.delivery_gap_ns = deliveries.longest_gap_ns(duration);
        turn.end_to_end = deliveries.latency();
        turn.blocked_ns = nanos(self.blocked.get());
        turn.refused = self.refused.get();
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_stall_adds_latency_to_every_message_scheduled_during_it() {
        let stats = LoadStats::new(1, SECOND);
        // Ten messages are scheduled in the first second after the warm-up. All are confirmed at the end of that
        // second.
        let due = |number: u32| SECOND + SECOND * number / 10;
        (0..10).for_each(|number| stats.confirmed(SECOND * 2, due(number)));
        stats.confirmed(SECOND / 2, SECOND / 4);
        let mut turn = LoadRound::default();
        stats.fill(&mut turn, SECOND * 3);
        assert_eq!(turn.confirmed, [0, 10, 0]);
        let confirm = turn.confirm.expect("there were ten");
        assert!(confirm.p50_ns > 400_000_000 && confirm.max_ns > 990_000_000, "{confirm:?}");
        assert_eq!(turn.confirm_gap_ns, 2_000_000_000, "nothing came after the second second");
    }
}
