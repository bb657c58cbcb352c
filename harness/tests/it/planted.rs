//! Command-line tests for planted bugs: `ferret run --sabotage` and `ferret hunt`.

use ferret_cli::Interrupt;
use ferret_reports::Verdict;

use super::{
    cli::{FakeSimulator, named, run_verb},
    workspace::Workspace,
};
use crate::exit;

const MATCHING: [&str; 4] = ["--sabotage", "matching", "--jobs", "1"];

fn with_matching(name: &str, bug: &str) -> String {
    named(name).replacen("version = 1", &format!("version = 1\nmatching-sabotage = \"{bug}\""), 1)
}

#[test]
fn a_run_with_each_scenarios_own_bug_must_catch_them_all() {
    let caught = FakeSimulator { bad: Some((1, Verdict::Violated)), planted: true, ..FakeSimulator::default() };
    let files = [("a.toml", with_matching("first", "forget-vote")), ("b.toml", with_matching("second", "no-resend"))];
    let files: Vec<(&str, &str)> = files.iter().map(|(file, text)| (*file, text.as_str())).collect();
    let call = run_verb("run", &files, &[&MATCHING[..], &["--seed", "1"]].concat(), &caught);
    assert_eq!((call.code, call.err.as_str()), (100, ""));
    // Only one of the two seeds detects the bug.
    let call = run_verb("run", &files, &[&MATCHING[..], &["--seeds", "1..2"]].concat(), &caught);
    assert_eq!(call.code, 104, "{}", call.out);
    for expected in [
        "  because the planted bug forget-vote was not detected\n",
        "  because the planted bug no-resend was not detected\n",
    ] {
        assert_eq!(call.out.matches(expected).count(), 1, "{}", call.out);
    }
}

#[test]
fn an_undetected_matching_bug_fails_the_run() {
    for (script, code) in [
        (FakeSimulator::default(), 104),
        (FakeSimulator { bad: Some((1, Verdict::Vacuous)), ..FakeSimulator::default() }, 104),
        (FakeSimulator { bad: Some((1, Verdict::Threshold)), ..FakeSimulator::default() }, 99),
    ] {
        let call = run_verb("run", &[("a.toml", &with_matching("first", "forget-vote"))], &MATCHING, &script);
        assert_eq!(call.code, code, "{}", call.out);
        assert!(call.out.contains("  because the planted bug forget-vote was not detected\n"), "{}", call.out);
    }
}

#[test]
fn an_undetected_named_bug_makes_the_last_run_vacuous() {
    let run = |options: &[&str], script: FakeSimulator| {
        let options = [&["--sabotage", "forget-vote", "--jobs", "1"], options].concat();
        run_verb("run", &[("a.toml", &named("first"))], &options, &script)
    };
    let expected = "  because the planted bug forget-vote was not detected: nothing is violated in 2 runs; ";
    let call = run(&[], FakeSimulator::default());
    assert!(call.code == 104 && call.out.contains(expected), "{}", call.out);
    assert!(call.out.contains("\n2 runs: 1 pass, 1 vacuous;"), "{}", call.out);
    let call = run(&["--message-format", "json"], FakeSimulator::default());
    let last = call.out.lines().last().expect("a line per run");
    assert!(call.code == 104 && last.contains("\"verdict\":\"vacuous\""), "{}", call.out);
    let call = run(
        &["--seeds", "1..", "--budget", "1s", "--max-fail", "1"],
        FakeSimulator { bad: Some((2, Verdict::Threshold)), ..FakeSimulator::default() },
    );
    assert_eq!(call.code, 99, "{}", call.out);
    assert!(
        call.out.contains("threshold crossed, after all: first seed 2: the planted bug forget-vote was not detected"),
        "{}",
        call.out
    );
    for verdict in [Verdict::Violated, Verdict::NotDeterministic, Verdict::Internal] {
        let call = run(&[], FakeSimulator { bad: Some((2, verdict)), ..FakeSimulator::default() });
        assert!(!call.out.contains("was not detected"), "{verdict:?}: {}", call.out);
    }
}

#[test]
fn sabotage_matching_requires_a_matching_bug() {
    let call = run_verb("run", &[("a.toml", &named("first"))], &MATCHING, &FakeSimulator::default());
    assert_eq!(call.code, 2);
    assert!(call.err.contains("no `matching-sabotage` in "), "{}", call.err);
}

const HUNT: [&str; 8] = ["--only", "forget-vote", "--seeds", "3", "--jobs", "1", "--message-format", "json"];

