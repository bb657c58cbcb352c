//! Tests for `ferret export`, which converts runs to the formats of other tools.

mod history;
mod metrics;
mod packets;
mod trace;

use std::{fs, path::PathBuf};

use ferret_record::RunResult;
use tempfile::TempDir;

use crate::{
    exit,
    in_process::{Captured, ferret, path_str},
};

/// A two-second scenario with packet loss, packet duplication, a partition and a kill.
const FAULTY_SCENARIO: &str = r#"
version = 1
name = "rough"
[run]
duration = "2s"
liveness = "2s"
net = { latency = "1ms..4ms", loss = 0.02, duplicate = 0.02 }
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
prefetch = 10
[timeline]
steps = [
  { at = "300ms", partition = { isolate = "one-follower:orders" }, for = "500ms" },
  { at = "1s", kill = { node = "leader:orders" }, for = "300ms" },
]
"#;

/// A temporary directory with a scenario and the results of running it.
struct RunFixture {
    folder: TempDir,
}

impl RunFixture {
    /// Runs `scenario`, passing `options` to `ferret run`.
    fn run(scenario: &str, options: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a folder for the test");
        fs::write(folder.path().join("scenario.toml"), scenario).expect("a scenario is written");
        let this = Self { folder };
        let file = this.path("scenario.toml");
        let out = this.path("run");
        let Captured { err, .. } = ferret(&[&["run", path_str(&file), "--out", path_str(&out)], options].concat());
        assert!(out.join("sweep.json").is_file(), "{err}");
        this
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn record_path(&self) -> PathBuf {
        self.path("run/rough/seed-1/run.json")
    }

    /// Reads the run record of seed 1.
    fn read_record(&self) -> RunResult {
        serde_json::from_slice(&fs::read(self.record_path()).expect("a record")).expect("a record is JSON")
    }

    /// Exports the run in `format` and returns the file's contents.
    fn export(&self, format: &str, options: &[&str]) -> Vec<u8> {
        let run = self.path("run");
        let out = self.path("out");
        let args = [&["export", path_str(&run), "--format", format, "--out", path_str(&out)], options].concat();
        let Captured { code, err, .. } = ferret(&args);
        assert_eq!(code, exit::PASS, "{err}");
        assert!(err.starts_with("wrote "), "{err}");
        fs::read(out).expect("it is written")
    }
}
