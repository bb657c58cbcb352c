//! Tests for workload client options (skipping declares, cancelling, disconnecting, forwarding, multiple channels) and
//! for admin clients.

use std::collections::BTreeSet;

use ferret_engine::FinishedRun;
use ferret_events::{Change, ChangeOutcome, EventKind, PublishOutcome, Settle};
use ferret_reports::Verdict;
use warren::platform::Observation;

use super::fixture::{SECOND, TestScenario, parse, run};

fn play(clients: &'static str) -> FinishedRun {
    let output = TestScenario { clients, expect: "invariants = [\"all\"]", ..TestScenario::default() }.run();
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
    output
}

fn count(output: &FinishedRun, wanted: impl Fn(&EventKind) -> bool) -> usize {
    output.history.events.iter().filter(|event| wanted(&event.kind)).count()
}

#[test]
#[ignore = "second tier: slow"]
fn a_client_that_does_not_declare_uses_the_predeclared_queue() {
    let output = play(
        "[[publishers]]\nname = \"pub\"\nqueue = \"orders\"\ndeclare = false\nmandatory = false\nproperties = true\n\
         rate = 30\n[[consumers]]\nname = \"con\"\nqueue = \"orders\"\ndeclare = false",
    );
    let declared =
        |kind: &EventKind| matches!(kind, EventKind::ChangeAsked { change: Change::DeclareQueue { .. }, .. });
    // One declare at startup, and one per node in the final drain.
    assert_eq!(count(&output, declared), 4);
    assert!(count(&output, |kind| matches!(kind, EventKind::Routed { mandatory: false, .. })) > 90);
    assert!(output.record.messages.delivered > 90);
}

#[test]
#[ignore = "second tier: slow"]
fn consumers_cancel_and_consume_again_and_ack_many_at_once() {
    let output = play(
        "[[publishers]]\nname = \"pub\"\nqueue = \"orders\"\nrate = 100\n\
         [[consumers]]\nname = \"con\"\nqueue = \"orders\"\nack-every = 5\ncancel-every = \"500ms\"",
    );
    let cancelled = count(&output, |kind| matches!(kind, EventKind::Cancel { .. }));
    assert!(cancelled >= 6, "{cancelled}");
    assert_eq!(count(&output, |kind| matches!(kind, EventKind::Unsubscribed { .. })), cancelled);
    let acks = |many| count(&output, |kind| *kind == as_ack(kind, many));
    assert!(acks(true) > 4 * acks(false), "{} and {}", acks(true), acks(false));
}

#[test]
fn high_priorities_reach_a_quorum_queue_only_if_the_scenario_names_the_invariant() {
    let checked = |expect: &'static str| {
        // The consumer is slower than the publishers, so both levels have a backlog.
        let clients = "[[publishers]]\nname = \"normal\"\nqueue = \"orders\"\nrate = 30\n\
                       [[publishers]]\nname = \"high\"\nqueue = \"orders\"\nrate = 30\npriority = 9\n\
                       [[consumers]]\nname = \"con\"\nqueue = \"orders\"\nprefetch = 1\nwork = \"20ms\"";
        let record = TestScenario { run: "duration = \"2s\"", clients, expect, ..TestScenario::default() }.run().record;
        assert_eq!(record.verdict(), Verdict::Pass, "{:?}", record.reason_texts());
        record.invariants.iter().find(|result| result.name == "quorum-priority").map_or(0, |result| result.checked)
    };
    assert!(checked("invariants = [\"quorum-priority\"]") > 50);
    assert_eq!(checked("invariants = [\"all\"]"), 0);
}

