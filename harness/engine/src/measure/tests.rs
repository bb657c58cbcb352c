//! Tests the metrics on written histories. `harness/tests/it/figures` tests them on drawn scenarios.

use ferret_events::{
    Change, ChangeId, ChangeOutcome, ChannelId, ClientId, CloseReason, Connection, Delivery, Settle, Victim,
    conditions::Impact,
};
use ferret_record::QueueFigures;
use ferret_scenario::Scenario;
use warren_platform::{NodeId, Reason};

use super::*;
use crate::{client_roles, empty_history};

const MS: u64 = 1_000_000;
const PUBLISHER: u32 = 0;
const CONSUMER: u32 = 1;

/// A history under construction. Times are in milliseconds. Client N uses channel N unless a test opens another.
struct Script {
    scenario: Scenario,
    history: History,
    sequence: u64,
}

impl Script {
    /// `publisher` and `consumer` have further keys of the two clients, and `more` has the queues and other tables.
    fn new(publisher: &str, consumer: &str, more: &str) -> Self {
        let text = format!(
            "version = 1\nname = 's'\nrun.duration = '60s'\ncluster.nodes = 3\n{more}\n\
             publishers = [{{ name = 'p', queue = 'q', {publisher} }}]\nconsumers = [{{ name = 'c', {consumer} }}]"
        );
        let scenario = Scenario::parse("s.toml", &text).unwrap_or_else(|problems| panic!("{problems:?}"));
        let mut script = Self { history: empty_history(&scenario), scenario, sequence: 0 };
        script.open(0, PUBLISHER, 0);
        script.open(0, CONSUMER, 1);
        script
    }

    fn plain(publisher: &str) -> Self {
        Self::new(publisher, "queue = 'q'", "queues = [{ name = 'q' }]")
    }

    fn at(&mut self, ms: u64, kind: EventKind) {
        self.history.events.push(Event { at: Nanos(ms * MS), kind });
    }

    fn open(&mut self, ms: u64, client: u32, channel: u32) {
        let client = ClientId(client);
        let channel = ChannelId(channel);
        self.at(ms, EventKind::ChannelOpened { client, channel, node: NodeId(1), connection: Connection::New });
    }

    fn lose(&mut self, ms: u64, channel: u32) {
        self.at(ms, EventKind::ChannelLost { channel: ChannelId(channel), reason: CloseReason::HungUp.to_string() });
    }

    fn publish(&mut self, ms: u64, channel: u32, outcome: PublishOutcome, answered_ms: u64) -> MessageId {
        self.sequence += 1;
        let message = MessageId { publisher: ClientId(PUBLISHER), sequence: self.sequence, attempt: 1 };
        self.at(ms, EventKind::Publish { message, queue: QueueId(0), channel: ChannelId(channel) });
        self.at(answered_ms, EventKind::PublishOutcome { message, outcome });
        message
    }

    /// Publishes a message that is confirmed 10 ms later.
    fn confirmed(&mut self, ms: u64, channel: u32) -> MessageId {
        self.publish(ms, channel, PublishOutcome::Confirmed, ms + 10)
    }

    fn subscribe(&mut self, ms: u64, channel: u32, queue: u32, prefetch: u16) {
        self.at(
            ms,
            EventKind::Subscribe { channel: ChannelId(channel), queue: QueueId(queue), prefetch, no_ack: false },
        );
    }

    fn deliver(&mut self, ms: u64, channel: u32, queue: u32, message: MessageId) {
        let delivery =
            Delivery { message: Some(message), redelivered: false, delivery_count: None, tag: message.sequence };
        self.at(ms, EventKind::Deliver { channel: ChannelId(channel), queue: QueueId(queue), delivery });
    }

    fn ack(&mut self, ms: u64, channel: u32, message: MessageId) {
        let settle = Settle::Ack { multiple: false };
        self.at(ms, EventKind::Settle { channel: ChannelId(channel), tag: message.sequence, settle });
    }

