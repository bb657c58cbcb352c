//! The model client, the `drain` fault, and the early end of a run.

use std::sync::atomic::AtomicBool;

use ferret_engine::{Clients, Evaluation, RawRun, RunOptions, client_roles, evaluate, progress::Progress};
use ferret_record::RunResult;
use ferret_reports::Verdict;
use ferret_run::run;
use ferret_scenario::Scenario;
use warren::platform::Sabotage;

fn simulate(rest: &str, options: RunOptions) -> RunResult {
    let text = format!(
        "version = 1
         name = 'small'
         cluster = {{ nodes = 3 }}
         queues = [{{ name = 'q', ttl = '1s' }}]
         publishers = [{{ name = 'p', count = 3, queue = 'q', rate = 3 }}]
         {rest}"
    );
    let scenario = Scenario::parse("small.toml", &text).expect("the scenario is valid");
    run(&scenario, 1, &options, &AtomicBool::new(false), &Progress::default()).record
}

fn assert_passes_but_catches(rest: &str, invariant: &str, bugs: &[Sabotage]) {
    let rest = format!("{rest}\nexpect.invariants = ['{invariant}']");
    let correct = simulate(&rest, RunOptions::default());
    assert_eq!(correct.verdict(), Verdict::Pass, "{:?}", correct.reason_texts());
    for &bug in bugs {
        let reasons = simulate(&rest, RunOptions { sabotage: Some(bug), ..RunOptions::default() }).reason_texts();
        assert!(reasons.iter().any(|it| it.contains(&format!("{invariant} is violated"))), "{bug:?}: {reasons:?}");
    }
}

#[test]
#[ignore = "second tier: hundreds of exercises"]
fn the_model_accepts_warren_and_rejects_its_planted_bugs() {
    use Sabotage::{LongerTtlWins, PolicySkipsTransient, TransientKeepsHeld, UnbindsNeighbours};
    let rest = "run.duration = '35s'\ntimeline.steps = [{ at = '25s', power-loss = { node = 'n3' } }]";
    assert_passes_but_catches(
        rest,
        "amqp-model",
        &[LongerTtlWins, PolicySkipsTransient, TransientKeepsHeld, UnbindsNeighbours],
    );
}

#[test]
fn a_drained_node_closes_its_connections_and_serves_again_afterwards() {
    let rest = "run.duration = '9s'\ntimeline.steps = [{ at = '1s', drain = { node = 'leader:q' }, for = '7s' }]";
    assert_passes_but_catches(rest, "graceful-drain", &[Sabotage::DrainKeepsClients]);
    let pruned = RunOptions { hold: Some(300), sabotage: Some(Sabotage::DrainKeepsClients), ..RunOptions::default() };
    assert_eq!(simulate(rest, pruned).verdict(), Verdict::Undecided);
}

#[test]
fn a_run_ends_early_unless_a_stall_could_still_show() {
    let rest = "run.duration = '3s'\nconsumers = [{ name = 'c', queue = 'q' }]";
    let healthy = simulate(rest, RunOptions::default());
    assert!(healthy.verdict() == Verdict::Pass && healthy.virtual_seconds < 5.0, "{healthy:?}");
    assert_eq!(simulate(rest, RunOptions { hold: Some(300), ..RunOptions::default() }).trace_hash, healthy.trace_hash);
    for bug in [Sabotage::DropAck, Sabotage::ClosedStillServed] {
        let stalled = simulate(rest, RunOptions { sabotage: Some(bug), ..RunOptions::default() });
        assert!(stalled.verdict() == Verdict::Violated && stalled.virtual_seconds > 13.0, "{bug:?}");
    }
}

#[test]
fn the_final_drain_does_not_wait_for_expired_messages() {
    let record =
        simulate("run = { duration = '2s', drain = '60s' }\nexpect.invariants = ['liveness']", RunOptions::default());
    assert!(record.verdict() == Verdict::Pass && record.virtual_seconds < 20.0, "{:?}", record.reason_texts());
}

#[test]
fn a_live_run_cannot_pass_an_invariant_that_needs_the_simulation() {
    let scenario = Scenario::parse("model.toml", include_str!("../../scenarios/hunt/model.toml")).unwrap();
    let history = ferret_engine::empty_history(&scenario);
    let raw = RawRun { history, roles: client_roles(&scenario), from_outside: true, ..RawRun::default() };
    let options = &ferret_engine::RunOptions::default();
    let record = evaluate(Evaluation { scenario: &scenario, seed: 1, options, raw, clients: Clients::Builtin }).record;
    let is_vacuous = record.reason_texts().iter().any(|reason| reason.starts_with("amqp-model had nothing to check"));
    assert!(is_vacuous, "{:?}", record.reason_texts());
}
