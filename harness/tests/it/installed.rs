//! Tests that run the binary in an empty directory, as for a user without a source checkout.

use std::{fs, path::Path};

use crate::{
    exit,
    workspace::{CommandOutput, Workspace},
};

/// Counts the scenario files under `folder`, recursively.
fn count_scenarios(folder: &Path) -> usize {
    let entries = fs::read_dir(folder).expect("a folder of the tree").map(|entry| entry.expect("its entry").path());
    let count = |path: std::path::PathBuf| {
        if path.ends_with("rabbitmq/migration") {
            0
        } else if path.is_dir() {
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
    let installed = Workspace::new(&[]);
    let CommandOutput { code: status, out: all, err } = installed.spawn(&["check", "builtin:"]);
    assert_eq!(status, exit::PASS, "{err}");
    let tree = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let valid = all.lines().filter(|line| line.starts_with("ok "));
    assert_eq!(valid.count(), count_scenarios(&tree), "rebuild the binary: {all}");
    let file = "smoke/lapin-leader-change.toml";
    let own = format!("builtin:{file}");
    let trees = tree.join(file);
    let traces = [&*own, &*trees.to_string_lossy()].map(|path| {
        let CommandOutput { code: status, out, err } = installed.spawn(&["run", path, "--message-format", "json"]);
        assert_eq!(status, exit::PASS, "{err}");
        let run: serde_json::Value = serde_json::from_str(&out).expect("an object");
        run["trace_hash"].clone()
    });
    assert!(traces[0].is_string() && traces[0] == traces[1], "{traces:?}");
}

#[test]
#[ignore = "second tier: slow"]
fn hunt_uses_the_builtin_scenarios() {
    let installed = Workspace::new(&[]);
    let args = ["hunt", "--only", "redeliver-without-flag", "--seeds", "2", "--no-control"];
    let CommandOutput { code: status, out, err } = installed.spawn(&args);
    assert_eq!(status, exit::PASS, "{out}{err}");
    assert!(out.contains("1 of 1 caught"), "{out}");
}

#[test]
fn a_missing_scenario_does_not_fall_back_to_a_builtin() {
    let installed = Workspace::new(&[]);
    let CommandOutput { code: status, err, .. } = installed.spawn(&["run", "scenarios/smoke"]);
    assert_eq!(status, exit::INVALID_SCENARIO, "{err}");
    assert!(err.contains("scenarios/smoke") && err.contains("builtin:smoke"), "{err}");
    let CommandOutput { code: status, err, .. } = installed.spawn(&["run", "builtin:smok"]);
    assert_eq!(status, exit::INVALID_SCENARIO, "{err}");
    assert!(err.contains("builtin:smoke"), "{err}");
    let CommandOutput { code: status, err, .. } = installed.spawn(&["run", "builtin:smoke", "--save-failures"]);
    assert_eq!(status, exit::USAGE, "{err}");
}

#[test]
#[ignore = "second tier: slow"]
fn every_template_is_written_with_its_new_name_runs_and_passes() {
    let installed = Workspace::new(&[]);
    for template in ["work-queue", "retry", "lock", "full-disk", "rolling-restart"] {
        let name = format!("mine/my-{template}");
        let CommandOutput { code: status, out, err } = installed.spawn(&["new", &name, "--template", template]);
        assert_eq!(status, exit::PASS, "{err}");
        assert!(out.starts_with(&format!("wrote {name}.toml\n")), "{out}");
    }
    let CommandOutput { code: status, out, err } = installed.spawn(&["run", "mine", "--message-format", "json"]);
    assert_eq!(status, exit::PASS, "{out}{err}");
    assert_eq!(out.matches("\"scenario\":\"my-").count(), 5, "{out}");
}

#[test]
fn a_new_scenario_replaces_nothing_and_needs_a_name() {
    let installed = Workspace::new(&[]);
    assert_eq!(installed.spawn(&["new", "orders.toml"]).code, exit::PASS);
    let CommandOutput { code: status, err, .. } = installed.spawn(&["new", "orders", "--template", "lock"]);
    assert_eq!((status, &*err), (exit::USAGE, "ferret: orders.toml already exists; choose another name\n"));
    let written = fs::read_to_string(installed.path("orders.toml")).expect("it is there");
    assert!(written.contains("name = \"orders\"") && !written.contains("#:schema"), "{written}");
    for name in ["my orders", "n1", "gate", ""] {
        let CommandOutput { code: status, err, .. } = installed.spawn(&["new", name]);
        assert_eq!(status, exit::USAGE, "{name}: {err}");
    }
    assert_eq!(fs::read_dir(installed.path("")).expect("the folder").count(), 1);
}

#[test]
#[ignore = "second tier: slow"]
fn the_version_names_the_build() {
    let CommandOutput { code: status, out, .. } = Workspace::new(&[]).spawn(&["--version"]);
    assert_eq!(status, exit::PASS);
    let build = out.trim_end().strip_suffix(')').and_then(|rest| rest.rsplit_once("build ")).expect("a build");
    assert!(build.0.starts_with(&format!("ferret {} (", env!("CARGO_PKG_VERSION"))), "{out}");
    assert!(build.1.len() == 16 && build.1.bytes().all(|byte| byte.is_ascii_hexdigit()), "{out}");
}

#[test]
fn a_policy_runs_a_builtin_scenario_on_the_queues_of_its_definitions() {
    let installed = Workspace::new(&[]);
    let policy = "version = 1\nname = 'mine'\nscenarios = ['builtin:demo/three-faults.toml']\n\
                  cluster.definitions = 'definitions.json'";
    let definitions = r#"{"vhosts": [{"name": "/"}], "queues": [
        {"vhost": "/", "name": "mail", "durable": true, "auto_delete": false, "arguments": {"x-queue-type": "quorum"}}
    ]}"#;
    fs::write(installed.path("gate.toml"), policy).unwrap();
    let CommandOutput { code: status, err, .. } = installed.spawn(&["gate"]);
    assert_eq!(status, 3, "{err}");
    assert!(err.contains("no file at `definitions.json`"), "{err}");

    fs::write(installed.path("definitions.json"), definitions).unwrap();
    let CommandOutput { code: status, out, err } = installed.spawn(&["gate", "--out", "out"]);
    assert_eq!(status, exit::PASS, "{out}{err}");
    let record = fs::read_to_string(installed.path("out/three-faults/seed-1/run.json")).unwrap();
    assert!(record.contains("leader of mail"));

    let record: serde_json::Value = serde_json::from_str(&record).unwrap();
    let CommandOutput { out: replayed, err, .. } =
        installed.spawn(&["run", record["scenario"]["path"].as_str().unwrap()]);
    assert!(replayed.contains(record["trace_hash"].as_str().unwrap()), "{replayed}{err}");
}

#[test]
fn a_bug_of_rabbitmq_is_not_hunted_on_warren() {
    let CommandOutput { code: status, err, .. } = Workspace::new(&[]).spawn(&["hunt", "--only", "rabbitmq-no-dedup"]);
    assert_eq!(status, 2, "{err}");
    assert!(err.contains("--broker rabbitmq"), "{err}");
}
