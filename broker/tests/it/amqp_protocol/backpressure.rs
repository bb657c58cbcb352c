//! Tests of blocked publishers, and of clients that do not read their socket.

use super::*;

#[test]
fn only_capable_clients_receive_blocked_and_unblocked() {
    with_broker(|broker| async move {
        let stream = broker.platform.connect_when_bound(CLIENTS).await;
        let mut capable = RawClient::login_with(stream, 0, &["connection.blocked"]).await;
        capable.open_channel(1).await;
        capable.declare(1, "q").await;
        capable.select_confirms(1).await;
        capable.publish(1, to_queue("q"), &[7; BACKLOG_MAX + 1]).await;
        let AMQPClass::Connection(connection::AMQPMethod::Blocked(blocked)) = capable.method(0).await else {
            panic!("expected connection.blocked");
        };
        assert!(blocked.reason.as_str().contains("queue"), "{blocked:?}");
        // The confirm (channel 1) and `connection.unblocked` (channel 0) can arrive in either order.
        let mut rest = Vec::new();
        for _ in 0..2 {
            let Some(Frame::Method(channel, method)) = capable.frame().await else { panic!("no method") };
            rest.push((channel, method));
        }
        rest.sort_by_key(|(channel, _)| *channel);
        let unblocked = AMQPClass::Connection(connection::AMQPMethod::Unblocked(connection::Unblocked {}));
        assert_eq!(rest, [(0, unblocked), (1, ack(1, false))]);

        let mut incapable = broker.client_with_channel().await;
        incapable.select_confirms(1).await;
        incapable.publish(1, to_queue("q"), &[7; BACKLOG_MAX + 1]).await;
        assert_eq!(incapable.method(1).await, ack(1, false));
        incapable.publish(1, to_queue("q"), b"small").await;
        assert_eq!(incapable.method(1).await, ack(2, false));
    });
}

#[test]
fn the_memory_limit_blocks_publishers_without_losing_messages() {
    let little = |clients: &mut AmqpConfig| clients.contents_max = 30_000;
    with_settings(little, |broker| async move {
        let stream = broker.platform.connect_when_bound(CLIENTS).await;
        let mut publisher = RawClient::login_with(stream, 0, &["connection.blocked"]).await;
        publisher.open_channel(1).await;
        publisher.declare(1, "q").await;
        publisher.select_confirms(1).await;
        for tag in 1..=2 {
            publisher.publish(1, to_queue("q"), &[7; 20_000]).await;
            assert_eq!(publisher.method(1).await, ack(tag, false));
        }
        publisher.publish(1, to_queue("q"), b"third").await;
        let AMQPClass::Connection(connection::AMQPMethod::Blocked(blocked)) = publisher.method(0).await else {
            panic!("expected connection.blocked");
        };
        assert_eq!(blocked.reason.as_str(), "low on memory");
        let mut consumer = broker.client_with_channel().await;
        for tag in 1..=2 {
            assert_eq!(consumer.get(1, "q").await.body.len(), 20_000);
            consumer.send(1, ack(tag, false)).await;
        }
        let unblocked = AMQPClass::Connection(connection::AMQPMethod::Unblocked(connection::Unblocked {}));
        assert_eq!(publisher.method(0).await, unblocked);
        assert_eq!(publisher.method(1).await, ack(3, false));
        assert_eq!(consumer.get(1, "q").await.body, b"third");
    });
}

#[test]
fn a_client_that_does_not_read_stalls_only_itself() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        let body = Bytes::from(vec![7; MESSAGE_SIZE_MAX as usize]);
        for _ in 0..60 {
            client.publish(1, to_queue("q"), &body).await;
        }
        let consume = basic::Consume { queue: "q".into(), ..Default::default() };
        client.basic(1, Basic::Consume(consume)).await;
        // Another client is served meanwhile.
        let mut other = broker.client_with_channel().await;
        other.declare(1, "other").await;
        let method = client.method(1).await;
        assert!(matches!(method, AMQPClass::Basic(Basic::ConsumeOk(_))), "{method:?}");
        for _ in 0..60 {
            assert_eq!(client.message(1).await.body, body);
        }
    });
}
