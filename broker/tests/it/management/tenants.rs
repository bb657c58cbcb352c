//! Virtual hosts are isolated on every node of a cluster, also for queues that the broker names.

use amq_protocol::{
    protocol::{basic::AMQPMethod as Basic, exchange},
    types::{AMQPValue, FieldArray, FieldTable},
};
use warren::amqp::codec;

use super::*;
use crate::amqp_protocol::raw_client::FRAME_MAX;

const REPLY_TO: &str = "amq.rabbitmq.reply-to";

fn with_bank<F: Future<Output = ()>>(test: impl FnOnce(Cluster) -> F) {
    with_configured_cluster(|config| config.clients.vhosts.extend(["bank".to_owned(), "shop".to_owned()]), test);
}

/// A client with channel 1 open.
async fn client(cluster: &Cluster, node: u64, vhost: &str) -> RawClient {
    let stream = cluster.machine.connect_when_bound(&format!("n{node}:5672")).await;
    let mut client = RawClient::begin_login_to_vhost(stream, 0, &[], ["guest", "guest"], vhost).await;
    assert!(matches!(client.method(0).await, AMQPClass::Connection(connection::AMQPMethod::OpenOk(_))));
    client.open_channel(1).await;
    client
}

async fn call(client: &mut RawClient, method: queue::AMQPMethod) -> AMQPClass {
    client.send(1, AMQPClass::Queue(method)).await;
    client.method(1).await
}

fn to_queue(name: &str) -> basic::Publish {
    basic::Publish { routing_key: name.into(), ..Default::default() }
}

fn content(publish: basic::Publish, properties: &basic::AMQPProperties, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    codec::put_method(&mut out, 1, &AMQPClass::Basic(Basic::Publish(publish)));
    codec::put_content(&mut out, 1, &codec::encode_properties(properties), body, FRAME_MAX);
    out
}

async fn expect_ack(client: &mut RawClient) {
    let method = client.method(1).await;
    assert!(matches!(method, AMQPClass::Basic(Basic::Ack(_))), "{method:?}");
}

/// Declares a broker-named exclusive queue and consumes from it. Returns its name.
async fn exclusive_queue(owner: &mut RawClient, is_bound: bool) -> String {
    let declare = queue::AMQPMethod::Declare(queue::Declare { exclusive: true, ..Default::default() });
    let AMQPClass::Queue(queue::AMQPMethod::DeclareOk(ok)) = call(owner, declare).await else { panic!("refused") };
    if is_bound {
        let bind = queue::Bind { exchange: "amq.direct".into(), routing_key: "k".into(), ..Default::default() };
        assert!(matches!(call(owner, queue::AMQPMethod::Bind(bind)).await, AMQPClass::Queue(_)));
    }
    owner.consume(1, basic::Consume { no_ack: true, ..Default::default() }).await;
    ok.queue.to_string()
}

/// Consumes direct replies. Returns the address that a request carries.
async fn reply_address(owner: &mut RawClient) -> String {
    owner.declare(1, "requests").await;
    owner.consume(1, basic::Consume { queue: REPLY_TO.into(), no_ack: true, ..Default::default() }).await;
    let properties = basic::AMQPProperties::default().with_reply_to(REPLY_TO.into());
    owner.bytes(&content(to_queue("requests"), &properties, b"request")).await;
    owner.get(1, "requests").await.properties.reply_to().as_ref().expect("an address").to_string()
}

/// Sends `body` to the queue `name` by routing key, by CC and as a dead letter.
async fn send_three_ways(cluster: &Cluster, client: &mut RawClient, name: &str, body: &[u8]) {
    client.publish(1, to_queue(name), body).await;
    expect_ack(client).await;

    let mut headers = FieldTable::default();
    headers.insert("CC".into(), AMQPValue::FieldArray(FieldArray::from(vec![AMQPValue::LongString(name.into())])));
    client.bytes(&content(to_queue("nowhere"), &basic::AMQPProperties::default().with_headers(headers), body)).await;
    expect_ack(client).await;

    let mut declare = queue::Declare { exclusive: true, ..Default::default() };
    declare.arguments.insert("x-message-ttl".into(), AMQPValue::LongInt(0));
    declare.arguments.insert("x-dead-letter-exchange".into(), AMQPValue::LongString("".into()));
    declare.arguments.insert("x-dead-letter-routing-key".into(), AMQPValue::LongString(name.into()));
    let declared = call(client, queue::AMQPMethod::Declare(declare)).await;
    let AMQPClass::Queue(queue::AMQPMethod::DeclareOk(source)) = declared else { panic!("{declared:?}") };
    client.publish(1, to_queue(source.queue.as_str()), body).await;
    expect_ack(client).await;
    cluster.machine.sleep(Duration::from_secs(1)).await;
}

