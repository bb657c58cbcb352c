//! The consumers of streams, and the losses that a scenario allows.

use ferret_events::conditions::{Broker, UnsyncedLoss};

use super::{Invariant::*, *};
use crate::streams::check_stream_readers;

const DRAIN: ChannelId = ChannelId(9);

/// The messages 1 to 3. An internal record of RabbitMQ has offset 2.
const CONTENT: [(u64, u64); 3] = [(0, 1), (1, 2), (3, 3)];

fn published() -> Story {
    let mut story = story();
    story.history.conditions.broker = Broker::RabbitMq(Some((4, 2)));
    story.put(m(1)).put(m(2)).put(m(3))
}

impl Story {
    /// Subscribes, and receives and acks each pair of an offset and a sequence number.
    fn reads(mut self, channel: ChannelId, from: Option<u64>, entries: &[(u64, u64)]) -> Self {
        self = self.event(EventKind::StreamRead { channel, from, is_final: channel == DRAIN }).subscribe(channel, 5);
        for &(offset, sequence) in entries {
            let delivery = self.delivery(channel, Some(m(sequence)), false);
            self = self
                .event(EventKind::Deliver { channel, queue: ORDERS, delivery })
                .event(EventKind::StreamOffset { channel, offset })
                .ack(channel, delivery.tag);
        }
        self
    }

    fn drains(self, content: &[(u64, u64)]) -> Self {
        let closed = self.healed().wait(30).lost_with(CON, "done consuming");
        closed.event(EventKind::DrainBegan).opened(3, DRAIN, N2).reads(DRAIN, None, content).drained()
    }

    pub(super) fn allows_loss_at(mut self, queue: QueueId, second: u64) -> Self {
        let loss = UnsyncedLoss { queue, node: N2, at: Nanos(second * 1_000_000_000) };
        self.history.conditions.unsynced_losses.push(loss);
        self
    }

    fn violation_of_readers(&self) -> Option<String> {
        let result = check_stream_readers(&self.history, &CheckConfig::default());
        assert_ne!(result.verdict(), InvariantVerdict::Undecided);
        result.explanation.clone().filter(|_| result.is_violated())
    }
}

fn violation(from: Option<u64>, entries: &[(u64, u64)]) -> String {
    published().reads(CON, from, entries).drains(&CONTENT).violation_of_readers().unwrap_or_default()
}

#[test]
fn a_consumer_gets_every_message_from_its_offset_in_order() {
    assert_eq!(violation(None, &CONTENT), "");
    assert_eq!(violation(Some(2), &CONTENT[2..]), "");

    assert!(violation(None, &[(0, 1), (3, 3)]).contains("had not got the 1 before it, from pub-1/2 (offset 1)"));
    assert!(violation(Some(1), &CONTENT[2..]).contains("had not got the 1 before it"));
    assert!(violation(None, &[(0, 1), (0, 1)]).contains("already past that offset"));
    assert!(violation(Some(1), &CONTENT).contains("already past that offset"));
    assert!(violation(None, &[(0, 2)]).contains("did not find that message at that offset"));
}

#[test]
fn a_consumer_waits_only_during_a_fault_or_without_credit() {
    assert!(violation(None, &CONTENT[..2]).contains("did not get the confirmed pub-1/3"));

    let waiting = || published().reads(CON, None, &CONTENT[..2]);
    let leaves_after = |story: Story| story.wait(20).lost(CON).drains(&CONTENT).violation_of_readers();
    assert!(leaves_after(waiting()).is_some());
    assert_eq!(leaves_after(waiting().begin_fault(&[Victim::Node(N2)])), None);

    let unacked = published().reads(CON, None, &[]).deliver(CON, m(1));
    assert_eq!(leaves_after(unacked.event(EventKind::StreamOffset { channel: CON, offset: 0 })), None);
}

#[test]
fn the_invariants_of_queues_see_only_the_final_drain() {
    let read_twice = published().reads(CON, None, &CONTENT).drains(&CONTENT);
    read_twice.accepted(NoFreshDuplicate);
    read_twice.accepted(NoConfirmedLoss);

    published().reads(CON, None, &CONTENT).drains(&CONTENT[..2]).rejected(NoConfirmedLoss, "pub-1/3");
}

#[test]
fn a_message_that_was_read_may_vanish_only_in_an_allowed_power_loss() {
    let truncated = || published().reads(CON, None, &CONTENT).drains(&CONTENT[..2]);
    assert!(truncated().violation_of_readers().is_some());

    let excused = check_stream_readers(&truncated().allows_loss_at(ORDERS, 5).history, &CheckConfig::default());
    assert_eq!(excused.verdict(), InvariantVerdict::NotRecoverable);
}

#[test]
fn an_allowed_power_loss_excuses_only_the_earlier_messages_of_its_queue() {
    let lost = || published().wait(10).put(m(4)).drains(&CONTENT);
    lost().allows_loss_at(ORDERS, 20).has_verdict(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
    lost().allows_loss_at(ORDERS, 5).rejected(NoConfirmedLoss, "pub-1/4");
    lost().allows_loss_at(OTHER, 20).rejected(NoConfirmedLoss, "pub-1/4");
}
