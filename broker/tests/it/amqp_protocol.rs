//! AMQP protocol tests. A raw client sends valid and invalid requests to a single node and checks the exact replies.

mod backpressure;
mod consumer_timeout;
mod dead_letters;
mod errors;
mod fairness;
mod guest;
mod isolation;
mod limits;
pub(crate) mod raw_client;
mod shared_prefetch;

use std::{collections::BTreeMap, future::Future, time::Duration};

use amq_protocol::{
    protocol::{
        AMQPClass,
        basic::{self, AMQPMethod as Basic},
        channel, connection, exchange, queue, tx,
    },
    types::{AMQPValue, FieldTable},
};
use bytes::Bytes;
use raw_client::{FRAME_MAX, RawClient};
use tokio::io::AsyncReadExt;
use warren::{
    amqp::{AmqpConfig, codec::Frame},
    node::{self, Config},
    platform::{NodeId, Platform},
};

use crate::memory::{MemoryDisk, MemoryPlatform, World};

const CLIENTS: &str = "clients:5672";
/// The test broker's maximum message body size in bytes.
const MESSAGE_SIZE_MAX: u64 = 100_000;

/// The bytes of pending publishes for a queue above which the test broker blocks publishers.
const BACKLOG_MAX: usize = 50_000;

/// A handle for connecting clients to the test broker.
struct Broker {
    platform: MemoryPlatform,
}

impl Broker {
    async fn client(&self) -> RawClient {
        RawClient::login(self.platform.connect_when_bound(CLIENTS).await, 0).await
    }

    /// A client with channel 1 open.
    async fn client_with_channel(&self) -> RawClient {
        let mut client = self.client().await;
        client.open_channel(1).await;
        client
    }
}

/// Runs `test` against a broker of one node, in paused time.
fn with_broker<F: Future<Output = ()>>(test: impl FnOnce(Broker) -> F) {
    with_settings(|_| {}, test);
}

/// Runs `test` against a single-node broker whose AMQP settings are adjusted by `set`.
fn with_settings<F: Future<Output = ()>>(set: impl FnOnce(&mut AmqpConfig), test: impl FnOnce(Broker) -> F) {
    with_disk(MemoryDisk::default(), |config| set(&mut config.clients), test);
}

/// Runs `test` against a broker of one node on `disk`, with the settings that `set` makes.
fn with_disk<F: Future<Output = ()>>(disk: MemoryDisk, set: impl FnOnce(&mut Config), test: impl FnOnce(Broker) -> F) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let node = NodeId(1);
        let platform = MemoryPlatform::new(node, World::default(), disk);
        let peers = BTreeMap::from([(node, "n1:25672".to_owned())]);
        let mut config = Config::new(node, CLIENTS, peers);
        config.clients.message_size_max = MESSAGE_SIZE_MAX;
        config.clients.backlog_max = BACKLOG_MAX;
        set(&mut config);
        tokio::select! {
            biased;
            end = node::run_until(platform.clone(), config, std::future::pending::<()>()) => panic!("the broker ended: {:?}", end.err()),
            () = test(Broker { platform }) => {}
        }
    });
}

fn to_queue(name: &str) -> basic::Publish {
    basic::Publish { routing_key: name.into(), ..Default::default() }
}

fn ack(delivery_tag: u64, multiple: bool) -> AMQPClass {
    AMQPClass::Basic(Basic::Ack(basic::Ack { delivery_tag, multiple }))
}

fn nack(delivery_tag: u64) -> Basic {
    Basic::Nack(basic::Nack { delivery_tag, multiple: false, requeue: true })
}

fn passive(name: &str) -> AMQPClass {
    let declare = queue::Declare { queue: name.into(), passive: true, ..Default::default() };
    AMQPClass::Queue(queue::AMQPMethod::Declare(declare))
}

fn declare_exchange(name: &str, kind: &str) -> AMQPClass {
    let declare = exchange::Declare { exchange: name.into(), kind: kind.into(), durable: true, ..Default::default() };
    AMQPClass::Exchange(exchange::AMQPMethod::Declare(declare))
}

fn delete_queue(name: &str) -> AMQPClass {
    AMQPClass::Queue(queue::AMQPMethod::Delete(queue::Delete { queue: name.into(), ..Default::default() }))
}

