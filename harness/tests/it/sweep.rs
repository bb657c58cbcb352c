//! Tests for sweeps of many runs, with a fake simulator: filters, stored seeds, limits, partitions and merging.

use std::{
    ffi::OsString,
    io::{self, Write},
};

use ferret_cli::{Interrupt, Streams, Style, execute};
use ferret_reports::{SweepRecord, Verdict};

use crate::{
    cli::{FakeSimulator, named},
    exit,
    workspace::{CommandOutput, Workspace},
};

/// Returns a workspace with two scenarios: `first`, tagged `gate`, and `second`.
fn two_scenarios() -> Workspace {
    let first = named("first").replace("name = \"first\"", "name = \"first\"\ntags = [\"gate\"]");
    Workspace::new(&[("s/a.toml", &first), ("s/b.toml", &named("second"))])
}

fn sweep_of(workspace: &Workspace, folder: &str) -> SweepRecord {
    serde_json::from_str(&workspace.read(&format!("{folder}/sweep.json"))).expect("sweep.json is a record")
}

/// Runs `ferret run` on the workspace's scenarios, writing the results to `out`.
fn run(workspace: &Workspace, out: &str, options: &[&str], script: &FakeSimulator) -> CommandOutput {
    let out = format!("@{out}");
    let args: Vec<&str> = ["run", "@s", "--out", &out].into_iter().chain(options.iter().copied()).collect();
    workspace.ferret(&args, script)
}

fn seeds_run(script: FakeSimulator) -> Vec<u64> {
    script.ran.into_inner().expect("no run panicked")
}

#[test]
fn a_filter_picks_scenarios() {
    let workspace = two_scenarios();
    for (filter, runs) in [("tag(gate)", 2), ("!tag(gate)", 2), ("name(*)", 4), ("path(/s/b) | name(first)", 4)] {
        let output = run(&workspace, "out", &["-E", filter], &FakeSimulator::default());
        assert_eq!(output.code, exit::PASS, "{}", output.err);
        assert!(output.out.contains(&format!("{runs} runs:")), "{filter}: {}", output.out);
    }
}

#[test]
fn a_filter_that_picks_nothing_selects_nothing_and_names_the_tags() {
    let output = run(&two_scenarios(), "out", &["-E", "tag(gaet)"], &FakeSimulator::default());
    assert_eq!((output.code, output.out.as_str()), (exit::NOTHING_SELECTED, ""));
    insta::assert_snapshot!(output.err);
}

#[test]
fn an_upgrade_scenario_is_refused_with_a_filter_for_the_rest() {
    let older = named("upgrade").replace("nodes = 3", "nodes = 3, from = \"4a93df2\"");
    let workspace = Workspace::new(&[("s/a.toml", &older), ("s/b.toml", &named("other"))]);
    let output = run(&workspace, "out", &[], &FakeSimulator::default());
    assert_eq!((output.code, output.out.as_str()), (exit::USAGE, ""));
    assert!(
        output.err.contains("-p ferret-upgrades --") && output.err.contains("-E '!name(upgrade)'"),
        "{}",
        output.err
    );
    assert_eq!(run(&workspace, "out", &["-E", "!name(upgrade)"], &FakeSimulator::default()).code, exit::PASS);
}

#[test]
fn a_filter_error_has_its_location() {
    let output = run(&two_scenarios(), "out", &["-E", "tag(gate) & nmae(first)"], &FakeSimulator::default());
    assert_eq!(output.code, exit::USAGE);
    insta::assert_snapshot!(output.err);
}

#[test]
fn stored_seeds_run_first_and_once() {
    let workspace = two_scenarios();
    workspace.write("s/regressions/b.seeds", "version = 1\nseeds = [{ seed = 40 }, { seed = 2 }]\n");
    let script = FakeSimulator::default();
    assert_eq!(run(&workspace, "out", &["--jobs", "1"], &script).code, exit::PASS);
    assert_eq!(seeds_run(script), [2, 40, 1, 2, 1]);
}

