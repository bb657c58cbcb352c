//! Tests each finding with two similar AMQP scripts: one triggers the finding, and the other does not.

use amq_protocol::protocol::{
    AMQPClass,
    basic::{self, AMQPMethod as Basic},
    channel,
};
use ferret_analysis::ledger::recording::{ExitCause, MILLISECOND, SECOND};
use serde_json::{Value, json};

use super::script::{Script, ack, bind, select_confirms};

fn start() -> Script {
    Script::with_queue(json!({}))
}

#[test]
fn a_loss_without_confirms_is_the_applications_unless_the_message_may_expire() {
    let run = |arguments| Script::new(true).queue("q", arguments).send("", "q", false, "a").wait(50).found();
    assert_eq!([run(json!({})), run(json!({"x-message-ttl": 10}))], ["app-confirms", "app-drops~"]);
}

#[test]
fn a_nacked_message_must_be_published_again() {
    let run = |body: &str, times| {
        let nack = AMQPClass::Basic(Basic::Nack(basic::Nack { delivery_tag: 1, ..Default::default() }));
        start()
            .send("", "q", false, "a")
            .broker(nack)
            .repeat(times, |script, _| script.send("", "q", false, body).confirm())
            .drain(1..=times)
            .found()
    };
    assert_eq!([run("b", 1), run("a", 1), run("a", 9)], ["app-retries", "", "app-retries?"]);
}

#[test]
fn a_returned_message_must_be_published_again() {
    let run = |body| {
        start()
            .send("", "typo", true, "a")
            .return_message(0)
            .confirm()
            .send("", "q", true, body)
            .confirm()
            .drain([1])
            .found()
    };
    assert_eq!([run("b"), run("a")], ["app-routing", ""]);
}

#[test]
fn an_unroutable_message_fails_only_if_its_exchange_has_subscribers() {
    let run = |exchange| {
        start()
            .change(bind("q", exchange, "key", &Value::Null))
            .send("amq.direct", "typo", false, "a")
            .confirm()
            .found()
    };
    assert_eq!([run("amq.direct"), run("amq.topic")], ["app-routing", "app-subscribers~"]);
}

#[test]
fn confirms_of_a_classic_queue_are_fragile() {
    let run = |kind: &str| Script::with_queue(json!({"x-queue-type": kind})).publish(1).drain([0]).found();
    assert_eq!([run("classic"), run("quorum")], ["app-durability", ""]);
}

#[test]
fn confirms_of_a_quorum_queue_with_one_replica_are_fragile() {
    let findings_with = |replicas: u64| {
        let arguments = json!({"x-queue-type": "quorum", "x-quorum-initial-group-size": replicas});
        Script::with_queue(arguments).publish(1).drain([0]).found()
    };
    assert_eq!(findings_with(1), "app-durability");
    assert_eq!(findings_with(3), "");
}

#[test]
fn a_rejection_without_a_dead_letter_exchange_is_reported() {
    assert_eq!(start().publish(1).consume("q", false).deliver(0).reject(false).found(), "app-drops~");
    assert_eq!(start().publish(1).consume("q", false).deliver(0).reject(true).drain([0]).found(), "app-unconsumed~");
}

#[test]
fn a_message_that_always_fails_is_poison() {
    let run = |times, is_left: bool| {
        let mut script = start();
        script
            .publish(1)
            .consume("q", false)
            .repeat(times, |script, turn| script.deliver_with("q", 0, turn > 0, &Value::Null).reject(true));
        script.drain(is_left.then_some(0)).found()
    };
    assert_eq!(
        [run(15, true), run(3, true), run(21, false), run(20, false)],
        ["app-poison", "app-unconsumed~", "app-poison", "no-confirmed-loss"]
    );
}

#[test]
fn a_second_delivery_needs_the_redelivered_flag() {
    let run = |flag| {
        start().publish(1).consume("q", false).deliver(0).ack().deliver_with("q", 0, flag, &Value::Null).ack().found()
    };
    assert_eq!([run(false), run(true)], ["no-fresh-duplicate", "app-repeats"]);
}

#[test]
fn automatic_acks_lose_messages_with_their_connection() {
    let run = |pause, sent| {
        start().consume("q", true).publish(1).deliver(0).wait(pause).publish(sent).disconnect(false).wait(1).found()
    };
    // No pause proves that a job was finished.
    assert_eq!(
        [run(10, 0), run(1500, 0), run(1500, 1)],
        ["app-acks?", "app-acks?", "app-acks app-returns app-resumes"]
    );
}

#[test]
fn order_matters_with_a_single_active_consumer() {
    let run = |single: bool, first| {
        Script::with_queue(json!({"x-single-active-consumer": single}))
            .publish(2)
            .consume("q", false)
            .deliver(0)
            .deliver(1)
            .client(ack(first))
            .client(ack(3 - first))
            .found()
    };
    assert_eq!([run(true, 2), run(true, 1), run(false, 2)], ["app-order", "", ""]);
}

#[test]
fn a_publish_must_be_answered_within_the_bound_after_the_fault() {
    let run = |calm| start().send("", "q", false, "a").fault(9000).wait(calm).confirm().drain([0]).found();
    assert_eq!([run(6000), run(4000)], ["liveness", ""]);
}

