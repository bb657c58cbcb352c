//! Tests for Raft's safety properties and for durability across restarts.

use Invariant::*;
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

#[test]
fn two_leaders_of_one_group_in_one_term_are_reported() {
    let voted = |candidate| Observation::VoteGranted { group: GROUP, term: Term(3), candidate };
    let story =
        story().observe(N1, opened()).observe(N3, voted(N1)).observe(N1, leader(3)).down(N3, NodeDown::Killed).up(N3);
    let result =
        story.observe(N3, voted(N2)).observe(N2, leader(3)).rejected(OneLeaderPerTerm, "n2 became its leader in");
    // The witness has both votes, the crash between them, and both elections.
    assert_eq!(result.witness.len(), 5);
}

#[test]
fn other_terms_and_other_groups_have_their_own_leaders() {
    let other = Observation::BecameLeader { group: GroupId(3), term: Term(3) };
    story()
        .observe(N1, leader(3))
        .observe(N2, leader(4))
        .observe(N2, other)
        .observe(N1, leader(3))
        .accepted(OneLeaderPerTerm);
}

/// n1 leads term 1; entry 1 is on n1 and n2 and committed, entry 2 is on n1 alone.
fn one_committed() -> Story {
    let story = story().observe(N1, leader(1)).observe(N1, appended(1, 1, 10)).observe(N2, appended(1, 1, 10));
    story.observe(N1, appended(2, 1, 11)).observe(N1, committed(1, 1))
}

#[test]
fn a_leader_without_a_committed_entry_is_reported() {
    one_committed().observe(N3, leader(2)).rejected(CommittedStays, "n3 became leader in term 2 at 0.013 s without it");
    one_committed().observe(N2, leader(2)).accepted(CommittedStays);
}

#[test]
fn a_leader_with_another_entry_in_the_place_of_a_committed_one_is_reported() {
    let replaced = one_committed().observe(N2, appended(1, 1, 99)).observe(N2, leader(2));
    replaced.rejected(CommittedStays, "with another entry in its place");
    // An entry that was not committed may be replaced.
    let story = one_committed().observe(N2, leader(2)).observe(N2, appended(2, 2, 20)).observe(N1, appended(2, 2, 20));
    story.observe(N2, committed(2, 2)).observe(N1, leader(3)).accepted(CommittedStays);
}

#[test]
fn a_stale_leader_need_not_have_entries_of_later_terms() {
    let late = one_committed().observe(N2, leader(3)).observe(N2, appended(2, 3, 30)).observe(N2, committed(2, 3));
    late.observe(N1, appended(2, 1, 11)).observe(N1, leader(2)).accepted(CommittedStays);
    let story = one_committed().observe(N2, leader(3)).observe(N2, appended(2, 3, 30)).observe(N2, committed(2, 3));
    story.observe(N1, leader(4)).rejected(CommittedStays, "with another entry in its place");
}

#[test]
fn compaction_and_snapshots_do_not_make_entries_missing() {
    let compacted = Observation::Compacted { group: GROUP, index: LogIndex(1), term: Term(1) };
    one_committed().observe(N2, compacted).observe(N2, leader(2)).accepted(CommittedStays);
    one_committed().observe(N3, snapshot(1, 1, 0)).observe(N3, leader(2)).accepted(CommittedStays);
}

#[test]
fn a_snapshot_observed_late_keeps_the_entries_after_it() {
    // n3's log had diverged. n3 appends an entry after the snapshot index before the snapshot is durable.
    let story =
        one_committed().observe(N3, appended(1, 0, 90)).observe(N3, appended(2, 1, 11)).observe(N3, snapshot(1, 1, 0));
    story.observe(N1, committed(2, 1)).observe(N3, leader(2)).accepted(CommittedStays);
}

