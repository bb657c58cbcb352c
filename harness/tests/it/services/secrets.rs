//! Tests that an application's secrets stay out of stored files, and that its text cannot command a CI runner.

use super::*;

/// A check that prints two secrets, and fails unless it got the real password.
const LEAKS: &str = r#"
[application]
env = { DB_PASSWORD = "inline-sesame" }

[[checks]]
name = "leaks"
command = ["sh", "-c", "echo \"$SIGNING_KEY_SECRET $DB_PASSWORD\"; test $DB_PASSWORD = $EXPECTED"]
"#;

#[test]
#[ignore = "second tier: real processes"]
fn saved_scenarios_have_no_secret_and_still_run() {
    let shop = Shop::with(LEAKS);
    let env = "SIGNING_KEY_SECRET=\"$(printf 'first-sesame\\nsecond-sesame')\" EXPECTED=inline-sesame";
    shop.run(&format!("{env} MISTAKE=ack-early ferret explore shop.toml --max-fail 1 --jobs 1 --out out"), 100);
    shop.run(&format!("{env} ferret run shop.toml --swarm --out swarm; test -f swarm/shop/seed-1/drawn.toml"), 0);
    shop.run("grep -r sesame out swarm", 1);
    let rerun = format!("{env} ferret run out/shop/seed-1/drawn.toml");
    shop.run(&rerun, 0);
    shop.run("mv shop.toml moved.toml", 0);
    shop.expect(&rerun, 3, "Set DB_PASSWORD in the environment");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_secret_in_the_bodies_and_ids_of_messages_is_masked() {
    let shop = Shop::with_steps(CRASH_AFTER_ACK).replace("shop.py", "0.08", "0.3");
    shop.0.write("shop.py", &shop.0.read("shop.py").replace("order-{", "open-sesame-{"));
    shop.expect("API_TOKEN=open-sesame MISTAKE=ack-early ferret run shop.toml --out out", 100, "PASSWORD-2");
    shop.run("gunzip out/shop/seed-1/history.jsonl.gz && ! grep -r sesame out", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_secret_in_the_name_of_a_queue_is_masked() {
    let shop = Shop::with("").replace("shop.py", "Channel(\"orders\")", "Channel(\"open-sesame\")");
    for verb in BOTH {
        shop.expect(&format!("API_TOKEN=open-sesame ferret {verb} shop.toml --out {verb}"), 0, "queue PASSWORD");
        shop.run(&format!("gunzip {verb}/shop/seed-1/history.jsonl.gz && ! grep -r sesame {verb}"), 0);
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn no_output_of_an_application_becomes_a_workflow_command() {
    // The long word makes the next one begin a line.
    let script = "echo '##[error]a'; printf '%083d ::error::wrapped-into-the-next-line' 0; exit 1";
    let shop = Shop::with(&format!("[[checks]]\nname = 'loud'\ncommand = ['sh', '-c', \"{script}\"]"));
    shop.0.write("gate.toml", "version = 1\nname = 'g'\nscenarios = ['shop.toml']");
    shop.run("ferret gate --annotate github > log; ferret gate --message-format json >> log", 100);
    let log = shop.0.read("log");
    let commands: Vec<&str> = log.lines().filter(|line| line.trim_start().starts_with("::")).collect();
    assert!(!commands.is_empty() && commands.iter().all(|line| line.starts_with("::error file=")), "{log}");
    assert!(log.contains(": :error::wrapped") && !log.contains("##["), "{log}");
}