#[test]
fn a_steady_publisher_must_resume_and_a_finished_one_need_not() {
    let run = |idle, resumed| {
        let mut script = start();
        script.repeat(20, |script, _| script.wait(100).publish(1)).wait(idle).fault(0).disconnect(false);
        script.connect().client(select_confirms()).publish(resumed).wait(9000).drain(0..20 + resumed).found()
    };
    assert_eq!([run(0, 0), run(0, 1), run(2000, 0)], ["app-publishes", "", ""]);
}

#[test]
fn a_publisher_need_not_resume_after_ferret_has_asked_it_to_stop() {
    let run = |seconds_since_stop: u64| {
        let mut script = start();
        script.process("load").repeat(20, |script, _| script.wait(100).publish(1));
        script.disconnect(false).wait(11_000).exit(ExitCause::Retired);
        script.recorder.write().exits.get_mut("load").unwrap()[0].working_until -= seconds_since_stop * SECOND;
        script.drain(0..20).found().contains("app-publishes")
    };
    assert_eq!([run(10), run(1)], [false, true]);
}

#[test]
fn a_consumer_must_reconnect_and_an_idle_connection_need_not() {
    let run = |consumes, rest| {
        start().when(consumes, |script| script.consume("q", false)).disconnect(false).wait(rest).found()
    };
    assert_eq!([run(true, 9000), run(false, 9000), run(true, 3000)], ["app-returns", "", ""]);
}

#[test]
fn a_consumer_must_subscribe_again_after_a_reconnect_or_a_cancel() {
    let finish = |script: &mut Script, again| {
        script.when(again, |script| script.consume("q", false)).wait(9000).on(0).publish(1).drain([0]).found()
    };
    let reconnect = |again| finish(start().connect().consume("q", false).disconnect(false).connect(), again);
    let cancel = AMQPClass::Basic(Basic::Cancel(basic::Cancel { consumer_tag: "q".into(), nowait: true }));
    let cancelled = |again| finish(start().consume("q", false).broker(cancel.clone()), again);
    assert_eq!(
        [reconnect(false), reconnect(true), cancelled(false), cancelled(true)],
        ["app-resumes", "app-unconsumed~", "app-resumes", "app-unconsumed~"]
    );
}

#[test]
fn a_channel_that_the_broker_closes_must_be_replaced() {
    let run = |replaced| {
        let close =
            channel::Close { reply_code: 406, reply_text: "unknown delivery tag".into(), class_id: 60, method_id: 80 };
        let mut script = start();
        script.consume("q", false).broker(AMQPClass::Channel(channel::AMQPMethod::Close(close)));
        script.client(AMQPClass::Channel(channel::AMQPMethod::CloseOk(Default::default())));
        script.when(replaced, |script| script.open_channel().consume("q", false)).wait(9000).results()
    };
    let [found] = &run(false)[..] else { panic!("one finding is expected") };
    assert!(
        found.name == "app-channels" && found.violation().to_string().contains("406 \"unknown delivery tag\""),
        "{found:?}"
    );
    assert_eq!(run(true), []);
}

#[test]
fn a_consumer_must_regain_its_rate_and_its_prefetch() {
    let qos = |prefetch_count| AMQPClass::Basic(Basic::Qos(basic::Qos { prefetch_count, global: false }));
    let run = |prefetch, work: u64| {
        let mut script = start();
        let later = (8000 / work) as usize;
        script
            .publish(200)
            .client(qos(20))
            .consume("q", false)
            .repeat(30, |script, index| script.deliver(index).wait(100).ack());
        script.fault(10).disconnect(false).connect().client(qos(prefetch)).consume("q", false);
        script.repeat(later, |script, index| script.deliver(30 + index).wait(work).ack()).drain(30 + later..200).found()
    };
    let is_slow = [run(20, 1000), run(1, 100), run(20, 200)].map(|found| found.contains("app-throughput"));
    assert_eq!(is_slow, [true, true, false]);
}

#[test]
fn failed_attempts_need_backoff_and_a_pool_does_not() {
    let run = |pause: u64| {
        let script = start();
        let dial = |attempt| ferret_analysis::ledger::recording::FailedDial {
            process: None,
            began: attempt * pause * MILLISECOND,
            ended: 0,
        };
        script.recorder.write().failed_dials.extend((0..50).map(dial));
        script.found()
    };
    assert_eq!([run(5), run(200), start().repeat(50, |script, _| script.connect()).found()], ["app-patience", "", ""]);
}

#[test]
fn a_queue_is_unavailable_while_its_publisher_cannot_connect() {
    let run = |dialler: &str, has_other_publisher: bool| {
        let mut script = start();
        script.process("pub").send("", "q", false, "a").confirm().disconnect(false);
        for _ in 0..3 {
            let now = script.wait(1000).now();
            let dial = ferret_analysis::ledger::recording::FailedDial {
                process: Some(dialler.to_owned()),
                began: now,
                ended: now,
            };
            script.recorder.write().failed_dials.push(dial);
            script.when(has_other_publisher, |it| it.process("other").send("", "q", false, "b").confirm());
        }
        script.wait(1000).process("pub");
        script
            .judge(ferret_analysis::findings::lockouts::find)
            .iter()
            .map(|unserved| (unserved.length / MILLISECOND + 500) / 1000)
            .max()
    };
    assert_eq!([run("pub", false), run("pub", true), run("consumer", false)], [Some(3), Some(1), None]);
}
