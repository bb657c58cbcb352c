//! `aimed-power-loss` cuts the power only after a file change.

use std::sync::atomic::AtomicBool;

use ferret_engine::{FinishedRun, RunOptions, progress::Progress};
use ferret_reports::Verdict;
use ferret_run::run;
use ferret_scenario::Scenario;
use ferret_sim::TraceKind;

fn run_with_body(body: &str) -> FinishedRun {
    let text = format!(
        "version = 1
         name = 'aimed'
         run = {{ duration = '6s' }}
         cluster = {{ nodes = 1 }}
         queues = [{{ name = 'q' }}]
         publishers = [{{ name = 'p', queue = 'q', rate = 10, body = '{body}' }}]
         consumers = [{{ name = 'c', queue = 'q' }}]
         timeline.steps = [{{ at = '1s', aimed-power-loss = {{ node = 'n1' }} }}]"
    );
    let scenario = Scenario::parse("aimed.toml", &text).expect("the scenario is valid");
    let options = RunOptions { record_trace: true, ..RunOptions::default() };
    run(&scenario, 1, &options, &AtomicBool::new(false), &Progress::default())
}

#[test]
fn the_power_fails_while_a_full_segment_is_rolled() {
    let FinishedRun { record, trace, .. } = run_with_body("64KiB");
    assert_eq!(record.verdict(), Verdict::Pass, "{:?}", record.reason_texts());
    let cut = trace.iter().position(|event| event.kind == TraceKind::PowerLost).expect("the power fails");
    let since_change = trace[..cut].iter().rev().take_while(|event| event.kind != TraceKind::DiskName);
    assert!(since_change.filter(|event| event.kind == TraceKind::DiskSynced).count() <= 3);
}

#[test]
fn without_a_file_change_the_fault_has_no_effect() {
    let FinishedRun { record, trace, .. } = run_with_body("100B");
    assert_eq!(record.verdict(), Verdict::Vacuous, "{:?}", record.reason_texts());
    assert!(trace.iter().all(|event| event.kind != TraceKind::PowerLost));
}
