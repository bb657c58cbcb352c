//! Tests of `ferret gate --against`, and of the replay of a difference.

use serde_json::Value;

use crate::{exit, workspace::Workspace};

const PROGRAMS: &str = "version = 1\nname = 'g'\nscenarios = ['builtin:rabbitmq/gate']\nfilter = 'tag(programs)'\n";

#[track_caller]
fn assert_ends(workspace: &Workspace, line: &str, code: u8, text: &str) {
    let output = workspace.spawn(line.split(' ')).unwrapped();
    assert!(output.0 == code && output.1.contains(text), "{output:?}");
}

fn installed() -> String {
    std::env::var("RABBITMQ_HOME").expect("the test needs RabbitMQ")
}

#[test]
fn options_that_a_comparison_cannot_have_are_refused() {
    let workspace = Workspace::new(&[("definitions.json", r#"{"queues": [{"name": "q"}]}"#)]);
    let gate = "gate builtin:rabbitmq --against old";
    assert_ends(&workspace, &format!("{gate} --sabotage skip-sync"), exit::USAGE, "cannot be used with --sabotage");
    assert_ends(&workspace, &format!("{gate} --definitions definitions.json"), exit::USAGE, "the table of queues");
}

#[test]
fn a_wrong_step_of_a_program_is_named() {
    let workspace = Workspace::new(&[("p.toml", "against = 'old'\nprogram = '''\nwait\nc1 basic.got q'''")]);
    assert_ends(&workspace, "replay p.toml", 3, "step 2 has the unknown request `basic.got`");
    assert_ends(&workspace, "replay p.toml --log", exit::USAGE, "a program takes no options");
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn a_release_equals_itself_also_in_parts_with_rabbitmq() {
    let workspace = Workspace::new(&[("gate.toml", &format!("{PROGRAMS}against = '{}'\nseeds = '1..2'", installed()))]);
    assert_ends(&workspace, "gate --partition slice:1/2 --out one", exit::PASS, "");
    assert_ends(&workspace, "gate --from one", 5, "the programs of 1 seed were not compared");

    assert_ends(&workspace, "gate --partition slice:2/2 --out two", exit::PASS, "");
    assert_ends(&workspace, "merge one two --out whole", exit::PASS, "");
    assert_ends(&workspace, "gate --from whole --out judged", exit::PASS, "128 programs ran");
    assert!(!workspace.read("judged/summary.md").contains("Nothing was run"));
    assert_ends(&workspace, "gate --from whole --against warren", 5, "run them again");
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn a_difference_fails_until_it_is_accepted_with_rabbitmq() {
    let policy = format!("{PROGRAMS}against = 'warren'\nseeds = '1..1'\n");
    let workspace = Workspace::new(&[("gate.toml", &policy)]);
    assert_ends(&workspace, "gate --out out", 100, "to fix or to name in `accept-differences`");

    let file: Value = serde_json::from_str(&workspace.read("out/gate.json")).unwrap();
    let differences = file["against"]["differences"].as_array().unwrap();
    let first = format!("out/{}", differences[0]["file"].as_str().unwrap());
    assert_ends(&workspace, &format!("replay {first}"), 100, "differs");

    let names = Value::from_iter(differences.iter().map(|difference| difference["name"].clone()));
    workspace.write("gate.toml", &format!("{policy}expect.accept-differences = {names}"));
    assert_ends(&workspace, "gate --out out", exit::PASS, "accepted");
}

/// Two releases would also agree if no command had any effect. Warren refuses these, which shows their results.
#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn the_steps_of_an_operator_have_their_effects_with_rabbitmq() {
    let replay = |steps: &str, code, text| {
        let workspace = Workspace::new(&[("p.toml", &format!("against = 'warren'\nprogram = '''\n{steps}'''"))]);
        assert_ends(&workspace, "replay p.toml", code, text);
    };
    let limited =
        "c1 queue.declare q\nrabbitmqctl set_policy p q max-length=1\nc1 basic.publish q count=2\nc2 basic.get q";
    replay(limited, exit::PASS, "c2: message 2 no difference");
    replay("c1 queue.declare q\nrabbitmqctl purge_queue q", 100, "purge_queue.error-becomes-ok");
}
