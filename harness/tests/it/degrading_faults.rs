//! Tests for faults that degrade links, disks, clocks and clients, and for the fault catalogue.

use std::collections::{BTreeMap, BTreeSet};

use ferret_engine::FinishedRun;
use ferret_events::{EventKind, PublishOutcome};
use ferret_record::FaultRecord;
use ferret_reports::Verdict;
use ferret_run::faults::{CATALOGUE, TRIGGERS};
use ferret_scenario::application::ProcessFault;
use warren::platform::NodeId;

use super::fixture::{
    SECOND, TestScenario, assert_passed, began, confirms, down_intervals, ended, fault, leader, parse, reconnected,
};

/// Returns the run's only fault, asserting that it had an effect and that its texts start with `description` and
/// `effect`.
fn assert_effect<'a>(output: &'a FinishedRun, description: &str, effect: &str) -> &'a FaultRecord {
    let (fault, ..) = fault(output);
    assert!(fault.description.starts_with(description), "{fault:?}");
    assert!(fault.bit && fault.effect.starts_with(effect), "{fault:?}");
    fault
}

fn scenario_of(steps: &str) -> String {
    format!(
        r#"
version = 1
name = "listed"
run = {{ duration = "20s", disk = {{ size = "64MiB" }} }}
cluster = {{ nodes = 4, spares = 1 }}
queues = [{{ name = "orders" }}]
publishers = [{{ name = "pub", queue = "orders", rate = 1 }}]
consumers = [{{ name = "con", queue = "orders" }}]
timeline = {{ steps = [{steps}] }}
"#
    )
}