    fn fault(&mut self, from_ms: u64, to_ms: u64, impact: Impact) -> u32 {
        let fault = self.history.conditions.impacts.len() as u32;
        self.history.conditions.impacts.insert(fault, impact);
        self.at(from_ms, EventKind::FaultBegan { fault });
        self.at(to_ms, EventKind::FaultEnded { fault });
        fault
    }

    fn measure(mut self, load_ms: u64) -> RunMetrics {
        self.at(load_ms, EventKind::LoadStopped);
        self.at(load_ms + 30_000, EventKind::Ended);
        self.history.events.sort_by_key(|event| event.at);
        let (_, account) = ferret_check::check_with_account(&self.history, &Default::default(), &[]);
        let demand = Demand::of_builtin_clients(&self.scenario);
        Meter::of(&self.history, &client_roles(&self.scenario), demand, &[]).finish(&self.history, Some(&account))
    }

    fn first_queue(self, load_ms: u64) -> QueueFigures {
        self.measure(load_ms).figures.queues.remove(0)
    }
}

fn stops(nodes: &[u64]) -> Impact {
    Impact::StopsNodes(nodes.iter().copied().map(NodeId).collect())
}

fn delivery_outage_ms(figures: &QueueFigures) -> u64 {
    figures.delivery_outage.map_or(0, |outage| outage.length_ns / MS)
}

/// One publish a second. The connection is lost between two of them, and returns at 5.5 s.
fn interrupted() -> Script {
    let mut script = Script::plain("rate = 1");
    script.confirmed(0, 0);
    script.confirmed(1000, 0);
    script.lose(1500, 0);
    script.open(5500, PUBLISHER, 2);
    script.confirmed(5500, 2);
    script
}

#[test]
fn an_outage_counts_from_the_publish_that_was_due() {
    let figures = interrupted().first_queue(6000);
    assert_eq!(figures.publish_outage.unwrap().length_ns, 3510 * MS);
    let due = figures.due_to_confirm.unwrap();
    assert_eq!((due.count, due.p50_ns, due.max_ns), (6, 510 * MS, 3510 * MS));
    assert_eq!(figures.confirm.unwrap().max_ns, 10 * MS);
}

/// The publisher starts at 1 s, and publishes twice a second from `first_publish_ms` until the load ends at 8 s.
fn throughput_after_a_fault(first_publish_ms: u64) -> Option<u32> {
    let mut script = Script::plain("rate = 2, start = '1s'");
    script.fault(500, first_publish_ms, stops(&[1, 2, 3]));
    for ms in (first_publish_ms..8000).step_by(500) {
        script.confirmed(ms, 0);
    }
    script.measure(8000).figures.throughput_min
}

#[test]
fn throughput_counts_the_seconds_in_which_a_late_publisher_could_not_connect() {
    assert_eq!(throughput_after_a_fault(4000), Some(0));
    assert_eq!(throughput_after_a_fault(8000), Some(0), "it never connects");
}

#[test]
fn throughput_does_not_count_the_seconds_before_a_publisher_starts() {
    assert_eq!(throughput_after_a_fault(1000), Some(2));
}

#[test]
fn a_crashed_publisher_wants_nothing() {
    let mut script = interrupted();
    let fault = script.fault(1500, 5450, Impact::StopsClients);
    script.at(1500, EventKind::FaultHits { fault, victim: Victim::Client(ClientId(PUBLISHER)) });
    assert_eq!(script.first_queue(6000).publish_outage.unwrap().length_ns, 60 * MS);
}

#[test]
fn a_publisher_that_has_sent_all_its_messages_wants_nothing() {
    let outage = |publisher| {
        let mut script = Script::plain(publisher);
        script.confirmed(0, 0);
        script.lose(500, 0);
        let outage = script.first_queue(9000).publish_outage.unwrap();
        (outage.length_ns / MS, outage.unended_ns)
    };
    assert_eq!(outage("rate = 1, messages = 1"), (10, None));
    assert_eq!(outage("rate = 1, until = '3s'"), (2000, None));
    assert_eq!(outage("rate = 1"), (8000, Some(8000 * MS)));
}

