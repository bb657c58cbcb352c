//! Runs Warren on a second simulator, turmoil, to check Ferret's own.
//!
//! The scenarios, the clients, the scheduler of faults and the checkers are Ferret's. The TCP, the timers and the order
//! of tasks are those of turmoil and tokio. If the two simulators disagree, one of them hides or invents a failure.

mod backend;
mod disk;
mod platform;

use std::{collections::BTreeSet, fs, sync::atomic::AtomicBool};

use ferret_engine::{Clients, Evaluation, RunOptions, evaluate, progress::Progress};
use ferret_record::{RunResult, Verdict};
use ferret_scenario::Scenario;
use warren_platform::Sabotage;

use crate::style::workspace_root;

const THREE_FAULTS: &str = "demo/three-faults";

fn scenario(name: &str) -> Scenario {
    let path = workspace_root().join(format!("scenarios/{name}.toml"));
    Scenario::parse(name, &fs::read_to_string(path).unwrap()).unwrap()
}

fn on_turmoil(scenario: &Scenario, seed: u64) -> RunResult {
    // The raft crate draws from the system's entropy, which only such a thread replaces.
    let raw = ferret_sim::run_isolated(seed, || backend::execute(scenario, seed)).unwrap();
    evaluate(Evaluation { scenario, seed, options: &RunOptions::default(), raw, clients: Clients::Builtin }).record
}

fn on_ferret(scenario: &Scenario, seed: u64) -> RunResult {
    ferret_run::run(scenario, seed, &RunOptions::default(), &AtomicBool::new(false), &Progress::default()).record
}

fn assert_passes(scenario: &Scenario, seed: u64) {
    let run = on_turmoil(scenario, seed);
    assert_eq!(run.verdict(), Verdict::Pass, "{}, seed {seed}: {:#?}", scenario.name, run.reason_texts());
    assert!(run.faults.iter().all(|fault| fault.bit), "{}, seed {seed}: {:#?}", scenario.name, run.faults);
}

fn assert_both_catch(bug: Sabotage, scenario: Scenario, invariant: &str) {
    let scenario = Scenario { sabotage: Some(bug), ..scenario };
    for (simulator, run) in [("turmoil", on_turmoil(&scenario, 1)), ("Ferret", on_ferret(&scenario, 1))] {
        let violated: BTreeSet<&str> = run.violated().map(|result| result.name.as_str()).collect();
        assert_eq!(run.verdict(), Verdict::Violated, "{} on {simulator}: {:?}", bug.name(), run.reason_texts());
        assert!(violated.contains(invariant), "{} on {simulator} violates {violated:?}", bug.name());
    }
}

#[test]
fn three_faults_passes() {
    assert_passes(&scenario(THREE_FAULTS), 1);
}

#[test]
fn an_early_confirm_fails_on_both_simulators() {
    assert_both_catch(Sabotage::ConfirmBeforeMajority, scenario(THREE_FAULTS), "queue-linearizable");
}

#[test]
#[ignore = "second tier: sweeps seeds"]
fn six_scenarios_pass_with_ten_seeds_each() {
    let names = [
        THREE_FAULTS,
        "smoke/follower-partition",
        "smoke/leader-partition",
        "smoke/majority-disk-stall",
        "live/killed-leader",
        "soak/lagging-follower",
    ];
    for scenario in names.map(scenario) {
        for seed in 1..=10 {
            assert_passes(&scenario, seed);
        }
    }
}

#[test]
#[ignore = "second tier: takes seconds"]
fn further_planted_bugs_violate_the_same_invariant_on_both_simulators() {
    for (bug, name, invariant) in [
        (Sabotage::ResendRenumbered, THREE_FAULTS, "attempts-bound"),
        (Sabotage::NoResend, THREE_FAULTS, "liveness"),
        (Sabotage::CommitAlone, "smoke/leader-partition", "quorum"),
        (Sabotage::RedeliverWithoutFlag, "smoke/leader-partition", "no-fresh-duplicate"),
    ] {
        assert_both_catch(bug, scenario(name), invariant);
    }
}
