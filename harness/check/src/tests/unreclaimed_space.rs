//! Tests that the disk space of acked messages must be reclaimed.

use Invariant::Liveness;
use ferret_events::Stored;

use super::*;

const MIB: u64 = 1 << 20;

/// Returns whether n2 is reported for storing `log` and `pages` MiB, after `messages` messages of 1 MiB and the events
/// of `at_end`.
fn is_reported(messages: u64, log: u64, pages: u64, at_end: impl FnOnce(Story) -> Story) -> bool {
    let passed = story().observe(N1, Observation::Enqueued { group: GROUP, last: messages });
    let mut story = at_end(passed.healed().wait(20)).drained();
    story.history.body_max = Some(MIB);
    story.history.stored_at_end = vec![Stored::default(), Stored { log: log * MIB, pages: pages * MIB }];
    let result = story.result(Liveness);
    let reported = result.explanation.as_ref().is_some_and(|text| text.contains("of n2 still took"));
    reported && result.verdict() == InvariantVerdict::Violated
}

#[test]
fn a_log_much_larger_than_the_published_data_is_reported() {
    assert!(is_reported(2, 19, 0, |story| story));
    assert!(!is_reported(2, 18, 0, |story| story));
}

#[test]
fn the_disk_usage_limit_does_not_grow_with_the_run() {
    assert!(is_reported(100_000, 589, 0, |story| story));
    assert!(is_reported(100_000, 0, 239, |story| story));
    assert!(!is_reported(100_000, 588, 238, |story| story));
}

#[test]
fn pages_of_recently_settled_messages_may_remain() {
    let settle = |story: Story| {
        (1..=100).fold(story, |story, message| story.observe(N1, Observation::Settled { group: GROUP, message }))
    };
    assert!(!is_reported(100, 0, 300, settle));
    assert!(is_reported(100, 0, 300, |story| settle(story).wait(6)));
}
