//! Tests for queue order: linearizability and the position of requeued messages.

use Invariant::*;
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

#[test]
fn a_message_that_overtakes_an_earlier_one_is_no_fifo_queue() {
    let two = || story().put(m(1)).put(m2(1));
    two()
        .get(CON)
        .get_ok(CON, m2(1))
        .get(CON_2)
        .get_ok(CON_2, m(1))
        .rejected(QueueLinearizable, "pub-1/1 was in orders");
    // The two gets overlap: either may have been first.
    two().get(CON_2).get(CON).get_ok(CON, m2(1)).get_ok(CON_2, m(1)).accepted(QueueLinearizable);
    // The two publishes overlap.
    let overlapping = story().publish(m(1)).publish(m2(1)).confirm(m(1)).confirm(m2(1));
    overlapping.get(CON).get_ok(CON, m2(1)).get(CON_2).get_ok(CON_2, m(1)).accepted(QueueLinearizable);
}

#[test]
fn a_channel_receives_in_order_of_dispatch() {
    let two = || story().subscribe(CON, 0).subscribe(CON_2, 0).put(m(1)).put(m2(1));
    // con-2's message may have been dispatched at any time since it was published.
    two().deliver(CON, m2(1)).deliver(CON_2, m(1)).accepted(QueueLinearizable);
    // con-2 first receives a message published after con-1's delivery, which proves that pub-1/1 was dispatched later.
    let later = two().deliver(CON, m2(1)).put(m2(2)).deliver(CON_2, m2(2)).deliver(CON_2, m(1));
    later.rejected(QueueLinearizable, "could not have been taken before");
}

#[test]
fn an_empty_get_is_legal_only_if_the_queue_was_empty_at_some_point() {
    story().put(m(1)).get(CON).get_empty(CON).get(CON).get_ok(CON, m(1)).rejected(QueueLinearizable, "reported empty");
    story().get(CON).put(m(1)).get_empty(CON).get(CON).get_ok(CON, m(1)).accepted(QueueLinearizable);
    story().put(m(1)).get(CON).get(CON_2).get_empty(CON_2).get_ok(CON, m(1)).accepted(QueueLinearizable);
}

#[test]
fn an_unremoved_publish_followed_by_an_empty_get_is_rejected() {
    story().put(m(1)).get(CON).get_empty(CON).drained().rejected(QueueLinearizable, "pub-1/1");
    // If the publish was never confirmed, it may never have happened.
    let unknown = story().publish(m(1)).outcome(m(1), PublishOutcome::Unknown);
    unknown.put(m(2)).get(CON).get_ok(CON, m(2)).get(CON).get_empty(CON).accepted(QueueLinearizable);
    // An unanswered get or a consumer may have taken the message unobserved, so the queue may have been empty.
    let taken = story().put(m(1)).get(CON_2).lost(CON_2).get(CON).get_empty(CON);
    taken.accepted(QueueLinearizable);
    story().put(m(1)).subscribe(CON_2, 1).get(CON).get_empty(CON).accepted(QueueLinearizable);
}

#[test]
fn several_messages_together_keep_a_queue_from_being_empty() {
    let chain = |first: bool| {
        let story = story().put(m(1)).get(CON);
        let story = if first { story.put(m(2)) } else { story };
        let story = story.get(CON_2).get_ok(CON_2, m(1));
        let story = if first { story } else { story.put(m(2)) };
        story.get_empty(CON).get(CON_2).get_ok(CON_2, m(2))
    };
    chain(true).rejected(QueueLinearizable, "pub-1/1, then pub-1/2");
    chain(false).accepted(QueueLinearizable);
}

#[test]
fn messages_held_unacked_are_not_in_the_queue() {
    story().put(m(1)).get(CON).get_ok(CON, m(1)).get(CON_2).get_empty(CON_2).accepted(QueueLinearizable);
    // Clients cannot know when a requeue takes effect, so an empty get after the nack is legal.
    let back = story().put(m(1)).get(CON).get_ok(CON, m(1)).requeue(CON, 1).get(CON_2).get_empty(CON_2);
    back.get(CON_2).get_ok_redelivered(CON_2, m(1)).accepted(QueueLinearizable);
}

#[test]
fn a_message_first_seen_as_redelivered_may_have_been_dequeued_earlier() {
    let two = || story().put(m(1)).put(m(2)).get(CON).get_ok(CON, m(2));
    two().get(CON_2).get_ok_redelivered(CON_2, m(1)).accepted(QueueLinearizable);
    two().get(CON_2).get_ok(CON_2, m(1)).rejected(QueueLinearizable, "pub-1/1");
}

