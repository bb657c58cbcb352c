//! Compares `ExportedQueue::settings` with a real node, for seeded combinations of types, arguments and policies.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    rc::Rc,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use ferret_engine::{Backend, Faults, RunOptions, progress::Progress};
use ferret_events::releases::{Behavior, Version};
use ferret_record::Fate;
use ferret_run::{RunSeeds, SimBackend};
use ferret_scenario::{
    QueueKind, Scenario, parse_with_definitions,
    rabbitmq::{Arguments, Policies, PolicySubject, RunningQueue},
};
use ferret_supervisor::Reuse;
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_pcg::Pcg64Mcg;
use serde_json::{Value, json};
use warren_platform::NodeId;

use super::{BOOT_SEED, Cluster, Installation, agent::Request};
use crate::{Sharing, run, run_builtin};

const SEED: u64 = 138;
pub(super) const HEADER: &str =
    "version = 1\nname = 's'\nrun.duration = '6s'\n[cluster]\nnodes = 1\nbroker = 'rabbitmq'\n";

/// Publishes as the built-in clients do, and stays for the same time.
const APPLICATION: &str = "
import os, sys, pika
connection = pika.BlockingConnection(pika.URLParameters(os.environ['AMQP_URL']))
channel = connection.channel()
channel.confirm_delivery()
for number in range(8):
    for queue in sys.argv[1:]:
        try:
            channel.basic_publish('', queue, f'{queue}/{number}', pika.BasicProperties(delivery_mode=2))
        except pika.exceptions.NackError:
            pass
    connection.sleep(0.2)
connection.sleep(5)
connection.close()
";

/// Draws a definitions file. Each queue has its own policies.
pub(super) struct Generator {
    pub rng: Pcg64Mcg,
    pub release: Version,
}

impl Generator {
    pub fn for_installation() -> Self {
        let release = Installation::find(None).expect("RABBITMQ_HOME names an installation").release();
        Self { rng: Pcg64Mcg::seed_from_u64(SEED), release }
    }

    /// Returns some of the keys of `choices`, each with one of its values.
    fn keys(&mut self, choices: &Value, share: f64) -> Arguments {
        let mut keys = Arguments::new();
        for (key, values) in choices.as_object().unwrap() {
            if self.rng.random_bool(share) {
                keys.insert(key.clone(), values.as_array().unwrap().choose(&mut self.rng).unwrap().clone());
            }
        }

        // RabbitMQ refuses the type without this key.
        if keys.contains_key("delayed-retry-type") {
            keys.entry("delayed-retry-min").or_insert(1500.into());
        }
        keys
    }

    fn limits() -> Value {
        json!({
            "message-ttl": [2500, 600_000], "max-length": [3, 5, 1000], "max-length-bytes": [1_000_000, 2_000_000],
            "expires": [7_200_000, 9_000_000], "overflow": ["drop-head", "reject-publish", "reject-publish-dlx"],
        })
    }

    fn of_quorum_queues(&self) -> Value {
        let mut choices = json!({ "delivery-limit": [2, 50], "dead-letter-strategy": ["at-least-once"] });
        if self.release.has(Behavior::DefaultDeliveryLimit) {
            choices["delivery-limit"] = json!([-1, 2, 50]);
        }
        if self.release.has(Behavior::DelayedRetry) {
            choices["delayed-retry-type"] = json!(["all", "failed", "disabled"]);
            choices["delayed-retry-min"] = json!([1000, 2000]);
            choices["delayed-retry-max"] = json!([3000, 4000]);
        }
        choices
    }

    pub fn arguments(&mut self, kind: QueueKind) -> Arguments {
        let mut keys = self.keys(&Self::limits(), 0.3);
        if kind == QueueKind::Quorum {
            keys.extend(self.keys(&self.of_quorum_queues(), 0.4));
        }
        keys.extend(self.dead_letters());
        keys.insert("queue-type".to_owned(), kind.name().into());
        keys.into_iter().map(|(key, value)| (format!("x-{key}"), value)).collect()
    }

    fn dead_letters(&mut self) -> Arguments {
        self.keys(&json!({ "dead-letter-exchange": ["letters"] }), 0.3)
    }

