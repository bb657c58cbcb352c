//! Tests gates and runs with the user's definitions and `rabbitmq.conf`.

use serde_json::{Value, json};

use crate::{exit, workspace::Workspace};

const SCENARIO: &str = r#"version = 1
name = "s"
run.duration = "3s"
cluster = { nodes = 3, definitions = "definitions.json" }
publishers = [{ name = "pub", queue = "jobs", rate = 5 }]
consumers = [{ name = "con", queue = "jobs", reject = 0.5 }]
"#;

fn queue(name: &str, arguments: Value) -> Value {
    json!({ "name": name, "vhost": "/", "durable": true, "arguments": arguments })
}

fn workspace(queues: &[Value]) -> Workspace {
    Workspace::new(&[("s.toml", SCENARIO), ("definitions.json", &json!({ "queues": queues }).to_string())])
}

#[track_caller]
fn assert_ends(workspace: &Workspace, args: &[&str], code: u8, text: &str) -> String {
    let output = workspace.spawn(args).unwrapped();
    assert!(output.0 == code && output.1.contains(text), "{output:?}");
    output.1
}

#[test]
fn a_run_names_the_queues_and_settings_that_it_does_not_test() {
    let workspace = workspace(&[queue("jobs", json!({})), queue("refunds", json!({}))]);
    workspace.write("s.toml", &SCENARIO.replace("nodes = 3,", "nodes = 3, rabbitmq-conf = 'heartbeat = 5',"));
    let output = assert_ends(&workspace, &["run", "s.toml"], exit::PASS, "the queue `refunds`: not tested");
    assert!(output.contains("warning left-out") && output.contains("the outage while that node is down"), "{output}");
}

#[test]
fn a_retry_queue_keeps_rejected_messages_only_if_it_returns_them() {
    let risk = |wait: Value| {
        let jobs = json!({ "x-dead-letter-exchange": "amq.fanout", "x-dead-letter-routing-key": "jobs" });
        let binding = json!({ "source": "amq.fanout", "destination": "wait", "destination_type": "queue" });
        let workspace = workspace(&[]);
        let file = json!({ "queues": [queue("jobs", jobs), queue("wait", wait)], "bindings": [binding] });
        workspace.write("definitions.json", &file.to_string());
        assert_ends(&workspace, &["check", "s.toml"], exit::PASS, "ok").contains("can drop rejected messages")
    };
    assert!(!risk(json!({ "x-message-ttl": 1000, "x-dead-letter-exchange": "" })));
    assert!(risk(json!({ "x-message-ttl": 1000 })));
}

#[test]
fn a_baseline_compares_changed_definitions_and_not_changed_clients() {
    let workspace = workspace(&[queue("jobs", json!({}))]);
    workspace.write("gate.toml", "version = 1\nname = 'g'\nscenarios = ['s.toml']\nbaseline.file = 'base.json'\n");
    assert_ends(&workspace, &["run", "s.toml", "--out", "base"], exit::PASS, "pass");
    assert_ends(&workspace, &["baseline", "save", "base", "base.json"], exit::PASS, "1 run");

    let changed = json!({ "queues": [queue("jobs", json!({ "x-max-length": 900 }))], "users": [{ "name": "u" }] });
    workspace.write("definitions.json", &changed.to_string());
    assert_ends(&workspace, &["gate"], exit::PASS, "1 run compared");

    workspace.write("s.toml", &SCENARIO.replace("rate = 5", "rate = 6"));
    assert_ends(&workspace, &["gate"], 104, "was edited");
}

#[test]
fn the_printed_command_of_a_crossed_threshold_fails_too() {
    let workspace = workspace(&[queue("jobs", json!({}))]);
    let policy = "version = 1\nname = 'g'\nscenarios = ['s.toml']\nexpect.thresholds = { 'confirm.max' = '< 1ms' }\n";
    workspace.write("gate.toml", policy);
    let command = "ferret run s.toml --seed 1 --threshold 'confirm.max < 1ms'";
    assert_ends(&workspace, &["gate"], 99, command);

    let replay = |limit| ["run", "s.toml", "--seed", "1", "--threshold", limit];
    assert_ends(&workspace, &replay("confirm.max < 1ms"), 99, command);
    assert_ends(&workspace, &replay("confirm.max < 1s"), exit::PASS, "asked for: < 1s");
    assert_ends(&workspace, &replay("confirm < 1s"), exit::USAGE, "write a metric");
}