#[test]
fn a_publish_waits_until_its_connection_ends_or_after_a_timeout_until_the_next_confirm() {
    let confirm = |given_up_ms| {
        let mut script = Script::plain("rate = 1, messages = 2");
        script.publish(0, 0, PublishOutcome::Unknown, given_up_ms);
        script.open(14_000, PUBLISHER, 2);
        script.confirmed(14_000, 2);
        let confirm = script.first_queue(19_000).confirm.unwrap();
        (confirm.count, confirm.max_ns / MS)
    };
    assert_eq!(confirm(1000), (2, 1000));
    assert_eq!(confirm(10_000), (2, 14_010));
}

#[test]
fn a_timeout_does_not_shorten_the_waits_of_the_younger_publishes_in_flight() {
    let median_ms = |given_up_ms| {
        let mut script = Script::plain("rate = 1");
        for sent_ms in [0, 7000, 8000] {
            script.publish(sent_ms, 0, PublishOutcome::Unknown, given_up_ms);
        }
        script.open(14_000, PUBLISHER, 2);
        script.confirmed(14_000, 2);
        script.first_queue(14_500).confirm.unwrap().p50_ns / MS
    };
    assert_eq!(median_ms(10_000), 6010);
    assert_eq!(median_ms(9000), 1000, "the connection ended before the timeout");
}

#[test]
fn recovery_counts_from_the_end_of_the_fault_that_caused_the_outage() {
    let recovery_ms = |others: Vec<(u64, u64, Impact)>| {
        let mut script = interrupted();
        script.fault(1500, 3000, stops(&[1, 2, 3]));
        for (from, to, impact) in others {
            script.fault(from, to, impact);
        }
        script.measure(6000).latency.recovery_max_ns / MS
    };
    assert_eq!(recovery_ms(vec![]), 2510);
    assert_eq!(recovery_ms(vec![(500, 5000, Impact::None)]), 2510);
    assert_eq!(recovery_ms(vec![(500, 2200, Impact::Degrades)]), 2510);
    assert_eq!(recovery_ms(vec![(1500, 5000, Impact::Degrades)]), 2510);
    assert_eq!(recovery_ms(vec![(2500, 5000, stops(&[3]))]), 2510, "two nodes can serve the queue");
    assert_eq!(recovery_ms(vec![(500, 2200, stops(&[3]))]), 2510);
    assert_eq!(recovery_ms(vec![(2500, 5000, stops(&[2, 3]))]), 510, "the majority is still missing");
    assert_eq!(recovery_ms(vec![(2500, 5000, Impact::BlocksPublishers([1, 2, 3].map(NodeId).into()))]), 510);
}

#[test]
fn recovery_from_two_faults_counts_from_the_return_of_the_majority() {
    for second_ends in [5400, 5900] {
        let mut script = interrupted();
        script.fault(500, 4000, stops(&[1]));
        script.fault(1500, second_ends, stops(&[2]));
        assert_eq!(script.measure(6000).latency.recovery_max_ns, 1510 * MS);
    }
}

#[test]
fn a_fault_that_outlasts_its_outage_has_no_recovery() {
    let mut script = interrupted();
    script.fault(1500, 5900, stops(&[1]));
    script.fault(500, 2500, Impact::Degrades);
    assert!(!script.measure(6000).latency.recovery_measured);
}

#[test]
fn a_consumer_waits_only_while_it_has_room_and_a_message_is_ready() {
    let outage_ms = |prefetch| {
        let mut script = Script::plain("rate = 1, messages = 2");
        script.subscribe(0, 1, 0, prefetch);
        let first = script.confirmed(0, 0);
        let second = script.confirmed(1000, 0);
        script.deliver(15, 1, 0, first);
        script.ack(4000, 1, first);
        script.deliver(4020, 1, 0, second);
        delivery_outage_ms(&script.first_queue(9000))
    };
    assert_eq!(outage_ms(1), 20);
    assert_eq!(outage_ms(2), 3010);
}

