//! The consumer timeout closes a channel that leaves a delivery unacked for too long, and requeues its messages.

use super::*;

/// The consumer timeout of the test broker.
const TIMEOUT: Duration = Duration::from_secs(5);

#[test]
fn what_a_worker_keeps_for_too_long_goes_to_another() {
    with_settings(
        |config| config.consumer_timeout = TIMEOUT,
        |broker| async move {
            let consume = || basic::Consume { queue: "q".into(), ..Default::default() };
            let mut hangs = broker.client_with_channel().await;
            hangs.declare(1, "q").await;
            hangs.publish(1, to_queue("q"), b"first").await;
            hangs.consume(1, consume()).await;
            assert_eq!(tag(&hangs.message(1).await.method), (1, false));
            let given = broker.platform.now();

            // Acking other messages in time must not reset the timeout of the first message.
            let mut works = broker.client_with_channel().await;
            for _ in 0..4 {
                hangs.publish(1, to_queue("q"), b"more").await;
                let (more, _) = tag(&hangs.message(1).await.method);
                broker.platform.sleep(TIMEOUT / 5).await;
                hangs.send(1, ack(more, false)).await;
            }
            works.consume(1, consume()).await;
            assert_eq!(hangs.channel_error(1).await, (406, (0, 0)));
            let kept = broker.platform.now() - given;
            assert!((TIMEOUT..TIMEOUT * 6 / 5).contains(&kept), "{kept:?}");
            let again = works.message(1).await;
            assert_eq!((tag(&again.method), &again.body[..]), ((1, true), &b"first"[..]));

            // A consumer that acks in time keeps its channel.
            works.send(1, ack(1, false)).await;
            broker.platform.sleep(TIMEOUT * 3).await;
            works.send(1, passive("q")).await;
            assert!(matches!(works.method(1).await, AMQPClass::Queue(queue::AMQPMethod::DeclareOk(_))));
        },
    );
}
