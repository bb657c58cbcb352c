//! Tests for the measurement of memory, disk usage and queue depth, and for their thresholds.

use ferret_engine::FinishedRun;
use ferret_events::EventKind;
use ferret_reports::{Growth, Verdict};

use super::{fixture, fixture::TestScenario};

/// A publisher of 30 messages of 10 KiB per second, with no consumer.
const PUBLISHER: &str = "[[publishers]]\nname = \"pub\"\nqueue = \"orders\"\nrate = 30\nbody = \"10KiB\"";
const WITH_CONSUMER: &str = "[[publishers]]\nname = \"pub\"\nqueue = \"orders\"\nrate = 30\nbody = \"10KiB\"\n\
                             [[consumers]]\nname = \"con\"\nqueue = \"orders\"";
const LIMITS: &str = "thresholds = { \"memory.max\" = \"< 400KiB\", \"queue-depth.max\" = \"< 40 messages\" }";

fn measure_growth(clients: &'static str) -> (FinishedRun, Growth) {
    let output = fixture::run(&TestScenario { clients, expect: LIMITS, ..TestScenario::default() }.scenario(), 1);
    let growth = output.record.growth.clone().expect("simulated runs measure growth");
    (output, growth)
}

#[test]
#[ignore = "second tier: slow"]
fn queued_messages_count_toward_memory_and_disk() {
    let (output, growth) = measure_growth(PUBLISHER);
    let held = 10_240 * growth.queue_depth_max;
    assert!(growth.queue_depth_max > 100 && growth.queue_depth_max_queue == "orders", "{growth:?}");
    let memory = growth.memory_max_bytes.expect("it was measured");
    assert!((held..2 * held).contains(&memory) && growth.memory_max_node.starts_with('n'), "{growth:?}");
    assert!(growth.disk_max_bytes >= held, "{growth:?}");
    assert_eq!(output.record.verdict(), Verdict::Threshold, "{:?}", output.record.reason_texts());
    assert_eq!(output.record.reason_texts().len(), 2, "{:?}", output.record.reason_texts());
}

#[test]
#[ignore = "second tier: slow"]
fn consumed_messages_leave_memory() {
    let (output, growth) = measure_growth(WITH_CONSUMER);
    assert!(growth.memory_max_bytes.is_some_and(|bytes| bytes < 400 << 10), "{growth:?}");
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
}

/// Runs a scenario that fans out 80 messages of 100 KiB to six queues within one second.
fn run_flood(cluster: &str) -> FinishedRun {
    let play = TestScenario {
        run: "duration = \"1s\"",
        clients: r#"
[[exchanges]]
name = "all"
type = "fanout"
queues = ["orders", "a", "b", "c", "d", "e"]
[[publishers]]
name = "pub"
queue = "orders"
exchange = "all"
rate = 80
body = "100KiB"
"#,
        ..TestScenario::default()
    };
    let queues = ["a", "b", "c", "d", "e"].map(|name| format!("[[queues]]\nname = \"{name}\"\n")).concat();
    fixture::run(&fixture::parse(&(play.text().replace("nodes = 3", cluster) + &queues)), 1)
}

#[test]
#[ignore = "second tier: slow"]
fn a_node_that_is_short_of_memory_stops_its_publishers_and_loses_nothing() {
    let limited = run_flood("nodes = 3\nmemory = \"1MiB\"");
    let unlimited = run_flood("nodes = 3");
    let stopped = |output: &FinishedRun| {
        output.history.events.iter().any(|event| matches!(event.kind, EventKind::Blocked { .. }))
    };
    assert!(stopped(&limited) && !stopped(&unlimited));
    let held = |output: &FinishedRun| output.record.growth.as_ref().and_then(|growth| growth.memory_max_bytes);
    assert!(held(&limited) < Some(3 << 20) && held(&unlimited) > Some(6 << 20));
    assert_eq!(limited.record.verdict(), Verdict::Pass, "{:?}", limited.record.reason_texts());
}