#[test]
fn a_message_that_is_never_delivered_waits_until_it_is_purged() {
    let outage_ms = |purged_ms| {
        let mut script = Script::plain("rate = 1");
        script.subscribe(0, 1, 0, 1);
        script.confirmed(1000, 0);

        let id = ChangeId(0);
        let change = Change::Purge { queue: QueueId(0) };
        script.at(purged_ms, EventKind::ChangeAsked { id, client: ClientId(PUBLISHER), change });
        script.at(purged_ms + 10, EventKind::ChangeAnswered { id, outcome: ChangeOutcome::Done });
        delivery_outage_ms(&script.first_queue(9000))
    };

    assert_eq!(outage_ms(2010), 1000);
    assert_eq!(outage_ms(2510), 1500);
}

#[test]
fn a_consumer_without_a_connection_waits_for_messages_that_expire() {
    let outage_ms = |queue: &str| {
        let mut script = Script::new("rate = 1", "queue = 'q'", &format!("queues = [{{ name = 'q' {queue} }}]"));
        script.subscribe(0, 1, 0, 0);
        script.lose(0, 1);
        let messages: Vec<_> = (0..6).map(|second| script.confirmed(second * 1000, 0)).collect();
        script.open(5500, CONSUMER, 2);
        script.subscribe(5500, 2, 0, 0);
        script.deliver(5510, 2, 0, messages[5]);
        delivery_outage_ms(&script.first_queue(6000))
    };
    assert_eq!(outage_ms(", ttl = '1100ms'"), 5500);
    assert_eq!(outage_ms(", max-length = 1"), 5500);
    assert_eq!(outage_ms(", ttl = '600ms'"), 590, "the queue was empty between the messages");
}

#[test]
fn an_auto_acked_message_that_returns_waits_from_the_loss_of_its_channel() {
    let mut script = Script::plain("rate = 1, messages = 1");
    script.at(0, EventKind::Subscribe { channel: ChannelId(1), queue: QueueId(0), prefetch: 0, no_ack: true });
    let message = script.confirmed(0, 0);
    script.deliver(15, 1, 0, message);
    script.lose(1000, 1);
    script.open(3000, CONSUMER, 2);
    script.subscribe(3000, 2, 0, 0);
    script.deliver(3010, 2, 0, message);
    assert_eq!(delivery_outage_ms(&script.first_queue(6000)), 2010);
}

#[test]
fn a_requeued_message_waits_from_the_end_of_its_retry_delay() {
    let outage_ms = |delay_ms| {
        let mut script = Script::plain("rate = 1, messages = 1");
        script.history.conditions.retry_delays_ms.insert(QueueId(0), delay_ms);
        script.subscribe(0, 1, 0, 0);
        let message = script.confirmed(0, 0);
        script.deliver(10, 1, 0, message);

        let settle = Settle::Reject { requeue: true };
        script.at(1000, EventKind::Settle { channel: ChannelId(1), tag: message.sequence, settle });
        script.deliver(5000, 1, 0, message);
        delivery_outage_ms(&script.first_queue(6000))
    };
    assert_eq!(outage_ms(1000), 3000);
    assert_eq!(outage_ms(60_000), 0);
}

#[test]
fn a_dead_letter_waits_from_its_expiry() {
    let queues = "queues = [{ name = 'q', ttl = '3s', dead-letters = 'due' }, { name = 'due' }]";
    let mut script = Script::new("rate = 1, messages = 1", "queue = 'due'", queues);
    script.subscribe(0, 1, 1, 0);
    let message = script.confirmed(0, 0);
    script.deliver(3500, 1, 1, message);
    script.at(3500, EventKind::CameDead { channel: ChannelId(1), from: QueueId(0), reason: Reason::Expired, count: 1 });
    assert_eq!(delivery_outage_ms(&script.measure(6000).figures.queues[1]), 490);
}

