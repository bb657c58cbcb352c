//! Tests a table's gate on RabbitMQ, after a change of the definitions and before an upgrade.

use serde_json::{Value, json};

use crate::{exit, workspace::Workspace};

const REGRESSION: u8 = 10;
const VIOLATED: u8 = 100;

fn queue(name: &str, kind: &str, mut arguments: Value) -> Value {
    arguments["x-queue-type"] = kind.into();
    json!({ "name": name, "vhost": "/", "durable": true, "arguments": arguments })
}

fn binding(queue: &str) -> Value {
    json!({ "source": "amq.topic", "destination": queue, "destination_type": "queue", "routing_key": "order.#" })
}

fn policy(failure: &str) -> String {
    format!(
        "version = 1\nname = 'g'\nscenarios = ['builtin:rabbitmq/failures']\nseeds = '1..1'\n\
         filter = 'name({failure})'\ncluster.definitions = 'definitions.json'\n"
    )
}

#[track_caller]
fn expect(workspace: &Workspace, line: &str, code: u8, texts: &[&str]) {
    let output = workspace.spawn(line.split(' ')).unwrapped();
    assert!(output.0 == code && texts.iter().all(|text| output.1.contains(text)), "{output:?}");
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn a_gate_runs_only_changed_rows_and_fails_for_a_lost_route_with_rabbitmq() {
    let orders = queue("orders", "quorum", json!({}));
    let audit = queue("audit", "quorum", json!({ "x-delivery-limit": 50 }));
    let definitions = |audit: &Value, bound: &[&str]| {
        json!({ "queues": [orders, audit], "bindings": Vec::from_iter(bound.iter().copied().map(binding)) }).to_string()
    };

    let both = ["orders", "audit"];
    let here = &Workspace::new(&[("definitions.json", &definitions(&audit, &both)), ("gate.toml", &policy("kill"))]);
    expect(here, "gate --out base", exit::PASS, &[]);
    expect(here, "baseline save base base.json", exit::PASS, &["a table of 2 rows"]);

    here.write("gate.toml", &(policy("kill") + "baseline.file = 'base.json'"));
    expect(here, "gate --out same", exit::PASS, &["2 of 2 rows kept"]);
    assert!(!here.path("same/kill").exists());

    here.write("definitions.json", &definitions(&audit, &["orders"]));
    expect(here, "gate --out unbound", REGRESSION, &["`audit` is no longer bound", "2 of 2 rows kept"]);

    let roomier = queue("audit", "quorum", json!({ "x-delivery-limit": 60 }));
    here.write("definitions.json", &definitions(&roomier, &both));
    expect(here, "gate --out harmless", exit::PASS, &["`audit` now has `delivery-limit` 60", "1 of 2 rows kept"]);

    // A baseline from a gate with kept cells still has every row.
    expect(here, "baseline save harmless base.json", exit::PASS, &["a table of 2 rows"]);
    expect(here, "gate --out renewed", exit::PASS, &["2 of 2 rows kept"]);
}

#[test]
#[ignore = "needs RABBITMQ_HOME with 4.3, and OLDER_RABBITMQ with 4.2"]
fn one_gate_names_every_obstacle_to_an_upgrade_with_rabbitmq() {
    let mut transient = queue("replies", "classic", json!({}));
    transient["durable"] = false.into();
    let queues = [
        queue("orders", "quorum", json!({})),
        queue("thumbnails", "classic", json!({ "x-queue-master-locator": "min-masters" })),
        queue("feeds", "classic", json!({ "x-queue-version": 1 })),
        queue("labels", "classic", json!({ "x-consumer-timeout": 3_600_000 })),
        transient,
    ];

    let older = std::env::var("OLDER_RABBITMQ").unwrap();
    let policy = policy("upgrade") + &format!("cluster.from = '{older}'\ncluster.rabbitmq-conf-file = 'rabbitmq.conf'");
    let here = &Workspace::new(&[
        ("definitions.json", &json!({ "queues": queues }).to_string()),
        ("rabbitmq.conf", "cluster_partition_handling = pause_minority\nchannel_max = 500\n"),
        ("gate.toml", &policy),
    ]);

    // RabbitMQ's own build refuses a transient queue, and Debian's has only deprecated it.
    let texts = [
        "refused: `thumbnails`",
        "refused: `feeds`",
        "refused: `labels`",
        ": `replies` ",
        "ignored: `cluster_partition_handling`",
    ];
    expect(here, "gate --out out", VIOLATED, &texts);
    assert!(!here.read("out/summary.md").contains("channel"), "4.3 has renamed `channel_max`, and still reads it");
}
