//! Tests which missing messages are explained by changes to queues and bindings.

use ferret_events::{Change, ChangeId, ChangeOutcome, ExchangeId, Publishing};

use super::*;

pub(super) const FANOUT: ExchangeId = ExchangeId(0);
pub(super) const DECLARE: Change = Change::DeclareQueue { queue: ORDERS };
pub(super) const DELETE: Change = Change::DeleteQueue { queue: ORDERS, if_empty: false, if_unused: false };
pub(super) const DELETE_IF_EMPTY: Change = Change::DeleteQueue { queue: ORDERS, if_empty: true, if_unused: false };
pub(super) const DELETE_IF_UNUSED: Change = Change::DeleteQueue { queue: ORDERS, if_empty: false, if_unused: true };
pub(super) const PURGE: Change = Change::Purge { queue: ORDERS };

impl Story {
    pub(super) fn request(self, id: u32, change: Change) -> Self {
        self.event(EventKind::ChangeAsked { id: ChangeId(id), client: ClientId(3), change })
    }

    pub(super) fn answered(self, id: u32, outcome: ChangeOutcome) -> Self {
        self.event(EventKind::ChangeAnswered { id: ChangeId(id), outcome })
    }

    /// Records a topology change request and its successful reply.
    pub(super) fn changed(self, id: u32, change: Change) -> Self {
        self.request(id, change).answered(id, ChangeOutcome::Done)
    }

    /// Records a publish without the `mandatory` flag.
    fn publish_non_mandatory(self, message: MessageId) -> Self {
        self.event(EventKind::Routed { message, exchange: None, mandatory: false }).publish(message)
    }

    pub(super) fn publish_fanout(self, message: MessageId) -> Self {
        self.event(EventKind::Routed { message, exchange: Some(FANOUT), mandatory: false }).publish(message)
    }

    fn deliver_from(mut self, queue: QueueId, channel: ChannelId, message: MessageId) -> Self {
        let delivery = self.delivery(channel, Some(message), false);
        self.event(EventKind::Deliver { channel, queue, delivery })
    }
}

fn assert_lost(story: Story) {
    let story = story.last_round().drained();
    story.rejected(Invariant::NoConfirmedLoss, "was confirmed");
}

fn assert_explained(story: Story) {
    let story = story.drained();
    story.accepted(Invariant::NoConfirmedLoss);
    story.accepted(Invariant::QueueLinearizable);
}

#[test]
fn a_message_may_be_dropped_only_if_there_was_a_moment_without_its_queue() {
    let declared = || story().changed(0, DECLARE);
    assert_lost(declared().publish_non_mandatory(m(1)).confirm(m(1)));
    // The publish overlaps the declare, so the queue may not have existed yet.
    let story = story().request(0, DECLARE).publish_non_mandatory(m(1)).answered(0, ChangeOutcome::Done).confirm(m(1));
    story.drained().accepted(Invariant::NoConfirmedLoss);
    // A concurrent delete may precede the publish. A refused delete, or one followed by a new declare, does not explain
    // the loss.
    let during =
        |outcome| declared().publish_non_mandatory(m(1)).request(1, DELETE_IF_EMPTY).confirm(m(1)).answered(1, outcome);
    during(ChangeOutcome::Done).drained().accepted(Invariant::NoConfirmedLoss);
    during(ChangeOutcome::Unknown).drained().accepted(Invariant::NoConfirmedLoss);
    assert_lost(during(ChangeOutcome::Refused));
    assert_lost(declared().changed(1, DELETE).changed(2, DECLARE).publish_non_mandatory(m(1)).confirm(m(1)));
    declared()
        .changed(1, DELETE)
        .publish_non_mandatory(m(1))
        .confirm(m(1))
        .drained()
        .accepted(Invariant::NoConfirmedLoss);
}

#[test]
fn an_unanswered_delete_may_take_effect_at_any_later_time() {
    let unknown =
        story().changed(0, DECLARE).request(1, DELETE).answered(1, ChangeOutcome::Unknown).changed(2, DECLARE);
    unknown.publish_non_mandatory(m(1)).confirm(m(1)).drained().accepted(Invariant::NoConfirmedLoss);
}

