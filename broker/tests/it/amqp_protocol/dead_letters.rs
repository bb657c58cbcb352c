//! Tests of dead-letter routing.

use super::*;

#[test]
fn a_queue_that_the_broker_named_takes_dead_letters() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        let exclusive = queue::Declare { exclusive: true, ..Default::default() };
        client.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(exclusive))).await;
        let AMQPClass::Queue(queue::AMQPMethod::DeclareOk(own)) = client.method(1).await else { panic!("no queue") };
        let mut work = queue::Declare { queue: "work".into(), ..Default::default() };
        for (name, value) in [("x-dead-letter-exchange", ""), ("x-dead-letter-routing-key", own.queue.as_str())] {
            work.arguments.insert(name.into(), AMQPValue::LongString(value.into()));
        }
        client.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(work))).await;
        client.method(1).await;
        client.consume(1, basic::Consume { queue: own.queue.clone(), no_ack: true, ..Default::default() }).await;
        client.publish(1, to_queue("work"), b"bad").await;
        assert_eq!(client.get(1, "work").await.body, b"bad");
        client.basic(1, Basic::Reject(basic::Reject { delivery_tag: 1, requeue: false })).await;
        let back = client.message(1).await;
        assert_eq!((back.body.as_slice(), tag(&back.method)), (&b"bad"[..], (2, false)));
    });
}

#[test]
fn a_deleted_queue_keeps_its_dead_letters_while_a_slow_target_takes_them() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        let text = |text: &str| AMQPValue::LongString(text.into());
        let target = vec![("x-max-length", AMQPValue::LongInt(1)), ("x-overflow", text("reject-publish"))];
        let source = vec![
            ("x-message-ttl", AMQPValue::LongInt(0)),
            ("x-dead-letter-exchange", text("")),
            ("x-dead-letter-routing-key", text("target")),
        ];
        for (name, arguments) in [("target", target), ("source", source)] {
            let mut declare = queue::Declare { queue: name.into(), durable: true, ..Default::default() };
            for (key, value) in arguments {
                declare.arguments.insert(key.into(), value);
            }
            client.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(declare))).await;
            client.method(1).await;
        }
        for number in 0..8 {
            client.publish(1, to_queue("source"), &[number]).await;
        }
        broker.platform.sleep(Duration::from_secs(1)).await;
        client.send(1, delete_queue("source")).await;

        let mut consumer = broker.client_with_channel().await;
        for number in 0..8 {
            broker.platform.sleep(Duration::from_secs(3)).await;
            consumer.basic(1, Basic::Get(basic::Get { queue: "target".into(), no_ack: true })).await;
            assert_eq!(consumer.message(1).await.body, [number]);
        }
        let reply = client.method(1).await;
        assert!(matches!(reply, AMQPClass::Queue(queue::AMQPMethod::DeleteOk(_))), "{reply:?}");
    });
}
