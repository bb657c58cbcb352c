//! Tests that the cluster must recover after the last heal, unless recovery is impossible.

use Invariant::Liveness;
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

/// Returns a healthy history up to the heal: n1 leads, all replicas have applied entry 1, and message 1 is confirmed
/// and delivered.
fn run() -> Story {
    let story = [N1, N2, N3].into_iter().fold(story(), |story, node| story.observe(node, opened()));
    let story = story.observe(N1, leader(1)).put(m(1)).deliver(CON, m(1));
    [N1, N2, N3].into_iter().fold(story, |story, node| story.observe(node, applied(1, 1, 10, 5)))
}

#[test]
fn a_run_that_recovers_holds() {
    run().healed().wait(20).drained().accepted(Liveness);
}

#[test]
fn a_run_that_is_never_healed_or_not_drained_decides_nothing() {
    run().wait(20).drained().has_verdict(Liveness, InvariantVerdict::Undecided);
    run().healed().wait(20).drain_failed().has_verdict(Liveness, InvariantVerdict::Undecided);
}

#[test]
fn a_run_that_ends_before_the_bound_holds_if_all_is_done_and_else_decides_nothing() {
    run().healed().wait(2).drained().accepted(Liveness);
    run()
        .observe(N1, applied(2, 1, 11, 6))
        .healed()
        .wait(2)
        .drained()
        .has_verdict(Liveness, InvariantVerdict::Undecided);
    run().publish(m(2)).healed().wait(2).drained().has_verdict(Liveness, InvariantVerdict::Undecided);
}

#[test]
fn a_cluster_without_a_majority_cannot_recover_and_is_not_blamed() {
    let gone = |how| run().down(N1, how).down(N2, how).healed().wait(20).drain_failed();
    gone(NodeDown::PowerLost).has_verdict(Liveness, InvariantVerdict::NotRecoverable);
    // A majority that exits on its own is a violation.
    gone(NodeDown::Exited).rejected(Liveness, "n1 exited at 0.018 s and was down at the end");
}

/// Records that `node` exits with a fatal error.
fn fatal_exit(story: Story, node: NodeId) -> Story {
    let reason = "g2's snapshot cannot be restored".to_owned();
    story.observe(node, Observation::Fatal { reason }).down(node, NodeDown::Exited)
}

#[test]
fn only_data_loss_excuses_a_fatal_exit() {
    let end = |story: Story| story.wait(20).drained();
    let lost = |story: Story, node| story.event(EventKind::SyncedDataLost { node });
    let reason = "n1 exited at 0.019 s (g2's snapshot cannot be restored)";
    // A majority exits and stays down, after all messages were delivered.
    let two = |story: Story| fatal_exit(fatal_exit(story, N1), N2);
    end(two(run()).healed()).rejected(Liveness, reason);
    end(two(lost(lost(run(), N1), N2)).healed()).has_verdict(Liveness, InvariantVerdict::NotRecoverable);
    // One exited node is a violation, even though the others keep running.
    end(fatal_exit(run(), N1).healed()).rejected(Liveness, reason);
    end(fatal_exit(run(), N1).up(N1).observe(N1, leader(2)).observe(N1, applied(1, 1, 10, 5)).healed())
        .accepted(Liveness);
    let n2_leads = |story: Story| story.observe(N2, leader(2));
    end(n2_leads(fatal_exit(lost(run(), N1), N1).healed())).accepted(Liveness);
    // Data loss after the exit does not excuse the exit.
    end(n2_leads(lost(fatal_exit(run(), N1), N1).healed())).rejected(Liveness, reason);
}

/// Records a failed drain that reaches n1 and n3 but not n2. n1 reports an empty queue; n3 does so if `empty`, and
/// otherwise never replies.
fn drained_without_n2(story: Story, empty: bool) -> Story {
    let story = story.wait(20).event(EventKind::DrainBegan).opened(2, ChannelId(20), N1);
    let story = story.get(ChannelId(20)).get_empty(ChannelId(20)).opened(2, ChannelId(21), N3).get(ChannelId(21));
    if empty { story.get_empty(ChannelId(21)).drain_failed() } else { story.drain_failed() }
}

