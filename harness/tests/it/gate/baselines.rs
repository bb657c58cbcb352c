//! Tests for saving baselines and comparing later runs with them.

use super::*;

/// Returns a workspace with a ten-seed baseline and a two-seed gate.
fn ten_seeds() -> Workspace {
    let workspace = workspace();
    workspace.ferret(&["run", "@s", "--seeds", "1..10", "--out", "@base"], &good());
    let policy = POLICY.replace("seeds = \"1..3\"", "seeds = \"1..2\"");
    workspace.write("gate.toml", &policy.replace("\"< 1s\"", "\"< 9s\""));
    assert_eq!(workspace.ferret(&["baseline", "save", "@base", "@base.json"], &Script::default()).code, exit::PASS);
    workspace
}

fn baseline_check(workspace: &Workspace) -> (Verdict, String) {
    let record: GateRecord = serde_json::from_str(&workspace.read("out/gate.json")).expect("gate.json is a record");
    let check = record.checks.into_iter().find(|check| check.name == "baseline").expect("it is a check");
    (check.verdict, check.finding)
}

#[test]
fn what_moved_since_the_baseline_is_a_table_that_says_how_sure_it_is() {
    let workspace = ten_seeds();
    let slow = Script { slower: 1, ..Script::default() };
    workspace.ferret(&["run", "@s", "--seeds", "1..4", "--out", "@now"], &slow);
    let said = workspace.ferret(&["baseline", "compare", "@now", "@base.json"], &slow);
    assert_eq!(said.code, 10, "{}", said.out);
    insta::assert_snapshot!(said.out);
    let same = workspace.ferret(&["baseline", "compare", "@base", "@base.json", "--tolerance", "0%"], &slow);
    assert_eq!((same.code, same.out.as_str()), (exit::PASS, "pass: 10 runs compared, nothing changed\n"));
}

#[test]
fn too_few_seeds_to_compare_are_no_pass_and_no_regression() {
    let workspace = workspace();
    let slow = Script { slower: 1, ..Script::default() };
    workspace.ferret(&["run", "@s", "--seeds", "1..3", "--out", "@now"], &slow);
    let said = workspace.ferret(&["baseline", "compare", "@now", "@base.json"], &slow);
    assert_eq!(said.code, 104, "{}", said.out);
    assert!(said.out.contains("first may be worse, and there are too few seeds to be sure: run 17"), "{}", said.out);
}

#[test]
fn other_seeds_of_the_same_program_pass() {
    let workspace = ten_seeds();
    for first in [1, 7, 10, 11] {
        let seeds = format!("{first}..{}", first + 1);
        let said = gate(&workspace, &["--seeds", &seeds], &good());
        assert_eq!(said.code, exit::PASS, "{seeds}: {}", said.out);
    }
    let said = gate(&workspace, &["--seeds", "1.."], &good());
    assert_eq!(said.code, exit::USAGE, "{}", said.err);
}

#[test]
fn where_something_looks_worse_more_seeds_are_run_until_it_is_sure() {
    let workspace = ten_seeds();
    let slow = Script { slower: 1, ..good() };
    assert_eq!(gate(&workspace, &[], &slow).code, 10);
    let (verdict, finding) = baseline_check(&workspace);
    assert_eq!(verdict, Verdict::Regression, "{finding}");
    let mut ran = slow.ran.into_inner().expect("no run panicked");
    ran.sort_unstable();
    ran.dedup();
    assert_eq!(ran, [1, 2, 3, 4, 5, 6], "four more seeds are enough");
    // A small baseline needs more extra seeds. If the first seeds were slow only by chance, the extra runs stop early.
    let workspace = super::workspace();
    workspace.write("gate.toml", &POLICY.replace("\"< 1s\"", "\"< 9s\""));
    assert_eq!(gate(&workspace, &[], &Script { slower: 1, ..good() }).code, 10);
    let unlucky = Script { slow_seeds: 1..=3, ..good() };
    assert_eq!(gate(&workspace, &[], &unlucky).code, exit::PASS, "{:?}", baseline_check(&workspace));
    assert!(unlucky.ran.into_inner().expect("no run panicked").iter().all(|seed| *seed <= 7));
}

#[test]
fn what_further_seeds_violate_is_not_passed_over() {
    let workspace = ten_seeds();
    let script = Script { slow_seeds: 1..=2, bad: Some((5, Verdict::Violated)), ..Script::default() };
    let policy = workspace.read("gate.toml");
    let (before, after) = policy.split_once("[[planted]]").expect("it plants a bug");
    let baseline = after.find("[baseline]").expect("it has a baseline");
    workspace.write("gate.toml", &format!("{before}{}", &after[baseline..]));
    let said = gate(&workspace, &[], &script);
    assert_eq!(said.code, 100, "{}", said.out);
    assert!(workspace.read("out/gate.json").contains("3 of 4 more runs pass"), "{}", said.out);
}

