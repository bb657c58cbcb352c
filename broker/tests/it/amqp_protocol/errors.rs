//! Tests of channel and connection errors: reply codes, malformed frames and the close handshake.

use super::*;

#[test]
fn each_channel_error_has_its_code_and_names_its_method() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        let get = |name: &str| AMQPClass::Basic(Basic::Get(basic::Get { queue: name.into(), no_ack: false }));
        client.consume(1, basic::Consume { queue: "q".into(), ..Default::default() }).await;
        let alone = basic::Consume { queue: "q".into(), exclusive: true, ..Default::default() };
        let commit = AMQPClass::Tx(tx::AMQPMethod::Commit(tx::Commit {}));
        let mut absent = queue::Declare { queue: "t".into(), ..Default::default() };
        absent.arguments.insert("x-max-age".into(), AMQPValue::LongString("7D".into()));
        let bind = queue::Bind { queue: "q".into(), exchange: "nowhere".into(), ..Default::default() };
        let cases = [
            (passive("nothing"), 404, (50, 10)),
            (get("nothing"), 404, (60, 70)),
            (get(""), 404, (60, 70)),
            (AMQPClass::Queue(queue::AMQPMethod::Bind(bind)), 404, (50, 20)),
            (declare_exchange("", "direct"), 403, (40, 10)),
            (declare_exchange("amq.mine", "direct"), 403, (40, 10)),
            (AMQPClass::Queue(queue::AMQPMethod::Declare(absent)), 406, (50, 10)),
            (declare_exchange("amq.direct", "fanout"), 406, (40, 10)),
            (AMQPClass::Basic(Basic::Consume(alone)), 403, (60, 20)),
            (commit, 406, (90, 20)),
            (ack(1, false), 406, (60, 80)),
            (ack(0, false), 406, (60, 80)),
        ];
        for (number, (method, code, cause)) in (2..).zip(cases) {
            client.open_channel(number).await;
            client.send(number, method.clone()).await;
            assert_eq!(client.channel_error(number).await, (code, cause), "{method:?}");
        }
        assert_eq!(client.declare(1, "q").await.message_count, 0, "other channels stay open");
    });
}

#[test]
fn each_connection_error_has_its_code_and_names_its_method() {
    with_broker(|broker| async move {
        let consume = basic::Consume { queue: "q".into(), consumer_tag: "twice".into(), ..Default::default() };
        let cases = [
            (declare_exchange("x", "x-random"), 503, (40, 10)),
            (AMQPClass::Basic(Basic::Recover(basic::Recover { requeue: false })), 540, (60, 110)),
            (AMQPClass::Basic(Basic::ConsumeOk(basic::ConsumeOk::default())), 503, (60, 21)),
            (AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {})), 504, (20, 10)),
            (AMQPClass::Channel(channel::AMQPMethod::Flow(channel::Flow { active: false })), 540, (20, 20)),
            (AMQPClass::Basic(Basic::Consume(consume.clone())), 530, (60, 20)),
        ];
        for (method, code, cause) in cases {
            let mut client = broker.client_with_channel().await;
            client.declare(1, "q").await;
            client.consume(1, consume.clone()).await;
            client.send(1, method.clone()).await;
            assert_eq!(client.connection_error().await, (code, cause), "{method:?}");
        }
        let mut client = broker.client_with_channel().await;
        client.publish(1, basic::Publish { immediate: true, ..Default::default() }, b"").await;
        assert_eq!(client.connection_error().await, (540, (60, 40)));
        let mut client = broker.client().await;
        client.send(1, passive("q")).await;
        assert_eq!(client.connection_error().await, (504, (50, 10)), "a channel that is not open");
        let mut client = broker.client().await;
        client.send(0, passive("q")).await;
        assert_eq!(client.connection_error().await, (503, (50, 10)), "a channel's method on channel 0");
    });
}

#[test]
fn malformed_and_unexpected_frames_close_the_connection() {
    with_broker(|broker| async move {
        let too_large = [&[3, 0, 1][..], &(FRAME_MAX - 7).to_be_bytes()].concat();
        let cases: [(&[u8], u16); 6] = [
            (b"GET / HTTP/1.1\r\n", 501),
            (&too_large, 501),
            (&[1, 0, 1, 0, 0, 0, 1, 0, 0xff], 501),
            (&[1, 0, 1, 0, 0, 0, 4, 0, 99, 0, 99, 0xce], 502),
            (&[3, 0, 1, 0, 0, 0, 1, b'x', 0xce], 505),
            (&[8, 0, 1, 0, 0, 0, 0, 0xce], 505),
        ];
        for (bytes, code) in cases {
            let mut client = broker.client_with_channel().await;
            client.bytes(bytes).await;
            assert_eq!(client.connection_error().await.0, code, "{bytes:?}");
        }
        let mut client = broker.client_with_channel().await;
        client.basic(1, Basic::Publish(to_queue("q"))).await;
        client.send(1, passive("q")).await;
        assert_eq!(client.connection_error().await.0, 505, "a method in the middle of a message");
    });
}

#[test]
fn a_closing_channel_ignores_frames_until_close_ok_and_can_be_reopened() {
    with_broker(|broker| async move {
        let mut client = broker.client_with_channel().await;
        client.declare(1, "q").await;
        client.publish(1, basic::Publish { exchange: "nowhere".into(), ..Default::default() }, b"lost").await;
        client.publish(1, to_queue("q"), b"ignored").await;
        client.send(1, passive("nothing")).await;
        assert_eq!(client.channel_error(1).await, (404, (60, 40)));
        client.open_channel(1).await;
        assert_eq!(client.declare(1, "q").await.message_count, 0);
        client.send(1, close_channel()).await;
        let method = client.method(1).await;
        assert!(matches!(method, AMQPClass::Channel(channel::AMQPMethod::CloseOk(_))), "{method:?}");
        client.open_channel(1).await;
    });
}
