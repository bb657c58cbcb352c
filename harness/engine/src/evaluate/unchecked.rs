//! Reports the expectations that a run cannot check. Only simulated Warren shows its internal state, and the
//! invariants about the built-in clients do not apply to an application.

use ferret_check::{Invariant, limit_without_internal_events, needs_only_client_events};
use ferret_record::{InvariantResult, InvariantVerdict, Reason};
use ferret_scenario::Scenario;

const UNCHECKED: &str = "a live run, a run on RabbitMQ or a run of an application may be unable to check it. Use \
                         `ferret run` with Warren and the built-in clients, or remove it from `invariants`";

/// Adds a vacuous result for each invariant that the scenario names and that no checker has evaluated.
pub(super) fn add_missing(scenario: &Scenario, results: &mut Vec<InvariantResult>) {
    let named = scenario.expect.named.iter().copied().filter(|it| scenario.expect.invariants.contains(it));
    for invariant in named.chain(scenario.expect.violated.iter().copied()) {
        if results.iter().all(|result| result.name != invariant.name()) {
            results.push(InvariantResult::holding(
                invariant.name(),
                "checked only with the built-in clients",
                0,
                "clients",
            ));
        }
    }
}

/// Makes the vacuous invariants that only `all` selects optional, so that one scenario serves every backend. One stays
/// required if the scenario names it, or if the run could have checked it.
pub(super) fn make_optional(scenario: &Scenario, has_application: bool, results: &mut [InvariantResult]) {
    let named = &scenario.expect.named;
    for result in results.iter_mut().filter(|result| result.verdict() == InvariantVerdict::Vacuous) {
        match Invariant::from_name(&result.name) {
            Some(invariant) if !has_application && needs_only_client_events(invariant) => {}
            Some(invariant) if named.contains(&invariant) => {
                result.explanation.get_or_insert_with(|| UNCHECKED.to_owned());
            }
            Some(_) => result.required = false,
            None => {}
        }
    }
}

pub(super) fn unplanted_bug(bug: String) -> Reason {
    let what = format!(
        "the bug {bug} was not planted, because a live run cannot do that. Use `ferret run`, or remove `sabotage`"
    );
    Reason::NotTested { what }
}

/// States the limit of each invariant that was checked only from client events.
pub(super) fn note_limits(results: &mut [InvariantResult]) {
    for result in results.iter_mut().filter(|it| it.verdict() == InvariantVerdict::Holds && !it.is_warning()) {
        let Some(limit) = Invariant::from_name(&result.name).and_then(limit_without_internal_events) else { continue };
        let remark = result.explanation.take().map(|remark| remark + "; ").unwrap_or_default();
        result.explanation = Some(format!("{remark}partly checked, {limit}"));
    }
}

#[cfg(test)]
mod tests {
    use ferret_record::{LeaderSpan, RunResult};

    use super::*;
    use crate::{Clients, Evaluation, RawRun, RunOptions, evaluate};

    fn live_application(line: &str) -> RunResult {
        let text = format!("{}\n{line}", crate::sample_record().scenario.text);
        let scenario = Scenario::parse("s.toml", &text).expect("the scenario is valid");
        let raw = RawRun { from_outside: true, ..RawRun::default() };
        let clients = Clients::Application { standstills: Vec::new(), stalls: Vec::new() };
        evaluate(Evaluation { scenario: &scenario, seed: 1, options: &RunOptions::default(), raw, clients }).record
    }

    #[test]
    fn from_outside_only_an_invariant_that_needs_internal_events_becomes_optional() {
        let text = "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\nqueues = [{ name = 'q' }]\n\
                    publishers = [{ name = 'p', queue = 'q', rate = 1 }]";
        let scenario = Scenario::parse("s.toml", text).expect("the scenario is valid");
        let raw = RawRun { from_outside: true, ..RawRun::default() };
        let options = &RunOptions::default();
        let record =
            evaluate(Evaluation { scenario: &scenario, seed: 1, options, raw, clients: Clients::Builtin }).record;
        let is_required = |name| record.invariants.iter().any(|result| result.name == name && result.required);
        assert!(is_required("no-confirmed-loss") && !is_required("one-leader-per-term"));
    }

    #[test]
    fn a_change_of_the_sampled_leader_counts_and_a_gap_does_not() {
        let changes = |nodes: [&str; 2]| {
            let scenario = Scenario::parse("s.toml", &crate::sample_record().scenario.text).expect("it is valid");
            let span =
                |node: &str| LeaderSpan { group: "q".into(), term: 0, node: node.into(), from_ns: 0, to_ns: None };
            let raw = RawRun { from_outside: true, sampled_leaders: nodes.map(span).into(), ..RawRun::default() };
            let options = &RunOptions::default();
            let run = evaluate(Evaluation { scenario: &scenario, seed: 1, options, raw, clients: Clients::Builtin });
            run.record.sometimes.iter().find(|it| it.name == "leader-changed").map_or(0, |it| it.count)
        };
        assert_eq!([changes(["n1", "n2"]), changes(["n1", "n1"])], [1, 0]);
    }

    #[test]
    fn a_bug_that_was_not_planted_is_a_reason_not_to_pass() {
        let is_reported = |line| live_application(line).reason_texts().iter().any(|it| it.contains("was not planted"));
        assert!(!is_reported("expect.invariants = ['all']"));
        assert!(is_reported("sabotage = 'skip-sync'"));
    }

    #[test]
    fn an_application_cannot_pass_an_expectation_that_needs_the_builtin_clients() {
        let reason = |line| live_application(line).reason_texts().swap_remove(0);
        assert_eq!(reason("expect.violated = ['prefetch']"), "prefetch should have been violated, and was not");
        assert!(reason("expect.invariants = ['amqp-model']").starts_with("amqp-model had nothing to check"));
        assert!(reason("expect.invariants = ['all', 'prefetch']").starts_with("prefetch had nothing to check: a live"));
        assert!(reason("expect.invariants = ['all']").starts_with("nothing was published"));
    }
}
