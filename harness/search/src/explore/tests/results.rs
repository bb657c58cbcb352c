//! Tests of what an exploration concludes from its runs: warnings, gaps and advice.

use ferret_analysis::flow::Flow;
use ferret_record::{
    Fact, Facts, FaultRecord, InvariantResult, Remedy, RunResult, Source,
    traffic::{ConnectionTraffic, DeliveryTraffic, MessageTraffic, Subscription, Traffic},
};
use ferret_reports::{WitnessEvent, WitnessKind};
use ferret_scenario::application::Application;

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

fn violation(name: &str, lost: &str) -> InvariantResult {
    let holding = InvariantResult::holding(name, "", 10, "messages");
    let mut result = holding.violated(lost.to_owned(), String::new());
    result.explanation = None;
    result
}

pub(super) fn failed_check(last_line: &str) -> InvariantResult {
    let mut result = violation("billed", last_line);
    result.finding.source = Source::Check;
    result
}

pub(super) fn run(invariants: Vec<InvariantResult>) -> RunResult {
    let fault = FaultRecord { began_ns: Some(FAULT_MS * MILLISECOND), bit: true, ..FaultRecord::default() };
    let mut record = RunResult { faults: vec![fault], ..ferret_engine::sample_record() };
    record.invariants.extend(invariants);
    record
}

fn warning(name: &str, kind: &str, cases: u64, process: &str) -> InvariantResult {
    let mut result = violation(name, "something happened");
    result.excuse(ferret_record::ByEvidence::NothingMissing.because(""));
    result.finding.kind = kind.to_owned();
    result.finding.cases = cases;
    result.finding.subjects.clients.insert(process.to_owned());
    result
}

