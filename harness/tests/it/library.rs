//! Uses the library as a user's program does: through `ferret` and `ferret_reports`.

use std::sync::atomic::AtomicBool;

use ferret::{
    check::{CheckConfig, Invariant, check},
    history::History,
    progress::Progress,
    run::{RunOptions, RunOutput, run},
    scenario::Scenario,
};
use ferret_events::EventKind;
use ferret_reports::{InvariantVerdict, Verdict};

const TEXT: &str = r#"
version = 1
name = "leader-killed"
run = { duration = "3s" }
cluster = { nodes = 3 }
queues = [{ name = "orders" }]
publishers = [{ name = "shop", queue = "orders", rate = 10 }]
consumers = [{ name = "billing", queue = "orders" }]
timeline = { steps = [{ at = "1s", kill = { node = "leader:orders" }, for = "1s" }] }
"#;

fn scenario() -> Scenario {
    Scenario::parse("leader-killed.toml", TEXT).expect("the scenario is valid")
}

fn simulate(scenario: &Scenario) -> RunOutput {
    run(scenario, 1, &RunOptions::default(), &AtomicBool::new(false), &Progress::default())
}

#[test]
fn a_history_passes_as_recorded_and_fails_without_its_publishes() {
    let RunOutput { record, mut history, .. } = simulate(&scenario());
    assert_eq!(record.verdict, Verdict::Pass, "{:?}", record.reasons);
    let is_violated = |history: &History| {
        let results = check(history, &CheckConfig::default(), &[Invariant::NoPhantom]);
        results.iter().any(|result| result.verdict == InvariantVerdict::Violated)
    };
    assert!(!is_violated(&history));
    history.events.retain(|event| !matches!(event.kind, EventKind::Publish { .. } | EventKind::PublishOutcome { .. }));
    assert!(is_violated(&history), "clients received messages that were never published");
}

#[test]
fn a_changed_field_of_a_scenario_changes_the_run() {
    let mut scenario = scenario();
    assert_eq!(simulate(&scenario).record.faults.len(), 1);
    scenario.steps.clear();
    assert!(simulate(&scenario).record.faults.is_empty());
}
