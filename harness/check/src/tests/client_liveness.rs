//! Tests that, without faults, nodes must accept connections, keep them open and deliver messages.

use Invariant::Liveness;
use ferret_events::{Change, ChangeId, ChangeOutcome};
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

/// The client-side id of the channel that n1 numbers 7.
const CHANNEL: ChannelId = ChannelId(9);

/// Returns a history in which n1 leads, con-1 consumes on `CHANNEL`, and all replicas then apply `entries`.
fn consuming(entries: &[&[Observation]]) -> Story {
    let channel_opened = Observation::ChannelOpened { channel: 7, client: "con-1:51".to_owned() };
    let consumer = Observation::ConsumerAttached { group: GROUP, owner: N1, channel: 7, consumer: 1, prefetch: None };
    let story = story()
        .observe(N1, opened())
        .observe(N1, leader(1))
        .observe(N1, channel_opened)
        .opened(2, CHANNEL, N1)
        .subscribe(CHANNEL, 0);
    let attached: &[Observation] = &[consumer];
    let entries = [&[attached], entries].concat();
    apply_entries(apply_entries(apply_entries(story, N2, &entries), N3, &entries), N1, &entries)
}

fn given(message: u64) -> Observation {
    assigned(message, 7, Some(1), 0)
}

fn sent(story: Story, message: u64, tag: u64) -> Story {
    story.put(m(message)).observe(N1, delivered(message, 7, 0, tag)).deliver(CHANNEL, m(message)).ack(CHANNEL, tag)
}

/// Ends the history with a heal, a 20 s wait and a complete drain.
fn end(story: Story) -> Story {
    story.healed().wait(20).drained()
}

#[test]
fn a_message_that_is_given_to_a_consumer_and_not_sent_to_it_is_reported() {
    let two = || consuming(&[&[enqueued(2), given(1), given(2)]]);
    // n1 skipped message 1 and sent message 2.
    end(sent(two(), 2, 1)).rejected(Liveness, "but n1 never sent it, although it sent message 2");
    // n1 sent neither message, although the channel stayed open.
    end(two()).rejected(Liveness, "but n1 never sent it, and the channel stayed open");
    let both = |story: Story| {
        let story = sent(sent(story, 1, 1), 2, 2);
        [N1, N2, N3].into_iter().fold(story, |story, node| {
            story.observe(node, settled(1)).observe(node, settled(2)).observe(node, applied(3, 1, 3, 3))
        })
    };
    end(both(two())).accepted(Liveness);
    // The client disconnected before the deliveries were due.
    end(two().lost(CHANNEL)).has_verdict(Liveness, InvariantVerdict::Holds);
}

#[test]
fn a_message_that_was_sent_before_another_and_did_not_arrive_is_reported() {
    let story = || consuming(&[&[enqueued(2), given(1), given(2)]]).put(m(1)).observe(N1, delivered(1, 7, 0, 1));
    let lost = |mut story: Story| {
        story.tags.insert(CHANNEL, 1);
        story.put(m(2)).observe(N1, delivered(2, 7, 0, 2)).deliver(CHANNEL, m(2)).lost(CHANNEL)
    };
    end(lost(story())).rejected(Liveness, "it never arrived, although tag 2, sent after it, did");
    end(lost(story().deliver(CHANNEL, m(1)))).accepted(Liveness);
}

#[test]
fn assignments_before_a_restart_do_not_apply_to_a_reused_channel_number() {
    let attach = || Observation::ConsumerAttached { group: GROUP, owner: N1, channel: 7, consumer: 1, prefetch: None };
    let detach = || Observation::ConsumerDetached { group: GROUP, owner: N1, channel: 7, consumer: 1 };
    let then = |attached_before: bool| {
        let entry = |story: Story, index, facts: &[Observation]| {
            let story = facts.iter().fold(story, |story, fact| story.observe(N2, fact.clone()));
            story.observe(N2, applied(index, 1, index, index))
        };
        let mut story = story().observe(N2, opened()).observe(N2, leader(1));
        if attached_before {
            story = entry(story, 1, &[attach()]);
        }
        let observed = Observation::ChannelOpened { channel: 7, client: "con-1:52".to_owned() };
        story = story.down(N1, NodeDown::Killed).up(N1).wait(9).observe(N1, observed).opened(2, CHANNEL, N1);
        story = story.subscribe(CHANNEL, 0);
        if !attached_before {
            story = entry(story, 1, &[attach()]);
        }
        story = entry(story.put(m(1)).put(m(2)), 2, &[enqueued(1), given(1)]);
        let again = assigned(1, 7, Some(1), 1);
        story = entry(story, 3, &[enqueued(2), detach(), requeued(1), attach(), again, given(2)]);
        story = story.observe(N1, delivered(1, 7, 1, 1)).redeliver(CHANNEL, m(1)).ack(CHANNEL, 1);
        story = story.observe(N1, delivered(2, 7, 0, 2)).deliver(CHANNEL, m(2)).ack(CHANNEL, 2);
        story = entry(story, 4, &[settled(1), settled(2)]);
        let everywhere = [N1, N3].into_iter().flat_map(|node| (1..=4).map(move |index| (node, index)));
        end(everywhere.fold(story, |story, (node, index)| story.observe(node, applied(index, 1, index, index))))
    };
    then(false).rejected(Liveness, "message 1 of orders was given to con-1");
    then(true).accepted(Liveness);
}

