//! Tests for message ownership, delivery counts and consumer starvation.

use Invariant::*;
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

/// Returns a history whose first log entry enqueues message 1, followed by `entries`.
fn queue(entries: &[&[Observation]]) -> Story {
    let first: &[Observation] = &[enqueued(1)];
    apply_entries(story().observe(N1, opened()), N1, &[&[first], entries].concat())
}

#[test]
fn an_assignment_after_a_committed_settle_is_reported() {
    let given = |last: &[Observation]| queue(&[&[assigned(1, 7, None, 0)], &[settled(1)], last]);
    given(&[assigned(1, 8, None, 0)]).rejected(NoAckResurrection, "was settled at");
    given(&[requeued(1)]).rejected(NoAckResurrection, "and requeued at");
    given(&[]).accepted(NoAckResurrection);
    // A message may be requeued and reassigned before it is settled.
    queue(&[&[assigned(1, 7, None, 0)], &[requeued(1)], &[assigned(1, 8, None, 1)], &[settled(1)]])
        .accepted(NoAckResurrection);
}

#[test]
fn the_same_entries_on_another_replica_are_not_duplicates() {
    let entries: [&[Observation]; 2] = [&[enqueued(1), assigned(1, 7, None, 0)], &[settled(1)]];
    let story = apply_entries(apply_entries(story(), N1, &entries), N2, &entries);
    for invariant in [NoAckResurrection, SingleOwner, DeliveryCount] {
        story.accepted(invariant);
    }
    // Replaying the log after a restart is not a duplicate either. Effects of an entry interrupted by the crash are
    // ignored.
    let story = story.observe(N2, assigned(1, 8, None, 0)).down(N2, NodeDown::Killed).up(N2);
    apply_entries(story, N2, &entries).accepted(NoAckResurrection);
    let resurrected = apply_entries(apply_entries(super::story(), N1, &entries), N2, &entries);
    resurrected
        .observe(N2, assigned(1, 8, None, 0))
        .observe(N2, applied(3, 1, 3, 3))
        .rejected(NoAckResurrection, "given to");
}

#[test]
fn a_message_that_is_sent_to_a_client_again_after_its_settle_committed_is_reported() {
    let sent = |again: Option<Observation>| {
        let story =
            apply_entries(story(), N1, &[&[enqueued(1), assigned(1, 7, None, 0)]]).observe(N1, delivered(1, 7, 0, 1));
        let story = story.observe(N1, settled(1)).observe(N1, applied(2, 1, 2, 2));
        again.into_iter().fold(story, |story, again| story.observe(N1, again))
    };
    sent(Some(delivered(1, 7, 0, 2))).rejected(NoAckResurrection, "sent it again at");
    sent(Some(delivered(1, 9, 1, 1))).rejected(NoAckResurrection, "it was not assigned");
    sent(None).accepted(NoAckResurrection);
}

#[test]
fn a_partitioned_node_may_deliver_an_old_assignment_late() {
    let entries: [&[Observation]; 4] =
        [&[enqueued(1), assigned(1, 7, None, 0)], &[requeued(1)], &[assigned(1, 8, None, 1)], &[settled(1)]];
    let late =
        apply_entries(story(), N1, &entries).observe(N1, delivered(1, 8, 1, 1)).observe(N1, delivered(1, 7, 0, 1));
    for invariant in [NoAckResurrection, SingleOwner, DeliveryCount] {
        late.accepted(invariant);
    }
}

#[test]
fn a_message_that_is_given_to_a_second_owner_before_the_first_is_done_is_reported() {
    let second =
        |between: &[Observation], count| queue(&[&[assigned(1, 7, None, 0)], between, &[assigned(1, 8, None, count)]]);
    second(&[], 0).rejected(SingleOwner, "belonged to channel 7 of n1");
    second(&[requeued(1)], 1).accepted(SingleOwner);
}

#[test]
fn a_delivery_without_an_assignment_is_reported() {
    let sent = |channel| queue(&[&[assigned(1, 7, None, 0)]]).observe(N1, delivered(1, channel, 0, 1));
    sent(8).rejected(SingleOwner, "to which it was not assigned");
    sent(7).accepted(SingleOwner);
}

