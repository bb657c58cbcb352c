//! Tests for Raft's log matching property and for monotonic terms and indices.

use Invariant::{LogMatching, Monotonic};
use warren_platform::{Observation, RecoveredState};

use super::*;

#[test]
fn entries_of_one_index_and_term_are_the_same() {
    let two = |hash| story().observe(N1, appended(1, 1, 10)).observe(N2, appended(1, 1, hash));
    two(11).rejected(LogMatching, "has other contents in the log of n2");
    two(10).accepted(LogMatching);
    // An entry with a different term may have different contents.
    two(10).observe(N3, appended(1, 2, 12)).accepted(LogMatching);
}

#[test]
fn entries_of_one_index_and_term_have_the_same_predecessor() {
    let other = |term| {
        let story = story().observe(N1, appended(1, 1, 10)).observe(N1, appended(2, 3, 30));
        story.observe(N2, appended(1, term, 20)).observe(N2, appended(2, 3, 30))
    };
    other(2).rejected(LogMatching, "follows an entry of term 1 in the log of n1");
    // n2 had replaced its first entry by then.
    let story = story().observe(N1, appended(1, 1, 10)).observe(N1, appended(2, 3, 30));
    let story = story.observe(N2, appended(1, 2, 20)).observe(N2, appended(1, 1, 10));
    story.observe(N2, appended(2, 3, 30)).accepted(LogMatching);
    // An entry covered by a snapshot cannot be compared.
    let story = super::story().observe(N1, appended(1, 1, 10)).observe(N1, appended(2, 3, 30));
    story.observe(N2, snapshot(1, 1, 5)).observe(N2, appended(2, 3, 30)).accepted(LogMatching);
}

#[test]
fn a_restart_may_drop_an_unsynced_unacknowledged_entry() {
    // Only n1 has the entry. n1 crashes before any fsync, then appends a different entry at the same index and term.
    let rewrite_after_crash = |story: Story, how, found: &[Observation]| {
        let story = story.down(N1, how).up(N1);
        let story = found.iter().fold(story, |story, found| story.observe(N1, found.clone()));
        story.observe(N1, Observation::Started { incarnation: 2 }).observe(N1, appended(1, 1, 11))
    };
    let written = || story().observe(N1, appended(1, 1, 10));
    let persisted = Observation::Persisted { group: GROUP, last: LogIndex(1) };
    let acknowledged = Observation::AppendAcknowledged { group: GROUP, term: Term(1), index: LogIndex(1) };
    let gone = || rewrite_after_crash(written(), NodeDown::PowerLost, &[]);
    gone().observe(N2, appended(1, 1, 11)).accepted(LogMatching);
    // A killed process loses the entries that it had not yet written.
    rewrite_after_crash(written(), NodeDown::Killed, &[]).observe(N2, appended(1, 1, 11)).accepted(LogMatching);
    gone().observe(N2, appended(1, 1, 10)).rejected(LogMatching, "has other contents in the log of n2");
    // The entry still counts if it was fsynced, acknowledged, recovered, or replicated to another node.
    let other = "has other contents in the log of n1";
    rewrite_after_crash(written().observe(N1, persisted), NodeDown::PowerLost, &[]).rejected(LogMatching, other);
    rewrite_after_crash(written().observe(N1, acknowledged), NodeDown::PowerLost, &[]).rejected(LogMatching, other);
    rewrite_after_crash(written(), NodeDown::PowerLost, &[recovered(1, None, (1, 1))]).rejected(LogMatching, other);
    rewrite_after_crash(written().observe(N2, appended(1, 1, 10)), NodeDown::PowerLost, &[])
        .rejected(LogMatching, other);
}

fn entered(term: u64) -> Observation {
    Observation::EnteredTerm { group: GROUP, term: Term(term) }
}

fn durable(term: u64, commit: u64) -> Observation {
    Observation::HardStatePersisted { group: GROUP, term: Term(term), commit: LogIndex(commit) }
}

fn found(term: u64, commit: u64) -> Observation {
    let vote = None;
    let nothing = (LogIndex(0), Term(0));
    Observation::Recovered(Box::new(RecoveredState {
        group: GROUP,
        term: Term(term),
        vote,
        commit: LogIndex(commit),
        snapshot: nothing,
        last: nothing,
    }))
}

#[test]
fn a_term_never_decreases() {
    let then = |next| story().observe(N1, entered(4)).observe(N1, next);
    then(entered(3)).rejected(Monotonic, "n1's term of g2 was 4 at");
    then(leader(3)).rejected(Monotonic, "and 3 at");
    then(leader(4)).accepted(Monotonic);
    story().observe(N1, entered(4)).observe(N2, entered(3)).accepted(Monotonic);
}

#[test]
fn a_commit_index_never_decreases() {
    story()
        .observe(N1, committed(5, 1))
        .observe(N1, committed(4, 1))
        .rejected(Monotonic, "n1's commit index of g2 was 5");
    story().observe(N1, committed(5, 1)).observe(N1, committed(9, 1)).accepted(Monotonic);
}

