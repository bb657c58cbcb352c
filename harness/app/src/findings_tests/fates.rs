//! Tests each rule that explains a missing message with two similar AMQP scripts: in one the rule applies, and in the
//! other the message is lost.

use amq_protocol::protocol::{AMQPClass, queue, tx::AMQPMethod as Tx};
use ferret_analysis::ledger::recording::Drained;
use ferret_events::QueueId;
use ferret_record::Fate::*;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::script::{Script, bind, declare_exchange, select_confirms};
use crate::proxy::{drain::DrainError, tracker::Origin};

#[test]
fn a_delivered_message_that_was_never_acked_must_still_exist() {
    let run = |found: &[usize]| {
        Script::with_queue(json!({}))
            .publish(1)
            .consume("q", false)
            .deliver(0)
            .disconnect(true)
            .drain(found.to_vec())
            .fates()
    };
    assert_eq!([run(&[0]), run(&[])], [[Queued], [Lost]]);
}

#[test]
fn a_ttl_excuses_only_messages_that_were_old_enough_when_they_were_missed() {
    let run = |age| {
        Script::with_queue(json!({"x-message-ttl": 500}))
            .publish(1)
            .wait(age)
            .publish(1)
            .consume("q", false)
            .deliver(1)
            .ack()
            .wait(9000)
            .fates()
    };
    assert_eq!([run(600), run(100)], [[Expired, Acked], [Lost, Acked]]);
}

#[test]
fn a_length_limit_excuses_only_the_messages_that_it_pushed_out() {
    let run = |first| Script::with_queue(json!({"x-max-length": 2})).publish(3).drain(first..3).fates();
    assert_eq!([run(1), run(2)], [[Dropped, Queued, Queued], [Dropped, Lost, Queued]]);
    let refusing = json!({"x-max-length": 2, "x-overflow": "reject-publish"});
    assert_eq!(Script::with_queue(refusing).publish(3).drain(1..3).fates(), [Lost, Queued, Queued]);
}

#[test]
fn a_purge_excuses_only_earlier_messages_and_no_more_than_it_counted() {
    let run = |count| Script::with_queue(json!({})).publish(2).purge("q", count).publish(1).fates();
    assert_eq!([run(2), run(1)], [[Purged, Purged, Lost], [Purged, Lost, Lost]]);
}

#[test]
fn a_purge_counts_a_message_whose_confirm_came_after_it() {
    let run = |count| {
        Script::with_queue(json!({})).publish(1).send("", "q", false, "late").purge("q", count).confirm().fates()
    };
    assert_eq!([run(2), run(1)], [[Purged, Purged], [Purged, Lost]]);
}

