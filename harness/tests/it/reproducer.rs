//! Tests for shrinking and replaying, with the real simulator.

use std::{fs, path::PathBuf, sync::atomic::AtomicBool};

use ferret_engine::{FinishedRun, RunOptions, progress::Progress};
use ferret_scenario::Scenario;
use tempfile::TempDir;

use crate::{
    exit,
    in_process::{ferret, path_str},
};

const SCENARIO: &str = r#"
version = 1
name = "greedy"
[run]
duration = "3s"
liveness = "2s"
[cluster]
nodes = 3
[[queues]]
name = "orders"
[[publishers]]
name = "pub"
count = 2
queue = "orders"
rate = 40
[[consumers]]
name = "con"
queue = "orders"
prefetch = 3
work = "10ms..30ms"
[timeline]
steps = [
  { at = "1s..2s", pause = { node = "any" }, for = "300ms..500ms", may-miss = true },
  { after = { confirmed = 20 }, reset = { node = "one-follower:orders" }, may-miss = true },
]
[expect]
invariants = ["prefetch"]
"#;

/// A step that kills the leader, so that an election appears in the trace.
const KILL_LEADER: &str = r#"{ at = "1s", kill = { node = "leader:orders" }, for = "500ms" },"#;

struct Folder {
    folder: TempDir,
}

