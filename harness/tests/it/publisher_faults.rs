//! Tests for publisher faults: closing channels with unconfirmed publishes, and ignoring flow control.

use std::collections::BTreeSet;

use ferret_engine::FinishedRun;
use ferret_events::{EventKind, PublishOutcome};
use ferret_reports::{InvariantVerdict, Verdict};
use ferret_scenario::{Invariant, Scenario};
use warren::platform::{Observation, Sabotage};

use super::fixture::{TestScenario, assert_passed, began, ended, fault, parse, run};

/// Returns the close reasons of the channels lost during the run's only fault.
fn close_reasons(output: &FinishedRun) -> Vec<&str> {
    let (fault, ..) = fault(output);
    let ends = output.history.events.iter().filter(|event| (began(fault)..=ended(fault)).contains(&event.at.0));
    let reasons = ends.filter_map(|event| match &event.kind {
        EventKind::ChannelLost { reason, .. } => Some(reason.as_str()),
        _ => None,
    });
    reasons.collect()
}

/// Returns the client socket address of each channel that pub-1 opened.
fn sockets(output: &FinishedRun) -> Vec<&str> {
    let opened = output.history.events.iter().filter_map(|event| match &event.kind {
        EventKind::Observed { observation: Observation::ChannelOpened { client, .. }, .. } => Some(client.as_str()),
        _ => None,
    });
    opened.filter(|client| client.starts_with("pub-1:")).collect()
}

fn with_bug(scenario: Scenario, bug: Sabotage) -> Scenario {
    Scenario { sabotage: Some(bug), ..scenario }
}

fn verdict(output: &FinishedRun, invariant: Invariant) -> InvariantVerdict {
    let mut results = output.record.invariants.iter();
    results.find(|result| result.name == invariant.name()).expect("each invariant has a result").verdict()
}

