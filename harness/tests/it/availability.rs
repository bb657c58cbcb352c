//! Tests that downtime and recovery time are measured separately for each queue.

use ferret_engine::FinishedRun;
use ferret_reports::{Verdict, lock_overlaps, render_junit, render_markdown};
use ferret_scenario::Scenario;

use super::fixture;

/// Returns a five-node scenario with a three-voter and a five-voter queue. Killing both followers of the first leaves
/// the second with a majority.
fn one_queue_down(duration: &str, steps: &str, threshold: &str) -> Scenario {
    fixture::parse(&format!(
        r#"
version = 1
name = "one-queue-down"
[run]
duration = "{duration}"
publish-timeout = "30s"
[cluster]
nodes = 5
[[queues]]
name = "small"
group-size = 3
[[queues]]
name = "large"
group-size = 5
[[publishers]]
name = "to-small"
queue = "small"
node = "leader:small"
rate = 20
[[publishers]]
name = "to-large"
queue = "large"
node = "leader:small"
rate = 20
[timeline]
steps = [{steps}]
[expect]
thresholds = {{ {threshold} }}
"#
    ))
}

fn crossed_threshold(output: &FinishedRun) -> String {
    let record = &output.record;
    assert_eq!(record.verdict(), Verdict::Threshold, "{:?}", record.reason_texts());
    let [reason] = &record.reason_texts()[..] else { panic!("one limit was crossed: {:?}", record.reason_texts()) };
    // The Markdown and JUnit reports must name the queue too.
    for rendered in [
        render_markdown(std::slice::from_ref(record), &Default::default(), record.verdict()),
        render_junit(std::slice::from_ref(record), &Default::default()),
    ] {
        assert!(rendered.contains("(queue small)") || rendered.contains("\\(queue small\\)"), "{rendered}");
    }
    reason.clone()
}

#[test]
#[ignore = "second tier: slow"]
fn a_healthy_queue_does_not_hide_an_unavailable_one() {
    let kill = r#"{ at = "3s", kill = { node = "followers:small" }, for = "6s" }"#;
    let output = fixture::run(&one_queue_down("14s", kill, r#""unavailable.max" = "< 2s""#), 1);
    let reason = crossed_threshold(&output);
    assert!(reason.starts_with("unavailable.max is 6.") || reason.starts_with("unavailable.max is 7."), "{reason}");
    assert!(output.record.latency.unavailable_max_ns > 6 * fixture::SECOND);
    assert_eq!(lock_overlaps(&output.record), None);
}

#[test]
#[ignore = "second tier: slow"]
fn a_recovery_is_measured_to_its_end_after_the_duration() {
    // The kill causes the outage and ends at 5 s. The slow disks then delay the recovery for a minute.
    let steps = r#"{ at = "3s", kill = { node = "followers:small" }, for = "2s" },
                   { at = "4s", disk-slow = { node = "followers:small", sync = "10s" }, for = "60s" }"#;
    let output = fixture::run(&one_queue_down("9s", steps, r#""recovery.max" = "< 20s""#), 1);
    let reason = crossed_threshold(&output);
    assert!(reason.contains("recovery.max is 60."), "{reason}");
}