impl Folder {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder for the test");
        fs::write(folder.path().join("greedy.toml"), SCENARIO).expect("a scenario is written");
        Self { folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Copies the file `name`, replacing the line that starts with `from` by `to`. Returns the path of the copy.
    fn edited(&self, name: &str, from: &str, to: &str) -> PathBuf {
        let text = fs::read_to_string(self.path(name)).expect("it is there");
        let line = text.lines().find(|line| line.starts_with(from)).expect("it has the line");
        let path = self.path("edited.repro.toml");
        fs::write(&path, text.replace(line, to)).expect("it can be written");
        path
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_failing_seed_is_shrunk_to_a_concrete_scenario_that_replays_to_the_byte() {
    let folder = Folder::new();
    let file = folder.path("greedy.toml");
    let repro = folder.path("small.repro.toml");
    let shrink = ["shrink", path_str(&file), "--seed", "2", "--sabotage", "prefetch-plus-one", "--budget", "40s"];
    let (code, printed) = ferret(&[&shrink[..], &["--out", path_str(&repro)]].concat()).printed();
    assert_eq!(code, 100, "{printed}");
    assert!(printed.contains("2 faults → 0, "), "{printed}");

    let written = fs::read_to_string(&repro).expect("the reproducer is written");
    let small = Scenario::parse("small.repro.toml", &written).expect("it is valid");
    assert!(small.steps.is_empty() && small.run.seeds.count == 1, "{written}");
    assert_eq!(small.sabotage.map(|bug| bug.name()), Some("prefetch-plus-one"));
    let repro_of = small.repro.clone().expect("it says what it reproduces");
    assert_eq!(repro_of.violates, "prefetch");
    assert!(repro_of.found_by.ends_with("greedy.toml --seed 2 --sabotage prefetch-plus-one"), "{written}");

    let (code, printed) = ferret(&["replay", path_str(&repro)]).printed();
    assert_eq!(code, 100, "{printed}");
    assert!(printed.contains("reproduced to the byte: prefetch is violated again"), "{printed}");
    assert!(printed.contains(&repro_of.trace) && !printed.contains("not deterministic"), "{printed}");

    folder.edited("small.repro.toml", "text-hash =", "");
    let (code, printed) =
        ferret(&["replay", path_str(&folder.edited("edited.repro.toml", "trace =", "trace = \"0\""))]).printed();
    assert_eq!(code, 103, "the same build and another trace: {printed}");
    assert!(printed.contains("not deterministic, or the file was edited"), "{printed}");

    folder.edited("small.repro.toml", "text-hash =", "");
    folder.edited("edited.repro.toml", "build =", "build = \"before\"");
    let (code, printed) =
        ferret(&["replay", path_str(&folder.edited("edited.repro.toml", "trace =", "trace = \"0\""))]).printed();
    assert_eq!(code, 100, "{printed}");
    assert!(printed.contains("the code has changed since") && printed.contains("still violated"), "{printed}");
    let (code, printed) =
        ferret(&["replay", path_str(&folder.edited("edited.repro.toml", "sabotage =", ""))]).printed();
    assert_eq!(code, exit::PASS, "without its bug: {printed}");
    assert!(printed.contains("prefetch is not violated any more"), "{printed}");

    let (_, printed) = ferret(&["replay", path_str(&repro), "--node", "n1", "--log", "--until", "500ms"]).printed();
    assert!(printed.contains("n1        is running as incarnation "), "{printed}");
    assert!(printed.contains("INFO  clients are accepted once this node has caught up"), "{printed}");
    assert!(!printed.lines().any(|line| line.contains(" s  n2 ")), "only the node that was named: {printed}");
    assert!(printed.ends_with("stopped at 0.500 s, as asked; nothing is judged\n"), "{printed}");
}

#[test]
#[ignore = "second tier: slow"]
fn a_seed_that_does_not_fail_leaves_nothing_to_shrink_and_no_file() {
    let folder = Folder::new();
    let file = folder.path("greedy.toml");
    let repro = folder.path("small.repro.toml");
    let (code, printed) = ferret(&["shrink", path_str(&file), "--seed", "2", "--out", path_str(&repro)]).printed();
    assert_eq!(
        (code, printed.as_str()),
        (exit::PASS, "greedy with seed 2: nothing is violated, there is nothing to shrink\n")
    );
    assert!(!repro.exists());
    let (code, printed) = ferret(&["replay", path_str(&file)]).printed();
    assert_eq!(code, exit::USAGE);
    assert!(printed.contains("is not a reproducer (it has no [repro])"), "{printed}");
}

/// The start time and nodes of each fault, sorted by time, and the trace hash.
type RunSummary = (Vec<(Option<u64>, Vec<String>)>, String);

fn concrete_and_drawn(text: &str, seed: u64) -> [RunSummary; 2] {
    let scenario = Scenario::parse("greedy.toml", text).expect("the scenario is valid");
    let run = |scenario: &Scenario| {
        ferret_run::run(scenario, seed, &RunOptions::default(), &AtomicBool::new(false), &Progress::default())
    };
    let drawn = run(&scenario);
    let concrete = scenario.concrete(seed, &drawn.history);
    assert_eq!(concrete.steps.len(), 2);
    let concrete = Scenario::parse("concrete.toml", &concrete.to_toml()).expect("it is valid");
    assert!(concrete.steps.iter().all(|step| step.at.min == step.at.max && step.trigger.is_none()));
    let summarize = |output: FinishedRun| {
        let mut faults: Vec<_> = output.record.faults.into_iter().map(|fault| (fault.began_ns, fault.nodes)).collect();
        faults.sort();
        (faults, output.record.trace_hash)
    };
    [summarize(run(&concrete)), summarize(drawn)]
}

#[test]
#[ignore = "second tier: slow"]
fn the_concrete_timeline_of_a_seed_gives_the_trace_of_the_seed() {
    let text = SCENARIO.replace("after = { confirmed = 20 }", "at = \"2200ms\"");
    for seed in [1, 2] {
        let [concrete, drawn] = concrete_and_drawn(&text, seed);
        assert_eq!(concrete, drawn);
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_concrete_triggered_step_keeps_its_time_and_node() {
    // The concrete scenario renumbers the faults in time order, so the trace hash differs and is not compared.
    let [(concrete, _), (drawn, _)] = concrete_and_drawn(SCENARIO, 2);
    assert_eq!(concrete, drawn);
}

#[test]
#[ignore = "second tier: slow"]
fn system_entropy_in_the_broker_is_reported_as_nondeterminism() {
    let folder = Folder::new();
    let text = SCENARIO.replace("steps = [", &format!("steps = [\n  {KILL_LEADER}"));
    fs::write(folder.path("greedy.toml"), text).expect("a scenario is written");
    let file = folder.path("greedy.toml");
    let out = folder.path("out");
    // Two runs may match by chance, but ten pairs are very unlikely to.
    let options = ["run", &file.to_string_lossy(), "--seeds", "1..10", "--out", &out.to_string_lossy()];
    let options = options.map(str::to_owned);
    let twice = |more: &[&str]| {
        let all: Vec<&str> = options.iter().map(String::as_str).chain(["--verify-determinism"]).collect();
        ferret(&[&all[..], more].concat()).printed()
    };
    let (code, printed) = twice(&[]);
    assert_eq!(code, exit::PASS, "{printed}");
    let (code, printed) = twice(&["--sabotage", "unseeded-election"]);
    assert_eq!(code, exit::NOT_DETERMINISTIC, "{printed}");
    assert!(printed.contains("the same seed gave two different runs: event "), "{printed}");
    let both = printed.lines().filter(|line| line.trim_start().starts_with("both ")).count();
    assert!(both >= 5, "what came before is shown: {printed}");
    assert!(printed.contains("    first  ") && printed.contains("    second  "), "{printed}");
    assert!(
        printed.contains("--sabotage unseeded-election --verify-determinism"),
        "the replay shows it again: {printed}"
    );
}
