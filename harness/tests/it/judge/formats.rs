//! Tests for accepted history formats and models. Each history is paired with a nearly identical one that has a
//! different verdict.

use super::*;

/// Formats `(process, type, operation, value)` tuples as Jepsen EDN events.
fn edn(events: &[(u32, &str, &str, &str)]) -> String {
    let event = |(process, kind, verb, value): &(u32, &str, &str, &str)| {
        format!("{{:process {process}, :type :{kind}, :f :{verb}, :value {value}}}\n")
    };
    events.iter().map(event).collect()
}

/// Formats sequential `(process, operation, argument, result)` tuples as EDN invoke/ok pairs.
fn sequential(operations: &[(u32, &str, &str, &str)]) -> String {
    let both =
        |&(process, verb, asked, answer)| edn(&[(process, "invoke", verb, asked), (process, "ok", verb, answer)]);
    operations.iter().map(both).collect()
}

fn model(history: &str) -> String {
    let (_, out, err) = judge_text(history, &["--message-format", "json"]);
    let message: Value = serde_json::from_str(&out).unwrap_or_else(|_| panic!("{out}{err}"));
    message["model"].as_str().expect("a model").to_owned()
}

#[test]
fn micro_operations_are_no_values_of_a_register() {
    let history = |seen: &str| {
        sequential(&[
            (0, "write", "[[:w 9 1]]", "[[:w 9 1]]"),
            (1, "read", "[[:r 9 nil]]", &format!("[[:r 9 {seen}]]")),
        ])
    };
    assert_eq!((default_verdict(&history("1")), default_verdict(&history("2"))), (Verdict::Holds, Verdict::Violated));
    assert_eq!(model(&history("1")), "multi-register");
    let line = |seen: u32| {
        line(0, "write", json!([["w", "x", 1]]), 0, Some(1)) + &line(1, "read", json!([["r", "x", seen]]), 2, Some(3))
    };
    assert_eq!((default_verdict(&line(1)), default_verdict(&line(2))), (Verdict::Holds, Verdict::Violated));
    // A history that mixes micro-operations and plain values fits neither model.
    let (code, _, err) = judge_text(&(history("1") + &sequential(&[(2, "write", "5", "5")])), &[]);
    assert!(code == 3 && err.contains("`write` belongs to --model register"), "{err}");
}

#[test]
fn a_jepsen_lock_has_no_owner() {
    // Process 3 crashed while acquiring the lock and continues as process 8.
    let renumbered = |again: &str| {
        edn(&[(3, "invoke", "acquire", "nil"), (3, "info", "acquire", "nil")])
            + &sequential(&[(8, "release", "nil", "nil"), (8, again, "nil", "nil")])
    };
    assert_eq!(default_verdict(&renumbered("acquire")), Verdict::Holds);
    assert_eq!(default_verdict(&renumbered("release")), Verdict::Violated);
    let by_another = line(1, "acquire", Value::Null, 0, Some(1)) + &line(2, "release", Value::Null, 2, Some(3));
    let (code, out, _) = judge_text(&by_another, &[]);
    assert_eq!(code, 100);
    assert!(out.replace("\n          ", " ").contains("with --model unowned-mutex the history holds"), "{out}");
    assert_eq!(judge_text(&by_another, &["--model", "unowned-mutex"]).0, 0);
}

#[test]
fn a_read_of_nil_says_nothing_unless_nil_is_a_value() {
    let history = sequential(&[(0, "write", "1", "1"), (1, "read", "nil", "nil")]);
    let (code, out, _) = judge_text(&history, &[]);
    assert!(code == 104 && out.contains("1 read of nil that says nothing"), "{out}");
    assert_eq!(judge_text(&history, &["--initial", "null"]).0, 100);
    assert_eq!(default_verdict(&sequential(&[(0, "write", "1", "1"), (1, "read", "nil", "2")])), Verdict::Violated);
}

/// Returns Jepsen events as JSON lines: a write of 1 and a concurrent read that returns `seen`.
fn events(seen: u32) -> String {
    format!(
        r#"{{"process":0,"type":"invoke","f":"write","value":1,"time":10}}
{{"process":"nemesis","type":"info","f":"kill","value":null}}
{{"process":1,"type":"invoke","f":"read","value":null}}
{{"process":0,"type":"ok","f":"write","value":1}}
{{"process":1,"type":"ok","f":"read","value":{seen}}}
"#
    )
}

