//! Tests each difference between brokers with a script that depends on it, and with similar scripts that do not.

use std::collections::BTreeMap;

use amq_protocol::protocol::{
    AMQPClass,
    basic::{self, AMQPMethod as Basic},
    connection, queue,
};
use ferret_analysis::{
    findings::differences,
    ledger::recording::{SECOND, Time},
};
use ferret_record::{FaultRecord, InvariantResult};
use serde_json::{Value, json};

use super::script::{Script, declare_exchange, declare_queue, fields, select_confirms};

/// A connection to node 1 with confirms, which has declared the quorum queue `q`.
fn on_broker(product: &str) -> Script {
    with_arguments(product, json!({}))
}

fn with_arguments(product: &str, arguments: Value) -> Script {
    let server_properties = fields(&json!({ "product_name": product }));
    let start = connection::Start { server_properties, ..Default::default() };
    let mut script = Script::with_queue(arguments);
    script.broker(AMQPClass::Connection(connection::AMQPMethod::Start(start)));
    script
}

fn on_warren() -> Script {
    on_broker("Warren")
}

/// A fault that lasts for 100 s.
fn fault(kind: &str, node: &str, began: Time) -> FaultRecord {
    FaultRecord {
        step: 1,
        line: 1,
        kind: kind.into(),
        description: String::new(),
        began_ns: Some(began),
        ended_ns: Some(began + 100 * SECOND),
        nodes: vec![node.into()],
        effect: String::new(),
        bit: true,
        ..FaultRecord::default()
    }
}

fn results(script: &Script, faults: &[FaultRecord]) -> Vec<InvariantResult> {
    script.judge(|ledger| differences::check(ledger, faults, script.now(), &BTreeMap::new()))
}

/// Returns whether the script has a finding, which must then be about `topic` alone.
fn depends_on(topic: &str, script: &Script, faults: &[FaultRecord]) -> bool {
    let found = results(script, faults);
    for summary in found.iter().map(|result| result.lost.as_deref().unwrap()) {
        assert!(summary.ends_with(topic) && !summary.contains(" and "), "{summary}");
    }
    !found.is_empty()
}

fn declare(durable: bool, exclusive: bool, passive: bool) -> AMQPClass {
    let declare =
        queue::Declare { queue: "t".into(), durable, exclusive, passive, auto_delete: true, ..Default::default() };
    AMQPClass::Queue(queue::AMQPMethod::Declare(declare))
}

fn qos(global: bool) -> AMQPClass {
    AMQPClass::Basic(Basic::Qos(basic::Qos { prefetch_count: 4, global }))
}

#[test]
fn a_queue_must_be_durable_or_exclusive_on_every_broker() {
    let run = |product, method| depends_on("non-exclusive queues", on_broker(product).change(method), &[]);
    assert!(run("Warren", declare(false, false, false)));
    assert!(run("RabbitMQ", declare(false, false, false)));
    assert!(!run("Warren", declare(true, false, false)));
    assert!(!run("Warren", declare(false, true, false)));
    assert!(!run("Warren", declare(false, false, true)));
}

#[test]
fn only_a_global_prefetch_is_deprecated() {
    let run = |global| depends_on("global prefetch", on_warren().client(qos(global)), &[]);
    assert_eq!([run(true), run(false)], [true, false]);
}

#[test]
fn one_finding_gives_advice_for_each_deprecated_feature() {
    let found = results(on_warren().client(qos(true)).change(declare(false, false, false)), &[]);
    let [result] = &found[..] else { panic!("not one finding: {found:?}") };
    let explanation = result.explanation.as_deref().unwrap();
    assert_eq!(result.name, "app-deprecated");
    assert!(explanation.contains("`x-expires`") && explanation.contains("`global = false`"), "{explanation}");
}

#[test]
fn a_frame_limit_below_8192_bytes_differs() {
    let run = |frame_max| {
        let tune = connection::TuneOk { frame_max, ..Default::default() };
        let mut script = on_warren();
        script.client(AMQPClass::Connection(connection::AMQPMethod::TuneOk(tune)));
        script.broker(AMQPClass::Connection(connection::AMQPMethod::OpenOk(Default::default())));
        depends_on("frame size", script.open_channel(), &[])
    };
    assert_eq!([run(4096), run(8192), run(0)], [true, false, false]);
}

