//! Tests for client-visible invariants: loss, phantoms, duplicates, order and prefetch.

use Invariant::*;
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

#[test]
fn a_confirmed_message_that_a_complete_drain_does_not_find_is_lost() {
    let story = story().observe(N1, opened()).put(m(1)).down(N1, NodeDown::PowerLost).observe(N2, leader(2)).drained();
    let result = story.rejected(NoConfirmedLoss, "message pub-1/1 was confirmed at 0.010 s by n1; n1 lost power");
    assert!(result.explanation.is_some_and(|text| text.contains("n2 was elected at 0.012 s")));
    assert_eq!((result.checked, result.unit.as_str()), (1, "confirmed messages"));
}

#[test]
fn a_confirmed_message_that_was_seen_once_is_not_lost() {
    story().put(m(1)).deliver(CON, m(1)).drained().accepted(NoConfirmedLoss);
    story().put(m(1)).redeliver(CON, m(1)).drained().accepted(NoConfirmedLoss);
}

#[test]
fn a_failed_or_missing_drain_leaves_loss_undecided() {
    story().put(m(1)).drain_failed().has_verdict(NoConfirmedLoss, InvariantVerdict::Undecided);
    story().put(m(1)).has_verdict(NoConfirmedLoss, InvariantVerdict::Undecided);
    // Every confirmed message was delivered, so the failed drain does not matter.
    story().put(m(1)).deliver(CON, m(1)).drain_failed().accepted(NoConfirmedLoss);
}

#[test]
fn loss_is_undecided_while_a_majority_stays_down() {
    let gone = story().put(m(1)).down(N1, NodeDown::PowerLost).down(N2, NodeDown::PowerLost);
    gone.drained().has_verdict(NoConfirmedLoss, InvariantVerdict::Undecided);
    let back = story().put(m(1)).down(N1, NodeDown::PowerLost).down(N2, NodeDown::PowerLost).up(N1).up(N2);
    back.drained().rejected(NoConfirmedLoss, "n1 lost power and its unsynced log");
}

#[test]
fn unconfirmed_messages_may_vanish() {
    let story = story().publish(m(1)).outcome(m(1), PublishOutcome::Unknown);
    let story = story.publish(m(2)).outcome(m(2), PublishOutcome::Nacked).publish(m(3)).drained();
    story.has_verdict(NoConfirmedLoss, InvariantVerdict::Vacuous);
}

#[test]
fn a_message_in_flight_to_a_no_ack_consumer_is_not_reported_lost() {
    let story = |story: Story| story.put(m(1)).lost(CON).last_round().drained();
    story(story_with(Story::subscribe_no_ack)).has_verdict(NoConfirmedLoss, InvariantVerdict::Holds);
    story(story_with(|s, channel| s.subscribe(channel, 0))).rejected(NoConfirmedLoss, "pub-1/1");
    // The no-ack consumer disconnected before the publish, so it cannot explain the loss.
    story_with(Story::subscribe_no_ack).lost(CON).wait(20).put(m(1)).drained().rejected(NoConfirmedLoss, "pub-1/1");
    // An unanswered no-ack get explains at most one missing message.
    story(story_with(Story::get_no_ack)).accepted(NoConfirmedLoss);
    story_with(Story::get_no_ack)
        .put(m(1))
        .put(m(2))
        .lost(CON)
        .last_round()
        .drained()
        .rejected(NoConfirmedLoss, "pub-1/2");
    story(story_with(Story::get)).rejected(NoConfirmedLoss, "pub-1/1");
    story(story_with(|story, channel| story.get_no_ack(channel).get_empty(channel)))
        .rejected(NoConfirmedLoss, "pub-1/1");
}

fn story_with(subscribe: impl Fn(Story, ChannelId) -> Story) -> Story {
    subscribe(story(), CON)
}

#[test]
fn a_node_that_did_not_know_the_queue_is_the_cause_of_a_loss() {
    let restarted = || story().observe(N1, opened()).down(N1, NodeDown::Killed).up(N1);
    let late = restarted().put(m(1)).observe(N1, opened()).drained();
    late.rejected(NoConfirmedLoss, "n1, which did not know orders then");
    let known = restarted().observe(N1, opened()).put(m(1)).drained().rejected(NoConfirmedLoss, "pub-1/1");
    assert!(!known.explanation.unwrap_or_default().contains("did not know"));
}

#[test]
fn the_witness_prefers_a_lost_message_with_no_delivered_attempt() {
    let again = MessageId { attempt: 2, ..m(1) };
    let both = story().publish(m(1)).outcome(m(1), PublishOutcome::Unknown).deliver(CON, m(1)).put(again).put(m(2));
    both.drained().rejected(NoConfirmedLoss, "message pub-1/2 was");
}

