//! Tests for acks, nacks and rejects that the broker never applies.

use Invariant::{Liveness, SettleApplied};
use warren_platform::Observation;

use super::*;

/// The client-side id of the channel that n1 numbers 7.
const CHANNEL: ChannelId = ChannelId(9);

/// Returns a history in which con-1 has received messages 1 and 2 on `CHANNEL`.
fn two_delivered() -> Story {
    let channel_opened = Observation::ChannelOpened { channel: 7, client: "con-1:51".to_owned() };
    let story = [N1, N2, N3].into_iter().fold(story(), |story, node| story.observe(node, opened()));
    let story = story.observe(N1, leader(1)).observe(N1, channel_opened).opened(2, CHANNEL, N1);
    let entry: &[Observation] = &[enqueued(2), assigned(1, 7, Some(1), 0), assigned(2, 7, Some(1), 0)];
    let story = [N1, N2, N3].into_iter().fold(story, |story, node| apply_entries(story, node, &[entry]));
    (1..=2).fold(story, |story, message| {
        story.put(m(message)).observe(N1, delivered(message, 7, 0, message)).deliver(CHANNEL, m(message))
    })
}

/// Records that all three nodes apply `entries`, starting at index 2.
fn then(story: Story, entries: &[&[Observation]]) -> Story {
    (2..).zip(entries).fold(story, |story, (index, facts)| {
        [N1, N2, N3].into_iter().fold(story, |story, node| {
            let story = facts.iter().fold(story, |story, fact| story.observe(node, fact.clone()));
            story.observe(node, applied(index, 1, index, index))
        })
    })
}

fn revoked() -> Observation {
    Observation::Revoked { group: GROUP, owner: N1, channel: 7 }
}

#[test]
fn an_unrequested_requeue_from_an_open_channel_is_reported() {
    let back: [&[Observation]; 2] = [&[requeued(1)], &[settled(2)]];
    then(two_delivered().ack(CHANNEL, 2), &back).rejected(SettleApplied, "whose channel 9 stayed open, still held it");
    then(two_delivered().ack(CHANNEL, 1).ack(CHANNEL, 2), &back)
        .rejected(SettleApplied, "had acked or discarded it at");
    then(two_delivered().requeue(CHANNEL, 1).ack(CHANNEL, 2), &back).accepted(SettleApplied);
    // The queue revoked the node's deliveries. The channel may still settle other messages later.
    then(two_delivered().ack(CHANNEL, 2), &[&[requeued(1), revoked()], &[settled(2)]]).accepted(SettleApplied);
}

#[test]
fn acks_before_a_graceful_close_must_be_applied() {
    let closed = |story: Story, reason| then(story.lost_with(CHANNEL, reason), &[&[requeued(1), requeued(2)]]);
    let acked = || two_delivered().ack(CHANNEL, 1);
    closed(acked(), "done consuming").rejected(SettleApplied, "closed channel 9 cleanly");
    closed(acked(), "the client crashed").has_verdict(SettleApplied, ferret_record::InvariantVerdict::Vacuous);
    let kept = then(acked().lost_with(CHANNEL, "done consuming"), &[&[settled(1)], &[requeued(2)]]);
    kept.accepted(SettleApplied);
    // A fault may have interrupted the close handshake.
    closed(acked().begin_fault(&[Victim::Node(N1)]), "done consuming")
        .has_verdict(SettleApplied, ferret_record::InvariantVerdict::Vacuous);
}

#[test]
fn a_settle_on_an_open_channel_takes_effect_in_time() {
    let acked = || two_delivered().ack(CHANNEL, 1).ack(CHANNEL, 2);
    let end = |story: Story| story.healed().wait(20).drained();
    end(then(acked(), &[&[settled(1)]])).rejected(Liveness, "con-1 settled message 2 of orders");
    end(then(acked(), &[&[settled(1), settled(2)]])).accepted(Liveness);
    // The queue was deleted before the ack came.
    end(then(acked(), &[&[settled(1), Observation::QueueEnded { group: GROUP }]])).accepted(Liveness);
    // The queue was deleted while leaderless: the log has no record of the deletion, but every node closed the group.
    let closed = |nodes: &[NodeId]| {
        let story = then(acked(), &[&[settled(1)]]);
        nodes.iter().fold(story, |story, node| story.observe(*node, Observation::GroupClosed { group: GROUP }))
    };
    end(closed(&[N1, N2, N3])).accepted(Liveness);
    end(closed(&[N2, N3])).rejected(Liveness, "con-1 settled message 2 of orders");
    // The channel was lost before the ack took effect.
    end(then(acked().lost(CHANNEL), &[&[settled(1)], &[requeued(2)]])).accepted(Liveness);
}

#[test]
fn a_settle_may_wait_behind_an_earlier_publish() {
    let own = MessageId { publisher: ClientId(2), ..m(1) };
    let forwarded =
        |story: Story| story.event(EventKind::Publish { message: own, queue: QueueId(0), channel: CHANNEL });
    let late = |story: Story, seconds| {
        then(story.healed().wait(4).confirm(own).wait(seconds), &[&[settled(1)]]).wait(20).drained()
    };
    late(forwarded(two_delivered()).ack(CHANNEL, 1), 4).accepted(Liveness);
    late(forwarded(two_delivered()).ack(CHANNEL, 1), 15).rejected(Liveness, "con-1 settled message 1 of orders");
    let unconfirmed = forwarded(two_delivered()).ack(CHANNEL, 1).wait(8).outcome(own, PublishOutcome::Unknown);
    then(unconfirmed.lost(CHANNEL), &[&[settled(1)], &[requeued(2)]]).healed().wait(20).drained().accepted(Liveness);
    late(forwarded(two_delivered().ack(CHANNEL, 1)), 4).rejected(Liveness, "con-1 settled message 1 of orders");
}
