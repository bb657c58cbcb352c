//! Tests that run the binary in an empty directory, as for a user without a source checkout.

use std::{fs, path::Path, process::Command};

use ferret::cli::exit;
use tempfile::TempDir;

struct Installed(TempDir);

impl Installed {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder for the test"))
    }

    /// Runs `ferret ARGS` and returns the exit code, stdout and stderr.
    fn ferret(&self, args: &[&str]) -> (Option<i32>, String, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ferret"));
        let output = command.current_dir(self.0.path()).args(args).output().expect("it runs");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("output is text");
        (output.status.code(), text(output.stdout), text(output.stderr))
    }
}

fn code(code: u8) -> Option<i32> {
    Some(i32::from(code))
}

/// Counts the scenario files under `folder`, recursively.
fn count_scenarios(folder: &Path) -> usize {
    let entries = fs::read_dir(folder).expect("a folder of the tree").map(|entry| entry.expect("its entry").path());
    let count = |path: std::path::PathBuf| {
        if path.is_dir() {
            count_scenarios(&path)
        } else {
            usize::from(path.extension().is_some_and(|extension| extension == "toml") && !path.ends_with("gate.toml"))
        }
    };
    entries.map(count).sum()
}

#[test]
#[ignore = "second tier: slow"]
fn builtin_scenarios_match_the_repository() {
    let installed = Installed::new();
    let (status, all, err) = installed.ferret(&["check", "builtin:"]);
    assert_eq!(status, code(exit::PASS), "{err}");
    let tree = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let valid = all.lines().filter(|line| line.starts_with("ok "));
    assert_eq!(valid.count(), count_scenarios(&tree), "rebuild the binary: {all}");
    let file = "smoke/lapin-leader-change.toml";
    let own = format!("builtin:{file}");
    let trees = tree.join(file);
    let traces = [&*own, &*trees.to_string_lossy()].map(|path| {
        let (status, out, err) = installed.ferret(&["run", path, "--message-format", "json"]);
        assert_eq!(status, code(exit::PASS), "{err}");
        let run: serde_json::Value = serde_json::from_str(&out).expect("an object");
        run["trace_hash"].clone()
    });
    assert!(traces[0].is_string() && traces[0] == traces[1], "{traces:?}");
}

#[test]
#[ignore = "second tier: slow"]
fn hunt_uses_the_builtin_scenarios() {
    let installed = Installed::new();
    let args = ["hunt", "--only", "redeliver-without-flag", "--seeds", "2", "--no-control"];
    let (status, out, err) = installed.ferret(&args);
    assert_eq!(status, code(exit::PASS), "{out}{err}");
    assert!(out.contains("1 of 1 caught"), "{out}");
}

#[test]
fn a_missing_scenario_does_not_fall_back_to_a_builtin() {
    let installed = Installed::new();
    let (status, _, err) = installed.ferret(&["run", "scenarios/smoke"]);
    assert_eq!(status, code(exit::INVALID_SCENARIO), "{err}");
    assert!(err.contains("scenarios/smoke") && err.contains("builtin:smoke"), "{err}");
    let (status, _, err) = installed.ferret(&["run", "builtin:smok"]);
    assert_eq!(status, code(exit::INVALID_SCENARIO), "{err}");
    assert!(err.contains("builtin:smoke"), "{err}");
    let (status, _, err) = installed.ferret(&["run", "builtin:smoke", "--save-failures"]);
    assert_eq!(status, code(exit::USAGE), "{err}");
}

#[test]
#[ignore = "second tier: slow"]
fn every_template_is_written_with_its_new_name_runs_and_passes() {
    let installed = Installed::new();
    for template in ["work-queue", "retry", "lock", "full-disk", "rolling-restart"] {
        let name = format!("mine/my-{template}");
        let (status, out, err) = installed.ferret(&["new", &name, "--template", template]);
        assert_eq!(status, code(exit::PASS), "{err}");
        assert!(out.starts_with(&format!("wrote {name}.toml\n")), "{out}");
    }
    let (status, out, err) = installed.ferret(&["run", "mine", "--message-format", "json"]);
    assert_eq!(status, code(exit::PASS), "{out}{err}");
    assert_eq!(out.matches("\"scenario\":\"my-").count(), 5, "{out}");
}

#[test]
fn a_new_scenario_replaces_nothing_and_needs_a_name() {
    let installed = Installed::new();
    assert_eq!(installed.ferret(&["new", "orders.toml"]).0, code(exit::PASS));
    let (status, _, err) = installed.ferret(&["new", "orders", "--template", "lock"]);
    assert_eq!((status, &*err), (code(exit::USAGE), "ferret: orders.toml already exists; choose another name\n"));
    let written = fs::read_to_string(installed.0.path().join("orders.toml")).expect("it is there");
    assert!(written.contains("name = \"orders\"") && !written.contains("#:schema"), "{written}");
    for name in ["my orders", "n1", "gate", ""] {
        let (status, _, err) = installed.ferret(&["new", name]);
        assert_eq!(status, code(exit::USAGE), "{name}: {err}");
    }
    assert_eq!(fs::read_dir(installed.0.path()).expect("the folder").count(), 1);
}

#[test]
#[ignore = "second tier: slow"]
fn the_version_names_the_build() {
    let (status, out, _) = Installed::new().ferret(&["--version"]);
    assert_eq!(status, code(exit::PASS));
    let build = out.trim_end().strip_suffix(')').and_then(|rest| rest.rsplit_once("build ")).expect("a build");
    assert!(build.0.starts_with(&format!("ferret {} (", env!("CARGO_PKG_VERSION"))), "{out}");
    assert!(build.1.len() == 16 && build.1.bytes().all(|byte| byte.is_ascii_hexdigit()), "{out}");
}

#[test]
fn a_policy_runs_a_builtin_scenario_on_the_queues_of_its_definitions() {
    let installed = Installed::new();
    let policy = "version = 1\nname = 'mine'\nscenarios = ['builtin:demo/three-faults.toml']\n\
                  cluster.definitions = 'definitions.json'";
    let definitions = r#"{"vhosts": [{"name": "/"}], "queues": [
        {"vhost": "/", "name": "mail", "durable": true, "auto_delete": false, "arguments": {"x-queue-type": "quorum"}}
    ]}"#;
    fs::write(installed.0.path().join("gate.toml"), policy).unwrap();
    let (status, _, err) = installed.ferret(&["gate"]);
    assert_eq!(status, code(3), "{err}");
    assert!(err.contains("no file at `definitions.json`"), "{err}");

    fs::write(installed.0.path().join("definitions.json"), definitions).unwrap();
    let (status, out, err) = installed.ferret(&["gate", "--out", "out"]);
    assert_eq!(status, code(exit::PASS), "{out}{err}");
    let record = fs::read_to_string(installed.0.path().join("out/three-faults/seed-1/run.json")).unwrap();
    assert!(record.contains("leader of mail"));

    let record: serde_json::Value = serde_json::from_str(&record).unwrap();
    let (_, replayed, err) = installed.ferret(&["run", record["scenario"]["path"].as_str().unwrap()]);
    assert!(replayed.contains(record["trace_hash"].as_str().unwrap()), "{replayed}{err}");
}

#[test]
fn a_bug_of_rabbitmq_is_not_hunted_on_warren() {
    let (status, _, err) = Installed::new().ferret(&["hunt", "--only", "rabbitmq-no-dedup"]);
    assert_eq!(status, code(2), "{err}");
    assert!(err.contains("--broker rabbitmq"), "{err}");
}
