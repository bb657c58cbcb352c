//! Tests for a one-message queue used as a lock, comparing the broker's holder with the clients' view.

use Invariant::{Lock, SingleOwner};
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

fn locked(mut story: Story) -> Story {
    story.history.locks = vec![ORDERS];
    story
}

/// Returns the history of a lock queue whose first log entry enqueues message 1, followed by `entries`.
fn queue(entries: &[&[Observation]]) -> Story {
    let first: &[Observation] = &[enqueued(1)];
    locked(apply_entries(story().observe(N1, opened()), N1, &[&[first], entries].concat()))
}

#[test]
fn two_clients_that_are_given_the_lock_at_once_are_reported() {
    let second = |between: &[Observation]| queue(&[&[assigned(1, 7, None, 0)], between, &[assigned(1, 8, None, 1)]]);
    let result = second(&[]).rejected(Lock, "channel 7 of n1 held the lock orders since");
    assert_eq!(result.witness.len(), 2);
    second(&[requeued(1)]).accepted(Lock);
    second(&[settled(1)]).accepted(Lock);
}

#[test]
fn a_second_message_in_the_queue_makes_a_second_lock() {
    let second = |given: &[Observation]| queue(&[&[enqueued(2), assigned(1, 7, None, 0)], given]);
    // Each message has a single owner, but the lock has two holders.
    let two = second(&[assigned(2, 8, None, 0)]);
    two.accepted(SingleOwner);
    two.rejected(Lock, "channel 8 of n1 was given it");
    second(&[requeued(1), assigned(2, 8, None, 0)]).accepted(Lock);
}

#[test]
fn a_queue_that_is_no_lock_may_have_many_holders() {
    let story = apply_entries(
        story().observe(N1, opened()),
        N1,
        &[&[enqueued(2), assigned(1, 7, None, 0), assigned(2, 8, None, 0)]],
    );
    story.has_verdict(Lock, InvariantVerdict::Vacuous);
    locked(story).rejected(Lock, "held the lock");
}

#[test]
fn a_split_brain_with_two_holders_is_reported() {
    // n1 and n3 agree on the first entry, then apply different second entries.
    let halves = |other: &[Observation]| {
        let story = queue(&[]).observe(N3, enqueued(1)).observe(N3, applied(1, 1, 1, 1));
        let story = story.observe(N1, assigned(1, 7, None, 0)).observe(N1, applied(2, 1, 2, 2));
        let story = other.iter().fold(story, |story, fact| story.observe(N3, fact.clone()));
        story.observe(N3, applied(2, 2, 92, 3))
    };
    halves(&[assigned(1, 8, None, 0)]).rejected(Lock, "and n3, which had applied other entries, gave it to channel 8");
    // Diverged logs without a second holder are left to other invariants.
    halves(&[]).has_verdict(Lock, InvariantVerdict::Undecided);
    halves(&[assigned(1, 7, None, 0)]).has_verdict(Lock, InvariantVerdict::Undecided);
}

#[test]
fn a_lagging_replica_is_not_a_second_holder() {
    let entries: [&[Observation]; 3] =
        [&[enqueued(1), assigned(1, 7, None, 0)], &[requeued(1)], &[assigned(1, 8, None, 1)]];
    let story = apply_entries(story().observe(N1, opened()), N1, &entries);
    locked(apply_entries(story, N3, &entries[..1])).accepted(Lock);
}

#[test]
fn a_stale_lock_holder_is_counted_but_is_not_a_violation() {
    let story = queue(&[&[assigned(1, 7, None, 0)], &[requeued(1)], &[assigned(1, 8, None, 1)]]);
    let story = story.put(m(1)).deliver(CON, m(1)).redeliver(CON_2, m(1)).wait(2).lost(CON).requeue(CON_2, 1);
    let result = story.has_verdict(Lock, InvariantVerdict::Holds);
    let remark = result.explanation.expect("the overlap is reported");
    assert!(remark.starts_with("1 times a client had the lock") && remark.contains("2.001 s in total"), "{remark}");
    // The clients hold the lock in sequence, so no overlap is reported.
    let story = queue(&[&[assigned(1, 7, None, 0)], &[requeued(1)], &[assigned(1, 8, None, 1)]]);
    let story = story.put(m(1)).deliver(CON, m(1)).requeue(CON, 1).redeliver(CON_2, m(1)).requeue(CON_2, 1);
    assert_eq!(story.has_verdict(Lock, InvariantVerdict::Holds).explanation, None);
}

#[test]
fn a_channel_of_a_restarted_node_is_another_holder_although_it_has_the_same_number() {
    let second = |restart: bool, between: &[Observation]| {
        let started = Observation::Started { incarnation: 2 };
        let story = queue(&[&[enqueued(2), assigned(1, 7, None, 0)]]);
        let story = if restart { story.down(N1, NodeDown::Killed).up(N1).observe(N1, started) } else { story };
        let story = between.iter().fold(story, |story, fact| story.observe(N3, fact.clone()));
        story.observe(N3, assigned(2, 7, None, 0)).observe(N3, applied(3, 1, 3, 3))
    };
    second(true, &[]).rejected(Lock, "and channel 7 of n1, which had restarted, was given it");
    second(true, &[requeued(1)]).accepted(Lock);
    second(false, &[]).accepted(Lock);
}
