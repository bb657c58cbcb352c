//! Tests that a written scenario is parsed back to the same scenario.

use super::*;

/// Returns `scenario` without the fields that depend on how its file is written.
fn without_source(mut scenario: Scenario) -> Scenario {
    scenario.text.clear();
    // `all` is written as a list of names.
    scenario.expect.named.clear();
    scenario.application.secrets.clear();
    scenario.definitions.mentions = Default::default();
    for step in &mut scenario.steps {
        step.line = 0;
        step.span = 0..0;
    }
    scenario
}

fn shipped() -> Vec<(String, Scenario)> {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scenarios");
    let mut found = Vec::new();
    let mut folders = vec![std::path::PathBuf::from(root)];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).expect("the folder is there") {
            let path = entry.expect("it can be read").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "toml") && !crate::is_policy(&path) {
                let text = std::fs::read_to_string(&path).expect("it can be read");
                let name = path.display().to_string();
                let read = |file: &std::path::Path| std::fs::read_to_string(file);
                let scenario = crate::parse_with_definitions(&name, text, read, Scenario::parse)
                    .expect("shipped scenarios are valid");
                found.push((name, scenario));
            }
        }
    }
    found
}

#[test]
fn shipped_scenarios_round_trip() {
    let shipped = shipped();
    assert!(shipped.len() > 10);
    for (name, scenario) in shipped {
        let text = scenario.to_toml();
        let again = Scenario::parse(&name, &text).unwrap_or_else(|problems| panic!("{text}\n{problems:?}"));
        // `to_toml` does not write the `[swarm]` table.
        assert_eq!(without_source(again), without_source(Scenario { swarm: None, ..scenario }), "{name}");
    }
}

#[test]
fn every_action_round_trips() {
    let text = r#"
version = 1
name = "actions"
description = "A \"quoted\" name"
run = { duration = "60s", client = "native", tick = "500us" }
cluster = { nodes = 5, backlog = "16KiB", memory = "3MiB" }
queues = [{ name = "orders", group-size = 5 }]
publishers = [{ name = "pub", queue = "orders", rate = 0.5, messages = 7, confirms = false, retry = false }]
[timeline]
steps = [
  { at = "1s", partition = { bridge = "n1" }, for = "1500ms" },
  { at = "2s", partition = { ring = "all" }, for = "1s" },
  { at = "3s", one-way = { from = "n1", to = ["n2", "n3"] }, for = "1s" },
  { at = "4s", disk-stall = { node = "all", what = "all" }, for = "1s" },
  { at = "5s", disk-slow = { node = "n1", sync = "10ms..20ms" }, for = "1s" },
  { at = "6s", latency = { from = "n1", to = "n2", add = "1ms..2ms" }, for = "1s" },
  { at = "7s", reorder = { from = "n1", to = "n2", share = 0.25, delay = "3ms" }, for = "1s" },
  { at = "8s", bandwidth = { from = "n1", to = "n2", rate = "10KiB" }, for = "1s" },
  { at = "9s", flap = { isolate = "n1", period = "500ms" }, for = "3s" },
  { at = "10s", rolling-restart = { node = "all" } },
  { at = "11s", slow-cpu = { node = "n1", poll = "100us" }, for = "1s" },
  { at = "12s", disk-error = { node = "n1", what = "no-space" }, for = "1s" },
  { at = "13s", lose-file = { node = "n1", prefix = "wal-" } },
  { at = "13s", back-up = { node = "n1" } },
  { at = "13s", restore = { node = "n1" }, for = "1s" },
  { at = "13s", bit-rot = { node = "n1", bits = 3 }, may-miss = true },
  { at = "14s", clock-jump = { node = "n1", back = "1234567ns" }, for = "1s" },
  { at = "15s", clock-drift = { node = "n1", rate = 0.9 }, for = "1s" },
  { at = "16s", clock-freeze = { node = "n1", what = "wall" }, for = "1s" },
  { at = "17s", slow-consumer = { client = "pub", poll = "1ms" }, for = "1s" },
  { at = "18s", client-crash = { client = "pub" }, for = "1s" },
  { at = "19s", churn = { client = "pub", every = "300ms" }, for = "1s" },
  { at = "19s", channel-close = { client = "pub", every = "300ms" }, for = "1s" },
  { at = "19s", channel-close = { client = "pub", every = "300ms", how = "error" }, for = "1s" },
  { at = "19s", ignore-flow = { client = "pub" }, for = "1s" },
  { at = "20s", reset = { client = "pub" } },
  { at = "21s", wipe = { node = "n2" }, for = "1s" },
  { at = "22s", restart = { node = "n2" } },
  { at = "23s", heal = "all" },
  { at = "24s", transfer-leader = { queue = "orders", to = "n2" } },
  { at = "25s", grow = { queue = "orders", node = "any" }, may-miss = true },
  { after = { confirmed = 10 }, delay = "1ms..2ms", pause = { node = "n1" }, for = "1s" },
  { when = "leader-changed:orders", pause = { node = "n1" }, for = "1s" },
  { when = "down:any", pause = { node = "n1" }, for = "1s" },
  { at = "1s", every = "2s..3s", until = "40s", pause = { node = "n1" }, for = "1s" },
  { every = "5s", count = 3, pause = { node = "n1" }, for = "1s" },
]
[expect]
invariants = ["durability"]
effective-faults = 2
sometimes = ["leader-changed"]
thresholds = { "confirm.p99" = "< 400ms" }
[repro]
violates = "durability"
trace = "0123456789abcdef"
text-hash = "fedcba9876543210"
"#;
    let scenario = Scenario::parse("actions.toml", text).expect("the scenario is valid");
    let written = scenario.to_toml();
    let again = Scenario::parse("actions.toml", &written).unwrap_or_else(|problems| panic!("{written}{problems:?}"));
    assert_eq!(without_source(again), without_source(scenario));
}

#[test]
fn durations_use_the_largest_exact_unit() {
    let written =
        [5_000_000_000, 1_500_000_000, 250_000, 1_234_567].map(|nanos| format_duration(Duration::from_nanos(nanos)));
    assert_eq!(written, ["5s", "1500ms", "250us", "1234567ns"]);
}
