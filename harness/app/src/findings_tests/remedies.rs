//! Each remedy for a client's recovery has a script that gets it, and a similar script that does not.

use amq_protocol::protocol::{AMQPClass, basic, connection};
use ferret_analysis::findings::{Scope, causes};
use ferret_record::Remedy;
use serde_json::{Value, json};

use super::script::{Script, ack, declare_exchange, select_confirms};

fn start() -> Script {
    Script::with_queue(json!({}))
}

/// One message waits, and a worker has connected.
fn worker() -> Script {
    let mut script = start();
    script.process("publisher").publish(1).process("worker");
    script
}

fn remedy(script: &Script, finding: &str) -> Option<Remedy> {
    Some(script.results().into_iter().find(|result| result.name == finding)?.finding.advice?.remedy)
}

#[test]
fn the_remedy_for_a_lost_consumer_depends_on_how_far_it_came() {
    let finish = |script: &mut Script| remedy(script.wait(9000).on(0).publish(1).drain([0]), "app-resumes");
    let cancel = AMQPClass::Basic(basic::AMQPMethod::Cancel(basic::Cancel { consumer_tag: "q".into(), nowait: true }));

    assert_eq!(finish(start().consume("q", false).broker(cancel)), Some(Remedy::SubscribeAfterCancel));
    assert_eq!(finish(start().connect().consume("q", false).disconnect(false)), Some(Remedy::Reconnect));
    let reconnected = finish(start().connect().consume("q", false).disconnect(false).connect());
    assert_eq!(reconnected, Some(Remedy::SubscribeAfterReconnect));
}

#[test]
fn the_ack_of_a_lone_redelivery_counts_as_forgotten_only_if_the_first_delivery_was_acked() {
    let run = |acks_first| {
        let mut script = worker();
        script.consume("q", false).deliver(0).when(acks_first, Script::ack).disconnect(false);
        script.process("worker").consume("q", false).deliver_with("q", 0, true, &Value::Null);
        remedy(script.end(|_| {}).drain([0]), "app-unacked")
    };
    assert_eq!(run(true), Some(Remedy::AckOnEveryPath));
    assert_eq!(run(false), None);
}

#[test]
fn a_publisher_needs_a_new_channel_only_if_it_has_reconnected() {
    let run = |reconnects| {
        let mut script = start();
        script.repeat(20, |script, _| script.wait(100).publish(1)).fault(0).disconnect(false);
        script.when(reconnects, |script| script.connect().client(select_confirms()));
        remedy(script.wait(9000).drain(0..20), "app-publishes")
    };
    assert_eq!(run(true), Some(Remedy::ReplacePublisherChannel));
    assert_eq!(run(false), Some(Remedy::Reconnect));
}

#[test]
fn a_late_consumer_is_told_to_reconnect_only_if_its_connection_was_late() {
    let run = |before_connect, before_subscribe| {
        let mut script = worker();
        script.consume("q", false).disconnect(false).fault(1).wait(before_connect).process("worker");
        remedy(script.wait(before_subscribe).consume("q", false).deliver(0).ack().end(|_| {}), "app-stalls")
    };
    assert_eq!(run(90_000, 0), Some(Remedy::ReconnectOnClose));
    assert_eq!(run(0, 90_000), Some(Remedy::SubscribeAfterReconnect));
}

#[test]
fn a_consumer_of_a_failed_node_needs_other_addresses_only_if_it_detected_the_failure() {
    let run = |detection: u64| {
        let mut script = worker();
        script.consume("q", false).outage(60_000).wait(detection).disconnect(false).wait(60_000 - detection);
        remedy(script.process("worker").consume("q", false).deliver(0).ack().wait(60_000).end(|_| {}), "app-stalls")
    };
    assert_eq!(run(0), Some(Remedy::TryEveryNode));
    assert_eq!(run(55_000), Some(Remedy::ShorterHeartbeats));
}

#[test]
fn separate_connections_help_only_a_consumer_whose_own_connection_is_blocked() {
    let run = |connection| {
        let blocked = AMQPClass::Connection(connection::AMQPMethod::Blocked(Default::default()));
        let unblocked = AMQPClass::Connection(connection::AMQPMethod::Unblocked(Default::default()));
        let mut script = worker();
        script.consume("q", false).deliver(0).on(connection).broker(blocked).fault(60_000).broker(unblocked);
        remedy(script.on(2).ack().end(|_| {}), "app-stalls")
    };
    assert_eq!(run(2), Some(Remedy::SeparateConnections));
    assert_eq!(run(1), None);
}

#[test]
fn a_tag_is_stale_only_if_an_earlier_channel_had_it() {
    let run = |tag| {
        let mut script = worker();
        script.consume("q", false).deliver(0).disconnect(false).process("worker").consume("q", false);
        remedy(script.deliver_with("q", 0, true, &Value::Null).ack().client(ack(tag)).end(|_| {}), "app-tags")
    };
    assert_eq!(run(1), Some(Remedy::DropStaleTags));
    assert_eq!(run(7), None);
}