#[test]
fn jepsen_json_events_are_read_like_edn() {
    let written = |seen: u32| {
        let lines = events(seen);
        let array = format!("[\n  {}\n]\n", lines.trim_end().replace('\n', ",\n  "));
        let spread = lines.replace(",\"", ",\n  \"");
        [lines.replace('\n', "\r\n"), spread, array, lines]
    };
    for (right, wrong) in written(1).into_iter().zip(written(2)) {
        assert_eq!(ferret_judge::detect(&right), Format::JepsenJson, "{right}");
        assert_eq!((default_verdict(&right), default_verdict(&wrong)), (Verdict::Holds, Verdict::Violated), "{right}");
    }
    let [.., array, lines] = written(1);
    for (wrong, message) in [
        (lines.replace("\"read\"", "\"raed\""), "did you mean `read`?"),
        (lines.replace("\"ok\"", "\"okay\""), "known here: invoke, ok, fail, info"),
        (lines.replace(",\"value\":1}", "}"), "an event has no \"value\""),
        (lines.replacen("\"type\":\"ok\",", "\"type\":\"ok\",,", 1), "this is not a JSON object"),
        (array.replace(']', ""), "this is never closed"),
        (lines.replace("\"value\":1", "\"value\":18446744073709551617"), "as text"),
    ] {
        let (code, _, err) = judge_text(&wrong, &[]);
        assert!(code == 3 && err.contains(message), "{message}: {err}");
    }
}

#[test]
fn jepsen_text_histories_are_read() {
    let history = |seen: u32| {
        format!(
            "0\t:invoke\t:write\t1\n:nemesis\t:info\t:start\tnil\n1\t:invoke\t:read\tnil\n0\t:info\t:write\t1\t:timeout
1\t:ok\t:read\t{seen}\n2\t:invoke\t:cas\t[5 6]\n2\t:fail\t:cas\t[5 6]\t:value-mismatch\n"
        )
    };
    assert_eq!(ferret_judge::detect(&history(1)), Format::JepsenText);
    assert_eq!((default_verdict(&history(1)), default_verdict(&history(2))), (Verdict::Holds, Verdict::Violated));
    let (code, _, err) = judge_text(&(history(1) + "and so on\n"), &[]);
    assert!(code == 3 && err.contains("this line is not an event"), "{err}");
}

#[test]
fn operations_that_a_checker_prints_again_are_not_read_twice() {
    // A checker's report in the log repeats invocations with their results.
    let report =
        "Everything else was fine, but:\n0\t:invoke\t:read\tnil\n2\t:invoke\t:cas\t[4 2]\n2\t:ok\t:cas\t[4 2]\n";
    let (code, out, err) = judge_text(&format!("{LOG}{report}"), &[]);
    assert_eq!(code, 100, "{err}");
    assert!(out.contains("6 skipped"), "{out}");
    let (code, _, err) = judge_text(&format!("{LOG}{report}2\t:ok\t:cas\t[4 3]\n"), &[]);
    assert!(code == 3 && err.contains("this looks like an operation"), "{err}");
    let knossos =
        "\nNot linearizable. Linearizable prefix was:\n7\t:invoke\t:read\t3\nFollowed by:\n7\t:ok\t:read\t3\n";
    assert_eq!(judge_text(&format!("{LOG}{knossos}"), &[]).0, 100);
    assert_eq!(default_verdict(&LOG.replace("jepsen.util", "jepsen.print")), Verdict::Violated);
}

#[test]
fn counters_and_sets_are_distinguished_by_their_reads() {
    let counter = |seen: &str| sequential(&[(0, "add", "2", "2"), (1, "add", "3", "3"), (0, "read", "nil", seen)]);
    assert_eq!((default_verdict(&counter("5")), default_verdict(&counter("3"))), (Verdict::Holds, Verdict::Violated));
    assert_eq!(
        (default_verdict(&counter("#{3 2}")), default_verdict(&counter("[3]"))),
        (Verdict::Holds, Verdict::Violated)
    );
    assert_eq!((model(&counter("5")), model(&counter("#{2 3}"))), ("counter".to_owned(), "set".to_owned()));
    let (_, out, _) = judge_text(&counter("[3]"), &[]);
    assert!(out.replace("\n          ", " ").contains("of which this read lacks 2"), "{out}");
    // An add with an unknown outcome may or may not have taken effect.
    let unknown = |seen: &str| counter(seen).replacen(":type :ok, :f :add", ":type :info, :f :add", 1);
    for seen in ["5", "3", "[2 3]", "[3]"] {
        assert_eq!(default_verdict(&unknown(seen)), Verdict::Holds, "{seen}");
    }
    assert_eq!(default_verdict(&unknown("2")), Verdict::Violated);
}

