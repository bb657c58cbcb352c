//! Tests for `ferret gate` with a fake simulator: policies, verdicts, baselines and every exit code.

mod against;
mod baselines;
mod configuration;
mod entries;
mod existing_runs;
mod invalid_input;
mod real_processes;
mod refusals;
mod table_advice;
mod table_review;

use std::{fs, path::Path};

use ferret_cli::{Interrupt, Style, render_problem};
use ferret_reports::{GateRecord, Verdict};
use ferret_search::parse_policy;

use crate::{
    cli::{FakeSimulator, named},
    exit,
    workspace::{CommandOutput, Workspace},
};

const POLICY: &str = r#"version = 1
name = "main"
scenarios = ["s"]
filter = "!name(soak)"
seeds = "1..3"
budget = "10m"
max-fail = 5

[expect]
sometimes = ["redelivered"]
thresholds = { "confirm.p99" = "< 100ms", "unavailable.max" = "< 1s" }

[[planted]]
bug = "confirm-before-sync"
seeds = "1..4"
caught-by = ["no-confirmed-loss"]

[baseline]
file = "base.json"
tolerance = "5%"
metrics = { "unavailable.max" = "25%" }
"#;

/// Returns a simulator that satisfies `POLICY`: planted bugs are detected at seed 3, and all other runs pass.
fn good() -> FakeSimulator {
    FakeSimulator { bad: Some((3, Verdict::Violated)), planted: true, ..FakeSimulator::default() }
}

fn workspace() -> Workspace {
    let workspace = Workspace::new(&[("s/a.toml", &named("first")), ("gate.toml", POLICY)]);
    workspace.ferret(&["run", "@s", "--seeds", "1..3", "--out", "@base"], &good());
    let saved = workspace.ferret(&["baseline", "save", "@base", "@base.json"], &good());
    assert_eq!((saved.code, saved.out.as_str()), (exit::PASS, "3 runs, 7 to 8 metrics each: FOLDER/base.json\n"));
    workspace
}

fn gate(workspace: &Workspace, options: &[&str], script: &FakeSimulator) -> CommandOutput {
    let args = ["gate", "@gate.toml", "--out", "@out"].into_iter().chain(options.iter().copied());
    workspace.ferret(&args.collect::<Vec<_>>(), script)
}

/// Returns the gate's summary from the command output.
fn verdict(output: &CommandOutput) -> String {
    let from = output.out.find("gate main").unwrap_or_else(|| panic!("no verdict: {}{}", output.out, output.err));
    output.out[from..].to_owned()
}

#[test]
fn a_passing_gate_lists_its_checks() {
    let workspace = workspace();
    let output = gate(&workspace, &[], &good());
    assert_eq!(output.code, exit::PASS, "{}", output.out);
    assert_eq!(output.err, "warning: `name(soak)` in the filter matches no scenario; check its spelling\n");
    insta::assert_snapshot!(verdict(&output));
    let record: GateRecord = serde_json::from_str(&workspace.read("out/gate.json")).expect("gate.json is a record");
    assert_eq!((record.verdict, record.checks.len()), (Verdict::Pass, 6));
    assert!(workspace.read("out/summary.md").starts_with("## ✅ Gate main: Pass (6 of 6 checks)"));
}

#[test]
fn a_failing_gate_reports_to_terminal_junit_markdown_and_github() {
    let workspace = workspace();
    let script = FakeSimulator { bad: Some((2, Verdict::Violated)), slower: 1, ..FakeSimulator::default() };
    let output = gate(&workspace, &["--annotate", "github"], &script);
    assert_eq!(output.code, 100);
    let annotations: Vec<&str> = output.out.lines().filter(|line| line.starts_with("::error")).collect();
    insta::assert_snapshot!("annotations", annotations.join("\n"));
    insta::assert_snapshot!("terminal", verdict(&output));
    let plain = |file: &str| workspace.read(file).replace(&*workspace.path("").to_string_lossy(), "FOLDER/");
    insta::assert_snapshot!("junit", plain("out/junit.xml"));
    insta::assert_snapshot!("markdown", plain("out/summary.md"));
}

#[test]
fn a_threshold_fails_if_unmeasured_and_reports_partial_coverage() {
    let limit = |limit: &str| {
        let workspace = workspace();
        workspace.write("gate.toml", &POLICY.replace("\"unavailable.max\" = \"< 1s\"", limit));
        let output = gate(&workspace, &[], &good());
        (output.code, verdict(&output))
    };
    let (code, summary) = limit("\"end-to-end.p99\" = \"< 1s\"");
    assert_eq!(code, 99, "{summary}");
    assert!(summary.contains("no run measured it"), "{summary}");
    // A run in which no fault ended has no recovery time, and must not count as 0 s.
    let (code, summary) = limit("\"recovery.max\" = \"< 1s\"");
    assert_eq!(code, exit::PASS, "{summary}");
    assert!(summary.contains("0.0ns at worst, first seed 3; measured in 1 of 3\n"), "{summary}");
}

