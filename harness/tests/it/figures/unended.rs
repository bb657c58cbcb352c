//! Tests that a wait for a confirm which never came meets no limit.

use ferret_engine::{PolicyReading, measured_for_policy};
use ferret_record::RunResult;

use crate::fixture;

/// The queue confirms 80 publishes at ten a second, and nacks all later ones. So 20 of the 100 due times wait until the
/// load ends, for up to 2 s.
const FILLS: &str = "queues = [{ name = 'q', max-length = 80, overflow = 'reject-publish' }]";

/// Runs a load of 10 s without a consumer. `publisher` has further keys of the publisher.
fn run(publisher: &str, metrics: &[&str], more: &str) -> RunResult {
    fixture::run(&fixture::parse(&scenario(publisher, metrics, more)), 1).record
}

/// Limits each of `metrics` to 8 s.
fn scenario(publisher: &str, metrics: &[&str], more: &str) -> String {
    let limits: Vec<String> = metrics.iter().map(|metric| format!("'{metric}' = '< 8s'")).collect();
    format!(
        "version = 1\nname = 's'\nrun.duration = '10s'\ncluster.nodes = 3\n{more}\n\
         publishers = [{{ name = 'p', queue = 'q', rate = 10, {publisher} }}]\nexpect.thresholds = {{ {} }}",
        limits.join(", ")
    )
}

fn crossed(record: &RunResult) -> Vec<&str> {
    let mut names: Vec<_> = record.thresholds.iter().filter(|it| !it.held).map(|it| it.name.as_str()).collect();
    names.sort_unstable();
    names
}

#[test]
fn only_the_percentiles_that_an_unended_wait_reaches_are_unknown() {
    let metrics = ["due-to-confirm.p50", "due-to-confirm.p90", "due-to-confirm.max", "confirm.max"];
    let record = run("", &metrics, FILLS);
    assert_eq!(crossed(&record), ["due-to-confirm.max", "due-to-confirm.p90"], "each nack came in time");

    let maximum = record.thresholds.iter().find(|it| it.name == "due-to-confirm.max").unwrap();
    assert!(maximum.measured.as_ref().unwrap().starts_with("at least 2.0s"), "{maximum:?}");

    let record = run("", &metrics, "queues = [{ name = 'q', max-length = 200, overflow = 'reject-publish' }]");
    assert_eq!(crossed(&record), [""; 0]);
}

#[test]
fn a_publisher_that_retries_its_last_messages_is_still_waiting() {
    let metrics = ["due-to-confirm.max", "unavailable.max"];
    assert_eq!(crossed(&run("messages = 83", &metrics, FILLS)), metrics);
    assert_eq!(crossed(&run("messages = 83, retry = false", &metrics, FILLS)), [""; 0], "it has given up");
    assert_eq!(crossed(&run("messages = 80", &metrics, FILLS)), [""; 0]);
}

#[test]
fn a_timeout_does_not_hide_a_confirm_that_never_came() {
    let stalled = |length: &str| {
        let more = format!(
            "run.publish-timeout = '1s'\nqueues = [{{ name = 'q' }}]\n\
             timeline.steps = [{{ at = '5s', {length} disk-stall = {{ node = 'all' }} }}]"
        );
        run("", &["confirm.max"], &more)
    };
    assert_eq!(crossed(&stalled("")), ["confirm.max"]);
    assert_eq!(crossed(&stalled("for = '2s',")), [""; 0]);
}

#[test]
fn an_unended_wait_within_the_limit_is_undecided_for_a_scenario_and_for_a_policy() {
    let scenario = fixture::parse(&scenario("", &["due-to-confirm.max"], FILLS));
    let record = fixture::run(&scenario, 1).record;

    assert_eq!(record.verdict(), ferret_record::Verdict::Undecided);
    assert!(matches!(measured_for_policy(&scenario.expect.thresholds[0], &record), Some(PolicyReading::Open(_))));
}
