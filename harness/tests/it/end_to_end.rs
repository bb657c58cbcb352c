//! End-to-end tests from scenario text to verdict, including reproducibility.

use std::{sync::atomic::AtomicBool, time::Duration};

use ferret_engine::{FinishedRun, RunOptions, progress::Progress};
use ferret_events::{EventKind, PublishOutcome};
use ferret_record::{InvariantResult, RunResult};
use ferret_reports::{InvariantVerdict, Verdict};
use ferret_scenario::Scenario;

use super::fixture::{self, TestScenario};

const PARTITION: &str = r#"{ at = "1s..1.5s", partition = { isolate = "leader:orders" }, for = "2s" }"#;

fn without_wall_time(record: RunResult) -> RunResult {
    RunResult { wall_seconds: 0.0, ..record }
}

fn invariant<'a>(output: &'a FinishedRun, name: &str) -> &'a InvariantResult {
    output.record.invariants.iter().find(|result| result.name == name).expect("every invariant is judged")
}

#[test]
#[ignore = "second tier: slow"]
fn one_seed_gives_one_run_and_another_seed_another() {
    let play = TestScenario::with_steps(PARTITION);
    let once = play.run();
    let again = play.run();
    assert_eq!(once.history, again.history);
    assert_eq!(without_wall_time(once.record.clone()), without_wall_time(again.record));
    let other = TestScenario { seed: 2, ..play }.run();
    assert_ne!(once.record.trace_hash, other.record.trace_hash);
}

/// Asserts that the known-bad scenario `name` detects its planted bug, and reports no violation without the bug.
fn assert_bug_detected(name: &str) {
    let path = format!("{}/../scenarios/known-bad/{name}.toml", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&path).expect("the scenario is in the tree");
    let shorter = text.replace("[run]", "[run]\nliveness = \"5s\"");
    let bad = fixture::parse(&shorter);
    let output = fixture::run(&bad, 1);
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
    assert_eq!(output.record.sabotage.as_deref(), Some(name));
    for expected in &bad.expect.violated {
        let result = invariant(&output, expected.name());
        assert_eq!(result.verdict(), InvariantVerdict::Violated);
        assert!(!result.witness.is_empty() && result.explanation.is_some(), "{result:?}");
    }

    let good = fixture::run(&Scenario { sabotage: None, ..bad }, 1);
    let violated: Vec<&InvariantResult> =
        good.record.invariants.iter().filter(|result| result.verdict() == InvariantVerdict::Violated).collect();
    assert!(violated.is_empty(), "{violated:?}");
    assert_eq!(good.record.verdict(), Verdict::Vacuous, "the expected violation is reported as missing");
    assert!(good.record.reason_texts().iter().all(|reason| reason.ends_with("should have been violated, and was not")));
}

#[test]
#[ignore = "second tier: slow"]
fn confirming_before_a_majority_is_found() {
    assert_bug_detected("confirm-before-majority");
}

#[test]
#[ignore = "second tier: slow"]
fn confirming_before_the_sync_is_found() {
    assert_bug_detected("confirm-before-sync");
}

#[test]
#[ignore = "second tier: slow"]
fn forgetting_a_vote_is_found() {
    assert_bug_detected("forget-vote");
}

#[test]
#[ignore = "second tier: slow"]
fn redelivering_without_the_flag_is_found() {
    assert_bug_detected("redeliver-without-flag");
}

#[test]
fn a_stopped_run_is_incomplete_and_keeps_partial_results() {
    let play = TestScenario::with_steps(PARTITION);
    let stop = AtomicBool::new(true);
    let progress = Progress::default();
    let output = ferret_run::run(&play.scenario(), 1, &RunOptions::default(), &stop, &progress);
    assert_eq!(output.record.verdict(), Verdict::Incomplete);
    assert_eq!(output.record.reason_texts(), ["the run was stopped before its end"]);
    let fault = &output.record.faults[0];
    assert_eq!((fault.bit, fault.effect.as_str()), (false, "the run ended before this step began"));
    assert!(matches!(output.history.events.last(), Some(event) if event.kind == EventKind::Ended));
}

#[test]
#[ignore = "second tier: slow"]
fn a_drain_that_cannot_finish_leaves_the_run_undecided() {
    let play = TestScenario {
        run: "duration = \"2s\"",
        clients: "[[publishers]]\nname = \"pub\"\nqueue = \"orders\"\nrate = 200\nbody = \"4KiB\"",
        ..TestScenario::default()
    };
    let mut scenario = play.scenario();
    scenario.run.drain = Duration::ZERO;
    let output = fixture::run(&scenario, 1);
    assert_eq!(output.record.verdict(), Verdict::Undecided, "{:?}", output.record.reason_texts());
    let liveness = invariant(&output, "liveness");
    assert_eq!(liveness.verdict(), InvariantVerdict::Undecided);
    assert!(liveness.explanation.as_deref().is_some_and(|reason| reason.contains("drain")), "{liveness:?}");
}

