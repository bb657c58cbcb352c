use std::{fs, io::Write};

use ferret_record::{InvariantResult, InvariantVerdict::*};
use ferret_scenario::Scenario;
use serde_json::{Value, json};

use super::*;

fn application(rest: &str) -> Application {
    let text = format!(
        "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\nchecks = [{{ name = 'audit', command = ['a'] }}]\n\
         [[processes]]\nname = 'worker'\ncommand = ['a']\n{rest}"
    );
    Scenario::parse("s.toml", &text).unwrap().application
}

fn line(fields: Value) -> String {
    format!("{}\n", json!({ "antithesis_assert": fields }))
}

fn always(message: &str, condition: bool) -> String {
    line(json!({ "assert_type": "always", "message": message, "condition": condition }))
}

fn written(writer: u64, text: &str) -> Written {
    Written { at: 0, process: "worker".to_owned(), start: 1, writer, bytes: text.into() }
}

fn judge_with(rest: &str, writes: Vec<Written>) -> AssertionResults {
    let application = application(rest);
    let mut assertions = Assertions::new(&application, Some("/data/sdk.jsonl".into()));
    assertions.set_output(AssertionOutput { writes, gaps: BTreeSet::new() });
    assertions.results(&Secrets::of(&application, &[]), Path::new("/no/app"), true)
}

fn judge(text: &str) -> AssertionResults {
    judge_with("", vec![written(1, text)])
}

fn only(results: AssertionResults) -> InvariantResult {
    let [result] = results.invariants.try_into().unwrap();
    result
}

#[test]
fn each_kind_of_assertion_has_its_verdict() {
    for (assert_type, must_hit, hit, condition, verdict, reached) in [
        ("always", true, true, true, Some(Holds), None),
        ("always", true, true, false, Some(Violated), None),
        ("always", true, false, false, Some(Vacuous), None),
        ("always", false, true, false, Some(Violated), None),
        ("always", false, false, false, Some(Holds), None),
        ("reachability", false, true, true, Some(Violated), None),
        ("reachability", false, false, false, Some(Holds), None),
        ("reachability", true, true, true, None, Some(1)),
        ("reachability", true, false, true, None, Some(0)),
        ("sometimes", true, true, true, None, Some(1)),
        ("sometimes", true, true, false, None, Some(0)),
    ] {
        let text = line(json!({
            "assert_type": assert_type, "must_hit": must_hit, "hit": hit, "condition": condition, "message": "m",
            "location": null, "details": null,
        }));
        let results = judge(&text);
        assert_eq!(results.invariants.first().map(|result| result.verdict()), verdict, "{text}");
        assert_eq!(results.sometimes.first().map(|result| result.count), reached, "{text}");
    }
}

#[test]
fn a_failure_has_its_place_and_details_and_outlasts_later_passes() {
    let failure = line(json!({
        "assert_type": "always", "message": "Billed once", "condition": false, "details": { "order": 7 },
        "location": { "file": "/no/app/worker.py", "begin_line": 12, "function": "bill" },
    }));
    let result = only(judge(&(always("Billed once", true) + &failure + &always("Billed once", true))));
    assert_eq!(
        result.violation().to_string(),
        "\"Billed once\" at worker.py:12 was false (assert:billed-once is violated): at 0.0 s, worker failed the \
         assertion in `bill`. Details: {\"order\":7}"
    );
}

#[test]
fn messages_that_differ_only_in_symbols_have_different_names() {
    let messages = ["x > 0", "x < 0", "注文", "請求", ""];
    assert_eq!(judge(&messages.map(|message| always(message, true)).concat()).invariants.len(), messages.len());
}

#[test]
fn other_lines_of_an_sdk_are_ignored() {
    let results = judge("{\"antithesis_sdk\": {}}\n\n{\"antithesis_guidance\": {\"hit\": true}}\n{\"my event\": 1}\n");
    assert!(results.invariants.is_empty() && results.sometimes.is_empty());
}

