//! A client cannot reach the queues of another virtual host.

use super::*;

#[test]
fn no_name_reaches_a_queue_of_another_virtual_host() {
    let add_vhost = |config: &mut AmqpConfig| config.vhosts.extend(["bank".to_owned()]);
    with_settings(add_vhost, |broker| async move {
        let mut other = broker.client_with_channel().await;
        let stream = broker.platform.connect_when_bound(CLIENTS).await;
        let mut owner = RawClient::begin_login_to_vhost(stream, 0, &[], ["guest", "guest"], "bank").await;
        assert!(matches!(owner.method(0).await, AMQPClass::Connection(connection::AMQPMethod::OpenOk(_))));
        owner.open_channel(1).await;
        owner.declare(1, "pay").await;
        let exclusive = queue::Declare { exclusive: true, ..Default::default() };
        owner.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(exclusive))).await;
        let AMQPClass::Queue(queue::AMQPMethod::DeclareOk(named)) = owner.method(1).await else { panic!("no queue") };
        for name in ["bank\0pay", named.queue.as_str()] {
            other.publish(1, basic::Publish { mandatory: true, ..to_queue(name) }, b"forged").await;
            other.send(1, passive(name)).await;
            assert!(matches!(other.message(1).await.method, Basic::Return(_)), "{name:?}");
            assert_eq!(other.channel_error(1).await, (404, (50, 10)), "{name:?}");
            other.open_channel(1).await;
        }
        other.declare(1, "bank\0pay").await;
        other.publish(1, to_queue("bank\0pay"), b"own").await;
        assert_eq!(other.declare(1, "bank\0pay").await.message_count, 1);
        assert_eq!(owner.declare(1, "pay").await.message_count, 0);
    });
}
