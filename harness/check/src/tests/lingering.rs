//! Tests that a node must exit within a time limit after a shutdown request.

use Invariant::Liveness;
use ferret_reports::InvariantVerdict;

use super::*;

/// Asserts whether a slow shutdown is reported. `meanwhile` adds the events between n1's shutdown request and its exit.
#[track_caller]
fn blamed(expected: bool, meanwhile: impl FnOnce(Story) -> Story) {
    let asked = EventKind::AskedToStop { node: N1, fault: 0 };
    let story = meanwhile(story().event(EventKind::FaultBegan { fault: 0 }).event(asked));
    let gone = story.down(N1, NodeDown::Stopped).up(N1).event(EventKind::FaultEnded { fault: 0 });
    let result = gone.healed().wait(20).drained().result(Liveness);
    let told = result.explanation.as_deref().is_some_and(|sentence| sentence.contains("n1 was asked to stop at"));
    assert_eq!(told && result.verdict == InvariantVerdict::Violated, expected, "{:?}", result.explanation);
}

#[test]
fn a_node_that_lingers_is_reported() {
    blamed(true, |story| story.wait(14));
    blamed(false, |story| story.wait(12));
}

#[test]
fn time_does_not_count_in_which_something_else_is_wrong() {
    let with = |began: EventKind, ended: EventKind| {
        move |story: Story| story.wait(6).event(began).wait(3).event(ended).wait(6)
    };
    blamed(false, with(EventKind::FaultBegan { fault: 1 }, EventKind::FaultEnded { fault: 1 }));
    blamed(false, with(EventKind::NodeDown { node: N2, how: NodeDown::Killed }, EventKind::NodeUp { node: N2 }));
    blamed(false, with(EventKind::Slowed { node: N1 }, EventKind::UpToSpeed { node: N1 }));
    // The time outside the second fault exceeds the limit by itself.
    blamed(true, |story| with(EventKind::FaultBegan { fault: 1 }, EventKind::FaultEnded { fault: 1 })(story).wait(3));
}

#[test]
fn who_is_down_cannot_be_asked() {
    let asked = EventKind::AskedToStop { node: N1, fault: 0 };
    let down = || story().event(EventKind::FaultBegan { fault: 0 }).down(N1, NodeDown::PowerLost);
    let lingers = |story: Story| {
        let verdict = story.wait(14).healed().wait(20).drained().result(Liveness).verdict;
        verdict == InvariantVerdict::Violated
    };
    assert!(!lingers(down().event(asked.clone()).up(N1)));
    assert!(lingers(down().up(N1).event(asked)));
}