fn close_channel() -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::Close(channel::Close { reply_code: 200, ..Default::default() }))
}

/// Tag and redelivered flag of a delivery, by push or by get.
fn tag(method: &Basic) -> (u64, bool) {
    match method {
        Basic::Deliver(deliver) => (deliver.delivery_tag, deliver.redelivered),
        Basic::GetOk(get_ok) => (get_ok.delivery_tag, get_ok.redelivered),
        other => panic!("not a delivery: {other:?}"),
    }
}

#[test]
fn a_multi_frame_body_is_confirmed_and_delivered_intact() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        client.select_confirms(1).await;
        let body: Vec<u8> = (0..MESSAGE_SIZE_MAX).map(|i| (i / 7) as u8).collect();
        client.publish(1, to_queue("q"), &body).await;
        assert_eq!(client.method(1).await, ack(1, false));
        let received = client.get(1, "q").await;
        assert_eq!(received.body, body);
        assert_eq!(received.frames, body.len().div_ceil(FRAME_MAX as usize - 8));
        let mut too_large = body;
        too_large.push(0);
        client.publish(1, to_queue("q"), &too_large).await;
        assert_eq!(client.channel_error(1).await, (406, (60, 40)));
    });
}

#[test]
fn an_unroutable_mandatory_message_is_returned_before_it_is_confirmed() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.select_confirms(1).await;
        client.publish(1, basic::Publish { mandatory: true, ..to_queue("nothing") }, b"back").await;
        let returned = client.message(1).await;
        let Basic::Return(method) = &returned.method else { panic!("{returned:?}") };
        assert_eq!((method.reply_code, method.routing_key.as_str()), (312, "nothing"));
        assert_eq!(returned.body, b"back");
        assert_eq!(client.method(1).await, ack(1, false));
        client.publish(1, to_queue("nothing"), b"dropped").await;
        assert_eq!(client.method(1).await, ack(2, false));
    });
}

#[test]
fn a_requeued_message_is_redelivered_first_with_its_flag_and_count() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        for body in [&b"first"[..], b"second"] {
            client.publish(1, to_queue("q"), body).await;
        }
        let first = client.get(1, "q").await;
        assert_eq!((first.body.as_slice(), tag(&first.method)), (&b"first"[..], (1, false)));
        assert_eq!(first.properties.headers(), &None);
        client.basic(1, nack(1)).await;
        let again = client.get(1, "q").await;
        assert_eq!((again.body.as_slice(), tag(&again.method)), (&b"first"[..], (2, true)));
        // A reject counts as a failed delivery, but a nack does not.
        assert_eq!(counts(&again.properties), (0, 1));
        client.basic(1, Basic::Reject(basic::Reject { delivery_tag: 2, requeue: true })).await;
        assert_eq!(counts(&client.get(1, "q").await.properties), (1, 2));
    });
}

/// Returns the number of earlier failed deliveries and of all earlier deliveries, from the message headers.
fn counts(properties: &basic::AMQPProperties) -> (i64, i64) {
    let headers = properties.headers().as_ref().expect("headers").inner();
    let count = |name: &str| match headers.get(name) {
        Some(AMQPValue::LongLongInt(count)) => *count,
        other => panic!("{name} is {other:?}"),
    };
    (count("x-delivery-count"), count("x-acquired-count"))
}

#[test]
fn consumer_priority_applies_and_unknown_arguments_are_ignored() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        client.basic(1, Basic::Qos(basic::Qos { prefetch_count: 1, global: false })).await;
        client.method(1).await;
        let consume = |priority: i32| {
            let mut arguments = FieldTable::default();
            arguments.insert("x-priority".into(), AMQPValue::LongInt(priority));
            arguments.insert("x-nobody-knows".into(), AMQPValue::Boolean(true));
            let consumer_tag = format!("c{priority}").into();
            basic::Consume { queue: "q".into(), consumer_tag, arguments, ..Default::default() }
        };
        for priority in [-1, 5, 0] {
            client.consume(1, consume(priority)).await;
        }
        for (body, expected) in [(b"1", "c5"), (b"2", "c0"), (b"3", "c-1")] {
            client.publish(1, to_queue("q"), body).await;
            let Basic::Deliver(deliver) = client.message(1).await.method else { panic!("no delivery") };
            assert_eq!(deliver.consumer_tag.as_str(), expected);
        }
        let mut wrong = consume(1);
        wrong.arguments.insert("x-priority".into(), AMQPValue::LongString("high".into()));
        client.basic(1, Basic::Consume(wrong)).await;
        assert_eq!(client.channel_error(1).await.0, 406);
    });
}

