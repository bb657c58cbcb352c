//! Tests of the prefetch limit that all consumers of a channel share (`basic.qos` with `global`).

use super::*;

const LIMIT: u16 = 2;

fn consume_from(queue: &str) -> basic::Consume {
    basic::Consume { queue: queue.into(), consumer_tag: queue.into(), ..Default::default() }
}

async fn is_silent(broker: &Broker, client: &mut RawClient) -> bool {
    tokio::select! {
        biased;
        _ = client.frame() => false,
        () = broker.platform.sleep(Duration::from_secs(5)) => true,
    }
}

/// Returns a client at its shared prefetch limit, and the bodies that it received. It consumes from the queues `slow`
/// and `fast`, which start with three messages each.
async fn saturated_client(broker: &Broker) -> (RawClient, Vec<Vec<u8>>) {
    let mut client = broker.client_with_channel().await;
    for queue in ["slow", "fast"] {
        client.declare(1, queue).await;
        for body in 1..=3 {
            client.publish(1, to_queue(queue), format!("{queue}-{body}").as_bytes()).await;
        }
    }
    client.basic(1, Basic::Qos(basic::Qos { prefetch_count: LIMIT, global: true })).await;
    client.method(1).await;
    let mut received = Vec::new();
    client.consume(1, consume_from("slow")).await;
    for _ in 0..LIMIT {
        received.push(client.message(1).await.body);
    }
    client.consume(1, consume_from("fast")).await;
    assert!(is_silent(broker, &mut client).await, "the limit is for both");
    (client, received)
}

#[test]
fn messages_over_the_shared_limit_go_to_other_clients() {
    with_broker(|broker| async move {
        let (mut busy, received) = saturated_client(&broker).await;
        assert_eq!(received, [b"slow-1", b"slow-2"]);
        let mut idle = broker.client_with_channel().await;
        idle.consume(1, consume_from("fast")).await;
        for expected in [b"fast-1", b"fast-2", b"fast-3"] {
            assert_eq!(idle.message(1).await.body, expected);
        }
        // After acking, the busy client receives its share of new messages again.
        busy.send(1, ack(2, true)).await;
        assert_eq!(busy.message(1).await.body, b"slow-3");
        idle.publish(1, to_queue("fast"), b"fast-4").await;
        idle.publish(1, to_queue("fast"), b"fast-5").await;
        assert!([&b"fast-4"[..], b"fast-5"].contains(&&*busy.message(1).await.body));
    });
}

#[test]
fn both_queues_are_emptied_through_a_limit_that_they_share() {
    with_broker(|broker| async move {
        let (mut client, mut received) = saturated_client(&broker).await;
        for tag in 1..=6 {
            client.send(1, ack(tag, false)).await;
            if tag <= 4 {
                received.push(client.message(1).await.body);
            }
        }
        received.sort();
        assert_eq!(received, [b"fast-1", b"fast-2", b"fast-3", b"slow-1", b"slow-2", b"slow-3"]);
        assert!(is_silent(&broker, &mut client).await);
    });
}

#[test]
fn deleting_a_queue_frees_its_share_of_the_limit() {
    with_broker(|broker| async move {
        let (mut client, _) = saturated_client(&broker).await;
        let delete = queue::Delete { queue: "slow".into(), ..Default::default() };
        let mut other = broker.client_with_channel().await;
        other.send(1, AMQPClass::Queue(queue::AMQPMethod::Delete(delete))).await;
        let method = client.method(1).await;
        assert!(matches!(method, AMQPClass::Basic(Basic::Cancel(_))), "{method:?}");
        for expected in [b"fast-1", b"fast-2"] {
            assert_eq!(client.message(1).await.body, expected);
        }
        assert!(is_silent(&broker, &mut client).await);
    });
}

#[test]
fn an_unsent_message_does_not_count_as_a_failed_delivery() {
    for auto_delete in [false, true] {
        with_broker(|broker| async move {
            let mut client = broker.client_with_channel().await;
            let mut arguments = FieldTable::default();
            arguments.insert("x-delivery-limit".into(), AMQPValue::LongInt(0));
            let declare =
                queue::Declare { queue: "q".into(), durable: true, auto_delete, arguments, ..Default::default() };
            client.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(declare))).await;
            client.method(1).await;
            for body in [b"1", b"2"] {
                client.publish(1, to_queue("q"), body).await;
            }
            let mut others = broker.client_with_channel().await;
            others.basic(1, Basic::Qos(basic::Qos { prefetch_count: 1, global: true })).await;
            others.method(1).await;
            others.consume(1, basic::Consume { consumer_tag: "a".into(), ..consume_from("q") }).await;
            assert_eq!(others.message(1).await.body, b"1");
            others.consume(1, basic::Consume { consumer_tag: "b".into(), ..consume_from("q") }).await;
            assert!(is_silent(&broker, &mut others).await);
            client.consume(1, basic::Consume { queue: "q".into(), ..Default::default() }).await;
            drop(others);
            assert_eq!(client.message(1).await.body, b"2", "the first one was returned too often");
        });
    }
}

#[test]
fn deferred_messages_keep_their_order() {
    const COUNT: u8 = 60;
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        for body in 0..COUNT {
            client.publish(1, to_queue("q"), &[body]).await;
        }
        client.basic(1, Basic::Qos(basic::Qos { prefetch_count: 5, global: true })).await;
        client.method(1).await;
        for tag in ["a", "b", "c"] {
            let consume = basic::Consume { consumer_tag: tag.into(), nowait: true, ..consume_from("q") };
            client.send(1, AMQPClass::Basic(Basic::Consume(consume))).await;
        }
        let mut received = Vec::new();
        while received.len() < COUNT.into() {
            let message = client.message(1).await;
            received.extend(message.body);
            client.send(1, ack(received.len() as u64, false)).await;
        }
        assert_eq!(received, (0..COUNT).collect::<Vec<_>>());
    });
}

#[test]
fn queues_share_a_prefetch_of_one_fairly() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        for queue in ["slow", "fast"] {
            client.declare(1, queue).await;
            for body in 1..=9 {
                client.publish(1, to_queue(queue), format!("{queue}-{body}").as_bytes()).await;
            }
        }
        client.basic(1, Basic::Qos(basic::Qos { prefetch_count: 1, global: true })).await;
        client.method(1).await;
        for queue in ["slow", "fast"] {
            client
                .send(1, AMQPClass::Basic(Basic::Consume(basic::Consume { nowait: true, ..consume_from(queue) })))
                .await;
        }
        let mut of_fast = 0;
        for tag in 1..=10 {
            let message = client.message(1).await;
            of_fast += u32::from(message.body.starts_with(b"fast"));
            client.send(1, ack(tag, false)).await;
        }
        assert!((4..=6).contains(&of_fast), "{of_fast} of 10");
    });
}

#[test]
fn a_queue_whose_consumer_has_no_credit_is_in_use() {
    with_broker(|broker| async move {
        let (_client, _) = saturated_client(&broker).await;
        let mut other = broker.client_with_channel().await;
        assert_eq!(other.declare(1, "fast").await.consumer_count, 1);
        let delete = queue::Delete { queue: "fast".into(), if_unused: true, ..Default::default() };
        other.send(1, AMQPClass::Queue(queue::AMQPMethod::Delete(delete))).await;
        let method = other.method(1).await;
        assert!(
            matches!(&method, AMQPClass::Channel(channel::AMQPMethod::Close(it)) if it.reply_code == 406),
            "{method:?}"
        );
    });
}