#[test]
fn entries_that_a_pending_snapshot_replaces_are_not_committed() {
    // n3 has uncommitted entries from an older term. The snapshot raises its commit index immediately, but replaces its
    // log only after an fsync.
    let stale = || one_committed().observe(N3, appended(1, 0, 90)).observe(N3, appended(2, 0, 91));
    stale().observe(N3, committed(2, 1)).observe(N3, snapshot(2, 1, 0)).accepted(CommittedStays);
    stale().observe(N3, committed(3, 1)).observe(N3, snapshot(3, 1, 0)).accepted(CommittedStays);
    stale().observe(N3, committed(2, 0)).rejected(CommittedStays, "with other contents");
}

#[test]
fn a_restart_that_cuts_the_log_below_a_committed_entry_is_seen_at_the_next_election() {
    let restarted = |last| {
        let story = one_committed().down(N2, NodeDown::PowerLost).up(N2);
        story.observe(N2, recovered(1, None, last)).observe(N2, leader(2))
    };
    restarted((0, 0)).rejected(CommittedStays, "without it");
    restarted((1, 1)).accepted(CommittedStays);
}

#[test]
fn two_nodes_that_apply_different_entries_at_one_index_are_reported() {
    let story = |hash| story().observe(N1, applied(1, 1, 10, 5)).observe(N2, applied(1, 1, hash, 5));
    story(11).rejected(CommittedStays, "with other contents");
    story(10).accepted(CommittedStays);
}

#[test]
fn replicas_that_disagree_at_one_index_are_reported() {
    let story = |state| story().observe(N1, applied(1, 1, 10, 5)).observe(N2, applied(1, 1, 10, state));
    story(6).rejected(ReplicaAgreement, "n2 had 0000000000000006");
    story(5).accepted(ReplicaAgreement);
    story(5).observe(N3, snapshot(1, 1, 7)).rejected(ReplicaAgreement, "n3 had");
}

#[test]
fn replicas_at_different_indices_may_differ() {
    let story = story().observe(N1, applied(1, 1, 10, 5)).observe(N2, applied(2, 1, 11, 6));
    story.has_verdict(ReplicaAgreement, InvariantVerdict::Vacuous);
}

fn restart(story: Story, how: NodeDown, found: Observation) -> Story {
    story.down(N1, how).up(N1).observe(N1, found)
}

#[test]
fn entries_persisted_after_a_restart_are_not_required_at_recovery() {
    let persisted = Observation::Persisted { group: GROUP, last: LogIndex(6) };
    let acknowledged = Observation::AppendAcknowledged { group: GROUP, term: Term(1), index: LogIndex(6) };
    // n1 crashes before it persists or acknowledges anything, then restarts from the leader's snapshot.
    let unwritten = || story().observe(N1, opened()).observe(N1, appended(1, 1, 7));
    let restarted = |story| restart(story, NodeDown::Killed, snapshot(6, 1, 9)).observe(N1, persisted.clone());
    restarted(unwritten()).observe(N1, acknowledged.clone()).has_verdict(Durability, InvariantVerdict::Vacuous);
    let promised = unwritten().observe(N1, Observation::Persisted { group: GROUP, last: LogIndex(1) });
    restarted(promised).rejected(Durability, "having forgotten everything about the group");
}

#[test]
fn a_vote_must_survive_a_restart() {
    let voted = || story().observe(N1, Observation::VoteGranted { group: GROUP, term: Term(3), candidate: N2 });
    let lost = |found| restart(voted(), NodeDown::PowerLost, found);
    lost(recovered(3, None, (0, 0))).rejected(Durability, "having forgotten its vote for n2 in term 3");
    lost(recovered(3, Some(N3), (0, 0))).rejected(Durability, "vote for n2");
    lost(recovered(2, None, (0, 0))).rejected(Durability, "vote for n2");
    lost(recovered(3, Some(N2), (0, 0))).accepted(Durability);
    lost(recovered(4, None, (0, 0))).accepted(Durability);
}

