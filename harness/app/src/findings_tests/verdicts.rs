//! Tests the table of fates, the causes and the stalls. Each test has similar scripts on both sides of a rule.

use amq_protocol::protocol::{
    AMQPClass,
    basic::{self, AMQPMethod as Basic},
    connection, queue,
    tx::AMQPMethod as Tx,
};
use ferret_analysis::{
    findings::{Checks, Conclusion, Wait},
    ledger::recording::ExitCause,
};
use ferret_record::{Fate, FindingName};
use ferret_scenario::{Scenario, findings::Severity};
use serde_json::{Value, json};

use super::script::{Script, ack, declare_queue};

type Change = fn(&mut Conclusion);

const AS_IT_IS: Change = |_| {};
const CHECKS_HOLD: Change = |it| it.checks = Checks::Hold;
const IN_REAL_TIME: Change = |it| it.wait = Wait::Brief;
const TIMEOUT: &str = "delivery acknowledgement on channel 1 timed out";

/// A publisher has sent `count` messages to `q`, and a worker has connected.
fn with_messages(count: usize) -> Script {
    let mut script = Script::with_queue(json!({}));
    script.process("publisher").publish(count).process("worker");
    script
}

fn redeliver(script: &mut Script, publish: usize) -> &mut Script {
    script.deliver_with("q", publish, true, &Value::Null)
}

fn reason(script: &Script) -> String {
    script.results()[0].violation().to_string()
}

fn nack_publish() -> AMQPClass {
    AMQPClass::Basic(Basic::Nack(basic::Nack { delivery_tag: 0, multiple: true, requeue: false }))
}

fn expect_queued(conclusion: &mut Conclusion, queue: &str) {
    let text =
        format!("version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\nexpect.fates.queued = ['{queue}']");
    conclusion.expected = Scenario::parse_for_application("s", &text).unwrap().expect.fates.clone();
}

#[test]
fn messages_may_stay_only_in_a_queue_that_never_had_a_consumer_or_where_that_is_expected() {
    let run = |consumes, change: Change| {
        with_messages(2)
            .when(consumes, |it| it.consume("q", false).deliver(0).ack())
            .end(change)
            .drain(usize::from(consumes)..2)
            .found()
    };
    assert_eq!(
        [run(true, AS_IT_IS), run(true, CHECKS_HOLD), run(false, AS_IT_IS)],
        ["app-unconsumed", "app-unconsumed", ""]
    );
    assert_eq!(
        [run(true, |it| expect_queued(it, "q")), run(true, |it| expect_queued(it, "r"))],
        ["", "app-unconsumed"]
    );
    assert_eq!(run(false, |it| it.idle_processes.push("idle".to_owned())), "app-unconsumed~");
}

#[test]
fn a_backlog_fails_only_if_ferret_has_waited_and_the_consumer_was_free_to_work() {
    let run = |change: Change| with_messages(1).consume("q", false).end(change).drain([0]).found();
    assert_eq!(run(IN_REAL_TIME), "app-unconsumed?");
    assert_eq!(run(|it| it.wait = Wait::Abandoned), "app-unconsumed?");
    assert_eq!(run(|it| _ = it.ended.insert("worker".to_owned(), ExitCause::Finished)), "app-unconsumed");
    assert_eq!(run(|it| _ = it.ended.insert("worker".to_owned(), ExitCause::Killed)), "app-unconsumed?");
    assert_eq!(run(|it| _ = it.ended.insert("worker".to_owned(), ExitCause::Retired)), "app-unconsumed~");
    assert_eq!(run(|it| it.recent_from = 0), "");
}

#[test]
fn a_severity_changes_failures_and_warnings_but_not_what_is_undecided() {
    let run = |wait, severity| {
        let change = move |it: &mut Conclusion| {
            it.wait = wait;
            it.severities.insert(FindingName::Unconsumed, severity);
        };
        with_messages(1).consume("q", false).end(change).drain([0]).found()
    };
    assert_eq!(run(Wait::Complete, Severity::Warn), "app-unconsumed~");
    assert_eq!(run(Wait::Skipped, Severity::Fail), "app-unconsumed");
    assert_eq!(run(Wait::Brief, Severity::Warn), "app-unconsumed?");
}

