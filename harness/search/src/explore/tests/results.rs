//! Tests of what an exploration concludes from its runs: warnings, gaps and advice.

use ferret_model::application::Application;
use ferret_record::traffic::{ConnectionTraffic, DeliveryTraffic, MessageTraffic, Subscription, Traffic};
use ferret_reports::{FaultRecord, InvariantResult, InvariantVerdict, RunRecord, WitnessEvent, WitnessKind};

use super::*;

const MILLISECOND: u64 = 1_000_000;
/// When the fault of every run begins.
const FAULT_MS: u64 = 100;

fn application() -> Application {
    let text = "version = 1\nname = 's'\nrun = { duration = '5s' }\ncluster = { nodes = 1 }\n\
                processes = [{ name = 'relay', command = ['true'], restart = 'always' },\
                             { name = 'web', command = ['true'] },\
                             { name = 'db', command = ['true'], role = 'helper' }]\n\
                checks = [{ name = 'billed', command = ['true'] }]";
    Scenario::parse("s.toml", text).unwrap().application
}

fn relay_events() -> Vec<ProtocolEvent> {
    events(10, |_| "created".to_owned())
}

fn point(slug: &str) -> Point {
    let planner = Planner { application: &application(), can_kill_nodes: true, fsyncs: &[], flow: None };
    planner.first_faults(&relay_events()).into_iter().find(|point| point.slug() == format!("relay-{slug}")).unwrap()
}

fn result(name: &str, verdict: InvariantVerdict, lost: &str, explanation: &str) -> InvariantResult {
    InvariantResult {
        name: name.to_owned(),
        promise: String::new(),
        verdict,
        required: false,
        checked: 10,
        unit: "messages".to_owned(),
        lost: Some(lost.to_owned()),
        explanation: Some(explanation.to_owned()),
        witness: Vec::new(),
    }
}

fn run(invariants: Vec<InvariantResult>) -> RunRecord {
    let fault = FaultRecord {
        step: 1,
        line: 1,
        kind: String::new(),
        description: String::new(),
        began_ns: Some(FAULT_MS * MILLISECOND),
        ended_ns: None,
        nodes: Vec::new(),
        effect: String::new(),
        bit: true,
        may_miss: true,
    };
    RunRecord { verdict: Verdict::Pass, invariants, faults: vec![fault], ..ferret_engine::sample_record() }
}

#[test]
fn a_warning_of_the_run_without_faults_counts_again_only_if_it_is_worse() {
    let warning = |name, lost, explanation| result(name, InvariantVerdict::Holds, lost, explanation);
    let baseline = run(vec![warning("app-x", "3 messages were dropped", "at 1 s, relay sent m-1")]);
    let is_added = |result| {
        let all = warnings(&baseline, [(&point("ack-cut"), &run(vec![result]))].into_iter(), &application());
        assert!(all[0].without_faults && all[0].points.is_empty());
        all.get(1).is_some_and(|added| added.points == [0])
    };
    assert!(!is_added(warning("app-x", "1 message was dropped", "at 2 s, relay sent m-7")));
    assert!(!is_added(InvariantResult { checked: 11, ..warning("app-x", "4 messages were dropped", "relay") }));
    assert!(is_added(warning("app-x", "4 messages were dropped", "at 1 s, relay sent m-1")));
    assert!(is_added(warning("app-x", "3 messages were dropped", "at 1 s, web sent m-1")));
    assert!(is_added(warning("app-x", "3 consumers stalled", "at 1 s, relay sent m-1")));
    assert!(is_added(warning("app-y", "3 messages were dropped", "at 1 s, relay sent m-1")));
}

fn connection(received_from: &[&str], subscribed_ms: u64) -> ConnectionTraffic {
    ConnectionTraffic {
        process: "relay".to_owned(),
        subscriptions: vec![Subscription { queue: "control".to_owned(), at_ns: subscribed_ms * MILLISECOND }],
        received_from: received_from.iter().map(|queue| (*queue).to_owned()).collect(),
        ..ConnectionTraffic::default()
    }
}

#[test]
fn helpers_and_processes_without_amqp_are_not_tested() {
    let planner = Planner { application: &application(), can_kill_nodes: true, fsyncs: &[], flow: None };
    let notes = planner.untested(&relay_events()).join("\n");
    for part in ["web published and received nothing", "the helper db", "connections that do not use AMQP"] {
        assert!(notes.contains(part), "{part}: {notes}");
    }
}

#[test]
fn a_connection_is_not_tested_until_a_fault_has_had_an_effect_at_one_of_its_events() {
    let mut publishing = ConnectionTraffic { process: "relay".to_owned(), ..ConnectionTraffic::default() };
    publishing.published_to.insert(("events".to_owned(), "created".to_owned()));
    let connections = vec![connection(&["in \"quotes\""], 0), publishing, connection(&[], 0)];
    let baseline = Traffic { connections, ..Traffic::default() };
    let notes = |coverage: &Coverage| coverage.untested(&application(), &baseline).join("\n");
    let mut coverage = Coverage::default();

    let mut missed = run(Vec::new());
    missed.faults[0].bit = false;
    coverage.add(&point("ack-cut"), &missed, &relay_events());
    assert_eq!(notes(&coverage), "no fault reached relay");

    coverage.add(&point("ack-cut"), &run(Vec::new()), &relay_events());
    assert!(notes(&coverage).contains("1 of the 3 connections of relay (publishes to events)"));

    coverage.add(&point("publish-nack"), &run(Vec::new()), &relay_events());
    let notes = notes(&coverage);
    assert!(!notes.contains("publishes to events"), "{notes}");
    for part in ["(consumes from control; carried no message)", "subscribed to control", "only one connection"] {
        assert!(notes.contains(part), "{part}: {notes}");
    }
}