#[test]
fn a_purge_of_the_next_queue_explains_no_message_of_the_deleted_one() {
    let deleting = || story().changed(0, DECLARE).request(1, DELETE_IF_EMPTY);
    let done = ChangeOutcome::Done;

    let in_old_queue = deleting().put(m(1)).answered(1, done).changed(2, DECLARE);
    in_old_queue.changed(3, PURGE).drained().rejected(Invariant::NoConfirmedLoss, "if it is empty, which succeeded");

    let maybe_in_new_queue = deleting().changed(2, DECLARE).put(m(1)).answered(1, done);
    maybe_in_new_queue.changed(3, PURGE).drained().accepted(Invariant::NoConfirmedLoss);
}

#[test]
fn a_mandatory_message_that_did_not_come_back_was_in_its_queue() {
    let racing = |change| {
        let story = story().changed(0, DECLARE).request(1, change).publish(m(1)).confirm(m(1));
        story.answered(1, ChangeOutcome::Done)
    };
    racing(DELETE_IF_EMPTY).drained().rejected(Invariant::NoConfirmedLoss, "if it is empty, which succeeded");
    assert_explained(racing(DELETE));
    assert_explained(racing(PURGE));
}

#[test]
fn a_purge_removes_only_messages_published_before_its_reply() {
    let declared = || story().changed(0, DECLARE);
    assert_explained(declared().put(m(1)).changed(1, PURGE));
    assert_lost(declared().changed(1, PURGE).put(m(1)));
    assert_lost(declared().put(m(1)).request(1, PURGE).answered(1, ChangeOutcome::Refused));
}

#[test]
fn delete_if_empty_removes_no_ready_or_unacked_messages() {
    assert_lost(story().changed(0, DECLARE).put(m(1)).changed(1, DELETE_IF_EMPTY));
    let put = || story().changed(0, DECLARE).subscribe(CON, 5).put(m(1));
    assert_lost(put().lost(CON).changed(1, DELETE_IF_EMPTY));
    assert_explained(put().lost(CON).changed(1, DELETE));
}

#[test]
fn delete_if_unused_removes_nothing_while_a_consumer_exists() {
    let consumes = || {
        let story = story().changed(0, DECLARE).subscribe(CON, 5);
        story.event(EventKind::Subscribed { channel: CON, queue: ORDERS }).put(m(1))
    };
    assert_lost(consumes().changed(1, DELETE_IF_UNUSED));
    // The consumer belonged to an earlier queue of the same name, and its client has not yet seen the cancel.
    let before = story().changed(0, DECLARE).subscribe(CON, 5);
    let before = before.event(EventKind::Subscribed { channel: CON, queue: ORDERS });
    assert_explained(before.changed(1, DELETE).changed(2, DECLARE).put(m(1)).changed(3, DELETE_IF_UNUSED));
    let cancelled = consumes().event(EventKind::Cancel { channel: CON, queue: ORDERS });
    assert_explained(cancelled.changed(1, DELETE_IF_UNUSED));
    // The queue had detached the consumer, although the client did not know.
    let detached = Observation::ConsumerDetached { group: GROUP, owner: N1, channel: 1, consumer: 1 };
    assert_explained(consumes().observe(N3, detached).changed(1, DELETE_IF_UNUSED));
}

/// Returns a history in which `orders` and `other` are bound to a fanout exchange.
pub(super) fn fanned_out() -> Story {
    let story = story().changed(0, DECLARE).changed(1, Change::DeclareQueue { queue: OTHER });
    let story = story.changed(2, Change::DeclareExchange { exchange: FANOUT, fanout: true });
    let bind = |queue| Change::Bind { exchange: FANOUT, queue, number: 0 };
    story.changed(3, bind(ORDERS)).changed(4, bind(OTHER))
}