#[test]
fn a_worker_that_quits_at_a_lost_connection_fails_only_if_it_leaves_messages() {
    let run = |count| {
        let mut script = with_messages(count);
        script.consume("q", false).deliver(0).ack().disconnect(false).exit(ExitCause::Finished);
        script.end(|it| _ = it.ended.insert("worker".to_owned(), ExitCause::Finished)).drain(1..count).found()
    };
    assert_eq!([run(2), run(1)], ["app-returns app-resumes", ""]);
}

#[test]
fn an_idle_consumer_beside_waiting_messages_is_on_the_wrong_queue_unless_it_waits_for_dead_letters() {
    let run = |arguments: Value, change: Change| {
        let mut script = Script::with_queue(arguments);
        script.process("publisher").publish(1).process("worker").queue("other", json!({})).consume("other", false);
        script.end(change).drain([0]);
        script
    };
    assert!(reason(&run(json!({}), AS_IT_IS)).contains("worker received nothing from queue other"));
    assert_eq!(
        [run(json!({}), AS_IT_IS).found(), run(json!({}), CHECKS_HOLD).found()],
        ["app-unconsumed", "app-unconsumed?"]
    );
    assert_eq!(run(json!({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "other"}), AS_IT_IS).found(), "");
}

#[test]
fn a_delivery_that_stays_unacked_fails_and_in_real_time_only_if_later_ones_are_acked() {
    let run = |acked: &[u64], change: Change| {
        let mut script = with_messages(2);
        script.consume("q", false).deliver(0).deliver(1);
        acked.iter().fold(&mut script, |script, tag| script.client(ack(*tag))).end(change);
        script.drain((0..2).filter(|publish| !acked.contains(&(*publish as u64 + 1)))).found()
    };
    assert_eq!(
        [run(&[2], CHECKS_HOLD), run(&[1], AS_IT_IS), run(&[2, 1], AS_IT_IS)],
        ["app-unacked", "app-unacked", ""]
    );
    assert_eq!([run(&[2], IN_REAL_TIME), run(&[1], IN_REAL_TIME)], ["app-unacked", "app-unacked?"]);
}

#[test]
fn a_lost_ack_does_not_excuse_the_redelivery() {
    let run = |acks_again| {
        let mut script = with_messages(1);
        script.consume("q", false).deliver(0).ack().disconnect(false).process("worker").consume("q", false);
        redeliver(&mut script, 0).when(acks_again, Script::ack).end(CHECKS_HOLD).drain((!acks_again).then_some(0));
        (script.fates(), script.found())
    };
    assert_eq!(run(false), (vec![Fate::Queued], "app-repeats app-unacked".to_owned()));
    assert_eq!(run(true), (vec![Fate::Acked], "app-repeats".to_owned()));
}

#[test]
fn the_consumer_timeout_does_not_hide_a_forgotten_ack_and_does_not_fail_a_slow_job() {
    let run = |second_attempt| {
        let mut script = with_messages(2);
        script
            .consume("q", false)
            .deliver(0)
            .deliver(1)
            .ack()
            .wait(1_800_000)
            .close_channel(TIMEOUT, 0)
            .confirm_close();
        redeliver(script.open_channel().consume("q", false), 0).wait(second_attempt).ack().end(AS_IT_IS);
        script
    };
    assert_eq!([run(10).found(), run(600_000).found()], ["app-unacked", "app-unacked~"]);
    assert!(run(600_000).results()[0].warning_text().prose.contains("within the consumer timeout"));
}

