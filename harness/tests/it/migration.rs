//! Makes the mistakes of tutorial 3 in the shipped migration. `.ci/release` also runs it without a mistake.

use std::{env, fs};

use crate::{style::workspace_root, workspace::Workspace};

const FILES: [&str; 4] = ["definitions.json", "quorum.json", "scenario.toml", "to-quorum.sh"];

/// Runs a copy with these replacements in one file. Returns the output of the run, which must fail.
fn failure_with(file: &str, replacements: &[(&str, &str)]) -> String {
    let folder = workspace_root().join("scenarios/rabbitmq/migration");
    let mut texts = FILES.map(|name| fs::read_to_string(folder.join(name)).unwrap());
    let text = &mut texts[FILES.iter().position(|name| *name == file).unwrap()];
    for (old, new) in replacements {
        assert!(text.contains(old), "{file} has no `{old}`");
        *text = text.replace(old, new);
    }

    let workspace = Workspace::new(&Vec::from_iter(FILES.into_iter().zip(texts.iter().map(String::as_str))));
    let older = env::var("OLDER_RABBITMQ").unwrap();
    let (code, output) = workspace.spawn(["run", "scenario.toml", "--upgrade-from", &older]).unwrapped();
    assert_eq!(code, 100, "{output}");
    output
}

#[test]
#[ignore = "needs RABBITMQ_HOME with 4.2, and OLDER_RABBITMQ with 3.13"]
fn a_delete_of_a_queue_with_messages_is_named_with_rabbitmq() {
    let output = failure_with("to-quorum.sh", &[(r#"move "$queue" "moving.$queue""#, ""), ("--if-empty ", "")]);
    assert!(output.contains("a command deleted orders"), "{output}");
}

#[test]
#[ignore = "needs RABBITMQ_HOME with 4.2, and OLDER_RABBITMQ with 3.13"]
fn a_leftover_mirroring_policy_fails_the_first_boot_with_rabbitmq() {
    let output = failure_with("scenario.toml", &[(" && rabbitmqctl clear_policy ha-all", "")]);
    assert!(output.contains("n1 does not boot") && output.contains("classic_queue_mirroring"), "{output}");
}

#[test]
#[ignore = "needs RABBITMQ_HOME with 4.2, and OLDER_RABBITMQ with 3.13"]
fn a_lost_dead_letter_policy_is_named_with_rabbitmq() {
    let output = failure_with("quorum.json", &[("^orders$", "^other$")]);
    assert!(output.contains("`orders` had `dead-letter-exchange` dead"), "{output}");
}
