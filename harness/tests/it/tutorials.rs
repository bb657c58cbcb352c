//! Follows the tutorials of `docs/learn` in an empty folder.
//!
//! A code block with `file=NAME` is saved under that name. In a `console` block, each line after `$ ` is run and must
//! exit with 0, or with the code in a trailing `# exit N`. The lines below it must occur in its output. Numbers may
//! differ, and `…` stands for omitted text. A block with `edit=NAME` is a diff of that file.

use std::{env, fs, path::Path, process::Command};

use crate::style::workspace_root;

#[test]
#[ignore = "second tier: runs many seeds"]
fn the_scenario_tutorial_works_as_written() {
    assert!(follow("7-simulated-cluster.md") >= 6);
}

#[test]
#[ignore = "second tier: starts real nodes, and installs pika"]
fn the_application_tutorial_works_as_written() {
    assert!(follow("6-live-cluster.md") >= 4);
}

#[test]
#[ignore = "second tier: makes many runs, and installs pika"]
fn the_services_tutorial_works_as_written() {
    assert!(follow("5-crash-services.md") >= 4);
}

#[test]
#[ignore = "needs RABBITMQ_HOME, and an older version in OLDER_RABBITMQ"]
fn the_upgrade_tutorial_works_as_written_with_rabbitmq() {
    assert!(follow("2-upgrade.md") >= 2);
}

/// Returns the number of commands that were run, including edits.
fn follow(page: &str) -> usize {
    let text = fs::read_to_string(workspace_root().join("docs/learn").join(page)).expect("the page exists");
    let folder = tempfile::tempdir().expect("a folder for the test");
    let mut commands = 0;
    for block in text.split("```").skip(1).step_by(2) {
        let (info, body) = block.split_once('\n').expect("a block has lines");
        if let Some((_, name)) = info.split_once("file=") {
            fs::write(folder.path().join(name), body).expect("the folder is writable");
            continue;
        }
        if let Some((_, name)) = info.split_once("edit=") {
            apply_diff(&folder.path().join(name), body);
            commands += 1;
            continue;
        }
        assert_eq!(info, "console", "{page} has a block that is not tested");
        for step in block.split("\n$ ").skip(1) {
            let (command, quoted) = step.split_once('\n').unwrap_or((step, ""));
            let output = run(command, folder.path());
            for part in quoted.split(['\n', '…']) {
                assert!(
                    without_numbers(&output).contains(&without_numbers(part)),
                    "`{command}` lacks `{part}`:\n{output}"
                );
            }
            commands += 1;
        }
    }
    commands
}

/// Applies hunks that have no line numbers. The old text of each must occur once.
fn apply_diff(file: &Path, diff: &str) {
    let mut text = fs::read_to_string(file).expect("an earlier block has saved the file");
    for hunk in diff.split("@@\n") {
        let without = |sign: char| -> String {
            hunk.split_inclusive('\n').filter(|line| !line.starts_with(sign)).map(|line| &line[1..]).collect()
        };
        assert_eq!(text.matches(&without('+')).count(), 1, "{hunk}");
        text = text.replace(&without('+'), &without('-'));
    }
    fs::write(file, text).expect("the folder is writable");
}

/// Runs a shell command with this build of `ferret`, checks its exit code, and returns its output.
fn run(command: &str, folder: &Path) -> String {
    let programs = Path::new(env!("CARGO_BIN_EXE_ferret")).parent().expect("the program is in a folder");
    let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap_or_default());
    let output =
        Command::new("sh").args(["-c", command]).env("PATH", path).current_dir(folder).output().expect("sh starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let expected = command.split_once("# exit ").map_or(0, |(_, code)| code.parse().expect("an exit code"));
    assert_eq!(output.status.code(), Some(expected), "{command}\n{text}");
    text
}

/// Removes line breaks, and words that contain a digit.
fn without_numbers(text: &str) -> String {
    text.split_whitespace().filter(|word| !word.contains(|c: char| c.is_ascii_digit())).collect::<Vec<_>>().join(" ")
}