#[test]
fn a_stale_holder_is_counted_but_is_not_a_violation() {
    let story = queue(&[&[assigned(1, 7, None, 0)], &[requeued(1)], &[assigned(1, 8, None, 1)]]);
    let result =
        story.put(m(1)).deliver(CON, m(1)).redeliver(CON_2, m(1)).has_verdict(SingleOwner, InvariantVerdict::Holds);
    assert!(result.explanation.is_some_and(|remark| remark.starts_with("1 times")));
}

#[test]
fn a_requeue_that_does_not_raise_the_count_is_reported() {
    let again = |count| queue(&[&[assigned(1, 7, None, 0)], &[requeued(1)], &[assigned(1, 8, None, count)]]);
    again(0).rejected(DeliveryCount, "had been requeued 1 times");
    // A wrong delivery count does not violate single ownership.
    again(0).observe(N1, delivered(1, 8, 0, 1)).accepted(SingleOwner);
    again(2).rejected(DeliveryCount, "with a delivery count of 2");
    again(1).accepted(DeliveryCount);
}

#[test]
fn an_undelivered_assignment_does_not_raise_the_delivery_count() {
    let unseen = || Observation::Unseen { group: GROUP, message: 1, owner: N1, channel: 7 };
    let again = |count| {
        queue(&[&[assigned(1, 7, None, 0)], &[unseen(), requeued(1)], &[assigned(1, 8, None, count), settled(1)]])
    };
    again(0).accepted(DeliveryCount);
    again(1).rejected(DeliveryCount, "had been requeued 0 times");
    // It is a violation if the node does deliver the assignment that it reported as unseen.
    again(0).observe(N1, delivered(1, 8, 0, 1)).accepted(NoAckResurrection);
    again(0).observe(N1, delivered(1, 7, 0, 1)).rejected(NoAckResurrection, "to which it was not assigned");
}

#[test]
fn an_assignment_that_is_sent_twice_has_the_same_count_twice() {
    let twice = |count, tag| {
        let story = queue(&[&[assigned(1, 7, None, 0)]]).observe(N1, delivered(1, 7, 0, 1));
        let story =
            story.observe(N1, requeued(1)).observe(N1, assigned(1, 7, None, 1)).observe(N1, applied(3, 1, 3, 3));
        story.observe(N1, delivered(1, 7, count, tag))
    };
    twice(0, 2).rejected(DeliveryCount, "both times with a delivery count of 0");
    twice(1, 2).accepted(DeliveryCount);
}

#[test]
fn a_client_visible_delivery_count_must_increase() {
    let seen = || queue(&[&[assigned(1, 7, None, 0)]]).put(m(1)).subscribe(CON, 0).subscribe(CON_2, 0);
    seen()
        .redeliver_with_count(CON, m(1), 2)
        .redeliver_with_count(CON_2, m(1), 2)
        .rejected(DeliveryCount, "with a delivery count of 2, and");
    seen().redeliver_with_count(CON, m(1), 2).redeliver_with_count(CON, m(1), 1).rejected(DeliveryCount, "at 0.");
    // On different channels, the later delivery may arrive first.
    seen().redeliver_with_count(CON, m(1), 2).redeliver_with_count(CON_2, m(1), 1).accepted(DeliveryCount);
    // A lower count is a violation if that delivery is known to have been dispatched later.
    let reset = |count| {
        seen().redeliver_with_count(CON, m(1), 2).put(m(2)).deliver(CON_2, m(2)).redeliver_with_count(
            CON_2,
            m(1),
            count,
        )
    };
    reset(1).rejected(DeliveryCount, "con-2");
    reset(3).accepted(DeliveryCount);
}

#[test]
fn replicas_that_applied_different_entries_leave_ownership_undecided() {
    let story = queue(&[&[assigned(1, 7, None, 0)]]).observe(N2, applied(1, 1, 1, 1)).observe(N2, applied(2, 2, 99, 2));
    let result = story.has_verdict(SingleOwner, InvariantVerdict::Undecided);
    assert!(result.explanation.is_some_and(|reason| reason.contains("different entries at 2")));
}

