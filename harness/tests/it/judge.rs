//! Tests for `ferret judge`, from history files to verdicts.

mod formats;
mod malformed;

use std::{ffi::OsString, fs, sync::atomic::AtomicBool};

use ferret_app::Observations;
use ferret_cli::{Interrupt, RunRequest, Simulate, Streams, Style, execute};
use ferret_engine::{FinishedRun, progress::Progress};
use ferret_judge::{Format, ModelKind, Options, Verdict};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::in_process::capture;

/// A simulator stub, because `ferret judge` never simulates.
struct NoSimulator;

impl Simulate for NoSimulator {
    fn simulate(&self, _: RunRequest<'_>, _: &AtomicBool, _: &Progress) -> FinishedRun<Option<Observations>> {
        unreachable!("judging simulates nothing")
    }
}

/// Runs the command line in-process and returns the exit code, stdout and stderr.
fn run_cli(arguments: &[OsString]) -> (u8, String, String) {
    let output = capture(arguments, &NoSimulator);
    (output.code, output.out_text(), output.err)
}

/// Runs `ferret judge` on `history`. Returns the exit code, stdout and stderr, with the temporary directory removed
/// from paths.
fn judge_text(history: &str, arguments: &[&str]) -> (u8, String, String) {
    judge_bytes(history.as_bytes(), arguments)
}

fn judge_bytes(history: &[u8], arguments: &[&str]) -> (u8, String, String) {
    let folder = TempDir::new().expect("a folder");
    let path = folder.path().join("history");
    fs::write(&path, history).expect("a history file");
    let mut line: Vec<OsString> = vec!["judge".into(), path.into()];
    line.extend(arguments.iter().map(OsString::from));
    line.extend(["--out".into(), folder.path().join("out").into()]);
    let (code, out, err) = run_cli(&line);
    let clean = |text: String| text.replace(&format!("{}/", folder.path().display()), "");
    if [0, 100, 102, 104].contains(&code) {
        let report = fs::read_to_string(folder.path().join("out/report.html")).expect("a report");
        assert!(report.starts_with("<!doctype html>") && report.ends_with("</html>\n"));
    }
    (code, clean(out), clean(err))
}

fn line(process: u32, operation: &str, value: Value, start: u64, end: Option<u64>) -> String {
    let outcome = if end.is_some() { "ok" } else { "unknown" };
    let line = json!({
        "process": process, "operation": operation, "value": value, "start": start, "end": end, "outcome": outcome,
    });
    line.to_string() + "\n"
}

fn verdict(history: &str, options: &Options) -> Verdict {
    let read = ferret_judge::read("history", history, ferret_judge::detect(history)).expect("a history");
    ferret_judge::judge("history", history, &read, options, &AtomicBool::new(false))
        .expect("operations of the model")
        .verdict
}

fn default_verdict(history: &str) -> Verdict {
    verdict(history, &Options::default())
}

const STALE_READ: &str = r#"{"process": 0, "kind": "register", "operation": "write", "value": 1, "start": 0, "end": 10, "outcome": "ok"}
{"process": 1, "kind": "register", "operation": "write", "value": 2, "start": 12, "end": 20, "outcome": "ok"}
{"process": 2, "kind": "register", "operation": "read", "value": 1, "start": 21, "end": 30, "outcome": "ok"}
"#;

