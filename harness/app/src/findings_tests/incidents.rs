//! Tests each incident with a script that has it, and with similar ones that do not.

use ferret_analysis::ledger::{incidents::incidents, recording::MILLISECOND};
use ferret_record::FaultRecord;
use serde_json::{Value, json};

use super::script::Script;

fn start() -> Script {
    let mut script = Script::with_queue(json!({}));
    script.consume("q", false);
    script
}

/// The incidents if all publishes have one id. Fault 0 precedes the script, and fault 1 comes 100 ms into it.
fn found(script: &Script) -> String {
    let faults = [1_000, 10_100].map(|at| FaultRecord {
        step: 1,
        line: 1,
        kind: "kill".into(),
        description: String::new(),
        began_ns: Some(at * MILLISECOND),
        ended_ns: Some(at * MILLISECOND),
        nodes: Vec::new(),
        effect: String::new(),
        bit: true,
        ..FaultRecord::default()
    });
    let found = script.judge(|ledger| incidents(&Vec::from_iter(&ledger.accounts), ledger, &faults));
    found.iter().map(|it| format!("{} {:?}", it.what, it.faults)).collect::<Vec<_>>().join("; ")
}

#[test]
fn an_ack_is_an_incident_only_shortly_before_a_disconnect_with_a_fault() {
    let run = |wait| found(start().publish(1).deliver(0).ack().wait(wait).disconnect(false));
    assert!(run(200).ends_with("200 ms after the ack that removed the message [1]"), "{}", run(200));
    assert_eq!([run(50), run(2_000)], ["", ""]);
    assert_eq!(found(start().publish(1).deliver(0).ack().wait(200).disconnect(false).drain([0])), "");
}

#[test]
fn a_lost_ack_is_only_a_repeat() {
    let mut script = start();
    script.publish(1).deliver(0).ack().wait(200).disconnect(false);
    script.connect().consume("q", false).deliver_with("q", 0, true, &Value::Null).ack();
    assert_eq!(found(&script), "Queue q delivered the message more than once [1]");
}

#[test]
fn a_second_publish_is_an_incident_only_if_both_copies_are_delivered() {
    let run = |both| found(start().publish(2).deliver(0).ack().when(both, |script| script.deliver(1).ack()));
    assert_eq!([run(true), run(false)], ["The message was published again, and queue q delivered both copies []", ""]);
}

#[test]
fn a_message_without_an_ack_has_its_fate() {
    assert_eq!(found(start().publish(1).drain([0])), "The message was still in queue q at the end []");
    let unconfirmed = found(start().send("", "q", false, "a").wait(200).disconnect(false));
    assert_eq!(unconfirmed, "The message got no confirm, and was not found behind queue q [1]");
}