#[test]
fn a_gate_partition_prints_annotations_and_its_report_path() {
    let script = FakeSimulator { bad: Some((2, Verdict::Violated)), ..FakeSimulator::default() };
    let output = gate(&workspace(), &["--annotate", "github", "--partition", "slice:2/3"], &script);
    assert_eq!(output.code, 100);
    assert_eq!(output.out.lines().filter(|line| line.starts_with("::error")).count(), 1, "{}", output.out);
    assert!(output.out.ends_with("report: FOLDER/out/report.html\n"), "{}", output.out);
}

#[test]
fn a_bug_planted_in_all_runs_must_be_detected_at_least_once() {
    let workspace = workspace();
    let planted = |script: &FakeSimulator| {
        let output = gate(&workspace, &["--sabotage", "forget-vote"], script);
        let record: GateRecord = serde_json::from_str(&workspace.read("out/gate.json")).expect("gate.json is a record");
        let check = record.checks.into_iter().find(|check| check.name == "planted forget-vote").expect("it is a check");
        (output.code, check.verdict, check.finding)
    };
    let missed = "not detected in 3 runs: add more `seeds`, or faults that trigger the bug";
    assert_eq!(planted(&FakeSimulator::default()), (104, Verdict::Vacuous, missed.to_owned()));
    assert_eq!(planted(&good()), (100, Verdict::Pass, "detected in 1 of 3 runs".to_owned()));
}

#[test]
fn a_scenario_that_is_named_in_two_ways_runs_once() {
    let workspace = workspace();
    let policy = POLICY.replace("scenarios = [\"s\"]", "scenarios = [\"s\", \"./s/a.toml\", \"s/../s\"]");
    workspace.write("gate.toml", &policy);
    let output = gate(&workspace, &[], &good());
    assert_eq!(output.code, exit::PASS, "{}", output.err);
    assert!(output.out.contains("3 of 3 runs pass"), "{}", output.out);
}

#[test]
fn the_gate_verdict_is_the_last_json_object() {
    let output = gate(&workspace(), &["--message-format", "json"], &good());
    let objects: Vec<serde_json::Value> =
        output.out.lines().map(|line| serde_json::from_str(line).expect("each line is an object")).collect();
    assert_eq!(objects.len(), 4, "three runs and the gate");
    assert_eq!(objects[3]["gate"]["verdict"], "pass");
}

#[test]
fn an_exhausted_budget_also_stops_planted_bug_runs() {
    let workspace = workspace();
    workspace.write("gate.toml", &POLICY.replace("budget = \"10m\"", "budget = \"0s\""));
    let script = good();
    let output = gate(&workspace, &[], &script);
    assert_eq!((output.code, script.ran.into_inner().expect("no run panicked")), (exit::INCOMPLETE, vec![]));
    assert!(workspace.read("out/gate.json").contains("not caught in 0 runs; the budget is spent"), "{}", output.out);
}

/// A test case: one change to a passing gate, and the expected exit code.
struct ExitCase {
    code: u8,
    options: &'static [&'static str],
    /// A `(from, to)` replacement in the policy text.
    replace: (&'static str, &'static str),
    script: fn() -> FakeSimulator,
}

impl ExitCase {
    const fn new(code: u8, script: fn() -> FakeSimulator) -> Self {
        Self { code, options: &[], replace: ("", ""), script }
    }

    const fn policy(code: u8, good: &'static str, bad: &'static str) -> Self {
        Self { code, options: &[], replace: (good, bad), script: self::good }
    }
}

fn ends_with(verdict: Verdict) -> FakeSimulator {
    FakeSimulator { bad: Some((2, verdict)), ..FakeSimulator::default() }
}

