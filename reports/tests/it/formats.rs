//! Opens a `run.json` of each stored format. A sample is named after the commit that introduced its format.

use ferret_record::{Reason, RunResult, Verdict};

#[test]
fn a_run_that_needs_rabbitmq_keeps_its_verdict_and_its_reason() {
    let run: RunResult = serde_json::from_str(include_str!("formats/run-59b63d3f.json")).unwrap();
    assert_eq!(run.verdict(), Verdict::Undecided);
    assert!(matches!(run.reasons()[..], [Reason::NeedsRabbitMq { .. }]), "{:?}", run.reasons());
}