    pub fn policy(&mut self, queue: &str, priority: u32, is_of_operator: bool) -> Value {
        let mut keys = self.keys(&Self::limits(), 0.4);
        let mut of_one_type = json!({ "target-group-size": [1], "max-in-memory-length": [10] });
        if is_of_operator {
            of_one_type["delivery-limit"] = self.of_quorum_queues()["delivery-limit"].clone();
        } else {
            keys.extend(self.dead_letters());
            keys.extend(self.keys(&self.of_quorum_queues(), 0.2));
            of_one_type["max-age"] = json!(["1h"]);
            of_one_type["queue-leader-locator"] = json!(["balanced"]);
            if self.release.has(Behavior::MirroredQueues) {
                of_one_type["ha-mode"] = json!(["all"]);
            }
            if self.release.has(Behavior::PermitsDeprecatedRequests) {
                of_one_type["queue-mode"] = json!(["lazy"]);
            }
        }
        keys.extend(self.keys(&of_one_type, 0.08));
        if keys.is_empty() {
            keys.insert("max-length".to_owned(), 4.into());
        }

        let targets = ["all", "queues", "queues", "classic_queues", "quorum_queues"];
        let target = targets[usize::from(is_of_operator)..].choose(&mut self.rng).unwrap();
        let mut policy =
            json!({ "pattern": format!("^{queue}$"), "apply-to": target, "priority": priority, "definition": keys });
        if !is_of_operator {
            policy["vhost"] = "/".into();
            policy["name"] = format!("{queue}-{priority}").into();
        }
        policy
    }

    fn definitions(&mut self, count: usize) -> Value {
        let durable = |name: &str, arguments: Arguments| json!({ "vhost": "/", "name": name, "durable": true, "auto_delete": false, "arguments": arguments });
        let mut queues = Vec::new();
        let mut policies = Vec::new();
        let mut parameters = Vec::new();
        for name in (0..count).map(|index| format!("q{index}")) {
            let kind = *[QueueKind::Classic, QueueKind::Quorum].choose(&mut self.rng).unwrap();
            queues.push(durable(&name, self.arguments(kind)));
            for priority in 0..self.rng.random_range(0..3) {
                policies.push(self.policy(&name, priority, false));
            }
            if self.rng.random_bool(0.3) {
                let value = self.policy(&name, 0, true);
                parameters.push(json!({ "component": "operator_policy", "vhost": "/", "name": name, "value": value }));
            }
        }

        queues.push(durable("parked", Arguments::new()));
        let exchange = json!({ "vhost": "/", "name": "letters", "type": "fanout", "durable": true, "arguments": {} });
        let binding = json!({
            "vhost": "/", "source": "letters", "destination": "parked", "destination_type": "queue", "routing_key": "",
            "arguments": {},
        });
        json!({
            "queues": queues, "policies": policies, "parameters": parameters, "exchanges": [exchange],
            "bindings": [binding],
        })
    }
}

