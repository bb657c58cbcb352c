//! Invalid and rarely used requests, each with the reply code that AMQP 0-9-1 or RabbitMQ specifies.

use amq_protocol::protocol::AMQPClass;
use serde_json::{Value as Json, json};

use super::{
    Context, OK, Result,
    connection::{Connection, Login, encode, method, table},
    expect_code,
    requests::{Kind, Message},
};

pub(super) async fn run(context: &Context) -> Result {
    let node = || context.below(context.model.nodes.len());
    let connect = || Connection::open(context, node(), Login::GUEST);
    let mut owner = connect().await?;
    let mut connection = connect().await?;
    owner.declare("q", Kind::Classic, &json!({ "max-length": 5 })).await?;
    owner.call(method!(Queue queue::Declare { queue: "own".into(), exclusive: true })).await?;
    owner
        .call(method!(Exchange exchange::Declare { exchange: "e".into(), kind: "direct".into(), internal: true }))
        .await?;
    let methods = [queue_methods(), other_methods()].into_iter().flatten();
    let requests = methods.map(|(code, method)| (code, format!("{method:?}"), encode(1, method)));
    let frames = frames().into_iter().map(|(code, name, bytes)| (code, format!("send {name}"), bytes));
    for (code, name, bytes) in requests.chain(frames).filter(|_| context.one_in(2)) {
        connection.log(&name).write(&bytes).await?;
        expect_code(connection.reply().await, code)?;
        if code >= 500 {
            connection = connect().await?;
        }
    }
    for (code, message) in [
        (403, Message { exchange: "e", ..Message::to("q", 1) }),
        (406, Message { expiration: Some(context.pick(&["soon", "999999999999999"])), ..Message::to("q", 2) }),
        (406, Message { headers: json!({ "CC": context.pick(&[json!("q"), json!([1])]) }), ..Message::to("q", 3) }),
    ] {
        expect_code(connection.publish(&message).await, code)?;
    }
    owner.expect_count("q", 0).await?;

    let (code, login) = context.pick(&[
        (403, Login { password: "wrong", ..Login::GUEST }),
        (403, Login { mechanism: "EXTERNAL", ..Login::GUEST }),
        (403, Login { mechanism: "OTHER", ..Login::GUEST }),
        (530, Login { frame_max: 100, ..Login::GUEST }),
        (530, Login { frame_max: u32::MAX, ..Login::GUEST }),
    ]);
    expect_code(Connection::open(context, node(), login).await, code)?;
    let early = context.pick(&[method!(Channel channel::Open), method!(Connection connection::Open)]);
    expect_code(Connection::start(context, node()).await?.log("skip the login").call(early).await, 503)?;
    let (pattern, definition) = context.pick(&[
        ("(", json!({ "max-length": 1 })),
        ("q", json!({})),
        ("q", json!({ "queue-type": "quorum" })),
        ("q", json!({ "max-length": -1 })),
    ]);
    expect_code(
        context.api("PUT", "policies/{}/bad", json!({ "pattern": pattern, "definition": definition })).await,
        400,
    )?;
    expect_code(context.api("DELETE", "vhosts/%2f", Json::Null).await, 400)?;

    context.api("PUT", "vhosts/{}", json!({ "default_queue_type": "quorum" })).await?;
    super::requests::catch_up(std::slice::from_mut(&mut owner)).await?;
    owner.declare("typed", Kind::Classic, &json!({})).await?;
    let is_quorum = async || {
        let queues = context.api("GET", "queues/{}", Json::Null).await?;
        let typed = queues.as_array().into_iter().flatten().find(|it| it["name"] == "typed");
        super::expect(
            "the default queue type",
            typed.and_then(|it| it["arguments"]["x-queue-type"].as_str()),
            Some("quorum"),
        )
    };
    context.eventually(is_quorum).await
}