fn hunt(script: &FakeSimulator) -> (u8, Vec<serde_json::Value>) {
    let call = run_verb("hunt", &[("a.toml", &named("first"))], &HUNT, script);
    (call.code, call.out.lines().map(|line| serde_json::from_str(line).expect("each line is an object")).collect())
}

#[test]
fn a_hunt_stops_at_the_first_violation_and_the_control_passes() {
    let script = FakeSimulator { bad: Some((2, Verdict::Violated)), planted: true, ..FakeSimulator::default() };
    let (code, report) = hunt(&script);
    assert_eq!((code, report.len()), (exit::PASS, 2), "{report:?}");
    assert_eq!((report[0]["bug"].as_str(), report[0]["seeds"].as_u64()), (Some("forget-vote"), Some(2)));
    assert_eq!(report[0]["catch"]["by"][0].as_str(), Some("no-confirmed-loss"));
    assert_eq!(
        (report[1]["control"]["runs"].as_u64(), &report[1]["control"]["alarms"]),
        (Some(3), &serde_json::json!([]))
    );
}

#[test]
fn a_bug_that_nothing_catches_fails_the_hunt() {
    let (code, report) = hunt(&FakeSimulator::default());
    assert_eq!((code, &report[1]["missed"]), (104, &serde_json::json!(["forget-vote"])));
}

#[test]
fn only_a_complete_hunt_updates_the_table() {
    let table = "<!-- ferret hunt: begin -->\nold\n<!-- ferret hunt: end -->\n";
    let workspace = Workspace::new(&[("a.toml", &named("first")), ("table.md", table)]);
    let args = ["hunt", "@a.toml", "--seeds", "1", "--jobs", "1", "--table", "@table.md"];
    let script = FakeSimulator { interrupted: Some(Interrupt::default()), ..FakeSimulator::default() };
    let call = workspace.ferret(&args, &script);
    assert_eq!(call.code, exit::INCOMPLETE, "{}", call.err);
    assert!(call.err.contains("the table was not updated"), "{}", call.err);
    assert_eq!(workspace.read("table.md"), table);

    workspace.ferret(&args, &FakeSimulator::default());
    assert!(workspace.read("table.md").contains("`forget-vote`"));
}

#[test]
fn a_miss_suggests_a_checker_gap_only_after_many_seeds() {
    let hunt = |options: &[&str]| {
        let all = [&["--only", "forget-vote", "--jobs", "1"], options].concat();
        run_verb("hunt", &[("a.toml", &named("first"))], &all, &FakeSimulator::default()).out
    };
    let few = hunt(&["--seeds", "3", "--no-control"]);
    assert!(few.contains("control: skipped"), "{few}");
    assert!(few.contains("not caught within 3 seeds: forget-vote\n  try more seeds (--seeds 200)"), "{few}");
    let many = hunt(&["--seeds", "200"]);
    assert!(many.contains("control: 200 runs") && many.contains("\n  this is a gap in the checkers"), "{many}");
}

#[test]
fn a_determinism_bug_is_caught_by_running_each_seed_twice() {
    let hunt = |wavers| {
        let script = FakeSimulator { nondeterministic: wavers, ..FakeSimulator::default() };
        let options = ["--only", "unseeded-election", "--seeds", "3", "--message-format", "json", "--no-control"];
        let call = run_verb("hunt", &[("a.toml", &named("first"))], &options, &script);
        let seeds = script.ran.into_inner().expect("no thread panicked");
        let report = call.out.lines().next().expect("the bug is reported");
        (call.code, serde_json::from_str::<serde_json::Value>(report).expect("it is an object"), seeds)
    };
    let (code, report, seeds) = hunt(true);
    assert_eq!((code, &report["catch"]["by"]), (exit::PASS, &serde_json::json!(["determinism"])), "{report}");
    assert!(
        report["catch"]["replay"].as_str().is_some_and(|replay| replay.ends_with(" --verify-determinism")),
        "{report}"
    );
    assert_eq!(seeds, [1, 1]);
    let (code, report, seeds) = hunt(false);
    assert_eq!((code, report["catch"].is_null()), (104, true), "equal runs are no catch: {report}");
    assert_eq!(seeds, [1, 1, 2, 2, 3, 3]);
}

#[test]
fn a_violation_in_a_control_run_fails_the_hunt() {
    let (code, report) = hunt(&FakeSimulator { bad: Some((3, Verdict::Violated)), ..FakeSimulator::default() });
    assert_eq!((code, report[1]["control"]["alarms"].as_array().map(Vec::len)), (100, Some(1)));
}
