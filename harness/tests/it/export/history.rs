//! Tests that `ferret judge` on a `--format history` export agrees with the run's own checkers.

use std::{collections::BTreeSet, fs, path::Path};

use ferret_record::RunResult;
use ferret_reports::{InvariantVerdict, Verdict};
use serde_json::Value;

use super::{Captured, FAULTY_SCENARIO, RunFixture, ferret, path_str};

/// Runs `ferret judge` on the exported history and returns its exit code and output.
fn judge_export(run: &RunFixture) -> (u8, String) {
    let history = run.path("history.jsonl");
    fs::write(&history, run.export("history", &[])).expect("it can be written");
    judge(&history, &run.path("judged"))
}

fn judge(history: &Path, out: &Path) -> (u8, String) {
    let Captured { code, out: output, err } = ferret(&["judge", path_str(history), "--out", path_str(out)]);
    (code, String::from_utf8_lossy(&output).into_owned() + &err)
}

/// Returns a scenario with two queues: one read by consumers and one by `basic.get`.
fn two_queue_scenario() -> String {
    let more = "[[queues]]\nname = \"drawer\"\n[[publishers]]\nname = \"put\"\nqueue = \"drawer\"\nrate = 20\n\
                [[getters]]\nname = \"get\"\nqueue = \"drawer\"\nrate = 30\n[timeline]";
    FAULTY_SCENARIO.replace("[timeline]", more)
}

#[test]
#[ignore = "second tier: slow"]
fn the_history_of_a_run_that_passes_is_accepted() {
    let run = RunFixture::run(&two_queue_scenario(), &[]);
    let record = run.read_record();
    assert_eq!(record.verdict(), Verdict::Pass, "{:?}", record.reason_texts());
    let (code, output) = judge_export(&run);
    assert_eq!(code, 0, "{output}");
    let history = String::from_utf8(run.export("history", &[])).expect("it is text");
    let lines: Vec<Value> = history.lines().map(|line| serde_json::from_str(line).expect("a line is JSON")).collect();
    let count = |operation: &str, key: &str| {
        lines.iter().filter(|line| line["operation"] == operation && line["key"] == key).count() as u64
    };
    assert_eq!(count("enqueue", "orders") + count("enqueue", "drawer"), record.messages.published);
    assert!(count("dequeue", "drawer") > count("enqueue", "drawer"), "some gets found it empty");
    assert!(count("dequeue", "orders") >= count("enqueue", "orders") * 9 / 10);
}

/// Returns a scenario with frequent connection resets, so that the `get-settles` bug sometimes loses a message.
fn scenario_with_resets() -> String {
    two_queue_scenario().replace(
        "[timeline]\nsteps = [",
        "[timeline]\nsteps = [\n{ every = \"200ms\", reset = { node = \"all\" }, may-miss = true },",
    )
}

#[test]
#[ignore = "second tier: slow"]
fn an_exported_history_is_rejected_exactly_when_the_run_lost_messages() {
    let mut seen = BTreeSet::new();
    for seed in ["1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12"] {
        let run = RunFixture::run(&scenario_with_resets(), &["--sabotage", "get-settles", "--seed", seed]);
        let lost = fs::read_to_string(run.path(&format!("run/rough/seed-{seed}/run.json"))).expect("a record");
        let record: RunResult = serde_json::from_str(&lost).expect("a record is JSON");
        let lost = record
            .invariants
            .iter()
            .any(|it| it.name == "no-confirmed-loss" && it.verdict() == InvariantVerdict::Violated);
        let (code, output) = judge_export(&run);
        assert_eq!(code, if lost { 100 } else { 0 }, "seed {seed}: {output}");
        seen.insert(lost);
        if seen.len() == 2 {
            return;
        }
    }
    panic!("no seed of each kind: {seen:?}");
}

#[test]
#[ignore = "second tier: slow"]
fn a_history_without_one_of_its_dequeues_is_refused() {
    let run = RunFixture::run(&two_queue_scenario(), &[]);
    let history = String::from_utf8(run.export("history", &[])).expect("it is text");
    let path = run.path("history.jsonl");
    let taken = |line: &&str| line.contains("\"dequeue\"") && line.contains("\"put-1/5\"");
    assert_eq!(history.lines().filter(taken).count(), 1);
    let without: Vec<&str> = history.lines().filter(|line| !taken(line)).collect();
    fs::write(&path, without.join("\n")).expect("it can be written");
    let (code, output) = judge(&path, &run.path("judged"));
    assert_eq!(code, 100, "{output}");
}

#[test]
#[ignore = "second tier: slow"]
fn each_event_is_exported_with_a_description_and_all_fields() {
    let run = RunFixture::run(FAULTY_SCENARIO, &[]);
    let events = String::from_utf8(run.export("events", &[])).expect("it is text");
    let lines: Vec<Value> = events.lines().map(|line| serde_json::from_str(line).expect("a line is JSON")).collect();
    let published = lines.iter().filter(|line| line["event"]["Publish"].is_object());
    assert_eq!(published.count() as u64, run.read_record().messages.published);
    assert!(lines.iter().all(|line| line["at"].is_u64() && line["who"].is_string() && line["what"].is_string()));
    assert!(lines.is_sorted_by_key(|line| line["at"].as_u64()));
}