/// Imports the file into a node, and runs each command of `rabbitmqctl`, or else imports it as a file. Returns the
/// settings with which the node then runs each queue.
pub(super) fn ask_node(file: Value, commands: Vec<Value>) -> BTreeMap<String, RunningQueue> {
    let work = move |stop: &Arc<AtomicBool>, progress: &Progress| {
        let scenario = Scenario::parse_for_application("s.toml", HEADER).unwrap();
        let installation = Installation::for_scenario(&scenario).unwrap();
        let cluster = Cluster::new(&scenario, installation, SEED, &Arc::default(), Reuse::Nothing, stop);
        let options = RunOptions::default();
        let seeds = RunSeeds { start: BOOT_SEED, run: SEED };
        let broker = Some(Rc::clone(&cluster) as _);
        let mut backend = SimBackend::build_with_broker(&scenario, seeds, &options, progress, broker);

        ferret_run::drive(&options, async {
            assert!(cluster.boot(&mut backend, &scenario, stop).await.is_ok());
            assert!(commands.is_empty() || cluster.prepare_for_programs(&mut backend, false, stop).await.is_ok());

            for step in [file].into_iter().chain(commands) {
                let order = json!({
                    "order": "tool", "tool": "rabbitmqctl", "vhost": "/", "words": step, "flags": {}, "definition": {},
                });
                let text = if step.is_array() { order.to_string() } else { step.to_string() };
                let request = if step.is_array() { Request::Order(&text) } else { Request::ImportDefinitions(&text) };

                let Ok(reply) = cluster.complete(&mut backend, NodeId(1), &request, stop).await else {
                    panic!("no reply")
                };
                let reply = reply.expect("the node accepts the file");
                assert!(!reply.contains("\"error\""), "{step}: {reply}");
            }

            let pause = Duration::from_secs(2);
            assert!(backend.wait(stop, pause, Faults::Off, |_| false).await.is_ok());
            let reply = cluster.complete(&mut backend, NodeId(1), &Request::ReportState, stop).await;
            assert!(matches!(reply, Ok(Ok(_))), "the node reports its state");
        });
        cluster.finish().rules.running_queues()
    };
    let readings = ferret_run::on_simulation_thread(BOOT_SEED, &AtomicBool::new(false), &Progress::default(), work);
    readings.unwrap().into_iter().map(|(_, queue)| (queue.name.clone(), queue)).collect()
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn the_settings_of_500_drawn_queues_are_those_of_the_node() {
    let mut generator = Generator::for_installation();
    let file = generator.definitions(500);
    let running = ask_node(file.clone(), Vec::new());

    assert_eq!(running.len(), 501, "the node has reported only {:?}", running.keys());

    let policies = Policies::read(&file);
    let broker = generator.release.into();
    let mut differences = Vec::new();
    let mut ignored_policies = 0;
    for queue in file["queues"].as_array().unwrap() {
        let name = queue["name"].as_str().unwrap();
        let kind = queue["arguments"]["x-queue-type"].as_str().and_then(QueueKind::from_name).unwrap_or_default();
        let subject = PolicySubject { vhost: "/", name, kind, broker };
        ignored_policies += policies.ignored(subject).count();

        let exported = policies.apply(subject, queue["arguments"].as_object().unwrap().clone());
        let difference = running[name].difference(&exported.settings(kind, broker));
        differences.extend(difference.map(|difference| format!("{difference}: {}", json!(exported))));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(ignored_policies > 50, "only {ignored_policies} policies have an unsupported key");
}

#[test]
#[ignore = "needs RABBITMQ_HOME, and a `python3` with pika"]
fn an_application_and_the_builtin_clients_get_the_same_fates_in_30_drawn_queues() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("d.json"), Generator::for_installation().definitions(30).to_string()).unwrap();
    fs::write(folder.path().join("app.py"), APPLICATION).unwrap();
    let scenario = |clients: String| {
        let path = folder.path().join("s.toml").display().to_string();
        let text = format!("{HEADER}definitions = 'd.json'\n{clients}");
        parse_with_definitions(&path, text, |file: &Path| fs::read_to_string(file), Scenario::parse).unwrap()
    };

    let names = Vec::from_iter((0..30).map(|index| format!("q{index}")));
    let publisher =
        |name| format!("[[publishers]]\nname = 'to-{name}'\nqueue = '{name}'\nrate = 5\nmessages = 8\nretry = false\n");
    let builtin = scenario(names.iter().map(publisher).collect());
    let command = json!([&["python3".to_owned(), "app.py".to_owned()], &names[..]].concat());
    let application = scenario(format!("[[processes]]\nname = 'app'\nrole = 'load'\ncommand = {command}\n"));

    let options = RunOptions::default();
    let sharing = Sharing::default();
    let stop = AtomicBool::new(false);
    let of_builtin = run_builtin(&builtin, SEED, &options, None, &sharing, &stop, &Progress::default()).record;
    let of_application = run(&application, SEED, &options, &sharing, &stop, &Progress::default()).observations;

    let fates = of_builtin.figures.and_then(|figures| figures.account).expect("the run has an account").queues;
    assert_eq!(fates, of_application.ledger.queues);
    for fate in [Fate::Queued, Fate::Expired, Fate::Dropped, Fate::DeadLettered] {
        assert!(fates.values().any(|counts| counts.contains_key(&fate)), "no message is {fate:?}: {fates:?}");
    }
}
