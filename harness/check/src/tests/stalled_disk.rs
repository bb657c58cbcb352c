//! Tests that a leader with a stalled disk must step down.

use Invariant::Liveness;
use ferret_record::InvariantVerdict;
use warren_platform::Observation;

use super::*;

const BOUND_S: u64 = 5;

/// Returns a history in which n1 leads a group with `voters` and has appended one entry.
fn leading(voters: &[NodeId]) -> Story {
    let members = Observation::Members { group: GROUP, index: LogIndex(0), voters: voters.into(), learners: [].into() };
    story().observe(N1, opened()).observe(N1, members).observe(N1, leader(1)).observe(N1, appended(1, 1, 10))
}

/// Records an append on n1 every 250 ms for `seconds`.
fn busy(mut story: Story, seconds: u64) -> Story {
    for index in 0..seconds * 4 {
        story.now += 250_000_000;
        story = story.observe(N1, appended(index + 2, 1, index));
    }
    story
}

fn persisted(last: u64) -> Observation {
    Observation::Persisted { group: GROUP, last: LogIndex(last) }
}

#[track_caller]
fn assert_reported(story: Story, expected: bool) {
    let result = story.healed().wait(20).drained().result(Liveness);
    let reported = result.explanation.as_deref().is_some_and(|text| text.contains("its disk was stalled"));
    assert_eq!(reported && result.verdict() == InvariantVerdict::Violated, expected, "{:?}", result.explanation);
}

#[test]
fn a_leader_that_stays_despite_a_stalled_disk_is_reported() {
    assert_reported(busy(leading(&[N1, N2, N3]), BOUND_S + 1), true);
    assert_reported(busy(leading(&[N1, N2, N3]), BOUND_S - 1).observe(N1, persisted(1)), false);
    // The disk is slow, but each fsync completes within the bound.
    let slow = busy(busy(leading(&[N1, N2, N3]), 3).observe(N1, persisted(13)), 3).observe(N1, persisted(25));
    assert_reported(slow, false);
}

#[test]
fn a_leader_that_steps_down_or_crashes_is_not_reported() {
    let down = Observation::SteppedDown { group: GROUP, term: Term(1) };
    assert_reported(busy(busy(leading(&[N1, N2, N3]), 1).observe(N1, down), BOUND_S + 1), false);
    assert_reported(busy(busy(leading(&[N1, N2, N3]), 1).down(N1, NodeDown::Killed).up(N1), BOUND_S + 1), false);
}

#[test]
fn a_paused_leader_is_not_reported() {
    assert_reported(busy(leading(&[N1, N2, N3]), 1).wait(BOUND_S + 1).observe(N1, appended(6, 1, 5)), false);
}

#[test]
fn a_sole_voter_need_not_step_down() {
    assert_reported(busy(leading(&[N1]), BOUND_S + 1), false);
}

#[test]
fn time_does_not_count_while_the_leader_is_slowed() {
    let slowed = |node| leading(&[N1, N2, N3]).event(EventKind::Slowed { node });
    let right = |node| busy(slowed(node), BOUND_S + 1).event(EventKind::UpToSpeed { node });
    assert_reported(busy(right(N1), BOUND_S - 1), false);
    assert_reported(busy(right(N1), BOUND_S + 1), true);
    assert_reported(right(N2), true);
}