#[test]
fn missed_heartbeats_are_named_unless_a_fault_explains_the_silence() {
    let run = |is_fault: bool| {
        let mut script = with_messages(1);
        for attempt in 0..10 {
            script.consume("q", false).deliver_with("q", 0, attempt > 0, &Value::Null);
            if is_fault { script.fault(20_000) } else { script.wait(20_000) }.disconnect(false).process("worker");
        }
        reason(script.consume("q", false).end(AS_IT_IS).drain([0]))
    };
    assert!(run(false).contains("missed heartbeats (10 times in all)") && !run(false).contains("Limit the retries"));
    assert!(!run(true).contains("heartbeat") && run(true).contains("Limit the retries"));
}

#[test]
fn an_ack_that_the_broker_refused_is_no_ack() {
    let run = |steps: fn(&mut Script) -> &mut Script| {
        let mut script = with_messages(1);
        steps(script.consume("q", false).deliver(0)).confirm_close().fates()
    };
    assert_eq!(run(|it| it.ack().client(ack(9)).close_channel("unknown delivery tag 9", 60)), [Fate::Acked]);
    assert_eq!(run(|it| it.client(ack(9)).ack().close_channel("unknown delivery tag 9", 60)), [Fate::Lost]);
    assert_eq!(run(|it| it.close_channel(TIMEOUT, 0).ack()), [Fate::Lost]);
    let beyond_the_last: fn(&mut Script) -> &mut Script = |it| {
        let ack = AMQPClass::Basic(Basic::Ack(basic::Ack { delivery_tag: 9, multiple: true }));
        it.client(ack).close_channel("unknown delivery tag 9", 60)
    };
    assert_eq!(run(beyond_the_last), [Fate::Lost]);
}

#[test]
fn an_ack_in_a_transaction_counts_only_if_the_commit_succeeds() {
    let run = |succeeds| {
        let mut script = Script::with_queue(json!({}));
        script.publish(1).connect().client(AMQPClass::Tx(Tx::Select(Default::default())));
        script.consume("q", false).deliver(0).ack().client(AMQPClass::Tx(Tx::Commit(Default::default())));
        script.when(succeeds, |it| it.broker(AMQPClass::Tx(Tx::CommitOk(Default::default()))));
        script.close_channel("partial tx completion", 90).confirm_close().fates()
    };
    assert_eq!([run(true), run(false)], [[Fate::Acked], [Fate::Lost]]);
}

#[test]
fn a_transaction_must_end_with_a_commit_or_a_rollback() {
    let run = |rolls_back| {
        let mut script = Script::new(true);
        script.queue("q", json!({})).client(AMQPClass::Tx(Tx::Select(Default::default()))).send("", "q", false, "a");
        script.when(rolls_back, |it| it.client(AMQPClass::Tx(Tx::Rollback(Default::default())))).wait(1);
        script.disconnect(true).found()
    };
    assert_eq!([run(false), run(true)], ["app-retries", ""]);
}

#[test]
fn a_killed_worker_with_automatic_acks_loses_what_it_may_have_held() {
    let run = |pause, cause, change: Change| {
        let mut script = with_messages(5);
        script.consume("q", true).repeat(5, Script::deliver).wait(pause).exit(cause).end(change).found()
    };
    assert_eq!(run(9000, ExitCause::Finished, AS_IT_IS), "");

    // Neither a passing check nor a long pause shows that the jobs were finished.
    assert_eq!(run(500, ExitCause::Killed, CHECKS_HOLD), "app-acks?");
    assert_eq!(run(3000, ExitCause::Failed, AS_IT_IS), "app-acks?");
    assert_eq!(run(60_000, ExitCause::Killed, AS_IT_IS), "app-acks?");
}

#[test]
fn a_full_queue_that_refuses_a_message_without_confirms_is_a_loss() {
    let run = |overflow: &str, kept: usize| {
        let mut script = Script::new(true);
        script.queue("q", json!({"x-max-length": 1, "x-overflow": overflow}));
        script.send("", "q", false, "a").send("", "q", false, "b").drain([kept]).found()
    };
    assert_eq!([run("reject-publish", 0), run("drop-head", 1)], ["app-confirms", "app-drops~"]);
}