#[test]
fn an_acknowledged_log_must_survive_a_restart_and_an_unacknowledged_one_need_not() {
    let acknowledged = |index| Observation::AppendAcknowledged { group: GROUP, term: Term(1), index: LogIndex(index) };
    let two = || story().observe(N1, appended(1, 1, 10)).observe(N1, appended(2, 1, 11));
    let lost = |promised, last| {
        restart(two().observe(N1, acknowledged(promised)), NodeDown::PowerLost, recovered(1, None, last))
    };
    lost(2, (1, 1)).rejected(Durability, "its log beyond 1 (acknowledged up to 2)");
    lost(1, (1, 1)).accepted(Durability);
    lost(2, (2, 1)).accepted(Durability);
    lost(2, (2, 0)).rejected(Durability, "entry 2 of its log");
}

#[test]
fn persisted_entries_must_survive_a_kill() {
    let persisted = Observation::Persisted { group: GROUP, last: LogIndex(1) };
    let story = |last| {
        let story = story().observe(N1, appended(1, 1, 10)).observe(N1, persisted.clone());
        restart(story, NodeDown::Killed, recovered(1, None, last))
    };
    story((0, 0)).rejected(Durability, "was killed at");
    story((1, 1)).accepted(Durability);
}

#[test]
fn entries_that_were_replaced_must_not_come_back_behind_those_that_replaced_them() {
    let persisted = |last| Observation::Persisted { group: GROUP, last: LogIndex(last) };
    let found = |last| {
        let three =
            story().observe(N1, appended(1, 1, 10)).observe(N1, appended(2, 1, 11)).observe(N1, appended(3, 1, 12));
        let replaced = three.observe(N1, persisted(3)).observe(N1, appended(2, 2, 20)).observe(N1, persisted(2));
        restart(replaced, NodeDown::Killed, recovered(2, None, last))
    };
    found((3, 1)).rejected(Durability, "entry 2 had replaced those of term 1");
    found((2, 2)).accepted(Durability);
    found((3, 2)).accepted(Durability);
}

#[test]
fn a_recovered_snapshot_may_drop_conflicting_entries() {
    let found = |term| {
        let three =
            story().observe(N1, appended(1, 1, 10)).observe(N1, appended(2, 1, 11)).observe(N1, appended(3, 1, 12));
        let Observation::Recovered(mut state) = recovered(2, None, (2, term)) else { unreachable!() };
        state.snapshot = state.last;
        let story = three.observe(N1, Observation::Persisted { group: GROUP, last: LogIndex(3) });
        restart(story, NodeDown::Killed, Observation::Recovered(state))
    };
    found(2).accepted(Durability);
    found(1).rejected(Durability, "its log beyond 2");
}

#[test]
fn overwritten_entries_need_not_be_durable() {
    let acknowledged = Observation::AppendAcknowledged { group: GROUP, term: Term(1), index: LogIndex(2) };
    let story = story().observe(N1, appended(1, 1, 10)).observe(N1, appended(2, 1, 11)).observe(N1, acknowledged);
    let replaced = story.observe(N1, appended(2, 2, 20));
    restart(replaced, NodeDown::PowerLost, recovered(1, None, (1, 1))).accepted(Durability);
}

#[test]
fn an_fsync_does_not_cover_entries_overwritten_during_it() {
    let persisted = |last| Observation::Persisted { group: GROUP, last: LogIndex(last) };
    let story = || {
        let story =
            story().observe(N1, appended(1, 1, 10)).observe(N1, appended(2, 1, 11)).observe(N1, appended(3, 1, 12));
        let story = story.observe(N1, appended(2, 2, 21)).observe(N1, appended(3, 2, 22));
        story.observe(N1, persisted(3))
    };
    let cut = |story: Story| restart(story, NodeDown::PowerLost, recovered(2, None, (2, 2)));
    cut(story()).accepted(Durability);
    cut(story().observe(N1, persisted(3))).rejected(Durability, "its log beyond 2");
}

#[test]
fn loading_a_snapshot_at_startup_does_not_excuse_lost_entries() {
    let persisted = Observation::Persisted { group: GROUP, last: LogIndex(2) };
    let story = |last| {
        let story =
            story().observe(N1, appended(1, 1, 10)).observe(N1, appended(2, 1, 11)).observe(N1, persisted.clone());
        let story = story.down(N1, NodeDown::PowerLost).up(N1).observe(N1, opened()).observe(N1, snapshot(1, 1, 0));
        story.observe(N1, recovered(1, None, last))
    };
    story((1, 1)).rejected(Durability, "its log beyond 1 (acknowledged up to 2)");
    story((2, 1)).accepted(Durability);
}

