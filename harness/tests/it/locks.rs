//! Tests for locker clients, which use a one-message queue as a lock, and for the resulting verdicts.

use std::collections::BTreeSet;

use ferret_engine::FinishedRun;
use ferret_events::{EventKind, Settle};
use ferret_record::InvariantResult;
use ferret_reports::{InvariantVerdict, Verdict};
use ferret_scenario::Scenario;
use warren::platform::Sabotage;

use super::fixture::{self, TestScenario};

const GETTERS: &str = r#"
[[lockers]]
name = "locker"
queue = "orders"
take = "get"
hold = "50ms..150ms"
"#;

const CONSUMERS: &str = r#"
[[lockers]]
name = "locker"
queue = "orders"
take = "consume"
hold = "50ms..150ms"
"#;

/// Lockers that hold the lock for longer than the cluster takes to declare a node dead.
const SLOW_HOLDERS: &str = r#"
[[lockers]]
name = "holder"
count = 3
queue = "orders"
take = "consume"
hold = "7s..8s"
"#;

fn result_of(output: &FinishedRun, invariant: &str) -> InvariantResult {
    let found = output.record.invariants.iter().find(|result| result.name == invariant);
    found.expect("every invariant is judged").clone()
}

/// Returns the clients that acquired the lock and the methods (nack, reject) that released it.
fn takers(output: &FinishedRun) -> (BTreeSet<String>, BTreeSet<String>) {
    let mut takers = BTreeSet::new();
    let mut ways = BTreeSet::new();
    let mut clients = std::collections::BTreeMap::new();
    for event in &output.history.events {
        match &event.kind {
            EventKind::ChannelOpened { client, channel, .. } => {
                clients.insert(*channel, output.history.clients[client.0 as usize].clone());
            }
            EventKind::Deliver { channel, .. } | EventKind::GetReply { channel, delivery: Some(_), .. } => {
                takers.insert(clients[channel].clone());
            }
            EventKind::Settle { settle: Settle::Nack { requeue: true, .. }, .. } => {
                ways.insert("nack".to_owned());
            }
            EventKind::Settle { settle: Settle::Reject { requeue: true }, .. } => {
                ways.insert("reject".to_owned());
            }
            _ => {}
        }
    }
    (takers, ways)
}

#[test]
#[ignore = "second tier: slow"]
fn every_locker_gets_the_lock_and_returns_it() {
    let native = "duration = \"8s\"";
    let lapin = "duration = \"8s\"\nclient = \"lapin\"";
    for (run, clients) in [(native, GETTERS), (native, CONSUMERS), (lapin, GETTERS), (lapin, CONSUMERS)] {
        let output = TestScenario { run, clients, ..TestScenario::default() }.run();
        assert_eq!(output.record.verdict(), Verdict::Pass, "{run} {clients}: {:?}", output.record.reason_texts());
        let lock = result_of(&output, "lock");
        assert!(lock.required && lock.checked > 15, "{run} {clients}: {lock:?}");
        assert_eq!(lock.explanation, None, "no holder was isolated");
        let (takers, ways) = takers(&output);
        assert_eq!(Vec::from_iter(&takers), ["drain", "locker-1", "locker-2", "locker-3"], "{run} {clients}");
        assert_eq!(ways.len(), 2, "{run} {clients}: {ways:?}");
    }
}

/// Returns a scenario that isolates the leader for long enough to be declared dead.
fn with_isolated_leader(clients: &'static str) -> Scenario {
    let step = r#"{ at = "1s", partition = { isolate = "leader:orders" }, for = "8s" }"#;
    TestScenario { run: "duration = \"12s\"", clients, ..TestScenario::with_steps(step) }.scenario()
}

#[test]
#[ignore = "second tier: slow"]
fn a_stale_isolated_holder_is_not_a_violation() {
    let holds = (1..=8)
        .map(|seed| fixture::run(&with_isolated_leader(SLOW_HOLDERS), seed))
        .find(|output| result_of(output, "lock").explanation.is_some());
    let output = holds.expect("the lock is with the node that is cut off now and then");
    let lock = result_of(&output, "lock");
    assert_eq!(lock.verdict(), InvariantVerdict::Holds);
    assert!(lock.explanation.as_deref().is_some_and(|remark| remark.contains("another still believed")), "{lock:?}");
    let overlap = output.record.sometimes.iter().find(|result| result.name == "lock-overlap");
    assert!(overlap.is_some_and(|result| result.count > 0));
}

#[test]
#[ignore = "second tier: slow"]
fn a_split_brain_grants_the_lock_twice() {
    let alone = Scenario { sabotage: Some(Sabotage::CommitAlone), ..with_isolated_leader(GETTERS) };
    // Try several seeds, because the isolated side must have had the lock.
    let violated = (1..=8).map(|seed| result_of(&fixture::run(&alone, seed), "lock")).find(|lock| {
        assert_ne!(lock.verdict(), InvariantVerdict::Vacuous);
        lock.verdict() == InvariantVerdict::Violated
    });
    let sentence = violated.and_then(|lock| lock.explanation).expect("with some seed both sides have it");
    assert!(sentence.contains("which had applied other entries"), "{sentence}");
}
