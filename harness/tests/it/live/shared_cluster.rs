//! Runs on a cluster that Ferret has not started, and whose queues other programs use too.

use std::net::TcpListener;

use amq_protocol::types::AMQPValue;
use ferret_events::Settle;

use super::*;

const SHORT: &str = r#"version = 1
name = "short"
run = { duration = "1s", liveness = "2s" }
cluster = { nodes = 1 }
queues = [{ name = "orders" }]
publishers = [{ name = "shop", queue = "orders", rate = 20 }]
"#;
const CONSUMERS: &str = r#"consumers = [{ name = "billing", queue = "orders", count = 3 }]"#;

/// The user's own broker.
struct UserBroker {
    _node: ChildGuard,
    url: String,
    folder: TempDir,
}

impl UserBroker {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ports = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [clients, peers] = ports.map(|port| port.local_addr().unwrap());
        let mut command = Command::new(PROGRAM);
        command.args(
            format!("node --node=1 --clients={clients} --cluster={peers} --peer=1={peers} --data=data").split(' '),
        );
        command.env("FERRET_NODE_NEW_CLUSTER", "1").current_dir(&folder).stdin(Stdio::piped()).stderr(Stdio::null());
        Self { _node: ChildGuard(command.spawn().unwrap()), url: format!("amqp://{clients}"), folder }
    }

    /// Declares `queue` with one numeric argument or none, and lets `act` use the channel.
    fn with_queue<T>(
        &self,
        queue: &str,
        argument: Option<(&str, i64)>,
        act: impl AsyncFnOnce(&mut NativeLink) -> T,
    ) -> T {
        let mut arguments = FieldTable::default();
        if let Some((name, value)) = argument {
            arguments.insert(name.into(), AMQPValue::LongLongInt(value));
        }
        self.connected(&self.url, LinkSetup { arguments, ..setup(queue) }, act)
    }

    fn connected<T>(&self, url: &str, setup: LinkSetup, act: impl AsyncFnOnce(&mut NativeLink) -> T) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let platform = RealPlatform::new(NodeId(0), &self.folder.path().join("client")).unwrap();
            // The node may still be starting.
            for _ in 0..600 {
                if let Ok(mut link) = NativeLink::connect(&platform, url, &setup).await {
                    let result = act(&mut link).await;
                    link.close().await;
                    return result;
                }
                ferret_live::sleep(std::time::Duration::from_millis(50)).await;
            }
            panic!("the node does not accept the declaration");
        })
    }

    fn live(&self, scenario: &str, args: &[&str]) -> Command {
        live(self.folder.path(), scenario, &[&["--broker", &self.url], args].concat())
    }

    fn expect(&self, scenario: &str, code: u8, text: &str) {
        expect_output(&self.live(scenario, &[]).output().unwrap(), code, text);
    }

    /// Takes all messages, and returns the number of those that the user has published.
    fn users_messages(&self, queue: &str) -> usize {
        self.connected(&self.url, LinkSetup { declare: false, ..setup(queue) }, async |link| {
            let mut count = 0;
            loop {
                link.get(queue, true);
                let LinkEvent::Got(Some(message)) = link.next().await else { return count };
                count += usize::from(message.body == b"real");
            }
        })
    }
}

fn setup(queue: &str) -> LinkSetup {
    LinkSetup {
        queue: queue.to_owned(),
        declare: true,
        kind: QueueKind::Quorum,
        group_size: None,
        arguments: FieldTable::default(),
        tells_attached: true,
        confirms: true,
        shares_prefetch: false,
        transactions: false,
        prefetch: 0,
    }
}

async fn publish_real(link: &mut NativeLink, queue: &str) {
    link.publish(&Route::to(queue), BasicProperties::default(), b"real");
    assert!(matches!(link.next().await, LinkEvent::Outcome { outcome: PublishOutcome::Confirmed, .. }));
}

