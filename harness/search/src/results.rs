//! Reduces the records of runs to what a sweep keeps: a hash, a record without charts, and a seed that failed.

use ferret_record::{RunResult, Timeline, Verdict, run_json::RunRecord};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::{gate::queue_table::is_planned, regressions::StoredSeed};

/// Maximum length of a stored failure reason, in characters.
const REASON_CHARACTERS_MAX: usize = 160;

/// Returns a hash of the results of all runs. It ignores the order of the runs and machine-specific data (wall time,
/// paths), so a sweep has the same hash whether or not it is split into parts. It also ignores chart data, which is
/// derived from the trace and so covered by the trace hash.
pub fn results_hash<'a>(records: impl IntoIterator<Item = &'a RunResult>) -> String {
    let mut hashes: Vec<u128> = records.into_iter().map(record_hash).collect();
    hashes.sort_unstable();
    let bytes: Vec<u8> = hashes.into_iter().flat_map(u128::to_be_bytes).collect();
    format!("{:032x}", xxh3_128(&bytes))
}

fn record_hash(record: &RunResult) -> u128 {
    // Stored sweeps contain the hash, so it covers only the fields that every `run.json` has.
    let mut record = RunRecord::from(record.clone());
    record.timeline = Timeline::default();
    record.latency.buckets.clear();
    record.wall_seconds = 0.0;
    record.scenario.path.clear();
    record.replay.clear();
    xxh3_128(&serde_json::to_vec(&record).expect("a record is JSON"))
}

/// Returns a hash of `text` as 16 hexadecimal digits.
pub fn text_hash(text: &str) -> String {
    format!("{:016x}", xxh3_64(text.as_bytes()))
}

/// Removes the chart data (timeline and latency buckets), which is nearly all of a record's size.
pub fn slim(mut record: RunResult) -> RunResult {
    let timeline = std::mem::take(&mut record.timeline);
    // The table of queues compares outages with these spans.
    if is_planned(&record) {
        record.timeline.down = timeline.down;
    }
    record.latency.buckets.clear();
    record
}

/// Returns the entry to store for a run, if it failed in a way that a later build can reproduce or fix.
pub fn seed_to_store(record: &RunResult) -> Option<StoredSeed> {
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
    Some(StoredSeed { seed: record.seed, invariant, reason, aimed: false })
}
