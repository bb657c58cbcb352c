//! Open transactions and unfinished bodies share one memory limit.

use super::*;

static BODY: [u8; 90_000] = [0; 90_000];

/// With [`MESSAGE_SIZE_MAX`], the limit is 12 bodies and a part of the 13th.
fn small_memory(config: &mut AmqpConfig) {
    config.contents_max = 1 << 20;
}

#[test]
fn a_transaction_beyond_the_limit_is_refused_and_its_memory_is_released() {
    with_settings(small_memory, |broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        for (channel, publishes) in [(2, 13), (3, 12)] {
            client.open_channel(channel).await;
            client.send(channel, AMQPClass::Tx(tx::AMQPMethod::Select(tx::Select {}))).await;
            client.method(channel).await;
            for _ in 0..publishes {
                client.publish(channel, to_queue("q"), &BODY).await;
            }
            client.send(channel, AMQPClass::Tx(tx::AMQPMethod::Commit(tx::Commit {}))).await;
            if publishes == 13 {
                assert_eq!(client.channel_error(channel).await, (406, (60, 40)));
            } else {
                assert!(matches!(client.method(channel).await, AMQPClass::Tx(tx::AMQPMethod::CommitOk(_))));
            }
        }
        assert_eq!(client.declare(1, "q").await.message_count, 12);
    });
}

#[test]
fn unfinished_bodies_beyond_the_limit_close_the_connection() {
    with_settings(small_memory, |broker| async move {
        let mut client = broker.client().await;
        for channel in 1..=14 {
            client.open_channel(channel).await;
        }
        for channel in 1..=14 {
            client.basic(channel, Basic::Publish(to_queue("q"))).await;
            let mut frames = Vec::new();
            warren::amqp::codec::put_content(&mut frames, channel, &[0, 0], &BODY, FRAME_MAX);
            // Each body frame has 8 bytes of overhead. The last frame is not sent.
            let last = BODY.len() % (FRAME_MAX as usize - 8) + 8;
            client.bytes(&frames[..frames.len() - last]).await;
        }
        client.send(0, AMQPClass::Connection(connection::AMQPMethod::CloseOk(connection::CloseOk {}))).await;
        let answer = client.frame().await;
        let Some(Frame::Method(0, AMQPClass::Connection(connection::AMQPMethod::Close(close)))) = answer else {
            panic!("expected connection.close, got {answer:?}");
        };
        assert_eq!(close.reply_code, 506);
    });
}
