//! Earlier releases stored the name `a\0b` of the root virtual host under the key `a\0b`. Such objects stay reachable.

use std::time::Duration;

use amq_protocol::{
    protocol::{AMQPClass, basic, exchange, queue},
    types::AMQPValue,
};
use warren::{
    amqp::{self, AmqpConfig},
    platform::Platform,
    queue::{Message, Operation},
    replication::Compaction,
    routing::{Binding, Destination, ExchangeKind, ExchangeSpec, MetaOperation, MetaOutcome},
};

use crate::{
    amqp_protocol::raw_client::RawClient,
    cluster::{Machines, Process, simulate},
};

/// Stores a queue with one message and an exchange that is bound to it, as earlier releases did.
async fn store_in_old_form(node: &Process, queue: &str, exchange: &str) {
    let group = node.declare(queue).await;
    let mut channel = node.channel();
    let message = Message { properties: vec![0, 0].into(), body: "old".into(), ..Message::default() };
    node.cluster.submit(group, Operation::Publish { channel: channel.id, message });
    channel.events.recv().await;
    let spec = ExchangeSpec::durable(ExchangeKind::Fanout);
    node.cluster.change_meta(MetaOperation::DeclareExchange { name: exchange.into(), spec }).await;
    let to = Destination::Queue(queue.into());
    let routing_key = String::new();
    let binding = Binding { to, routing_key, arguments: Default::default() };
    node.cluster.change_meta(MetaOperation::Bind { exchange: exchange.into(), binding }).await;
}

async fn root_client(node: &Process, vhosts: &[&str]) -> RawClient {
    let cluster = node.cluster.clone();
    let mut config = AmqpConfig::default();
    config.vhosts.extend(vhosts.iter().map(|name| (*name).to_owned()));
    node.platform.spawn("amqp", async move { drop(amqp::serve(cluster, &["clients:5672".to_owned()], config).await) });
    let mut client = RawClient::login(node.platform.connect_when_bound("clients:5672").await, 0).await;
    client.open_channel(1).await;
    client
}

#[test]
fn a_root_client_reaches_legacy_queues_and_exchanges() {
    for (name, exchange) in [("a\0b", "a\0x"), ("/\0b", "/\0x"), ("\0", "a\0x\0y")] {
        simulate(async {
            let nodes = Machines::new(Compaction::default()).start_all().await;
            store_in_old_form(&nodes[0], name, exchange).await;
            let mut client = root_client(&nodes[1], &[]).await;
            let declared = client.declare(1, name).await;
            assert_eq!((declared.queue.as_str(), declared.message_count), (name, 1));
            client.publish(1, basic::Publish { routing_key: name.into(), ..Default::default() }, b"direct").await;
            client.publish(1, basic::Publish { exchange: exchange.into(), ..Default::default() }, b"routed").await;

            let mut source = queue::Declare { queue: "source".into(), nowait: true, ..Default::default() };
            source.arguments.insert("x-message-ttl".into(), AMQPValue::LongInt(0));
            source.arguments.insert("x-dead-letter-exchange".into(), AMQPValue::LongString(exchange.into()));
            client.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(source))).await;
            client.publish(1, basic::Publish { routing_key: "source".into(), ..Default::default() }, b"dead").await;
            nodes[0].platform.sleep(Duration::from_secs(2)).await;
            for expected in ["old", "direct", "routed", "dead"] {
                assert_eq!(client.get(1, name).await.body, expected.as_bytes(), "{name:?}");
            }
        });
    }
}

#[test]
fn a_virtual_host_that_would_take_over_a_legacy_key_is_refused_until_that_is_deleted() {
    simulate(async {
        let nodes = Machines::new(Compaction::default()).start_all().await;
        store_in_old_form(&nodes[0], "a\0b", "a\0x").await;
        let mut client = root_client(&nodes[1], &["a", "ab"]).await;
        assert!(!nodes[1].cluster.meta().has_vhost("a") && nodes[1].cluster.meta().has_vhost("ab"));
        let add = async || nodes[1].cluster.change_meta(MetaOperation::AddVhost { name: "a".into() }).await;
        let queue = queue::Delete { queue: "a\0b".into(), ..Default::default() };
        let exchange = exchange::Delete { exchange: "a\0x".into(), ..Default::default() };
        for (obstacle, delete) in [
            (r"queue 'a\0b'", AMQPClass::Queue(queue::AMQPMethod::Delete(queue))),
            (r"exchange 'a\0x'", AMQPClass::Exchange(exchange::AMQPMethod::Delete(exchange))),
        ] {
            assert!(matches!(add().await, MetaOutcome::Refused(refusal) if refusal.text.contains(obstacle)));
            client.send(1, delete).await;
            client.method(1).await;
        }
        assert_eq!(add().await, MetaOutcome::Done);
        store_in_old_form(&nodes[1], "a\0b", "a\0x").await;
        assert_eq!(client.declare(1, "a\0b").await.message_count, 0, "the key belongs to the virtual host now");
    });
}
