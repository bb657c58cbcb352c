//! Tests that a node must exit within a time limit after a shutdown request.

use Invariant::Liveness;
use ferret_record::InvariantVerdict;

use super::*;

/// Asserts whether a slow shutdown is reported. `meanwhile` adds the events between n1's shutdown request and its exit.
#[track_caller]
fn assert_reported(expected: bool, meanwhile: impl FnOnce(Story) -> Story) {
    let asked = EventKind::AskedToStop { node: N1, fault: 0 };
    let story = meanwhile(story().event(EventKind::FaultBegan { fault: 0 }).event(asked));
    let gone = story.down(N1, NodeDown::Stopped).up(N1).event(EventKind::FaultEnded { fault: 0 });
    let result = gone.healed().wait(20).drained().result(Liveness);
    let reported = result.explanation.as_deref().is_some_and(|text| text.contains("n1 was asked to stop at"));
    assert_eq!(reported && result.verdict() == InvariantVerdict::Violated, expected, "{:?}", result.explanation);
}

#[test]
fn a_slow_shutdown_is_reported() {
    assert_reported(true, |story| story.wait(14));
    assert_reported(false, |story| story.wait(12));
}

#[test]
fn other_faults_pause_the_shutdown_timeout() {
    let with = |began: EventKind, ended: EventKind| {
        move |story: Story| story.wait(6).event(began).wait(3).event(ended).wait(6)
    };
    assert_reported(false, with(EventKind::FaultBegan { fault: 1 }, EventKind::FaultEnded { fault: 1 }));
    assert_reported(
        false,
        with(EventKind::NodeDown { node: N2, how: NodeDown::Killed }, EventKind::NodeUp { node: N2 }),
    );
    assert_reported(false, with(EventKind::Slowed { node: N1 }, EventKind::UpToSpeed { node: N1 }));
    // The time outside the second fault exceeds the limit by itself.
    assert_reported(true, |story| {
        with(EventKind::FaultBegan { fault: 1 }, EventKind::FaultEnded { fault: 1 })(story).wait(3)
    });
}

#[test]
fn a_shutdown_request_to_a_down_node_is_ignored() {
    let asked = EventKind::AskedToStop { node: N1, fault: 0 };
    let down = || story().event(EventKind::FaultBegan { fault: 0 }).down(N1, NodeDown::PowerLost);
    let is_reported = |story: Story| {
        let verdict = story.wait(14).healed().wait(20).drained().result(Liveness).verdict();
        verdict == InvariantVerdict::Violated
    };
    assert!(!is_reported(down().event(asked.clone()).up(N1)));
    assert!(is_reported(down().up(N1).event(asked)));
}