#[test]
fn a_fanout_message_must_reach_every_bound_queue() {
    let published = || fanned_out().publish_fanout(m(1)).confirm(m(1));
    let in_both = |story: Story| story.deliver(CON, m(1)).deliver_from(OTHER, CON_2, m(1)).drained();
    let story = in_both(published());
    for invariant in [Invariant::NoConfirmedLoss, Invariant::NoPhantom, Invariant::NoFreshDuplicate] {
        story.accepted(invariant);
    }
    story.accepted(Invariant::AttemptsBound);
    published().deliver(CON, m(1)).drained().rejected(Invariant::NoConfirmedLoss, "never seen again in other");
    assert_lost(published());
    let unbind = Change::Unbind { exchange: FANOUT, queue: OTHER, number: 0 };
    fanned_out()
        .changed(5, unbind)
        .publish_fanout(m(1))
        .confirm(m(1))
        .deliver(CON, m(1))
        .drained()
        .accepted(Invariant::NoConfirmedLoss);
}

#[test]
fn confirms_may_be_reordered_if_the_target_queues_differ() {
    let overtaken = |story: Story| {
        let story = story.publish_fanout(m(2)).confirm(m(2)).deliver(CON, m(2)).wait(3);
        story.outcome(m(1), PublishOutcome::Unknown).lost(PUB)
    };
    let open = || fanned_out().publish_fanout(m(1));
    overtaken(open()).rejected(Invariant::ConfirmProtocol, "pub-1/2, published later on the same channel");
    let unbind = Change::Unbind { exchange: FANOUT, queue: OTHER, number: 0 };
    overtaken(open().changed(5, unbind)).accepted(Invariant::ConfirmProtocol);
}

#[test]
fn a_return_is_a_violation_if_the_queue_existed_throughout() {
    let returned = |story: Story| story.publish(m(2)).outcome(m(2), PublishOutcome::Returned).drained();
    returned(story().changed(0, DECLARE).put(m(1)).changed(1, DELETE)).accepted(Invariant::ConfirmProtocol);
    returned(story().changed(0, DECLARE).put(m(1))).rejected(Invariant::ConfirmProtocol, "was returned as unroutable");
    let declared = || story().changed(0, DECLARE);
    returned(declared()).rejected(Invariant::ConfirmProtocol, "had not been removed");
    returned(declared().changed(1, DELETE)).accepted(Invariant::ConfirmProtocol);
    returned(declared().event(EventKind::SyncedDataLost { node: N1 })).accepted(Invariant::ConfirmProtocol);
}

#[test]
fn a_message_must_reach_exactly_the_matching_queues() {
    let taken_by = Some(vec![(ORDERS, 0), (ORDERS, 1)]);
    let publishing = Publishing { client: m(1).publisher, taken_by, ttl_ms: None, delay_ms: None };
    let story = || {
        let mut story = fanned_out().changed(5, Change::Bind { exchange: FANOUT, queue: ORDERS, number: 1 });
        story.history.publishing = vec![publishing.clone()];
        story
    };
    story().publish_fanout(m(1)).confirm(m(1)).deliver(CON, m(1)).drained().accepted(Invariant::NoConfirmedLoss);
    assert_lost(story().publish_fanout(m(1)).confirm(m(1)));
    let astray = story().publish_fanout(m(1)).confirm(m(1)).deliver(CON, m(1)).deliver_from(OTHER, CON_2, m(1));
    astray.rejected(Invariant::NoPhantom, "but con-2 received it from");
    // One of two bindings is enough.
    let unbind = |number| Change::Unbind { exchange: FANOUT, queue: ORDERS, number };
    assert_lost(story().changed(6, unbind(0)).publish_fanout(m(1)).confirm(m(1)));
    let unbound = story().changed(6, unbind(0)).changed(7, unbind(1)).publish_fanout(m(1)).confirm(m(1));
    unbound.drained().accepted(Invariant::NoConfirmedLoss);
}

#[test]
fn several_matching_bindings_require_only_one_copy() {
    let taken_by = Some(vec![(ORDERS, 0), (OTHER, 0), (ORDERS, 1)]);
    let publishing = Publishing { client: m(1).publisher, taken_by, ttl_ms: None, delay_ms: None };
    let received_once = || {
        let mut story = fanned_out().changed(5, Change::Bind { exchange: FANOUT, queue: ORDERS, number: 1 });
        story.history.publishing = vec![publishing.clone()];
        story.publish_fanout(m(1)).confirm(m(1)).deliver(CON, m(1))
    };
    assert_lost(received_once());
    received_once().deliver_from(OTHER, CON_2, m(1)).drained().accepted(Invariant::NoConfirmedLoss);
}