#[test]
fn a_dead_letter_waits_from_its_own_ttl_or_from_its_overflow() {
    let outage_ms = |publisher: &str, limit: &str, reason| {
        let queues = format!("queues = [{{ name = 'q', dead-letters = 'due' {limit} }}, {{ name = 'due' }}]");
        let mut script = Script::new(&format!("rate = 1, messages = 3 {publisher}"), "queue = 'due'", &queues);
        script.subscribe(0, 1, 1, 0);
        let messages = [0, 1000, 2000].map(|ms| script.confirmed(ms, 0));
        script.deliver(3500, 1, 1, messages[0]);
        script.at(3500, EventKind::CameDead { channel: ChannelId(1), from: QueueId(0), reason, count: 1 });
        delivery_outage_ms(&script.measure(6000).figures.queues[1])
    };
    assert_eq!(outage_ms(", expires = '3s'", "", Reason::Expired), 490);
    assert_eq!(outage_ms("", ", max-length = 1", Reason::Length), 2490);
    assert_eq!(outage_ms("", ", max-length = 2", Reason::Length), 1490);
}

#[test]
fn a_copy_that_only_the_drain_reads_has_no_latency() {
    let longest_ms = |consumer: &str| {
        let topology = "queues = [{ name = 'q' }, { name = 'audit' }]\n\
                        exchanges = [{ name = 'x', type = 'fanout', queues = ['q', 'audit'] }]";
        let mut script = Script::new("rate = 1, messages = 1, exchange = 'x'", consumer, topology);
        let message = script.confirmed(0, 0);
        script.deliver(15, 1, 0, message);
        script.at(20_000, EventKind::DrainBegan);
        script.deliver(20_010, 1, 1, message);
        script.measure(9000).latency.end_to_end.unwrap().max_ns / MS
    };
    assert_eq!(longest_ms("queue = 'q'"), 15);
    assert_eq!(longest_ms("queue = 'q', also = ['audit']"), 20_010);
}

#[test]
fn a_fast_queue_does_not_hide_a_slow_one() {
    let topology = "queues = [{ name = 'q' }, { name = 'slow' }]\n\
                    exchanges = [{ name = 'x', type = 'fanout', queues = ['q', 'slow'] }]";
    let mut script = Script::new("rate = 1, messages = 1, exchange = 'x'", "queue = 'q'", topology);
    let message = script.confirmed(0, 0);
    script.deliver(15, 1, 0, message);
    script.ack(15, 1, message);
    script.deliver(7000, 1, 1, message);
    let end_to_end = script.measure(9000).latency.end_to_end.unwrap();
    assert_eq!((end_to_end.count, end_to_end.p50_ns), (2, 7000 * MS));
}

#[test]
fn a_queue_without_confirms_or_gets_is_not_measured() {
    let mut script = Script::plain("rate = 1, confirms = false");
    script.publish(0, 0, PublishOutcome::Unknown, 0);
    let metrics = script.measure(1000);
    assert_eq!(metrics.figures.unwatched_queue.as_deref(), Some("q"));
    assert_eq!(metrics.latency.confirm, None);
}

/// A consumer on n1 gets the messages, while the one on n3 gets none from 1.5 s to 9.5 s.
fn served_on_one_side(tags: &str) -> QueueFigures {
    let more = format!("tags = [{tags}]\nqueues = [{{ name = 'q' }}]");
    let consumers = "queue = 'q', node = 'n3' }, { name = 'near', queue = 'q', node = 'n1'";
    let mut script = Script::new("rate = 1, node = 'n3'", consumers, &more);
    script.open(0, 2, 2);
    script.subscribe(0, 1, 0, 0);
    script.subscribe(0, 2, 0, 0);

    // Each message waits for 1.5 s, so the queue always has one.
    for second in 0..9 {
        let message = script.confirmed(second * 1000, 0);
        let channel = if second == 0 || second == 8 { 1 } else { 2 };
        script.deliver(second * 1000 + 1500, channel, 0, message);
        script.ack(second * 1000 + 1500, channel, message);
    }
    script.first_queue(10_000)
}

#[test]
fn in_the_table_a_client_of_the_failed_node_does_not_end_the_outage_of_the_others() {
    assert_eq!(delivery_outage_ms(&served_on_one_side("'queue-failures'")), 8000);
    assert!(delivery_outage_ms(&served_on_one_side("")) < 2000);
}