/// A message of `web`. Each delivery to the relay has its time and that of its ack, in milliseconds.
fn input(id: &str, deliveries: &[(u64, Option<u64>)]) -> MessageTraffic {
    let delivery = |&(at, acked): &(u64, Option<u64>)| DeliveryTraffic {
        process: "relay".to_owned(),
        queue: "in".to_owned(),
        at_ns: at * MILLISECOND,
        acked_ns: acked.map(|acked| acked * MILLISECOND),
        tag: 1,
        earlier_holder: None,
    };
    MessageTraffic {
        id: Some(id.to_owned()),
        publisher: "web".to_owned(),
        published_ns: 0,
        is_confirmed: true,
        deliveries: deliveries.iter().map(delivery).collect(),
    }
}

fn output(id: &str, published_ms: u64) -> MessageTraffic {
    MessageTraffic { publisher: "relay".to_owned(), published_ns: published_ms * MILLISECOND, ..input(id, &[]) }
}

/// Returns the advice, or an empty text. Without faults, the relay acks m-1 and m-2, and publishes e-1 and e-2.
fn advice(slug: &str, violated: Vec<InvariantResult>, traffic: &Traffic) -> String {
    let messages = vec![
        input("m-1", &[(90, Some(100))]),
        input("m-2", &[(200, Some(210))]),
        output("e-1", 99),
        output("e-2", 200),
    ];
    let failed = FailedRun {
        story: None,
        application: &application(),
        point: &point(slug),
        run: &run(violated),
        events: &relay_events(),
        traffic,
        baseline: &Traffic { messages, ..Traffic::default() },
    };
    failed.usual_fix().unwrap_or_default()
}

fn check_advice(slug: &str, line: &str, messages: &[MessageTraffic]) -> String {
    let traffic = Traffic { messages: messages.to_vec(), ..Traffic::default() };
    advice(slug, vec![result("billed", InvariantVerdict::Violated, line, "")], &traffic)
}

#[test]
fn a_repeat_is_blamed_only_if_the_check_names_the_repeated_message_and_no_other() {
    let messages = [input("m-1", &[(90, Some(100)), (300, Some(310))]), input("m-2", &[(200, Some(210))])];
    assert!(
        check_advice("ack-cut", "m-1 was billed twice", &messages)
            .ends_with("2 deliveries of m-1 from queue in were acked")
    );
    for line in ["the balance is wrong", "m-2 was never billed", "m-1 came after m-2"] {
        assert_eq!(check_advice("ack-cut", line, &messages), "", "{line}");
    }
}

#[test]
fn an_early_ack_is_blamed_only_after_a_crash() {
    let messages = [input("m-1", &[(90, Some(100))]), input("m-2", &[(200, Some(210))])];
    assert!(check_advice("ack-crash-after", "m-1 was never billed", &messages).starts_with("Ack only after"));
    assert_eq!(check_advice("ack-crash-after", "m-2 was never billed", &messages), "");
    assert_eq!(check_advice("delivery-node", "m-1 was never billed", &messages), "");
}

#[test]
fn interrupted_work_is_not_blamed_if_order_or_a_stale_tag_could_be_the_cause() {
    let messages =
        |next_acked| [input("m-1", &[(90, None), (300, Some(310))]), input("m-2", &[(95, Some(next_acked))])];
    assert!(check_advice("delivery-crash-later", "m-1 is wrong", &messages(320)).starts_with("If the work was"));
    assert_eq!(check_advice("delivery-crash-later", "m-1 is wrong", &messages(200)), "");
    assert_eq!(check_advice("delivery-cut", "m-1 is wrong", &messages(320)), "");
}

#[test]
fn a_missing_publish_is_blamed_only_if_the_publisher_went_on() {
    assert!(check_advice("publish-crash-before", "e-1 is missing", &[output("e-2", 200)]).starts_with("Store the"));
    assert_eq!(check_advice("publish-crash-before", "e-1 is missing", &[]), "");
    assert_eq!(check_advice("publish-node", "e-1 is missing", &[output("e-1", 150), output("e-2", 200)]), "");
}

#[test]
fn a_cancel_is_blamed_only_if_the_process_did_not_subscribe_again() {
    let after_cancel = |subscribed_ms| {
        let traffic = Traffic { connections: vec![connection(&[], subscribed_ms)], ..Traffic::default() };
        advice("delivery-cancel", vec![result("billed", InvariantVerdict::Violated, "wrong", "")], &traffic)
    };
    assert!(after_cancel(0).starts_with("Handle `basic.cancel`"));
    assert_eq!(after_cancel(FAULT_MS + 1), "");
}

#[test]
fn a_finding_gives_its_remedy_only_if_it_is_alone_and_its_process_went_on() {
    let finding = |name: &str, who: &str| InvariantResult {
        witness: vec![WitnessEvent { at_ns: 0, who: who.into(), what: "sent m-1".into(), kind: WitnessKind::Client }],
        ..result(name, InvariantVerdict::Violated, "1 was lost", "at 0 s, it sent m-1. Retry")
    };
    let advice = |findings| advice("publish-nack", findings, &Traffic::default());
    assert_eq!(advice(vec![finding("app-x", "relay")]), "Retry. Evidence: 1 was lost (app-x)");
    assert_eq!(advice(vec![finding("app-x", "web")]), "");
    assert_eq!(advice(vec![finding("app-x", "relay"), finding("app-y", "relay")]), "");
    assert_eq!(advice(vec![finding("no-confirmed-loss", "relay")]), "");
}