#[test]
fn an_explicit_seed_skips_stored_seeds() {
    let workspace = two_scenarios();
    workspace.write("s/regressions/b.seeds", "version = 1\nseeds = [{ seed = 40 }]\n");
    let script = FakeSimulator::default();
    run(&workspace, "out", &["--jobs", "1", "--seed", "7"], &script);
    assert_eq!(seeds_run(script), [7, 7]);
}

#[test]
fn failing_seeds_are_kept_only_when_asked_for_and_then_run_first() {
    let workspace = two_scenarios();
    let failing = || FakeSimulator { bad: Some((2, Verdict::Violated)), ..FakeSimulator::default() };
    run(&workspace, "out", &[], &failing());
    assert!(!workspace.path("s/regressions").exists(), "nothing is kept silently");
    let output = run(&workspace, "kept", &["--save-failures", "--seeds", "1..3"], &failing());
    assert_eq!(output.code, 100);
    assert_eq!(
        output.err,
        "kept in FOLDER/s/regressions/a.seeds: seed 2\nkept in FOLDER/s/regressions/b.seeds: seed 2\n"
    );
    insta::assert_snapshot!(workspace.read("s/regressions/a.seeds"));
    let again = run(&workspace, "again", &["--save-failures", "--seeds", "1..3"], &failing());
    assert_eq!(again.err, "", "stored seeds are not reported again");
    let script = failing();
    run(&workspace, "out", &["--seeds", "5..5", "--jobs", "1"], &script);
    assert_eq!(seeds_run(script), [2, 2, 5, 5]);
}

#[test]
fn a_failure_to_save_seeds_does_not_hide_the_results() {
    let workspace = two_scenarios();
    std::os::unix::fs::symlink("nowhere/at/all", workspace.path("s/regressions")).expect("a link");
    let script = FakeSimulator { bad: Some((2, Verdict::Violated)), ..FakeSimulator::default() };
    let output = run(&workspace, "out", &["--save-failures"], &script);
    assert_eq!(output.code, 100, "{}", output.err);
    assert!(
        output.err.starts_with("ferret: failing seeds were not saved: cannot make the folder FOLDER/s/regr"),
        "{}",
        output.err
    );
    assert!(
        output.out.contains("\n4 runs: ") && output.out.ends_with("report: FOLDER/out/report.html\n"),
        "{}",
        output.out
    );
}

#[test]
fn a_mistake_in_stored_seeds_keeps_all_from_running() {
    let workspace = two_scenarios();
    workspace.write("s/regressions/b.seeds", "version = 1\nseeds = [\n  { sede = 40 },\n]\n");
    let script = FakeSimulator::default();
    let output = run(&workspace, "out", &[], &script);
    assert_eq!((output.code, seeds_run(script).len()), (exit::INVALID_SCENARIO, 0));
    insta::assert_snapshot!(output.err);
}

#[test]
fn stored_seeds_of_a_scenario_that_is_not_there_keep_all_from_running() {
    let workspace = two_scenarios();
    workspace.write("s/regressions/bb.seeds", "version = 1\nseeds = [\n  { seed = 40 },\n]\n");
    let script = FakeSimulator::default();
    let output = run(&workspace, "out", &[], &script);
    assert_eq!((output.code, seeds_run(script).len()), (exit::INVALID_SCENARIO, 0));
    assert!(output.err.contains("bb.seeds: its seeds are never run: there is no ") && output.err.contains("s/bb.toml"));
}

#[test]
fn a_spent_budget_leaves_planned_seeds_out_and_is_incomplete() {
    let workspace = two_scenarios();
    let output = run(&workspace, "out", &["--budget", "0s"], &FakeSimulator::default());
    assert_eq!(output.code, exit::INCOMPLETE);
    assert!(output.out.contains("the budget is spent: 4 planned runs were not made"), "{}", output.out);
    assert_eq!(sweep_of(&workspace, "out").runs.len(), 0);
}