#[test]
fn entries_are_applied_one_after_the_other() {
    let story = || story().observe(N1, opened()).observe(N1, applied(1, 1, 10, 1)).observe(N1, applied(2, 1, 11, 2));
    story().observe(N1, applied(2, 1, 11, 2)).rejected(Monotonic, "applied index of orders was 2");
    story().observe(N1, applied(4, 1, 13, 4)).rejected(Monotonic, "and 4 at");
    story().observe(N1, applied(3, 1, 12, 3)).accepted(Monotonic);
    story().observe(N1, snapshot(7, 1, 7)).observe(N1, applied(8, 1, 17, 8)).accepted(Monotonic);
    story().observe(N1, snapshot(1, 1, 1)).rejected(Monotonic, "and 1 at");
}

#[test]
fn a_restart_loses_only_non_durable_state() {
    let restarted = |found| {
        let story =
            story().observe(N1, opened()).observe(N1, entered(3)).observe(N1, durable(3, 5)).observe(N1, entered(4));
        let story =
            story.observe(N1, committed(6, 3)).observe(N1, applied(1, 1, 10, 1)).down(N1, NodeDown::PowerLost).up(N1);
        story.observe(N1, found).observe(N1, opened()).observe(N1, applied(1, 1, 10, 1)).observe(N1, committed(6, 3))
    };
    restarted(found(2, 5)).rejected(Monotonic, "durable term of orders was 3");
    restarted(found(3, 4)).rejected(Monotonic, "durable commit index of orders was 5");
    restarted(found(3, 5)).accepted(Monotonic);
}

#[test]
fn terms_and_indices_reset_after_disk_loss() {
    let story = story().observe(N1, durable(3, 5)).down(N1, NodeDown::Killed);
    let story = story.event(EventKind::SyncedDataLost { node: N1 }).up(N1);
    story.observe(N1, found(0, 0)).observe(N1, entered(1)).accepted(Monotonic);
}

#[test]
fn in_a_term_a_node_takes_entries_of_that_terms_leader_only() {
    // n2 leads term 3 with entries 1 and 2 of term 1 in its log; n3 has entry 1, and is in term 3.
    let elected = || {
        let story =
            story().observe(N2, appended(1, 1, 10)).observe(N2, appended(2, 1, 11)).observe(N3, appended(1, 1, 10));
        let story =
            story.observe(N3, entered(3)).observe(N3, durable(3, 0)).observe(N2, entered(3)).observe(N2, leader(3));
        story.observe(N2, appended(3, 3, 30))
    };
    elected().observe(N3, appended(2, 2, 12)).rejected(LogMatching, "in term 3 of g2, appended entry 2 of term 2");
    elected().observe(N3, appended(2, 1, 11)).observe(N3, appended(3, 3, 30)).accepted(LogMatching);
    let longer = elected().observe(N3, appended(2, 1, 11)).observe(N3, appended(3, 1, 13));
    longer.rejected(LogMatching, "the log of n2, its leader, ended at 2");
    // n3's current and durable terms differ, so the entry may have been sent in another term.
    let between = |term_state: Observation| {
        let story = story().observe(N2, appended(1, 1, 10)).observe(N3, durable(1, 0)).observe(N3, entered(1));
        story.observe(N3, term_state).observe(N3, appended(1, 1, 10))
    };
    between(entered(3)).accepted(LogMatching);
    between(durable(1, 1)).accepted(LogMatching);
    let leaderless = story().observe(N2, appended(1, 1, 10)).observe(N3, entered(3)).observe(N3, durable(3, 0));
    leaderless.observe(N3, appended(1, 1, 10)).rejected(LogMatching, "that term had no leader");
}

#[test]
fn a_power_loss_may_undo_an_unsynced_overwrite() {
    // n2 overwrites entry 2, loses power, and leads term 3 with the log recovered from its disk.
    let led = |fsyncs: (usize, usize), last: (u64, u64)| {
        let persisted = Observation::Persisted { group: GROUP, last: LogIndex(2) };
        let sync = |story: Story, count| (0..count).fold(story, |story, _| story.observe(N2, persisted.clone()));
        let story = sync(story().observe(N2, appended(1, 1, 10)).observe(N2, appended(2, 1, 11)), fsyncs.0);
        let story = sync(story.observe(N2, appended(2, 2, 20)), fsyncs.1);
        let story = story.down(N2, NodeDown::PowerLost).up(N2).observe(N2, recovered(2, None, last));
        let story = story.observe(N2, entered(3)).observe(N2, leader(3)).observe(N2, appended(3, 3, 30));
        let story = story.observe(N3, appended(1, 1, 10)).observe(N3, entered(3)).observe(N3, durable(3, 0));
        story.observe(N3, appended(2, 1, 11)).observe(N3, appended(3, 3, 30))
    };
    led((1, 0), (2, 1)).accepted(LogMatching);
    // The fsync of the old entries ends after the overwrite, and does not cover it.
    led((0, 1), (2, 1)).accepted(LogMatching);
    led((0, 2), (2, 1)).rejected(LogMatching, "follows an entry of term 2 in the log of n2");
    led((1, 1), (2, 2)).rejected(LogMatching, "follows an entry of term 2 in the log of n2");
}