#[test]
fn every_action_of_the_format_is_listed_with_an_example_of_it() {
    for listed in CATALOGUE {
        // Kill a node first, because a `restart` step is valid only if a node is down.
        let steps = format!(r#"{{ at = "1s", kill = {{ node = "n1" }} }}, {}"#, listed.example);
        assert_eq!(parse(&scenario_of(&steps)).steps[1].action.kind(), listed.kind);
    }
    let schema = serde_json::to_value(ferret_scenario::schema()).unwrap();
    let steps = schema["$defs"]["StepTable"]["properties"].as_object().expect("the schema names the steps' keys");
    let about = ["name", "delay", "count", "until", "for", "last", "may-miss", "outlasts-load", "max-retries"];
    let keys: BTreeSet<&str> = steps.keys().map(String::as_str).filter(|key| !about.contains(key)).collect();
    let of_application = ProcessFault::with_links().map(ProcessFault::key).chain(["before"]);
    assert_eq!(keys, CATALOGUE.iter().chain(TRIGGERS).map(|listed| listed.kind).chain(of_application).collect());
    for listed in TRIGGERS {
        parse(&scenario_of(listed.example));
    }
}

#[test]
fn invalid_fault_steps_are_reported() {
    for (step, message) in [
        (
            r#"partition = { ring = "all", isolate = "n1" }"#,
            "a partition needs exactly one of `isolate`, `halves`, `bridge` or",
        ),
        (r#"loss = { from = "n1", to = "n2", share = 1.5 }"#, "`share` is out of range"),
        (r#"loss = { from = "n1", share = 0.5 }"#, "`loss` lacks `to`"),
        (r#"bandwidth = { from = "n1", to = "n2", rate = "0B" }"#, "expected a single positive size"),
        (r#"flap = { isolate = "n1", period = "0s" }"#, "this duration is out of range"),
        (r#"clock-jump = { node = "n1" }"#, "a clock jump needs exactly one of `forward` or `back`"),
        (
            r#"clock-jump = { node = "n1", back = "1s", forward = "1s" }"#,
            "a clock jump needs exactly one of `forward` or `back`",
        ),
        (r#"churn = { client = "pubs", every = "1s" }"#, "unknown client `pubs`"),
        (r#"ignore-flow = { client = "con" }"#, "`con` does not publish"),
        (r#"channel-close = { client = "pub" }"#, "`channel-close` lacks `every`"),
        (r#"channel-close = { client = "pub", every = "1s", how = "rude" }"#, "unknown channel close mode `rude`"),
        (r#"bit-rot = { node = "n1" }, for = "1s""#, "`bit-rot` does not accept `for`"),
        (r#"disk-error = { node = "n1", what = "sink" }"#, "unknown kind of disk error `sink`"),
        (r#"rolling-restat = { node = "n1" }"#, "unknown key `rolling-restat`"),
    ] {
        let text = scenario_of(&format!(r#"{{ at = "1s", {step} }}"#));
        let problems = ferret_scenario::Scenario::parse("play.toml", &text).expect_err(step);
        assert!(problems[0].message.starts_with(message), "{step}: {}", problems[0].message);
    }
    let ring = scenario_of(r#"{ at = "1s", partition = { ring = "all" } }"#).replace("nodes = 4", "nodes = 3");
    let problems = ferret_scenario::Scenario::parse("play.toml", &ring).expect_err("a ring of three");
    assert_eq!(problems[0].message, "a ring needs at least four nodes");
}

#[test]
#[ignore = "second tier: slow"]
fn a_filled_disk_blocks_publishers_until_the_space_is_freed() {
    let steps = r#"{ at = "1s", disk-fill = { node = "all", size = "52MiB" }, for = "3s" }"#;
    let unlimited = TestScenario { run: "duration = \"8s\"", steps, ..TestScenario::default() }.text();
    let problems = ferret_scenario::Scenario::parse("play.toml", &unlimited).expect_err("the disks have no size");
    assert_eq!(problems[0].message, "`disk-fill` needs a disk size");
    let output = super::fixture::run(&parse(&unlimited.replace("disk = { ", "disk = { size = \"64MiB\", ")), 1);
    let fill = assert_effect(&output, "occupy 54,525,952 bytes on the disk of n1, n2, n3", "affected ");
    let blocked = output.history.events.iter().find(|event| matches!(event.kind, EventKind::Blocked { .. }));
    assert!((began(fill)..ended(fill)).contains(&blocked.expect("a publisher was blocked").at.0));
    assert_eq!(confirms(&output, "pub", ended(fill) - SECOND, ended(fill)), 0);
    assert!(confirms(&output, "pub", ended(fill), u64::MAX) > 0);
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn no_publish_is_confirmed_while_all_frames_are_lost() {
    let step = r#"{ at = "1s", frame-loss = { from = "all", to = "all", share = 1 }, for = "1s" }"#;
    let output = TestScenario::with_steps(step).run();
    let loss = assert_effect(&output, "drop 100 % of the frames of n1, n2, n3", "dropped ");
    assert_eq!(confirms(&output, "pub", began(loss) + SECOND / 4, ended(loss)), 0);
    assert!(confirms(&output, "pub", ended(loss), u64::MAX) > 0);
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn added_latency_delays_the_confirms() {
    let step = r#"{ at = "1s", latency = { from = "all", to = "all", add = "100ms..120ms" }, for = "2s" }"#;
    let output = TestScenario::with_steps(step).run();
    assert_effect(&output, "add 100ms..120ms of latency to n1, n2, n3 (all nodes)", "delayed ");
    let confirm = output.record.latency.confirm.expect("messages were confirmed");
    assert!(confirm.max_ns > SECOND / 10, "{confirm:?}");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn packet_loss_duplication_and_reordering_are_tolerated() {
    for (step, description, effect) in [
        (r#"{ at = "1s", loss = { from = "all", to = "all", share = 0.1 }, for = "2s" }"#, "lose 10 % of ", "lost "),
        (
            r#"{ at = "1s", duplicate = { from = "all", to = "all", share = 0.25 }, for = "2s" }"#,
            "duplicate 25 % of ",
            "duplicated ",
        ),
        (
            r#"{ at = "1s", reorder = { from = "all", to = "n1", share = 0.3, delay = "20ms" }, for = "2s" }"#,
            "hold back 30 % of ",
            "held back ",
        ),
    ] {
        let output = TestScenario::with_steps(step).run();
        assert_effect(&output, description, effect);
        assert_passed(&output);
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_bandwidth_limit_throttles_packets() {
    let step = r#"{ at = "1s", bandwidth = { from = "all", to = "all", rate = "20KiB" }, for = "2s" }"#;
    let output = TestScenario::with_steps(step).run();
    assert_effect(&output, "limit n1, n2, n3 (all nodes) → ", "throttled ");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn a_node_in_a_black_hole_is_lost_to_clients_too() {
    let play = TestScenario {
        clients: "[[publishers]]\nname = \"alone\"\nqueue = \"orders\"\nrate = 40\nnode = \"n1\"\n\
                  [[publishers]]\nname = \"many\"\nqueue = \"orders\"\nrate = 40\nnode = \"n2\"",
        ..TestScenario::with_steps(r#"{ at = "1s", black-hole = { node = "n1" }, for = "2500ms" }"#)
    };
    let output = play.run();
    let fault = assert_effect(&output, "drop all packets to and from n1 for 2.5s", "dropped ");
    assert_eq!(confirms(&output, "alone", began(fault) + SECOND / 50, ended(fault)), 0);
    assert!(confirms(&output, "many", began(fault) + 2 * SECOND, ended(fault)) > 5);
}

#[test]
#[ignore = "second tier: slow"]
fn a_flapping_node_is_cut_half_of_the_time() {
    let output =
        TestScenario::with_steps(r#"{ at = "1s", flap = { isolate = "n1", period = "400ms" }, for = "2s" }"#).run();
    assert_effect(&output, "alternately isolate and reconnect n1, 200ms each, for 2s", "dropped ");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn only_the_bridge_reaches_both_halves() {
    let output = TestScenario::with_steps(r#"{ at = "1s", partition = { bridge = "n2" }, for = "2s" }"#).run();
    assert_effect(&output, "partition n1 | n3 with n2 as the bridge for 2s", "dropped ");
}

#[test]
#[ignore = "second tier: slow"]
fn a_ring_partition_of_five_cuts_non_neighbours() {
    let text = TestScenario::with_steps(r#"{ at = "1s", partition = { ring = "all" }, for = "2s" }"#).text();
    let output = super::fixture::run(&parse(&text.replace("nodes = 3", "nodes = 5")), 1);
    assert_effect(&output, "partition the nodes into a ring of overlapping majorities for 2s", "dropped ");
}

#[test]
#[ignore = "second tier: slow"]
fn a_rolling_restart_takes_each_node_down_once_and_one_at_a_time() {
    let step = r#"{ at = "500ms", rolling-restart = { node = "all", down = "300ms", pause = "700ms" } }"#;
    let output = TestScenario { run: "duration = \"6s\"", ..TestScenario::with_steps(step) }.run();
    assert_effect(&output, "restart n1, n2, n3 (all nodes) one by one, each down for 300ms", "ended 3 processes");
    let mut last_up = 0;
    for node in ["n1", "n2", "n3"] {
        let [(from, to, "killed")] = down_intervals(&output, node)[..] else { panic!("{node} went down once") };
        assert!(from > last_up && (SECOND / 4..SECOND / 2).contains(&(to - from)), "{node}: {from}..{to}");
        last_up = to;
    }
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn a_node_that_stops_only_after_the_heal_counts_for_the_fault_that_asked_it_to() {
    let step =
        r#"{ at = "3998ms", rolling-restart = { node = "all", down = "300ms", pause = "700ms", how = "stop" } }"#;
    let output = TestScenario::with_steps(step).run();
    assert!(matches!(down_intervals(&output, "n1")[..], [(from, _, "stopped")] if from > 4 * SECOND));
    let fault = &output.record.faults[0];
    assert!(fault.bit && fault.effect.contains("ended 1 process"), "{fault:?}");
    assert_eq!(fault.unfinished.as_deref(), Some("n2, n3 were not restarted"));
    assert_eq!(output.record.verdict(), ferret_reports::Verdict::Vacuous);
}

#[test]
#[ignore = "second tier: slow"]
fn a_graceful_stop_confirms_pending_publishes() {
    let step = r#"{ at = "500ms", rolling-restart = { node = "all", down = "300ms", pause = "700ms", how = "stop" } }"#;
    let output = TestScenario { run: "duration = \"6s\"", ..TestScenario::with_steps(step) }.run();
    assert_effect(
        &output,
        "stop and start n1, n2, n3 (all nodes) one by one, each down for 300ms",
        "ended 3 processes",
    );
    for node in ["n1", "n2", "n3"] {
        let [(from, to, "stopped")] = down_intervals(&output, node)[..] else { panic!("{node} went down once") };
        assert!((SECOND / 4..SECOND / 2).contains(&(to - from)), "{node}: {from}..{to}");
    }
    let mut published = BTreeMap::new();
    for event in &output.history.events {
        match event.kind {
            EventKind::Publish { message, .. } => _ = published.insert(message, event.at),
            EventKind::PublishOutcome { message, outcome: PublishOutcome::Unknown } => {
                let waited = event.at.0 - published[&message].0;
                // The network takes up to 3 ms.
                assert!(
                    waited < SECOND / 200,
                    "sent before the node's connection.close arrived, not {waited} ns earlier"
                );
            }
            _ => {}
        }
    }
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn a_majority_wipe_is_reported_as_expected_data_loss() {
    let output = TestScenario::with_steps(r#"{ at = "1s", wipe = { node = "majority" }, for = "1s" }"#).run();
    let fault = assert_effect(&output, "wipe the disk of ", "ended 2 processes");
    assert!(fault.effect.contains("wiped 2 disks") && fault.effect.contains("by design"), "{fault:?}");
    for node in &fault.nodes {
        assert_eq!(down_intervals(&output, node)[0], (began(fault), ended(fault), "lost power"));
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_disk_that_is_empty_already_is_not_wiped_again() {
    let steps =
        r#"{ at = "1s", wipe = { node = "n3" }, for = "2s" }, { at = "2s", wipe = { node = "n3" }, for = "500ms" }"#;
    let output = TestScenario::with_steps(steps).run();
    let [first, second] = &output.record.faults[..] else { panic!("two steps: {:?}", output.record.faults) };
    assert!(first.bit && first.effect.contains("wiped 1 disk; "), "{first:?}");
    assert!(!second.bit && second.effect.contains("n3's disk was empty already"), "{second:?}");
}

#[test]
#[ignore = "second tier: slow"]
fn a_leader_with_a_slow_processor_delays_its_polls() {
    let output =
        TestScenario::with_steps(r#"{ at = "1s", slow-cpu = { node = "all", poll = "1ms" }, for = "2s" }"#).run();
    assert_effect(&output, "slow the CPU of n1, n2, n3 (all nodes) to 1ms per poll for 2s", "delayed ");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn a_node_whose_sync_fails_ends_itself_and_is_started_at_the_end() {
    for (step, description) in [
        (r#"{ at = "1s", disk-error = { node = "n2", what = "sync" }, for = "1s" }"#, "fail the syncs of n2 for 1s"),
        (r#"{ at = "1s", disk-error = { node = "n2", what = "no-space" }, for = "1s" }"#, "fill the disk of n2 for 1s"),
    ] {
        let output = TestScenario::with_steps(step).run();
        let fault = assert_effect(&output, description, "failed ");
        let down = down_intervals(&output, "n2");
        assert!(down.len() == 1 && down[0].0 >= began(fault) && down[0].2 == "exited by itself", "{down:?}");
        assert_passed(&output);
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_read_error_stops_a_starting_node() {
    let steps = r#"{ at = "1s", kill = { node = "n2" }, for = "500ms" },
                   { at = "1s", disk-error = { node = "n2", what = "read" }, for = "1s" },
                   { at = "3s", restart = { node = "n2" } }"#;
    let output = TestScenario::with_steps(steps).run();
    let error = output.record.faults.iter().find(|fault| fault.kind.name() == "disk-error").expect("there is one");
    assert!(error.bit && error.effect.starts_with("failed "), "{:?}", output.record.faults);
    assert_eq!(down_intervals(&output, "n2").len(), 2, "it could not read its log, and was started again");
}

#[test]
#[ignore = "second tier: slow"]
fn rot_and_misdirection_are_counted() {
    let output = TestScenario::with_steps(r#"{ at = "2s", bit-rot = { node = "n3", bits = 2 } }"#).run();
    assert_effect(&output, "flip 2 bits on the disk of n3", "flipped 2 bits");
    let output =
        TestScenario::with_steps(r#"{ at = "1s", misdirect = { node = "n3", writes = 2 }, for = "2s" }"#).run();
    assert_effect(&output, "misdirect 2 writes of n3 for 2s", "misdirected 2 sectors");
}

fn exits(output: &FinishedRun, node: u64) -> bool {
    let exit = EventKind::NodeDown { node: NodeId(node), how: ferret_events::NodeDown::Exited };
    output.history.events.iter().any(|event| event.kind == exit)
}

#[test]
#[ignore = "second tier: slow"]
fn a_node_that_has_lost_a_log_segment_does_not_start_again() {
    let kill = r#"{ at = "2s", kill = { node = "n3" }, for = "500ms" }"#;
    let output = TestScenario::with_steps(
        format!(r#"{{ at = "1s", lose-file = {{ node = "n3", prefix = "wal-" }} }}, {kill}"#).leak(),
    )
    .run();
    assert_eq!(output.record.faults[0].effect, "deleted 1 file; n3 lost wal-0000000001");
    assert!(exits(&output, 3));
    assert_passed(&output);
    let output = TestScenario::with_steps(
        format!(r#"{{ at = "1s", lose-file = {{ node = "n3", prefix = "x" }} }}, {kill}"#).leak(),
    )
    .run();
    assert!(!output.record.faults[0].bit && !exits(&output, 3));
}

#[test]
#[ignore = "second tier: slow"]
fn a_lost_file_does_not_excuse_an_exit_for_another_reason() {
    let steps = r#"{ at = "1s", lose-file = { node = "n3", prefix = "peers" } },
        { at = "2s", disk-error = { node = "n3", what = "sync" }, for = "1s" }"#;
    let output = TestScenario::with_steps(steps).run();
    assert!(output.record.faults[0].bit && exits(&output, 3));
    assert!(!output.history.events.iter().any(|event| matches!(event.kind, EventKind::SyncedDataLost { .. })));
}

#[test]
#[ignore = "second tier: slow"]
fn a_node_that_is_restored_from_a_backup_stops() {
    let restore = r#"{ at = "2s", restore = { node = "n3" }, for = "500ms" }"#;
    let output =
        TestScenario::with_steps(format!(r#"{{ at = "1s", back-up = {{ node = "n3" }} }}, {restore}"#).leak()).run();
    assert!(output.record.faults[1].effect.contains("restored "), "{:?}", output.record.faults);
    assert!(exits(&output, 3));
    assert_passed(&output);
    assert!(!TestScenario::with_steps(restore).run().record.faults[0].bit);
}

#[test]
#[ignore = "second tier: slow"]
fn clock_drift_and_freeze_affect_clock_reads() {
    for (step, description) in [
        (
            r#"{ at = "1s", clock-drift = { node = "n1", rate = 1.5 }, for = "2s" }"#,
            "run the clocks of n1 at 150 % of their rate",
        ),
        (r#"{ at = "1s", clock-freeze = { node = "n1" }, for = "1s" }"#, "stop the clocks of n1"),
    ] {
        let output = TestScenario::with_steps(step).run();
        assert_effect(&output, description, "skewed ");
        assert_passed(&output);
    }
}

#[test]
#[ignore = "second tier: slow"]
fn the_history_records_which_node_was_slowed() {
    for (step, is_slowed) in [
        (r#"{ at = "1s", pause = { node = "n1" }, for = "1s" }"#, true),
        (r#"{ at = "1s", clock-freeze = { node = "n1" }, for = "1s" }"#, true),
        (r#"{ at = "1s", clock-drift = { node = "n1", rate = 0.2 }, for = "1s" }"#, true),
        (r#"{ at = "1s", slow-cpu = { node = "n1", poll = "5ms" }, for = "1s" }"#, true),
        // These drift rates cannot make a node miss a checker's time bound, so no `Slowed` event is recorded.
        (r#"{ at = "1s", clock-drift = { node = "n1", rate = 0.9 }, for = "1s" }"#, false),
        (r#"{ at = "1s", clock-drift = { node = "n1", rate = 1.5 }, for = "1s" }"#, false),
    ] {
        let output = TestScenario::with_steps(step).run();
        let (_, began, ended) = fault(&output);
        let recorded: Vec<_> = output
            .history
            .events
            .iter()
            .filter_map(|event| match event.kind {
                EventKind::Slowed { node } => Some((node, event.at.0, true)),
                EventKind::UpToSpeed { node } => Some((node, event.at.0, false)),
                _ => None,
            })
            .collect();
        let expected = [(NodeId(1), began, true), (NodeId(1), ended, false)];
        assert_eq!(recorded, if is_slowed { &expected[..] } else { &[] }, "{step}");
    }
}

#[test]
#[ignore = "second tier: slow"]
fn wall_clock_jumps_and_freezes_are_tolerated() {
    for step in [
        r#"{ at = "1s", clock-jump = { node = "n1", back = "5min" }, for = "1s" }"#,
        r#"{ at = "1s", clock-freeze = { node = "n1", what = "wall" }, for = "1s" }"#,
    ] {
        let output = TestScenario::with_steps(step).run();
        let (fault, ..) = fault(&output);
        assert!(fault.bit && fault.effect.starts_with("skewed "), "{fault:?}");
        assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
    }
}

#[test]
#[ignore = "second tier: slow"]
fn slow_consumers_take_less_and_lose_nothing() {
    let output =
        TestScenario::with_steps(r#"{ at = "1s", slow-consumer = { client = "con", poll = "50ms" }, for = "2s" }"#)
            .run();
    assert_effect(&output, "slow the con clients to 50ms per poll for 2s", "delayed ");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn clients_that_crash_leave_unknowns_behind_and_come_back() {
    for (step, crashed) in [
        (r#"{ at = "1s", client-crash = { client = "con" }, for = "1s" }"#, 2),
        (r#"{ at = "1s", client-crash = { client = "pub" }, for = "1s" }"#, 3),
    ] {
        let output = TestScenario::with_steps(step).run();
        let fault = assert_effect(&output, "crash the ", &format!("crashed {crashed} clients"));
        assert_eq!(reconnected(&output, began(fault), ended(fault)).len(), 0, "they are gone meanwhile");
        assert_eq!(reconnected(&output, ended(fault), ended(fault) + SECOND).len(), crashed, "and come back");
        assert_passed(&output);
    }
}

#[test]
#[ignore = "second tier: slow"]
fn churning_clients_come_back_each_time() {
    let output =
        TestScenario::with_steps(r#"{ at = "1s", churn = { client = "con", every = "500ms" }, for = "2s" }"#).run();
    let fault = assert_effect(&output, "break the connections of the con clients every 500ms for 2s", "reset ");
    assert!(!leader(&output, began(fault)).is_empty());
    assert_passed(&output);
}
