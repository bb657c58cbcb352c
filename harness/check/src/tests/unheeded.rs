//! Tests for acks, nacks and rejects that the broker never applies.

use Invariant::{Liveness, SettleApplied};
use warren_platform::Observation;

use super::*;

/// The client-side id of the channel that n1 numbers 7.
const CHANNEL: ChannelId = ChannelId(9);

/// Returns a history in which con-1 has received messages 1 and 2 on `CHANNEL`.
fn two() -> Story {
    let told = Observation::ChannelOpened { channel: 7, client: "con-1:51".to_owned() };
    let story = [N1, N2, N3].into_iter().fold(story(), |story, node| story.tell(node, opened()));
    let story = story.tell(N1, leader(1)).tell(N1, told).opened(2, CHANNEL, N1);
    let entry: &[Observation] = &[enqueued(2), assigned(1, 7, Some(1), 0), assigned(2, 7, Some(1), 0)];
    let story = [N1, N2, N3].into_iter().fold(story, |story, node| told_by(story, node, &[entry]));
    (1..=2).fold(story, |story, message| {
        story.put(m(message)).tell(N1, delivered(message, 7, 0, message)).fresh(CHANNEL, m(message))
    })
}

/// Records that all three nodes apply `entries`, starting at index 2.
fn then(story: Story, entries: &[&[Observation]]) -> Story {
    (2..).zip(entries).fold(story, |story, (index, facts)| {
        [N1, N2, N3].into_iter().fold(story, |story, node| {
            let story = facts.iter().fold(story, |story, fact| story.tell(node, fact.clone()));
            story.tell(node, applied(index, 1, index, index))
        })
    })
}

fn revoked() -> Observation {
    Observation::Revoked { group: GROUP, owner: N1, channel: 7 }
}

#[test]
fn a_message_that_is_taken_from_a_channel_that_lives_on_is_reported() {
    let back: [&[Observation]; 2] = [&[requeued(1)], &[settled(2)]];
    then(two().ack(CHANNEL, 2), &back).rejected(SettleApplied, "whose channel 9 stayed open, still held it");
    then(two().ack(CHANNEL, 1).ack(CHANNEL, 2), &back).rejected(SettleApplied, "had acked or discarded it at");
    then(two().give_back(CHANNEL, 1).ack(CHANNEL, 2), &back).accepted(SettleApplied);
    // The queue revoked the node's deliveries. The channel may still settle other messages later.
    then(two().ack(CHANNEL, 2), &[&[requeued(1), revoked()], &[settled(2)]]).accepted(SettleApplied);
}

#[test]
fn what_was_acked_before_a_channel_was_closed_in_peace_stays_acked() {
    let closed = |story: Story, reason| then(story.lost_by(CHANNEL, reason), &[&[requeued(1), requeued(2)]]);
    let acked = || two().ack(CHANNEL, 1);
    closed(acked(), "done consuming").rejected(SettleApplied, "closed channel 9 cleanly");
    closed(acked(), "the client crashed").is(SettleApplied, ferret_reports::InvariantVerdict::Vacuous);
    let kept = then(acked().lost_by(CHANNEL, "done consuming"), &[&[settled(1)], &[requeued(2)]]);
    kept.accepted(SettleApplied);
    // A fault may have interrupted the close handshake.
    closed(acked().hit(&[Victim::Node(N1)]), "done consuming")
        .is(SettleApplied, ferret_reports::InvariantVerdict::Vacuous);
}

#[test]
fn a_settle_on_a_channel_that_lives_takes_effect_in_time() {
    let acked = || two().ack(CHANNEL, 1).ack(CHANNEL, 2);
    let end = |story: Story| story.healed().wait(20).drained();
    end(then(acked(), &[&[settled(1)]])).rejected(Liveness, "con-1 settled message 2 of orders");
    end(then(acked(), &[&[settled(1), settled(2)]])).accepted(Liveness);
    // The queue was deleted before the ack came.
    end(then(acked(), &[&[settled(1), Observation::QueueEnded { group: GROUP }]])).accepted(Liveness);
    // The queue was deleted while leaderless: the log has no record of the deletion, but every node closed the group.
    let closed = |nodes: &[NodeId]| {
        let story = then(acked(), &[&[settled(1)]]);
        nodes.iter().fold(story, |story, node| story.tell(*node, Observation::GroupClosed { group: GROUP }))
    };
    end(closed(&[N1, N2, N3])).accepted(Liveness);
    end(closed(&[N2, N3])).rejected(Liveness, "con-1 settled message 2 of orders");
    // The channel was lost before the ack took effect.
    end(then(acked().lost(CHANNEL), &[&[settled(1)], &[requeued(2)]])).accepted(Liveness);
}

#[test]
fn a_settle_may_wait_behind_what_its_client_published_before() {
    let own = MessageId { publisher: ClientId(2), ..m(1) };
    let forwarded =
        |story: Story| story.event(EventKind::Publish { message: own, queue: QueueId(0), channel: CHANNEL });
    let late = |story: Story, seconds| {
        then(story.healed().wait(4).confirm(own).wait(seconds), &[&[settled(1)]]).wait(20).drained()
    };
    late(forwarded(two()).ack(CHANNEL, 1), 4).accepted(Liveness);
    late(forwarded(two()).ack(CHANNEL, 1), 15).rejected(Liveness, "con-1 settled message 1 of orders");
    let unheard = forwarded(two()).ack(CHANNEL, 1).wait(8).outcome(own, PublishOutcome::Unknown);
    then(unheard.lost(CHANNEL), &[&[settled(1)], &[requeued(2)]]).healed().wait(20).drained().accepted(Liveness);
    late(forwarded(two().ack(CHANNEL, 1)), 4).rejected(Liveness, "con-1 settled message 1 of orders");
}
