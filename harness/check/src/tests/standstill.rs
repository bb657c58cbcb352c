//! Tests that a queue with a healthy majority must keep committing, even during faults and after membership changes.

use Invariant::Liveness;
use ferret_reports::InvariantVerdict;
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
        .fold(story(), |story, node| story.tell(node, opened()).tell(node, members(&[N1, N2, N3], 0)));
    story.tell(N1, leader(1)).tell(N1, committed(1, 1)).hit(victims)
}

/// Records one publish per second by pub-1, none of which is confirmed.
fn in_vain(story: Story, seconds: u64) -> Story {
    (1..=seconds)
        .fold(story, |story, sequence| story.publish(m(sequence)).wait(1).outcome(m(sequence), PublishOutcome::Unknown))
}

#[track_caller]
fn blamed(story: Story, expected: bool) {
    let result = story.over().healed().wait(20).drained().result(Liveness);
    let told = result.explanation.as_deref().is_some_and(|sentence| sentence.contains("committed nothing for"));
    assert_eq!(told && result.verdict == InvariantVerdict::Violated, expected, "{:?}", result.explanation);
}

#[test]
fn a_queue_that_stands_still_although_a_majority_is_well_is_reported() {
    let one = || faulty(&[Victim::Node(N3)]);
    blamed(in_vain(one(), BOUND_S + 2), true);
    blamed(in_vain(one(), BOUND_S - 1), false);
    blamed(in_vain(in_vain(one(), 3).tell(N2, committed(2, 1)), 3), false);
    // A commit on the faulted node does not count as progress.
    blamed(in_vain(in_vain(one(), 3).tell(N3, committed(2, 1)), 3), true);
}

#[test]
fn what_ends_a_standstill_does_not_excuse_it() {
    let silent = |seconds| faulty(&[Victim::Node(N3)]).publish(m(1)).wait(seconds);
    for (seconds, expected) in [(BOUND_S + 1, true), (BOUND_S - 1, false)] {
        blamed(silent(seconds).tell(N2, committed(2, 1)), expected);
        blamed(silent(seconds).down(N3, NodeDown::Killed).tell(N2, committed(2, 1)), expected);
    }
}

#[test]
fn nothing_is_owed_without_a_majority_nor_right_after_things_changed_nor_to_nobody() {
    blamed(in_vain(faulty(&[Victim::Node(N2), Victim::Node(N3)]), BOUND_S + 2), false);
    let moved = in_vain(faulty(&[Victim::Node(N3)]), 3).down(N3, NodeDown::Killed).up(N3);
    blamed(in_vain(moved, 3), false);
    blamed(faulty(&[Victim::Node(N3)]).wait(BOUND_S + 2), false);
    // pub-1 is connected to the faulted node.
    blamed(in_vain(faulty(&[Victim::Node(N1)]), BOUND_S + 2), false);
}

#[test]
fn what_is_published_to_a_process_that_is_gone_awaits_no_commit() {
    let restarted = || faulty(&[Victim::Node(N3)]).down(N1, NodeDown::PowerLost).up(N1);
    blamed(restarted().publish(m(1)).wait(BOUND_S + 2), false);
    blamed(restarted().opened(0, PUB, N1).publish(m(1)).wait(BOUND_S + 2), true);
}

#[test]
fn an_operators_step_is_no_reason_to_stand_still() {
    let shrunk = |seconds| {
        let step = in_vain(faulty(&[Victim::Node(N3)]), seconds).event(EventKind::FaultBegan { fault: 1 });
        let step = step.tell(N1, members(&[N1, N3], 2)).event(EventKind::FaultEnded { fault: 1 });
        in_vain(step, BOUND_S + 2)
    };
    blamed(shrunk(2), true);
    // The membership change came before the leader could detect that n3 is unreachable.
    blamed(shrunk(1), false);
}
