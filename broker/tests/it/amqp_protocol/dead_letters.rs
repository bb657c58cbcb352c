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