#[test]
fn delete_checks_its_conditions_and_later_publishes_are_returned() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        client.publish(1, to_queue("q"), b"kept").await;
        let delete = |if_empty, if_unused| {
            let delete = queue::Delete { queue: "q".into(), if_empty, if_unused, nowait: false };
            AMQPClass::Queue(queue::AMQPMethod::Delete(delete))
        };
        client.send(1, delete(true, false)).await;
        assert_eq!(client.channel_error(1).await.0, 406);
        client.open_channel(1).await;
        assert_eq!(client.get(1, "q").await.body, b"kept");
        client.send(1, delete(true, false)).await;
        assert_eq!(client.channel_error(1).await.0, 406, "it is not acked");
        client.open_channel(1).await;
        client.consume(1, basic::Consume { queue: "q".into(), ..Default::default() }).await;
        assert_eq!(client.message(1).await.body, b"kept");
        client.send(1, delete(false, true)).await;
        assert_eq!(client.channel_error(1).await.0, 406);
        client.open_channel(1).await;
        client.send(1, delete(false, false)).await;
        let method = client.method(1).await;
        let AMQPClass::Queue(queue::AMQPMethod::DeleteOk(ok)) = method else { panic!("{method:?}") };
        assert_eq!(ok.message_count, 1, "the closed channel's message was requeued");
        client.select_confirms(1).await;
        client.publish(1, basic::Publish { mandatory: true, ..to_queue("q") }, b"late").await;
        assert_eq!(client.message(1).await.body, b"late", "it is returned");
    });
}

#[test]
fn deliveries_stop_at_the_prefetch_and_resume_after_acks() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        client.basic(1, Basic::Qos(basic::Qos { prefetch_count: 2, global: false })).await;
        assert_eq!(client.method(1).await, AMQPClass::Basic(Basic::QosOk(basic::QosOk {})));
        let consumer = client.consume(1, basic::Consume { queue: "q".into(), ..Default::default() }).await;
        for body in [b"1", b"2", b"3", b"4"] {
            client.publish(1, to_queue("q"), body).await;
        }
        for expected in [b"1", b"2"] {
            assert_eq!(client.message(1).await.body, expected);
        }
        client.send(1, passive("q")).await;
        let method = client.method(1).await;
        let AMQPClass::Queue(queue::AMQPMethod::DeclareOk(ok)) = method else { panic!("{method:?}") };
        assert_eq!((ok.message_count, ok.consumer_count), (2, 1));
        client.send(1, ack(2, true)).await;
        for expected in [b"3", b"4"] {
            assert_eq!(client.message(1).await.body, expected);
        }
        let cancel = basic::Cancel { consumer_tag: consumer.as_str().into(), nowait: false };
        client.basic(1, Basic::Cancel(cancel)).await;
        let method = client.method(1).await;
        assert!(matches!(method, AMQPClass::Basic(Basic::CancelOk(_))), "{method:?}");
    });
}

#[test]
fn unacked_messages_of_a_lost_connection_are_redelivered_in_order() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        for body in [b"1", b"2", b"3"] {
            client.publish(1, to_queue("q"), body).await;
        }
        client.consume(1, basic::Consume { queue: "q".into(), ..Default::default() }).await;
        for _ in 0..3 {
            client.message(1).await;
        }
        client.send(1, ack(2, false)).await;
        drop(client);
        let mut other = broker.client_with_channel().await;
        other.consume(1, basic::Consume { queue: "q".into(), ..Default::default() }).await;
        for (number, expected) in (1..).zip([b"1", b"3"]) {
            let received = other.message(1).await;
            assert_eq!((received.body.as_slice(), tag(&received.method)), (&expected[..], (number, true)));
        }
    });
}

