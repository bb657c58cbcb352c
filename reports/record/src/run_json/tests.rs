//! Tests that a record keeps its facts in `run.json`, and its sentences in the documented fields.

use serde_json::{Value, json};

use crate::*;

pub(crate) fn empty_record() -> RunResult {
    read(json!({
        "version": 1, "seed": 1, "trace_hash": "", "trace_events": 0, "replay": "", "verdict": "pass", "reasons": [],
        "scenario": { "name": "s", "description": "", "path": "s.toml", "text": "", "tags": [] },
        "invariants": [], "faults": [], "sometimes": [], "thresholds": [], "virtual_seconds": 0, "wall_seconds": 0,
        "messages": MessageCounts::default(), "timeline": Timeline::default(), "latency": Latency::default(),
    }))
}

fn record() -> RunResult {
    let mut lost = InvariantResult::holding("app-retries", "", 3, "publishes")
        .violated("1 message was lost".to_owned(), "at 1 s, api published m-1".to_owned());
    lost.finding.advice = Some(crate::Advice::of(Remedy::Outbox));
    lost.finding.output.lines.push("Error: closed".to_owned());

    let mut note = InvariantResult::holding("app-repeats", "", 1, "messages")
        .violated("1 came twice".to_owned(), "it came again".to_owned());
    note.excuse(ByEvidence::Restarted.because("restarted"));

    let mut record = empty_record();
    record.faults = vec![FaultRecord { began_ns: Some(1), effect: "n1 was down".to_owned(), ..FaultRecord::default() }];
    record.judge(vec![lost, note], Circumstances::default());
    record
}

fn read(file: Value) -> RunResult {
    serde_json::from_value(file).unwrap()
}

#[test]
fn the_facts_of_a_file_do_not_depend_on_the_words_of_its_reasons_and_remedies() {
    let mut file = json!(record());
    assert!(file["invariants"][0]["explanation"].as_str().unwrap().contains(Remedy::Outbox.text()));
    file["reasons"] = json!(["other words"]);
    file["invariants"][0]["explanation"] = json!("other words. Another remedy");
    assert_eq!(read(file), record());
}

#[test]
fn a_file_without_details_keeps_its_verdict_and_its_sentences() {
    let fields = run_json::RunRecord::from(record());
    let opened = read(json!(fields));
    assert_eq!(opened.reasons()[0], record().reasons()[0]);
    assert_eq!(run_json::RunRecord::from(opened), fields);
}

#[test]
fn a_note_is_no_warning_for_an_older_reader() {
    let fields: run_json::RunRecord = serde_json::from_value(json!(record())).unwrap();
    assert_eq!(fields.invariants.iter().filter(|it| it.is_warning()).count(), 0);
}

#[test]
fn a_stored_verdict_counts_although_no_reason_states_it() {
    let mut file = json!(empty_record());
    file["verdict"] = json!("undecided");
    assert_eq!(read(file).verdict(), Verdict::Undecided);
}