#[test]
fn a_tolerated_violation_is_a_warning_and_any_other_fails() {
    let workspace = Workspace::new(&[]);
    let run = |tolerated: &str| {
        let text = format!(
            "version = 1\nname = 's'\nsabotage = 'redeliver-without-flag'\nrun.duration = '2s'\ncluster.nodes = 1\n\
             queues = [{{ name = 'q' }}]\npublishers = [{{ name = 'p', queue = 'q', rate = 10 }}]\n\
             consumers = [{{ name = 'c', queue = 'q', requeue = 0.5 }}]\nexpect.tolerate = [{tolerated}]\n"
        );
        workspace.write("s.toml", &text);
        workspace.spawn(&["run", "s.toml"]).unwrapped()
    };
    assert_eq!(run("'no-confirmed-loss'").0, 100);
    let (_, output) = run("'no-fresh-duplicate'");
    assert!(
        output.contains("warning no-fresh-duplicate") && !output.contains("no-fresh-duplicate is violated"),
        "{output}"
    );
}

#[test]
fn wrong_options_and_files_of_a_cluster_are_named_before_any_run() {
    let workspace = workspace(&[queue("jobs", json!({}))]);
    let gate = |more: &[&str], code, text| {
        let args = [&["gate", "builtin:rabbitmq", "--definitions", "definitions.json"], more].concat();
        assert_ends(&workspace, &args, code, text);
    };
    gate(&["--rabbitmq-conf", "missing.conf"], exit::USAGE, "no file missing.conf");
    gate(&["--zone", "a"], exit::USAGE, "a=rabbit1,rabbit2");
    gate(&["--zone", "a=n1", "--zone", "b=n1"], exit::INVALID_SCENARIO, "a node is named twice");
    gate(&["--broker", "warren"], exit::USAGE, "needs RabbitMQ");

    workspace.write("definitions.json", r#"{"queues": [{"queue": "jobs"}]}"#);
    gate(&[], exit::INVALID_SCENARIO, "entry 1 of `queues` has no `name`");
    assert_ends(&workspace, &["check", "s.toml"], exit::INVALID_SCENARIO, "has no `name`");
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn the_table_fails_for_a_loss_unless_the_cell_is_accepted_with_rabbitmq() {
    let workspace = workspace(&[queue("mail", json!({})), queue("orders", json!({ "x-queue-type": "quorum" }))]);
    workspace.write("rabbitmq.conf", "net_ticktime = 4\n");
    let policy = "version = 1\nname = 'g'\nscenarios = ['builtin:rabbitmq/failures']\nseeds = '1..1'\n\
                  filter = 'name(power-loss)'\ncluster.definitions = 'definitions.json'\n\
                  cluster.rabbitmq-conf-file = 'rabbitmq.conf'\n";
    let words = || {
        let file: Value = serde_json::from_str(&workspace.read("out/gate.json")).unwrap();
        let rows = file["queues"]["rows"].as_array().unwrap().iter();
        let cell = |row: &Value| json!([row["queues"][0], row["cells"][0]["verdict"], row["cells"][0]["lost"] != 0]);
        Value::from_iter(rows.map(cell))
    };

    workspace.write("gate.toml", policy);
    assert_ends(&workspace, &["gate", "--out", "out"], 100, "violated: queue mail loses");
    assert_eq!(words(), json!([["mail", "violated", true], ["orders", "pass", false]]));

    // The advice passes its own gate, which must not replace it.
    workspace.write("advised.toml", &policy.replace("'definitions.json'", "'out/advice/definitions.json'"));
    assert_ends(&workspace, &["gate", "advised.toml", "--out", "out"], exit::USAGE, "advice/definitions.json");
    assert_ends(&workspace, &["gate", "advised.toml", "--out", "advised"], exit::PASS, "no confirmed message lost");

    workspace.write(
        "gate.toml",
        &format!("{policy}expect.accept-cells = [{{ queues = ['mail'], failures = ['power-loss'] }}]"),
    );
    assert_ends(&workspace, &["gate", "--out", "out"], exit::PASS, "accepted");
    assert_eq!(words(), json!([["mail", "pass", true], ["orders", "pass", false]]));
    assert!(!workspace.path("out/advice").exists(), "the advice of the first gate is outdated");

    workspace.write("rabbitmq.conf", "cluster_partition_handling = pause-minority\n");
    assert_ends(&workspace, &["check", "gate.toml"], exit::INVALID_SCENARIO, "`pause_minority`");
}
