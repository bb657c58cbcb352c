//! Tests that a queue must forward its dead letters without any client activity.

use Invariant::Liveness;
use ferret_events::QueueRules;
use warren_platform::Reason;

use super::*;

/// Returns whether stuck dead letters are reported when `orders` forwards one after the events of `before` and another
/// `between` seconds later.
fn is_reported(target: QueueRules, before: impl FnOnce(Story) -> Story, between: u64) -> bool {
    let given_up = |message| Observation::GivenUp { group: GROUP, message, reason: Reason::Expired };
    let mut story = apply_entries(
        story().observe(N1, opened()).observe(N1, leader(1)),
        N1,
        &[&[enqueued(2), given_up(1), given_up(2)]],
    );
    story.history.rules = vec![QueueRules { dead_letters: Some(OTHER), ..QueueRules::default() }, target];
    story = before(story).observe(N1, settled(1)).observe(N1, applied(2, 1, 2, 2));
    story = story.wait(between).observe(N1, settled(2)).observe(N1, applied(3, 1, 3, 3));
    story = [N2, N3].into_iter().fold(story, |story, node| story.observe(node, snapshot(3, 1, 3)));
    let result = story.healed().wait(20).drained().result(Liveness);
    let reported = result.explanation.as_ref().is_some_and(|text| text.contains("had not forwarded it"));
    reported && result.verdict() == InvariantVerdict::Violated
}

#[test]
fn stuck_dead_letters_are_reported() {
    assert!(is_reported(QueueRules::default(), |story| story.wait(6), 0));
    assert!(is_reported(QueueRules::default(), |story| story, 6));
    assert!(!is_reported(QueueRules::default(), |story| story.wait(4), 4));
}

#[test]
fn dead_letters_may_wait_during_a_fault_or_for_a_full_queue() {
    assert!(!is_reported(
        QueueRules::default(),
        |story| story.begin_fault(&[Victim::Node(N2)]).wait(6).end_fault().wait(4),
        0
    ));
    let full = QueueRules { refuses: true, length_max: Some(1), ..QueueRules::default() };
    let fill = |story: Story| story.publish_to(OTHER, m(8)).confirm(m(8)).publish_to(OTHER, m(9)).confirm(m(9));
    assert!(!is_reported(full.clone(), |story| fill(story).wait(6), 0));
    assert!(is_reported(QueueRules { length_max: Some(1000), ..full }, |story| fill(story).wait(6), 0));
}