#[test]
fn diverged_logs_are_excused_only_after_majority_data_loss() {
    let wiped = |story: Story| [N1, N2, N3].into_iter().fold(story, Story::wiped);
    let whole = || queue(&[&[assigned(1, 7, None, 0)], &[settled(1)]]).observe(N2, applied(1, 1, 1, 1));
    let diverged = |story: Story| story.observe(N2, applied(2, 2, 99, 2));
    for invariant in [NoAckResurrection, SingleOwner, DeliveryCount] {
        let result = diverged(wiped(whole())).has_verdict(invariant, InvariantVerdict::NotRecoverable);
        let why = "different entries at 2; but 2 of 3 nodes lost";
        assert!(result.evidence().is_some_and(|it| it.prose.contains(why)), "{result:?}");
        wiped(diverged(whole())).has_verdict(invariant, InvariantVerdict::Undecided);
        diverged(whole()).has_verdict(invariant, InvariantVerdict::Undecided);
    }
    // A violation before the data loss is still reported, even though the logs diverge afterwards.
    let shared = || queue(&[&[assigned(1, 7, None, 0)], &[assigned(1, 8, None, 0)]]).observe(N2, applied(1, 1, 1, 1));
    diverged(wiped(shared())).rejected(SingleOwner, "message 1");
}

fn attached(consumer: u64, prefetch: Option<u32>) -> Observation {
    Observation::ConsumerAttached { group: GROUP, owner: N1, channel: 7, consumer, prefetch }
}

fn healthy(entries: &[&[Observation]]) -> Story {
    let story = apply_entries(story().observe(N1, opened()).observe(N1, leader(1)), N1, entries);
    [N2, N3].into_iter().fold(story, |story, node| apply_entries(story, node, entries)).put(m(1))
}

#[test]
fn a_ready_message_goes_to_a_consumer_with_credit() {
    let starving = |prefetch, given: &[Observation]| {
        let two: &[Observation] = &[enqueued(2), assigned(1, 7, Some(1), 0)];
        healthy(&[&[attached(1, prefetch)], &[two, given].concat()]).healed().wait(20).drained()
    };
    starving(Some(2), &[]).rejected(Liveness, "message 2 of orders was ready");
    starving(None, &[]).rejected(Liveness, "with no limit");
    starving(Some(1), &[]).accepted(Liveness);
    starving(Some(2), &[assigned(2, 7, Some(1), 0)]).accepted(Liveness);
    let settled_later = |next: &[Observation]| {
        let full: &[Observation] = &[attached(1, Some(1)), enqueued(2), assigned(1, 7, Some(1), 0)];
        healthy(&[full, &[&[settled(1)], next].concat()]).healed().wait(20).drained()
    };
    settled_later(&[]).rejected(Liveness, "message 2 of orders was ready");
    settled_later(&[assigned(2, 7, Some(1), 0)]).accepted(Liveness);
}

#[test]
fn consumers_with_credit_take_turns() {
    let other = |prefetch| Observation::ConsumerAttached { group: GROUP, owner: N1, channel: 8, consumer: 2, prefetch };
    let given = |message, consumer: u64| assigned(message, 6 + consumer, Some(consumer), 0);
    let turns = |prefetch, turns: [u64; 3]| {
        let three: Vec<Observation> = (1..).zip(turns).map(|(message, consumer)| given(message, consumer)).collect();
        let entry = [&[enqueued(3)], &three[..]].concat();
        healthy(&[&[attached(1, None)], &[other(prefetch)], &entry]).healed().wait(20).drained()
    };
    turns(None, [1, 1, 2]).rejected(Liveness, "gave message 2 at");
    turns(None, [2, 1, 1]).rejected(Liveness, "gave message 3 at");
    turns(None, [1, 2, 1]).accepted(Liveness);
    // The other consumer is at its prefetch limit.
    turns(Some(1), [2, 1, 1]).accepted(Liveness);
}

