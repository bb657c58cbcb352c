//! Memory and disk limits: buffered requests, unread deliveries, and the copies of a fanout.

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

const MIB: usize = 1 << 20;

fn large_messages(config: &mut AmqpConfig) {
    config.contents_max = 2 << 20;
    config.message_size_max = 4 << 20;
}

/// Whether `sending` ends before the broker has been idle for a second of virtual time.
async fn is_read(broker: &Broker, sending: impl Future<Output = ()>) -> bool {
    tokio::select! {
        biased;
        () = sending => true,
        () = broker.platform.sleep(Duration::from_secs(1)) => false,
    }
}

#[test]
fn an_open_transaction_does_not_take_the_memory_of_other_publishers() {
    with_settings(large_messages, |broker| async move {
        let mut holder = broker.client_with_channel().await;
        let mut other = broker.client_with_channel().await;
        holder.declare(1, "q").await;
        holder.send(1, AMQPClass::Tx(tx::AMQPMethod::Select(tx::Select {}))).await;
        holder.method(1).await;
        for _ in 0..5 {
            holder.publish(1, to_queue("q"), &vec![0; MIB]).await;
        }
        holder.declare(1, "q").await;
        other.select_confirms(1).await;
        other.publish(1, to_queue("q"), &vec![0; 2 * MIB]).await;
        assert_eq!(other.method(1).await, ack(1, false));
    });
}

#[test]
fn connections_take_turns_when_their_unfinished_bodies_exceed_the_memory() {
    with_settings(large_messages, |broker| async move {
        broker.client_with_channel().await.declare(1, "q").await;
        let mut clients = Vec::new();
        for _ in 0..8 {
            let mut client = broker.client_with_channel().await;
            client.select_confirms(1).await;
            clients.push(client);
        }
        let (done, mut answers) = tokio::sync::mpsc::unbounded_channel();
        for (mut client, done) in clients.into_iter().zip(std::iter::repeat(done)) {
            broker.platform.spawn("publisher", async move {
                client.publish(1, to_queue("q"), &vec![0; 2 * MIB]).await;
                done.send(client.method(1).await).expect("the test waits");
            });
        }
        for _ in 0..8 {
            assert_eq!(answers.recv().await, Some(ack(1, false)));
        }
    });
}

#[test]
#[ignore = "second tier: slow"]
fn a_node_that_cannot_store_messages_stops_reading_from_new_connections_too() {
    with_settings(large_messages, |broker| async move {
        broker.client_with_channel().await.declare(1, "q").await;
        broker.platform.disk().stall();
        let mut accepted = Vec::new();
        loop {
            let mut client = broker.client_with_channel().await;
            if !is_read(&broker, client.publish(1, to_queue("q"), &vec![0; 4 * MIB])).await {
                break;
            }
            accepted.push(client);
            assert!(accepted.len() <= 9, "more than 32 MiB of backlog and one waiting message");
        }
        broker.platform.disk().resume();
        for client in &mut accepted {
            client.declare(1, "q").await;
        }
        assert_eq!(accepted[0].declare(1, "q").await.message_count as usize, accepted.len());
    });
}

#[test]
fn waiting_methods_count_with_their_parsed_arguments_over_all_channels() {
    with_broker(|broker| async move {
        let mut client = broker.client().await;
        for channel in 1..=200 {
            client.open_channel(channel).await;
        }
        broker.platform.disk().stall();
        let mut declare = queue::Declare { queue: "q".into(), durable: true, ..Default::default() };
        declare.arguments.insert("list".into(), AMQPValue::FieldArray(vec![AMQPValue::Void; 4000].into()));
        let mut declares = 0;
        let method = AMQPClass::Queue(queue::AMQPMethod::Declare(declare));
        let sending = async {
            for channel in (1..=200).flat_map(|channel| [channel; 2]) {
                client.send(channel, method.clone()).await;
                declares += 1;
            }
        };
        assert!(!is_read(&broker, sending).await && declares < 100, "{declares} were read");
    });
}

