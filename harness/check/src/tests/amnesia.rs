//! Tests which violations are excused when a voter loses fsynced data.

use Invariant::{CommittedStays, Liveness, NoConfirmedLoss, NoFreshDuplicate, OneLeaderPerTerm};
use ferret_reports::InvariantVerdict;
use warren_platform::{LogIndex, Observation};

use super::*;

/// Returns a history in which n1 leads, n2 acknowledges entry 1 and a publish is confirmed. n2 then loses fsynced data
/// and restarts.
fn forgetful() -> Story {
    forgets(story())
}

fn forgets(story: Story) -> Story {
    let acknowledged = Observation::AppendAcknowledged { group: GROUP, term: Term(1), index: LogIndex(1) };
    let story = [N1, N2, N3].into_iter().fold(story, |story, node| story.tell(node, opened()));
    let story = story.tell(N1, leader(1)).put(m(1)).tell(N2, acknowledged).down(N2, NodeDown::PowerLost);
    story.event(EventKind::SyncedDataLost { node: N2 }).up(N2)
}

fn votes(candidate: NodeId) -> Observation {
    Observation::VoteGranted { group: GROUP, term: Term(2), candidate }
}

#[test]
fn a_leader_elected_by_a_voter_that_had_forgotten_excuses_what_is_lost() {
    let lost = |story: Story| story.healed().wait(20).drained();
    let decided = lost(forgetful().tell(N2, votes(N3)).tell(N3, leader(2)));
    let result = decided.is(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
    let why = result.explanation.expect("the result has an explanation");
    assert!(why.contains("n3 was elected in term 2 of orders") && why.contains("with the vote of n2"), "{why}");
    lost(forgetful().tell(N2, leader(2))).is(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
}

#[test]
fn a_node_that_sees_that_its_disk_is_empty_has_no_vote_to_give() {
    let lost = |story: Story| story.healed().wait(20).drained();
    let sessions = |first, second| {
        let started = |incarnation| Observation::Started { incarnation };
        let story = story().tell(N2, started(first));
        lost(forgets(story).tell(N2, started(second)).tell(N2, votes(N3)).tell(N3, leader(2)))
    };
    sessions(7, 8).is(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
    sessions(7, 1000).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
}

#[test]
fn a_lost_disk_alone_excuses_nothing() {
    let lost = |story: Story| story.healed().wait(20).drained();
    lost(forgetful()).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
    // The leader was elected without n2's vote.
    lost(forgetful().tell(N1, votes(N3)).tell(N3, leader(2))).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
    // n2 voted for a candidate that lost.
    lost(forgetful().tell(N2, votes(N3)).tell(N1, leader(2))).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
    // n2 had recovered the entry before it voted.
    let again = Observation::AppendAcknowledged { group: GROUP, term: Term(1), index: LogIndex(1) };
    let remembers = forgetful().tell(N2, recovered(1, None, (1, 1))).tell(N2, votes(N3)).tell(N3, leader(2));
    lost(remembers).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
    let whole = forgetful().tell(N2, again).tell(N2, votes(N3)).tell(N3, leader(2));
    lost(whole).rejected(NoConfirmedLoss, "pub-1/1 was confirmed");
}

#[test]
fn what_was_broken_before_the_forgetful_vote_is_not_excused_by_it() {
    let twice = |story: Story| story.fresh(CON, m(1)).fresh(CON_2, m(1));
    let elects = |story: Story| story.tell(N2, votes(N3)).tell(N3, leader(2));
    let end = |story: Story| story.healed().wait(20).drained();
    let again = "pub-1/1 was delivered";
    end(elects(twice(forgetful()))).rejected(NoFreshDuplicate, again);
    end(twice(elects(forgetful()))).is(NoFreshDuplicate, InvariantVerdict::NotRecoverable);
    // The checker finds an excused violation first, but must still report the unexcused one.
    let other = |story: Story| story.put(m(2)).fresh(CON, m(2)).fresh(CON, m(2));
    end(twice(elects(other(forgetful())))).rejected(NoFreshDuplicate, "pub-1/2 was delivered");
    end(other(twice(elects(forgetful())))).is(NoFreshDuplicate, InvariantVerdict::NotRecoverable);
}

#[test]
fn what_was_broken_before_a_majority_was_lost_is_not_excused_by_it() {
    let lose = |story: Story| story.wiped(N1).wiped(N2);
    let leaders = |story: Story| story.tell(N1, leader(1)).tell(N2, leader(1));
    let end = |story: Story| story.healed().wait(20).drained();
    end(lose(leaders(story()))).rejected(OneLeaderPerTerm, "n2 became its leader in the same term");
    // Empty disks do not excuse two leaders either, because a node with an empty disk must not vote.
    end(leaders(lose(story()))).rejected(OneLeaderPerTerm, "n2 became its leader in the same term");
    // n1 catches up before n2 loses its disk.
    let whole = |story: Story| {
        let whole = Observation::Whole { group: GroupId::META, index: LogIndex(3) };
        story.wiped(N1).tell(N1, whole).wiped(N2)
    };
    end(leaders(whole(story()))).rejected(OneLeaderPerTerm, "n2 became its leader in the same term");
    // The liveness bound had not expired when the majority was lost, so the pending publish is not a violation.
    let open = |story: Story| story.healed().wait(2).publish(m(1));
    lose(open(story())).wait(20).drained().is(Liveness, InvariantVerdict::NotRecoverable);
}

#[test]
fn founders_that_all_lost_their_disks_count_terms_anew_with_one_leader_in_each() {
    let end = |story: Story| story.healed().wait(20).drained();
    let lost = || story().tell(N1, leader(1)).wiped(N1).wiped(N2);
    end(lost().wiped(N3).tell(N2, leader(1))).is(OneLeaderPerTerm, InvariantVerdict::Holds);
    end(lost().tell(N2, leader(1))).rejected(OneLeaderPerTerm, "n2 became its leader in the same term");
    let two = lost().wiped(N3).tell(N2, leader(1)).tell(N3, leader(1));
    end(two).rejected(OneLeaderPerTerm, "n3 became its leader in the same term");
    let whole = Observation::Whole { group: GroupId::META, index: LogIndex(3) };
    let one_is_back = lost().tell(N1, whole).wiped(N3).tell(N2, leader(1));
    end(one_is_back).rejected(OneLeaderPerTerm, "n2 became its leader in the same term");
}

#[test]
fn a_lost_majority_does_not_excuse_a_new_beginning_beside_a_node_that_has_the_log() {
    let started = |incarnation| Observation::Started { incarnation };
    let old = || {
        let story = [N1, N2, N3].into_iter().fold(story(), |story, node| story.tell(node, opened()));
        story.tell(N1, started(7)).tell(N1, leader(1)).tell(N3, applied(1, 1, 1, 1)).wiped(N1).wiped(N2)
    };
    let back = |story: Story| story.tell(N1, started(1000)).wait(3);
    let leads = |story: Story| story.tell(N1, leader(1)).tell(N1, applied(1, 1, 2, 2)).healed().wait(20).drained();
    let rejected = leads(back(old())).rejected(CommittedStays, "bootstrapped orders again as its leader");
    assert!(rejected.explanation.is_some_and(|why| why.contains("although n3 had committed entries")));
    let excused = |story: Story| leads(story).is(CommittedStays, InvariantVerdict::NotRecoverable);
    // Excused: no reachable node could show n1 that the cluster already exists.
    excused(back(old().down(N3, NodeDown::Killed)).up(N3));
    excused(back(old().hit(&[Victim::Node(N1)])).over());
    excused(back(old().wiped(N3)));
    // Excused: n1 received log entries before it became leader.
    excused(back(old()).tell(N1, appended(1, 1, 1)));
}