#[test]
#[ignore = "second tier: slow"]
fn ten_thousand_additions_are_judged_within_the_budget() {
    let adds = |value: &dyn Fn(u64) -> Value| -> String {
        (0..10_000).map(|at| line(at as u32, "add", value(at), at * 10, Some(at * 10 + 300))).collect()
    };
    let read = |seen: Value| line(99_999, "read", seen, 200_000, Some(200_001));
    let counter = adds(&|_| json!(1));
    let set = adds(&|at| json!(at));
    let all = |until: u64| json!((0..until).collect::<Vec<_>>());
    assert_eq!(default_verdict(&(counter.clone() + &read(json!(10_000)))), Verdict::Holds);
    assert_eq!(default_verdict(&(counter + &read(json!(9_999)))), Verdict::Violated);
    assert_eq!(default_verdict(&(set.clone() + &read(all(10_000)))), Verdict::Holds);
    assert_eq!(default_verdict(&(set + &read(all(9_999)))), Verdict::Violated);
}

#[test]
fn lists_that_transactions_append_to_are_judged() {
    fn txn<'a>(process: u32, asked: &'a str, answer: &'a str) -> (u32, &'a str, &'a str, &'a str) {
        (process, "txn", asked, answer)
    }
    let both = |second: &str| {
        sequential(&[
            txn(0, "[[:append 5 1] [:append 6 1]]", "[[:append 5 1] [:append 6 1]]"),
            txn(1, "[[:r 5 nil] [:append 5 2]]", "[[:r 5 [1]] [:append 5 2]]"),
            txn(2, "[[:r 5 nil] [:r 6 nil]]", second),
        ])
    };
    assert_eq!(model(&both("[[:r 5 [1 2]] [:r 6 [1]]]")), "list-append");
    assert_eq!(default_verdict(&both("[[:r 5 [1 2]] [:r 6 [1]]]")), Verdict::Holds);
    for wrong in ["[[:r 5 [2 1]] [:r 6 [1]]]", "[[:r 5 [1 2]] [:r 6 nil]]", "[[:r 5 [1 2 7]] [:r 6 [1]]]"] {
        assert_eq!(default_verdict(&both(wrong)), Verdict::Violated, "{wrong}");
    }
    let (_, out, _) = judge_text(&both("[[:r 5 [1]] [:r 6 [1]]]"), &[]);
    insta::assert_snapshot!(out);
    // If a value is appended twice, a read cannot be attributed to either append.
    let twice =
        sequential(&[txn(0, "[[:append 5 1]]", "[[:append 5 1]]"), txn(1, "[[:append 5 1]]", "[[:append 5 1]]")]);
    assert_eq!(default_verdict(&twice), Verdict::Undecided);
}

/// Returns a history of 40 concurrent writes of distinct values and 40 concurrent reads, followed by reads of `last`
/// and 3.
fn distinct_registers(last: u32) -> String {
    let mut history = String::new();
    for client in 0..40 {
        history += &line(client, "write", json!(client), u64::from(client), Some(1000 + u64::from(client)));
        let seen = client * 7 % 40;
        history += &line(100 + client, "read", json!(seen), 900 + u64::from(client), Some(2000 - u64::from(seen)));
    }
    history + &line(200, "read", json!(last), 3000, Some(3001)) + &line(200, "read", json!(3), 3002, Some(3003))
}

#[test]
fn a_register_whose_values_are_distinct_needs_no_budget() {
    let budget = Options { budget: 0, ..Options::default() };
    assert_eq!(verdict(&distinct_registers(3), &budget), Verdict::Holds);
    assert_eq!(verdict(&distinct_registers(4), &budget), Verdict::Violated);
}

#[test]
fn appends_in_any_order_take_no_more_than_the_budget() {
    let history = |clients: u32, seen: &dyn Fn(u32) -> String| {
        let append = |client| line(client, "append", json!(format!("<{client}>")), u64::from(client), Some(1000));
        let appended: String = (0..clients).map(append).collect();
        let seen: String = (0..clients).rev().map(seen).collect();
        appended + &line(0, "get", json!(seen), 2000, Some(2001))
    };
    assert_eq!(default_verdict(&history(100, &|client| format!("<{client}>"))), Verdict::Holds);
    assert_eq!(default_verdict(&history(100, &|client| format!("<{}>", client / 2))), Verdict::Violated);
}