#[test]
fn a_consumer_that_does_not_read_is_closed_only_when_another_waits_for_its_memory() {
    with_settings(large_messages, |broker| async move {
        let mut reader = broker.client_with_channel().await;
        for name in ["stalled", "q"] {
            reader.declare(1, name).await;
            reader.publish(1, to_queue(name), &vec![7; 3 * MIB]).await;
        }
        reader.declare(1, "small").await;
        reader.publish(1, to_queue("small"), b"small").await;
        let mut stalled = broker.client_with_channel().await;
        stalled.consume(1, basic::Consume { queue: "stalled".into(), ..Default::default() }).await;
        broker.platform.sleep(Duration::from_secs(60)).await;
        assert_eq!(reader.get(1, "small").await.body, b"small");
        assert_eq!(reader.declare(1, "stalled").await.consumer_count, 1);
        assert_eq!(reader.get(1, "q").await.body.len(), 3 * MIB);
        assert_eq!(reader.declare(1, "stalled").await.consumer_count, 0);
    });
}

#[test]
fn deliveries_that_waited_without_their_messages_arrive_whole_and_in_order() {
    with_settings(small_memory, |broker| async move {
        let mut publisher = broker.client_with_channel().await;
        let mut consumer = broker.client_with_channel().await;
        publisher.declare(1, "q").await;
        consumer.consume(1, basic::Consume { queue: "q".into(), no_ack: true, ..Default::default() }).await;
        for number in 0..60 {
            publisher.publish(1, to_queue("q"), &vec![number; BODY.len()]).await;
        }
        publisher.declare(1, "q").await;
        for number in 0..60 {
            assert!(consumer.message(1).await.body == vec![number; BODY.len()], "message {number}");
        }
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

/// Declares the queue `source`, whose messages expire at once and go to `amq.fanout`.
async fn declare_expiring(client: &mut RawClient) {
    let mut source = queue::Declare { queue: "source".into(), durable: true, ..Default::default() };
    source.arguments.insert("x-dead-letter-exchange".into(), AMQPValue::LongString("amq.fanout".into()));
    source.arguments.insert("x-message-ttl".into(), AMQPValue::LongInt(0));
    client.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(source))).await;
    client.method(1).await;
}

/// Checks that each of 100 queues has a large and then a small message, and that their 9 MB were never all in memory.
async fn assert_paced(broker: &Broker, client: &mut RawClient) {
    broker.platform.sleep(Duration::from_secs(10)).await;
    for name in (0..100).map(|number| format!("q{number}")) {
        assert_eq!(client.get(1, &name).await.body.len(), BODY.len());
        assert_eq!(client.get(1, &name).await.body, b"small");
    }
    let held = broker.platform.held_max.get();
    assert!(held < 3 << 20, "queues held {held} bytes");
}

#[test]
fn a_fanout_beyond_the_memory_is_paced_and_confirmed_in_order() {
    with_settings(small_memory, |broker| async move {
        let mut client = broker.client_with_channel().await;
        let publish = fan_out(&mut client, 100).await;
        client.select_confirms(1).await;
        for (tag, body) in [(1, &BODY[..]), (2, b"small")] {
            client.publish(1, publish.clone(), body).await;
            assert_eq!(client.method(1).await, ack(tag, false));
        }
        assert_paced(&broker, &mut client).await;
    });
}

#[test]
fn a_paced_fanout_is_completed_after_its_publisher_has_gone() {
    let unlimited_backlog = |config: &mut AmqpConfig| (config.contents_max, config.backlog_max) = (1 << 20, MIB);
    with_settings(unlimited_backlog, |broker| async move {
        let mut client = broker.client_with_channel().await;
        let publish = fan_out(&mut client, 100).await;
        client.publish(1, publish.clone(), &BODY).await;
        client.publish(1, publish, b"small").await;
        drop(client);
        assert_paced(&broker, &mut broker.client_with_channel().await).await;
    });
}

#[test]
fn a_committed_fanout_beyond_the_memory_is_paced() {
    with_settings(small_memory, |broker| async move {
        let mut client = broker.client_with_channel().await;
        let publish = fan_out(&mut client, 100).await;
        client.send(1, AMQPClass::Tx(tx::AMQPMethod::Select(tx::Select {}))).await;
        client.method(1).await;
        client.publish(1, publish.clone(), &BODY).await;
        client.publish(1, publish, b"small").await;
        client.send(1, AMQPClass::Tx(tx::AMQPMethod::Commit(tx::Commit {}))).await;
        assert!(matches!(client.method(1).await, AMQPClass::Tx(tx::AMQPMethod::CommitOk(_))));
        assert_paced(&broker, &mut client).await;
    });
}

#[test]
fn a_fanout_of_dead_letters_beyond_the_memory_is_paced() {
    with_settings(small_memory, |broker| async move {
        let mut client = broker.client_with_channel().await;
        fan_out(&mut client, 100).await;
        declare_expiring(&mut client).await;
        client.publish(1, to_queue("source"), &BODY).await;
        client.publish(1, to_queue("source"), b"small").await;
        assert_paced(&broker, &mut client).await;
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

const DISK_MIN: u64 = 100 << 20;

/// Free space that leaves too little for 50 copies of [`BODY`], and free space that leaves enough.
const SMALL_DISK: u64 = DISK_MIN + (4 << 20);
const LARGE_DISK: u64 = 10 * DISK_MIN;

#[test]
fn a_dead_letter_waits_in_its_queue_until_the_disk_has_room_for_all_copies() {
    let set = |config: &mut Config| config.disk_min = DISK_MIN;
    with_disk(MemoryDisk::with_free(SMALL_DISK), set, |broker| async move {
        let mut client = broker.client_with_channel().await;
        fan_out(&mut client, 50).await;
        declare_expiring(&mut client).await;
        client.publish(1, to_queue("source"), &BODY).await;
        for copies in [0, 1] {
            broker.platform.sleep(Duration::from_secs(5)).await;
            for name in ["q0", "q49"] {
                assert_eq!(client.declare(1, name).await.message_count, copies);
            }
            broker.platform.disk().set_free(LARGE_DISK);
        }
    });
}

#[test]
fn a_fanout_waits_until_the_smallest_disk_of_the_cluster_has_room() {
    crate::cluster::simulate(async {
        let world = World::default();
        let nodes = crate::cluster::NODES;
        let peers: BTreeMap<_, _> = nodes.into_iter().map(|node| (node, format!("{node}:25672"))).collect();
        let disks = [LARGE_DISK, LARGE_DISK, SMALL_DISK].map(MemoryDisk::with_free);
        for (node, disk) in nodes.into_iter().zip(disks.clone()) {
            let config = Config { disk_min: DISK_MIN, ..Config::new(node, format!("{node}:5672"), peers.clone()) };
            let platform = MemoryPlatform::new(node, world.clone(), disk);
            platform.clone().spawn("node", async move {
                panic!("{:?}", node::run_until(platform, config, std::future::pending::<()>()).await.err())
            });
        }
        let machine = MemoryPlatform::new(NodeId(0), world, MemoryDisk::default());
        let stream = machine.connect_when_bound("n1:5672").await;
        let mut client = RawClient::login_with(stream, 0, &["connection.blocked"]).await;
        client.open_channel(1).await;
        let publish = fan_out(&mut client, 50).await;
        client.select_confirms(1).await;
        client.publish(1, publish, &BODY).await;
        assert!(matches!(client.method(0).await, AMQPClass::Connection(connection::AMQPMethod::Blocked(_))));
        machine.sleep(Duration::from_secs(5)).await;
        let mut other = RawClient::login(machine.connect_when_bound("n3:5672").await, 0).await;
        other.open_channel(1).await;
        assert_eq!(other.declare(1, "q0").await.message_count, 0);
        disks[2].set_free(LARGE_DISK);
        assert!(matches!(client.method(0).await, AMQPClass::Connection(connection::AMQPMethod::Unblocked(_))));
        assert_eq!(client.method(1).await, ack(1, false));
    });
}
