//! Tests that a commit needs a majority of voters and that membership changes happen one at a time.

use Invariant::{Liveness, NoConfirmedLoss, Quorum};
use ferret_events::conditions::Broker;
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

const N4: NodeId = NodeId(4);

fn members(index: u64, voters: &[NodeId], learners: &[NodeId]) -> Observation {
    let voters = voters.to_vec();
    let learners = learners.to_vec();
    Observation::Members { group: GROUP, index: LogIndex(index), voters: voters.into(), learners: learners.into() }
}

fn change(index: u64, term: u64) -> Observation {
    Observation::ChangeBegan { group: GROUP, index: LogIndex(index), term: Term(term) }
}

/// Returns a history in which n1 leads and all nodes agree on voters n1, n2, n3 and learner n4.
fn with_leader() -> Story {
    let story = [N1, N2, N3, N4]
        .into_iter()
        .fold(story(), |story, node| story.observe(node, opened()).observe(node, members(0, &[N1, N2, N3], &[N4])));
    story.observe(N1, leader(1)).observe(N1, appended(1, 1, 10))
}

#[test]
fn an_entry_is_committed_when_a_majority_of_the_voters_has_it() {
    with_leader().observe(N1, committed(1, 1)).rejected(Quorum, "n2, n3 lacked it");
    // A learner does not count.
    with_leader()
        .observe(N4, appended(1, 1, 10))
        .observe(N1, committed(1, 1))
        .rejected(Quorum, "of its voters n1, n2, n3");
    with_leader().observe(N2, appended(1, 1, 10)).observe(N1, committed(1, 1)).accepted(Quorum);
    // A different entry at the same index does not count toward the majority.
    with_leader().observe(N2, appended(1, 2, 11)).observe(N1, committed(1, 1)).rejected(Quorum, "n2, n3 lacked it");
}

#[test]
fn a_commit_uses_the_membership_at_that_time() {
    let grown = |story: Story| story.observe(N1, members(1, &[N1, N2, N3, N4], &[]));
    let two = |story: Story| {
        story.observe(N1, appended(2, 1, 20)).observe(N2, appended(1, 1, 10)).observe(N2, appended(2, 1, 20))
    };
    two(with_leader()).observe(N1, committed(2, 1)).accepted(Quorum);
    grown(two(with_leader())).observe(N1, committed(2, 1)).rejected(Quorum, "of its voters n1, n2, n3, n4");
    grown(two(with_leader()))
        .observe(N4, appended(1, 1, 10))
        .observe(N4, appended(2, 1, 20))
        .observe(N1, committed(2, 1))
        .accepted(Quorum);
}

#[test]
fn a_leader_of_ra_that_removes_itself_needs_half_of_the_other_voters() {
    let leaving = |broker| {
        let mut story = with_leader().observe(N1, members(1, &[N2, N3], &[]));
        story.history.conditions.broker = broker;
        story
    };
    let with_n2 = |broker| leaving(broker).observe(N2, appended(1, 1, 10)).observe(N1, committed(1, 1));
    let rabbitmq = Broker::RabbitMq(Some((4, 3)));

    with_n2(rabbitmq).accepted(Quorum);
    with_n2(Broker::Warren).rejected(Quorum, "n3 lacked it");
    leaving(rabbitmq).observe(N1, committed(1, 1)).rejected(Quorum, "n2, n3 lacked it");
}

#[test]
fn a_follower_that_learns_late_what_is_committed_proves_nothing() {
    let story = with_leader().observe(N2, appended(1, 1, 10)).observe(N1, committed(1, 1));
    // n3 learns of the commit later, without having the entry.
    story.observe(N3, members(0, &[N1, N2, N3], &[N4])).observe(N3, committed(1, 1)).accepted(Quorum);
}

#[test]
fn replicas_agree_on_the_membership_at_each_index() {
    let reported = |by_n2: &[NodeId]| {
        with_leader().observe(N1, members(1, &[N1, N2], &[N3, N4])).observe(N2, members(1, by_n2, &[N3, N4]))
    };
    reported(&[N1, N2]).accepted(Quorum);
    reported(&[N1]).rejected(Quorum, "for entry 1 of orders, n1 reported voters n1, n2");
}

#[test]
fn replicas_of_ra_agree_on_the_members_of_an_entry_and_not_of_a_snapshot() {
    let disagree = |mut story: Story| {
        story.history.conditions.broker = Broker::RabbitMq(Some((4, 3)));
        story.observe(N1, members(1, &[N1, N3], &[])).observe(N2, members(1, &[N1, N2, N3], &[]))
    };
    disagree(with_leader()).accepted(Quorum);
    disagree(with_leader().observe(N2, appended(1, 1, 10))).rejected(Quorum, "for entry 1 of orders");
}