#[test]
fn a_purge_is_reported() {
    assert_eq!(with_messages(1).purge("q", 1).end(AS_IT_IS).found(), "app-drops~");
}

#[test]
fn a_passing_check_does_not_prove_a_retry_under_a_new_id() {
    let run = |later, change: Change| {
        let mut script = Script::with_queue(json!({}));
        script.process("publisher").send("", "q", false, "a").broker(nack_publish()).publish(later);
        script.end(change).drain(1..=later).found()
    };
    assert_eq!(
        [run(1, CHECKS_HOLD), run(1, AS_IT_IS), run(0, CHECKS_HOLD)],
        ["app-retries?", "app-retries", "app-retries"]
    );
}

#[test]
fn a_missing_retry_names_the_time_that_a_stopped_publisher_had() {
    let run = |cause| {
        let mut script = Script::with_queue(json!({}));
        script.process("publisher").send("", "q", false, "a").broker(nack_publish()).wait(3000).publish(1);
        let results = script.wait(1).exit(cause).end(AS_IT_IS).drain([1]).results();
        results[0].explanation.as_ref().unwrap().contains("Ferret stopped the publisher 3.0 s later")
    };
    assert_eq!([run(ExitCause::Retired), run(ExitCause::Finished)], [true, false]);
}

#[test]
fn a_later_crash_does_not_excuse_a_publisher_that_had_moved_on() {
    let run = |pause| {
        let mut script = Script::with_queue(json!({}));
        script.process("publisher").send("", "q", false, "a").broker(nack_publish()).wait(pause).publish(1);
        script.wait(1).exit(ExitCause::Killed).end(AS_IT_IS).drain([1]).found()
    };
    assert_eq!([run(10), run(3000)], ["app-retries?", "app-retries"]);
}

#[test]
fn the_broker_is_not_blamed_for_a_queue_that_is_not_durable_once_a_node_has_failed() {
    let run = |durable, has_failed| {
        let AMQPClass::Queue(queue::AMQPMethod::Declare(declare)) = declare_queue("q", &json!({})) else { panic!() };
        let mut script = Script::new(true);
        script
            .process("publisher")
            .change(AMQPClass::Queue(queue::AMQPMethod::Declare(queue::Declare { durable, ..declare })));
        script.publish(1).when(has_failed, |it| it.outage(1000)).end(AS_IT_IS).results().remove(0).name
    };
    assert_eq!(
        [run(false, true), run(true, true), run(false, false)],
        ["app-transient", "no-confirmed-loss", "no-confirmed-loss"]
    );
}

#[test]
fn a_consumer_that_publishes_its_message_again_and_again_is_in_a_loop() {
    let run = |body: fn(usize) -> String| {
        let mut script = Script::with_queue(json!({}));
        script.process("worker").send("", "q", false, &body(0)).confirm().consume("q", false);
        script.repeat(30, |it, round| it.deliver(round).send("", "q", false, &body(round + 1)).confirm().ack());
        script.end(|it| it.recent_from = 0).drain([30]).found()
    };
    assert_eq!([run(|_| "job".to_owned()), run(|round| format!("job-{round}"))], ["app-poison", ""]);
}

#[test]
fn a_consumer_stalls_if_its_own_connection_is_blocked_for_long() {
    let run = |connection, length| {
        let blocked = AMQPClass::Connection(connection::AMQPMethod::Blocked(Default::default()));
        let unblocked = AMQPClass::Connection(connection::AMQPMethod::Unblocked(Default::default()));
        let mut script = with_messages(1);
        script.consume("q", false).deliver(0).on(connection).broker(blocked).fault(length).broker(unblocked);
        script.on(2).ack().end(AS_IT_IS).found()
    };
    assert_eq!([run(2, 60_000), run(1, 60_000), run(2, 1000)], ["app-stalls", "", ""]);
}