/// Produces every documented exit code by changing one thing in a passing gate.
#[test]
#[ignore = "second tier: slow"]
fn every_exit_code_has_its_cause() {
    // The extra seeds of a regression would cross these.
    const LIMITS: &str = r#""< 100ms", "unavailable.max" = "< 1s""#;

    let rows = [
        ExitCase::new(0, good),
        ExitCase::new(1, || ends_with(Verdict::Internal)),
        ExitCase::new(1, || FakeSimulator { panics: true, ..FakeSimulator::default() }),
        ExitCase { options: &["--no-such-option"], ..ExitCase::new(2, good) },
        ExitCase { options: &["--partition", "slice:5/4"], ..ExitCase::new(2, good) },
        ExitCase::policy(3, "seeds = \"1..3\"", "sedes = \"1..3\""),
        ExitCase::policy(4, "!name(soak)", "name(soak)"),
        ExitCase::policy(5, "budget = \"10m\"", "budget = \"0s\""),
        ExitCase { options: &["--from", "@nowhere"], ..ExitCase::new(5, good) },
        ExitCase::new(5, || FakeSimulator { interrupted: Some(Interrupt::default()), ..good() }),
        ExitCase { replace: (LIMITS, "'< 9s'"), ..ExitCase::new(10, || FakeSimulator { slower: 1, ..good() }) },
        ExitCase::policy(99, "< 100ms", "< 10ms"),
        ExitCase::new(99, || ends_with(Verdict::Threshold)),
        ExitCase { options: &["--sabotage", "forget-vote"], ..ExitCase::new(100, good) },
        ExitCase::new(100, || ends_with(Verdict::Violated)),
        ExitCase::new(102, || ends_with(Verdict::Undecided)),
        ExitCase::new(103, || ends_with(Verdict::NotDeterministic)),
        ExitCase::new(104, || ends_with(Verdict::Vacuous)),
        ExitCase { options: &["--sabotage", "forget-vote"], ..ExitCase::new(104, FakeSimulator::default) },
        ExitCase::new(104, || FakeSimulator { never: true, ..good() }),
        ExitCase::policy(104, "sometimes = [\"redelivered\"]", "sometimes = [\"nacked\"]"),
        ExitCase::policy(104, "seeds = \"1..4\"", "seeds = \"1..2\""),
        ExitCase::policy(104, "caught-by = [\"no-confirmed-loss\"]", "caught-by = [\"durability\"]"),
    ];
    for (index, row) in rows.iter().enumerate() {
        let workspace = workspace();
        assert!(POLICY.contains(row.replace.0), "row {index}");
        workspace.write("gate.toml", &POLICY.replacen(row.replace.0, row.replace.1, 1));
        let output = gate(&workspace, row.options, &(row.script)());
        assert_eq!(output.code, row.code, "row {index}: {}{}", output.out, output.err);
    }
    // Check that the cases cover every documented exit code.
    let mut codes: Vec<u8> = rows.iter().map(|row| row.code).collect();
    codes.dedup();
    assert_eq!(codes, [0, 1, 2, 3, 4, 5, 10, 99, 100, 102, 103, 104]);
}

#[test]
fn verdicts_are_ordered_by_severity() {
    // Exit codes from most to least severe. Severity does not depend on the order of runs in a sweep.
    let worst_first = [1, 103, 100, 102, 5, 99, 10, 104, 0];
    let verdicts = [
        Verdict::Internal,
        Verdict::NotDeterministic,
        Verdict::Violated,
        Verdict::Undecided,
        Verdict::Incomplete,
        Verdict::Threshold,
        Verdict::Regression,
        Verdict::Vacuous,
        Verdict::Pass,
    ];
    assert_eq!(verdicts.map(|verdict| ferret_cli::Exit::from(verdict).code()), worst_first);
    assert!(verdicts.is_sorted_by(|one, other| one > other));
}

/// Returns the rendered errors for `POLICY` with `good` replaced by `bad`.
fn policy_errors(good: &str, bad: &str) -> String {
    let workspace = workspace();
    assert!(POLICY.contains(good), "the policy has no {good:?}");
    let path = workspace.path("gate.toml");
    let problems = parse_policy(&path.to_string_lossy(), &POLICY.replacen(good, bad, 1)).expect_err("it is invalid");
    let texts: Vec<String> = problems.iter().map(|problem| render_problem(problem, Style::PLAIN)).collect();
    let folder = workspace.path("");
    texts.join("\n").replace(&*folder.to_string_lossy(), "FOLDER/")
}

macro_rules! mistakes {
    ($($test:ident: $good:expr => $bad:expr;)+) => {
        $(
            #[test]
            fn $test() {
                insta::assert_snapshot!(policy_errors($good, $bad));
            }
        )+
    };
}

