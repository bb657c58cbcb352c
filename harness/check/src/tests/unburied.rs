//! Tests that a queue must forward its dead letters without any client activity.

use Invariant::Liveness;
use ferret_history::QueueRules;
use warren_platform::Reason;

use super::*;

/// Returns whether stuck dead letters are reported when `orders` forwards one after the events of `before` and another
/// `between` seconds later.
fn blamed(target: QueueRules, before: impl FnOnce(Story) -> Story, between: u64) -> bool {
    let given_up = |message| Observation::GivenUp { group: GROUP, message, reason: Reason::Expired };
    let mut story =
        told_by(story().tell(N1, opened()).tell(N1, leader(1)), N1, &[&[enqueued(2), given_up(1), given_up(2)]]);
    story.history.rules = vec![QueueRules { dead_letters: Some(OTHER), ..QueueRules::default() }, target];
    story = before(story).tell(N1, settled(1)).tell(N1, applied(2, 1, 2, 2));
    story = story.wait(between).tell(N1, settled(2)).tell(N1, applied(3, 1, 3, 3));
    story = [N2, N3].into_iter().fold(story, |story, node| story.tell(node, snapshot(3, 1, 3)));
    let result = story.healed().wait(20).drained().result(Liveness);
    let told = result.explanation.is_some_and(|sentence| sentence.contains("had not forwarded it"));
    told && result.verdict == InvariantVerdict::Violated
}

#[test]
fn a_queue_that_sits_on_its_dead_letters_is_reported() {
    assert!(blamed(QueueRules::default(), |story| story.wait(6), 0));
    assert!(blamed(QueueRules::default(), |story| story, 6));
    assert!(!blamed(QueueRules::default(), |story| story.wait(4), 4));
}

#[test]
fn they_may_wait_for_the_end_of_a_fault_and_for_a_full_queue() {
    assert!(!blamed(QueueRules::default(), |story| story.hit(&[Victim::Node(N2)]).wait(6).over().wait(4), 0));
    let full = QueueRules { refuses: true, length_max: Some(1), ..QueueRules::default() };
    assert!(!blamed(full, |story| story.wait(6), 0));
}