#[test]
fn a_node_that_comes_back_without_a_trace_of_a_group_has_forgotten_it() {
    let voted = |term| Observation::VoteGranted { group: GROUP, term: Term(term), candidate: N2 };
    let story = |found: Option<Observation>| {
        let story = story().observe(N1, voted(3)).down(N1, NodeDown::PowerLost).up(N1);
        let story = found.into_iter().fold(story, |story, found| story.observe(N1, found));
        story.observe(N1, voted(4))
    };
    story(None).rejected(Durability, "everything about the group");
    story(Some(recovered(3, Some(N2), (0, 0)))).accepted(Durability);
}

#[test]
fn a_group_with_no_persisted_state_may_restart_empty() {
    let persisted = || Observation::Persisted { group: GROUP, last: LogIndex(1) };
    let story = |promised: bool| {
        let story = story().observe(N1, appended(1, 1, 10));
        let story = if promised { story.observe(N1, persisted()) } else { story };
        let story = story.down(N1, NodeDown::PowerLost).up(N1).observe(N1, opened());
        story.observe(N1, appended(1, 1, 20)).observe(N1, persisted()).observe(N1, appended(2, 1, 21))
    };
    story(true).rejected(Durability, "everything about the group");
    story(false).has_verdict(Durability, InvariantVerdict::Vacuous);
}

#[test]
fn durability_is_vacuous_without_a_restart() {
    let voted = Observation::VoteGranted { group: GROUP, term: Term(3), candidate: N2 };
    let first = story().observe(N1, recovered(0, None, (0, 0))).observe(N1, voted);
    first.has_verdict(Durability, InvariantVerdict::Vacuous);
}

fn closed() -> Observation {
    Observation::GroupClosed { group: GROUP }
}

#[test]
fn a_group_that_one_node_closes_alone_is_forgotten() {
    let acknowledged = Observation::AppendAcknowledged { group: GROUP, term: Term(1), index: LogIndex(1) };
    let voters = |voters: &[NodeId]| Observation::Members {
        group: GROUP,
        index: LogIndex(0),
        voters: voters.into(),
        learners: [].into(),
    };
    let promised = |members: &[NodeId]| {
        let story = [N1, N2, N3].into_iter().fold(story(), |story, node| story.observe(node, opened()));
        let story = story.observe(N1, voters(members)).observe(N1, leader(1)).observe(N2, appended(1, 1, 10));
        story.observe(N2, acknowledged.clone())
    };
    let all = [N1, N2, N3];
    let commits = |story: Story| story.observe(N1, committed(2, 1));
    let forgot = "n2 acknowledged or voted in orders at 0.014 s, and forgot the group at 0.015 s";
    commits(promised(&all).observe(N2, closed())).rejected(Durability, forgot);
    // If the leader also closes the group, before or after n2, the queue was deleted.
    commits(promised(&all).observe(N2, closed()))
        .observe(N1, closed())
        .has_verdict(Durability, InvariantVerdict::Vacuous);
    promised(&all).observe(N1, closed()).observe(N2, closed()).has_verdict(Durability, InvariantVerdict::Vacuous);
    // n2 may close the group if it is no longer a member or was the only member.
    commits(promised(&[N1, N3]).observe(N2, closed())).has_verdict(Durability, InvariantVerdict::Vacuous);
    promised(&[N2]).observe(N2, closed()).has_verdict(Durability, InvariantVerdict::Vacuous);
}

#[test]
fn a_disagreement_names_the_first_effect_that_differs() {
    let first = story().observe(N1, opened()).observe(N1, enqueued(1)).observe(N1, applied(1, 1, 7, 1));
    let second = first.observe(N2, enqueued(1)).observe(N2, settled(1)).observe(N2, applied(1, 1, 7, 2));
    second.rejected(ReplicaAgreement, "; only n2 ");
}