#[test]
fn a_violated_key_need_not_wait_for_a_hard_one() {
    let keyed = |key: &str, line: String| line.replace("{\"end\"", &format!("{{\"key\":\"{key}\",\"end\""));
    let pairs = (0..64).map(|pair| (pair / 8, pair % 8)).filter(|(from, to)| from != to);
    let mut history: String =
        pairs.map(|(from, to)| keyed("hard", line(from, "cas", json!([from, to]), 0, None))).collect();
    history += &keyed("hard", line(101, "cas", json!([98, 99]), 0, None));
    history += &keyed("hard", line(100, "read", json!(99), 900, Some(901)));
    history += &keyed("easy", line(1, "write", json!(1), 0, Some(1)));
    history += &keyed("easy", line(1, "read", json!(2), 2, Some(3)));
    let unlimited = Options { budget: u64::MAX, initial: Some(json!(0)), ..Options::default() };
    assert_eq!(verdict(&history, &unlimited), Verdict::Violated);
}

#[test]
fn a_violation_suggests_an_initial_value_that_explains_it() {
    let history = |from: u32| {
        sequential(&[
            (0, "read", "nil", "0"),
            (1, "cas", &format!("[{from} 5]"), &format!("[{from} 5]")),
            (0, "read", "nil", "5"),
        ])
    };
    let output = |history: &str| judge_text(history, &[]).1.replace("\n          ", " ");
    assert!(output(&history(0)).contains("with --initial 0 the history holds"), "{}", output(&history(0)));
    assert_eq!(judge_text(&history(0), &["--initial", "0"]).0, 0);
    assert!(!output(&history(1)).contains("--initial"), "{}", output(&history(1)));
    let text = sequential(&[(0, "read", "nil", "\"a b\"")]);
    assert!(output(&text).contains(r#"with --initial '"a b"' the history holds"#), "{}", output(&text));
}

#[test]
fn a_key_before_the_two_values_of_a_compare_and_set_is_a_key() {
    let history = |seen: &str| {
        sequential(&[
            (0, "write", "[\"a\" 1]", "[\"a\" 1]"),
            (1, "cas", "[\"a\" 1 2]", "[\"a\" 1 2]"),
            (0, "read", "[\"a\" nil]", &format!("[\"a\" {seen}]")),
        ])
    };
    assert_eq!((default_verdict(&history("2")), default_verdict(&history("1"))), (Verdict::Holds, Verdict::Violated));
    let (_, _, err) = judge_text(&sequential(&[(0, "cas", "[7 1 2]", "[7 1 2]"), (0, "read", "nil", "2")]), &[]);
    assert!(err.contains("[key, [from, to]]"), "{err}");
}

#[test]
fn an_error_in_a_long_line_is_truncated() {
    let long = json!((0..50_000).collect::<Vec<_>>());
    let line = |outcome: &str| self::line(0, "write", long.clone(), 0, Some(1)).replace("\"ok\"", outcome);
    for wrong in [line("\"okay\""), line("ok"), line("\"ok\"").replace("write", &"x".repeat(100_000))] {
        let (code, _, err) = judge_text(&wrong, &[]);
        assert!(code == 3 && err.len() < 2000, "{} bytes", err.len());
    }
    let stale = self::line(1, "read", json!((1..50_000).collect::<Vec<_>>()), 2, Some(3));
    let (code, out, err) = judge_text(&(line("\"ok\"") + &stale), &[]);
    assert!(code == 100 && out.len() < 2500, "{} bytes: {err}", out.len());
}

#[test]
fn utf16_and_crlf_histories_are_read() {
    let wide = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
    for history in [STALE_READ.to_owned(), events(2), JEPSEN.replace(":process 3}]", ":process 3}]\n")] {
        let (code, out, _) = judge_text(&history, &[]);
        let windows = history.replace('\n', "\r\n");
        assert_eq!(judge_bytes(&wide(&format!("\u{feff}{windows}")), &[]), (code, out.clone(), String::new()));
    }
    let (code, _, err) =
        judge_bytes(&STALE_READ.replace("register", "r\u{e9}gister").chars().map(|c| c as u8).collect::<Vec<_>>(), &[]);
    assert!(code == 3 && err.contains("save the file as UTF-8"), "{err}");
}