#[test]
fn missed_heartbeats_concern_a_message_only_if_their_connection_held_it() {
    let remedies = |is_acked| {
        let mut script = worker();
        script.consume("q", false).deliver(0).when(is_acked, Script::ack).wait(20_000).disconnect(false);
        script.judge(|ledger| {
            let scope = Scope::of_messages(ledger.evidence.recording, &[&ledger.accounts[0]]);
            Vec::from_iter(causes(ledger.evidence, &scope).into_iter().map(|cause| cause.facts.remedy()))
        })
    };
    assert_eq!(remedies(false), [Some(Remedy::WorkOffConnectionThread)]);
    assert_eq!(remedies(true), []);
}

#[test]
fn the_control_traffic_of_celery_needs_no_subscriber() {
    let run = |exchange| {
        let mut script = Script::new(true);
        script.change(declare_exchange(exchange, "fanout", &json!({})));
        remedy(script.send(exchange, "", false, "hello").wait(50), "app-subscribers")
    };
    assert_eq!(run("events"), Some(Remedy::BindDurableQueue));
    assert_eq!(run("celery.pidbox"), None);
}

#[test]
fn a_retry_is_not_advised_for_a_publish_whose_input_is_acked_already() {
    let run = |after_ack| {
        let nack = AMQPClass::Basic(basic::AMQPMethod::Nack(basic::Nack { delivery_tag: 1, ..Default::default() }));
        let mut script = worker();
        script.client(select_confirms()).consume("q", false).deliver(0).ack().wait(after_ack);
        remedy(script.send("", "q", false, "result").broker(nack).wait(9000), "app-retries")
    };
    assert_eq!(run(1), Some(Remedy::AckAfterConfirm));
    assert_eq!(run(5000), Some(Remedy::PublishUntilConfirmed));
}

#[test]
fn a_publish_of_a_timer_is_not_taken_for_the_output_of_a_handler() {
    let nack = AMQPClass::Basic(basic::AMQPMethod::Nack(basic::Nack { delivery_tag: 2, ..Default::default() }));
    let ack = AMQPClass::Basic(basic::AMQPMethod::Ack(basic::Ack { delivery_tag: 1, ..Default::default() }));
    let mut script = worker();
    script.client(select_confirms()).send("", "q", false, "tick-1").broker(ack).wait(300);
    script.consume("q", false).deliver(0).ack().wait(1);

    let script = script.send("", "q", false, "tick-2").broker(nack).wait(9000);
    assert_eq!(remedy(script, "app-retries"), Some(Remedy::PublishUntilConfirmed));
}

#[test]
fn a_wrong_order_after_a_cancel_is_blamed_on_the_handover() {
    let run = |cancels: bool| {
        let cancel = basic::Cancel { consumer_tag: "q".into(), nowait: true };
        let mut script = Script::with_queue(json!({"x-single-active-consumer": true}));
        script.publish(2).consume("q", false).deliver(0);
        script.when(cancels, |script| script.client(AMQPClass::Basic(basic::AMQPMethod::Cancel(cancel))));
        script.connect().consume("q", false).deliver(1).ack();
        remedy(script.on(0).client(ack(1)), "app-order")
    };
    assert_eq!(run(true), Some(Remedy::FinishBeforeCancel));
    assert_eq!(run(false), Some(Remedy::FinishInOrder));
}

#[test]
fn an_ack_of_everything_is_named_only_after_a_reconnect() {
    let note = |reconnects: bool| {
        let mut script = worker();
        script.consume("q", false).deliver(0);
        script.when(reconnects, |script| script.disconnect(false).process("worker").consume("q", false).deliver(0));
        script.client(AMQPClass::Basic(basic::AMQPMethod::Ack(basic::Ack { delivery_tag: 0, multiple: true })));
        script.judge(|ledger| ferret_analysis::findings::stale_tag_note(ledger.evidence.recording))
    };
    assert!(note(true).unwrap().contains("delivery tag 0 and `multiple`"));
    assert_eq!(note(false), None);
}

#[test]
fn a_publisher_that_has_not_reconnected_is_not_told_to_keep_its_message() {
    let run = |reconnects| {
        let mut script = start();
        script.process("relay").send("", "q", false, "m").fault(0).disconnect(false);
        remedy(script.when(reconnects, |script| script.process("relay")).wait(9000), "app-retries")
    };
    assert_eq!(run(false), Some(Remedy::ReconnectAndResend));
    assert_eq!(run(true), Some(Remedy::PublishUntilConfirmed));
}

#[test]
fn the_prefetch_is_blamed_only_if_several_messages_reach_the_limit_together() {
    let run = |prefetched: usize| {
        let mut script = Script::with_queue(json!({ "x-delivery-limit": 1 }));
        script.publish(prefetched).repeat(2, |script, round| {
            script.connect().consume("q", false);
            script.repeat(prefetched, |script, index| script.deliver_with("q", index, round > 0, &Value::Null));
            script.disconnect(false)
        });
        remedy(script.wait(1000), "app-poison")
    };
    assert_eq!(run(3), Some(Remedy::IsolateFailingMessage));
    assert_eq!(run(1), Some(Remedy::KeepDeadLetters));
}
