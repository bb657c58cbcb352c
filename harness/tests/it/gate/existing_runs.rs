//! Tests for `ferret gate --from`, which evaluates existing runs, possibly from another machine or build.

use super::*;

#[test]
fn a_gate_judges_runs_that_were_made_elsewhere() {
    let workspace = workspace();
    for part in ["1", "2"] {
        let out = format!("@part-{part}");
        let slice = format!("slice:{part}/2");
        let output = workspace.ferret(&["gate", "@gate.toml", "--partition", &slice, "--out", &out], &good());
        assert_eq!(output.code, exit::PASS, "{}", output.err);
        assert!(output.out.contains("then run `ferret gate --from`"), "{}", output.out);
    }
    let merged = workspace.ferret(&["merge", "@part-1", "@part-2", "--out", "@whole"], &good());
    assert_eq!(merged.code, exit::PASS, "{}", merged.err);
    let script = good();
    let from = gate(&workspace, &["--from", "@whole"], &script);
    let here = gate(&workspace, &[], &good());
    assert_eq!((from.code, verdict(&from)), (here.code, verdict(&here)));
    assert_eq!(script.ran.into_inner().expect("no run panicked"), [1, 2, 3], "only the planted bug was run");
    let short = gate(&workspace, &["--from", "@part-1"], &good());
    assert_eq!(short.code, exit::INCOMPLETE);
    assert!(short.out.contains("2 of 3 runs pass, 1 was not made"), "{}", short.out);
}

#[test]
fn a_sweep_with_missing_runs_is_incomplete() {
    let workspace = workspace();
    for (seeds, expected) in [("1..2", "2 of 3 runs pass, 1 skipped"), ("1..1", "1 of 3 runs pass, 2 skipped")] {
        workspace.ferret(&["run", "@s", "--seeds", seeds, "--out", "@w"], &good());
        assert_eq!(gate(&workspace, &["--from", "@w"], &good()).code, exit::INCOMPLETE);
        let summary = workspace.read("out/summary.md");
        let report = workspace.read("out/report.html");
        assert!(summary.contains(&format!("## ⚠️ Incomplete: {expected}\n")), "{summary}");
        assert!(report.contains(expected) && report.contains("hero warn"), "{seeds}: the page says it, too");
    }
}

#[test]
fn runs_of_an_edited_scenario_are_reported_as_outdated() {
    let workspace = workspace();
    workspace.ferret(&["run", "@s", "--seeds", "1..3", "--out", "@w"], &good());
    workspace.write("s/a.toml", &named("first").replace("10s", "11s"));
    let output = gate(&workspace, &["--from", "@w"], &good());
    assert_eq!(output.code, exit::INCOMPLETE, "{}", output.out);
    let record = workspace.read("out/gate.json");
    let summary = workspace.read("out/summary.md");
    let edited = "s/a.toml was edited since these runs were made";
    assert!(record.contains("0 of 3 runs pass, 3 were not made: ") && record.contains(edited), "{record}");
    assert!(summary.contains(edited) && !summary.contains("no results were found for them"), "{summary}");
}

#[test]
fn runs_that_were_made_with_other_options_are_not_judged() {
    let workspace = workspace();
    for options in [&["--swarm"][..], &["--client", "lapin"], &["--sabotage", "forget-vote"]] {
        let args = [&["run", "@s", "--seeds", "1..3", "--out", "@w"], options].concat();
        workspace.ferret(&args, &good());
        let output = gate(&workspace, &["--from", "@w"], &good());
        assert_eq!((output.code, output.out.as_str()), (exit::INCOMPLETE, ""), "{options:?}");
        assert!(output.err.contains(&options.join(" ")), "{}", output.err);
    }
    workspace.ferret(&["run", "@s", "--seeds", "1..3", "--out", "@w", "--verify-determinism"], &good());
    let output = gate(&workspace, &["--from", "@w"], &good());
    assert_eq!(output.code, exit::PASS, "run twice, they are the same runs: {}{}", output.out, output.err);
    assert!(workspace.read("out/sweep.json").contains("\"request\": \"--verify-determinism\""));
}

#[test]
fn sometimes_conditions_are_evaluated_over_the_gates_runs() {
    let workspace = workspace();
    let script = || FakeSimulator { never: true, ..good() };
    for options in [&["--seeds", "1..3", "--partition", "slice:1/1"], &["--seeds", "1..9", "--jobs", "1"]] {
        let args = [&["run", "@s", "--out", "@w"], &options[..]].concat();
        workspace.ferret(&args, &script());
        let output = gate(&workspace, &["--from", "@w"], &script());
        assert_eq!(output.code, 104, "{options:?}: {}{}", output.out, output.err);
        let record = workspace.read("out/first/seed-3/run.json");
        assert!(record.contains("\"verdict\": \"vacuous\"") && record.contains("did not in 3 seeds"), "{record}");
    }
    workspace.ferret(&["run", "@s", "--out", "@w", "--seeds", "1..3"], &script());
    assert_eq!(gate(&workspace, &["--from", "@w"], &script()).code, 104);
    let record = workspace.read("out/first/seed-3/run.json");
    assert_eq!(record.matches("did not in 3 seeds").count(), 1, "the reason appears once: {record}");
}

#[test]
fn runs_of_another_build_are_accepted_only_without_planted_bugs() {
    let workspace = workspace();
    workspace.ferret(&["run", "@s", "--seeds", "1..3", "--out", "@w"], &good());
    let sweep = workspace.read("w/sweep.json").replace("\"build\": \"ferret ", "\"build\": \"other ");
    workspace.write("w/sweep.json", &sweep);
    let output = gate(&workspace, &["--from", "@w"], &good());
    assert_eq!((output.code, output.out.as_str()), (exit::INCOMPLETE, ""));
    assert!(output.err.contains("were made by other "), "{}", output.err);
    workspace.write("gate.toml", "version = 1\nname = \"main\"\nscenarios = [\"s\"]\nseeds = \"1..3\"\n");
    let output = gate(&workspace, &["--from", "@w"], &good());
    assert_eq!(output.code, exit::PASS, "{}", output.err);
    assert!(workspace.read("out/gate.json").contains("\"build\": \"other "));
}