#[test]
fn a_drain_through_all_but_a_node_that_lost_its_disk_is_enough() {
    let lost = |story: Story| fatal_exit(story.event(EventKind::SyncedDataLost { node: N2 }), N2).healed();
    let with = |queues: &[&str], empty| {
        let mut story = drained_without_n2(lost(run()), empty);
        story.history.queues = queues.iter().map(|&name| name.to_owned()).collect();
        story
    };
    let text = with(&["orders"], true).has_verdict(Liveness, InvariantVerdict::Holds).explanation.unwrap_or_default();
    assert!(text.contains("n2 is down at the end: it exited"), "{text}");
    assert!(text.contains("g2's snapshot cannot be restored") && text.contains("a `wipe` step"), "{text}");
    // Undecided if a running node did not reply or the drain skipped a queue.
    for undecided in [with(&["orders"], false), with(&["orders", "other"], true)] {
        let text = undecided.has_verdict(Liveness, InvariantVerdict::Undecided).explanation.unwrap_or_default();
        assert!(text.contains("the final drain failed: n3 did not answer; n2 is down at the end"), "{text}");
    }
    // Empty replies from an earlier drain round do not count if the last round could not poll.
    let mut refused = with(&["orders"], true);
    let ended = refused.history.events.pop().expect("the drain ended");
    refused = refused.event(EventKind::DrainBegan);
    refused.history.events.push(ended);
    refused.has_verdict(Liveness, InvariantVerdict::Undecided);
    // An undelivered message is lost if all running nodes report an empty queue. Otherwise the verdict is undecided.
    let missing = |empty| {
        let mut story = drained_without_n2(lost(run().put(m(2))), empty);
        story.history.queues.truncate(1);
        story
    };
    missing(true).rejected(Invariant::NoConfirmedLoss, "except those that are down (n2 is down at the end");
    missing(false).has_verdict(Invariant::NoConfirmedLoss, InvariantVerdict::Undecided);
    // The verdict is also undecided if no majority is running.
    let mut two = drained_without_n2(fatal_exit(lost(run().put(m(2))), N1), true);
    two.history.queues.truncate(1);
    two.has_verdict(Invariant::NoConfirmedLoss, InvariantVerdict::Undecided);
}

#[test]
fn publishers_are_unblocked_once_the_queues_are_empty() {
    let blocked = EventKind::Blocked { channel: PUB };
    let with = |facts: &[Observation]| {
        let mut healed = run().observe(N1, opened()).healed();
        healed.bound = std::time::Duration::from_secs(15);
        let story = [N1, N2, N3].into_iter().fold(healed, |story, node| {
            let story = story.observe(node, enqueued(1)).observe(node, applied(2, 1, 2, 2));
            facts.iter().fold(story, |story, fact| story.observe(node, fact.clone())).observe(node, applied(3, 1, 3, 3))
        });
        story.event(blocked.clone()).wait(8).lost(PUB).wait(12).drained()
    };
    with(&[settled(1)]).rejected(Liveness, "the space of acked messages was not freed");
    // The queue still holds a message, so blocking is justified.
    with(&[]).accepted(Liveness);
}

#[test]
fn a_blocked_publisher_is_unblocked_in_time() {
    let blocked = EventKind::Blocked { channel: PUB };
    let unblocked = EventKind::Unblocked { channel: PUB };
    let held = || run().event(blocked.clone()).healed();
    let never = "pub-1 was blocked by n1 at 0.018 s and was not unblocked for ";
    held().wait(20).drained().rejected(Liveness, never);
    held().wait(20).event(unblocked.clone()).drained().rejected(Liveness, never);
    held().wait(3).event(unblocked.clone()).wait(20).drained().accepted(Liveness);
    // A node that starts after the heal restarts the liveness bound.
    let late = || run().down(N2, NodeDown::Exited).event(blocked.clone()).healed().wait(4).up(N2);
    late().wait(3).event(unblocked.clone()).wait(20).drained().accepted(Liveness);
    late().wait(20).event(unblocked.clone()).drained().rejected(Liveness, "was not unblocked for");
    // No violation if the connection was lost, or if the block began too recently to be overdue.
    held().wait(3).lost(PUB).wait(20).drained().accepted(Liveness);
    run().healed().wait(18).event(blocked.clone()).wait(2).drained().accepted(Liveness);
    run().healed().wait(8).event(blocked).wait(12).drained().rejected(Liveness, "pub-1 was blocked by n1");
}

#[test]
fn an_error_pending_at_the_heal_may_still_stop_a_node() {
    let ended = |seconds| fatal_exit(run().healed().wait(seconds), N1).observe(N2, leader(2)).wait(20).drained();
    ended(0).accepted(Liveness);
    ended(3).rejected(Liveness, "n1 exited at");
    // A process started by the heal has seen no fault, so its exit is not excused.
    let mut started = run().down(N1, NodeDown::Killed).up(N1);
    started.now -= 1_000_000;
    let ended = fatal_exit(started.healed(), N1).observe(N2, leader(2)).wait(20).drained();
    ended.rejected(Liveness, "n1 exited at");
}