#[test]
fn an_unbounded_sweep_needs_a_budget_and_at_least_one_run() {
    let workspace = two_scenarios();
    let output = run(&workspace, "out", &["--budget", "0s", "--seeds", "1.."], &FakeSimulator::default());
    assert_eq!(output.code, exit::INCOMPLETE, "{}", output.out);
    assert!(output.out.contains("the budget is spent: no run was made"), "{}", output.out);
    assert!(
        output.out.contains("\n0 runs: none was made; 0 s simulated in 0.0 s of runs (-), 0 messages\n"),
        "{}",
        output.out
    );
    let summary = workspace.read("out/summary.md");
    assert!(summary.starts_with("## ⚠️ Nothing was run\n"), "{summary}");
    assert!(workspace.read("out/report.html").contains("hero warn"));
    let output = run(&two_scenarios(), "out", &["--seeds", "1.."], &FakeSimulator::default());
    assert_eq!(output.code, exit::USAGE);
    assert!(output.err.contains("add --budget 10m"), "{}", output.err);
}

#[test]
fn an_unbounded_sweep_cannot_be_partitioned() {
    let script = FakeSimulator::default();
    let output =
        run(&two_scenarios(), "out", &["--seeds", "1..", "--budget", "1s", "--partition", "slice:1/2"], &script);
    assert_eq!((output.code, output.out.as_str(), seeds_run(script).len()), (exit::USAGE, "", 0));
    assert!(output.err.contains("add an end, as in --seeds 1..400"), "{}", output.err);
}

#[test]
fn max_fail_stops_the_sweep_and_the_failures_set_the_exit_code() {
    let script = FakeSimulator { bad: Some((1, Verdict::Threshold)), ..FakeSimulator::default() };
    let output = run(&two_scenarios(), "out", &["--max-fail", "2", "--jobs", "1", "--seeds", "1.."], &script);
    assert_eq!(output.code, 99, "{}", output.out);
    assert_eq!(seeds_run(script), [1, 1, 1], "the first of a long sweep twice; then the scenarios take turns");
    assert!(output.out.contains("\nthe failure limit was reached\n"), "{}", output.out);
    assert!(output.out.contains("\n2 runs: 2 threshold crossed, 1 of them run twice"), "{}", output.out);
}

/// A writer that triggers an interrupt on the first write.
struct InterruptOnWrite(Interrupt);