#[test]
fn a_leader_begins_no_change_before_the_one_before_is_applied() {
    let begun = || with_leader().observe(N1, change(2, 1)).observe(N1, appended(2, 1, 20));
    begun().observe(N1, change(3, 1)).rejected(Quorum, "another one (entry 2");
    begun().observe(N1, applied(2, 1, 20, 5)).observe(N1, change(3, 1)).accepted(Quorum);
    // A pending change that is not in the new leader's log does not block its next change.
    begun().observe(N2, leader(2)).observe(N2, appended(1, 2, 30)).observe(N2, change(2, 2)).accepted(Quorum);
}

#[test]
fn a_group_whose_voters_are_down_or_wiped_is_not_recoverable() {
    let run = |voters: &[NodeId]| {
        let story = [N1, N2, N3]
            .into_iter()
            .fold(story(), |story, node| story.observe(node, opened()).observe(node, members(1, voters, &[])));
        story.put(m(1))
    };
    let gone = |voters: &[NodeId]| run(voters).down(N1, NodeDown::PowerLost).healed().wait(20).drain_failed();
    gone(&[N1]).has_verdict(Liveness, InvariantVerdict::NotRecoverable);
    gone(&[N1, N2, N3]).rejected(Liveness, "had no leader");
    let wiped = |voters: &[NodeId]| run(voters).wiped(N1).healed().wait(20).drained();
    wiped(&[N1]).has_verdict(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
    wiped(&[N1, N2, N3]).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
}

/// Records that n3 loses fsynced data and restarts with an empty log.
fn lose_n3_data(story: Story) -> Story {
    let story = story.down(N3, NodeDown::PowerLost).event(EventKind::SyncedDataLost { node: N3 });
    story.up(N3).observe(N3, opened()).observe(N3, recovered(1, None, (0, 0)))
}

#[test]
fn a_disk_that_is_lost_later_excuses_nothing_before() {
    let alone = || with_leader().observe(N1, committed(1, 1));
    lose_n3_data(alone().wait(18)).rejected(Quorum, "n2, n3 lacked it");
    // The leader may count an entry that n3 acknowledged before its data loss.
    lose_n3_data(with_leader().observe(N3, appended(1, 1, 10))).observe(N1, committed(1, 1)).accepted(Quorum);
}

#[test]
fn a_voter_with_data_loss_counts_only_for_entries_it_once_had() {
    let then = |story: Story| story.observe(N1, appended(2, 1, 20)).observe(N1, committed(2, 1));
    let had = |last| (1..=last).fold(with_leader(), |story, index| story.observe(N3, appended(index, 1, index * 10)));
    then(lose_n3_data(had(1))).rejected(Quorum, "n2, n3 lacked it");
    then(lose_n3_data(had(2))).accepted(Quorum);
    // Once n3 has caught up, only its current log counts.
    let whole = Observation::Whole { group: GROUP, index: LogIndex(1) };
    then(lose_n3_data(had(2)).observe(N3, whole)).rejected(Quorum, "n2, n3 lacked it");
}

#[test]
fn a_voter_change_reply_must_match_the_membership() {
    let reported = |story: Story, node, votes| story.event(EventKind::VoterChanged { queue: ORDERS, node, votes });
    reported(with_leader(), N2, false).rejected(Quorum, "that n2 no longer votes in orders");
    reported(with_leader().observe(N1, members(1, &[N1, N3], &[N2, N4])), N2, false).accepted(Quorum);
    reported(with_leader(), N4, true).rejected(Quorum, "that n4 votes in orders");
    reported(with_leader().observe(N1, members(1, &[N1, N2, N3, N4], &[])), N4, true).accepted(Quorum);
    // The queue was deleted before the reply arrived, so there is no membership to compare.
    let gone = [N1, N2, N3]
        .into_iter()
        .fold(with_leader(), |story, node| story.observe(node, Observation::GroupClosed { group: GROUP }));
    reported(gone, N4, true).accepted(Quorum);
}

#[test]
fn a_voter_change_reply_may_be_stale_after_a_concurrent_change() {
    let asked = |story: Story| story.event(EventKind::FaultBegan { fault: 0 });
    let answered = |story: Story| {
        let answer = EventKind::VoterChanged { queue: ORDERS, node: N4, votes: true };
        story.event(answer).event(EventKind::FaultEnded { fault: 0 })
    };
    let grown = |story: Story| story.observe(N1, members(1, &[N1, N2, N3, N4], &[]));
    let removed = |story: Story| story.observe(N1, members(2, &[N1, N2, N3], &[]));
    answered(removed(grown(asked(with_leader())))).accepted(Quorum);
    answered(asked(removed(grown(with_leader())))).rejected(Quorum, "that n4 votes in orders");
}