#[test]
fn a_stale_read_is_shown_with_what_came_before() {
    let (code, out, err) = judge_text(STALE_READ, &[]);
    assert_eq!((code, err.as_str()), (100, ""));
    insta::assert_snapshot!(out);
    // If the read starts slightly earlier, it overlaps the second write and may precede it.
    assert_eq!(default_verdict(&STALE_READ.replace(r#""start": 21"#, r#""start": 20"#)), Verdict::Holds);
}

#[test]
fn json_is_one_object_and_nothing_else() {
    let (code, out, _) = judge_text(STALE_READ, &["--message-format", "json"]);
    let message: Value = serde_json::from_str(&out).expect("one object");
    assert_eq!(code, 100);
    insta::assert_snapshot!(serde_json::to_string_pretty(&message).expect("JSON"));
}

#[test]
fn a_history_that_holds_exits_with_0() {
    let (code, out, _) = judge_text(&STALE_READ.replace(r#""start": 21"#, r#""start": 20"#), &[]);
    assert_eq!(code, 0, "{out}");
    assert!(out.starts_with("holds  history  register: 3 operations, 0 of unknown outcome (jsonl)\n"), "{out}");
}

#[test]
fn nothing_to_check_is_vacuous() {
    assert_eq!(judge_text("", &[]).0, 104);
    assert_eq!(judge_text(&STALE_READ.replace("\"ok\"", "\"fail\""), &[]).0, 104);
}

#[test]
fn a_history_without_a_completed_read_is_vacuous() {
    let written = line(0, "write", json!(1), 0, Some(1)) + &line(1, "read", json!(null), 2, None);
    assert_eq!(default_verdict(&written), Verdict::Vacuous);
    assert_eq!(default_verdict(&(written + &line(2, "read", json!(1), 3, Some(4)))), Verdict::Holds);
}

#[test]
fn json_integers_equal_their_float_form() {
    let history = line(0, "write", json!([1, 2.5]), 0, Some(1)) + &line(1, "read", json!([1.0, 2.5]), 2, Some(3));
    assert_eq!(default_verdict(&history), Verdict::Holds);
    let history = line(0, "write", json!(1), 0, Some(1)) + &line(1, "read", json!(1.5), 2, Some(3));
    assert_eq!(default_verdict(&history), Verdict::Violated);
}

#[test]
fn the_verdict_is_printed_even_if_the_report_cannot_be_written() {
    let folder = TempDir::new().expect("a folder");
    let path = folder.path().join("history");
    fs::write(&path, line(0, "read", json!(1), 0, Some(1))).expect("a history file");
    let (code, out, err) = run_cli(&["judge".into(), path.clone().into(), "--out".into(), path.join("out").into()]);
    assert!(code == 2 && out.starts_with("violated"), "{code} {out}");
    assert!(err.starts_with("ferret: there is no report: "), "{err}");
}

#[test]
fn a_compare_and_set_that_was_refused_without_reason_is_rejected() {
    let history = |to: u32| {
        line(0, "write", json!(1), 0, Some(1))
            + &line(0, "cas", json!([1, to]), 2, Some(3))
            + &line(0, "cas", json!([2, 5]), 4, Some(5)).replace("\"ok\"", "\"ok\",\"result\":false")
    };
    assert_eq!(default_verdict(&history(2)), Verdict::Violated);
    assert_eq!(default_verdict(&history(3)), Verdict::Holds);
}

#[test]
fn a_partially_visible_transaction_is_rejected() {
    let read = |x: u32, y: u32| json!([["r", "x", x], ["r", "y", y]]);
    let history = |x, y| {
        line(0, "txn", json!([["w", "x", 1], ["w", "y", 1]]), 0, Some(1))
            + &line(0, "txn", json!([["w", "x", 2], ["w", "y", 2]]), 2, Some(9))
            + &line(1, "txn", read(x, y), 3, Some(4))
            + &line(2, "txn", json!([["w", "z", 1]]), 3, Some(4))
    };
    assert_eq!(default_verdict(&history(1, 2)), Verdict::Violated);
    assert_eq!(default_verdict(&history(2, 2)), Verdict::Holds);
    assert_eq!(default_verdict(&history(1, 1)), Verdict::Holds);
}

#[test]
fn registers_with_different_keys_are_independent() {
    let of = |key: &str, history: String| history.replace("{\"end\"", &format!("{{\"key\":\"{key}\",\"end\""));
    let written = of("a", line(1, "txn", json!([["w", "x", 1]]), 0, Some(1)));
    let seen = |key: &str, value: Value| of(key, line(1, "txn", json!([["r", "x", value]]), 2, Some(3)));
    assert_eq!(default_verdict(&(written.clone() + &seen("b", Value::Null))), Verdict::Holds);
    assert_eq!(default_verdict(&(written.clone() + &seen("a", Value::Null))), Verdict::Violated);
    assert_eq!(default_verdict(&(written.clone() + &seen("b", json!(1)))), Verdict::Violated);
    let others = of("a", line(2, "txn", json!([["w", "y", 1]]), 0, Some(1))) + &seen("b", Value::Null);
    let (_, out, _) =
        judge_text(&(written + &others + &seen("a", json!(2)).replace("\"process\":1", "\"process\":3")), &[]);
    assert!(out.contains("3 keys") && out.contains("violated: a x\n"), "{out}");
}

#[test]
fn two_holders_of_a_lock_are_rejected() {
    let history = |release: u64| {
        line(0, "acquire", Value::Null, 0, Some(1))
            + &line(1, "acquire", Value::Null, 2, Some(4))
            + &line(0, "release", Value::Null, release, Some(8))
    };
    assert_eq!(default_verdict(&history(5)), Verdict::Violated);
    assert_eq!(default_verdict(&history(3)), Verdict::Holds);
}

#[test]
fn each_key_of_a_store_is_judged_apart() {
    let put = |key: &str, value: u32, at: u64| {
        line(0, "put", json!(value), at, Some(at + 1)).replace("{\"end\"", &format!("{{\"key\":\"{key}\",\"end\""))
    };
    let get = |key: &str, value: u32, at: u64| put(key, value, at).replace("put", "get");
    let good = put("x", 1, 0) + &put("y", 2, 2) + &get("x", 1, 4) + &get("y", 2, 6);
    assert_eq!(default_verdict(&good), Verdict::Holds);
    let (code, out, _) = judge_text(&(good + &get("x", 2, 8)), &[]);
    assert_eq!(code, 100);
    assert!(out.contains("violated: x\n") && out.contains("on x:"), "{out}");
}

#[test]
fn an_unremoved_enqueue_followed_by_an_empty_dequeue_is_rejected() {
    let history = |end| line(0, "enqueue", json!(7), 0, Some(end)) + &line(1, "dequeue", Value::Null, 3, Some(4));
    assert_eq!(default_verdict(&history(2)), Verdict::Violated);
    assert_eq!(default_verdict(&history(3)), Verdict::Holds);
    // A dequeue with an unknown outcome may have removed the value.
    assert_eq!(default_verdict(&(history(2) + &line(2, "dequeue", Value::Null, 1, None))), Verdict::Holds);
    insta::assert_snapshot!(judge_text(&history(2), &[]).1);
}

#[test]
fn reordered_queue_values_are_shown_with_their_operations() {
    let history = line(0, "enqueue", json!(1), 0, Some(1))
        + &line(0, "enqueue", json!(2), 2, Some(3))
        + &line(1, "dequeue", json!(2), 4, Some(5));
    insta::assert_snapshot!(judge_text(&history, &[]).1);
}

/// Returns a history that enqueues 1 and then 2, followed by a drain that returns `values`.
fn drain(values: &str) -> String {
    line(0, "enqueue", json!(1), 0, Some(1))
        + &line(0, "enqueue", json!(2), 2, Some(3))
        + &line(1, "drain", serde_json::from_str(values).expect("a list"), 4, Some(9))
}

#[test]
fn a_drain_takes_everything_in_order() {
    assert_eq!(default_verdict(&drain("[1, 2]")), Verdict::Holds);
    for wrong in ["[2, 1]", "[1]", "[2]", "[]", "[1, 2, 3]", "[1, 1, 2]"] {
        assert_eq!(default_verdict(&drain(wrong)), Verdict::Violated, "{wrong}");
    }
    insta::assert_snapshot!(judge_text(&drain("[2, 1]"), &[]).1 + &judge_text(&drain("[1]"), &[]).1);
    // Duplicate values make the checker fall back to the general search.
    let twice = |values: &str| drain(values).replacen("\"value\":2", "\"value\":1", 1);
    assert_eq!(default_verdict(&twice("[1, 1]")), Verdict::Holds);
    assert_eq!(default_verdict(&twice("[1]")), Verdict::Violated);
    insta::assert_snapshot!("a_drain_that_a_search_refutes", judge_text(&twice("[1]"), &[]).1);
}

#[test]
fn other_operations_may_interleave_with_a_drain() {
    let other = |operation: &str, value: u32| line(2, operation, json!(value), 6, Some(7));
    assert_eq!(default_verdict(&(drain("[1]") + &other("dequeue", 2))), Verdict::Holds);
    assert_eq!(default_verdict(&(drain("[2]") + &other("dequeue", 1))), Verdict::Holds);
    assert_eq!(default_verdict(&(drain("[2]") + &other("drain", 1).replace(":1}", ":[1]}"))), Verdict::Holds);
    assert_eq!(default_verdict(&(drain("[1, 2, 3]") + &other("enqueue", 3))), Verdict::Holds);
    assert_eq!(default_verdict(&(drain("[1, 3, 2]") + &other("enqueue", 3))), Verdict::Violated);
    // The enqueue may have taken effect after the drain found the queue empty.
    assert_eq!(default_verdict(&(drain("[1, 2]") + &other("enqueue", 3))), Verdict::Holds);
}

#[test]
#[ignore = "second tier: slow"]
fn a_hundred_thousand_operations_with_drains_are_judged_within_the_budget() {
    let mut history = String::new();
    for value in 0..100_000_u64 {
        history += &line(0, "enqueue", json!(value), value * 10, Some(value * 10 + 45));
    }
    for drain in 0..10 {
        let values: Vec<u64> = (0..100_000).filter(|value| value % 10 == drain).collect();
        history += &line(drain as u32, "drain", json!(values), 2_000_000, Some(3_000_000));
    }
    assert_eq!(default_verdict(&history), Verdict::Holds);
}

#[test]
fn a_spent_budget_is_undecided_and_never_a_pass() {
    // Each compare-and-set between two values may have happened once, at any time. Only seven of them write 7, but 7 is
    // read eight times with 0 in between. Refuting this requires trying very many orders.
    let pairs = (0..64).map(|pair| (pair / 8, pair % 8)).filter(|(from, to)| from != to);
    let mut history: String = pairs.map(|(from, to)| line(from, "cas", json!([from, to]), 0, None)).collect();
    for turn in 0..8 {
        history += &line(100, "read", json!(7), 900 + 10 * turn, Some(901 + 10 * turn));
        history += &line(100, "read", json!(0), 905 + 10 * turn, Some(906 + 10 * turn));
    }
    let judged = |history: &str| {
        let (code, out, _) = judge_text(history, &["--model", "cas-register", "--initial", "0", "--budget", "10"]);
        (code, out)
    };
    let (code, out) = judged(&history);
    assert_eq!(code, 102, "{out}");
    assert!(out.contains("--budget"), "{out}");
    // A read of a value that was never written is rejected without a search.
    let (code, out) = judged(&(history + &line(100, "read", json!(77), 1000, Some(1001))));
    assert_eq!(code, 100, "{out}");
    assert!(out.contains("saw a value that had not been"), "{out}");
}

const JEPSEN: &str = r#"[{:type :invoke, :f :read, :value nil, :process 0, :time 1, :index 0}
 {:type :info, :f :start-partition, :value nil, :process :nemesis, :time 2}
 #jepsen.history.Op{:type :invoke, :f :write, :value 3, :process 1, :time 3}
 {:type :ok, :f :read, :value 3, :process 0, :time 4}
 {:type :info, :f :write, :value 3, :process 1, :time 5, :error "timed out"}
 {:type :invoke, :f :cas, :value [3 4], :process 2}
 {:type :fail, :f :cas, :value [3 4], :process 2}
 {:type :invoke, :f :read, :value nil, :process 3} ; comes last
 {:type :ok, :f :read, :value 3, :process 3}]"#;

#[test]
fn a_jepsen_history_is_recognized_and_judged() {
    assert_eq!(ferret_judge::detect(JEPSEN), Format::JepsenEdn);
    let read = ferret_judge::read("history.edn", JEPSEN, Format::JepsenEdn).expect("a history");
    let shown: Vec<String> =
        (0..read.operations.len()).map(|index| format!("{} ({})", read.describe(index), read.when(index))).collect();
    assert_eq!(
        shown,
        [
            "read → 3 (event 0 to 2)",
            "write 3 (unknown) (event 1 on)",
            "cas from 3 to 4 (failed) (event 4 to 5)",
            "read → 3 (event 6 to 7)"
        ]
    );
    assert_eq!(default_verdict(JEPSEN), Verdict::Holds);
    assert_eq!(
        default_verdict(&JEPSEN.replace(":ok, :f :read, :value 3, :process 3", ":ok, :f :read, :value 4, :process 3")),
        Verdict::Violated
    );
}

#[test]
fn keyed_values_are_distinguished_from_plain_pairs() {
    let keyed = "{:type :invoke :f :write :value [1 5] :process 0} {:type :ok :f :write :value [1 5] :process 0}
        {:type :invoke :f :cas :value [2 [nil 6]] :process 0} {:type :ok :f :cas :value [2 [nil 6]] :process 0}
        {:type :invoke :f :read :value [1 nil] :process 0} {:type :ok :f :read :value [1 5] :process 0}";
    let read = ferret_judge::read("history.edn", keyed, Format::JepsenEdn).expect("a history");
    assert_eq!(read.keys, ["1", "2"]);
    assert_eq!(default_verdict(keyed), Verdict::Holds);
    let plain = "{:type :invoke :f :cas :value [nil 5] :process 0} {:type :ok :f :cas :value [nil 5] :process 0}";
    assert!(ferret_judge::read("history.edn", plain, Format::JepsenEdn).expect("a history").keys.is_empty());
}

const LOG: &str = "INFO  jepsen.core - starting\nINFO  jepsen.util - 0\t:invoke\t:read\tnil
INFO  jepsen.util - 0\t:ok\t:read\tnil
INFO  jepsen.util - 1\t:invoke\t:write\t4
INFO  jepsen.util - :nemesis\t:info\t:start\tnil
INFO  jepsen.util - 1\t:info\t:write\t:timed-out
INFO  jepsen.util - 2\t:invoke\t:cas\t[4 2]
INFO  jepsen.util - 2\t:ok\t:cas\t[4 2]
INFO  jepsen.util - 3\t:invoke\t:cas\t[2 1]
INFO  jepsen.util - 3\t:fail\t:cas\t[2 1]
";

#[test]
fn a_compare_and_set_that_fails_in_a_log_has_found_another_value() {
    assert_eq!(ferret_judge::detect(LOG), Format::Porcupine);
    let (code, out, _) = judge_text(LOG, &[]);
    assert_eq!(code, 100);
    insta::assert_snapshot!(out);
    assert_eq!(default_verdict(&LOG.replace(":cas\t[2 1]", ":cas\t[4 1]")), Verdict::Holds);
    assert_eq!(default_verdict(&LOG.replace("jepsen.util - ", "[jepsen worker 3] jepsen.util: ")), Verdict::Violated);
}

#[test]
fn a_compare_and_set_that_timed_out_in_a_log_has_found_nothing() {
    let register = |failed: &str| {
        format!(
            "INFO  jepsen.util - 0\t:invoke\t:write\t1\nINFO  jepsen.util - 0\t:ok\t:write\t1
INFO  jepsen.util - 0\t:invoke\t:cas\t[1 2]\nINFO  jepsen.util - 0\t:fail\t:cas\t{failed}\n"
        )
    };
    assert_eq!(default_verdict(&register(":timed-out")), Verdict::Vacuous);
    assert_eq!(default_verdict(&register("[1 2]")), Verdict::Violated);
}

#[test]
fn porcupine_map_values_start_as_empty_strings() {
    let log = "{:process 0, :type :invoke, :f :get, :key \"0\", :value nil}
{:process 0, :type :ok, :f :get, :key \"0\", :value \"\"}
{:process 1, :type :invoke, :f :append, :key \"0\", :value \"x 1 y\"}
{:process 2, :type :invoke, :f :append, :key \"0\", :value \"x 2 y\"}
{:process 1, :type :ok, :f :append, :key \"0\", :value \"x 1 y\"}
{:process 0, :type :invoke, :f :get, :key \"0\", :value nil}
{:process 0, :type :ok, :f :get, :key \"0\", :value \"x 2 yx 1 y\"}
";
    assert_eq!(ferret_judge::detect(log), Format::Porcupine);
    assert_eq!(default_verdict(log), Verdict::Holds);
    assert_eq!(default_verdict(&log.replace("\"x 2 yx 1 y\"", "\"x 2 y\"")), Verdict::Violated);
}

#[test]
fn a_history_of_two_kinds_can_be_judged_as_one_of_them() {
    let mixed = STALE_READ.replacen("\"register\"", "\"cas-register\"", 1);
    let (code, _, err) = judge_text(&mixed, &[]);
    assert_eq!(code, 3);
    assert!(err.contains("--model"), "{err}");
    let (code, out, _) = judge_text(&mixed, &["--model", "cas-register"]);
    assert_eq!(code, 100, "{out}");
}

#[test]
fn a_missing_file_and_a_wrong_option_have_their_exit_codes() {
    let (code, _, err) = judge_text("", &["--model", "stack"]);
    assert_eq!(code, 2);
    assert!(err.contains("multi-register"), "{err}");
    let mut streams = Streams {
        out: &mut Vec::new(),
        err: &mut Vec::new(),
        out_style: Style::PLAIN,
        err_style: Style::PLAIN,
        progress: false,
    };
    let line = ["ferret", "judge", "there/is/no/such/file"].map(OsString::from);
    assert_eq!(execute(line, &NoSimulator, &Interrupt::default(), &mut streams).code(), 3);
}

#[test]
fn help_teaches_the_line_format() {
    insta::assert_snapshot!(ferret_cli::help(Some("judge")));
}

/// Returns a valid history of register reads and writes in which consecutive operations overlap.
fn registers(operations: u64, keys: u64) -> String {
    let mut lines = String::new();
    let mut held = vec![0; keys as usize];
    for at in 0..operations {
        let key = at.wrapping_mul(2_654_435_761) % keys;
        let verb = if at % 3 == 0 { "write" } else { "read" };
        if verb == "write" {
            held[key as usize] = at;
        }
        let process = at % 10;
        let value = held[key as usize];
        let start = at * 10;
        let end = at * 10 + 45;
        lines += &format!(
            r#"{{"process":{process},"key":{key},"operation":"{verb}","value":{value},"start":{start},"end":{end},"outcome":"ok"}}"#
        );
        lines.push('\n');
    }
    lines
}

#[test]
#[ignore = "second tier: slow"]
fn a_hundred_thousand_operations_are_judged_within_the_budget() {
    let options = Options { initial: Some(json!(0)), ..Options::default() };
    for keys in [1000, 1] {
        assert_eq!(verdict(&registers(100_000, keys), &options), Verdict::Holds, "{keys} keys");
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_hundred_thousand_operations_on_a_queue_are_judged_within_the_budget() {
    let mut history = String::new();
    for value in 0..50_000_u64 {
        history += &line(0, "enqueue", json!(value), value * 10, Some(value * 10 + 15));
        history += &line(1, "dequeue", json!(value), value * 10 + 5, Some(value * 10 + 40));
    }
    let options = Options { model: Some(ModelKind::Queue), ..Options::default() };
    assert_eq!(verdict(&history, &options), Verdict::Holds);
}