/// Converts a settle event to an ack of the same tag with `multiple` set to `many`. Other events become `Ended`.
fn as_ack(kind: &EventKind, many: bool) -> EventKind {
    match *kind {
        EventKind::Settle { channel, tag, .. } => {
            EventKind::Settle { channel, tag, settle: Settle::Ack { multiple: many } }
        }
        _ => EventKind::Ended,
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_close_is_detected_at_once_and_a_vanished_client_by_heartbeat() {
    let leaving = |leave: &str| {
        let text = TestScenario::with_steps("").text().replace("duration = \"4s\"", "duration = \"20s\"").replace(
            "prefetch = 20",
            &format!("prefetch = 20\nwork = \"20ms\"\nleave-every = \"3s\"\nleave = \"{leave}\""),
        );
        let output = run(&parse(&text), 1);
        assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
        output
    };
    let close = leaving("close");
    assert!(count(&close, |kind| matches!(kind, EventKind::ClosedInOrder { .. })) >= 8);
    // Nanoseconds from a client's departure until the broker detached its consumer.
    let detach_delay = |output: &FinishedRun| {
        let events = &output.history.events;
        let left = events.iter().position(|event| {
            matches!(&event.kind, EventKind::ChannelLost { reason, .. } if reason == "left" || reason.starts_with("its"))
        });
        let left = left.expect("a client left");
        let detached = |kind: &EventKind| {
            matches!(kind, EventKind::Observed { observation: Observation::ConsumerDetached { .. }, .. })
        };
        let gone = events[left..].iter().find(|event| detached(&event.kind)).expect("the broker detached the consumer");
        gone.at.0 - events[left].at.0
    };
    assert!(detach_delay(&close) < SECOND, "{}", detach_delay(&close));
    let vanish = leaving("vanish");
    assert!(detach_delay(&vanish) > 3 * SECOND, "{}", detach_delay(&vanish));
}

#[test]
#[ignore = "second tier: slow"]
fn a_forwarded_message_is_published_on_the_channel_that_it_came_on_and_acked_once_it_is_confirmed() {
    let text = TestScenario::with_steps("")
        .text()
        .replace("name = \"orders\"\n", "name = \"orders\"\n[[queues]]\nname = \"done\"\n");
    let text = text.replace("prefetch = 20", "prefetch = 20\nforward = \"done\"");
    let output = run(&parse(&text), 1);
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
    let events = &output.history.events;
    let taking: BTreeSet<_> = events
        .iter()
        .filter_map(|event| match event.kind {
            EventKind::Subscribe { channel, .. } => Some(channel),
            _ => None,
        })
        .collect();
    let mut forwarded = BTreeSet::new();
    for event in events {
        match event.kind {
            EventKind::Publish { message, channel, .. } if taking.contains(&channel) => drop(forwarded.insert(message)),
            EventKind::PublishOutcome { message, outcome } if forwarded.contains(&message) => {
                assert_eq!(outcome, PublishOutcome::Confirmed);
            }
            _ => {}
        }
    }
    assert!(forwarded.len() > 300, "{}", forwarded.len());
}

#[test]
#[ignore = "second tier: slow"]
fn several_channels_of_one_connection_share_the_work() {
    let output = play(
        "[[publishers]]\nname = \"pub\"\nqueue = \"orders\"\nchannels = 3\nrate = 90\n\
         [[consumers]]\nname = \"con\"\nqueue = \"orders\"\nchannels = 2",
    );
    let mut publishing = BTreeSet::new();
    let mut receiving = BTreeSet::new();
    for event in &output.history.events {
        match event.kind {
            EventKind::Publish { channel, .. } => drop(publishing.insert(channel)),
            EventKind::Deliver { channel, .. } => drop(receiving.insert(channel)),
            _ => {}
        }
    }
    assert_eq!(publishing.len(), 3);
    assert!(receiving.len() >= 2);
    let published = output.record.messages.published;
    assert!((300..=400).contains(&published), "the rate is the client's, not the channel's: {published}");
}

#[test]
#[ignore = "second tier: slow"]
fn a_consumer_that_stops_early_leaves_messages_queued() {
    let output = play(
        "[[publishers]]\nname = \"pub\"\nqueue = \"orders\"\nrate = 50\nuntil = \"3s\"\n\
         [[consumers]]\nname = \"con\"\nqueue = \"orders\"\nuntil = \"1s\"",
    );
    let began = output.history.events.iter().find(|event| matches!(event.kind, EventKind::Publish { .. }));
    let began = began.expect("a client published").at.0;
    let late = |from: u64, to: u64, wanted: fn(&EventKind) -> bool| {
        let within = |at: u64| (began + from * SECOND..began + to * SECOND).contains(&at);
        output.history.events.iter().filter(|event| within(event.at.0) && wanted(&event.kind)).count()
    };
    assert_eq!(late(2, 4, |kind| matches!(kind, EventKind::Deliver { .. })), 0);
    assert!(late(2, 3, |kind| matches!(kind, EventKind::Publish { .. })) > 30);
    let after_end = late(3, 4, |kind| matches!(kind, EventKind::Publish { .. }));
    assert!(after_end < 10, "{after_end}");
}

#[test]
#[ignore = "second tier: slow"]
fn admins_change_the_queue_under_its_clients_and_leave_it_as_it_was() {
    let output = play(
        "[[publishers]]\nname = \"pub\"\nqueue = \"orders\"\ndeclare = false\nrate = 50\n\
         [[consumers]]\nname = \"con\"\nqueue = \"orders\"\ndeclare = false\n\
         [[admins]]\nname = \"adm\"\nqueue = \"orders\"\nrate = 4\n\
         requests = [\"delete-if-unused\", \"purge\", \"delete\", \"declare\"]",
    );
    let answers =
        |wanted| count(&output, |kind| matches!(kind, EventKind::ChangeAnswered { outcome, .. } if *outcome == wanted));
    assert!(answers(ChangeOutcome::Done) > 8 && answers(ChangeOutcome::Refused) > 0);
    assert_eq!(answers(ChangeOutcome::Unknown), 0);
    let returned =
        |kind: &EventKind| matches!(kind, EventKind::PublishOutcome { outcome: PublishOutcome::Returned, .. });
    assert!(count(&output, returned) > 0, "while the queue is not there, publishes come back");
}

#[test]
#[ignore = "second tier: slow"]
fn a_consumer_timeout_closes_the_channel_and_is_reported() {
    let remarks_for = |work: &str| {
        let clients = "[[publishers]]\nname = \"pub\"\nqueue = \"orders\"\nrate = 5\n\
                       [[consumers]]\nname = \"con\"\nqueue = \"orders\"\nwork = \"WORK\"";
        let text = TestScenario { clients, ..TestScenario::default() }.text().replace("WORK", work);
        let output = run(&parse(&text.replace("nodes = 3", "nodes = 3\nconsumer-timeout = \"1s\"")), 1);
        assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
        ferret_reports::remarks(&output.record)
    };
    assert!(remarks_for("3s").is_some_and(|remarks| remarks.contains("closed by the consumer timeout")));
    assert_eq!(remarks_for("300ms"), None);
}

#[test]
#[ignore = "second tier: slow"]
fn a_node_that_missed_a_redeclare_finds_the_new_queue() {
    let text = include_str!("../../../scenarios/regressions/delete-of-the-old-queue.toml");
    let consumer = "consumers = [{ name = 'con', queue = 'jobs', node = 'n2', declare = false, leave-every = '3s', \
                    leave = 'vanish' }]";
    let text = text.replace(r#""5s", requests = ["delete"]"#, r#""5s", requests = ["purge"]"#);
    let output = run(&parse(&text.replace("\nadmins =", &format!("\n{consumer}\nadmins ="))), 1);
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
    assert_eq!(count(&output, |kind| matches!(kind, EventKind::ChangeAsked { change: Change::Purge { .. }, .. })), 1);
    assert_eq!(
        count(&output, |kind| matches!(kind, EventKind::ChangeAnswered { outcome: ChangeOutcome::Refused, .. })),
        0
    );
    let missing =
        |kind: &EventKind| matches!(kind, EventKind::ChannelLost { reason, .. } if reason.contains("NOT_FOUND"));
    assert_eq!(count(&output, missing), 0);
}