/// Returns the arguments of a queue whose messages expire quickly, into the queue `dead`.
fn expiring() -> Value {
    json!({"x-message-ttl": 30, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
}

#[test]
fn a_purge_counts_dead_letters_whose_time_of_arrival_is_unknown() {
    let run = |count| {
        Script::with_queue(expiring()).queue("dead", json!({})).publish(2).wait(100).purge("dead", count).fates()
    };
    assert_eq!([run(2), run(1)], [[DeadLettered, DeadLettered], [DeadLettered, Lost]]);
}

#[test]
fn a_dead_letter_with_another_excuse_leaves_the_count_of_a_purge_to_one_without() {
    let mut script = Script::with_queue(expiring());
    script.queue("dead", json!({})).queue("other", expiring());
    script.publish(1).send("", "other", false, "b").confirm().wait(20).purge("q", 1).wait(100).purge("dead", 1);
    assert_eq!(script.fates(), [DeadLettered, DeadLettered]);
}

#[test]
fn a_dead_letter_must_arrive_in_its_next_queue() {
    let run = |arrives| {
        let mut script = Script::with_queue(json!({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}));
        script.queue("dead", json!({})).publish(1).consume("q", false).deliver(0).reject(false).consume("dead", false);
        let death = json!({"x-death": [{"queue": "q", "reason": "rejected"}]});
        script.when(arrives, |script| script.deliver_with("dead", 0, false, &death).ack()).fates()
    };
    assert_eq!([run(true), run(false)], [[DeadLettered], [Lost]]);
}

#[test]
fn publishes_and_acks_of_a_transaction_count_from_its_commit() {
    let [select, commit, done, rollback] = [
        Tx::Select(Default::default()),
        Tx::Commit(Default::default()),
        Tx::CommitOk(Default::default()),
        Tx::Rollback(Default::default()),
    ]
    .map(AMQPClass::Tx);
    let run = |end: &AMQPClass| {
        let mut script = Script::new(true);
        script
            .queue("q", json!({}))
            .client(select.clone())
            .send("", "q", false, "a")
            .client(commit.clone())
            .broker(done.clone());
        script
            .consume("q", false)
            .deliver(0)
            .ack()
            .send("", "q", false, "b")
            .client(end.clone())
            .broker(done.clone())
            .disconnect(true);
        script
    };
    assert_eq!([run(&commit).fates(), run(&rollback).fates()], [[Acked, Lost], [Lost, RolledBack]]);
    let found = [run(&commit).drain([1]).found(), run(&rollback).drain([0, 1]).found()];
    assert_eq!(found, ["app-unconsumed~", "no-phantom app-unconsumed~"]);
}

#[test]
fn a_connected_subscriber_that_receives_nothing_has_lost_the_message() {
    let run = |connected| {
        let declare = queue::Declare { queue: "q".into(), exclusive: true, ..Default::default() };
        let mut script = Script::new(true);
        script
            .client(select_confirms())
            .change(AMQPClass::Queue(queue::AMQPMethod::Declare(declare)))
            .consume("q", true);
        script.publish(2).deliver(0).wait(connected).disconnect(true).fates()
    };
    assert_eq!([run(100), run(4000)], [[Acked, Purged], [Acked, Lost]]);
}

#[test]
fn the_policy_with_the_highest_priority_applies() {
    let run = |priority: i64| {
        let policies = json!({"policies": [
            {"vhost": "/", "pattern": "^q$", "apply-to": "quorum_queues", "priority": priority, "definition": {"message-ttl": 10}},
            {"vhost": "/", "pattern": "", "priority": 1, "definition": {"max-length": 100}},
        ]});
        Script::with_queue(json!({})).define(policies).publish(1).wait(50).fates()
    };
    assert_eq!([run(2), run(0)], [[Expired], [Lost]]);
}

#[test]
fn a_policy_that_appeared_during_the_run_excuses_nothing() {
    let ttl = json!({"policies": [{"vhost": "/", "pattern": "", "definition": {"message-ttl": 10}}]});
    let run = |before| Script::with_queue(json!({})).define(before).define(ttl.clone()).publish(1).wait(50).fates();
    assert_eq!([run(ttl.clone()), run(json!({}))], [[Expired], [Unchecked]]);
}

#[test]
fn a_limit_in_bytes_counts_bodies_and_in_a_quorum_queue_also_properties() {
    let run = |kind: &str, bytes: u64| {
        let mut script = Script::with_queue(json!({"x-queue-type": kind, "x-max-length-bytes": bytes}));
        script.repeat(2, |script, _| script.send("", "q", false, "ab").confirm()).drain([1]).fates()
    };
    assert_eq!([run("classic", 3), run("classic", 4)], [[Dropped, Queued], [Lost, Queued]]);
    assert_eq!([run("quorum", 4), run("quorum", 200)], [[Dropped, Queued], [Lost, Queued]]);
}

#[test]
fn a_queue_of_the_same_name_in_another_virtual_host_is_another_queue() {
    let run = |vhost| {
        Script::with_queue(json!({}))
            .connect_as(Origin::Application(Box::new(|| None)), vhost)
            .client(select_confirms())
            .publish(1)
            .fates()
    };
    assert_eq!([run("/"), run("shop")], [[Lost], [Unroutable]]);
}

#[test]
fn a_binding_applies_from_its_creation() {
    let mut script = Script::with_queue(json!({}));
    script.send("amq.topic", "a.b", false, "1").confirm().change(bind("q", "amq.topic", "a.*", &Value::Null));
    assert_eq!(script.send("amq.topic", "a.b", false, "2").confirm().fates(), [Unroutable, Lost]);
}

#[test]
fn an_unknown_route_is_undecided_until_a_delivery_or_the_definitions_show_it() {
    let start = || {
        let mut script = Script::new(false);
        script
            .client(select_confirms())
            .queue("q", json!({}))
            .repeat(2, |script, _| script.send("x", "k", false, "").confirm());
        script
    };
    assert_eq!((start().fates(), start().found().as_str()), (vec![Unchecked; 2], "no-confirmed-loss?"));
    assert_eq!(start().drain([0]).fates(), [Queued, Lost]);
    let export =
        json!({"exchanges": [{"name": "x", "type": "fanout"}], "bindings": [{"source": "x", "destination": "q"}]});
    assert_eq!(start().define(export).fates(), [Lost, Lost]);
}

#[test]
fn a_failed_drain_leaves_missing_messages_unchecked() {
    let mut script = Script::with_queue(json!({}));
    let failed = Drained { at: 0, error: Some(DrainError::UnseenConsumers.into()) };
    script.publish(1).recorder.write().drained.insert(QueueId(0), failed);
    assert_eq!(script.fates(), [Unchecked]);
}

#[test]
fn the_application_sees_only_the_returns_that_it_asked_for() {
    let mut script = Script::new(false);
    script.change(declare_exchange("x", "fanout", &Value::Null));
    assert!(script.send("x", "", false, "a").return_message(0).forwarded.is_empty());
    assert!(!script.send("x", "", true, "b").return_message(1).forwarded.is_empty());
    assert_eq!(script.fates(), [Unroutable, Returned]);
}

#[test]
fn messages_of_other_producers_are_counted_apart() {
    let mut script = Script::with_queue(json!({}));
    script.consume("q", false).deliver(99).ack();
    assert_eq!((script.judge(|ledger| ledger.table().other_deliveries), script.found().as_str()), (1, ""));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_ledger_balances_after_any_frames(frames in prop::collection::vec((any::<bool>(), 1..4u8, 1..10u8, 1..13u8, prop::collection::vec(0..2u8, 0..20)), 0..60)) {
        let mut script = Script::with_queue(json!({"x-max-length": 1}));
        for (from_client, kind, class, method, rest) in frames {
            let head = [kind, 0, 1, 0, 0, 0, rest.len() as u8 + 4, 0, class * 10, 0, method * 10];
            script.publish(1).feed(from_client, &[&head[..], &rest, &[0xCE]].concat());
        }
        script.found();
        let table = script.judge(|ledger| ledger.table());
        prop_assert_eq!(table.fates.values().sum::<u64>(), script.recorder.read().publishes.len() as u64);
    }
}

#[test]
fn a_message_of_a_stream_is_lost_only_if_a_reader_has_passed_it() {
    let is_lost = |arguments, delivered: &[usize]| {
        let mut script = Script::with_queue(arguments);
        script.consume("q", false).repeat(3, |script, _| script.wait(10).publish(1));
        delivered.iter().for_each(|publish| _ = script.deliver(*publish).ack());
        script.results().iter().any(|result| result.name == "no-confirmed-loss" && result.has_occurred())
    };
    let stream = || json!({ "x-queue-type": "stream" });
    assert!(is_lost(stream(), &[0, 2]));
    assert!(!is_lost(stream(), &[0, 1]));
    assert!(!is_lost(stream(), &[1, 2]));
    assert!(!is_lost(json!({ "x-queue-type": "stream", "x-max-age": "1s" }), &[0, 2]));
}
