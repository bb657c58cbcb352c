use ferret_events::{ClientId, Connection, Delivery};

use super::*;

const STREAM: QueueId = QueueId(0);
const CLIENT: ChannelId = ChannelId(0);
const DRAIN: ChannelId = ChannelId(1);

fn second(second: u64) -> Nanos {
    Nanos(second * 1_000_000_000)
}

fn message(sequence: u64) -> MessageId {
    MessageId { publisher: ClientId(0), sequence, attempt: 1 }
}

fn opened(channel: ChannelId) -> EventKind {
    EventKind::ChannelOpened { client: ClientId(0), channel, node: NodeId(1), connection: Connection::New }
}

fn reads(at: u64, channel: ChannelId, sequences: &[u64]) -> Vec<(u64, EventKind)> {
    let mut events = vec![
        EventKind::StreamRead { channel, from: None, is_final: channel == DRAIN },
        EventKind::Subscribe { channel, queue: STREAM, prefetch: 1, no_ack: false },
    ];
    for (offset, sequence) in (0..).zip(sequences) {
        let delivery = Delivery { message: Some(message(*sequence)), redelivered: false, delivery_count: None, tag: 1 };
        events.push(EventKind::Deliver { channel, queue: STREAM, delivery });
        events.push(EventKind::StreamOffset { channel, offset });
    }
    events.into_iter().map(|event| (at, event)).collect()
}

/// Publishes message 1 at 2 s, and message 2 at 4 s. Each is confirmed at the given second.
fn publishes(confirms: [Option<u64>; 2]) -> Vec<(u64, EventKind)> {
    let mut events = Vec::new();
    for (message, confirmed) in [1, 2].map(message).into_iter().zip(confirms) {
        events.push((2 * message.sequence, EventKind::Publish { message, queue: STREAM, channel: CLIENT }));
        events.extend(
            confirmed.map(|at| (at, EventKind::PublishOutcome { message, outcome: PublishOutcome::Confirmed })),
        );
    }
    events.sort_by_key(|(at, _)| *at);
    events
}

/// Returns the harms of a channel on n1, if `node` is disconnected at 3 s and the stream ends up with `content`.
fn harms(events: Vec<(u64, EventKind)>, content: &[u64], node: u64) -> Vec<Harm> {
    let all = [vec![(0, opened(CLIENT))], events, vec![(40, opened(DRAIN))], reads(40, DRAIN, content)].concat();
    let events = all.into_iter().map(|(at, kind)| Event { at: second(at), kind }).collect();
    let history = History { queues: vec!["log".to_owned()], events, ..History::default() };
    occurrences(&history, &[Disconnect { node: NodeId(node), at: second(3) }]).iter().map(|it| it.harm).collect()
}

#[test]
fn only_the_line_of_the_node_monitor_is_a_disconnect() {
    let node = |line| Disconnect::logged_in(line, Nanos(0)).map(|it| it.node);
    assert_eq!(node("<0.9.0> node n3@localhost down: net_tick_timeout"), Some(NodeId(3)));
    assert_eq!(node("<0.9.0> rabbit on node n3@localhost down"), None);
}

#[test]
fn a_consumer_that_stalls_has_the_bug_only_if_its_node_was_disconnected() {
    assert_eq!(harms(reads(1, CLIENT, &[1]), &[1, 2], 1), [Harm::HeldDeliveries(NodeId(1))]);
    assert_eq!(harms(reads(1, CLIENT, &[1]), &[1, 2], 2), []);
    assert_eq!(harms(reads(1, CLIENT, &[1, 2]), &[1, 2], 1), []);
}

#[test]
fn a_lost_message_has_the_bug_only_if_a_later_one_was_stored_before_its_confirm() {
    assert_eq!(harms(publishes([Some(9), Some(5)]), &[2], 1), [Harm::LostMessages]);
    assert_eq!(harms(publishes([Some(9), Some(5)]), &[2], 2), []);
    assert_eq!(harms(publishes([Some(9), Some(9)]), &[2], 1), [Harm::LostMessages]);
    assert_eq!(harms(publishes([Some(3), Some(9)]), &[2], 1), []);
    assert_eq!(harms(publishes([Some(9), Some(9)]), &[], 1), []);
    assert_eq!(harms(publishes([Some(9), Some(5)]), &[1, 2], 1), []);
}

#[test]
fn an_unanswered_publish_has_the_bug_only_if_its_node_was_disconnected() {
    assert_eq!(harms(publishes([None, Some(5)]), &[2], 1), [Harm::HeldPublishes(NodeId(1))]);
    assert_eq!(harms(publishes([None, Some(5)]), &[2], 2), []);
}
