//! Tests that changes to queues and bindings (unbind, purge, delete) must take effect.

use Invariant::{ChangeApplied, DeadLetter, NoConfirmedLoss};
use ferret_history::{Change, ChangeOutcome, QueueRules};
use warren_platform::Reason;

use super::{topology::*, *};

const UNBIND: Change = Change::Unbind { exchange: FANOUT, queue: ORDERS, number: 0 };
const BIND: Change = Change::Bind { exchange: FANOUT, queue: ORDERS, number: 0 };
const DELETE_EXCHANGE: Change = Change::DeleteExchange { exchange: FANOUT };

#[test]
fn nothing_comes_through_a_binding_that_is_gone() {
    let comes = |story: Story| story.publish_through(m(1)).confirm(m(1)).fresh(CON, m(1));
    comes(fanned_out()).is(ChangeApplied, InvariantVerdict::Vacuous);
    for removal in [UNBIND, DELETE, DELETE_EXCHANGE] {
        let gone = || fanned_out().changed(5, removal).changed(6, DECLARE);
        comes(gone()).rejected(ChangeApplied, "the binding had been gone since");
        // A concurrent bind may take effect before the publish, even if the bind gets no reply.
        comes(gone().asks(7, BIND)).accepted(ChangeApplied);
        gone().publish_through(m(1)).asks(7, BIND).confirm(m(1)).fresh(CON, m(1)).accepted(ChangeApplied);
        gone().publish_through(m(1)).confirm(m(1)).asks(7, BIND).fresh(CON, m(1)).rejected(ChangeApplied, "gone since");
        comes(fanned_out().asks(5, removal).answered(5, ChangeOutcome::Unknown))
            .is(ChangeApplied, InvariantVerdict::Vacuous);
    }
}

#[test]
fn bindings_go_with_their_exchange() {
    let answer = "protocol error: AMQP soft error: NOT_FOUND - no exchange 'x' in vhost '/'";
    let refused = |story: Story| story.lost_by(PUB, answer).healed().wait(20).drained();
    refused(fanned_out().changed(5, DELETE_EXCHANGE)).is(Invariant::Liveness, InvariantVerdict::Holds);
    refused(fanned_out()).rejected(Invariant::Liveness, "although no fault had affected either");
    let unseen = |story: Story| story.publish_through(m(1)).confirm(m(1)).drained();
    unseen(fanned_out().changed(5, DELETE_EXCHANGE)).accepted(NoConfirmedLoss);
    unseen(fanned_out().changed(5, DELETE_EXCHANGE).changed(6, BIND)).rejected(NoConfirmedLoss, "never seen again");
}

#[test]
fn what_was_in_a_queue_before_a_purge_or_a_delete_is_not_handed_out_afterwards() {
    let put = || story().changed(0, DECLARE).put(m(1));
    for removal in [PURGE, DELETE] {
        put()
            .changed(1, removal)
            .ask(CON)
            .got(CON, m(1))
            .rejected(ChangeApplied, "but the message was dispatched later");
        put().asks(1, removal).ask(CON).answered(1, ChangeOutcome::Done).got(CON, m(1)).accepted(ChangeApplied);
        let racing = story().changed(0, DECLARE).publish(m(1)).changed(1, removal).confirm(m(1));
        racing.ask(CON).got(CON, m(1)).accepted(ChangeApplied);
    }
    // A purge does not remove unacked messages.
    put().changed(1, PURGE).ask(CON).got_again(CON, m(1)).accepted(ChangeApplied);
    put()
        .changed(1, DELETE)
        .ask(CON)
        .got_again(CON, m(1))
        .rejected(ChangeApplied, "but the message was dispatched later");
}

#[test]
fn a_publish_may_be_nacked_by_a_queue_that_was_deleted_a_moment_before() {
    let nacked = |seconds| {
        let anew = story().changed(0, DECLARE).wait(5).changed(1, DELETE).changed(2, DECLARE).wait(seconds);
        told_by(anew.tell(N1, opened()), N1, &[&[]]).publish(m(1)).outcome(m(1), PublishOutcome::Nacked)
    };
    nacked(1).accepted(Invariant::ConfirmProtocol);
    nacked(3).rejected(Invariant::ConfirmProtocol, "was not full");
}

#[test]
fn a_delete_keeps_to_its_condition() {
    let ends = |asked: &[Change], facts: &[Observation]| {
        let story = (0..).zip(asked).fold(story(), |story, (id, change)| story.asks(id, *change));
        told_by(story.tell(N1, opened()), N1, &[facts, &[Observation::QueueEnded { group: GROUP }]])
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
fn a_queue_lets_go_of_a_dead_letter_only_once_the_next_one_has_taken_something() {
    const NEXT: GroupId = GroupId(3);
    let buried = |meanwhile: fn(Story) -> Story| {
        let mut story = story().changed(0, DECLARE).changed(1, Change::DeclareQueue { queue: OTHER });
        story.history.rules = vec![QueueRules { dead_letters: Some(OTHER), ..QueueRules::default() }];
        let next = Observation::GroupOpened { group: NEXT, queue: "other".to_owned() };
        let given_up = Observation::GivenUp { group: GROUP, message: 1, reason: Reason::Expired };
        let story = told_by(story.tell(N1, opened()).tell(N1, next), N1, &[&[enqueued(1), given_up]]);
        meanwhile(story).tell(N1, settled(1)).tell(N1, applied(2, 1, 2, 2)).changed(3, Change::Purge { queue: OTHER })
    };
    buried(|story| story).rejected(DeadLetter, "existed all that time and enqueued nothing");
    let taken = buried(|story| {
        let entry = Observation::Applied { group: NEXT, index: LogIndex(1), term: Term(1), hash: 1, state_hash: 1 };
        story.tell(N1, Observation::Enqueued { group: NEXT, last: 1 }).tell(N1, entry)
    });
    taken.is(DeadLetter, InvariantVerdict::Vacuous);
    buried(|story| story.asks(2, Change::DeleteQueue { queue: OTHER, if_empty: false, if_unused: false }))
        .is(DeadLetter, InvariantVerdict::Vacuous);
}
