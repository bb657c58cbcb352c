//! Tests of `graceful-stop` and `graceful-drain`.

use super::{Invariant::GracefulStop, *};

const FORCED: &str = "connection closed: 320 CONNECTION_FORCED - shutdown";

impl Story {
    fn asked_to_stop(self) -> Self {
        self.wait(2).event(EventKind::AskedToStop { node: N1, fault: 1 })
    }

    fn stopped(self) -> Self {
        self.down(N1, NodeDown::Stopped)
    }
}

#[test]
fn a_leader_with_another_voter_transfers_its_leadership() {
    let leading = |voters: &[NodeId]| {
        let members =
            Observation::Members { group: GROUP, index: LogIndex(0), voters: voters.into(), learners: [].into() };
        story().observe(N1, opened()).observe(N1, members).observe(N1, leader(1)).asked_to_stop()
    };
    leading(&[N1, N2]).stopped().rejected(GracefulStop, "without transferring the leadership of orders");
    leading(&[N1, N2])
        .observe(N1, Observation::SteppedDown { group: GROUP, term: Term(1) })
        .stopped()
        .accepted(GracefulStop);
    leading(&[N1]).stopped().accepted(GracefulStop);
}

#[test]
fn a_publisher_learns_the_outcome_of_a_stored_message() {
    let closed = |outcome| {
        let mut story = story().publish(m(1)).asked_to_stop().outcome(m(1), outcome).lost_with(PUB, FORCED);
        let [.., answer, loss] = &mut story.history.events[..] else { unreachable!() };
        answer.at = loss.at;
        story.stopped()
    };
    closed(PublishOutcome::Unknown).deliver(CON_2, m(1)).rejected(GracefulStop, "without confirming pub-1/1");
    closed(PublishOutcome::Confirmed).deliver(CON_2, m(1)).accepted(GracefulStop);
    closed(PublishOutcome::Unknown).accepted(GracefulStop);
}

#[test]
fn connections_are_closed_before_the_exit_unless_another_fault_interferes() {
    let cut = |story: Story| story.asked_to_stop().stopped().lost_with(CON, "connection reset");
    cut(story()).rejected(GracefulStop, "without closing the connection of con-1");
    story().asked_to_stop().lost_with(CON, FORCED).stopped().accepted(GracefulStop);
    let disturbed = || story().begin_fault(&[Victim::Node(N1)]).end_fault();
    let result = cut(disturbed()).has_verdict(GracefulStop, InvariantVerdict::Vacuous);
    assert_eq!(result.explanation.unwrap(), "1 of 1 stops were excused");
    cut(disturbed().wait(10)).rejected(GracefulStop, "without closing");
}

/// Drains n1, which leads the queue, for about `seconds`. Returns the explanation of the verdict.
fn drain(seconds: u64, during: impl Fn(Story) -> Story) -> String {
    let members =
        Observation::Members { group: GROUP, index: LogIndex(0), voters: [N1, N2].into(), learners: [].into() };
    let before = story().observe(N1, opened()).observe(N1, members).observe(N1, leader(1));
    let story = during(before.begin_fault(&[Victim::Node(N1)])).wait(seconds).end_fault();
    crate::check_drains(&story.history, &[0]).explanation.unwrap_or_default()
}

#[test]
fn a_drained_node_has_no_clients_and_no_leaderships_but_replicates() {
    let closes = |story: Story| (0..4).fold(story, |story, channel| story.lost_with(ChannelId(channel), FORCED));
    let leaves = |story| closes(story).observe(N1, Observation::SteppedDown { group: GROUP, term: Term(1) });
    let entry = || Observation::Applied { group: GROUP, index: LogIndex(1), term: Term(1), hash: 0, state_hash: 0 };
    assert!(drain(8, |story| story).contains("still served"));
    assert!(drain(5, |story| story).starts_with("1 of 1 drains were excused"));
    assert!(drain(8, closes).ends_with("still led orders"));
    assert!(drain(8, |story| leaves(story).observe(N2, entry())).ends_with("stopped replicating orders"));
    assert_eq!(drain(8, |story| leaves(story).observe(N2, entry()).observe(N1, entry())), "");
}