#[test]
fn a_publish_on_an_open_channel_must_have_an_outcome() {
    let open = || run().publish(m(2));
    open().healed().wait(20).drained().rejected(Liveness, "pub-1/2 was published");
    open().healed().confirm(m(2)).wait(20).drained().accepted(Liveness);
    open().healed().lost(PUB).wait(20).drained().accepted(Liveness);
    let unknown = |story: Story| story.outcome(m(2), PublishOutcome::Unknown);
    unknown(open().healed().wait(20)).drained().rejected(Liveness, "no outcome");
    // The publisher stopped waiting before the bound, so the confirm may still have been sent in time.
    unknown(open().healed()).wait(20).drained().accepted(Liveness);
}

#[test]
fn in_a_live_run_the_bound_of_a_publish_counts_from_the_end_of_its_fault() {
    let end = |story: Story| story.healed().wait(20).drained();
    let open = || story().begin_fault(&[]).publish(m(1)).wait(30).end_fault();
    let overdue = "overdue publishes: 1 on channel 0 from pub-1 to n1";
    end(open().wait(2).confirm(m(1))).accepted(Liveness);
    end(open().wait(20).confirm(m(1))).rejected(Liveness, overdue);
    end(open().wait(20).outcome(m(1), PublishOutcome::Unknown).lost(PUB)).rejected(Liveness, overdue);
    // The bound does not run while a node boots or the connection is blocked.
    end(open().down(N2, NodeDown::Killed).wait(20).up(N2).wait(2).confirm(m(1))).accepted(Liveness);
    let blocked =
        || open().event(EventKind::Blocked { channel: PUB }).wait(20).event(EventKind::Unblocked { channel: PUB });
    end(blocked().wait(2).confirm(m(1))).accepted(Liveness);
    end(blocked().wait(20).confirm(m(1))).rejected(Liveness, overdue);
}

#[test]
fn a_queue_with_a_majority_must_have_a_leader() {
    let stepped = || run().observe(N1, Observation::SteppedDown { group: GROUP, term: Term(1) });
    stepped().healed().wait(20).drain_failed().rejected(Liveness, "orders had no leader since");
    stepped().healed().observe(N2, leader(2)).wait(20).drained().accepted(Liveness);
    let killed = || run().down(N1, NodeDown::Killed).up(N1).observe(N1, recovered(1, None, (1, 1)));
    let late = killed().observe(N1, applied(1, 1, 10, 5)).healed().wait(20).drained();
    late.rejected(Liveness, "orders had no leader since");
}

#[test]
fn running_replicas_converge() {
    let behind = || run().observe(N1, applied(2, 1, 11, 6)).observe(N2, applied(2, 1, 11, 6)).healed();
    behind().wait(20).drained().rejected(Liveness, "n3, which is running, had applied only up to 1");
    behind().observe(N3, applied(2, 1, 11, 6)).wait(20).drained().accepted(Liveness);
    behind().observe(N3, snapshot(2, 1, 6)).wait(20).drained().accepted(Liveness);
    // Replicas need not have applied an entry from just before the end. A node that is down need not catch up.
    run().healed().wait(20).observe(N1, applied(2, 1, 11, 6)).drained().accepted(Liveness);
    behind().down(N3, NodeDown::Killed).wait(20).drained().accepted(Liveness);
}

#[test]
fn no_message_stays_assigned_to_a_process_that_is_gone() {
    let assigned = Observation::Assigned { group: GROUP, message: 1, owner: N3, channel: 1, consumer: None, count: 0 };
    let restarted = || {
        let story = run().observe(N1, assigned.clone()).down(N3, NodeDown::Killed).up(N3);
        story.observe(N3, applied(1, 1, 10, 5)).healed()
    };
    restarted().wait(20).drained().rejected(Liveness, "message 1 of orders is still assigned to a channel of n3");
    let requeued = Observation::Requeued { group: GROUP, message: 1 };
    restarted().observe(N1, requeued).wait(20).drained().accepted(Liveness);
    // The message was assigned after the restart, so the new process holds it.
    run()
        .down(N3, NodeDown::Killed)
        .up(N3)
        .observe(N3, applied(1, 1, 10, 5))
        .observe(N1, assigned.clone())
        .healed()
        .wait(20)
        .drained()
        .accepted(Liveness);
}