fn expect_output(output: &Output, code: u8, text: &str) {
    let printed = output_text(output).split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(output.status.code(), Some(code.into()), "{printed}");
    assert!(printed.contains(text), "{printed}");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_queue_with_messages_or_consumers_is_refused_and_keeps_them() {
    let broker = UserBroker::start();
    broker.with_queue("dead", None, async |link| publish_real(link, "dead").await);
    let with_dead_letters = SHORT.replace(r#""orders" }"#, r#""orders", dead-letters = "dead" }, { name = "dead" }"#);
    broker.expect(&with_dead_letters, 3, "`dead` is in use (messages: 1, consumers: 0)");
    assert_eq!(broker.users_messages("dead"), 1);

    broker.with_queue("orders", None, async |link| {
        link.consume(0, "orders", false);
        assert!(matches!(link.next().await, LinkEvent::Consuming(0)));
        broker.expect(SHORT, 3, "`orders` is in use (messages: 0, consumers: 1)");
    });
}

#[test]
#[ignore = "second tier: real processes"]
fn a_message_that_arrives_during_the_run_stays_in_its_queue() {
    let automatic = CONSUMERS.replace("count = 3", "ack = 'auto'");
    let getter = r#"getters = [{ name = "poll", queue = "orders", rate = 50, ack = "auto" }]"#;
    // Without a consumer, the final drain meets the message.
    for consumers in [CONSUMERS, &automatic, getter, ""] {
        let broker = UserBroker::start();
        // A second return would drop the message.
        let limit = Some(("x-delivery-limit", 1));
        broker.with_queue("orders", limit, async |_| {});

        let step = "timeline.steps = [{ at = '100ms', pause.node = 'n1', for = '2s' }]";
        let scenario = format!("{}{consumers}\n{step}", SHORT.replace("\"1s\"", "\"3s\""));
        let mut command = broker.live(&scenario, &["--pause", "echo began >&2", "--resume", "true"]);
        let mut running = command.stderr(Stdio::piped()).spawn().map(ChildGuard).unwrap();
        let mut lines = BufReader::new(running.stderr.take().unwrap()).lines().map_while(Result::ok);
        assert!(lines.any(|line| line == "began"));
        broker.with_queue("orders", limit, async |link| publish_real(link, "orders").await);

        let printed: String = lines.collect();
        assert_eq!(running.wait().unwrap().code(), Some(102), "{consumers}: {printed}");
        assert!(printed.contains("a message that it did not publish"), "{printed}");
        assert_eq!(broker.users_messages("orders"), 1, "{consumers}");
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn an_existing_queue_is_used_and_judged_as_it_is_declared() {
    let broker = UserBroker::start();
    // Nothing consumes, so the messages expire. The scenario's own queue would have to keep them.
    broker.with_queue("orders", Some(("x-message-ttl", 100)), async |_| {});
    broker.expect(SHORT, 0, "exists with other settings");

    // The order of a priority queue cannot be checked, so it must not be required.
    let mut priorities = LinkSetup { kind: QueueKind::Classic, ..setup("urgent") };
    priorities.arguments.insert("x-max-priority".into(), AMQPValue::LongLongInt(5));
    broker.connected(&broker.url, priorities, async |_| {});
    broker.expect(&(SHORT.to_owned() + CONSUMERS).replace("orders", "urgent"), 0, "exists with other settings");

    let automatic = SHORT.replace("orders", "fresh") + "consumers = [{ name = 'c', queue = 'fresh', ack = 'auto' }]";
    expect_output(&broker.live(&automatic, &["--repeat", "2"]).output().unwrap(), 0, "0 of 2 runs");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_run_that_could_remove_an_unseen_message_is_refused() {
    let broker = UserBroker::start();
    broker.with_queue("orders", Some(("x-max-length", 5)), async |_| {});
    broker.expect(SHORT, 3, "`orders` drops its oldest message");

    let purging =
        SHORT.replace("orders", "fresh") + "admins = [{ name = 'a', queue = 'fresh', rate = 1, requests = ['purge'] }]";
    broker.expect(&purging, 3, "`purge` of the admins `a`");
}

#[test]
#[ignore = "second tier: real processes"]
fn an_application_gets_no_message_of_a_queue_that_is_in_use() {
    let broker = UserBroker::start();
    broker.with_queue("orders", None, async |link| publish_real(link, "orders").await);

    let mut command = broker.live(SHORT, &["--serve"]);
    let mut running = command.stdout(Stdio::piped()).spawn().map(ChildGuard).unwrap();
    let mut lines = BufReader::new(running.stdout.take().unwrap()).lines().map_while(Result::ok);
    let url = lines.find_map(|line| line.strip_prefix("AMQP_URL=").map(str::to_owned)).unwrap();
    broker.connected(&url, LinkSetup { declare: false, ..setup("orders") }, async |link| {
        link.consume(0, "orders", false);
        loop {
            match link.next().await {
                LinkEvent::Delivered(message) => link.settle(message.tag, Settle::Ack { multiple: false }),
                LinkEvent::Closed(_) => break,
                _ => {}
            }
        }
    });

    assert_eq!(running.wait().unwrap().code(), Some(3));
    assert_eq!(broker.users_messages("orders"), 1);
}

#[test]
#[ignore = "second tier: real processes"]
fn an_application_purges_its_own_messages_and_no_others() {
    let broker = UserBroker::start();
    fs::write(broker.folder.path().join("amqp.py"), include_str!("../../../../scenarios/services/demo/amqp.py"))
        .unwrap();
    let script = "import os, sys\nfrom amqp import Channel\n\
                  own = Channel('orders'); own.publish('own')\n\
                  if sys.argv[1]:\n    \
                  os.environ['AMQP_PORT'] = sys.argv[1]; Channel('orders').publish('real')\n\
                  own.call(50, 30, b'\\0\\0' + own.queue + b'\\0')";
    let purge = |port: &str| broker.live(SHORT, &["--", "python3", "-B", "-c", script, port]).output().unwrap();

    expect_output(&purge(""), 0, "pass");
    expect_output(&purge(broker.url.rsplit(':').next().unwrap()), 102, "a message that it did not publish");
    assert_eq!(broker.users_messages("orders"), 1);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_publish_reaches_no_queue_in_use_by_a_further_routing_key() {
    let broker = UserBroker::start();
    broker.with_queue("theirs", None, async |link| publish_real(link, "theirs").await);
    fs::write(broker.folder.path().join("amqp.py"), include_str!("../../../../scenarios/services/demo/amqp.py"))
        .unwrap();
    let script = "import struct\nfrom amqp import Channel, long, short\n\
                  own = Channel('orders'); own.send(60, 40, b'\\0\\0\\0' + own.queue + b'\\0')\n\
                  headers = long(short('CC') + b'A' + long(b'S' + long(b'theirs')))\n\
                  own.write_frame(2, 1, struct.pack('>HHQH', 60, 0, 4, 0x2000) + headers)\n\
                  own.write_frame(3, 1, b'real'); own.expect(60, 80)";

    let output = broker.live(SHORT, &["--", "python3", "-B", "-c", script]).output().unwrap();
    expect_output(&output, 3, "`theirs` is in use (messages: 1, consumers: 0)");
    assert_eq!(broker.users_messages("theirs"), 1);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_refused_declaration_is_an_error_of_the_setup() {
    let broker = UserBroker::start();
    broker.with_queue("orders", None, async |link| {
        let arguments = FieldTable::default();
        link.ask(&Request::DeclareExchange { exchange: "events".into(), kind: "fanout", internal: false, arguments });
        assert!(matches!(link.next().await, LinkEvent::Changed));
    });

    let exchange = "exchanges = [{ name = 'events', type = 'direct', bindings = [{ queue = 'orders' }] }]";
    broker.expect(&format!("{SHORT}{exchange}"), 3, "inequivalent arg 'type'");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_benchmark_deletes_only_its_own_queues() {
    let broker = UserBroker::start();
    broker.with_queue("ferret-load-1", None, async |link| publish_real(link, "ferret-load-1").await);

    let mut command = Command::new(PROGRAM);
    command.args(["load", &broker.url, "--for", "1s", "--rate", "10"]).current_dir(&broker.folder);
    expect_output(&command.output().unwrap(), 0, "");
    assert_eq!(broker.users_messages("ferret-load-1"), 1);
}