#[test]
fn a_consumer_stalls_if_it_waits_for_its_node_instead_of_moving() {
    let run = |moves: bool, outage| {
        let mut script = with_messages(0);
        script.consume("q", false).outage(outage).disconnect(false).wait(if moves { 2000 } else { outage });
        script
            .process("worker")
            .when(moves, Script::on_other_node)
            .consume("q", false)
            .wait(outage)
            .end(AS_IT_IS)
            .found()
    };
    assert_eq!([run(false, 60_000), run(true, 60_000), run(false, 5000)], ["app-stalls", "", ""]);
}

#[test]
fn a_steady_publisher_stalls_if_it_waits_for_its_node_and_an_idle_one_does_not() {
    let run = |moves: bool, idle| {
        let mut script = Script::with_queue(json!({}));
        script.process("publisher").repeat(5, |it, _| it.wait(200).publish(1)).wait(idle);
        script.outage(60_000).disconnect(false).wait(if moves { 2000 } else { 60_000 });
        script.process("publisher").when(moves, Script::on_other_node).publish(1).wait(60_000);
        script.end(AS_IT_IS).drain(0..6).found()
    };
    assert_eq!([run(false, 0), run(true, 0), run(false, 5000)], ["app-stalls", "", ""]);
}

#[test]
fn a_publisher_that_waits_on_a_dead_connection_is_blamed_and_not_the_broker() {
    let run = |has_failed| {
        let mut script = Script::with_queue(json!({}));
        script.process("publisher").send("", "q", false, "a").when(has_failed, |it| it.outage(1000));
        script.recorder.write().connections[1].heartbeat = 0;
        script.end(|it| it.ending.is_cut_short = true);
        script
    };
    assert_eq!([run(true).found(), run(false).found()], ["app-retries", "liveness app-retries"]);
    assert!(reason(&run(true)).contains("has no heartbeats"));
}

#[test]
fn the_silence_of_a_dead_connection_does_not_prove_that_a_message_was_missing() {
    let run = |has_failed| {
        let mut script = Script::with_queue(json!({"x-message-ttl": 5000}));
        script.process("worker").consume("q", false).when(has_failed, |it| it.outage(1000)).wait(20_000);
        script.process("publisher").publish(1).end(AS_IT_IS).fates()
    };
    assert_eq!([run(true), run(false)], [[Fate::Expired], [Fate::Lost]]);
}

#[test]
fn a_consumer_stalls_if_it_comes_back_long_after_a_short_fault() {
    let run = |fault, pause| {
        let mut script = with_messages(1);
        script.consume("q", false).disconnect(false).fault(fault).wait(pause);
        script.process("worker").consume("q", false).deliver(0).ack().end(AS_IT_IS).found()
    };
    assert_eq!([run(1, 90_000), run(1, 20_000), run(60_000, 60_000)], ["app-stalls", "", ""]);
}

#[test]
fn an_unknown_tag_is_reported_only_if_it_was_held_on_an_earlier_channel() {
    let run = |stale_tag| {
        let mut script = with_messages(1);
        script.consume("q", false).deliver(0).disconnect(false).process("worker").consume("q", false);
        redeliver(&mut script, 0).ack().client(ack(stale_tag)).end(AS_IT_IS).found()
    };
    assert_eq!([run(1), run(7)], ["app-tags", ""]);
}

#[test]
fn a_failed_publish_of_a_handler_is_in_doubt_only_if_its_input_came_again_and_the_checks_hold() {
    let run = |is_acked, change: Change| {
        let mut script = with_messages(1);
        script.consume("q", false).deliver(0).send("", "q", false, "retry").when(is_acked, Script::ack);
        script.disconnect(false).process("worker").consume("q", false);
        script.when(!is_acked, |it| redeliver(it, 0).ack()).end(change).found()
    };
    assert_eq!(run(false, CHECKS_HOLD), "app-retries?");
    assert_eq!([run(false, AS_IT_IS), run(true, CHECKS_HOLD)], ["app-retries"; 2]);
}