#[test]
fn queues_are_checked_separately() {
    let story = story().publish_to(OTHER, m(1)).confirm(m(1)).get(CON).get_empty(CON);
    story.accepted(QueueLinearizable);
}

fn assigned(message: u64) -> Observation {
    Observation::Assigned { group: GROUP, message, owner: N1, channel: 1, consumer: None, count: 0 }
}

fn requeued(message: u64) -> Observation {
    Observation::Requeued { group: GROUP, message }
}

fn observed(observations: &[Observation]) -> Story {
    observations.iter().fold(story(), |story, observation| story.observe(N1, observation.clone()))
}

#[test]
fn a_later_message_is_never_assigned_while_a_requeued_one_is_ready() {
    observed(&[assigned(1), assigned(2), requeued(1), assigned(3)]).rejected(RequeueOrder, "message 1");
    observed(&[assigned(1), assigned(2), requeued(1), assigned(1), assigned(3)]).accepted(RequeueOrder);
    // Message 1 was requeued only after message 3 was assigned.
    observed(&[assigned(1), assigned(2), assigned(3), requeued(1), assigned(1)]).accepted(RequeueOrder);
    observed(&[assigned(1), requeued(1), Observation::Settled { group: GROUP, message: 1 }, assigned(2)])
        .accepted(RequeueOrder);
}

#[test]
fn requeued_messages_come_back_by_number() {
    let both = [assigned(1), assigned(2), requeued(2), requeued(1)];
    observed(&[&both[..], &[assigned(2)]].concat()).rejected(RequeueOrder, "message 1");
    observed(&[&both[..], &[assigned(1), assigned(2)]].concat()).accepted(RequeueOrder);
}

#[test]
fn first_assignments_rise() {
    observed(&[assigned(1), assigned(3), assigned(2)]).rejected(RequeueOrder, "only at");
    observed(&[assigned(1), assigned(3)]).accepted(RequeueOrder);
}

#[test]
fn a_restart_or_snapshot_resets_order_tracking() {
    let before = || observed(&[assigned(1), assigned(2), requeued(1)]);
    before().down(N1, NodeDown::Killed).up(N1).observe(N1, assigned(2)).accepted(RequeueOrder);
    before().observe(N1, snapshot(9, 1, 0)).observe(N1, assigned(3)).accepted(RequeueOrder);
    // Each node's observations are checked separately.
    before().observe(N2, assigned(3)).accepted(RequeueOrder);
}

/// Returns a history in which con-1 is the only consumer and has received messages 1 and 2.
fn sole_consumer() -> Story {
    story().put(m(1)).put(m(2)).put(m(3)).subscribe(CON, 2).deliver(CON, m(1)).deliver(CON, m(2))
}

#[test]
fn a_sole_consumers_requeues_are_redelivered_in_order() {
    let back = || sole_consumer().requeue(CON, 1).requeue(CON, 2);
    back().redeliver(CON, m(2)).redeliver(CON, m(1)).rejected(RequeueOrder, "it received pub-1/2 first");
    back().redeliver(CON, m(1)).redeliver(CON, m(2)).accepted(RequeueOrder);
    // If message 2 is requeued first, it may be redelivered before message 1 is requeued.
    sole_consumer().requeue(CON, 2).requeue(CON, 1).redeliver(CON, m(2)).redeliver(CON, m(1)).accepted(RequeueOrder);
}

#[test]
fn requeue_order_is_unobservable_with_two_consumers() {
    let story =
        sole_consumer().subscribe(CON_2, 1).requeue(CON, 1).requeue(CON, 2).redeliver(CON, m(2)).redeliver(CON, m(1));
    story.has_verdict(RequeueOrder, InvariantVerdict::Vacuous);
}

#[test]
fn a_get_after_a_requeue_returns_the_requeued_message() {
    let back = || story().put(m(1)).put(m(2)).get(CON).get_ok(CON, m(1)).requeue(CON, 1);
    back().get(CON).get_ok(CON, m(2)).rejected(RequeueOrder, "received pub-1/2 first");
    back().get(CON).get_ok_redelivered(CON, m(1)).accepted(RequeueOrder);
    // The get was sent before the message was requeued.
    let early = story().put(m(1)).put(m(2)).subscribe(CON, 1).deliver(CON, m(1)).get(CON).requeue(CON, 1);
    early.get_ok(CON, m(2)).accepted(RequeueOrder);
}
