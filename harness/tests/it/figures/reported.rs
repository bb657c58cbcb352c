//! Tests that limits reach every run, and that the output agrees with the history.

use ferret_reports::GateRecord;

use crate::{
    cli::{FakeSimulator, named},
    exit,
    workspace::Workspace,
};

#[test]
fn a_limit_applies_to_the_extra_seeds_and_the_reports_list_them() {
    let policy = "version = 1\nname = 'g'\nscenarios = ['a.toml']\nseeds = '1..1'\n\
                  expect.thresholds = { 'confirm.p99' = '< 84ms' }\nbaseline.file = 'base.json'";
    let workspace = Workspace::new(&[("a.toml", &named("first")), ("gate.toml", policy)]);
    workspace.ferret(&["run", "@a.toml", "--seeds", "1..10", "--out", "@base"], &FakeSimulator::default());
    workspace.ferret(&["baseline", "save", "@base", "@base.json"], &FakeSimulator::default());

    // Seed N has a p99 of 80 + 2 N ms, so only the extra seeds cross the limit.
    let slow = FakeSimulator { slower: 1, ..FakeSimulator::default() };
    let output = workspace.ferret(&["gate", "@gate.toml", "--out", "@out"], &slow);
    assert_eq!(output.code, 99, "{}", output.out);
    let gate: GateRecord = serde_json::from_str(&workspace.read("out/gate.json")).unwrap();
    assert!(gate.checks[1].finding.starts_with("crossed in 4 of 5 runs"), "{:?}", gate.checks);
    assert!(workspace.read("out/junit.xml").contains("name=\"seed 5\""));
    assert!(workspace.read("out/report.html").contains("first/seed-5/report.html"));
    assert!(workspace.path("out/first/seed-5/report.html").exists());
}

#[test]
fn a_reversed_limit_and_a_name_without_a_match_get_a_warning() {
    let scenario = named("first") + "\n[expect]\nthresholds = { 'confirm.p99' = '> 1ms' }";
    let policy = "version = 1\nname = 'g'\nscenarios = ['a.toml']\nfilter = 'name(first) | name(frist)'\n\
                  expect.thresholds = { 'confirm.p50' = '> 1ms' }";
    let workspace = Workspace::new(&[("a.toml", &scenario), ("gate.toml", policy)]);
    let simulator = FakeSimulator::default();
    assert!(
        workspace.ferret(&["check", "@a.toml"], &simulator).out.contains("warning: the limit `> 1ms` on confirm.p99")
    );

    for command in [&["check", "@gate.toml"][..], &["gate", "@gate.toml", "--out", "@out"]] {
        let output = workspace.ferret(command, &simulator);
        assert_eq!(output.code, exit::PASS);
        assert!(output.err.contains("gate.toml:5: the limit `> 1ms` on confirm.p50"), "{}", output.err);
        assert!(output.err.contains("`name(frist)` in the filter matches no scenario"), "{}", output.err);
        assert!(!output.err.contains("name(first)"), "{}", output.err);
    }
}

#[test]
fn a_refused_merge_leaves_no_earlier_pass() {
    let workspace = Workspace::new(&[("a.toml", &named("first"))]);
    let simulator = FakeSimulator::default();
    for (slice, out) in [("slice:1/2", "@one"), ("slice:2/2", "@two")] {
        workspace.ferret(&["run", "@a.toml", "--seeds", "1..4", "--partition", slice, "--out", out], &simulator);
    }
    assert_eq!(workspace.ferret(&["merge", "@one", "@two", "--out", "@whole"], &simulator).code, exit::PASS);

    assert_eq!(workspace.ferret(&["merge", "@one", "--out", "@whole"], &simulator).code, 5);
    for file in ["sweep.json", "report.html", "junit.xml", "summary.md"] {
        assert!(!workspace.path(&format!("whole/{file}")).exists(), "{file}");
    }
    assert_eq!(workspace.ferret(&["merge", "@one", "--out", "@one"], &simulator).code, 5);
    assert!(workspace.path("one/sweep.json").exists(), "a part is never removed");
}

#[test]
fn a_refused_gate_removes_an_earlier_pass_and_keeps_its_runs() {
    let policy = "version = 1\nname = 'g'\nscenarios = ['a.toml']";
    let workspace = Workspace::new(&[("a.toml", &named("first")), ("gate.toml", policy)]);
    let gate = || workspace.ferret(&["gate", "@gate.toml", "--out", "@out"], &FakeSimulator::default()).code;
    assert_eq!(gate(), exit::PASS);

    workspace.write("a.toml", "version =");
    assert_eq!(gate(), 3);
    for (file, stays) in [("gate.json", false), ("junit.xml", false), ("sweep.json", true), ("first/seed-1", true)] {
        assert_eq!(workspace.path(&format!("out/{file}")).exists(), stays, "{file}");
    }
}

/// The only node is killed between two publishes, so the released definitions see no outage.
const OUTAGE: &str = "version = 1\nname = 'outage'\nrun.duration = '4s'\ncluster.nodes = 1\nqueues = [{ name = 'q' }]\n\
                      publishers = [{ name = 'p', queue = 'q', rate = 2 }]\n\
                      timeline.steps = [{ at = '250ms', for = '2s', kill = { node = 'n1' } }]\n";

#[test]
#[ignore = "second tier: slow"]
fn a_longer_time_than_in_a_baseline_with_older_definitions_decides_nothing() {
    let baseline = include_str!("released-baseline.json");
    let workspace = Workspace::new(&[("a.toml", OUTAGE), ("base.json", baseline)]);

    workspace.spawn("run a.toml --seeds 1..10 --out same".split(' ')).unwrapped();
    let (code, text) = workspace.spawn("baseline compare same base.json".split(' ')).unwrapped();
    assert_eq!(code, 104, "{text}");
    assert!(text.contains("10 runs compared"), "{text}");
    assert!(text.contains("the baseline is from an earlier Ferret"), "{text}");
}

#[test]
#[ignore = "second tier: slow"]
fn the_explanation_has_the_entry_that_was_confirmed_and_overwritten() {
    let scenario = "version = 1\nname = 'bug'\nrun.duration = '5s'\ncluster.nodes = 3\nqueues = [{ name = 'q' }]\n\
                    publishers = [{ name = 'p', queue = 'q', count = 3, rate = 20 }]\n\
                    consumers = [{ name = 'c', queue = 'q', count = 2 }]\n\
                    timeline.steps = [{ at = '1s', for = '3s', partition = { isolate = 'leader:q' } }]\n";
    let workspace = Workspace::new(&[("a.toml", scenario)]);
    assert_eq!(
        workspace.spawn("run a.toml --sabotage confirm-before-majority --out out".split(' ')).unwrapped().0,
        100
    );
    let (_, text) = workspace.spawn("explain out".split(' ')).unwrapped();
    assert!(text.contains("1 of 3 nodes had that entry"), "{text}");
    assert!(text.contains("That entry was overwritten: at 4."), "{text}");
}
