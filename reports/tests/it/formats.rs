//! Opens a `run.json` of each stored format. A sample is named after the commit that introduced its format.

use ferret_record::{Reason, Remedy, RunResult, Verdict};

#[test]
fn a_run_that_needs_rabbitmq_keeps_its_verdict_and_its_reason() {
    let run: RunResult = serde_json::from_str(include_str!("formats/run-59b63d3f.json")).unwrap();
    assert_eq!(run.verdict(), Verdict::Undecided);
    assert!(matches!(run.reasons()[..], [Reason::NeedsRabbitMq { .. }]), "{:?}", run.reasons());
}

#[test]
fn a_remedy_keeps_its_process() {
    let run: RunResult = serde_json::from_str(include_str!("formats/run-07419cf3.json")).unwrap();
    let effects = run.invariants.iter().find(|result| result.name == "app-effects").unwrap();
    let advice = effects.finding.advice.as_ref().unwrap();
    assert_eq!((&advice.remedy, advice.process.as_deref()), (&Remedy::RepeatRequests, Some("checkout")));
}