#[test]
fn a_queue_changes_its_type_only_after_its_deletion() {
    let run = |product, kind: &str, deletes| {
        let delete = queue::Delete { queue: "q".into(), ..Default::default() };
        let mut script = on_broker(product);
        script.when(deletes, |script| script.change(AMQPClass::Queue(queue::AMQPMethod::Delete(delete))));
        depends_on("another queue type", script.queue("q", json!({ "x-queue-type": kind })), &[])
    };
    assert!(run("Warren", "classic", false));
    assert!(!run("Warren", "quorum", false));
    assert!(!run("Warren", "classic", true));
    assert!(!run("RabbitMQ", "classic", false));
}

#[test]
fn only_a_classic_queue_has_a_maximum_priority() {
    let run = |kind: &str| {
        let arguments = json!({ "x-queue-type": kind, "x-max-priority": 5 });
        depends_on("priorities of quorum queues", on_warren().queue("p", arguments), &[])
    };
    assert_eq!([run("quorum"), run("classic")], [true, false]);
}

#[test]
fn a_late_confirm_differs_if_the_message_needs_no_replicated_queue() {
    let run = |kind, key, milliseconds| {
        let mut script = on_warren();
        script.change(declare(false, true, false));
        let faults = [fault(kind, "n1", script.now())];
        script.send("", key, false, "a").wait(milliseconds).confirm();
        depends_on("routing during a fault", &script, &faults)
    };
    assert!(run("partition", "typo", 3000));
    assert!(run("disk-stall", "typo", 3000));
    assert!(run("partition", "t", 3000));
    assert!(!run("partition", "typo", 10));
    assert!(!run("partition", "q", 3000));
    assert!(!run("pause", "typo", 3000));
    assert!(!run("latency", "typo", 3000));
}

#[test]
fn a_missing_return_differs_and_names_the_other_broker() {
    let run = |is_returned| {
        let mut script = on_warren();
        script.connect().change(declare_exchange("e", "direct", &Value::Null));
        let faults = [fault("partition", "n1", script.now())];
        script.send("e", "typo", true, "a").when(is_returned, |script| script.return_message(0)).wait(3000);
        results(&script, &faults)
    };
    assert!(run(false)[0].explanation.as_deref().unwrap().ends_with("`--broker rabbitmq`"));
    assert!(run(true).is_empty());
}

#[test]
fn a_classic_queue_differs_while_its_node_is_out_of_reach() {
    let run = |kind: &str, node, publishes: bool| {
        let mut script = on_warren();
        script.queue("c", json!({ "x-queue-type": kind })).connect().on_other_node().client(select_confirms());
        let faults = [fault("partition", node, script.now())];
        match publishes {
            true => script.send("", "c", false, "a").confirm(),
            false => script.consume("c", false),
        };
        depends_on("replication of classic queues", script.wait(10), &faults)
    };
    for publishes in [true, false] {
        assert!(run("classic", "n1", publishes));
        assert!(!run("classic", "n3", publishes));
        assert!(!run("quorum", "n1", publishes));
    }
}

#[test]
fn a_classic_queue_differs_while_its_node_is_down() {
    let run = |is_down| {
        let mut script = on_warren();
        script.change(declare_queue("c", &Value::Null)).when(is_down, |script| script.outage(5000));
        depends_on("replication of classic queues", script.connect().on_other_node().consume("c", false), &[])
    };
    assert_eq!([run(true), run(false)], [true, false]);
}

#[test]
fn a_requeue_from_a_silent_node_differs_until_rabbitmq_would_detect_it() {
    let run = |milliseconds| {
        let mut script = on_warren();
        script.publish(1).consume("q", false).deliver(0);
        let faults = [fault("partition", "n1", script.now())];
        script.connect().on_other_node().consume("q", false).wait(milliseconds);
        script.deliver_with("q", 0, true, &Value::Null).ack();
        depends_on("silent node", &script, &faults)
    };
    assert_eq!([run(5000), run(60_000)], [true, false]);
}

