//! Tests of the progress display, at given times.

use ferret_app::{Observations, ProcessCost};
use ferret_engine::{RunOptions, blank_record, progress::monitor::NotReady};
use ferret_scenario::Scenario;

use super::*;
use crate::Style;

fn log_at(display: &mut StatusDisplay, seconds: u64) -> String {
    let mut err = Vec::new();
    let style = Style::PLAIN;
    let mut streams =
        Streams { out: &mut Vec::new(), err: &mut err, out_style: style, err_style: style, progress: false };
    display.draw_at(Duration::from_secs(seconds), None, &mut streams);
    String::from_utf8(err).expect("the log is text")
}

#[test]
fn a_log_is_silent_at_first_and_then_names_the_processes_that_are_not_ready() {
    let mut display = StatusDisplay::new(false);
    let monitor = display.watch(0, "shop".to_owned());
    monitor.begin_run();
    monitor.update(|it| it.not_ready = vec![NotReady { name: "api".into(), last_line: Some("migrating".into()) }]);
    display.remark("found: a cause");

    assert_eq!(log_at(&mut display, 14), "");
    assert_eq!(
        log_at(&mut display, 15),
        "found: a cause\n0:15 | starting, at 0 s | shop\n  waiting for api: migrating\n"
    );
    assert_eq!(log_at(&mut display, 16), "");

    display.explain_stop(0);
    assert_eq!(log_at(&mut display, 17), "stopped while waiting for api: migrating\n");
}

#[test]
fn a_crash_loop_is_reported_early_and_once_for_all_runs() {
    let mut display = StatusDisplay::new(false);
    for job in 0..2 {
        let notice = Notice::CrashLoop { process: "api".into(), how: "exited".into(), last_line: Some("oops".into()) };
        display.watch(job, "shop".to_owned()).notify(notice);
    }
    assert_eq!(log_at(&mut display, 2), "crash loop: api exited repeatedly, without a fault. Its last line: oops\n");
}

#[test]
fn the_time_left_follows_the_rate_and_is_limited_by_the_budget() {
    let spent = Duration::from_secs(30);
    let count = Count { unit: "points", done: 10, planned: Some(40), failed: 1, spent, budget_left: None };
    assert_eq!(count.line(true), "[===         ] 10/40 points, 1 failed, 1:30 left");
    assert_eq!(Count { budget_left: Some(spent), ..count }.line(false), "10/40 points, 1 failed, 0:30 left");
}

/// A run in which `worker` uses 10 s of CPU time. All values are seconds.
#[derive(Default)]
struct SlowRun {
    start_cpu: u64,
    duration: u64,
    quiet: u64,
    length: f64,
    publishes: u64,
    is_first: bool,
}

fn reason(slow: SlowRun) -> String {
    let text = include_str!("../../../scenarios/services/demo/shop.toml");
    let mut scenario = Scenario::parse("shop.toml", text).expect("the scenario is valid");
    scenario.run.duration = Duration::from_secs(slow.duration);
    scenario.application.quiet = Duration::from_secs(slow.quiet);
    let mut run = blank_record(&scenario, 1, &RunOptions::default());
    run.virtual_seconds = slow.length;

    let mut observations = Observations { has_reused: true, ..Observations::default() };
    observations.ledger.publishes = slow.publishes;
    let start_cpu = Duration::from_secs(slow.start_cpu);
    let worker = ProcessCost { name: "worker".to_owned(), start_cpu, cpu: Duration::from_secs(10) };
    observations.cost.processes = vec![worker, ProcessCost::default()];
    Slowness::of(&scenario, &run, &observations, slow.is_first).map(|it| it.to_string()).unwrap_or_default()
}

#[test]
fn a_slow_run_names_its_process_and_its_setting() {
    assert!(reason(SlowRun { start_cpu: 9, ..SlowRun::default() }).contains("90% of it to start worker again"));
    assert!(reason(SlowRun { duration: 60, length: 62.0, ..SlowRun::default() }).contains("60 s: lower `duration`"));
    assert!(reason(SlowRun { quiet: 30, length: 35.0, ..SlowRun::default() }).contains("30 s: lower `quiet`"));
    assert!(reason(SlowRun { duration: 10, length: 310.0, ..SlowRun::default() }).contains("waited 300 s"));
}

#[test]
fn fewer_messages_are_advised_only_for_a_run_with_many() {
    assert!(reason(SlowRun { length: 3.0, publishes: 500, ..SlowRun::default() }).contains("fewer messages"));
    assert!(reason(SlowRun { length: 3.0, publishes: 10, ..SlowRun::default() }).ends_with("in worker"));
}

#[test]
fn the_first_start_up_is_not_reported_as_slow() {
    assert_eq!(reason(SlowRun { start_cpu: 9, is_first: true, ..SlowRun::default() }), "");
}