/// Runs a scenario in which 60 messages leave `q` for a dead-letter queue that takes one at a time.
fn run_with_full_dead_letter_queue(keys: &str) -> FinishedRun {
    let text = format!(
        "version = 1\nname = 'full'\ncluster.nodes = 1\nrun.duration = '2s'\n{keys}
         publishers = [{{ name = 'pub', queue = 'q', rate = 50, messages = 60 }}]
         queues = [
             {{ name = 'q', ttl = '300ms', dead-letters = 'dead' }},
             {{ name = 'dead', max-length = 1, overflow = 'reject-publish' }},
         ]"
    );
    fixture::run(&fixture::parse(&text), 1)
}

#[test]
#[ignore = "second tier: slow"]
fn a_drain_waits_for_the_dead_letters_that_a_full_queue_has_refused() {
    let expired = run_with_full_dead_letter_queue("");
    fixture::assert_passed(&expired);
    assert_eq!(expired.record.messages.drained, 60);

    let rejected = run_with_full_dead_letter_queue("consumers = [{ name = 'con', queue = 'q', reject = 1.0 }]");
    fixture::assert_passed(&rejected);
    assert_eq!(rejected.record.messages.drained, 60);
}

#[test]
#[ignore = "second tier: slow"]
fn a_limit_that_ends_the_drain_while_dead_letters_arrive_leaves_the_run_undecided() {
    let output = run_with_full_dead_letter_queue("run.drain = '2s'");
    assert_eq!(output.record.verdict(), Verdict::Undecided, "{:?}", output.record.reason_texts());
    assert_eq!(invariant(&output, "no-confirmed-loss").verdict(), InvariantVerdict::Undecided);
}

/// Delayed messages published while the clock was ahead are late by the size of the jump.
#[test]
#[ignore = "second tier: slow"]
fn a_drain_continues_while_delayed_messages_arrive() {
    let play = TestScenario {
        run: "duration = \"8s\"\ndrain = \"8s\"",
        clients: r#"
            [[exchanges]]
            name = "later"
            type = "direct"
            delayed = true
            queues = ["orders"]
            [[publishers]]
            name = "pub"
            queue = "orders"
            exchange = "later"
            delay = "1s"
            rate = 5
            [[consumers]]
            name = "con"
            queue = "orders"
        "#,
        steps: r#"{ at = "2s", clock-jump = { node = "all", forward = "28s" }, for = "1s" }"#,
        ..TestScenario::default()
    };
    let output = play.run();
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
}

#[test]
#[ignore = "second tier: slow"]
fn a_crossed_threshold_fails_the_run_with_its_measure() {
    let play = TestScenario {
        expect: "invariants = []\nthresholds = { \"confirm.p50\" = \"< 1ms\" }",
        ..TestScenario::default()
    };
    let output = play.run();
    assert_eq!(output.record.verdict(), Verdict::Threshold);
    let [threshold] = &output.record.thresholds[..] else { panic!("one threshold was asked for") };
    let measured = threshold.measured.as_deref().expect("messages were confirmed");
    assert_eq!(output.record.reason_texts(), [format!("confirm.p50 is {measured}, not < 1ms")]);
}

#[test]
#[ignore = "second tier: slow"]
fn a_required_invariant_with_nothing_to_check_fails_the_run() {
    let play = TestScenario { expect: "invariants = [\"durability\"]", ..TestScenario::default() };
    let output = play.run();
    assert_eq!(invariant(&output, "durability").verdict(), InvariantVerdict::Vacuous);
    assert_eq!(output.record.verdict(), Verdict::Vacuous);
    assert_eq!(output.record.reason_texts(), ["durability had nothing to check"]);
}

#[test]
#[ignore = "second tier: slow"]
fn times_in_the_history_are_finer_than_the_tick() {
    let play = TestScenario {
        run: "duration = \"2s\"\ntick = \"10ms\"",
        clients: "[[publishers]]\nname = \"pub\"\ncount = 2\nqueue = \"orders\"\nrate = 125",
        ..TestScenario::default()
    };
    let output = play.run();
    assert!(output.history.events.is_sorted_by_key(|event| event.at));
    // Each publisher has an 8 ms timer. Events must be timestamped by their own machine's clock, not by that of a
    // machine that ran earlier in the tick.
    for publisher in 0..2 {
        let mut at = Vec::new();
        for event in &output.history.events {
            if let EventKind::Publish { message, .. } = &event.kind
                && message.publisher.0 == publisher
            {
                at.push(event.at.0);
            }
        }
        let apart = at.windows(2).filter(|pair| pair[1] - pair[0] == 8_000_000).count();
        assert!(apart * 10 > at.len() * 9, "{apart} of {} publishes came 8 ms after the one before", at.len());
    }
    let confirms = output
        .history
        .events
        .iter()
        .filter(|event| matches!(event.kind, EventKind::PublishOutcome { outcome: PublishOutcome::Confirmed, .. }));
    assert!(confirms.count() > 100);
}
