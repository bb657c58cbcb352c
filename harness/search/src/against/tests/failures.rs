use ferret_engine::{RunOptions, blank_record};
use ferret_record::{InvariantResult, Reason, RunResult};
use ferret_reports::FailureStanding::{self, Existing, New, Resolved, Undecided};
use ferret_scenario::Scenario;

use crate::against::{
    failures::{FailureComparison, is_comparable},
    releases::Side,
};

const SCENARIO: &str = "version = 1\nname = 's'\nrun.duration = '1s'\ncluster = { nodes = 3, broker = 'rabbitmq' }
queues = [{ name = 'orders' }, { name = 'mail', type = 'classic', ttl = '1s' }]
publishers = [{ name = 'p', queue = 'orders', rate = 1 }]";

/// Returns a run in which each of `queues` loses a message.
fn losing(queues: &[&str]) -> RunResult {
    let mut record = blank_record(&Scenario::parse("s.toml", SCENARIO).unwrap(), 1, &RunOptions::default());
    if !queues.is_empty() {
        let mut result = InvariantResult::holding("no-confirmed-loss", "", 1, "messages").violated(None, String::new());
        result.required = true;
        result.finding.cases_by_queue = queues.iter().map(|queue| ((*queue).to_owned(), 1)).collect();
        record.invariants.push(result);
    }
    record
}

/// Returns the type of queue and the standing of each failure, and the number of further runs.
fn decide(first: &[&str], rerun: impl Fn(Side, u64) -> RunResult) -> (Vec<(String, FailureStanding)>, usize) {
    let mut comparison = FailureComparison::new(&[losing(first)]);
    let mut runs = 0;
    for round in 0.. {
        let repeats = comparison.next_round();
        if repeats.is_empty() {
            break;
        }
        runs += repeats.len();
        repeats.iter().for_each(|repeat| comparison.add(repeat, &rerun(repeat.side, round)));
    }
    (comparison.results().into_iter().map(|failure| (failure.queue_type, failure.standing)).collect(), runs)
}

fn only(queue_type: &str, standing: FailureStanding) -> Vec<(String, FailureStanding)> {
    vec![(queue_type.to_owned(), standing)]
}

#[test]
fn a_loss_is_new_only_if_the_older_release_does_not_have_it() {
    let of_newer = |side, _| losing(if side == Side::Newer { &["orders"] } else { &[] });
    assert_eq!(decide(&["orders"], of_newer).0, only("quorum", New));
    assert_eq!(decide(&["orders"], |_, _| losing(&["orders"])), (only("quorum", Existing), 1));
}

#[test]
fn an_existing_loss_does_not_hide_a_new_one_in_another_queue() {
    let rerun = |side, _| losing(if side == Side::Newer { &["mail", "orders"] } else { &["mail"] });
    assert_eq!(decide(&["mail", "orders"], rerun).0, [only("quorum", New), only("classic", Existing)].concat());
}

#[test]
fn a_loss_that_neither_release_repeats_is_undecided() {
    assert_eq!(decide(&["orders"], |_, _| losing(&[])).0, only("quorum", Undecided));

    let late = |side, round| losing(if side == Side::Older && round == 15 { &["orders"] } else { &[] });
    assert_eq!(decide(&["orders"], late).0, only("quorum", Existing));
}

#[test]
fn a_loss_of_only_the_older_release_is_resolved() {
    let rerun = |side, _| losing(if side == Side::Newer { &["orders"] } else { &["mail"] });
    assert_eq!(decide(&["orders"], rerun).0, [only("quorum", New), only("classic", Resolved)].concat());
}

#[test]
fn a_run_that_ferret_could_not_finish_is_not_compared_and_proves_nothing() {
    let abandoned = || {
        let mut record = losing(&["orders"]);
        record.add_problem(Reason::Abandoned { error: "no boot".to_owned() });
        record
    };
    assert!(is_comparable(&losing(&["orders"])));
    assert!(!is_comparable(&abandoned()));
    assert_eq!(decide(&["orders"], |_, _| abandoned()), (only("quorum", Undecided), 1));
}

#[test]
fn both_releases_get_the_same_timing_in_a_round_and_another_in_the_next() {
    let mut comparison = FailureComparison::new(&[losing(&["orders"])]);
    let mut seeds = Vec::new();
    for _ in 0..8 {
        let round = comparison.next_round();
        assert!(round.iter().all(|it| (it.seed, &it.scenario) == (round[0].seed, &round[0].scenario)));
        assert!(!seeds.contains(&round[0].seed));
        seeds.push(round[0].seed);
    }
}
