//! A client that submits a lot of work at once must not starve other clients.

use warren::amqp::codec;

use super::*;

#[test]
fn a_large_fanout_does_not_starve_other_clients() {
    const MESSAGES: u32 = 50;
    with_broker(|broker| async move {
        let mut busy = broker.client_with_channel().await;
        for number in 0..100 {
            let name = format!("q{number}");
            let declare = queue::Declare { queue: name.as_str().into(), ..Default::default() };
            busy.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(declare))).await;
            busy.method(1).await;
            let bind = queue::Bind { queue: name.into(), exchange: "amq.fanout".into(), ..Default::default() };
            busy.send(1, AMQPClass::Queue(queue::AMQPMethod::Bind(bind))).await;
            busy.method(1).await;
        }
        let mut other = broker.client_with_channel().await;
        let mut all = Vec::new();
        for _ in 0..MESSAGES {
            let publish = basic::Publish { exchange: "amq.fanout".into(), ..Default::default() };
            codec::put_method(&mut all, 1, &AMQPClass::Basic(Basic::Publish(publish)));
            codec::put_content(&mut all, 1, &[0, 0], b"all", FRAME_MAX);
        }
        busy.bytes(&all).await;
        let mut count = async || {
            other.send(1, passive("q0")).await;
            match other.method(1).await {
                AMQPClass::Queue(queue::AMQPMethod::DeclareOk(ok)) => ok.message_count,
                wrong => panic!("{wrong:?}"),
            }
        };
        let mut counts = vec![0];
        while counts[counts.len() - 1] < MESSAGES {
            counts.push(count().await);
        }
        let most = counts.windows(2).map(|pair| pair[1] - pair[0]).max();
        assert!(most < Some(MESSAGES / 2), "another client had to wait for {most:?} of them");
    });
}