#[test]
fn a_dead_letter_during_a_fault_differs_unless_it_is_sent_at_least_once() {
    let run = |strategy: &str, kind| {
        let arguments = json!({
            "x-dead-letter-exchange": "",
            "x-dead-letter-routing-key": "q",
            "x-dead-letter-strategy": strategy,
            "x-overflow": "reject-publish",
        });
        let mut script = on_warren();
        script.queue("work", arguments).send("", "work", false, "a").confirm().consume("work", false);
        let faults = [fault(kind, "n2", script.now())];
        script.deliver_with("work", 0, false, &Value::Null).reject(false);
        let deaths = json!({ "x-death": [{ "queue": "work", "reason": "rejected", "count": 1 }] });
        script.consume("q", false).deliver_with("q", 0, false, &deaths).ack();
        depends_on("dead letters during a fault", &script, &faults)
    };
    assert!(run("at-most-once", "partition"));
    assert!(!run("at-least-once", "partition"));
    assert!(!run("at-most-once", "disk-slow"));
}

/// A consumer requeues one message several `times`, and then acks it.
fn requeued(product: &str, arguments: Value, times: usize) -> Script {
    let mut script = with_arguments(product, arguments);
    script.publish(1).consume("q", false).deliver(0);
    script.repeat(times, |script, _| script.reject(true).deliver_with("q", 0, true, &Value::Null)).ack();
    script
}

#[test]
fn a_22nd_delivery_fails_on_warren_where_rabbitmq_would_have_dropped_the_message() {
    let fails = |product, arguments, times| requeued(product, arguments, times).found().contains("app-poison");
    assert!(fails("Warren", json!({}), 21));
    assert!(!fails("Warren", json!({}), 20));
    assert!(!fails("Warren", json!({ "x-delivery-limit": -1 }), 21));
    assert!(!fails("Warren", json!({ "x-dead-letter-exchange": "dead" }), 21));
    assert!(!fails("RabbitMQ", json!({}), 21));
}

#[test]
fn a_22nd_delivery_is_a_difference_where_rabbitmq_would_have_dead_lettered_the_message() {
    let script = |times| requeued("Warren", json!({ "x-dead-letter-exchange": "dead" }), times);
    assert!(depends_on("imported queues", &script(21), &[]));
    assert!(!depends_on("imported queues", &script(20), &[]));
}

#[test]
fn only_a_reject_counts_towards_the_delivery_limit_of_4_3() {
    let run = |method| {
        let mut script = with_arguments("Warren", json!({ "x-delivery-limit": 0 }));
        script.publish(1).consume("q", false).deliver(0).client(AMQPClass::Basic(method)).drain([]);
        depends_on("for nacks", &script, &[])
    };
    assert!(run(Basic::Nack(basic::Nack { delivery_tag: 1, multiple: false, requeue: true })));
    assert!(!run(Basic::Reject(basic::Reject { delivery_tag: 1, requeue: true })));
}

#[test]
fn only_a_quorum_queue_has_a_consumer_timeout_in_4_3() {
    let run = |kind| {
        let mut script = on_warren();
        script.change(declare_queue("t", &json!({ "x-queue-type": kind }))).send("", "t", false, "a").confirm();
        script.consume("t", false).deliver_with("t", 0, false, &Value::Null);
        script.close_channel("PRECONDITION_FAILED - delivery acknowledgement on channel 1 timed out", 0);
        depends_on("for classic queues", &script, &[])
    };
    assert!(run("classic"));
    assert!(!run("quorum"));
}

#[test]
fn master_locators_and_delayed_exchanges_end_with_4_3() {
    let queue = |arguments| depends_on("classic queues", on_warren().change(declare_queue("t", &arguments)), &[]);
    assert!(queue(json!({ "x-queue-master-locator": "client-local" })));
    assert!(!queue(json!({ "x-queue-mode": "lazy" })));
    assert!(queue(json!({ "x-queue-version": 1 })));
    assert!(!queue(json!({ "x-queue-version": 2 })));

    let exchange = |kind| depends_on("exchanges", on_warren().change(declare_exchange("e", kind, &json!({}))), &[]);
    assert!(exchange("x-delayed-message"));
    assert!(!exchange("direct"));
}