#[test]
fn delivering_an_unpublished_message_is_a_phantom() {
    story().put(m(1)).deliver(CON, m(2)).rejected(NoPhantom, "pub-1/2");
    story().deliver(CON, m(1)).put(m(1)).rejected(NoPhantom, "before it was published");
    story().publish_to(OTHER, m(1)).deliver(CON, m(1)).rejected(NoPhantom, "was published to other");
    let mut story = story();
    let delivery = story.delivery(CON, None, false);
    let story = story.event(EventKind::Deliver { channel: CON, queue: ORDERS, delivery });
    story.rejected(NoPhantom, "that was never published with this body");
}

#[test]
fn refused_and_unknown_publishes_may_be_delivered_and_are_counted() {
    let story = story().publish(m(1)).outcome(m(1), PublishOutcome::Unknown).deliver(CON, m(1));
    let story =
        story.publish(m(2)).outcome(m(2), PublishOutcome::Nacked).deliver(CON, m(2)).put(m(3)).deliver(CON, m(3));
    let result = story.has_verdict(NoPhantom, InvariantVerdict::Holds);
    assert_eq!(result.checked, 3);
    assert!(result.explanation.is_some_and(|text| text.starts_with("1 deliveries of publishes with an unknown")));
}

#[test]
fn two_fresh_deliveries_of_one_attempt_are_a_duplicate() {
    story().put(m(1)).deliver(CON, m(1)).deliver(CON_2, m(1)).rejected(NoFreshDuplicate, "again to con-2");
    story().put(m(1)).deliver(CON, m(1)).redeliver(CON_2, m(1)).accepted(NoFreshDuplicate);
}

#[test]
fn the_first_observed_delivery_may_be_flagged_redelivered() {
    story().put(m(1)).redeliver(CON, m(1)).redeliver(CON_2, m(1)).accepted(NoFreshDuplicate);
}

#[test]
fn a_fresh_delivery_after_a_redelivery_on_the_same_channel_is_a_duplicate() {
    story().put(m(1)).redeliver(CON, m(1)).deliver(CON, m(1)).rejected(NoFreshDuplicate, "not flagged");
    // On different channels, the redelivery may arrive before the first delivery.
    story().subscribe(CON_2, 0).put(m(1)).redeliver(CON, m(1)).deliver(CON_2, m(1)).accepted(NoFreshDuplicate);
    // That reordering is impossible if the second channel subscribed after the redelivery.
    story()
        .put(m(1))
        .redeliver(CON, m(1))
        .subscribe(CON_2, 0)
        .deliver(CON_2, m(1))
        .rejected(NoFreshDuplicate, "not flagged");
}

#[test]
fn two_attempts_make_two_messages() {
    let two = || story().publish(m(1)).outcome(m(1), PublishOutcome::Unknown).put(retry(1, 2));
    two().deliver(CON, m(1)).deliver(CON, retry(1, 2)).accepted(NoFreshDuplicate);
    two().deliver(CON, m(1)).deliver(CON, retry(1, 2)).accepted(AttemptsBound);
    two()
        .deliver(CON, m(1))
        .deliver(CON, retry(1, 2))
        .deliver(CON_2, m(1))
        .rejected(AttemptsBound, "published 2 times");
}

#[test]
fn more_entries_than_attempts_are_reported_and_redeliveries_are_not_entries() {
    story().put(m(1)).deliver(CON, m(1)).deliver(CON_2, m(1)).rejected(AttemptsBound, "at least 2 copies");
    story().put(m(1)).deliver(CON, m(1)).deliver(CON, retry(1, 2)).rejected(AttemptsBound, "at least 2 copies");
    story().put(m(1)).deliver(CON, m(1)).redeliver(CON, m(1)).redeliver(CON_2, m(1)).accepted(AttemptsBound);
}

#[test]
fn first_deliveries_to_one_channel_follow_publish_order() {
    let two = || story().put(m(1)).put(m(2));
    two().deliver(CON, m(2)).deliver(CON, m(1)).rejected(PublisherOrder, "pub-1/1");
    two().deliver(CON, m(1)).deliver(CON, m(2)).accepted(PublisherOrder);
}

#[test]
fn order_holds_only_per_pair_of_channels_and_for_fresh_deliveries() {
    let vacuous = |story: Story| story.has_verdict(PublisherOrder, InvariantVerdict::Vacuous);
    vacuous(story().put(m(1)).put(m(2)).deliver(CON, m(2)).deliver(CON_2, m(1)));
    vacuous(story().put(m(1)).put(m(2)).deliver(CON, m(2)).redeliver(CON, m(1)));
    story().put(m(1)).put(m(2)).deliver(CON, m(1)).deliver(CON, m(2)).deliver(CON, m(1)).accepted(PublisherOrder);
    vacuous(story().put(m(1)).put(m2(1)).deliver(CON, m2(1)).deliver(CON, m(1)));
    // A gap in the sequence is allowed: message 2 was nacked.
    let gap = story().put(m(1)).publish(m(2)).outcome(m(2), PublishOutcome::Nacked).put(m(3));
    gap.deliver(CON, m(1)).deliver(CON, m(3)).accepted(PublisherOrder);
}

