//! Tests which violations are excused when a voter loses fsynced data.

use Invariant::{CommittedStays, Liveness, NoConfirmedLoss, NoFreshDuplicate, OneLeaderPerTerm};
use ferret_record::InvariantVerdict;
use warren_platform::{LogIndex, Observation};

use super::*;

/// Returns a history in which n1 leads, n2 acknowledges entry 1 and a publish is confirmed. n2 then loses fsynced data
/// and restarts.
fn with_data_loss() -> Story {
    lose_n2_data(story())
}

fn lose_n2_data(story: Story) -> Story {
    let acknowledged = Observation::AppendAcknowledged { group: GROUP, term: Term(1), index: LogIndex(1) };
    let story = [N1, N2, N3].into_iter().fold(story, |story, node| story.observe(node, opened()));
    let story = story.observe(N1, leader(1)).put(m(1)).observe(N2, acknowledged).down(N2, NodeDown::PowerLost);
    story.event(EventKind::SyncedDataLost { node: N2 }).up(N2)
}

fn votes(candidate: NodeId) -> Observation {
    Observation::VoteGranted { group: GROUP, term: Term(2), candidate }
}

#[test]
fn loss_is_excused_if_a_voter_with_data_loss_elected_the_leader() {
    let lost = |story: Story| story.healed().wait(20).drained();
    let decided = lost(with_data_loss().observe(N2, votes(N3)).observe(N3, leader(2)));
    let result = decided.has_verdict(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
    let why = result.explanation.expect("the result has an explanation");
    assert!(why.contains("n3 was elected in term 2 of orders") && why.contains("with the vote of n2"), "{why}");
    lost(with_data_loss().observe(N2, leader(2))).has_verdict(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
}

#[test]
fn a_node_with_an_empty_disk_must_not_vote() {
    let lost = |story: Story| story.healed().wait(20).drained();
    let sessions = |first, second| {
        let started = |incarnation| Observation::Started { incarnation };
        let story = story().observe(N2, started(first));
        lost(lose_n2_data(story).observe(N2, started(second)).observe(N2, votes(N3)).observe(N3, leader(2)))
    };
    sessions(7, 8).has_verdict(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
    sessions(7, 1000).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
}

#[test]
fn a_lost_disk_alone_excuses_nothing() {
    let lost = |story: Story| story.healed().wait(20).drained();
    lost(with_data_loss()).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
    // The leader was elected without n2's vote.
    lost(with_data_loss().observe(N1, votes(N3)).observe(N3, leader(2)))
        .rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
    // n2 voted for a candidate that lost.
    lost(with_data_loss().observe(N2, votes(N3)).observe(N1, leader(2)))
        .rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
    // n2 had recovered the entry before it voted.
    let again = Observation::AppendAcknowledged { group: GROUP, term: Term(1), index: LogIndex(1) };
    let remembers =
        with_data_loss().observe(N2, recovered(1, None, (1, 1))).observe(N2, votes(N3)).observe(N3, leader(2));
    lost(remembers).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
    let whole = with_data_loss().observe(N2, again).observe(N2, votes(N3)).observe(N3, leader(2));
    lost(whole).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
}

#[test]
fn a_vote_after_data_loss_does_not_excuse_earlier_violations() {
    let twice = |story: Story| story.deliver(CON, m(1)).deliver(CON_2, m(1));
    let elects = |story: Story| story.observe(N2, votes(N3)).observe(N3, leader(2));
    let end = |story: Story| story.healed().wait(20).drained();
    let again = "pub-1/1 was delivered";
    end(elects(twice(with_data_loss()))).rejected(NoFreshDuplicate, again);
    end(twice(elects(with_data_loss()))).has_verdict(NoFreshDuplicate, InvariantVerdict::NotRecoverable);
    // The checker finds an excused violation first, but must still report the unexcused one.
    let other = |story: Story| story.put(m(2)).deliver(CON, m(2)).deliver(CON, m(2));
    end(twice(elects(other(with_data_loss())))).rejected(NoFreshDuplicate, "pub-1/2 was delivered");
    end(other(twice(elects(with_data_loss())))).has_verdict(NoFreshDuplicate, InvariantVerdict::NotRecoverable);
}

#[test]
fn majority_loss_does_not_excuse_earlier_violations() {
    let lose = |story: Story| story.wiped(N1).wiped(N2);
    let leaders = |story: Story| story.observe(N1, leader(1)).observe(N2, leader(1));
    let end = |story: Story| story.healed().wait(20).drained();
    end(lose(leaders(story()))).rejected(OneLeaderPerTerm, "n2 became its leader in the same term");
    // Empty disks do not excuse two leaders either, because a node with an empty disk must not vote.
    end(leaders(lose(story()))).rejected(OneLeaderPerTerm, "n2 became its leader in the same term");
    // n1 catches up before n2 loses its disk.
    let whole = |story: Story| {
        let whole = Observation::Whole { group: GroupId::META, index: LogIndex(3) };
        story.wiped(N1).observe(N1, whole).wiped(N2)
    };
    end(leaders(whole(story()))).rejected(OneLeaderPerTerm, "n2 became its leader in the same term");
    // The liveness bound had not expired when the majority was lost, so the pending publish is not a violation.
    let open = |story: Story| story.healed().wait(2).publish(m(1));
    lose(open(story())).wait(20).drained().has_verdict(Liveness, InvariantVerdict::NotRecoverable);
}

#[test]
fn terms_restart_only_if_all_initial_members_lost_their_disks() {
    let end = |story: Story| story.healed().wait(20).drained();
    let lost = || story().observe(N1, leader(1)).wiped(N1).wiped(N2);
    end(lost().wiped(N3).observe(N2, leader(1))).has_verdict(OneLeaderPerTerm, InvariantVerdict::Holds);
    end(lost().observe(N2, leader(1))).rejected(OneLeaderPerTerm, "n2 became its leader in the same term");
    let two = lost().wiped(N3).observe(N2, leader(1)).observe(N3, leader(1));
    end(two).rejected(OneLeaderPerTerm, "n3 became its leader in the same term");
    let whole = Observation::Whole { group: GroupId::META, index: LogIndex(3) };
    let one_is_back = lost().observe(N1, whole).wiped(N3).observe(N2, leader(1));
    end(one_is_back).rejected(OneLeaderPerTerm, "n2 became its leader in the same term");
}

#[test]
fn majority_loss_does_not_excuse_a_second_bootstrap_while_a_node_has_the_log() {
    let started = |incarnation| Observation::Started { incarnation };
    let old = || {
        let story = [N1, N2, N3].into_iter().fold(story(), |story, node| story.observe(node, opened()));
        story.observe(N1, started(7)).observe(N1, leader(1)).observe(N3, applied(1, 1, 1, 1)).wiped(N1).wiped(N2)
    };
    let back = |story: Story| story.observe(N1, started(1000)).wait(3);
    let leads =
        |story: Story| story.observe(N1, leader(1)).observe(N1, applied(1, 1, 2, 2)).healed().wait(20).drained();
    let rejected = leads(back(old())).rejected(CommittedStays, "bootstrapped orders again as its leader");
    assert!(rejected.explanation.is_some_and(|why| why.contains("although n3 had committed entries")));
    let excused = |story: Story| leads(story).has_verdict(CommittedStays, InvariantVerdict::NotRecoverable);
    // Excused: no reachable node could show n1 that the cluster already exists.
    excused(back(old().down(N3, NodeDown::Killed)).up(N3));
    excused(back(old().begin_fault(&[Victim::Node(N1)])).end_fault());
    excused(back(old().wiped(N3)));
    // Excused: n1 received log entries before it became leader.
    excused(back(old()).observe(N1, appended(1, 1, 1)));
}

/// Returns a history in which n2 is wiped. It was the only replica of `other`, and one of three of `orders`.
fn other_queue_destroyed(confirmed_in: &[QueueId]) -> Story {
    const OTHER_GROUP: GroupId = GroupId(3);
    let members = |group, voters: &[NodeId]| Observation::Members {
        group,
        index: LogIndex(1),
        voters: voters.into(),
        learners: [].into(),
    };

    let mut story = story()
        .observe(N1, opened())
        .observe(N1, members(GROUP, &[N1, N2, N3]))
        .observe(N2, Observation::GroupOpened { group: OTHER_GROUP, queue: "other".to_owned() })
        .observe(N2, members(OTHER_GROUP, &[N2]));
    for (sequence, queue) in (1..).zip(confirmed_in) {
        story = story.publish_to(*queue, m(sequence)).confirm(m(sequence));
    }
    story.wiped(N2).healed().wait(20)
}

#[test]
fn a_destroyed_queue_excuses_its_own_messages() {
    other_queue_destroyed(&[OTHER]).drained().has_verdict(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
}

#[test]
fn a_destroyed_queue_excuses_no_message_of_another_queue() {
    let result = other_queue_destroyed(&[OTHER, ORDERS]).drained().rejected(NoConfirmedLoss, "pub-1/2 was confirmed");
    assert_eq!(result.finding.cases, 1);
}

#[test]
fn an_intact_queue_is_judged_if_the_drain_found_it_empty_through_every_node() {
    let emptied_through = |nodes: &[NodeId]| {
        let mut story = other_queue_destroyed(&[ORDERS]).event(EventKind::DrainBegan);
        for (channel, node) in (10..).map(ChannelId).zip(nodes) {
            story = story.opened(3, channel, *node).get(channel).get_empty(channel);
        }
        story.drain_failed()
    };

    emptied_through(&[N1, N2, N3]).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
    emptied_through(&[N1, N2]).has_verdict(NoConfirmedLoss, InvariantVerdict::Undecided);
}

#[test]
fn an_earlier_pass_of_the_drain_counts_once_dead_connections_have_timed_out() {
    let last_pass_is_cut_short = |emptied_after: u64| {
        let mut story = other_queue_destroyed(&[ORDERS]).event(EventKind::DrainBegan).wait(emptied_after);
        for (channel, node) in (10..).map(ChannelId).zip([N1, N2, N3]) {
            story = story.opened(3, channel, node).get(channel).get_empty(channel);
        }
        story.event(EventKind::DrainBegan).wait(20).event(EventKind::Ended)
    };

    last_pass_is_cut_short(30).rejected(NoConfirmedLoss, "every intact queue");
    last_pass_is_cut_short(1).has_verdict(NoConfirmedLoss, InvariantVerdict::Undecided);
}

#[test]
fn a_destroyed_queue_excuses_a_duplicate_only_in_that_queue() {
    let duplicates_in = |queues: &[QueueId]| {
        let mut story = other_queue_destroyed(&[]);
        for (sequence, &queue) in (1..).zip(queues) {
            story = story.publish_to(queue, m(sequence)).confirm(m(sequence));
            for tag in [2 * sequence, 2 * sequence + 1] {
                let delivery = Delivery { message: Some(m(sequence)), redelivered: false, delivery_count: None, tag };
                story = story.event(EventKind::Deliver { channel: CON, queue, delivery });
            }
        }
        story.drained()
    };

    duplicates_in(&[OTHER]).has_verdict(NoFreshDuplicate, InvariantVerdict::NotRecoverable);
    duplicates_in(&[OTHER, ORDERS]).rejected(NoFreshDuplicate, "pub-1/2 was delivered");
}
