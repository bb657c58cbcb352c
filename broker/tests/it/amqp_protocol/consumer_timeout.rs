//! The consumer timeout closes a channel that leaves a delivery unacked for too long, and requeues its messages.

use super::*;

/// The consumer timeout of the test broker.
const TIMEOUT: Duration = Duration::from_secs(5);

#[test]
fn a_timed_out_delivery_goes_to_another_consumer() {
    with_settings(
        |config| config.consumer_timeout = TIMEOUT,
        |broker| async move {
            let consume = || basic::Consume { queue: "q".into(), ..Default::default() };
            let mut stuck = broker.client_with_channel().await;
            stuck.declare(1, "q").await;
            stuck.publish(1, to_queue("q"), b"first").await;
            stuck.consume(1, consume()).await;
            assert_eq!(tag(&stuck.message(1).await.method), (1, false));
            let delivered_at = broker.platform.now();

            // Acking other messages in time must not reset the timeout of the first message.
            let mut healthy = broker.client_with_channel().await;
            for _ in 0..4 {
                stuck.publish(1, to_queue("q"), b"more").await;
                let (more, _) = tag(&stuck.message(1).await.method);
                broker.platform.sleep(TIMEOUT / 5).await;
                stuck.send(1, ack(more, false)).await;
            }
            healthy.consume(1, consume()).await;
            assert_eq!(stuck.channel_error(1).await, (406, (0, 0)));
            let elapsed = broker.platform.now() - delivered_at;
            assert!((TIMEOUT..TIMEOUT * 6 / 5).contains(&elapsed), "{elapsed:?}");
            let again = healthy.message(1).await;
            assert_eq!((tag(&again.method), &again.body[..]), ((1, true), &b"first"[..]));

            // A consumer that acks in time keeps its channel.
            healthy.send(1, ack(1, false)).await;
            broker.platform.sleep(TIMEOUT * 3).await;
            healthy.send(1, passive("q")).await;
            assert!(matches!(healthy.method(1).await, AMQPClass::Queue(queue::AMQPMethod::DeclareOk(_))));
        },
    );
}
