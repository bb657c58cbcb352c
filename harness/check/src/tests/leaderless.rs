//! Tests that a group with a healthy majority must elect a leader, even when idle.

use Invariant::Liveness;
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

const BOUND_S: u64 = 5;

fn members(voters: &[NodeId], index: u64) -> Observation {
    Observation::Members { group: GROUP, index: LogIndex(index), voters: voters.into(), learners: [].into() }
}

/// Returns a history in which n1 leads `orders`, the group grows from one voter to three, and all nodes are killed
/// `rest` seconds later.
fn all_killed_after(rest: u64) -> Story {
    let story = [N1, N2, N3].into_iter().fold(story(), |story, node| story.observe(node, opened()));
    let story = story.observe(N1, members(&[N1], 0)).observe(N1, leader(1)).observe(N1, committed(1, 1));
    let story = story.observe(N1, members(&[N1, N2, N3], 2)).wait(rest);
    [N1, N2, N3].into_iter().fold(story, |story, node| story.down(node, NodeDown::Killed))
}

#[track_caller]
fn assert_reported(story: Story, expected: bool) {
    let result = story.end_fault().healed().wait(20).drained().result(Liveness);
    let reported = result.explanation.as_deref().is_some_and(|text| text.contains("had no leader for"));
    assert_eq!(reported && result.verdict() == InvariantVerdict::Violated, expected, "{:?}", result.explanation);
}

#[test]
fn an_idle_group_without_a_leader_is_reported() {
    let back = || all_killed_after(3).up(N2).up(N3);
    assert_reported(back().wait(BOUND_S + 1).up(N1).observe(N1, leader(2)), true);
    assert_reported(back().wait(BOUND_S - 1).up(N1).observe(N1, leader(2)), false);
    assert_reported(back().wait(2).observe(N2, leader(2)).wait(BOUND_S + 1).up(N1), false);
    // A leader is elected, but only after the liveness bound.
    assert_reported(back().wait(BOUND_S + 1).observe(N2, leader(2)).up(N1), true);
}

#[test]
fn no_leader_is_required_without_a_majority_or_just_after_a_voter_change() {
    assert_reported(all_killed_after(3).up(N2).wait(BOUND_S + 1).up(N1).up(N3).observe(N1, leader(2)), false);
    assert_reported(all_killed_after(1).up(N2).up(N3).wait(BOUND_S + 1).up(N1).observe(N1, leader(2)), false);
}

#[test]
fn the_crash_of_a_stale_leader_leaves_the_current_leader_in_place() {
    let ends = |term| {
        let led = all_killed_after(3).up(N1).up(N2).up(N3).observe(N3, leader(3)).observe(N2, leader(term));
        led.down(N2, NodeDown::Killed).wait(BOUND_S + 1).up(N2).observe(N1, leader(5))
    };
    assert_reported(ends(2), false);
    assert_reported(ends(4), true);
}