fn queue_methods() -> Vec<(u16, AMQPClass)> {
    let declare = |name: &str, durable, arguments: Json| method!(Queue queue::Declare { queue: name.into(), durable: durable, arguments: table(&arguments) });
    let invalid = [
        json!({ "x-max-length": -1 }),
        json!({ "x-expires": 0 }),
        json!({ "x-max-priority": 256 }),
        json!({ "x-message-ttl": "1" }),
        json!({ "x-overflow": "other" }),
        json!({ "x-max-age": "1D" }),
        json!({ "x-dead-letter-routing-key": "k" }),
        json!({ "x-queue-type": "quorum" }),
    ];
    let mut all = vec![
        (404, method!(Queue queue::Purge)),
        (OK, declare("q", true, json!({ "x-max-length": 5 }))),
        (406, declare("q", true, json!({ "x-max-length": 6 }))),
        (406, declare("q", true, json!({}))),
        (406, declare("q", false, json!({ "x-max-length": 5 }))),
        (OK, declare("", false, json!({ "other": [{ "nested": null }] }))),
        (403, declare("amq.q", true, json!({}))),
        (405, declare("own", false, json!({}))),
        (405, method!(Queue queue::Declare { queue: "q".into(), exclusive: true })),
        (405, method!(Basic basic::Get { queue: "own".into() })),
        (405, method!(Queue queue::Purge { queue: "own".into() })),
        (405, method!(Queue queue::Delete { queue: "own".into() })),
        (405, method!(Queue queue::Bind { queue: "own".into(), exchange: "e".into() })),
        (405, method!(Queue queue::Unbind { queue: "own".into(), exchange: "e".into() })),
        (404, method!(Queue queue::Declare { queue: "none".into(), passive: true })),
        (403, method!(Queue queue::Bind { queue: "q".into() })),
        (
            406,
            method!(Queue queue::Bind {
                queue: "q".into(), exchange: "amq.headers".into(), arguments: table(&json!({ "x-match": "some" }))
            }),
        ),
        (503, method!(Queue queue::BindOk)),
    ];
    all.extend(invalid.map(|arguments| (406, declare("new", false, arguments))));
    all
}

fn other_methods() -> Vec<(u16, AMQPClass)> {
    let declare = |name: &str, kind: &str, passive| method!(Exchange exchange::Declare { exchange: name.into(), kind: kind.into(), passive: passive });
    let consume = |arguments: Json| method!(Basic basic::Consume { queue: "q".into(), arguments: table(&arguments) });
    vec![
        (OK, declare("e", "", true)),
        (404, declare("none", "", true)),
        (406, declare("e", "topic", false)),
        (406, declare("e", "direct", false)),
        (406, declare("new", "x-delayed-message", false)),
        (403, declare("", "direct", false)),
        (403, declare("amq.e", "direct", false)),
        (503, declare("new", "other", false)),
        (403, method!(Exchange exchange::Delete { exchange: "amq.direct".into() })),
        (503, method!(Exchange exchange::BindOk)),
        (406, consume(json!({ "x-priority": "high" }))),
        (406, consume(json!({ "x-stream-offset": 0 }))),
        (406, method!(Basic basic::Consume { queue: "amq.rabbitmq.reply-to".into() })),
        (406, method!(Basic basic::Ack { delivery_tag: 7 })),
        (540, method!(Basic basic::Recover)),
        (540, method!(Basic basic::RecoverAsync)),
        (503, method!(Basic basic::QosOk)),
        (406, method!(Tx tx::Select)),
        (406, method!(Tx tx::Commit)),
        (OK, method!(Access access::Request)),
        (OK, method!(Channel channel::Flow { active: true })),
        (540, method!(Channel channel::Flow)),
        (504, method!(Channel channel::Open)),
        (503, method!(Connection connection::Open)),
    ]
}

fn frames() -> Vec<(u16, &'static str, Vec<u8>)> {
    let frame = |kind: u8, channel: u8, payload: &[u8]| {
        [&[kind, 0, channel][..], &(payload.len() as u32).to_be_bytes(), payload, &[0xCE]].concat()
    };
    let header = |size: u64| frame(2, 1, &[&[0, 60, 0, 0][..], &size.to_be_bytes(), &[0, 0]].concat());
    let publish =
        |immediate| encode(1, method!(Basic basic::Publish { routing_key: "q".into(), immediate: immediate }));
    let consume =
        encode(1, method!(Basic basic::Consume { queue: "q".into(), consumer_tag: "c".into(), nowait: true }));
    vec![
        (501, "a frame of an unknown type", frame(9, 1, b"")),
        (501, "a wrong frame end", vec![8, 0, 0, 0, 0, 0, 0, 0]),
        (502, "a truncated method", frame(1, 1, &[0, 50, 0, 10])),
        (505, "a heartbeat on channel 1", frame(8, 1, b"")),
        (505, "a body on channel 0", frame(3, 0, b"1")),
        (505, "a body without a publish", frame(3, 1, b"1")),
        (505, "a header without a publish", header(1)),
        (505, "a publish without a header", [publish(false), publish(false)].concat()),
        (505, "a body that is too long", [publish(false), header(1), frame(3, 1, b"12")].concat()),
        (406, "the header of a huge message", [publish(false), header(1 << 40), frame(3, 1, b"1")].concat()),
        (540, "an immediate publish", [publish(true), header(0)].concat()),
        (504, "a method on a closed channel", encode(2, method!(Tx tx::Select))),
        (530, "more channels than negotiated", encode(2, method!(Channel channel::Open))),
        (530, "one consumer tag twice", consume.repeat(2)),
        (503, "a channel's method on channel 0", encode(0, method!(Tx tx::Select))),
        (OK, "connection.update-secret", encode(0, method!(Connection connection::UpdateSecret))),
    ]
}
