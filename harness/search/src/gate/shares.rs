//! The shares of the fates in a baseline. They are stored in millionths of a run's publishes.

use ferret_record::{Fate, RunResult};

use super::baseline::{BaselineMetric, Metrics};

/// The stored value for all publishes.
pub(super) const WHOLE: u64 = 1_000_000;

/// The metric of the repeated deliveries, which are no fate.
const REPEATED: &str = "share.repeated";

/// The name of each fate's metric, and whether a larger share is a regression.
///
/// The others are only stored. They follow from the ones that are compared, or from the counts of the answers.
const FATES: [(Fate, &str, bool); 15] = [
    (Fate::Acked, "share.acked", false),
    (Fate::Moved, "share.moved", false),
    (Fate::Queued, "share.queued", false),
    (Fate::DeadLettered, "share.dead-lettered", true),
    (Fate::Purged, "share.purged", true),
    (Fate::Rejected, "share.rejected", true),
    (Fate::Expired, "share.expired", true),
    (Fate::Dropped, "share.dropped", true),
    (Fate::RolledBack, "share.rolled-back", false),
    (Fate::Unroutable, "share.unroutable", true),
    (Fate::Returned, "share.returned", true),
    (Fate::Nacked, "share.nacked", false),
    (Fate::Unknown, "share.unknown", false),
    (Fate::Unchecked, "share.unchecked", false),
    (Fate::Lost, "share.lost", true),
];

pub(super) fn metrics() -> impl Iterator<Item = BaselineMetric> {
    let names = FATES.into_iter().map(|(_, name, _)| name).chain([REPEATED]);
    names.map(|name| BaselineMetric { name, is_time: false, more_is_better: false })
}

impl BaselineMetric {
    pub(super) fn is_share(self) -> bool {
        metrics().any(|share| share == self)
    }

    pub(super) fn is_compared(self) -> bool {
        FATES.iter().all(|(_, name, is_compared)| *name != self.name || *is_compared)
    }
}

/// Adds the shares of a run that has an account.
pub(super) fn measure(record: &RunResult, metrics: &mut Metrics) {
    let Some(figures) = &record.figures else { return };
    let Some(account) = figures.account.as_ref().filter(|account| account.publishes > 0) else { return };
    let share = |count: u64| count.saturating_mul(WHOLE).div_ceil(account.publishes);

    for (fate, name, _) in FATES {
        let mut count = account.fates.get(&fate).copied().unwrap_or(0);

        // A publish counts as dead-lettered even if the next queue drops it.
        if matches!(fate, Fate::Purged | Fate::Rejected | Fate::Expired | Fate::Dropped) {
            count += account.dead_letters.get(&fate).unwrap_or(&0);
        }
        metrics.insert(name.to_owned(), share(count));
    }
    metrics.insert(REPEATED.to_owned(), share(figures.queues.iter().map(|queue| queue.repeated).sum()));
}
