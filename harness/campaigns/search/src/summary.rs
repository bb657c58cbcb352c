//! Reduces the records of runs to what a sweep keeps: a hash, a record without charts, and a seed that failed.

use ferret_record::{RunRecord, Verdict};

use crate::{compat::results::hash_released, gate::queue_table::is_planned, regressions::StoredSeed};

/// Maximum length of a stored failure reason, in characters.
const REASON_CHARACTERS_MAX: usize = 160;

/// Returns the hash that [`crate::results::results_hash`] describes.
pub fn results_hash<'a>(records: impl IntoIterator<Item = &'a RunRecord>) -> String {
    // Only the released fields count, so that the hash in a stored sweep stays valid.
    hash_released(records.into_iter().map(|record| record.clone().into()))
}

/// Removes the chart data (timeline and latency buckets), which is nearly all of a record's size.
pub fn slim(mut record: RunRecord) -> RunRecord {
    let timeline = std::mem::take(&mut record.timeline);
    // The table of queues compares outages with these spans.
    if is_planned(&record) {
        record.timeline.down = timeline.down;
    }
    record.latency.buckets.clear();
    record
}

/// Returns the entry to store for a run, if it failed in a way that a later build can reproduce or fix.
pub fn seed_to_store(record: &RunRecord) -> Option<StoredSeed> {
    if matches!(record.verdict(), Verdict::Pass | Verdict::Incomplete | Verdict::Vacuous | Verdict::Regression) {
        return None;
    }
    let reason = &record.first_reason().unwrap_or_default();
    // Prefer the violation named in the failure reason, because the scenario may expect other violations.
    let named = record
        .violated()
        .find(|result| record.reasons().first().is_some_and(|it| it.reports_violation_of(&result.name)));
    let invariant = match (named.or(record.violated().next()), record.verdict()) {
        (Some(result), Verdict::Violated) => result.name.clone(),
        (_, verdict) => verdict.name().to_owned(),
    };
    let reason: String = reason.lines().next().unwrap_or("").chars().take(REASON_CHARACTERS_MAX).collect();
    Some(StoredSeed { seed: record.seed, invariant, reason })
}
