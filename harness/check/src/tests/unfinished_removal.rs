//! Tests that a queue must drop a node that was removed from the cluster.

use Invariant::Liveness;

use super::*;

const BOUND_S: u64 = 5;

fn members(group: GroupId, index: u64, voters: &[NodeId], learners: &[NodeId]) -> Observation {
    Observation::Members { group, index: LogIndex(index), voters: voters.into(), learners: learners.into() }
}

/// Returns a history in which n1 leads `orders`, and n3 is down and is removed from the cluster. `current` are the
/// nodes that have applied the queue's log.
fn n3_removed(current: &[NodeId]) -> Story {
    let all = [N1, N2, N3];
    let story = story().observe(N1, opened()).observe(N1, members(GROUP, 0, &all, &[])).observe(N1, leader(1));
    let story = current.iter().fold(story, |story, node| story.observe(*node, applied(1, 1, 1, 1)));
    let story = story.observe(N1, members(GroupId::META, 0, &all, &[])).down(N3, NodeDown::Killed);
    story.observe(N1, members(GroupId::META, 5, &[N1, N2], &[N3]))
}

fn dropped(story: Story) -> Story {
    story.observe(N1, members(GROUP, 2, &[N1, N2], &[]))
}

fn is_reported(story: Story) -> bool {
    let result = story.healed().wait(20).drained().result(Liveness);
    violated_check(&result) == Some(LivenessCheck::UnfinishedRemoval)
}

#[test]
fn a_queue_must_drop_a_removed_node_within_the_bound() {
    let removed = || n3_removed(&[N1, N2]);
    removed().healed().wait(20).drained().rejected(Liveness, "orders kept n3 as a member for more than");
    assert!(is_reported(dropped(removed().wait(BOUND_S + 1))));
    assert!(!is_reported(dropped(removed().wait(BOUND_S - 1))));
}

#[test]
fn only_a_fault_of_a_remaining_member_excuses_the_delay() {
    let after_fault = |node| n3_removed(&[N1, N2]).begin_fault(&[Victim::Node(node)]).wait(BOUND_S + 1).end_fault();
    assert!(is_reported(dropped(after_fault(N3))));
    assert!(!is_reported(dropped(after_fault(N2))));
}

#[test]
fn a_queue_may_wait_for_a_member_that_is_behind() {
    assert!(!is_reported(dropped(n3_removed(&[N1]).wait(BOUND_S + 1))));
}
