//! The JSON summary of a run for `--message-format json`.

use std::iter;

use ferret_record::RunResult;
use serde_json::json;

/// Builds the JSON summary of a run. `report` is the path of its HTML report.
pub(crate) fn run_object(record: &RunResult, report: &str) -> serde_json::Value {
    let invariants: serde_json::Map<String, serde_json::Value> =
        record.invariants.iter().map(|result| (result.name.clone(), json!(result.verdict()))).collect();
    let mut faults = serde_json::Map::new();
    for fault in &record.faults {
        let step = fault.step.to_string();
        // Repetitions of a step get numbered keys: "3", "3.2", "3.3".
        let again = (2..).map(|time| format!("{step}.{time}"));
        let free = iter::once(step.clone()).chain(again).find(|name| !faults.contains_key(name));
        faults.insert(free.expect("there is always another number"), json!(fault.effect_text()));
    }
    let chaos: serde_json::Map<String, serde_json::Value> =
        record.chaos.iter().map(|point| (point.point.clone(), json!(point.fired))).collect();
    let happened = record.sometimes.iter().filter(|result| result.count > 0);
    let sometimes: serde_json::Map<String, serde_json::Value> =
        happened.map(|result| (result.name.clone(), json!(result.count))).collect();
    let mut object = json!({
        "scenario": record.scenario.name,
        "seed": record.seed,
        "trace_hash": record.trace_hash,
        "verdict": record.verdict(),
        "reasons": record.reason_texts(),
        "invariants": invariants,
        "thresholds": record.thresholds,
        "sometimes": sometimes,
        "faults": faults,
        "chaos": chaos,
        "virtual_seconds": record.virtual_seconds,
        "wall_seconds": record.wall_seconds,
        "messages": record.messages,
        "replay": record.replay,
        "report": report,
    });
    if let Some(broker) = record.simulated_rabbitmq() {
        object["simulated_broker"] = json!(broker);
    }
    for warning in record.warnings() {
        object["warnings"][&warning.name] = json!(warning.warning_text().to_string());
    }
    object
}