#[test]
fn a_connection_that_is_lost_without_a_fault_is_reported() {
    let lost = |story: Story| story.lost_with(CHANNEL, "end of stream");
    end(lost(consuming(&[]))).rejected(Liveness, "con-1 lost channel 9 to n1");
    end(consuming(&[]).lost_with(CHANNEL, "done consuming")).accepted(Liveness);
    let hit = |victim| end(lost(consuming(&[]).begin_fault(&[victim]).end_fault().wait(3)));
    hit(Victim::Node(N1)).accepted(Liveness);
    hit(Victim::Client(ClientId(2))).accepted(Liveness);
    hit(Victim::Node(N2)).rejected(Liveness, "(end of stream), although no fault had affected either");
    // The close reason names a missing leader, so faults on other nodes can explain the disconnect.
    let leaderless = |story: Story| end(story.lost_with(CHANNEL, "541 - a queue has no leader within reach"));
    leaderless(consuming(&[]).begin_fault(&[Victim::Node(N2), Victim::Node(N3)]).end_fault().wait(3))
        .accepted(Liveness);
    leaderless(consuming(&[])).rejected(Liveness, "no fault had affected any node or client");
    // The crash of the client's node explains the disconnect.
    end(lost(consuming(&[]).down(N1, NodeDown::Killed).up(N1).observe(N1, leader(2)))).accepted(Liveness);
}

#[test]
fn only_a_lagging_node_may_disconnect_clients_for_lack_of_disk_space() {
    let disconnected =
        || consuming(&[]).lost_with(CHANNEL, "320 - this node's disk has no room to catch up with a queue");
    end(disconnected().observe(N1, snapshot(1, 1, 7))).accepted(Liveness);
    end(disconnected().observe(N2, snapshot(1, 1, 7))).rejected(Liveness, "although no fault had affected either");
}

#[test]
fn no_fault_makes_a_delivery_tag_unknown() {
    let closed = |reason| end(consuming(&[]).begin_fault(&[Victim::Node(N1)]).end_fault().lost_with(CHANNEL, reason));
    closed("406 - unknown delivery tag 3").rejected(Liveness, "settled only valid delivery tags");
    closed("end of stream").accepted(Liveness);
}

#[test]
fn a_commit_is_answered_once_its_settle_is_applied() {
    let acked = || sent(consuming(&[&[enqueued(1), given(1)]]), 1, 1);
    let applies = |story: Story| story.observe(N1, settled(1)).observe(N1, applied(3, 1, 3, 3));
    let committed = EventKind::SettleCommitted { channel: CHANNEL, tag: 1 };
    applies(acked()).event(committed.clone()).accepted(Invariant::SettleApplied);
    applies(acked().event(committed)).rejected(Invariant::SettleApplied, "had not applied that yet");
}

#[test]
fn a_consumer_that_has_ended_gets_nothing() {
    let ended = || consuming(&[]).put(m(1)).event(EventKind::Unsubscribed { channel: CHANNEL, queue: ORDERS });
    ended().deliver(CHANNEL, m(1)).rejected(Invariant::Prefetch, "its consumer had ended");
    ended().subscribe(CHANNEL, 5).deliver(CHANNEL, m(1)).accepted(Invariant::Prefetch);
}

#[test]
fn a_single_active_consumer_queue_must_deliver_if_all_consumers_have_credit() {
    let waiting = |prefetch| {
        let other = Observation::ConsumerAttached { group: GROUP, owner: N2, channel: 8, consumer: 1, prefetch };
        let mut story = consuming(&[&[other], &[enqueued(1)], &[Observation::QueueEnded { group: GROUP }]]);
        story.history.rules = vec![ferret_events::QueueRules { single_active: true, ..Default::default() }];
        end(story.lost(CHANNEL))
    };
    waiting(Some(1)).rejected(Liveness, "but the message was not assigned");
    waiting(Some(0)).accepted(Liveness);
}

