//! Tests that a queue with a healthy majority must keep committing, even during faults and after membership changes.

use Invariant::Liveness;
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

const BOUND_S: u64 = 5;

fn members(voters: &[NodeId], index: u64) -> Observation {
    Observation::Members { group: GROUP, index: LogIndex(index), voters: voters.into(), learners: [].into() }
}

/// Returns a history in which n1 leads `orders` with three voters and fault 0 affects `victims`.
fn faulty(victims: &[Victim]) -> Story {
    let story = [N1, N2, N3]
        .into_iter()
        .fold(story(), |story, node| story.observe(node, opened()).observe(node, members(&[N1, N2, N3], 0)));
    story.observe(N1, leader(1)).observe(N1, committed(1, 1)).begin_fault(victims)
}

/// Records one publish per second by pub-1, none of which is confirmed.
fn unconfirmed(story: Story, seconds: u64) -> Story {
    (1..=seconds)
        .fold(story, |story, sequence| story.publish(m(sequence)).wait(1).outcome(m(sequence), PublishOutcome::Unknown))
}

#[track_caller]
fn assert_reported(story: Story, expected: bool) {
    let result = story.end_fault().healed().wait(20).drained().result(Liveness);
    let reported = result.explanation.as_deref().is_some_and(|text| text.contains("committed nothing for"));
    assert_eq!(reported && result.verdict() == InvariantVerdict::Violated, expected, "{:?}", result.explanation);
}

#[test]
fn a_stalled_queue_with_a_healthy_majority_is_reported() {
    let one = || faulty(&[Victim::Node(N3)]);
    assert_reported(unconfirmed(one(), BOUND_S + 2), true);
    assert_reported(unconfirmed(one(), BOUND_S - 1), false);
    assert_reported(unconfirmed(unconfirmed(one(), 3).observe(N2, committed(2, 1)), 3), false);
    // A commit on the faulted node does not count as progress.
    assert_reported(unconfirmed(unconfirmed(one(), 3).observe(N3, committed(2, 1)), 3), true);
}

#[test]
fn a_late_commit_does_not_excuse_a_stall() {
    let silent = |seconds| faulty(&[Victim::Node(N3)]).publish(m(1)).wait(seconds);
    for (seconds, expected) in [(BOUND_S + 1, true), (BOUND_S - 1, false)] {
        assert_reported(silent(seconds).observe(N2, committed(2, 1)), expected);
        assert_reported(silent(seconds).down(N3, NodeDown::Killed).observe(N2, committed(2, 1)), expected);
    }
}

#[test]
fn progress_is_required_only_with_a_stable_majority_and_pending_publishes() {
    assert_reported(unconfirmed(faulty(&[Victim::Node(N2), Victim::Node(N3)]), BOUND_S + 2), false);
    let moved = unconfirmed(faulty(&[Victim::Node(N3)]), 3).down(N3, NodeDown::Killed).up(N3);
    assert_reported(unconfirmed(moved, 3), false);
    assert_reported(faulty(&[Victim::Node(N3)]).wait(BOUND_S + 2), false);
    // pub-1 is connected to the faulted node.
    assert_reported(unconfirmed(faulty(&[Victim::Node(N1)]), BOUND_S + 2), false);
}

#[test]
fn a_publish_to_a_dead_process_needs_no_commit() {
    let restarted = || faulty(&[Victim::Node(N3)]).down(N1, NodeDown::PowerLost).up(N1);
    assert_reported(restarted().publish(m(1)).wait(BOUND_S + 2), false);
    assert_reported(restarted().opened(0, PUB, N1).publish(m(1)).wait(BOUND_S + 2), true);
}

#[test]
fn a_membership_change_does_not_excuse_a_stall() {
    let shrunk = |seconds| {
        let step = unconfirmed(faulty(&[Victim::Node(N3)]), seconds).event(EventKind::FaultBegan { fault: 1 });
        let step = step.observe(N1, members(&[N1, N3], 2)).event(EventKind::FaultEnded { fault: 1 });
        unconfirmed(step, BOUND_S + 2)
    };
    assert_reported(shrunk(2), true);
    // The membership change came before the leader could detect that n3 is unreachable.
    assert_reported(shrunk(1), false);
}
