//! Tests that a group with a healthy majority must elect a leader, even when idle.

use Invariant::Liveness;
use ferret_reports::InvariantVerdict;
use warren_platform::Observation;

use super::*;

const BOUND_S: u64 = 5;

fn members(voters: &[NodeId], index: u64) -> Observation {
    Observation::Members { group: GROUP, index: LogIndex(index), voters: voters.into(), learners: [].into() }
}

/// Returns a history in which n1 leads `orders`, the group grows from one voter to three, and all nodes are killed
/// `rest` seconds later.
fn powerless(rest: u64) -> Story {
    let story = [N1, N2, N3].into_iter().fold(story(), |story, node| story.tell(node, opened()));
    let story = story.tell(N1, members(&[N1], 0)).tell(N1, leader(1)).tell(N1, committed(1, 1));
    let story = story.tell(N1, members(&[N1, N2, N3], 2)).wait(rest);
    [N1, N2, N3].into_iter().fold(story, |story, node| story.down(node, NodeDown::Killed))
}

#[track_caller]
fn blamed(story: Story, expected: bool) {
    let result = story.over().healed().wait(20).drained().result(Liveness);
    let told = result.explanation.as_deref().is_some_and(|sentence| sentence.contains("had no leader for"));
    assert_eq!(told && result.verdict == InvariantVerdict::Violated, expected, "{:?}", result.explanation);
}

#[test]
fn a_group_without_a_leader_is_reported_though_nobody_asks_anything_of_it() {
    let back = || powerless(3).up(N2).up(N3);
    blamed(back().wait(BOUND_S + 1).up(N1).tell(N1, leader(2)), true);
    blamed(back().wait(BOUND_S - 1).up(N1).tell(N1, leader(2)), false);
    blamed(back().wait(2).tell(N2, leader(2)).wait(BOUND_S + 1).up(N1), false);
    // A leader is elected, but only after the liveness bound.
    blamed(back().wait(BOUND_S + 1).tell(N2, leader(2)).up(N1), true);
}

#[test]
fn no_leader_is_owed_without_a_majority_nor_where_voters_had_just_changed() {
    blamed(powerless(3).up(N2).wait(BOUND_S + 1).up(N1).up(N3).tell(N1, leader(2)), false);
    blamed(powerless(1).up(N2).up(N3).wait(BOUND_S + 1).up(N1).tell(N1, leader(2)), false);
}

#[test]
fn the_end_of_a_node_that_won_an_earlier_term_late_leaves_the_leader_in_place() {
    let ends = |term| {
        let led = powerless(3).up(N1).up(N2).up(N3).tell(N3, leader(3)).tell(N2, leader(term));
        led.down(N2, NodeDown::Killed).wait(BOUND_S + 1).up(N2).tell(N1, leader(5))
    };
    blamed(ends(2), false);
    blamed(ends(4), true);
}