#[test]
fn a_line_that_cannot_be_read_is_undecided() {
    for (text, why) in [
        ("balance is wrong\n".to_owned(), "not a JSON object"),
        ("{\"antithesis_assert\": {\"mess\n".to_owned(), "not a JSON object"),
        ("{\"antithesis_assert\": 1}\n".to_owned(), "`assert_type`"),
        (always("m", false).replace("antithesis_assert", "antithesis_asert"), "must be the value of"),
        (always("m", false).replace("false", "\"false\""), "`condition`"),
        (always("m", false).replace("always", "Always"), "`assert_type`"),
        (always("m", false).replace("message", "msg"), "`message`"),
        (line(json!({ "assert_type": "reachability", "message": "m" })), "`must_hit`"),
    ] {
        let result = only(judge(&text));
        assert_eq!(result.verdict(), Undecided, "{text}");
        assert!(result.explanation.as_ref().unwrap().contains(why), "{result:?}");
    }
}

#[test]
fn a_torn_line_is_a_warning_and_spoils_no_other_writer() {
    let failure = always("m", false);
    let (start, end) = failure.split_at(30);
    assert!(only(judge(start)).is_warning());
    assert_eq!(only(judge(failure.trim_end())).verdict(), Violated);
    let interleaved = vec![written(1, start), written(2, &always("m", true)), written(1, end)];
    assert_eq!(only(judge_with("", interleaved)).verdict(), Violated);
}

#[test]
fn a_failure_counts_after_a_flood_of_different_messages() {
    let flood: String = (0..2_000).map(|order| always(&format!("order {order}"), true)).collect();
    let results = judge(&(flood + &always("last", false))).invariants;
    assert_eq!(results.len(), 502);
    assert!(results.iter().any(|result| result.verdict() == Violated) && results[501].is_warning());
}

#[test]
fn secrets_are_masked_in_every_part() {
    let details = json!({ "db": { "password": 20260101 }, "url": "pg://me:hunter33@host", "note": "is hunter22" });
    let failure =
        line(json!({ "assert_type": "always", "message": "not hunter22", "condition": false, "details": details }));
    let writes =
        vec![written(1, &failure), written(1, "\"hunter22\"\n"), written(2, "{\"a\": {\"api_token\": \"hunter44")];
    let results = format!("{:?}", judge_with("env.DB_PASSWORD = 'hunter22'", writes).invariants);
    assert!(results.contains("Violated") && !results.contains("hunter") && !results.contains("2026"), "{results}");
}

#[test]
fn a_scenario_that_sets_a_variable_gets_a_warning() {
    let result = only(judge_with("env.ANTITHESIS_SDK_LOCAL_OUTPUT = 'mine'", Vec::new()));
    assert!(result.is_warning() && result.warning_text().prose.contains(FILE_VARIABLE));
}

#[test]
fn every_start_of_a_process_counts_but_only_the_last_run_of_a_check() {
    for (name, verdict) in [("worker", Violated), ("audit", Holds)] {
        let mut assertions = Assertions::new(&application(""), None);
        for condition in [false, true] {
            fs::write(&assertions.prepare_start(name)[FILE_VARIABLE], always("m", condition)).unwrap();
            assertions.poll(0);
        }
        assert_eq!(only(assertions.results(&Secrets::default(), Path::new("."), true)).verdict(), verdict);
    }
}

#[test]
fn a_live_run_follows_appended_lines_and_detects_an_overwritten_file() {
    let mut assertions = Assertions::new(&application(""), None);
    let variables = assertions.prepare_start("worker");
    let verdicts = |assertions: &mut Assertions| {
        assertions.poll(0);
        let results = assertions.results(&Secrets::default(), Path::new("."), false);
        results.invariants.iter().map(|result| result.verdict()).collect::<Vec<_>>()
    };
    let mut appended = fs::File::create(Path::new(&variables[FOLDER_VARIABLE]).join(APPENDED_FILE)).unwrap();
    let failure = always("a", false);
    appended.write_all(&failure.as_bytes()[..30]).unwrap();
    assert_eq!(verdicts(&mut assertions), []);
    appended.write_all(&failure.as_bytes()[30..]).unwrap();
    fs::write(&variables[FILE_VARIABLE], always("b", true)).unwrap();
    assert_eq!(verdicts(&mut assertions), [Violated, Holds]);
    fs::write(&variables[FILE_VARIABLE], always("c", false)).unwrap();
    assert_eq!(verdicts(&mut assertions), [Violated, Holds, Violated, Undecided]);
}
