//! Tests that changes to queues and bindings (unbind, purge, delete) must take effect.

use Invariant::{ChangeApplied, DeadLetter, NoConfirmedLoss};
use ferret_events::{Change, ChangeOutcome, QueueRules, conditions::Broker};
use warren_platform::Reason;

use super::{topology::*, *};

const UNBIND: Change = Change::Unbind { exchange: FANOUT, queue: ORDERS, number: 0 };
const BIND: Change = Change::Bind { exchange: FANOUT, queue: ORDERS, number: 0 };
const DELETE_EXCHANGE: Change = Change::DeleteExchange { exchange: FANOUT };

#[test]
fn a_removed_binding_routes_nothing() {
    let routed = |story: Story| story.publish_fanout(m(1)).confirm(m(1)).deliver(CON, m(1));
    routed(fanned_out()).has_verdict(ChangeApplied, InvariantVerdict::Vacuous);
    for removal in [UNBIND, DELETE, DELETE_EXCHANGE] {
        let gone = || fanned_out().changed(5, removal).changed(6, DECLARE);
        routed(gone()).rejected(ChangeApplied, "the binding had been gone since");
        // A concurrent bind may take effect before the publish, even if the bind gets no reply.
        routed(gone().request(7, BIND)).accepted(ChangeApplied);
        gone().publish_fanout(m(1)).request(7, BIND).confirm(m(1)).deliver(CON, m(1)).accepted(ChangeApplied);
        gone()
            .publish_fanout(m(1))
            .confirm(m(1))
            .request(7, BIND)
            .deliver(CON, m(1))
            .rejected(ChangeApplied, "gone since");
        routed(fanned_out().request(5, removal).answered(5, ChangeOutcome::Unknown))
            .has_verdict(ChangeApplied, InvariantVerdict::Vacuous);
    }
}

#[test]
fn deleting_an_exchange_removes_its_bindings() {
    let answer = "protocol error: AMQP soft error: NOT_FOUND - no exchange 'x' in vhost '/'";
    let refused = |story: Story| story.lost_with(PUB, answer).healed().wait(20).drained();
    refused(fanned_out().changed(5, DELETE_EXCHANGE)).has_verdict(Invariant::Liveness, InvariantVerdict::Holds);
    refused(fanned_out()).rejected(Invariant::Liveness, "although no fault had affected either");
    let unseen = |story: Story| story.publish_fanout(m(1)).confirm(m(1)).drained();
    unseen(fanned_out().changed(5, DELETE_EXCHANGE)).accepted(NoConfirmedLoss);
    unseen(fanned_out().changed(5, DELETE_EXCHANGE).changed(6, BIND)).rejected(NoConfirmedLoss, "never seen again");
}

#[test]
fn purged_or_deleted_messages_are_not_delivered() {
    let put = || story().changed(0, DECLARE).put(m(1));
    for removal in [PURGE, DELETE] {
        put()
            .changed(1, removal)
            .get(CON)
            .get_ok(CON, m(1))
            .rejected(ChangeApplied, "but the message was dispatched later");
        put().request(1, removal).get(CON).answered(1, ChangeOutcome::Done).get_ok(CON, m(1)).accepted(ChangeApplied);
        let racing = story().changed(0, DECLARE).publish(m(1)).changed(1, removal).confirm(m(1));
        racing.get(CON).get_ok(CON, m(1)).accepted(ChangeApplied);
    }
    // A purge does not remove unacked messages.
    put().changed(1, PURGE).get(CON).get_ok_redelivered(CON, m(1)).accepted(ChangeApplied);
    put()
        .changed(1, DELETE)
        .get(CON)
        .get_ok_redelivered(CON, m(1))
        .rejected(ChangeApplied, "but the message was dispatched later");
}

