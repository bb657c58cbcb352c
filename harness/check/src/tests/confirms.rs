//! Tests for the publisher confirm protocol: each publish gets exactly one outcome.

use Invariant::ConfirmProtocol;
use ferret_events::Stray;

use super::*;

#[test]
fn a_second_outcome_is_reported() {
    story().put(m(1)).outcome(m(1), PublishOutcome::Nacked).rejected(ConfirmProtocol, "and another one");
    story().put(m(1)).publish(retry(1, 2)).confirm(retry(1, 2)).accepted(ConfirmProtocol);
    let again = Stray::Outcome { tag: 1, outcome: PublishOutcome::Confirmed };
    let stray = |what| story().put(m(1)).event(EventKind::Stray { channel: PUB, what });
    stray(again).rejected(ConfirmProtocol, "an outcome for tag 1 on channel 0");
    stray(Stray::Return { message: Some(m(1)) }).rejected(ConfirmProtocol, "pub-1/1 back");
}

#[test]
fn an_outcome_without_a_publish_is_reported() {
    story().put(m(1)).confirm(m(2)).rejected(ConfirmProtocol, "was not published");
}

#[test]
fn a_returned_message_is_not_delivered() {
    let returned = || story().publish(m(1)).outcome(m(1), PublishOutcome::Returned);
    returned().deliver(CON, m(1)).rejected(ConfirmProtocol, "was returned as unroutable");
    returned().accepted(ConfirmProtocol);
    // A nacked message may still be delivered.
    story().publish(m(1)).outcome(m(1), PublishOutcome::Nacked).deliver(CON, m(1)).accepted(ConfirmProtocol);
}

#[test]
fn a_return_is_reported_if_the_queue_exists() {
    let returned = |story: Story| story.publish(m(2)).outcome(m(2), PublishOutcome::Returned);
    returned(story().put(m(1))).rejected(ConfirmProtocol, "but its queue, orders, had accepted pub-1/1");
    // None of these proves that the node knew the queue: the earlier publish used another channel, was not yet
    // confirmed, or went to another queue.
    returned(story().put(m2(1))).accepted(ConfirmProtocol);
    returned(story().publish(m(1))).confirm(m(1)).accepted(ConfirmProtocol);
    returned(story().publish_to(OTHER, m(1)).confirm(m(1))).accepted(ConfirmProtocol);
}

#[test]
fn a_skipped_confirm_is_reported() {
    let passed = |seconds| {
        let story = story().publish(m(1)).put(m(2)).wait(seconds);
        story.outcome(m(1), PublishOutcome::Unknown).lost(PUB)
    };
    passed(3).rejected(ConfirmProtocol, "pub-1/2, published later on the same channel");
    // The channel was lost before the confirm was due.
    passed(0).accepted(ConfirmProtocol);
    // Confirms may arrive out of order. Later confirms on another channel or queue do not prove that a confirm was
    // skipped.
    story().publish(m(1)).put(m(2)).confirm(m(1)).wait(3).accepted(ConfirmProtocol);
    let open = || story().publish(m(1));
    open().put(m2(1)).publish_to(OTHER, m(2)).confirm(m(2)).wait(3).drained().accepted(ConfirmProtocol);
}
