//! Tests the start times of triggered and repeated timeline steps.

use ferret_events::{Event, EventKind, PublishOutcome, Settle};
use ferret_reports::Verdict;
use warren::platform::Observation;

use super::fixture::{SECOND, TestScenario, began, down_intervals, fault};

/// Returns the time in nanoseconds of the `count`-th event that matches `of`, counting from 1.
fn nth_event_time(events: &[Event], count: usize, of: impl Fn(&EventKind) -> bool) -> u64 {
    events.iter().filter(|event| of(&event.kind)).nth(count - 1).expect("enough events match").at.0
}

#[test]
#[ignore = "second tier: slow"]
fn a_step_begins_when_a_message_count_is_reached() {
    type EventFilter = fn(&EventKind) -> bool;
    let counts: [(&'static str, &str, EventFilter); 4] = [
        (r#"{ after = { published = 80 }, reset = { client = "pub" } }"#, "once 80 messages were published", |kind| {
            matches!(kind, EventKind::Publish { .. })
        }),
        (r#"{ after = { confirmed = 80 }, reset = { client = "pub" } }"#, "once 80 messages were confirmed", |kind| {
            matches!(kind, EventKind::PublishOutcome { outcome: PublishOutcome::Confirmed, .. })
        }),
        (r#"{ after = { delivered = 80 }, reset = { client = "pub" } }"#, "once 80 messages were delivered", |kind| {
            matches!(kind, EventKind::Deliver { .. })
        }),
        (r#"{ after = { acked = 80 }, reset = { client = "pub" } }"#, "once 80 messages were acked", |kind| {
            matches!(kind, EventKind::Settle { settle: Settle::Ack { .. }, .. })
        }),
    ];
    for (step, words, of) in counts {
        let output = TestScenario::with_steps(step).run();
        let (fault, from, _) = fault(&output);
        assert!(fault.description.ends_with(words) && fault.bit, "{fault:?}");
        let due = nth_event_time(&output.history.events, 80, of);
        assert!((due..due + SECOND / 100).contains(&from), "{words}: begun at {from}, due at {due}");
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_step_begins_when_the_leader_has_changed_and_some_time_after() {
    let steps = r#"{ at = "1s", kill = { node = "leader:orders" }, for = "2s" },
                   { when = "leader-changed:orders", delay = "300ms", reset = { node = "leader:orders" } }"#;
    let output = TestScenario::with_steps(steps).run();
    let led = |kind: &EventKind| match kind {
        EventKind::Observed { observation: Observation::BecameLeader { group, .. }, .. } => group.0 > 1,
        _ => false,
    };
    let changed = nth_event_time(&output.history.events, 2, led);
    let [kill, reset] = &output.record.faults[..] else { panic!("{:?}", output.record.faults) };
    assert!(changed > began(kill), "the leader was killed first");
    let due = changed + 3 * SECOND / 10;
    assert!((due..due + SECOND / 100).contains(&began(reset)), "{reset:?}, changed at {changed}");
    assert!(reset.description.ends_with(", once orders had a new leader"), "{reset:?}");
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
}

#[test]
#[ignore = "second tier: slow"]
fn a_step_begins_when_a_node_goes_down_or_returns_or_a_client_comes_back() {
    let steps = r#"{ at = "500ms", kill = { node = "n3" }, for = "1s" },
                   { when = "down:n3", delay = "200ms", pause = { node = "n1" }, for = "100ms" },
                   { when = "restarted:any", delay = "100ms", kill = { node = "n3" }, for = "500ms" },
                   { when = "reconnected:con", reset = { client = "con" } },
                   { when = "redelivered:orders", reset = { client = "pub" } }"#;
    let output = TestScenario::with_steps(steps).run();
    let faults = &output.record.faults;
    let by_step = |step: u32| faults.iter().find(|fault| fault.step == step).expect("each step has a record");
    let [(down, up, _), (again, ..)] = down_intervals(&output, "n3")[..] else {
        panic!("n3 goes down twice: {faults:?}")
    };
    let soon = |due: u64| due..due + SECOND / 50;
    assert!(soon(down + SECOND / 5).contains(&began(by_step(2))), "{faults:?}");
    assert!(soon(up + SECOND / 10).contains(&began(by_step(3))), "{faults:?}");
    assert_eq!(again, began(by_step(3)));
    assert!(began(by_step(4)) >= down && by_step(4).bit, "{faults:?}");
    assert!(began(by_step(5)) >= down && by_step(5).bit, "{faults:?}");
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
}

#[test]
#[ignore = "second tier: slow"]
fn a_step_begins_on_compaction_and_on_snapshot_install() {
    let steps = r#"{ at = "100ms", kill = { node = "n3" }, for = "2s" },
                   { when = "compacted:orders", reset = { client = "pub" } },
                   { when = "snapshot-installed:orders", reset = { client = "con" } }"#;
    let play = TestScenario::with_steps(steps);
    let text = play.text().replace("nodes = 3", "nodes = 3\ncompact-after = 40");
    let output = super::fixture::run(&super::fixture::parse(&text), 1);
    let events = &output.history.events;
    let observed = |of: fn(&Observation) -> bool| {
        nth_event_time(events, 1, |kind| matches!(kind, EventKind::Observed { observation, .. } if of(observation)))
    };
    let faults = &output.record.faults;
    let by_step = |step: u32| began(faults.iter().find(|fault| fault.step == step).expect("each step has a record"));
    // The metadata log never grows long enough to be compacted, so these events belong to the queue.
    let cut = observed(|observation| matches!(observation, Observation::Compacted { .. }));
    let installed = observed(|observation| matches!(observation, Observation::SnapshotInstalled { .. }));
    assert!((cut..cut + SECOND / 50).contains(&by_step(2)), "{faults:?}");
    assert!((installed..installed + SECOND / 50).contains(&by_step(3)), "{faults:?}");
}

#[test]
#[ignore = "second tier: slow"]
fn a_trigger_that_never_comes_is_a_fault_without_effect() {
    let never = |step| TestScenario::with_steps(step).run().record;
    let record = never(r#"{ after = { confirmed = 100000 }, pause = { node = "n1" }, for = "1s" }"#);
    assert_eq!(record.verdict(), Verdict::Vacuous);
    let effect = &record.faults[0].effect;
    assert!(effect.starts_with("its trigger never fired: ") && effect.ends_with(" of 100000 messages were confirmed"));
    assert!(!record.faults[0].bit && record.faults[0].began_ns.is_none());
    let record = never(r#"{ when = "leader-changed:orders", pause = { node = "n1" }, for = "1s" }"#);
    assert_eq!(record.verdict(), Verdict::Vacuous);
    let expected =
        "step 1 (pause, line 25) had no effect: its trigger never fired: the leader of orders did not change";
    assert_eq!(record.reason_texts(), [expected]);
    let record = never(r#"{ when = "restarted:any", kill = { node = "n1" }, for = "1s", may-miss = true }"#);
    assert_eq!(record.faults[0].effect, "its trigger never fired: no node was restarted");
    assert_eq!(record.verdict(), Verdict::Pass, "{:?}", record.reason_texts());
}

#[test]
#[ignore = "second tier: slow"]
fn a_repeated_step_leaves_one_record_for_each_time() {
    let step = r#"{ at = "500ms", every = "1s", count = 3, kill = { node = "n2" }, for = "300ms" }"#;
    let output = TestScenario::with_steps(step).run();
    let faults = &output.record.faults;
    let begun: Vec<u64> = faults.iter().map(began).collect();
    assert_eq!(faults.iter().map(|fault| fault.step).collect::<Vec<_>>(), [1, 1, 1]);
    let gaps: Vec<u64> = begun.windows(2).map(|pair| (pair[1] - pair[0]).div_ceil(SECOND / 100)).collect();
    assert_eq!(gaps, [100, 100], "{begun:?}");
    assert!(faults.iter().all(|fault| fault.bit), "{faults:?}");
    assert_eq!(down_intervals(&output, "n2").len(), 3);
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
    // A single repetition without effect fails the run.
    let step = r#"{ at = "500ms", every = "200ms", count = 2, kill = { node = "n2" } }"#;
    let output = TestScenario::with_steps(step).run();
    assert_eq!(output.record.verdict(), Verdict::Vacuous, "{:?}", output.record.faults);
}

#[test]
#[ignore = "second tier: slow"]
fn a_triggered_step_picks_a_running_node() {
    let steps = r#"{ at = "500ms", kill = { node = "n2" }, for = "2s" },
                   { when = "down:n2", kill = { node = "any" }, for = "500ms" }"#;
    let runs: Vec<_> = (1..=6).map(|seed| TestScenario { seed, ..TestScenario::with_steps(steps) }.run()).collect();
    let mut drawn: Vec<String> = Vec::new();
    for output in runs {
        let [_, again] = &output.record.faults[..] else { panic!("{:?}", output.record.faults) };
        assert!(again.bit && again.nodes != ["n2"], "{again:?}");
        drawn.extend(again.nodes.iter().cloned());
    }
    assert!(drawn.contains(&"n1".to_owned()) && drawn.contains(&"n3".to_owned()), "{drawn:?}");
}

#[test]
fn a_step_waits_for_the_end_of_a_rolling_restart_which_keeps_its_order() {
    let steps = r#"{ at = "500ms", rolling-restart = { node = ["n3", "n1"], down = "200ms", pause = "500ms" } },
                   { when = "finished:previous", delay = "100ms", kill = { node = "n2" }, for = "200ms" }"#;
    let output = TestScenario::with_steps(steps).run();
    let [first, second, killed] = ["n3", "n1", "n2"].map(|node| down_intervals(&output, node)[0]);
    assert!(first.1 < second.0, "{first:?} {second:?}");
    assert!((second.1 + SECOND / 10..second.1 + SECOND).contains(&killed.0), "{second:?} {killed:?}");
}
