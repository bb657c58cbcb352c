//! Tests of policies that are set and removed within a run.

use ferret_analysis::ledger::topology::PolicyWatch;
use ferret_record::Fate::{self, Lost, Unchecked};
use serde_json::{Value, json};

use super::script::Script;

fn policy(pattern: &str, definition: &Value) -> Value {
    json!({ "vhost": "/", "pattern": pattern, "apply-to": "queues", "definition": definition })
}

/// Publishes two messages while `policies` and `operator_policies` exist, and a third long after. All three vanish.
fn fates(policies: &[Value], operator_policies: &[Value]) -> Vec<Fate> {
    let mut script = Script::with_queue(json!({}));
    let mut watch = PolicyWatch::new(&script.recorder);
    watch.record(script.now(), &[], &[]);
    watch.record(script.wait(100).now(), policies, operator_policies);
    watch.record(script.publish(2).wait(100).now(), &[], &[]);
    script.wait(5_000).publish(1).wait(100).fates()
}

#[test]
fn a_temporary_policy_leaves_only_the_messages_of_its_time_unchecked() {
    for definition in [json!({ "message-ttl": 10 }), json!({ "max-length": 1 }), json!({ "max-length-bytes": 1 })] {
        let policies = [policy("^q$", &definition)];
        assert_eq!(fates(&policies, &[]), [Unchecked, Unchecked, Lost], "{definition}");
        assert_eq!(fates(&[], &policies), [Unchecked, Unchecked, Lost], "{definition}");
    }
}

#[test]
fn a_temporary_policy_that_cannot_have_dropped_a_message_hides_no_loss() {
    for harmless in [
        policy("^other$", &json!({ "message-ttl": 10 })),
        policy("^q$", &json!({ "message-ttl": 3_000 })),
        policy("^q$", &json!({ "max-length": 3 })),
        policy("^q$", &json!({ "max-length": 1, "overflow": "reject-publish" })),
        policy("^q$", &json!({ "delivery-limit": 2 })),
        policy("^q$", &json!({ "consumer-timeout": 10 })),
    ] {
        assert_eq!(fates(std::slice::from_ref(&harmless), &[]), [Lost; 3], "{harmless}");
    }
}

#[test]
fn a_dead_letter_is_not_lost_if_its_policy_was_absent_at_the_time() {
    let fates = |is_suspended: bool| {
        let policies = [policy("^q$", &json!({ "dead-letter-exchange": "", "dead-letter-routing-key": "dead" }))];
        let mut script = Script::with_queue(json!({}));
        script.define(json!({ "policies": policies })).queue("dead", json!({}));
        let mut watch = PolicyWatch::new(&script.recorder);
        watch.record(script.now(), if is_suspended { &[] } else { &policies }, &[]);
        script.publish(1).consume("q", false).deliver(0).reject(false);
        watch.record(script.wait(100).now(), &policies, &[]);
        script.wait(5_000).fates()
    };
    assert_eq!([fates(true), fates(false)], [[Unchecked], [Lost]]);
}