#[test]
fn a_publish_may_be_nacked_by_a_queue_that_was_deleted_a_moment_before() {
    let nacked = |seconds| {
        let recreated = story().changed(0, DECLARE).wait(5).changed(1, DELETE).changed(2, DECLARE).wait(seconds);
        apply_entries(recreated.observe(N1, opened()), N1, &[&[]]).publish(m(1)).outcome(m(1), PublishOutcome::Nacked)
    };
    nacked(1).accepted(Invariant::ConfirmProtocol);
    nacked(3).rejected(Invariant::ConfirmProtocol, "was not full");
}

#[test]
fn a_delete_respects_if_empty_and_if_unused() {
    let ends = |asked: &[Change], facts: &[Observation]| {
        let story = (0..).zip(asked).fold(story(), |story, (id, change)| story.request(id, *change));
        apply_entries(story.observe(N1, opened()), N1, &[facts, &[Observation::QueueEnded { group: GROUP }]])
    };
    let held = [enqueued(1), assigned(1, 7, None, 0)];
    ends(&[DELETE_IF_EMPTY], &held).rejected(ChangeApplied, "although it had messages that were not acked");
    ends(&[DELETE_IF_EMPTY], &[&held[..], &[settled(1)]].concat()).accepted(ChangeApplied);
    ends(&[DELETE_IF_EMPTY, DELETE], &held).accepted(ChangeApplied);
    ends(&[DELETE_IF_UNUSED], &held).accepted(ChangeApplied);
    let attached = Observation::ConsumerAttached { group: GROUP, owner: N1, channel: 7, consumer: 1, prefetch: None };
    let detached = Observation::ConsumerDetached { group: GROUP, owner: N1, channel: 7, consumer: 1 };
    ends(&[DELETE_IF_UNUSED], &[attached.clone(), detached]).accepted(ChangeApplied);
    ends(&[DELETE_IF_UNUSED], &[attached]).rejected(ChangeApplied, "although it had a consumer");
}

#[test]
fn a_dead_letter_is_removed_only_after_the_target_enqueues() {
    const NEXT: GroupId = GroupId(3);
    let dead_lettered = |meanwhile: fn(Story) -> Story| {
        let mut story = story().changed(0, DECLARE).changed(1, Change::DeclareQueue { queue: OTHER });
        story.history.rules = vec![QueueRules { dead_letters: Some(OTHER), ..QueueRules::default() }];
        let next = Observation::GroupOpened { group: NEXT, queue: "other".to_owned() };
        let given_up = Observation::GivenUp { group: GROUP, message: 1, reason: Reason::Expired };
        let story = apply_entries(story.observe(N1, opened()).observe(N1, next), N1, &[&[enqueued(1), given_up]]);
        meanwhile(story)
            .observe(N1, settled(1))
            .observe(N1, applied(2, 1, 2, 2))
            .changed(3, Change::Purge { queue: OTHER })
    };
    dead_lettered(|story| story).rejected(DeadLetter, "existed all that time and enqueued nothing");
    let taken = dead_lettered(|story| {
        let entry = Observation::Applied { group: NEXT, index: LogIndex(1), term: Term(1), hash: 1, state_hash: 1 };
        story.observe(N1, Observation::Enqueued { group: NEXT, last: 1 }).observe(N1, entry)
    });
    taken.has_verdict(DeadLetter, InvariantVerdict::Holds);
    dead_lettered(|story| story.request(2, Change::DeleteQueue { queue: OTHER, if_empty: false, if_unused: false }))
        .has_verdict(DeadLetter, InvariantVerdict::Vacuous);
}

#[test]
fn another_node_of_rabbitmq_may_route_by_a_removed_binding_for_a_moment() {
    let routed_after = |broker, seconds| {
        let mut story = fanned_out().changed(5, UNBIND).wait(seconds);
        story.history.conditions.broker = broker;
        story.publish_fanout(m(1)).confirm(m(1)).deliver(CON, m(1))
    };
    let rabbitmq = Broker::RabbitMq(Some((4, 2)));
    routed_after(rabbitmq, 0).accepted(ChangeApplied);
    routed_after(rabbitmq, 2).rejected(ChangeApplied, "the binding had been gone since");
    routed_after(Broker::Warren, 0).rejected(ChangeApplied, "the binding had been gone since");
}