#[test]
fn a_warning_of_the_run_without_faults_counts_again_only_if_it_is_worse() {
    let baseline = run(vec![warning("app-x", "dropped", 3, "relay")]);
    let is_added = |result| {
        let all = warnings(&baseline, [(&point("ack-cut"), &run(vec![result]))].into_iter(), &application());
        assert!(all[0].without_faults && all[0].points.is_empty());
        all.get(1).is_some_and(|added| added.points == [0])
    };
    assert!(!is_added(warning("app-x", "dropped", 1, "relay")));
    let mut of_more = warning("app-x", "dropped", 4, "relay");
    of_more.checked = 11;
    assert!(!is_added(of_more));
    assert!(is_added(warning("app-x", "dropped", 4, "relay")));
    assert!(is_added(warning("app-x", "dropped", 3, "web")));
    assert!(is_added(warning("app-x", "stalled", 3, "relay")));
    assert!(is_added(warning("app-y", "dropped", 3, "relay")));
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
        has_automatic_ack: false,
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

/// Without faults, the relay acks m-1 and m-2, forwards f-1, and publishes e-0 to e-2.
fn remedy(slug: &str, run: &RunResult, traffic: &Traffic) -> Option<Remedy> {
    let messages = vec![
        input("m-1", &[(90, Some(100))]),
        input("m-2", &[(200, Some(210))]),
        input("f-1", &[(90, Some(100))]),
        output("f-1", 95),
        output("e-0", 98),
        output("e-1", 99),
        output("e-2", 200),
    ];
    let failed = FailedRun {
        application: &application(),
        point: &point(slug),
        run,
        events: &relay_events(),
        traffic,
        baseline: &Traffic { messages, ..Traffic::default() },
        flow: &Flow::default(),
        processes: &[],
    };
    failed.diagnose().advice.map(|advice| advice.remedy)
}

fn remedy_for_check(slug: &str, line: &str, messages: &[MessageTraffic]) -> Option<Remedy> {
    remedy(slug, &run(vec![failed_check(line)]), &Traffic { messages: messages.to_vec(), ..Traffic::default() })
}

#[test]
fn a_repeat_is_blamed_only_if_the_check_names_the_repeated_message_and_no_other() {
    let messages = [input("m-1", &[(90, Some(100)), (300, Some(310))]), input("m-2", &[(200, Some(210))])];
    assert_eq!(remedy_for_check("ack-cut", "m-1 was billed twice", &messages), Some(Remedy::SkipRepeats));
    for line in ["the balance is wrong", "m-2 was never billed", "m-1 came after m-2"] {
        assert_eq!(remedy_for_check("ack-cut", line, &messages), None, "{line}");
    }
}

#[test]
fn an_early_ack_is_blamed_only_after_a_crash() {
    let messages = [input("m-1", &[(90, Some(100))]), input("m-2", &[(200, Some(210))])];
    assert_eq!(remedy_for_check("ack-crash-after", "m-1 was never billed", &messages), Some(Remedy::AckAfterWork));
    assert_eq!(remedy_for_check("ack-crash-after", "m-2 was never billed", &messages), None);
    assert_eq!(remedy_for_check("delivery-node", "m-1 was never billed", &messages), None);
}

#[test]
fn a_consumer_with_automatic_acks_is_not_told_to_move_its_ack() {
    let mut messages = [input("m-1", &[(90, Some(100))])];
    messages[0].deliveries[0].has_automatic_ack = true;
    assert_eq!(remedy_for_check("ack-crash-after", "m-1 was never billed", &messages), Some(Remedy::ManualAcks));
}

#[test]
fn interrupted_work_is_not_blamed_if_order_or_a_stale_tag_could_be_the_cause() {
    let messages =
        |next_acked| [input("m-1", &[(90, None), (300, Some(310))]), input("m-2", &[(95, Some(next_acked))])];
    assert_eq!(remedy_for_check("delivery-crash-later", "m-1 is wrong", &messages(320)), Some(Remedy::SkipRepeats));
    assert_eq!(remedy_for_check("delivery-crash-later", "m-1 is wrong", &messages(200)), None);
    assert_eq!(remedy_for_check("delivery-cut", "m-1 is wrong", &messages(320)), None);
}

#[test]
fn the_handler_of_sigterm_is_blamed_only_if_the_process_stopped_by_itself() {
    let after_stop = |has_orderly_stop| {
        let messages = vec![input("m-1", &[(90, None), (300, Some(310))])];
        let traffic = Traffic { messages, has_orderly_stop, ..Traffic::default() };
        remedy("delivery-stop", &run(vec![failed_check("m-1 is wrong")]), &traffic)
    };
    assert_eq!(after_stop(true), Some(Remedy::FinishOnSigterm));
    assert_eq!(after_stop(false), Some(Remedy::SkipRepeats));
}

#[test]
fn a_missing_publish_is_blamed_only_if_the_publisher_went_on() {
    let after_crash = |messages: &[_]| remedy_for_check("publish-crash-before", "e-1 is missing", messages);
    assert_eq!(after_crash(&[output("e-2", 200)]), Some(Remedy::Outbox));
    assert_eq!(after_crash(&[]), None);
    assert_eq!(after_crash(&[output("e-0", 200)]), None, "a delayed message is not a later one");
    assert_eq!(after_crash(&[output("e-1", 150), output("e-2", 200)]), None);
}

#[test]
fn a_relay_is_blamed_only_for_a_message_that_it_acked() {
    let after_nack = |deliveries: &[_]| {
        remedy_for_check("publish-nack", "f-1 is missing", &[input("f-1", deliveries), output("e-2", 200)])
    };
    assert_eq!(after_nack(&[(90, Some(95))]), Some(Remedy::AckAfterConfirm));
    assert_eq!(after_nack(&[]), None);
}

#[test]
fn a_missing_fsync_is_blamed_only_if_the_fault_undid_a_write() {
    let after_losing = |bytes| {
        let mut run = run(vec![failed_check("the file is empty")]);
        run.faults[0].lost_writes.bytes = bytes;
        remedy("ack-crash-after", &run, &Traffic::default())
    };
    assert_eq!(after_losing(1), Some(Remedy::SyncFirst));
    assert_eq!(after_losing(0), None);
}

#[test]
fn a_cancel_is_blamed_only_if_the_process_did_not_subscribe_again() {
    let after_cancel = |subscribed_ms| {
        let traffic = Traffic { connections: vec![connection(&[], subscribed_ms)], ..Traffic::default() };
        remedy("delivery-cancel", &run(vec![failed_check("wrong")]), &traffic)
    };
    assert_eq!(after_cancel(0), Some(Remedy::SubscribeAfterCancel));
    assert_eq!(after_cancel(FAULT_MS + 1), None);
}

#[test]
fn a_cause_has_the_remedy_of_its_finding_unless_the_broker_has_failed() {
    let finding = |name: &str, who: &str| {
        let mut result = violation(name, "1 was lost");
        result.witness =
            vec![WitnessEvent { at_ns: 0, who: who.into(), what: String::new(), kind: WitnessKind::Client }];
        result.finding.advice = Facts::of(&[Fact::NotPublishedAgain, Fact::UsesConfirms]).advice();
        result
    };
    let after_nack = |findings| remedy("publish-nack", &run(findings), &Traffic::default());
    assert_eq!(after_nack(vec![finding("app-retries", "relay")]), Some(Remedy::PublishUntilConfirmed));
    let both = vec![finding("app-retries", "relay"), finding("app-resumes", "relay")];
    assert_eq!(after_nack(both), Some(Remedy::PublishUntilConfirmed));
    assert_eq!(after_nack(vec![finding("no-confirmed-loss", "relay")]), None);
}

#[test]
fn a_cause_names_a_failed_check_that_its_example_lacks() {
    let sentence = |second: Vec<InvariantResult>| {
        let point = &point("publish-nack");
        let diagnosis = &Diagnosis::default();
        let runs = [run(vec![violation("app-retries", "1 was lost")]), run(second)];
        causes(runs.iter().map(|run| Explored { point, run, diagnosis })).remove(0).sentence
    };
    let lost = || violation("app-retries", "1 was lost");
    assert!(
        sentence(vec![lost(), failed_check("order 3 is unpaid")]).ends_with("billed fails too: order 3 is unpaid.")
    );
    assert!(!sentence(vec![lost()]).contains("billed"));
}