#[test]
fn only_a_snapshot_explains_a_lost_no_ack_get_reply() {
    let closed = |story: Story| end(story.lost_with(CHANNEL, "405 - queue 'orders' may have answered with a message"));
    closed(consuming(&[]).observe(N1, snapshot(1, 1, 1))).accepted(Liveness);
    closed(consuming(&[]).observe(N1, snapshot(1, 1, 1)).wait(6)).rejected(Liveness, "although no fault had affected");
    closed(consuming(&[]).observe(N2, snapshot(1, 1, 1))).rejected(Liveness, "although no fault had affected");
}

#[test]
fn only_a_fault_explains_a_confirm_timeout() {
    let timed_out = |story: Story| {
        let story = story.publish(m(1)).wait(6).outcome(m(1), PublishOutcome::Unknown);
        end(story.lost_with(PUB, "no outcome within 6s"))
    };
    timed_out(consuming(&[])).rejected(Liveness, "pub-1 lost channel 0 to n1");
    timed_out(consuming(&[]).begin_fault(&[Victim::Node(N3)]).end_fault()).accepted(Liveness);
}

#[test]
fn recent_blocking_explains_a_confirm_timeout() {
    let timed_out = |held, free| {
        let story = consuming(&[]).publish(m(1)).event(EventKind::Blocked { channel: PUB }).wait(held);
        let story = story.event(EventKind::Unblocked { channel: PUB }).wait(free);
        end(story.outcome(m(1), PublishOutcome::Unknown).lost_with(PUB, "no outcome within 7s"))
    };
    timed_out(6, 1).accepted(Liveness);
    timed_out(1, 6).rejected(Liveness, "pub-1 lost channel 0 to n1");
}

#[test]
fn a_node_that_runs_and_takes_no_clients_after_the_heal_is_reported() {
    let drain = |asked: &[NodeId]| {
        let story = consuming(&[]).lost(CHANNEL).healed().wait(6).event(EventKind::DrainBegan);
        let polled = (20..).zip(asked).fold(story, |story, (channel, node)| {
            let channel = ChannelId(channel);
            story.opened(3, channel, *node).get(channel).get_empty(channel).lost_with(channel, "found empty")
        });
        polled.wait(10).drain_failed()
    };
    drain(&[N1, N3]).rejected(Liveness, "n2 was running but accepted no channel from");
    drain(&[N1, N2, N3]).has_verdict(Liveness, InvariantVerdict::Undecided);
}

#[test]
fn a_get_without_an_answer_after_the_heal_is_reported() {
    let drain = |answered: bool| {
        let story = consuming(&[]).lost(CHANNEL).healed().wait(6).event(EventKind::DrainBegan);
        let asked = [(20, N1), (21, N2), (22, N3)]
            .into_iter()
            .fold(story, |story, (channel, node)| story.opened(3, ChannelId(channel), node).get(ChannelId(channel)));
        let observed = if answered { asked.get_empty(ChannelId(20)) } else { asked.wait(5) };
        let observed = observed.get_empty(ChannelId(21)).get_empty(ChannelId(22));
        observed.lost_with(ChannelId(20), "not found empty yet").wait(10).drain_failed()
    };
    drain(false).rejected(Liveness, "con-2 asked orders through n1 for a message");
    drain(true).has_verdict(Liveness, InvariantVerdict::Undecided);
}

#[test]
fn a_missing_queue_closes_a_channel_only_after_a_delete() {
    let answer = "404 NOT_FOUND - no queue 'orders' in vhost '/'";
    end(consuming(&[]).lost_with(CHANNEL, answer)).rejected(Liveness, "con-1 lost channel 9 to n1");
    let change = Change::DeleteQueue { queue: ORDERS, if_empty: false, if_unused: false };
    let asked = EventKind::ChangeAsked { id: ChangeId(0), client: ClientId(3), change };
    let done = EventKind::ChangeAnswered { id: ChangeId(0), outcome: ChangeOutcome::Done };
    end(consuming(&[]).event(asked).event(done).lost_with(CHANNEL, answer)).accepted(Liveness);
}

#[test]
fn under_a_shared_prefetch_only_an_older_message_may_pass_one_that_waits() {
    let passed = |waits, passes, shared: bool| {
        let ended = Observation::QueueEnded { group: GROUP };
        let story = consuming(&[&[enqueued(2), given(waits), given(passes)], &[ended]]);
        let prefetch = shared.then_some(EventKind::SharedPrefetch { channel: CHANNEL, prefetch: 1 });
        let story = sent(prefetch.into_iter().fold(story, Story::event), passes, 1);
        end(story.lost_with(CHANNEL, "done consuming"))
    };
    passed(2, 1, true).accepted(Liveness);
    passed(2, 1, false).rejected(Liveness, "never sent it, although it sent message 1");
    passed(1, 2, true).rejected(Liveness, "never sent it, although it sent message 2");
}