mistakes! {
    a_misspelt_key_gets_a_suggestion: "max-fail = 5" => "max-fial = 5";
    a_filter_error_has_its_location: "!name(soak)" => "!nmae(soak)";
    scenarios_that_are_not_there_are_named: "scenarios = [\"s\"]" => "scenarios = [\"s\", \"smoek\"]";
    a_name_with_control_characters_is_refused: "name = \"" => "name = \"\\n::error::";
    a_missing_key_is_named: "scenarios = [\"s\"]\n" => "";
    an_unbounded_seed_range_is_refused: "seeds = \"1..3\"" => "seeds = \"1..\"";
    an_empty_caught_by_is_refused: "caught-by = [\"no-confirmed-loss\"]" => "caught-by = []";
    a_budget_without_a_unit_is_refused: "\"10m\"" => "\"10\"";
    an_unknown_bug_gets_a_suggestion: "confirm-before-sync" => "confirm-before-sink";
    an_unknown_invariant_gets_a_suggestion: "no-confirmed-loss" => "no-confirmed-los";
    an_unknown_metric_gets_a_suggestion: "\"confirm.p99\"" => "\"confirm.p98\"";
    a_limit_without_a_comparison_is_refused: "< 100ms" => "100ms";
    a_missing_baseline_error_explains_how_to_create_one: "base.json" => "bsae.json";
    a_tolerance_is_per_cent: "\"5%\"" => "\"5\"";
    an_unknown_sometimes_condition_is_refused: "sometimes = [\"redelivered\"]" => "sometimes = [\"redelivred\"]";
}

#[test]
fn fail_fast_stops_at_the_first_violation_and_keeps_its_exit_code() {
    let bad = FakeSimulator { bad: Some((1, Verdict::Violated)), ..FakeSimulator::default() };
    let output = workspace().ferret(&["gate", "@gate.toml", "--fail-fast", "--jobs", "1", "--out", "@o"], &bad);
    assert_eq!(output.code, 100, "{}", output.out);
    assert!(!output.out.contains("seed 3") && output.out.contains("not caught in 0 runs"), "{}", output.out);
}

#[test]
fn fail_fast_stops_at_a_crossed_threshold_of_the_policy() {
    let workspace = workspace();
    workspace.write("gate.toml", &POLICY.replace("< 100ms", "< 10ms"));
    let simulator = good();
    let output = gate(&workspace, &["--fail-fast", "--jobs", "1"], &simulator);
    assert_eq!(output.code, 99, "{}", output.out);
    assert!(simulator.ran.lock().unwrap().iter().all(|seed| *seed == 1), "{}", output.out);
    assert_eq!(workspace.ferret(&["baseline", "save", "@out", "@cut.json"], &good()).code, exit::INCOMPLETE);
}

#[test]
fn a_threshold_that_the_skipped_runs_could_have_measured_is_not_crossed() {
    let workspace = workspace();
    workspace.write("gate.toml", &POLICY.replace("\"unavailable.max\" = \"< 1s\"", "\"disk.max\" = \"< 1GiB\""));
    let vacuous = FakeSimulator { bad: Some((1, Verdict::Vacuous)), ..FakeSimulator::default() };
    let output = gate(&workspace, &["--fail-fast", "--jobs", "1"], &vacuous);
    assert_eq!(output.code, 104, "{}", output.out);
    assert!(output.out.contains("no run measured it; some runs were not made"), "{}", output.out);
}

#[test]
fn the_policy_in_the_tree_is_valid_and_so_is_its_baseline() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/gate.toml");
    let text = fs::read_to_string(&path).expect("it can be read");
    let policy = parse_policy(&path.to_string_lossy(), &text).expect("the policy is valid").policy;
    let baseline = policy.baseline.expect("it has a baseline").what.file;
    ferret_search::parse_baseline(&fs::read_to_string(baseline).expect("it can be read")).expect("it is a baseline");
    assert!(!policy.planted.is_empty(), "a gate that plants no bug may not be able to fail");
}

#[test]
fn a_scenario_given_as_a_policy_gets_a_one_line_error() {
    let text = "version = 1\nname = \"a\"\nrun = { duration = \"1s\" }\nqueues = [{ name = \"q\" }]\ncluster = { nodes = 1 }\n";
    let problems = parse_policy("a.toml", text).expect_err("it is a scenario");
    assert_eq!(problems.iter().map(|it| it.message.as_str()).collect::<Vec<_>>(), ["this is a scenario, not a policy"]);
}

#[test]
fn exempt_scenarios_are_counted_and_cannot_satisfy_a_threshold() {
    let workspace = workspace();
    workspace.write("s/a.toml", &format!("tags = ['no-thresholds']\n{}", named("first")));
    let summary = verdict(&gate(&workspace, &[], &good()));
    assert!(summary.contains("no run measured it; 3 exempt"), "{summary}");
}
