//! The hash of results. It is defined on the released fields, because stored sweeps contain it.

use ferret_record::{Timeline, compat::RunRecord};
use warren_collections::SharedSort;
use xxhash_rust::xxh3::xxh3_128;

/// Returns a hash of the results of all runs. It ignores the order of the runs and machine-specific data (wall time,
/// paths), so a sweep has the same hash whether or not it is split into parts. It also ignores chart data, which is
/// derived from the trace and so covered by the trace hash.
pub fn results_hash<'a>(records: impl IntoIterator<Item = &'a RunRecord>) -> String {
    hash_released(records.into_iter().cloned())
}

pub(crate) fn hash_released(records: impl Iterator<Item = RunRecord>) -> String {
    let mut hashes: Vec<u128> = records.map(record_hash).collect();
    hashes.shared_sort();
    let bytes: Vec<u8> = hashes.into_iter().flat_map(u128::to_be_bytes).collect();
    format!("{:032x}", xxh3_128(&bytes))
}

fn record_hash(record: RunRecord) -> u128 {
    let mut record = slim(record);
    record.wall_seconds = 0.0;
    record.scenario.path.clear();
    record.replay.clear();
    xxh3_128(&serde_json::to_vec(&record).expect("a record is JSON"))
}

/// Removes the chart data (timeline and latency buckets), which is nearly all of a record's size.
pub fn slim(mut record: RunRecord) -> RunRecord {
    record.timeline = Timeline::default();
    record.latency.buckets.clear();
    record
}