/// Returns a history in which n1 leads and n3 loses power while it holds message 1. Six seconds later, n1 applies an
/// entry with the effects `given_back`.
fn owner_down(given_back: &[Observation]) -> Story {
    let assigned = Observation::Assigned { group: GROUP, message: 1, owner: N3, channel: 1, consumer: None, count: 0 };
    let first: &[Observation] = &[enqueued(1), assigned];
    let story = apply_entries(story().observe(N1, opened()).observe(N1, leader(1)).put(m(1)), N1, &[first]);
    let story = given_back
        .iter()
        .fold(story.down(N3, NodeDown::PowerLost).wait(6), |story, fact| story.observe(N1, fact.clone()));
    story.observe(N1, applied(2, 1, 2, 2))
}

#[test]
fn the_leader_must_requeue_messages_held_by_a_dead_node() {
    let much_later = |story: Story| story.wait(30).observe(N1, committed(3, 1)).healed();
    let kept = "message 1 of orders still belonged to n3";
    much_later(owner_down(&[])).rejected(Liveness, kept);
    much_later(owner_down(&[requeued(1)])).has_verdict(Liveness, InvariantVerdict::Undecided);
    // No violation if n3 was down only briefly, has restarted, or the group had no continuous leader.
    owner_down(&[]).observe(N1, committed(3, 1)).healed().has_verdict(Liveness, InvariantVerdict::Undecided);
    much_later(owner_down(&[]).up(N3)).has_verdict(Liveness, InvariantVerdict::Undecided);
    let stepped = Observation::SteppedDown { group: GROUP, term: Term(1) };
    much_later(owner_down(&[]).observe(N1, stepped.clone())).has_verdict(Liveness, InvariantVerdict::Undecided);
    let elected_late = owner_down(&[]).observe(N1, stepped).wait(25).observe(N2, leader(2));
    elected_late.observe(N2, committed(3, 2)).healed().has_verdict(Liveness, InvariantVerdict::Undecided);
}

#[test]
fn the_requeue_deadline_excludes_time_while_the_leader_is_slowed() {
    let kept = "message 1 of orders still belonged to n3";
    let commit = |story: Story, index| story.observe(N1, committed(index, 1));
    let slowed = |story: Story, node| story.event(EventKind::Slowed { node });
    let up_to_speed = |story: Story, node| story.event(EventKind::UpToSpeed { node });
    let held = |node| commit(slowed(owner_down(&[]), node).wait(16), 3);
    // Time does not count while the leader is paused or its clock is stopped, even if it commits during or just after
    // that period.
    let free = commit(up_to_speed(held(N1), N1), 4);
    free.healed().has_verdict(Liveness, InvariantVerdict::Undecided);
    commit(up_to_speed(held(N1), N1).wait(12), 4).healed().rejected(Liveness, kept);
    // Slowing a follower does not excuse the leader.
    held(N2).healed().rejected(Liveness, kept);
}

/// Returns a healed history in which con-1 consumes one message on channel 7 of n1 and acks it if `credit_back`. The
/// queue then applies the effects `dropped`.
fn consuming(dropped: &[Observation], credit_back: bool) -> Story {
    consumed(dropped, credit_back).healed().wait(20)
}

fn consumed(dropped: &[Observation], credit_back: bool) -> Story {
    let channel_opened = Observation::ChannelOpened { channel: 7, client: "con-1:51".to_owned() };
    let channel = ChannelId(9);
    let attached =
        Observation::ConsumerAttached { group: GROUP, owner: N1, channel: 7, consumer: 1, prefetch: Some(1) };
    let story = [N1, N2, N3].into_iter().fold(story(), |story, node| story.observe(node, opened()));
    let story = story.observe(N1, leader(1)).observe(N1, channel_opened).opened(2, channel, N1).subscribe(channel, 1);
    let first: &[Observation] = &[attached, enqueued(1), assigned(1, 7, Some(1), 0)];
    let story = apply_entries(story, N1, &[first]).put(m(1)).observe(N1, delivered(1, 7, 0, 1)).deliver(channel, m(1));
    let story = if credit_back { story.ack(channel, 1) } else { story };
    let story = dropped.iter().fold(story.observe(N1, settled(1)), |story, fact| story.observe(N1, fact.clone()));
    let story = story.observe(N1, applied(2, 1, 2, 2));
    [N2, N3].into_iter().fold(story, |story, node| story.observe(node, snapshot(2, 1, 2)))
}