#[test]
#[ignore = "second tier: slow"]
fn a_client_reopens_a_closed_channel_on_the_same_connection() {
    let step = r#"{ at = "1s", channel-close = { client = "pub", every = "400ms" }, for = "2s" }"#;
    let output = TestScenario::with_steps(step).run();
    let (fault, ..) = fault(&output);
    assert_eq!(fault.description, "close the channels of the pub clients every 400ms for 2s");
    assert_eq!(fault.effect, "ended 15 channels");
    assert_eq!(close_reasons(&output), ["closed by its client"; 15]);
    let sockets = sockets(&output);
    assert_eq!((sockets.len(), sockets.iter().collect::<BTreeSet<_>>().len()), (6, 1), "{sockets:?}");
    assert!(!output.record.sometimes.iter().any(|one| one.name == "reconnected" && one.count > 0));
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn a_duplicate_channel_close_fault_has_no_effect() {
    let step = r#"{ at = "1s", channel-close = { client = "pub", every = "400ms" }, for = "2s" },
                  { at = "1s", channel-close = { client = "pub", every = "400ms" }, for = "2s" }"#;
    let output = TestScenario::with_steps(step).run();
    let [first, second] = &output.record.faults[..] else { panic!("two steps") };
    assert_eq!(first.effect, "ended 15 channels");
    assert_eq!((second.bit, second.effect.as_str()), (false, "another fault masked it for its whole duration"));
}

#[test]
#[ignore = "second tier: slow"]
fn a_channel_error_drops_later_publishes_and_the_channel_reopens() {
    let step = r#"{ at = "1s", channel-close = { client = "pub", every = "400ms", how = "error" }, for = "2s" }"#;
    let play = TestScenario {
        clients: "[[publishers]]\nname = \"pub\"\nqueue = \"orders\"\nrate = 2000\n\
                  [[consumers]]\nname = \"con\"\nqueue = \"orders\"",
        ..TestScenario::with_steps(step)
    };
    let output = play.run();
    let (fault, ..) = fault(&output);
    assert_eq!(fault.description, "cause channel errors on the pub clients every 400ms for 2s");
    assert!(fault.bit && fault.effect.starts_with("ended "), "{fault:?}");
    let ends = close_reasons(&output);
    assert!(!ends.is_empty() && ends.iter().all(|reason| reason.starts_with("channel closed: 404 ")), "{ends:?}");
    assert_eq!(sockets(&output).iter().collect::<BTreeSet<_>>().len(), 1);
    // The broker keeps publishes sent before the channel error, confirmed or not, and drops those sent after it.
    let mut unknown = BTreeSet::new();
    let mut seen = BTreeSet::new();
    for event in &output.history.events {
        match &event.kind {
            EventKind::PublishOutcome { message, outcome: PublishOutcome::Unknown } => drop(unknown.insert(*message)),
            EventKind::Deliver { delivery, .. } => seen.extend(delivery.message),
            _ => {}
        }
    }
    assert!(unknown.difference(&seen).count() >= ends.len(), "{} unknown, {} seen", unknown.len(), seen.len());
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn a_truncated_publish_closes_the_connection_and_is_not_delivered() {
    let step = r#"{ at = "1s", channel-close = { client = "pub", every = "400ms", how = "half" }, for = "2s" }"#;
    let output = TestScenario::with_steps(step).run();
    let (fault, ..) = fault(&output);
    assert_eq!(fault.description, "truncate messages of the pub clients every 400ms for 2s");
    assert!(fault.bit && fault.effect.starts_with("ended "), "{fault:?}");
    let ends = close_reasons(&output);
    assert!(!ends.is_empty() && ends.iter().all(|reason| reason.starts_with("connection closed: 505 ")), "{ends:?}");
    let sockets = sockets(&output);
    assert_eq!(sockets.len(), sockets.iter().collect::<BTreeSet<_>>().len(), "each time another connection");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn confirm_tags_carried_over_to_a_new_channel_are_detected() {
    let step = r#"{ at = "1s", channel-close = { client = "pub", every = "400ms" }, for = "2s" }"#;
    let output = run(&with_bug(TestScenario::with_steps(step).scenario(), Sabotage::TagsGoOn), 1);
    assert_eq!(verdict(&output, Invariant::ConfirmProtocol), InvariantVerdict::Violated);
}

/// Returns a scenario with one fast publisher that allows `window` unconfirmed publishes. The broker blocks it at a
/// backlog of 64 KiB.
fn backpressure_scenario(steps: &'static str, window: &str) -> Scenario {
    let play = TestScenario {
        run: "duration = \"4s\"",
        clients: "[[publishers]]\nname = \"pub\"\nqueue = \"orders\"\nrate = 1000\nbody = \"1KiB\"\n\
                  [[consumers]]\nname = \"con\"\nqueue = \"orders\"",
        steps,
        ..TestScenario::default()
    };
    let text = play.text().replace("nodes = 3", "nodes = 3\nbacklog = \"64KiB\"");
    parse(&text.replace("rate = 1000", &format!("rate = 1000\nin-flight = {window}")))
}

/// Counts the publishes made during the disk stall.
fn published_during_stall(output: &FinishedRun) -> usize {
    let stall = &output.record.faults[0];
    let meanwhile = output.history.events.iter().filter(|event| (began(stall)..ended(stall)).contains(&event.at.0));
    meanwhile.filter(|event| matches!(event.kind, EventKind::Publish { .. })).count()
}

const STALL: &str = r#"{ at = "1s", disk-stall = { node = "all" }, for = "1s" }"#;
const STALL_AND_FLOOD: &str = r#"{ at = "1s", disk-stall = { node = "all" }, for = "1s" },
    { at = "1s", ignore-flow = { client = "pub" }, for = "1s" }"#;

#[test]
#[ignore = "second tier: slow"]
fn a_blocked_publisher_pauses_unless_it_ignores_flow() {
    let compliant = run(&backpressure_scenario(STALL, "100000"), 1);
    let meanwhile = published_during_stall(&compliant);
    assert!((30..100).contains(&meanwhile), "64 KiB and what was under way, not {meanwhile} messages");
    assert_passed(&compliant);
    let flooding = run(&backpressure_scenario(STALL_AND_FLOOD, "100000"), 1);
    assert!(published_during_stall(&flooding) > 900, "a thousand a second, despite flow control");
    let fault = &flooding.record.faults[1];
    assert_eq!(fault.description, "make the pub clients ignore backpressure for 1s");
    assert!(fault.bit && fault.effect.starts_with("forced 9"), "{fault:?}");
    assert_passed(&flooding);
}

#[test]
#[ignore = "second tier: slow"]
fn a_publisher_that_ignores_flow_ignores_its_own_window_too() {
    let windowed = run(&backpressure_scenario(STALL, "5"), 1);
    assert!(published_during_stall(&windowed) <= 10);
    let output = run(&backpressure_scenario(STALL_AND_FLOOD, "5"), 1);
    assert!(published_during_stall(&output) > 900);
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn ignore_flow_has_no_effect_without_backpressure() {
    let output =
        run(&backpressure_scenario(r#"{ at = "1s", ignore-flow = { client = "pub" }, for = "1s" }"#, "100000"), 1);
    let (fault, ..) = fault(&output);
    assert_eq!((fault.bit, fault.effect.as_str()), (false, "no client of the group was under backpressure"));
    assert_eq!(output.record.verdict(), Verdict::Vacuous);
}

#[test]
#[ignore = "second tier: slow"]
fn a_permanently_blocked_publisher_violates_liveness() {
    let output = run(&with_bug(backpressure_scenario(STALL, "100000"), Sabotage::UnblockedSwallowed), 1);
    assert_eq!(verdict(&output, Invariant::Liveness), InvariantVerdict::Violated);
}

#[test]
#[ignore = "second tier: slow"]
fn publishes_dropped_on_a_blocked_channel_are_detected() {
    let output = run(&with_bug(backpressure_scenario(STALL_AND_FLOOD, "100000"), Sabotage::BlockedDropped), 1);
    assert_eq!(verdict(&output, Invariant::NoConfirmedLoss), InvariantVerdict::Violated);
}
