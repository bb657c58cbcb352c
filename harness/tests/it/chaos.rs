//! Tests that Warren's chaos points are deterministic, are counted, all fire, and violate no invariant.

use std::{collections::BTreeMap, fs, path::Path};

use ferret_record::RunResult;
use ferret_reports::Verdict;
use ferret_scenario::Scenario;
use warren::platform::Chaos;

use crate::fixture::{self, TestScenario};

fn hunt_scenarios() -> Vec<Scenario> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/hunt");
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "toml"));
    paths.sort();
    paths.iter().map(|path| fixture::parse(&fs::read_to_string(path).unwrap())).collect()
}

fn fired(record: &RunResult) -> BTreeMap<String, u64> {
    record.chaos.iter().map(|point| (point.point.clone(), point.fired)).collect()
}

#[test]
#[ignore = "second tier: slow"]
fn the_seed_determines_which_chaos_points_fire() {
    let run = |seed| TestScenario { run: "duration = \"4s\"\nchaos = 5", seed, ..TestScenario::default() }.run().record;
    let first = run(1);
    let second = run(1);
    let other = run(2);
    assert_eq!((&first.chaos, &first.trace_hash), (&second.chaos, &second.trace_hash));
    assert_ne!(first.chaos, other.chaos);
    assert_eq!(first.chaos.len(), Chaos::ALL.len());
    assert!(fired(&first).values().filter(|fired| **fired > 0).count() >= 8, "{:?}", fired(&first));
    assert!(first.chaos.iter().all(|point| point.fired <= point.asked));
    assert_eq!(first.verdict(), Verdict::Pass, "{:?}", first.reason_texts());
}

#[test]
#[ignore = "second tier: slow"]
fn without_chaos_no_point_fires_or_is_recorded() {
    let record = TestScenario::default().run().record;
    assert_eq!(record.chaos, []);
    let still = TestScenario { run: "duration = \"4s\"\nchaos = 0", ..TestScenario::default() }.run().record;
    assert_eq!(still.trace_hash, record.trace_hash);
}

#[test]
#[ignore = "second tier: slow"]
fn every_chaos_point_fires_in_the_hunt_scenarios_without_a_violation() {
    let mut total: BTreeMap<String, u64> = BTreeMap::new();
    let mut scenarios: Vec<Scenario> = hunt_scenarios();
    scenarios.retain(|scenario| scenario.run.chaos > 0.0);
    scenarios.sort_by(|a, b| b.run.chaos.total_cmp(&a.run.chaos));
    // Scenarios with the highest chaos level run first, so one run is usually enough.
    for (seed, scenario) in (1..=3).flat_map(|seed| scenarios.iter().map(move |scenario| (seed, scenario))) {
        let record = fixture::run(scenario, seed).record;
        assert_eq!(record.verdict(), Verdict::Pass, "{} seed {seed}: {:?}", scenario.name, record.reason_texts());
        fired(&record).into_iter().for_each(|(point, fired)| *total.entry(point).or_default() += fired);
        if total.values().all(|fired| *fired > 0) {
            break;
        }
    }
    assert!(total.values().all(|fired| *fired > 0), "{total:?}");
    assert_eq!(total.len(), Chaos::ALL.len());
}