#[test]
fn a_scenario_that_only_one_has_is_missed() {
    let workspace = ten_seeds();
    workspace.write("s/b.toml", &named("second"));
    assert_eq!(gate(&workspace, &[], &good()).code, 104);
    assert!(baseline_check(&workspace).1.contains("second is not in the baseline: save it again"));
    fs::rename(workspace.path("s/a.toml"), workspace.path("a.toml")).expect("it is there");
    assert_eq!(gate(&workspace, &[], &good()).code, 104);
    assert!(baseline_check(&workspace).1.contains("first of the baseline was not run"));
}

#[test]
fn a_baseline_that_was_saved_with_the_line_ends_of_windows_is_of_the_same_scenario() {
    let workspace = workspace();
    let hash = |text: &str| ferret::search::results::text_hash(text);
    let text = named("first");
    let old = workspace.read("base.json").replace(&hash(&text), &hash(&text.replace('\n', "\r\n")));
    workspace.write("base.json", &old);
    let said = gate(&workspace, &[], &good());
    assert_eq!(said.code, exit::PASS, "{}", said.out);
}

#[test]
fn a_run_that_did_not_pass_is_no_baseline() {
    let workspace = workspace();
    let script = Script { bad: Some((2, Verdict::Threshold)), ..Script::default() };
    workspace.ferret(&["run", "@s", "--out", "@now"], &script);
    let said = workspace.ferret(&["baseline", "save", "@now", "@new.json"], &script);
    assert_eq!((said.code, workspace.path("new.json").exists()), (99, false));
    assert!(said.err.contains("only a passing run can be saved as a baseline"), "{}", said.err);
}

#[test]
fn runs_of_other_options_and_parts_are_no_baseline_and_are_not_compared() {
    let workspace = workspace();
    workspace.ferret(&["run", "@s", "--seeds", "1..3", "--swarm", "--out", "@now"], &good());
    for verb in ["save", "compare"] {
        let said = workspace.ferret(&["baseline", verb, "@now", "@base.json"], &good());
        assert_eq!(said.code, exit::INCOMPLETE, "{}", said.err);
        assert!(said.err.contains("were made with --swarm"), "{}", said.err);
    }
    workspace.ferret(&["run", "@s", "--seeds", "1..3", "--partition", "slice:1/2", "--out", "@now"], &good());
    for (verb, file) in [("save", "@new.json"), ("compare", "@base.json")] {
        let said = workspace.ferret(&["baseline", verb, "@now", file], &good());
        assert_eq!((said.code, said.out.as_str()), (exit::INCOMPLETE, ""), "{verb}");
        assert!(said.err.contains("is part 1 of 2: merge all parts first"), "{verb}: {}", said.err);
    }
    assert!(!workspace.path("new.json").exists());
}

#[test]
fn what_is_no_baseline_is_not_written_over() {
    let workspace = workspace();
    let before = workspace.read("gate.toml");
    let said = workspace.ferret(&["baseline", "save", "@base", "@gate.toml"], &good());
    assert_eq!((said.code, workspace.read("gate.toml")), (exit::USAGE, before));
    assert!(said.err.contains("gate.toml exists and is not a baseline"), "{}", said.err);
    assert_eq!(workspace.ferret(&["baseline", "save", "@base", "@base.json"], &good()).code, exit::PASS);
    std::fs::write(workspace.path("binary"), [0xff, 0xfe]).expect("it can be written");
    assert_eq!(workspace.ferret(&["baseline", "save", "@base", "@binary"], &good()).code, exit::USAGE);
}

#[test]
fn a_baseline_that_must_be_saved_anew_can_be() {
    let workspace = workspace();
    let saved = workspace.read("base.json");
    let line = saved.lines().find(|line| line.contains("\"seed\":1,")).expect("a run").trim_end_matches(',');
    workspace.write("base.json", &saved.replacen(line, &format!("{line},\n{line}"), 1));
    let said = workspace.ferret(&["baseline", "compare", "@base", "@base.json"], &good());
    assert_eq!(said.code, exit::INVALID_SCENARIO, "{}", said.err);
    assert!(said.err.contains("appears twice"), "{}", said.err);
    assert_eq!(workspace.ferret(&["baseline", "save", "@base", "@base.json"], &good()).code, exit::PASS);
    assert_eq!(workspace.read("base.json"), saved);
}
