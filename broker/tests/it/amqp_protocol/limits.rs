//! Memory and disk limits: open transactions, unfinished bodies, and the copies of a fanout.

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

/// Binds the queues `q0`, `q1`, ... to `amq.fanout`, and returns a publish to that exchange.
async fn fan_out(client: &mut RawClient, queues: usize) -> basic::Publish {
    for name in (0..queues).map(|number| format!("q{number}")) {
        client.declare(1, &name).await;
        let bind = queue::Bind { queue: name.into(), exchange: "amq.fanout".into(), ..Default::default() };
        client.send(1, AMQPClass::Queue(queue::AMQPMethod::Bind(bind))).await;
        client.method(1).await;
    }
    basic::Publish { exchange: "amq.fanout".into(), ..Default::default() }
}

#[test]
fn a_fanout_whose_copies_exceed_the_memory_limit_is_refused() {
    with_settings(small_memory, |broker| async move {
        let mut client = broker.client_with_channel().await;
        let publish = fan_out(&mut client, 13).await;
        client.publish(1, publish, &BODY).await;
        client.send(1, passive("q0")).await;
        assert_eq!(client.channel_error(1).await, (406, (60, 40)));
    });
}

/// Runs `test` on a disk with 200 MiB above its limit: too little for 50 copies of 4 MiB in the log and in pages.
fn with_small_disk<F: Future<Output = ()>>(test: impl FnOnce(Broker) -> F) {
    let set = |config: &mut Config| (config.disk_min, config.clients.message_size_max) = (100 << 20, 4 << 20);
    with_disk(MemoryDisk::with_free(300 << 20), set, test);
}

#[test]
fn a_fanout_whose_copies_exceed_the_disk_blocks_only_its_publisher() {
    with_small_disk(|broker| async move {
        let mut other = broker.client_with_channel().await;
        let publish = fan_out(&mut other, 50).await;
        let stream = broker.platform.connect_when_bound(CLIENTS).await;
        let mut client = RawClient::login_with(stream, 0, &["connection.blocked"]).await;
        client.open_channel(1).await;
        client.publish(1, publish, &vec![0; 4 << 20]).await;
        let AMQPClass::Connection(connection::AMQPMethod::Blocked(blocked)) = client.method(0).await else {
            panic!("the publisher is not blocked");
        };
        assert_eq!(blocked.reason.as_str(), "low on disk");
        other.publish(1, to_queue("q0"), b"small").await;
        assert_eq!(other.declare(1, "q0").await.message_count, 1);
    });
}
