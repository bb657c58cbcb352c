//! Tests for saving baselines and comparing later runs with them.

use super::*;

/// Returns a workspace with a ten-seed baseline and a two-seed gate.
fn ten_seeds() -> Workspace {
    let workspace = workspace();
    workspace.ferret(&["run", "@s", "--seeds", "1..10", "--out", "@base"], &good());
    let policy = POLICY.replace("seeds = \"1..3\"", "seeds = \"1..2\"");
    workspace.write("gate.toml", &policy.replace("\"< 1s\"", "\"< 9s\""));
    assert_eq!(
        workspace.ferret(&["baseline", "save", "@base", "@base.json"], &FakeSimulator::default()).code,
        exit::PASS
    );
    workspace
}

fn baseline_check(workspace: &Workspace) -> (Verdict, String) {
    let record: GateRecord = serde_json::from_str(&workspace.read("out/gate.json")).expect("gate.json is a record");
    let check = record.checks.into_iter().find(|check| check.name == "baseline").expect("it is a check");
    (check.verdict, check.finding)
}

#[test]
fn changes_from_the_baseline_are_tabulated_with_their_confidence() {
    let workspace = ten_seeds();
    let slow = FakeSimulator { slower: 1, ..FakeSimulator::default() };
    workspace.ferret(&["run", "@s", "--seeds", "1..4", "--out", "@now"], &slow);
    let output = workspace.ferret(&["baseline", "compare", "@now", "@base.json"], &slow);
    assert_eq!(output.code, 10, "{}", output.out);
    insta::assert_snapshot!(output.out);
    let same = workspace.ferret(&["baseline", "compare", "@base", "@base.json", "--tolerance", "0%"], &slow);
    assert_eq!((same.code, same.out.as_str()), (exit::PASS, "pass: 10 runs compared, nothing changed\n"));
}

#[test]
fn too_few_seeds_to_compare_are_no_pass_and_no_regression() {
    let workspace = workspace();
    let slow = FakeSimulator { slower: 1, ..FakeSimulator::default() };
    workspace.ferret(&["run", "@s", "--seeds", "1..3", "--out", "@now"], &slow);
    let output = workspace.ferret(&["baseline", "compare", "@now", "@base.json"], &slow);
    assert_eq!(output.code, 104, "{}", output.out);
    assert!(
        output.out.contains("first may be worse, and there are too few seeds to be sure: run 17"),
        "{}",
        output.out
    );
}

#[test]
fn other_seeds_of_the_same_program_pass() {
    let workspace = ten_seeds();
    for first in [1, 7, 10, 11] {
        let seeds = format!("{first}..{}", first + 1);
        let output = gate(&workspace, &["--seeds", &seeds], &good());
        assert_eq!(output.code, exit::PASS, "{seeds}: {}", output.out);
    }
    let output = gate(&workspace, &["--seeds", "1.."], &good());
    assert_eq!(output.code, exit::USAGE, "{}", output.err);
}

#[test]
fn a_suspected_regression_runs_more_seeds_until_it_is_decided() {
    let workspace = ten_seeds();
    let slow = FakeSimulator { slower: 1, ..good() };
    assert_eq!(gate(&workspace, &[], &slow).code, 10);
    let (verdict, finding) = baseline_check(&workspace);
    assert_eq!(verdict, Verdict::Regression, "{finding}");
    let mut ran = slow.ran.into_inner().expect("no run panicked");
    ran.sort_unstable();
    ran.dedup();
    assert_eq!(ran, [1, 2, 3, 4, 5, 6], "four more seeds are enough");
    // A small baseline needs more extra seeds. If the first seeds were slow only by chance, the extra runs stop early.
    let workspace = super::workspace();
    workspace.write("gate.toml", &POLICY.replace("\"< 1s\"", "\"< 9s\"").replace("< 100ms", "< 9s"));
    assert_eq!(gate(&workspace, &[], &FakeSimulator { slower: 1, ..good() }).code, 10);
    let unlucky = FakeSimulator { slow_seeds: 1..=3, ..good() };
    assert_eq!(gate(&workspace, &[], &unlucky).code, exit::PASS, "{:?}", baseline_check(&workspace));
    assert!(unlucky.ran.into_inner().expect("no run panicked").iter().all(|seed| *seed <= 7));
}

#[test]
fn a_violation_in_an_extra_seed_fails_the_gate() {
    let workspace = ten_seeds();
    let script = FakeSimulator { slow_seeds: 1..=2, bad: Some((5, Verdict::Violated)), ..FakeSimulator::default() };
    let policy = workspace.read("gate.toml");
    let (before, after) = policy.split_once("[[planted]]").expect("it plants a bug");
    let baseline = after.find("[baseline]").expect("it has a baseline");
    workspace.write("gate.toml", &format!("{before}{}", &after[baseline..]));
    let output = gate(&workspace, &[], &script);
    assert_eq!(output.code, 100, "{}", output.out);
    assert!(workspace.read("out/gate.json").contains("3 of 4 more runs pass"), "{}", output.out);
}

#[test]
fn a_scenario_missing_from_either_side_is_reported() {
    let workspace = ten_seeds();
    workspace.write("s/b.toml", &named("second"));
    assert_eq!(gate(&workspace, &[], &good()).code, 104);
    assert!(baseline_check(&workspace).1.contains("second is not in the baseline: save it again"));
    fs::rename(workspace.path("s/a.toml"), workspace.path("a.toml")).expect("it is there");
    assert_eq!(gate(&workspace, &[], &good()).code, 104);
    assert!(baseline_check(&workspace).1.contains("first of the baseline was not run"));
}

