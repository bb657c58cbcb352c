//! Tests that the cost of a run does not grow with its idle time.

use std::{fs, sync::atomic::AtomicBool};

use ferret_engine::{RunOptions, progress::Progress};
use ferret_record::Verdict;
use ferret_scenario::Scenario;
use ferret_virtual_time::Sharing;

#[test]
#[ignore = "second tier: real processes"]
fn a_retry_after_an_hour_comes_on_time_and_takes_few_ticks() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scenarios/services/demo/retry.toml");
    let scenario = Scenario::parse(path, &fs::read_to_string(path).unwrap()).unwrap();
    let progress = Progress::default();
    let judged = ferret_virtual_time::run(
        &scenario,
        1,
        &RunOptions::default(),
        &Sharing::nothing(),
        &AtomicBool::new(false),
        &progress,
    );

    let record = judged.record;
    assert_eq!(record.verdict(), Verdict::Pass, "{:?}", record.reasons());
    let events = judged.observations.events;
    let waited_ms = (events.last().unwrap().at_ns - events[0].at_ns) / 1_000_000;
    assert!((3_600_000..3_600_200).contains(&waited_ms), "the job was acked after {waited_ms} ms");
    // The hour has 3,600,000 ticks, and heartbeats would fill several hundred thousand of them.
    assert!(progress.advances() < 10_000, "{} ticks and jumps", progress.advances());
}
