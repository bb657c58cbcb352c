//! Tests the table's advice on RabbitMQ, for the changes that an operator makes while the queues run.

use serde_json::{Value, json};

use crate::workspace::Workspace;

/// Runs one column of the table. Returns the output and the advised commands.
fn advise(queues: &[(&str, Value)], failure: &str, seeds: &str) -> (String, String) {
    let queue = |(name, arguments): &(&str, Value)| {
        let mut arguments = arguments.clone();
        arguments["x-queue-type"] = "quorum".into();
        json!({ "name": name, "vhost": "/", "durable": true, "arguments": arguments })
    };
    let definitions = json!({ "queues": Vec::from_iter(queues.iter().map(queue)) }).to_string();
    let policy = format!(
        "version = 1\nname = 'g'\nscenarios = ['builtin:rabbitmq/failures']\nseeds = '{seeds}'\n\
         filter = 'name({failure})'\ncluster.definitions = 'definitions.json'\n"
    );

    let workspace = Workspace::new(&[("definitions.json", &definitions), ("gate.toml", &policy)]);
    let (code, output) = workspace.spawn(["gate", "--out", "out"]).unwrapped();
    assert!(code == 100 && output.contains("Tested change"), "{output}");
    (output, workspace.read("out/advice/commands.sh"))
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn a_single_replica_is_grown_under_load_with_rabbitmq() {
    let (output, commands) = advise(&[("jobs", json!({ "x-quorum-initial-group-size": 1 }))], "replaced-node", "1..1");
    assert!(output.contains("give the queue three replicas") && !output.contains("needs a new queue"), "{output}");
    assert!(commands.contains(r#"rabbitmq-queues grow "$node" all"#), "{commands}");
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn lost_dead_letters_get_a_policy_under_load_with_rabbitmq() {
    let delay = json!({ "x-message-ttl": 2000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs" });
    let (output, commands) = advise(&[("later", delay), ("jobs", json!({}))], "cut-from-one", "1..2");
    assert!(output.contains("with a policy") && !output.contains("needs a new queue"), "{output}");
    assert!(commands.contains("rabbitmqctl set_policy") && commands.contains("at-least-once"), "{commands}");
}
