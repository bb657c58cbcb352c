//! Tests the faults that aim at a step of the broker, and the exploration of those steps.

use serde_json::Value;

use crate::{exit, workspace::Workspace};

const VACUOUS: u8 = 104;

const SCENARIO: &str = r#"
version = 1
name = "small"
cluster.nodes = 3
run.duration = "1s"
queues = [{ name = "orders" }]
publishers = [{ name = "shop", count = 3, queue = "orders", rate = 4 }]
consumers = [{ name = "billing", queue = "orders" }]
"#;

/// n1 is cut off while its queue compacts the log, so it gets a snapshot afterwards.
const SNAPSHOT: &str = r#"
version = 1
name = "snapshot"
cluster = { nodes = 3, broker = "rabbitmq", rabbitmq-conf = "net_ticktime = 4", compact-after = 32 }
run = { duration = "18s", liveness = "20s" }
queues = [{ name = "orders" }]
publishers = [{ name = "shop", queue = "orders", node = "n2", rate = 8 }]
consumers = [{ name = "billing", queue = "orders", node = "n2" }]

[[timeline.steps]]
at = "3s"
partition = { isolate = "n1" }
for = "10s"

[[timeline.steps]]
after = { step = 1, node = "n1", name = "queue replica syncs quorum/snapshots/snapshot.dat" }
kill-erlang-process = { node = "n1" }
"#;

fn json(workspace: &Workspace, name: &str) -> Value {
    serde_json::from_str(&workspace.read(name)).unwrap()
}

#[track_caller]
fn expect(workspace: &Workspace, line: &str, code: u8, texts: &[&str]) {
    let output = workspace.spawn(line.split(' ')).unwrapped();
    assert!(output.0 == code && texts.iter().all(|text| output.1.contains(text)), "{output:?}");
}

#[test]
fn a_fault_begins_at_its_step_and_a_misspelled_step_gives_no_pass() {
    let aimed_at = |name: &str| {
        let after = format!("after = {{ step = 3, node = 'n2', name = '{name}' }}");
        format!("{SCENARIO}timeline.steps = [{{ {after}, kill = {{ node = 'n2' }}, for = '200ms', last = true }}]")
    };
    let workspace = Workspace::new(&[
        ("right.toml", &aimed_at("the task log syncs wal-*")),
        ("wrong.toml", &aimed_at("the task log sinks wal-*")),
    ]);

    expect(&workspace, "run right.toml --out right", exit::PASS, &[]);
    let fault = &json(&workspace, "right/small/seed-1/run.json")["faults"][0];
    assert!(fault["began_ns"].as_u64().is_some_and(|began| began > 0), "{fault}");

    expect(&workspace, "run wrong.toml --out wrong", VACUOUS, &["n2 did not make step 3"]);
    assert!(workspace.read("wrong/small/seed-1/report.html").contains("the task log syncs wal-*"));
}

#[test]
fn recording_the_steps_does_not_change_a_run() {
    let recorded = format!("{SCENARIO}run.record-steps = true");
    let workspace = Workspace::new(&[("plain.toml", SCENARIO), ("recorded.toml", &recorded)]);

    let traces = ["plain", "recorded"].map(|name| {
        expect(&workspace, &format!("run {name}.toml --out {name}"), exit::PASS, &[]);
        json(&workspace, &format!("{name}/small/seed-1/run.json"))["trace_hash"].clone()
    });
    assert!(traces[0].is_string() && traces[0] == traces[1], "{traces:?}");
}

#[test]
#[ignore = "second tier: slow"]
fn a_point_finds_a_planted_bug_and_its_reproducer_has_the_same_trace() {
    let workspace = Workspace::new(&[("correct.toml", SCENARIO)]);
    expect(&workspace, "explore correct.toml", exit::PASS, &["points failed", "the transfer of a snapshot"]);

    // The bug needs a fault, so the first run passes.
    workspace.write("planted.toml", &format!("sabotage = 'confirm-before-majority'{SCENARIO}"));
    expect(&workspace, "explore planted.toml --max-fail 1 --out points", exit::VIOLATED, &[]);

    let exploration = json(&workspace, "points/exploration.json");
    let failed = exploration["points"].as_array().unwrap().iter().find(|point| point["verdict"] == "violated");
    let folder = format!("points/{}", failed.unwrap()["folder"].as_str().unwrap());
    expect(&workspace, &format!("run {folder}/drawn.toml --out again"), exit::VIOLATED, &[]);

    let first = json(&workspace, &format!("{folder}/run.json"));
    let again = json(&workspace, "again/small/seed-1/run.json");
    assert_eq!(first["trace_hash"], again["trace_hash"]);
}

#[test]
#[ignore = "needs RABBITMQ_HOME with RabbitMQ 4.3"]
fn a_replica_that_crashes_at_each_start_fails_although_the_clients_are_served_with_rabbitmq() {
    let workspace = Workspace::new(&[("snapshot.toml", SNAPSHOT)]);
    expect(&workspace, "run snapshot.toml", exit::VIOLATED, &["replica-recovery", "ra-692"]);
}