/// Checks that the queue `name` of "bank" is absent for other virtual hosts and works for "bank", through every node.
async fn assert_isolated(cluster: &Cluster, owner: &mut RawClient, name: &str) {
    for (node, vhost) in [(2, "/"), (2, "shop"), (3, "/"), (1, "/"), (1, "shop")] {
        let mut insider = client(cluster, node, "bank").await;
        insider.select_confirms(1).await;
        insider.publish(1, to_queue(name), b"before").await;
        expect_ack(&mut insider).await;

        let mut outsider = client(cluster, node, vhost).await;
        outsider.select_confirms(1).await;
        send_three_ways(cluster, &mut outsider, name, b"foreign").await;
        let mut outsider = client(cluster, node, vhost).await;
        outsider.publish(1, basic::Publish { mandatory: true, ..to_queue(name) }, b"foreign").await;
        let mut prober = client(cluster, node, vhost).await;
        let passive = queue::Declare { queue: name.into(), passive: true, ..Default::default() };
        prober.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(passive))).await;
        assert_eq!(prober.channel_error(1).await.0, 404, "from {vhost} on n{node}");
        assert!(matches!(outsider.message(1).await.method, Basic::Return(_)));

        // Rejected operations from another virtual host must not disturb this node's sequence numbers or its access to
        // the queue.
        send_three_ways(cluster, &mut insider, name, b"after").await;
        insider.publish(1, basic::Publish { mandatory: true, ..to_queue(name) }, b"last").await;
        expect_ack(&mut insider).await;
        for expected in ["before", "after", "after", "after", "last"] {
            assert_eq!(String::from_utf8_lossy(&owner.message(1).await.body), expected, "from {vhost} on n{node}");
        }
    }
}

#[test]
fn a_broker_named_queue_is_absent_for_other_virtual_hosts_on_every_node() {
    for is_bound in [false, true] {
        with_bank(async |cluster| {
            let mut owner = client(&cluster, 1, "bank").await;
            let name = exclusive_queue(&mut owner, is_bound).await;
            assert_isolated(&cluster, &mut owner, &name).await;
        });
    }
}

#[test]
fn a_direct_reply_address_is_absent_for_other_virtual_hosts_on_every_node() {
    with_bank(async |cluster| {
        let mut owner = client(&cluster, 1, "bank").await;
        let name = reply_address(&mut owner).await;
        assert_isolated(&cluster, &mut owner, &name).await;
    });
}

#[test]
fn a_name_with_a_made_up_incarnation_does_not_disturb_the_real_queue() {
    with_bank(async |cluster| {
        let mut owner = client(&cluster, 1, "bank").await;
        let name = exclusive_queue(&mut owner, false).await;
        let mut parts: Vec<String> = name.split('-').map(str::to_owned).collect();
        parts[2] = format!("{:x}", u64::from_str_radix(&parts[2], 16).expect("an incarnation") + (1 << 16));
        let mut outsider = client(&cluster, 2, "/").await;
        outsider.send(1, AMQPClass::Tx(amq_protocol::protocol::tx::AMQPMethod::Select(Default::default()))).await;
        outsider.publish(1, to_queue(&parts.join("-")), b"never committed").await;
        cluster.machine.sleep(Duration::from_secs(1)).await;
        assert_isolated(&cluster, &mut owner, &name).await;
    });
}

#[test]
fn the_http_api_shows_broker_named_queues_in_their_own_virtual_host_only() {
    with_bank(async |cluster| {
        let mut owner = client(&cluster, 1, "bank").await;
        let mut requester = client(&cluster, 1, "bank").await;
        let name = exclusive_queue(&mut owner, true).await;
        let address = reply_address(&mut requester).await;
        for node in [1, 2] {
            for list in ["queues", "bindings", "consumers"] {
                assert_eq!(cluster.get(node, &format!("{list}/%2F")).await, json!([]), "{list}");
                assert!(cluster.get(node, &format!("{list}/bank")).await.to_string().contains(&name), "{list}");
            }
            for (method, queue) in [("GET", &name), ("DELETE", &name), ("GET", &address), ("DELETE", &address)] {
                assert_eq!(
                    cluster.request_json(node, &format!("{method} /api/queues/%2F/{queue}"), &Json::Null).await.0,
                    404
                );
            }
        }
        let unbind = format!("DELETE /api/bindings/bank/e/amq.direct/q/{name}/k");
        assert_eq!(cluster.request_json(2, &unbind, &Json::Null).await.0, 204);
        let as_exchange = json!({"routing_key": "", "payload": ""});
        let (_, refusal) =
            cluster.request_json(2, &format!("POST /api/exchanges/shop/{name}/publish"), &as_exchange).await;
        assert!(refusal["reason"].as_str().is_some_and(|it| it.ends_with("in vhost 'shop'")), "{refusal}");

        assert_eq!(cluster.request_json(2, "DELETE /api/vhosts/bank", &Json::Null).await.0, 204);
        owner.frame().await;
        drop((owner, requester));
        cluster.machine.sleep(Duration::from_secs(1)).await;
        assert_eq!((cluster.get(3, "queues").await, cluster.get(3, "bindings").await), (json!([]), json!([])));
    });
}

#[test]
fn declarations_that_race_with_the_deletion_of_their_virtual_host_leave_nothing_behind() {
    with_bank(async |cluster| {
        let mut clients = [client(&cluster, 1, "bank").await, client(&cluster, 1, "bank").await];
        for number in 0..40 {
            let name = format!("d{number}");
            let nowait = true;
            let queue = queue::Declare { queue: name.as_str().into(), durable: true, nowait, ..Default::default() };
            clients[0].send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(queue))).await;
            let exchange =
                exchange::Declare { exchange: name.into(), kind: "direct".into(), nowait, ..Default::default() };
            clients[1].send(1, AMQPClass::Exchange(exchange::AMQPMethod::Declare(exchange))).await;
        }
        assert_eq!(cluster.request_json(2, "DELETE /api/vhosts/bank", &Json::Null).await.0, 204);
        cluster.machine.sleep(Duration::from_secs(1)).await;
        assert_eq!(cluster.get(2, "queues").await, json!([]));
        assert!(!cluster.get(2, "exchanges").await.to_string().contains("bank"));
        assert_eq!(cluster.request_json(2, "PUT /api/vhosts/bank", &Json::Null).await.0, 201);
    });
}