#[test]
fn a_node_without_clients_holds_no_messages_or_consumers() {
    let held = |last: &[Observation]| {
        let story = healthy(&[&[enqueued(1), assigned(1, 7, None, 0)], last]).deliver(CON, m(1)).healed();
        story.lost(PUB).lost(CON)
    };
    held(&[]).wait(20).drained().rejected(Liveness, "still belongs to channel 7 of n1");
    held(&[settled(1)]).wait(20).drained().accepted(Liveness);
    let detached = Observation::ConsumerDetached { group: GROUP, owner: N1, channel: 7, consumer: 1 };
    let consuming = [settled(1), attached(1, None)];
    held(&consuming).wait(20).drained().rejected(Liveness, "orders still serves a consumer of channel 7 of n1");
    held(&[&consuming[..], &[detached]].concat()).wait(20).drained().accepted(Liveness);
    // If the channel's client is known, the witness contains only the loss of the channel.
    let channel_opened = Observation::ChannelOpened { channel: 7, client: "con-1:51".to_owned() };
    let known =
        story().observe(N1, channel_opened).opened(2, ChannelId(9), N1).observe(N1, opened()).observe(N1, leader(1));
    let known = [N1, N2, N3].into_iter().fold(known, |story, node| apply_entries(story, node, &[&[attached(1, None)]]));
    let left = known.begin_fault(&[Victim::Node(N1)]).end_fault().healed().lost(PUB).lost(CON).lost(ChannelId(9));
    let result = left.wait(20).drained().rejected(Liveness, "channel 7 of n1 at the end, although con-1 left it at");
    assert_eq!(result.witness.len(), 1, "{:?}", result.witness);
    // The last client disconnected too recently for cleanup to be overdue.
    held(&[]).wait(6).lost(CON_2).opened(2, ChannelId(9), N1).lost(ChannelId(9)).drained().accepted(Liveness);
}

#[test]
fn disk_corruption_excuses_nothing_while_the_node_runs() {
    let corrupt = |story: Story, node| story.event(EventKind::SyncedDataLost { node });
    let corrupted = || corrupt(corrupt(story().put(m(1)), N1), N2);
    corrupted().healed().wait(20).drained().rejected(NoConfirmedLoss, "pub-1/1");
    // Disk corruption counts as data loss only after the process exits, because the data is still in memory.
    let end = |story: Story, node| story.down(node, NodeDown::Killed).up(node);
    end(corrupted(), N1).healed().wait(20).drained().rejected(NoConfirmedLoss, "pub-1/1");
    end(end(corrupted(), N1), N2)
        .healed()
        .wait(20)
        .drained()
        .has_verdict(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
}

#[test]
fn majority_loss_of_synced_data_is_not_recoverable() {
    let wiped = |story: Story, node| story.wiped(node);
    let lost = || story().put(m(1));
    let both = wiped(wiped(lost(), N1), N2).healed().wait(20).drained();
    both.has_verdict(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
    both.has_verdict(Liveness, InvariantVerdict::NotRecoverable);
    wiped(lost(), N1).healed().wait(20).drained().rejected(NoConfirmedLoss, "pub-1/1");
    // n1 catches up before n2 loses its disk.
    let whole = |group| Observation::Whole { group, index: LogIndex(1) };
    let again = wiped(lost(), N1).observe(N1, whole(GroupId::META)).observe(N1, whole(GROUP));
    wiped(again, N2).healed().wait(20).drained().rejected(NoConfirmedLoss, "pub-1/1");
    // n1 has caught up only in the metadata group, so two of the queue's voters are missing data.
    let voters = vec![N1, N2, N3];
    let counts = Observation::Members { group: GROUP, index: LogIndex(1), voters: voters.into(), learners: [].into() };
    let members = |story: Story, node| story.observe(node, opened()).observe(node, counts.clone());
    let half = wiped(members(lost(), N1), N1).observe(N1, whole(GroupId::META));
    wiped(half, N2).healed().wait(20).drained().has_verdict(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
}
