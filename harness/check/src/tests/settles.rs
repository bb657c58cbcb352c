//! Tests that every ack, nack and reject takes effect, and that the broker settles nothing else.

use Invariant::SettleApplied;
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

/// The client-side id of the channel that n1 numbers 7.
const CHANNEL: ChannelId = ChannelId(9);

/// Returns a history in which con-1 has received messages 1 to 3 on `CHANNEL`.
fn three_delivered() -> Story {
    let channel_opened = Observation::ChannelOpened { channel: 7, client: "con-1:51".to_owned() };
    let story = story().observe(N1, opened()).observe(N1, channel_opened).opened(2, CHANNEL, N1);
    let given: Vec<Observation> = (1..=3).map(|message| assigned(message, 7, Some(1), 0)).collect();
    let story = apply_entries(story, N1, &[&[&[enqueued(3)], &given[..]].concat()]);
    (1..=3).fold(story, |story, message| {
        story.put(m(message)).observe(N1, delivered(message, 7, 0, message)).deliver(CHANNEL, m(message))
    })
}

/// Records that n1 applies `entries`, starting at index 2.
fn then(story: Story, entries: &[&[Observation]]) -> Story {
    then_by(story, N1, entries)
}

/// Records that `node` applies `entries`, starting at index 2.
fn then_by(story: Story, node: NodeId, entries: &[&[Observation]]) -> Story {
    (2..).zip(entries).fold(story, |story, (index, facts)| {
        let story = facts.iter().fold(story, |story, fact| story.observe(node, fact.clone()));
        story.observe(node, applied(index, 1, index, index))
    })
}

#[test]
fn a_tag_names_one_delivery_of_its_channel() {
    let fourth = |tag| {
        let story = then(three_delivered().ack(CHANNEL, 1), &[&[settled(1)], &[assigned(4, 7, Some(1), 0)]]);
        story.observe(N1, delivered(4, 7, 0, tag))
    };
    fourth(1).rejected(SettleApplied, "n1 used delivery tag 1 twice on channel 9 of con-1: for message 1 of orders");
    fourth(4).accepted(SettleApplied);
}

#[test]
fn a_settle_that_a_later_one_has_overtaken_is_lost() {
    let acked = || three_delivered().ack(CHANNEL, 1).ack(CHANNEL, 2);
    let lost = "settled message 1 of orders on channel 9";
    then(acked(), &[&[settled(2)]]).rejected(SettleApplied, lost);
    then(acked(), &[&[settled(2)], &[settled(1)]]).rejected(SettleApplied, lost);
    then(acked(), &[&[settled(1)], &[settled(2)]]).accepted(SettleApplied);
    // The queue had already revoked the delivery and requeued the message, so the ack has no effect.
    let revoked = Observation::Revoked { group: GROUP, owner: N1, channel: 7 };
    then(acked(), &[&[requeued(1), revoked], &[settled(2)]]).accepted(SettleApplied);
    // The acks may have been lost with the channel.
    then(acked(), &[&[requeued(1), requeued(2)]]).has_verdict(SettleApplied, InvariantVerdict::Vacuous);
}

#[test]
fn an_ignored_requeue_is_reported() {
    let back = || three_delivered().requeue(CHANNEL, 1).ack_up_to(CHANNEL, 3);
    then(back(), &[&[settled(2), settled(3)]]).rejected(SettleApplied, "requeued message 1 of orders");
    then(back(), &[&[requeued(1)], &[settled(2), settled(3)]]).accepted(SettleApplied);
}

#[test]
fn a_settle_that_the_client_did_not_send_is_reported() {
    then(three_delivered().requeue(CHANNEL, 1), &[&[settled(1)]]).rejected(SettleApplied, "had requeued it at");
    then(three_delivered().ack(CHANNEL, 1), &[&[settled(1)], &[settled(2)]])
        .rejected(SettleApplied, "had not settled it");
    let late = then(three_delivered().ack(CHANNEL, 1), &[&[settled(1)], &[settled(2)]]).ack(CHANNEL, 2);
    late.rejected(SettleApplied, "had not settled it");
    then(three_delivered().ack_up_to(CHANNEL, 2), &[&[settled(1), settled(2)]]).accepted(SettleApplied);
    // A no-ack consumer sends no settles, so there is nothing to check.
    then(three_delivered().subscribe_no_ack(CHANNEL), &[&[settled(1)]])
        .has_verdict(SettleApplied, InvariantVerdict::Vacuous);
}

#[test]
fn a_settle_is_reported_if_the_channel_sent_none() {
    // The client has not settled any of its deliveries.
    then(three_delivered(), &[&[settled(1)]]).rejected(SettleApplied, "had not settled it");
    then(three_delivered(), &[&[requeued(1)]]).has_verdict(SettleApplied, InvariantVerdict::Vacuous);
    // A no-ack get needs no settle either.
    then(three_delivered().get_no_ack(CHANNEL), &[&[settled(1)]]).has_verdict(SettleApplied, InvariantVerdict::Vacuous);
    then(three_delivered().get(CHANNEL), &[&[settled(1)]]).rejected(SettleApplied, "had not settled it");
}

#[test]
fn acks_before_a_close_handshake_must_be_applied() {
    let attached =
        |channel| Observation::ConsumerAttached { group: GROUP, owner: N1, channel, consumer: 1, prefetch: None };
    let detached = |channel| Observation::ConsumerDetached { group: GROUP, owner: N1, channel, consumer: 1 };
    let acked = || three_delivered().ack_up_to(CHANNEL, 2);
    let in_order = || acked().event(EventKind::ClosedInOrder { channel: CHANNEL }).lost(CHANNEL);
    let both = [attached(7), attached(8)];
    let forgotten = [detached(7), requeued(1), requeued(2), requeued(3)];
    then(in_order(), &[&both, &forgotten]).rejected(SettleApplied, "the message was requeued");
    let kept = [settled(1), settled(2), detached(7), requeued(3)];
    then(in_order(), &[&both, &kept]).accepted(SettleApplied);
    // Without a close handshake, the acks may not have arrived.
    then(acked().lost(CHANNEL), &[&both, &forgotten]).has_verdict(SettleApplied, InvariantVerdict::Vacuous);
    // The queue declared the node dead, which discards its clients' in-flight acks.
    let given_up = [&forgotten[..], &[detached(8)]].concat();
    let closed = |story: Story| story.event(EventKind::ClosedInOrder { channel: CHANNEL }).lost(CHANNEL);
    closed(then(acked(), &[&both, &given_up])).accepted(SettleApplied);
    // n1 had not applied those entries, so it confirmed the close without knowing the outcome of the acks.
    let applied_on_n2 = || then_by(acked(), N2, &[&both, &given_up]);
    closed(applied_on_n2()).rejected(SettleApplied, "the message was requeued");
    closed(applied_on_n2().observe(N1, snapshot(9, 1, 9))).accepted(SettleApplied);
    // Declaring the node dead is no excuse after close-ok, because no ack may still be in flight then.
    then(in_order(), &[&both, &given_up]).rejected(SettleApplied, "the message was requeued");
}