#[test]
fn publishes_sent_before_connection_close_are_applied() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        for _ in 0..100 {
            client.publish(1, to_queue("q"), b"x").await;
        }
        let close = connection::Close { reply_code: 200, ..Default::default() };
        client.send(0, AMQPClass::Connection(connection::AMQPMethod::Close(close))).await;
        let method = client.method(0).await;
        assert!(matches!(method, AMQPClass::Connection(connection::AMQPMethod::CloseOk(_))), "{method:?}");
        let mut other = broker.client_with_channel().await;
        assert_eq!(other.declare(1, "q").await.message_count, 100);
    });
}

#[test]
fn recover_requeues_all_messages_in_order() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        for body in [b"1", b"2"] {
            client.publish(1, to_queue("q"), body).await;
            client.get(1, "q").await;
        }
        client.basic(1, Basic::Recover(basic::Recover { requeue: true })).await;
        assert_eq!(client.method(1).await, AMQPClass::Basic(Basic::RecoverOk(basic::RecoverOk {})));
        for expected in [b"1", b"2"] {
            assert_eq!(client.get(1, "q").await.body, expected);
        }
    });
}

#[test]
fn deleting_a_queue_cancels_its_consumers_and_ignores_late_acks() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        client.publish(1, to_queue("q"), b"held").await;
        let consumer = client.consume(1, basic::Consume { queue: "q".into(), ..Default::default() }).await;
        client.message(1).await;
        client.open_channel(2).await;
        client.send(2, delete_queue("q")).await;
        let cancel = basic::Cancel { consumer_tag: consumer.as_str().into(), nowait: true };
        let mut cancelled = false;
        let mut deleted = false;
        while !(cancelled && deleted) {
            match client.frame().await {
                Some(Frame::Method(1, AMQPClass::Basic(Basic::Cancel(method)))) if method == cancel => cancelled = true,
                Some(Frame::Method(2, AMQPClass::Queue(queue::AMQPMethod::DeleteOk(_)))) => deleted = true,
                other => panic!("unexpected {other:?}"),
            }
        }
        client.send(1, ack(1, false)).await;
        client.send(1, delete_queue("q")).await;
        let method = client.method(1).await;
        assert!(
            matches!(method, AMQPClass::Queue(queue::AMQPMethod::DeleteOk(_))),
            "deleting twice is fine: {method:?}"
        );
    });
}

#[test]
fn confirms_cover_every_publish_once() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        client.select_confirms(1).await;
        for _ in 0..500 {
            client.publish(1, to_queue("q"), b"x").await;
        }
        let mut confirmed = 0;
        while confirmed < 500 {
            let method = client.method(1).await;
            let AMQPClass::Basic(Basic::Ack(ack)) = method else { panic!("{method:?}") };
            assert!(ack.delivery_tag > confirmed, "one queue confirms in order");
            assert!(ack.multiple || ack.delivery_tag == confirmed + 1);
            confirmed = ack.delivery_tag;
        }
        assert_eq!(client.declare(1, "q").await.message_count, 500);
    });
}

#[test]
fn heartbeats_are_sent_and_a_silent_client_is_cut_off_after_two_intervals() {
    with_broker(|broker| async move {
        let stream = broker.platform.connect_when_bound(CLIENTS).await;
        let mut client = RawClient::login(stream, 10).await;
        let mut heartbeats = 0;
        while let Some(frame) = client.frame().await {
            assert_eq!(frame, Frame::Heartbeat(0));
            heartbeats += 1;
        }
        // The broker sends a heartbeat every 5 s and disconnects after 20 s.
        assert!((3..=4).contains(&heartbeats), "{heartbeats}");
    });
}

#[test]
fn connections_over_the_limit_are_closed_until_a_slot_is_free() {
    let few = |clients: &mut AmqpConfig| clients.connections_max = 2;
    with_settings(few, |broker| async move {
        let _first = broker.client().await;
        let second = broker.client().await;
        let mut third = broker.platform.connect_when_bound(CLIENTS).await;
        assert_eq!(third.read(&mut [0]).await.ok(), Some(0), "the stream ends");
        drop(second);
        broker.platform.sleep(Duration::from_secs(1)).await;
        broker.client().await;
    });
}
