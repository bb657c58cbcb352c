//! Tests that a later command continues from the boot of an earlier one, with the same results.

use std::{fs, os::unix::fs::MetadataExt, path::PathBuf};

use serde_json::Value;

use crate::workspace::Workspace;

const SCENARIO: &str = r#"
version = 1
name = "s"
cluster = { nodes = 3, broker = "rabbitmq" }
run.duration = "3s"
queues = [{ name = "orders" }]
publishers = [{ name = "shop", queue = "orders", node = "n1", rate = 5 }]
consumers = [{ name = "billing", queue = "orders", node = "n1" }]
timeline.steps = [{ at = "1s", kill = { node = "n2" }, for = "500ms" }]
"#;

/// Runs a scenario, and returns its trace hash.
fn trace(workspace: &Workspace, file: &str) -> Value {
    let mut command = workspace.command();
    command.args(["run", file, "--out", "out"]).env("XDG_CACHE_HOME", workspace.path("cache"));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");

    serde_json::from_str::<Value>(&workspace.read("out/s/seed-1/run.json")).unwrap()["trace_hash"].clone()
}

/// Returns the stored boots, each with its inode. A boot that is stored again gets another one.
fn boots(workspace: &Workspace) -> Vec<(PathBuf, u64)> {
    let entries = fs::read_dir(workspace.path("cache/ferret/boots")).unwrap().flatten();
    entries.map(|entry| (entry.path(), entry.metadata().unwrap().ino())).collect()
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn a_stored_boot_gives_the_same_run_and_a_damaged_one_is_replaced_with_rabbitmq() {
    let other = SCENARIO.replace("nodes = 3", "nodes = 3, rabbitmq-conf = 'net_ticktime = 8'");
    let workspace = Workspace::new(&[("s.toml", SCENARIO), ("other.toml", &other)]);

    let first = trace(&workspace, "s.toml");
    let stored = boots(&workspace);
    assert_eq!(stored.len(), 1);

    assert_eq!(trace(&workspace, "s.toml"), first);
    assert_eq!(boots(&workspace), stored);

    let mut bytes = fs::read(&stored[0].0).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&stored[0].0, bytes).unwrap();
    assert_eq!(trace(&workspace, "s.toml"), first);
    assert_ne!(boots(&workspace), stored);

    trace(&workspace, "other.toml");
    assert_eq!(boots(&workspace).len(), 2);
}
