//! Tests that a run on RabbitMQ has the queues, the settings and the boots of the user's cluster.

use serde_json::{Value, json};

use crate::workspace::Workspace;

const CLIENTS: &str = "version = 1\nname = 's'\nrun.duration = '6s'\n\
    publishers = [{ name = 'p', queue = 'q', rate = 2 }]\n";
const POWER_LOSS: &str = "timeline.steps = [{ at = '4s', for = '1s', power-loss.node = 'n1' }]\n";

/// Runs `command` on a scenario with one node and further `keys`, whose definitions have the queue `q`.
fn with_queue(command: &[&str], arguments: &Value, keys: &str) -> (u8, String) {
    let queue = json!({ "name": "q", "vhost": "/", "durable": true, "arguments": arguments });
    let text = format!("{CLIENTS}cluster.nodes = 1\ncluster.definitions = 'd.json'\n{keys}");
    let workspace = Workspace::new(&[("s.toml", &text), ("d.json", &json!({ "queues": [queue] }).to_string())]);
    workspace.spawn([command, &["s.toml"]].concat()).unwrapped()
}

#[test]
fn the_option_for_rabbitmq_admits_a_stream() {
    let stream = json!({ "x-queue-type": "stream" });
    let (code, output) = with_queue(&["check", "--broker", "rabbitmq"], &stream, "");
    assert_eq!(code, 0, "{output}");

    let (code, output) = with_queue(&["check"], &stream, "");
    assert_eq!(code, 3, "{output}");
}

#[test]
fn the_default_delivery_limit_of_rabbitmq_ends_poison_messages() {
    let check = |defaults: bool| {
        let keys = format!(
            "cluster.broker = 'rabbitmq'\ncluster.rabbitmq-defaults = {defaults}\n\
             consumers = [{{ name = 'c', queue = 'q', poison = 0.5 }}]"
        );
        with_queue(&["check"], &json!({ "x-queue-type": "quorum" }), &keys).0
    };
    assert_eq!(check(true), 0);
    assert_eq!(check(false), 3);
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn an_unknown_argument_leaves_a_loss_undecided_with_rabbitmq() {
    let run = ["run", "--broker", "rabbitmq"];
    let (code, output) = with_queue(&run, &json!({ "x-dedupe": true }), POWER_LOSS);
    assert_eq!(code, 102, "{output}");
    assert!(output.contains("x-dedupe"), "{output}");

    let (code, output) = with_queue(&run, &json!({ "owner": "billing" }), POWER_LOSS);
    assert_eq!(code, 100, "{output}");
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn each_restart_imports_the_definitions_with_rabbitmq() {
    let text = format!(
        "{CLIENTS}timeline.steps = [{{ at = '2s', for = '1s', kill.node = 'n1' }}]\n\
         [cluster]\nnodes = 1\nbroker = 'rabbitmq'\ndefinitions = 'd.json'\n\
         rabbitmq-conf = 'load_definitions = /etc/rabbitmq/definitions.json'"
    );
    let queue = json!({ "name": "q", "vhost": "/", "durable": true, "arguments": { "x-queue-type": "quorum" } });
    let workspace = Workspace::new(&[("s.toml", &text), ("d.json", &json!({ "queues": [queue] }).to_string())]);
    let (code, output) = workspace.spawn(["run", "s.toml", "--out", "out"]).unwrapped();
    assert_eq!(code, 0, "{output}");
    assert!(workspace.read("out/s/seed-1/nodes/n1.log").contains("definitions.json"));
}

#[test]
#[ignore = "needs RABBITMQ_HOME, with RabbitMQ 4.2 or later"]
fn a_timeline_that_waits_for_a_boot_without_its_peers_fails_with_rabbitmq() {
    let run = |start: &str| {
        let text = format!(
            "{}queues = [{{ name = 'q' }}]\ncluster = {{ nodes = 3, broker = 'rabbitmq' }}\n\
             timeline.steps = [{{ at = '1s', kill.node = 'all' }}, {{ at = '2s', restart.node = 'n1' }}, \
             {{ {start}, restart.node = ['n2', 'n3'] }}]",
            CLIENTS.replace("6s", "20s")
        );
        Workspace::new(&[("s.toml", &text)]).spawn(["run", "s.toml"]).unwrapped()
    };
    let (code, output) = run("when = 'finished:previous'");
    assert_eq!(code, 100, "{output}");
    assert!(output.contains("n1 waits for n2 and n3"), "{output}");

    let (code, output) = run("at = '15s'");
    assert_eq!(code, 0, "{output}");
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn an_unknown_feature_flag_is_invalid_input_with_rabbitmq() {
    let keys = "cluster.broker = 'rabbitmq'\ncluster.disabled-feature-flags = ['khepri']";
    let (code, output) = with_queue(&["run"], &json!({}), keys);
    assert_eq!(code, 3, "{output}");
}