#[test]
fn a_baseline_matches_despite_crlf_line_endings() {
    let workspace = workspace();
    let hash = |text: &str| ferret_search::results::text_hash(text);
    let text = named("first");
    let old = workspace.read("base.json").replace(&hash(&text), &hash(&text.replace('\n', "\r\n")));
    workspace.write("base.json", &old);
    let output = gate(&workspace, &[], &good());
    assert_eq!(output.code, exit::PASS, "{}", output.out);
}

#[test]
fn a_run_that_did_not_pass_is_no_baseline() {
    let workspace = workspace();
    let script = FakeSimulator { bad: Some((2, Verdict::Threshold)), ..FakeSimulator::default() };
    workspace.ferret(&["run", "@s", "--out", "@now"], &script);
    let output = workspace.ferret(&["baseline", "save", "@now", "@new.json"], &script);
    assert_eq!((output.code, workspace.path("new.json").exists()), (99, false));
    assert!(output.err.contains("only a passing run can be saved as a baseline"), "{}", output.err);
}

#[test]
fn partitions_and_runs_with_other_options_cannot_be_saved_or_compared() {
    let workspace = workspace();
    workspace.ferret(&["run", "@s", "--seeds", "1..3", "--swarm", "--out", "@now"], &good());
    for verb in ["save", "compare"] {
        let output = workspace.ferret(&["baseline", verb, "@now", "@base.json"], &good());
        assert_eq!(output.code, exit::INCOMPLETE, "{}", output.err);
        assert!(output.err.contains("were made with --swarm"), "{}", output.err);
    }
    workspace.ferret(&["run", "@s", "--seeds", "1..3", "--partition", "slice:1/2", "--out", "@now"], &good());
    for (verb, file) in [("save", "@new.json"), ("compare", "@base.json")] {
        let output = workspace.ferret(&["baseline", verb, "@now", file], &good());
        assert_eq!((output.code, output.out.as_str()), (exit::INCOMPLETE, ""), "{verb}");
        assert!(output.err.contains("is part 1 of 2: merge all parts first"), "{verb}: {}", output.err);
    }
    assert!(!workspace.path("new.json").exists());
}

#[test]
fn a_non_baseline_file_is_not_overwritten() {
    let workspace = workspace();
    let before = workspace.read("gate.toml");
    let output = workspace.ferret(&["baseline", "save", "@base", "@gate.toml"], &good());
    assert_eq!((output.code, workspace.read("gate.toml")), (exit::USAGE, before));
    assert!(output.err.contains("gate.toml exists and is not a baseline"), "{}", output.err);
    assert_eq!(workspace.ferret(&["baseline", "save", "@base", "@base.json"], &good()).code, exit::PASS);
    std::fs::write(workspace.path("binary"), [0xff, 0xfe]).expect("it can be written");
    assert_eq!(workspace.ferret(&["baseline", "save", "@base", "@binary"], &good()).code, exit::USAGE);
}

#[test]
fn an_invalid_baseline_can_be_overwritten() {
    let workspace = workspace();
    let saved = workspace.read("base.json");
    let line = saved.lines().find(|line| line.contains("\"seed\":1,")).expect("a run").trim_end_matches(',');
    workspace.write("base.json", &saved.replacen(line, &format!("{line},\n{line}"), 1));
    let output = workspace.ferret(&["baseline", "compare", "@base", "@base.json"], &good());
    assert_eq!(output.code, exit::INVALID_SCENARIO, "{}", output.err);
    assert!(output.err.contains("appears twice"), "{}", output.err);
    assert_eq!(workspace.ferret(&["baseline", "save", "@base", "@base.json"], &good()).code, exit::PASS);
    assert_eq!(workspace.read("base.json"), saved);
}

#[test]
fn a_metric_that_only_the_baseline_has_is_named_as_not_compared() {
    // Only seed 3 has a recovery, and the gate runs seeds 1 and 2.
    let workspace = ten_seeds();
    assert_eq!(gate(&workspace, &[], &good()).code, exit::PASS);
    let finding = baseline_check(&workspace).1;
    assert!(finding.contains("recovery.max of first was not compared"), "{finding}");
}

#[test]
fn an_edited_scenario_is_named_and_compared_only_on_request() {
    let workspace = ten_seeds();
    workspace.write("s/a.toml", &(named("first") + "\n# edited\n"));
    assert_eq!(gate(&workspace, &[], &good()).code, 104);
    let finding = baseline_check(&workspace).1;
    assert!(finding.contains("first was edited") && finding.ends_with("add --compare-edited"), "{finding}");
    let compare = ["baseline", "compare", "@out", "@base.json", "--compare-edited"];
    assert_eq!([4, 5].map(|words| workspace.ferret(&compare[..words], &good()).code), [104, exit::PASS]);

    assert_eq!(gate(&workspace, &["--compare-edited"], &good()).code, exit::PASS);
    assert!(baseline_check(&workspace).1.contains("was compared anyway"));
    gate(&workspace, &["--compare-edited"], &FakeSimulator { slower: 1, ..good() });
    assert_eq!(baseline_check(&workspace).0, Verdict::Regression);
    workspace.write("s/b.toml", &named("first"));
    assert_eq!(gate(&workspace, &["--compare-edited"], &good()).code, 104, "a namesake is new, not edited");
}
