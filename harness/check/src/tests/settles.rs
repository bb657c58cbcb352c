//! What clients settle takes effect, and nothing else does.

use Invariant::SettleApplied;
use ferret_reports::InvariantVerdict;
use warren_platform::Observation;

use super::*;

/// The client's channel that is channel 7 of n1.
const CHANNEL: ChannelId = ChannelId(9);

/// con-1 opened channel 7 of n1 as its own channel 9, and was sent messages 1 to 3 there.
fn three() -> Story {
    let told = Observation::ChannelOpened { channel: 7, client: "con-1:51".to_owned() };
    let story = story().tell(N1, opened()).tell(N1, told).opened(2, CHANNEL, N1);
    let given: Vec<Observation> = (1..=3).map(|message| assigned(message, 7, Some(1), 0)).collect();
    let story = told_by(story, N1, &[&[&[enqueued(3)], &given[..]].concat()]);
    (1..=3).fold(story, |story, message| {
        story.put(m(message)).tell(N1, delivered(message, 7, 0, message)).fresh(CHANNEL, m(message))
    })
}

/// What the next entries of the log did.
fn then(story: Story, entries: &[&[Observation]]) -> Story {
    then_by(story, N1, entries)
}

/// The same, as `node` tells it.
fn then_by(story: Story, node: NodeId, entries: &[&[Observation]]) -> Story {
    (2..).zip(entries).fold(story, |story, (index, facts)| {
        let story = facts.iter().fold(story, |story, fact| story.tell(node, fact.clone()));
        story.tell(node, applied(index, 1, index, index))
    })
}

#[test]
fn a_tag_names_one_delivery_of_its_channel() {
    let fourth = |tag| {
        let story = then(three().ack(CHANNEL, 1), &[&[settled(1)], &[assigned(4, 7, Some(1), 0)]]);
        story.tell(N1, delivered(4, 7, 0, tag))
    };
    fourth(1).rejected(SettleApplied, "n1 used delivery tag 1 twice on channel 9 of con-1: for message 1 of orders");
    fourth(4).accepted(SettleApplied);
}

#[test]
fn a_settle_that_a_later_one_has_overtaken_is_lost() {
    let acked = || three().ack(CHANNEL, 1).ack(CHANNEL, 2);
    let lost = "settled message 1 of orders on channel 9";
    then(acked(), &[&[settled(2)]]).rejected(SettleApplied, lost);
    then(acked(), &[&[settled(2)], &[settled(1)]]).rejected(SettleApplied, lost);
    then(acked(), &[&[settled(1)], &[settled(2)]]).accepted(SettleApplied);
    // The queue gave the node up and took the message back before: the settle comes to nothing.
    let revoked = Observation::Revoked { group: GROUP, owner: N1, channel: 7 };
    then(acked(), &[&[requeued(1), revoked], &[settled(2)]]).accepted(SettleApplied);
    // The channel went, and the acks with it.
    then(acked(), &[&[requeued(1), requeued(2)]]).is(SettleApplied, InvariantVerdict::Vacuous);
}

#[test]
fn what_is_sent_back_and_stays_where_it_is_is_reported_too() {
    let back = || three().give_back(CHANNEL, 1).ack_up_to(CHANNEL, 3);
    then(back(), &[&[settled(2), settled(3)]]).rejected(SettleApplied, "sent back message 1 of orders");
    then(back(), &[&[requeued(1)], &[settled(2), settled(3)]]).accepted(SettleApplied);
}

#[test]
fn a_message_that_is_settled_without_its_holders_word_is_reported() {
    then(three().give_back(CHANNEL, 1), &[&[settled(1)]]).rejected(SettleApplied, "had sent it back at");
    then(three().ack(CHANNEL, 1), &[&[settled(1)], &[settled(2)]]).rejected(SettleApplied, "had not settled it");
    let late = then(three().ack(CHANNEL, 1), &[&[settled(1)], &[settled(2)]]).ack(CHANNEL, 2);
    late.rejected(SettleApplied, "had not settled it");
    then(three().ack_up_to(CHANNEL, 2), &[&[settled(1), settled(2)]]).accepted(SettleApplied);
    // A channel that takes without acks says nothing.
    then(three().subscribe_without_acks(CHANNEL), &[&[settled(1)]]).is(SettleApplied, InvariantVerdict::Vacuous);
}

#[test]
fn a_message_that_is_settled_for_a_channel_without_a_word_is_reported() {
    // Its client holds what it got, and has settled nothing so far.
    then(three(), &[&[settled(1)]]).rejected(SettleApplied, "had not settled it");
    then(three(), &[&[requeued(1)]]).is(SettleApplied, InvariantVerdict::Vacuous);
    // Nor does a get without acks say anything.
    then(three().ask_without_acks(CHANNEL), &[&[settled(1)]]).is(SettleApplied, InvariantVerdict::Vacuous);
    then(three().ask(CHANNEL), &[&[settled(1)]]).rejected(SettleApplied, "had not settled it");
}

#[test]
fn what_was_acked_before_a_close_in_order_stays_acked() {
    let attached =
        |channel| Observation::ConsumerAttached { group: GROUP, owner: N1, channel, consumer: 1, prefetch: None };
    let detached = |channel| Observation::ConsumerDetached { group: GROUP, owner: N1, channel, consumer: 1 };
    let acked = || three().ack_up_to(CHANNEL, 2);
    let in_order = || acked().event(EventKind::ClosedInOrder { channel: CHANNEL }).lost(CHANNEL);
    let both = [attached(7), attached(8)];
    let forgotten = [detached(7), requeued(1), requeued(2), requeued(3)];
    then(in_order(), &[&both, &forgotten]).rejected(SettleApplied, "the message was put back");
    let kept = [settled(1), settled(2), detached(7), requeued(3)];
    then(in_order(), &[&both, &kept]).accepted(SettleApplied);
    // Nobody said goodbye: the acks may not have arrived.
    then(acked().lost(CHANNEL), &[&both, &forgotten]).is(SettleApplied, InvariantVerdict::Vacuous);
    // The node was given up, with all that its clients had under way.
    let given_up = [&forgotten[..], &[detached(8)]].concat();
    let closed = |story: Story| story.event(EventKind::ClosedInOrder { channel: CHANNEL }).lost(CHANNEL);
    closed(then(acked(), &[&both, &given_up])).accepted(SettleApplied);
    // Its own node had not heard of that, and agreed to the close without knowing what became of the acks.
    let unheard = || then_by(acked(), N2, &[&both, &given_up]);
    closed(unheard()).rejected(SettleApplied, "the message was put back");
    closed(unheard().tell(N1, snapshot(9, 1, 9))).accepted(SettleApplied);
    // But not after the broker had agreed to the close: by then nothing was under way.
    then(in_order(), &[&both, &given_up]).rejected(SettleApplied, "the message was put back");
}
