//! Tests for gates that make live runs and explorations, with the real executable.

use std::process::Command;

use ferret_reports::ExplorationRecord;

use super::{
    entries::{CLIENTS, HEAD},
    *,
};

const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios/services/demo/shop.toml");

/// Runs `ferret` in the workspace, checks its exit code, and returns its output.
#[track_caller]
fn expect_exit_with(workspace: &Workspace, args: &str, mistake: Option<&str>, code: i32) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferret"));
    command.args(args.split(' ')).envs(mistake.map(|name| ("MISTAKE", name))).current_dir(workspace.path(""));
    let output = command.output().expect("ferret starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{args}: {text}");
    text
}

#[track_caller]
fn expect_exit(workspace: &Workspace, args: &str, code: i32) -> String {
    expect_exit_with(workspace, args, None, code)
}

fn shop(keys: &str) -> Workspace {
    Workspace::new(&[("gate.toml", &format!("{HEAD}[[explore]]\nscenarios = ['{SHOP}']\n{keys}"))])
}

#[test]
#[ignore = "second tier: real processes"]
fn sharded_live_runs_pass_only_if_all_are_present_and_current() {
    let policy =
        format!("{HEAD}scenarios = ['a.toml']\nseeds = '1..1'\n[[live]]\nscenarios = ['a.toml']\nrepeat = 2\n");
    let here = &Workspace::new(&[("a.toml", CLIENTS), ("gate.toml", &policy)]);
    expect_exit(here, "gate --partition slice:1/2 --out 1", 0);
    let lines = expect_exit(here, "gate --partition slice:2/2 --out 2 --message-format json", 0);
    assert_eq!(lines.matches(r#""scenario":"plain.warren""#).count(), 1, "{lines}");
    assert!(expect_exit(here, "merge 1", 5).contains("plain.warren seed 1; there is no slice:2/2"));
    assert!(expect_exit(here, "merge 1 2 2", 5).contains("both hold plain.warren seed 1"));
    assert!(expect_exit(here, "gate --from 1", 5).contains("1 of 2 live runs pass, 1 not made"));
    expect_exit(here, "merge 2 1 --out whole", 0);
    assert!(expect_exit(here, "gate --from whole --out out", 0).contains("2 of 2 live runs pass"));
    assert!(here.read("out/junit.xml").contains("<testsuite name=\"plain.warren\" tests=\"2\""));
    assert!(expect_exit(here, "baseline save out base.json", 0).contains("thresholds`\n1 run, "));

    here.write("gate.toml", &format!("{policy}[expect]\nthresholds.'confirm.p99' = '> 100s'"));
    assert!(expect_exit(here, "gate --from whole", 99).contains("crossed in 3 of 3 runs"));
    here.write("gate.toml", &format!("{policy}command = ['true']"));
    assert!(expect_exit(here, "gate --from whole", 5).contains("edited"));
    here.write("2/sweep.json", &here.read("2/sweep.json").replace("\"missing\"", "\"ran\""));
    assert!(expect_exit(here, "merge 1 2", 5).contains("modified"));
}

#[test]
#[ignore = "second tier: real processes"]
fn results_are_not_reused_after_the_code_of_the_application_has_changed() {
    let scenario = format!("{CLIENTS}processes = [{{ name = 'a', command = ['sh', 'app.sh'] }}]");
    let policy = format!("{HEAD}scenarios = ['a.toml']\nseeds = '1..1'\n[[live]]\nscenarios = ['a.toml']\n");
    let files = [("a.toml", &*scenario), ("gate.toml", &policy), ("app.sh", "true"), ("lib/part.sh", "old")];
    let here = &Workspace::new(&files);
    let run = |args: &str| here.spawn(args.split(' ')).unwrapped().1;
    run("gate --partition slice:1/2 --out 1");
    run("gate --partition slice:2/2 --out 2");
    run("merge 1 2 --out whole");
    let judged = run("gate --from whole");
    assert!(judged.contains("of 1 live runs") && !judged.contains("edited"), "{judged}");

    here.write("lib/part.sh", "new");
    let judged = run("gate --from whole");
    assert!(judged.contains("gate main: incomplete"), "{judged}");
    assert!(judged.contains("application of a.toml was edited") && judged.contains("its application was edited"));
    run("gate --partition slice:2/2 --out 2");
    assert!(run("merge 1 2").contains("not merged: in 2, the source code of plain differs"));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_live_scenario_must_meet_its_conditions_and_its_command_must_succeed() {
    let policy = format!("{HEAD}[[live]]\nscenarios = ['a.toml']\n");
    let scenario = format!("{CLIENTS}expect.sometimes = ['redelivered']");
    let here = &Workspace::new(&[("a.toml", &scenario), ("gate.toml", &policy)]);
    assert!(expect_exit(here, "gate --out out", 104).contains("`redelivered`"));
    assert!(expect_exit(here, "baseline save out base.json", 5).contains("no simulated sweep"));
    here.write("gate.toml", &format!("{policy}command = ['false', 'amqp://me:hunter2@localhost']"));
    let output = expect_exit(here, "gate --out out", 100) + &here.read("out/sweep.json");
    assert!(output.contains("ferret live a.toml --seed 1 -- false") && !output.contains("hunter2"), "{output}");
}

#[test]
#[ignore = "second tier: real processes"]
fn each_cause_of_a_sharded_exploration_is_annotated_once_and_can_be_reproduced() {
    let here = &shop("");
    let with_mistake = |args: &str, code| expect_exit_with(here, args, Some("ack-early"), code);
    let part = with_mistake("gate --partition slice:1/2 --out parts/1 --annotate github", 100);
    with_mistake("gate --partition slice:2/2 --out parts/2", 0);
    expect_exit(here, "merge parts/2", 5);
    expect_exit(here, "merge parts/1 parts/2 --out whole", 100);
    fs::remove_dir_all(here.path("parts")).unwrap();
    let judged = with_mistake("gate --from whole --out out --annotate github", 100);
    let record: GateRecord = serde_json::from_str(&here.read("out/gate.json")).unwrap();
    for output in [part, judged] {
        assert_eq!(["::error", "::If "].map(|text| output.matches(text).count()), [record.checks.len(); 2], "{output}");
    }
    assert!(here.read("out/junit.xml").contains("If billing ") && here.read("out/summary.md").contains("| If "));
    assert!(with_mistake("gate --from whole --message-format json", 100).starts_with("{\"exploration\":"));
    let reproduce = record.checks[0].replay.as_ref().unwrap();
    with_mistake(reproduce.strip_prefix("ferret ").unwrap(), 100);
}

#[test]
#[ignore = "second tier: real processes"]
fn only_a_cause_that_the_baseline_lacks_fails_a_gate() {
    let here = &shop("");
    expect_exit_with(here, "gate --out base", Some("ack-early"), 100);
    assert!(expect_exit(here, "baseline save base base.json", 0).contains("1 cause of shop"));
    here.write("gate.toml", &(here.read("gate.toml") + "[baseline]\nfile = 'base.json'\n"));

    let known = expect_exit_with(here, "gate --from base --out known", Some("ack-early"), 0);
    assert!(known.contains("1 known cause, 0 new, 0 gone"), "{known}");

    expect_exit_with(here, &format!("explore {SHOP} --baseline base.json --out again"), Some("ack-early"), 0);
    let record: ExplorationRecord = serde_json::from_str(&here.read("again/exploration.json")).unwrap();
    let first = record.points.iter().find(|point| point.folder.contains(".001-")).unwrap();
    assert_eq!(first.verdict, Verdict::Violated, "a point that failed before runs first");

    let other = expect_exit_with(here, "gate --out other", Some("twice"), 100);
    assert!(other.contains("shop has the new cause") && other.contains("shop no longer has the cause"), "{other}");
}

#[test]
#[ignore = "second tier: real processes"]
fn an_exploration_that_exceeds_its_budget_never_passes() {
    let scenario =
        format!("{CLIENTS}application.keep-data = true\nprocesses = [{{ name = 'a', command = ['sleep', '9'] }}]");
    let policy = format!("{HEAD}[[explore]]\nscenarios = ['a.toml']\nbudget = '100ms'\nlive = true");
    let here = &Workspace::new(&[("a.toml", &scenario), ("gate.toml", &policy)]);
    expect_exit(here, "gate --out out", 5);
    assert!(here.read("out/gate.json").contains("the run without faults was interrupted"));
    expect_exit(here, "merge out --out whole", 5);
    expect_exit(here, "gate --from whole", 5);
}

#[test]
#[ignore = "second tier: real processes"]
fn results_are_not_reused_after_a_file_or_a_variable_that_the_runs_read_has_changed() {
    let scenario = format!("{CLIENTS}processes = [{{ name = 'a', command = ['sh', 'app.sh'] }}]");
    let policy = format!("{HEAD}scenarios = ['a.toml']\nseeds = '1..3'\n[[explore]]\nscenarios = ['a.toml']\n");
    let script = "read rate < rates.csv; echo $rate $MISTAKE";
    let here =
        &Workspace::new(&[("a.toml", &scenario), ("gate.toml", &policy), ("app.sh", script), ("rates.csv", "1\n")]);
    // The script never connects, so the runs fail. Stale runs give 5 instead.
    expect_exit(here, "gate --out runs", 100);

    here.write("unread.csv", "2\n");
    assert!(!expect_exit(here, "gate --from runs", 100).contains("edited"));
    assert!(expect_exit_with(here, "gate --from runs", Some("new"), 5).contains("the variable MISTAKE"));

    here.write("rates.csv", "2\n");
    let judged = expect_exit(here, "gate --from runs", 5);
    assert!(judged.contains("rates.csv)"), "the sweep: {judged}");
    assert!(judged.contains("note: the file rates.csv"), "the exploration: {judged}");
}
