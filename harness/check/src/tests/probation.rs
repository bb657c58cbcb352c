//! Tests that a node with a new disk must regain its committed entries before it counts as a voter.

use Invariant::Durability;
use ferret_record::InvariantVerdict::Violated;

use super::*;

const EARLY: &str = "n3 lost a disk that had acknowledged the committed entry 7 of orders";

fn acknowledged(index: u64) -> Observation {
    Observation::AppendAcknowledged { group: GROUP, term: Term(1), index: LogIndex(index) }
}

fn started(incarnation: u64) -> Observation {
    Observation::Started { incarnation }
}

fn whole(index: u64) -> Observation {
    Observation::Whole { group: GROUP, index: LogIndex(index) }
}

/// Returns a history in which n3 acknowledges entry 9, of which 7 are committed, and then loses its data.
fn after_loss() -> Story {
    let story = story().observe(N3, opened()).observe(N3, started(1));
    story.observe(N3, acknowledged(9)).observe(N1, committed(7, 1)).wiped(N3)
}

#[track_caller]
fn assert_not_reported(story: &Story) {
    let result = story.result(Durability);
    assert_ne!(result.verdict(), Violated, "{:?}", result.explanation);
}

#[test]
fn a_new_disk_needs_the_committed_entries_of_the_old_one() {
    after_loss().observe(N3, started(1000)).observe(N3, whole(6)).rejected(Durability, EARLY);
    assert_not_reported(&after_loss().observe(N3, started(1000)).observe(N3, whole(7)));
}

#[test]
fn a_second_loss_during_probation_does_not_lower_the_requirement() {
    let twice = || after_loss().observe(N3, started(1000)).observe(N3, acknowledged(2)).wiped(N3);
    twice().observe(N3, started(2000)).observe(N3, whole(6)).rejected(Durability, EARLY);
    assert_not_reported(&twice().observe(N3, started(2000)).observe(N3, whole(7)));
}

#[test]
fn nothing_is_required_of_a_damaged_disk_or_after_the_loss_of_a_majority() {
    assert_not_reported(&after_loss().observe(N3, started(2)).observe(N3, whole(6)));
    assert_not_reported(&after_loss().wiped(N2).observe(N3, started(1000)).observe(N3, whole(6)));
}