#[test]
fn messages_of_a_deleted_queue_need_no_delivery() {
    end(consuming(&[&[enqueued(1)]])).rejected(Liveness, "but the message was not assigned");
    end(consuming(&[&[enqueued(1), Observation::QueueEnded { group: GROUP }]])).accepted(Liveness);
}

#[test]
fn a_message_need_not_be_sent_if_its_queue_is_deleted_before_that_is_due() {
    let deleted_after = |seconds| {
        let story = consuming(&[&[enqueued(1), given(1)]]).wait(seconds);
        let ends = |story: Story, node| {
            story.observe(node, Observation::QueueEnded { group: GROUP }).observe(node, applied(3, 1, 3, 3))
        };
        end([N1, N2, N3].into_iter().fold(story, ends))
    };
    deleted_after(1).accepted(Liveness);
    deleted_after(30).rejected(Liveness, "but n1 never sent it, and the channel stayed open");
}

/// Returns a history in which con-1 holds a delivery unacked for `seconds`. The consumer timeout is 10 s.
fn holding_unacked(seconds: u64) -> Story {
    let mut story = consuming(&[&[enqueued(1), given(1)]]);
    story.history.consumer_timeout_ms = Some(10_000);
    story.put(m(1)).observe(N1, delivered(1, 7, 0, 1)).deliver(CHANNEL, m(1)).wait(seconds)
}

#[test]
fn the_consumer_timeout_closes_only_the_offending_channel() {
    const ANSWER: &str = "406 delivery acknowledgement on channel 1 timed out";
    end(holding_unacked(20)).rejected(Liveness, "and left it unacked for");
    end(holding_unacked(11).lost_with(CHANNEL, ANSWER)).has_verdict(Liveness, InvariantVerdict::Holds);
    // One channel's consumer timeout does not justify closing another channel later.
    let other = ChannelId(10);
    let later = holding_unacked(11).opened(2, other, N1).lost_with(CHANNEL, ANSWER).wait(1).lost_with(other, ANSWER);
    end(later).rejected(Liveness, "lost channel 10");
    // The channel was closed well before the consumer timeout.
    end(holding_unacked(2).lost_with(CHANNEL, ANSWER)).rejected(Liveness, "although no fault had affected either");
    // An unacked delivery justifies the close from half the timeout on, to allow for network delay. An acked delivery
    // never does.
    end(holding_unacked(5).lost_with(CHANNEL, ANSWER)).has_verdict(Liveness, InvariantVerdict::Holds);
    end(holding_unacked(1).ack(CHANNEL, 1).wait(4).lost_with(CHANNEL, ANSWER)).rejected(Liveness, "although no fault");
}

#[test]
fn the_consumer_timeout_ignores_revoked_deliveries() {
    let after = |seconds| {
        let facts = [
            Observation::Requeued { group: GROUP, message: 1 },
            Observation::Revoked { group: GROUP, owner: N1, channel: 7 },
            Observation::QueueEnded { group: GROUP },
            applied(3, 1, 3, 3),
        ];
        let observed = |story, node| facts.iter().fold(story, |story: Story, fact| story.observe(node, fact.clone()));
        end([N1, N2, N3].into_iter().fold(holding_unacked(seconds), observed))
    };
    after(5).has_verdict(Liveness, InvariantVerdict::Holds);
    after(20).rejected(Liveness, "and left it unacked for");
}

#[test]
fn waiting_for_a_faulted_queue_does_not_count_toward_the_consumer_timeout() {
    const ANSWER: &str = "406 delivery acknowledgement on channel 1 timed out";
    let channel = CHANNEL;
    let queue = ORDERS;
    let slow_queue = |story: Story| story.begin_fault(&[Victim::Node(N2), Victim::Node(N3)]).wait(10).end_fault();
    let subscribed = || holding_unacked(0).event(EventKind::Subscribed { channel, queue });
    let cancelled = slow_queue(subscribed().wait(8).event(EventKind::Cancel { channel, queue }));
    let cancelled = cancelled.event(EventKind::Unsubscribed { channel, queue });
    end(cancelled.lost_with(CHANNEL, ANSWER)).has_verdict(Liveness, InvariantVerdict::Holds);
    end(slow_queue(subscribed().wait(8)).lost_with(CHANNEL, ANSWER)).rejected(Liveness, "and left it unacked for");
}
