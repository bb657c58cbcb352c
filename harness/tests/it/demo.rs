//! Tests that run `ferret demo` and the README's scenario outside a source checkout.

use std::{
    io::{BufRead, BufReader},
    process::{Command, Output, Stdio},
};

use tempfile::TempDir;

use crate::exit;

/// The program under test.
const PROGRAM: &str = env!("CARGO_BIN_EXE_ferret");

const README: &str = include_str!("../../../README.md");
const README_SCENARIO: &str = include_str!("../../scenarios/demo/three-faults.toml");

fn demo(folder: &TempDir, args: &[&str]) -> Command {
    let mut command = Command::new(PROGRAM);
    command.current_dir(folder.path()).arg("demo").args(args).env_remove("RUST_BACKTRACE");
    command
}

fn folder() -> TempDir {
    tempfile::tempdir().expect("a folder for the test")
}

#[test]
#[ignore = "second tier: slow"]
fn a_planted_bug_is_found_shrunk_explained_and_gone_without_it() {
    let folder = folder();
    // Use a large budget, so that a slow debug build shrinks to the same result.
    let output = demo(&folder, &["--out", "demo", "--jobs", "2", "--budget", "900"]).output().expect("it runs");
    let printed = String::from_utf8(output.stdout).expect("text");
    assert_eq!(output.status.code(), Some(0), "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(!printed.contains("liveness = \"1s\""), "the reproducer keeps the scenario's bound:\n{printed}");
    insta::assert_snapshot!(without_wall_time(&printed));
    for file in ["minimal/report.html", "found/report.html", "without-bug/report.html", "power-cut.toml"] {
        assert!(folder.path().join("demo").join(file).is_file(), "{file}");
    }
}

#[test]
#[ignore = "second tier: slow"]
fn the_demo_of_a_system_needs_no_other_program_and_prints_what_the_readme_quotes() {
    let folder = folder();
    let output = demo(&folder, &["--system", "--out", "demo"]).env("PATH", "/nonexistent").output().expect("it runs");
    let printed = String::from_utf8(output.stdout).expect("text");
    assert_eq!(output.status.code(), Some(0), "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
    let quoted = README.split("```text\n").last().and_then(|rest| rest.split("```").next()).expect("a finding");
    for line in quoted.lines() {
        assert!(printed.contains(line), "README quotes {line:?}, which is not printed:\n{printed}");
    }
    assert!(!printed.contains("no stack"), "{printed}");
}

#[test]
#[ignore = "second tier: slow"]
fn ctrl_c_stops_the_demo_and_points_to_partial_results() {
    let folder = folder();
    let mut child = demo(&folder, &["--out", "demo"]).stdout(Stdio::piped()).spawn().expect("it runs");
    let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let mut printed = String::new();
    for line in lines.map_while(Result::ok) {
        if line.starts_with("2. Shrink.") {
            let sent = Command::new("kill").args(["-INT", &child.id().to_string()]).status().expect("kill runs");
            assert!(sent.success());
        }
        printed += &(line + "\n");
    }
    assert_eq!(child.wait().expect("it ends").code(), Some(i32::from(exit::INCOMPLETE)), "{printed}");
    assert!(printed.ends_with("stopped; partial results are in demo\n"), "{printed}");
    assert!(!printed.contains("3. Explain."), "{printed}");
}

#[test]
fn a_folder_in_use_is_left_alone() {
    let folder = folder();
    std::fs::create_dir_all(folder.path().join("mine/notes")).expect("a folder");
    let output = demo(&folder, &["--out", "mine"]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(i32::from(exit::USAGE)));
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(printed, "ferret: mine is not empty; name a new folder, or omit --out\n");
}

#[test]
fn the_readme_quotes_its_scenario_verbatim() {
    let quoted = README.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next());
    assert_eq!(quoted, Some(README_SCENARIO));
}

#[test]
#[ignore = "second tier: slow"]
fn the_scenario_of_the_readme_passes() {
    let output = run_readme_scenario(&[]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

#[test]
#[ignore = "second tier: slow"]
fn the_scenario_of_the_readme_fails_with_its_planted_bug() {
    let output = run_readme_scenario(&["--sabotage", "confirm-before-majority"]);
    assert_eq!(output.status.code(), Some(100), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("queue-linearizable"), "{output:?}");
}

/// Runs the README's scenario without any other program in `PATH`.
fn run_readme_scenario(args: &[&str]) -> Output {
    let folder = folder();
    std::fs::write(folder.path().join("three-faults.toml"), README_SCENARIO).expect("it is written");

    let mut command = Command::new(PROGRAM);
    command.current_dir(folder.path()).env("PATH", "/nonexistent");
    command.args(["run", "three-faults.toml", "--out", "out"]).args(args).output().expect("it runs")
}

/// Masks the parts of the output that vary between machines or builds: timings, paths and hashes.
fn without_wall_time(printed: &str) -> String {
    let mut lines = Vec::new();
    for line in printed.lines() {
        let mut line = line.replace(PROGRAM, "FERRET");
        for (from, to, mask) in [
            (" s in ", ")", "W s (Rx"),
            (" (", " s)", "N runs in W"),
            ("build = \"", "\"", "BUILD"),
            ("text-hash = \"", "\"", "HASH"),
        ] {
            let wanted = match from {
                " (" => line.starts_with("shrunk"),
                _ => true,
            };
            let Some(start) = line.find(from).filter(|_| wanted).map(|at| at + from.len()) else { continue };
            let Some(length) = line[start..].find(to) else { continue };
            line.replace_range(start..start + length, mask);
        }
        lines.push(line.trim_end().to_owned());
    }
    lines.join("\n") + "\n"
}