#[test]
fn a_connected_consumer_with_credit_must_stay_attached() {
    let detached = Observation::ConsumerDetached { group: GROUP, owner: N1, channel: 7, consumer: 1 };
    let again = Observation::ConsumerAttached { group: GROUP, owner: N1, channel: 7, consumer: 1, prefetch: None };
    let dropped = [detached.clone()];
    consuming(&dropped, true).drained().rejected(Liveness, "con-1 consumed from orders through n1");
    consuming(&[], true).drained().accepted(Liveness);
    consuming(&[detached, again], true).drained().accepted(Liveness);
    // The consumer has no prefetch credit left.
    consuming(&dropped, false).drained().accepted(Liveness);
    // The consumer was detached just before the deadline, so its node may not know yet.
    let late = |after| {
        let story =
            consumed(&[], true).healed().wait(after).observe(N1, dropped[0].clone()).observe(N1, applied(3, 1, 3, 3));
        [N2, N3].into_iter().fold(story, |story, node| story.observe(node, snapshot(3, 1, 3))).wait(20).drained()
    };
    late(9).accepted(Liveness);
    late(2).rejected(Liveness, "con-1 consumed from orders through n1");
}

#[test]
fn a_revoked_consumer_must_be_attached_at_the_end_of_a_long_load() {
    let detached = Observation::ConsumerDetached { group: GROUP, owner: N1, channel: 7, consumer: 1 };
    let revoked = Observation::Revoked { group: GROUP, owner: N1, channel: 7 };
    let again = Observation::ConsumerAttached { group: GROUP, owner: N1, channel: 7, consumer: 1, prefetch: None };
    let dropped = [detached, revoked];
    // The client leaves right after the heal, so only the end of the load can show the stall.
    let is_reported = |story: Story| {
        let result = story.healed().lost(ChannelId(9)).drained().result(Liveness);
        violated_check(&result) == Some(LivenessCheck::DetachedConsumer)
    };
    assert!(is_reported(consumed(&dropped, true).wait(6)));
    assert!(!is_reported(consumed(&[&dropped[..], &[again]].concat(), true).wait(6)));
    assert!(!is_reported(consumed(&dropped, false).wait(6)));
    assert!(!is_reported(consumed(&dropped, true).begin_fault(&[Victim::Node(N1)]).wait(2).end_fault().wait(4)));
    assert!(!is_reported(consumed(&dropped, true).event(EventKind::Blocked { channel: ChannelId(9) }).wait(6)));
}

#[test]
fn a_group_that_one_node_has_closed_must_still_have_a_leader_and_be_kept() {
    let closed = |story: Story, node| story.observe(node, Observation::GroupClosed { group: GROUP });
    let stepped = || run().observe(N1, Observation::SteppedDown { group: GROUP, term: Term(1) });
    let end = |story: Story| story.healed().wait(20).drained();
    end(closed(stepped(), N2)).rejected(Liveness, "orders had no leader since");
    // The other members restarted, and learned of the deletion before they reopened the group.
    let restarted =
        || [N1, N3].into_iter().fold(stepped(), |it, node| it.observe(node, Observation::Started { incarnation: 2 }));
    end(closed(restarted(), N2)).accepted(Liveness);
    end(closed(restarted().observe(N3, opened()), N2)).rejected(Liveness, "orders had no leader since");
    // The leader closed the group.
    end(closed(run(), N1)).rejected(Liveness, "orders had no leader since");
    end(closed(run(), N2)).rejected(Liveness, "n2, which is running, had applied only up to 0");
    // The log records that the queue was deleted, so the other replicas need no leader.
    let ended = stepped().observe(N1, Observation::QueueEnded { group: GROUP });
    end(closed(ended, N1)).accepted(Liveness);
    // All nodes closed the group, which means that the queue was deleted.
    end([N1, N2, N3].into_iter().fold(stepped(), closed)).accepted(Liveness);
}

#[test]
fn the_time_for_which_a_publisher_is_blocked_extends_the_bound() {
    let confirmed = |story: Story| story.wait(3).confirm(m(1)).wait(20).drained();
    let published = || story().publish(m(1)).healed();
    let blocked =
        published().event(EventKind::Blocked { channel: PUB }).wait(3).event(EventKind::Unblocked { channel: PUB });

    confirmed(blocked).accepted(Invariant::Liveness);
    confirmed(published().wait(3)).rejected(Invariant::Liveness, "[liveness/unanswered-publish]");
}
