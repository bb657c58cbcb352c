//! Reports the panic of a broker as a violation. Any other failure of the simulation is an internal error.

use ferret_events::{History, simulation::SimError};
use ferret_record::{InvariantResult, PANIC, WitnessEvent, WitnessKind};
use ferret_scenario::Scenario;

/// Returns the violation of `panic` if `failure` is the panic of one of the scenario's nodes.
pub(super) fn of_broker(scenario: &Scenario, history: &History, failure: &SimError) -> Option<InvariantResult> {
    let SimError::Panic { machine: Some(machine), task, .. } = failure else { return None };
    let cluster = &scenario.cluster;
    let is_node = cluster.node_ids().chain(cluster.spare_ids()).any(|node| node.to_string() == *machine);
    if !is_node {
        return None;
    }
    let witness = WitnessEvent {
        at_ns: history.events.last().map_or(0, |last| last.at.0),
        who: machine.clone(),
        what: format!("panicked in task `{task}`"),
        kind: WitnessKind::NodeDown,
    };
    let mut result = InvariantResult::holding(PANIC, "no broker panics", cluster.nodes + cluster.spares, "brokers");
    result.required = true;
    result.witness = vec![witness];
    Some(result.violated("a broker panicked and exited".to_owned(), failure.to_string()))
}

#[cfg(test)]
mod tests {
    use ferret_record::Verdict;

    use super::*;
    use crate::{Clients, Evaluation, RawRun, RunOptions, evaluate};

    #[test]
    fn a_broker_panic_is_a_violation_and_any_other_panic_is_an_internal_error() {
        let text = r#"
version = 1
name = "panic"
run = { duration = "1s" }
cluster = { nodes = 3 }
queues = [{ name = "orders" }]
publishers = [{ name = "pub", queue = "orders", rate = 1 }]
"#;
        let scenario = Scenario::parse("panic.toml", text).expect("the scenario is valid");
        let options = &RunOptions::default();
        let record_of =
            |raw| evaluate(Evaluation { scenario: &scenario, seed: 7, options, raw, clients: Clients::Builtin }).record;
        let failure =
            SimError::Panic { machine: Some("n2".into()), task: "replication", message: "index out of bounds".into() };
        let raw = RawRun { failure: Some(failure), ..RawRun::default() };
        let record = record_of(raw);
        assert_eq!(record.verdict(), Verdict::Violated);
        assert!(record.panicked());
        let [reason] = &record.reason_texts()[..] else {
            panic!("the panic must be the only reason: {:?}", record.reason_texts())
        };
        for part in ["panic is violated", "n2", "replication", "index out of bounds"] {
            assert!(reason.contains(part), "{reason}");
        }
        // A panic in a client or in the simulator is an internal error of the harness.
        for machine in [Some("pub-1".into()), None] {
            let failure = SimError::Panic { machine, task: "main", message: "index out of bounds".into() };
            let raw = RawRun { failure: Some(failure), ..RawRun::default() };
            assert_eq!(record_of(raw).verdict(), Verdict::Internal);
        }
    }
}