#[test]
fn a_message_declined_by_another_channel_may_follow_newer_ones() {
    const CHANNEL: ChannelId = ChannelId(9);
    // con-1 has channel 7 of n1.
    let declined_by = |channel| {
        let channel_opened = Observation::ChannelOpened { channel: 7, client: "con-1:51".to_owned() };
        let unseen = Observation::Unseen { group: GROUP, message: 1, owner: N1, channel };
        let story =
            story().observe(N1, opened()).observe(N1, channel_opened).opened(2, CHANNEL, N1).put(m(1)).put(m(2));
        let story = story.observe(N1, unseen).observe(N1, delivered(2, 7, 0, 1)).deliver(CHANNEL, m(2));
        story.observe(N1, delivered(1, 7, 0, 2)).deliver(CHANNEL, m(1))
    };
    declined_by(7).rejected(PublisherOrder, "pub-1/1");
    declined_by(8).accepted(PublisherOrder);
}

fn full_prefetch() -> Story {
    story().put(m(1)).put(m(2)).put(m(3)).subscribe(CON, 2).deliver(CON, m(1)).deliver(CON, m(2))
}

#[test]
fn a_consumer_with_more_unsettled_deliveries_than_its_prefetch_is_reported() {
    let result = full_prefetch().deliver(CON, m(3)).rejected(Prefetch, "held 3 unsettled messages of orders");
    assert_eq!(result.witness.len(), 3);
}

#[test]
fn a_settle_frees_prefetch_credit_when_sent() {
    full_prefetch().ack(CON, 1).deliver(CON, m(3)).accepted(Prefetch);
    full_prefetch().ack_up_to(CON, 2).deliver(CON, m(3)).accepted(Prefetch);
    full_prefetch().requeue(CON, 2).redeliver(CON, m(2)).accepted(Prefetch);
    full_prefetch().ack(CON, 7).deliver(CON, m(3)).rejected(Prefetch, "held 3");
}

#[test]
fn gets_and_other_channels_do_not_count_against_the_prefetch() {
    full_prefetch().get(CON).get_ok(CON, m(3)).accepted(Prefetch);
    full_prefetch().subscribe(CON_2, 1).deliver(CON_2, m(3)).accepted(Prefetch);
    story().put(m(1)).subscribe(CON, 0).deliver(CON, m(1)).has_verdict(Prefetch, InvariantVerdict::Vacuous);
}

#[test]
fn consumers_that_share_a_prefetch_hold_no_more_than_that_together() {
    const OTHER: QueueId = QueueId(1);
    let from_other = |mut story: Story, message| {
        let delivery = story.delivery(CON, Some(message), false);
        story.event(EventKind::Deliver { channel: CON, queue: OTHER, delivery })
    };
    let two = || {
        let shared = EventKind::SharedPrefetch { channel: CON, prefetch: 2 };
        let also = EventKind::Subscribe { channel: CON, queue: OTHER, prefetch: 0, no_ack: false };
        let story = story().put(m(1)).put(m(2)).publish_to(OTHER, m(3)).event(shared).event(also);
        from_other(story.subscribe(CON, 0).deliver(CON, m(1)), m(3))
    };
    two().deliver(CON, m(2)).rejected(Prefetch, "held 3 unsettled messages on channel");
    two().ack(CON, 2).deliver(CON, m(2)).accepted(Prefetch);
}

#[test]
fn revoked_deliveries_count_against_prefetch_until_settled() {
    // The broker declared con-1's node dead and redelivered its messages to con-2. It later resumed deliveries to
    // con-1.
    let taken = || full_prefetch().redeliver(CON_2, m(1)).redeliver(CON_2, m(2));
    taken().deliver(CON, m(3)).rejected(Prefetch, "held 3 unsettled messages of orders");
    taken().ack(CON, 1).deliver(CON, m(3)).accepted(Prefetch);
}

#[test]
fn client_checkers_ignore_broker_observations() {
    let story = story().observe(N1, Observation::Started { incarnation: 1 }).put(m(1)).deliver(CON, m(1)).drained();
    for invariant in [NoConfirmedLoss, NoPhantom, NoFreshDuplicate, AttemptsBound, QueueLinearizable] {
        story.accepted(invariant);
    }
}