impl Write for InterruptOnWrite {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.ask();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Progress must be shown even when results arrive faster than the progress interval.
#[test]
fn progress_is_shown_however_fast_results_come() {
    let workspace = Workspace::new(&[("a.toml", &named("first"))]);
    let script = FakeSimulator::default();
    let interrupt = Interrupt::default();
    let file = workspace.path("a.toml");
    let out = workspace.path("out");
    let options = ["--seeds", "1..1000", "--jobs", "1", "--keep", "failed"].map(OsString::from);
    let args = ["ferret".into(), "run".into(), file.into(), "--out".into(), out.into()].into_iter().chain(options);
    let mut err = InterruptOnWrite(interrupt.clone());
    let out_style = Style::PLAIN;
    let err_style = Style::PLAIN;
    let mut streams = Streams { out: &mut io::sink(), err: &mut err, out_style, err_style, progress: true };
    assert_eq!(execute(args, &script, &interrupt, &mut streams).code(), exit::INCOMPLETE);
    let ran = script.ran.into_inner().expect("no run panicked").len();
    assert!((1..1000).contains(&ran), "{ran} runs before the first line of progress");
}

#[test]
fn a_long_sweep_prints_a_line_for_failures_only() {
    let script = FakeSimulator { bad: Some((60, Verdict::Violated)), ..FakeSimulator::default() };
    let output = run(&two_scenarios(), "out", &["--seeds", "1..60", "-E", "name(first)"], &script);
    assert_eq!(output.code, 100);
    insta::assert_snapshot!(
        output.out.lines().filter(|line| !line.starts_with("report:")).collect::<Vec<_>>().join("\n")
    );
}

#[test]
fn keep_failed_drops_the_histories_of_passing_runs() {
    let workspace = two_scenarios();
    let script = FakeSimulator { bad: Some((2, Verdict::Violated)), ..FakeSimulator::default() };
    run(&workspace, "out", &["--keep", "failed"], &script);
    let there = |file: &str| workspace.path(&format!("out/first/{file}")).exists();
    assert!(there("seed-1/run.json") && there("seed-1/report.html") && !there("seed-1/history.jsonl.gz"));
    assert!(there("seed-2/run.json") && there("seed-2/history.jsonl.gz") && there("seed-2/report.html"));
}

/// Runs a sweep in four partitions, then merges those listed in `given`.
fn run_and_merge(workspace: &Workspace, script: &FakeSimulator, given: &[u32]) -> CommandOutput {
    for part in 1..=4 {
        let out = format!("part-{part}");
        let slice = format!("slice:{part}/4");
        run(workspace, &out, &["--seeds", "1..5", "--partition", &slice], script);
    }
    merge(workspace, given)
}

fn merge(workspace: &Workspace, given: &[u32]) -> CommandOutput {
    let parts: Vec<String> = given.iter().map(|part| format!("@part-{part}")).collect();
    let args = ["merge", "--out", "@whole"].into_iter().chain(parts.iter().map(String::as_str));
    workspace.ferret(&args.collect::<Vec<_>>(), &FakeSimulator::default())
}

#[test]
fn merged_partitions_equal_a_single_sweep() {
    let workspace = two_scenarios();
    let script = FakeSimulator { bad: Some((3, Verdict::Violated)), never: true, ..FakeSimulator::default() };
    let one = run(&workspace, "one", &["--seeds", "1..5"], &script);
    let many = run_and_merge(&workspace, &script, &[3, 1, 4, 2]);
    assert_eq!((one.code, many.code), (100, 100), "{}", many.err);
    let one = sweep_of(&workspace, "one");
    let many = sweep_of(&workspace, "whole");
    assert_eq!(many.results_hash, one.results_hash);
    assert_eq!((&many.runs, &many.plan, many.slice), (&one.runs, &one.plan, None));
    let vacuous = many.runs.iter().filter(|run| run.verdict == Verdict::Vacuous).count();
    assert_eq!(vacuous, 2, "an unmet condition is reported on the last seed of each scenario, as in one sweep");
    for file in ["report.html", "junit.xml", "summary.md", "second/seed-4/history.jsonl.gz"] {
        assert!(workspace.path(&format!("whole/{file}")).exists(), "{file}");
    }
    assert_eq!(workspace.read("whole/first/seed-5/run.json").replace(['\n', ' '], "").matches("vacuous").count(), 2);
}

#[test]
fn a_partition_does_not_evaluate_sometimes_conditions() {
    let workspace = two_scenarios();
    let script = FakeSimulator { never: true, ..FakeSimulator::default() };
    assert_eq!(run(&workspace, "out", &["--partition", "slice:1/4"], &script).code, exit::PASS);
    assert_eq!(run_and_merge(&workspace, &script, &[1, 2, 3, 4]).code, 104);
}

/// Compares the files and exit code of a sweep that misses a planted bug with those of its two merged partitions.
#[test]
fn an_undetected_bug_is_reported_in_all_files_and_after_a_merge() {
    for (sabotage, runs, part_code, expected) in [
        ("matching", "2 of 2 runs do not pass", 104, "the planted bug forget-vote was not detected"),
        ("forget-vote", "1 of 2 runs does not pass", exit::PASS, "the planted bug forget-vote was not detected"),
    ] {
        let text = named("first").replacen("version = 1", "version = 1\nmatching-sabotage = \"forget-vote\"", 1);
        let workspace = Workspace::new(&[("s/a.toml", &text)]);
        let options = ["--sabotage", sabotage, "--seeds", "1..2"];
        let one = run(&workspace, "one", &options, &FakeSimulator::default());
        for part in ["1", "2"] {
            let slice = format!("slice:{part}/2");
            let options = [&options[..], &["--partition", &slice]].concat();
            let output = run(&workspace, &format!("part-{part}"), &options, &FakeSimulator::default());
            assert_eq!(output.code, part_code, "{sabotage}: {}", output.out);
        }
        let many = merge(&workspace, &[2, 1]);
        assert_eq!((one.code, many.code), (104, 104), "{sabotage}: {}{}", one.out, many.out);
        assert_eq!(sweep_of(&workspace, "whole").request, format!("--sabotage {sabotage}"));
        assert_eq!(sweep_of(&workspace, "whole").results_hash, sweep_of(&workspace, "one").results_hash);
        for folder in ["one", "whole"] {
            assert_eq!(sweep_of(&workspace, folder).verdict, Verdict::Vacuous, "{sabotage}");
            for file in ["summary.md", "junit.xml", "first/seed-2/run.json", "first/seed-2/report.html"] {
                let text = workspace.read(&format!("{folder}/{file}"));
                assert!(text.replace('\\', "").contains(expected), "{sabotage}: {folder}/{file} says nothing: {text}");
            }
            let summary = workspace.read(&format!("{folder}/summary.md"));
            assert!(summary.starts_with(&format!("## ⚠️ {runs}")), "{summary}");
        }
    }
}

/// With `--sabotage matching`, every run should be violated, so a run without a violation decides the verdict.
#[test]
fn an_undetected_matching_bug_decides_the_merged_verdict() {
    let text = named("first").replacen("version = 1", "version = 1\nmatching-sabotage = \"forget-vote\"", 1);
    let workspace = Workspace::new(&[("s/a.toml", &text)]);
    let script = FakeSimulator { bad: Some((1, Verdict::Violated)), ..FakeSimulator::default() };
    for part in ["1", "2"] {
        let slice = format!("slice:{part}/2");
        let options = ["--sabotage", "matching", "--seeds", "1..2", "--partition", &slice];
        run(&workspace, &format!("part-{part}"), &options, &script);
    }
    assert_eq!(merge(&workspace, &[1, 2]).code, 104);
    assert_eq!(sweep_of(&workspace, "whole").verdict, Verdict::Vacuous);
}

#[test]
#[ignore = "second tier: slow"]
fn an_unbounded_sweep_evaluates_sometimes_conditions_when_it_stops() {
    let workspace = two_scenarios();
    let options = ["--seeds", "1..", "--max-fail", "1", "--jobs", "1"];
    let script = || FakeSimulator { bad: Some((2, Verdict::Threshold)), never: true, ..FakeSimulator::default() };
    let output = run(&workspace, "out", &options, &script());
    assert_eq!(output.code, 99, "{}", output.out);
    let expected = "vacuous, after all: second seed 1: `leader-changed` should have happened, and did not\n";
    assert!(output.out.contains(expected), "{}", output.out);
    assert!(workspace.read("out/second/seed-1/run.json").contains("\"verdict\": \"vacuous\""));
    let output = run(&workspace, "out", &[&options[..], &["--message-format", "json"]].concat(), &script());
    assert!(output.err.contains(expected) && !output.out.contains("after all"), "{}", output.err);
    let output = run(
        &workspace,
        "out",
        &["--seeds", "1..", "--budget", "1s", "--keep", "failed"],
        &FakeSimulator { never: true, ..FakeSimulator::default() },
    );
    assert_eq!(output.code, 104, "{}", output.out);
}

#[test]
fn incomplete_or_inconsistent_partitions_are_not_merged() {
    let workspace = two_scenarios();
    let gap = run_and_merge(&workspace, &FakeSimulator::default(), &[1, 2, 4]);
    let overlap = merge(&workspace, &[1, 2, 3, 4, 2]);
    let text = workspace.read("part-3/sweep.json");
    workspace.write("part-3/sweep.json", &text.replace("\"build\": \"ferret ", "\"build\": \"other "));
    let build = merge(&workspace, &[1, 2, 3, 4]);
    workspace.write("part-3/sweep.json", &text);
    let record = workspace.read("part-2/first/seed-2/run.json");
    workspace.write("part-2/first/seed-2/run.json", &record.replace("\"published\": 1210", "\"published\": 1211"));
    let changed = merge(&workspace, &[1, 2, 3, 4]);
    for (output, because) in [
        (gap, "2 of 10 runs are in no part, the first is first seed 3; there is no slice:3/4"),
        (overlap, "part-2 and FOLDER/part-2 both hold first seed 2"),
        (build, "compile once, and use the same binary on all machines"),
        (changed, "the files in FOLDER/part-2 were modified after the sweep"),
    ] {
        assert_eq!((output.code, output.out.as_str()), (exit::INCOMPLETE, ""), "{}", output.err);
        assert!(output.err.starts_with("ferret: not merged: ") && output.err.contains(because), "{}", output.err);
    }
    assert!(!workspace.path("whole").exists(), "nothing was written");
}

#[test]
fn a_partition_with_invalid_references_is_refused() {
    let workspace = two_scenarios();
    run(&workspace, "part-1", &["--seeds", "1..2", "--partition", "slice:1/1"], &FakeSimulator::default());
    let text = workspace.read("part-1/sweep.json");
    let policy = "version = 1\nname = \"main\"\nscenarios = [\"s\"]\nseeds = \"1..2\"\n";
    workspace.write("gate.toml", policy);
    workspace.write("part-1/outside/run.json", "{}");
    for (from, to, because) in [
        ("\"scenario\": 1", "\"scenario\": 7", "has no scenario 7"),
        ("\"folder\": \"first/seed-1\"", "\"folder\": \"../part-1/first/seed-1\"", "is not a subfolder of the sweep"),
        ("\"folder\": \"first/seed-1\"", "\"folder\": \"/first/seed-1\"", "is not a subfolder of the sweep"),
    ] {
        assert!(text.contains(from), "{text}");
        workspace.write("part-1/sweep.json", &text.replace(from, to));
        for args in [&["merge", "@part-1", "--out", "@whole"][..], &["gate", "@gate.toml", "--from", "@part-1"]] {
            let output = workspace.ferret(args, &FakeSimulator::default());
            assert_eq!((output.code, output.out.as_str()), (exit::INCOMPLETE, ""), "{to}: {}", output.err);
            assert!(output.err.contains("FOLDER/part-1/sweep.json") && output.err.contains(because), "{}", output.err);
        }
    }
    workspace.write("part-1/sweep.json", &text);
    workspace.write("part-1/first/seed-1/notes/mine.txt", "a folder that is none of ours");
    assert_eq!(merge(&workspace, &[1]).code, exit::PASS);
}

#[test]
fn a_part_that_was_copied_without_its_reports_is_not_merged() {
    let workspace = two_scenarios();
    for part in ["1", "2"] {
        let output = run(
            &workspace,
            &format!("part-{part}"),
            &["--partition", &format!("slice:{part}/2")],
            &FakeSimulator::default(),
        );
        assert_eq!(output.code, exit::PASS, "{}", output.err);
    }
    let folder = sweep_of(&workspace, "part-2").runs[0].folder.clone();
    let page = format!("part-2/{folder}/report.html");
    std::fs::remove_file(workspace.path(&page)).expect("the part has it");
    let merge = |out: &str| workspace.ferret(&["merge", "@part-1", "@part-2", "--out", out], &FakeSimulator::default());
    let output = merge("@whole");
    let why = format!("ferret: not merged: FOLDER/{page} is missing: copy the entire folder\n");
    assert_eq!((output.code, output.err), (exit::INCOMPLETE, why));
    assert!(!workspace.path("whole").exists());
    workspace.write(&page, "a page");
    assert_eq!(merge("@whole").code, exit::PASS);
}

#[test]
fn a_partition_with_a_wrong_or_missing_history_is_not_merged() {
    let script = FakeSimulator { bad: Some((2, Verdict::Violated)), ..FakeSimulator::default() };
    let workspace = Workspace::new(&[("s/a.toml", &named("first"))]);
    for part in ["1", "2"] {
        let out = format!("@part-{part}");
        let slice = format!("slice:{part}/2");
        workspace.ferret(&["run", "@s", "--seeds", "1..2", "--partition", &slice, "--out", &out], &script);
    }
    let history = workspace.path("part-2/first/seed-2/history.jsonl.gz");
    assert_eq!(merge(&workspace, &[1, 2]).code, 100);
    std::fs::remove_file(&history).expect("it was there");
    let output = merge(&workspace, &[1, 2]);
    assert!(output.code == exit::INCOMPLETE && output.err.contains("is missing"), "{}", output.err);
    std::fs::write(&history, "").expect("it is written");
    let output = merge(&workspace, &[1, 2]);
    assert!(output.code == exit::INCOMPLETE && output.err.contains("does not match its run"), "{}", output.err);
}
