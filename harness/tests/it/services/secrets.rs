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

/// Variables with a secret in place of `%`.
const VARIABLES: [(&str, &str); 22] = [
    ("APP_SECRET", "%"),
    ("APP_SECRET", "%-${FERRET_PROCESS}"),
    ("APP_SECRET", "${HOME}:%"),
    ("VALUE", "${DB_PASSWORD:-%}"),
    ("VALUE", "postgres://shop:%@db:${AMQP_PORT}/shop"),
    ("VALUE", "shop:%@tcp(db:3306)/shop"),
    ("VALUE", "shop:%@/shop"),
    ("VALUE", "jdbc:oracle:thin:shop/%@db:1521"),
    ("VALUE", "https://%@git.invalid/shop"),
    ("VALUE", "http://api:${AMQP_PORT}/orders?token=%&a=b"),
    ("VALUE", "Host=${AMQP_HOST};Password=%;Port=1"),
    ("VALUE", "host=db password='%'"),
    ("VALUE", "cache:6379,password=%,ssl=false"),
    ("VALUE", "-Xmx1g -Ddb.password=%"),
    ("VALUE", r#"{"port": ${AMQP_PORT}, "password": "%"}"#),
    ("VALUE", "{'api_key': '%'}"),
    ("VALUE", "db:\n  password: %\n"),
    ("VALUE", "<db><password>%</password></db>"),
    ("VALUE", "Authorization=Basic %"),
    ("VALUE", "Bearer %"),
    ("VALUE", "CREATE USER shop IDENTIFIED BY '%'"),
    ("SLACK_WEBHOOK", "https://chat.invalid/%"),
];
const COMMANDS: [&str; 7] = [
    "app --password %",
    "app --api-key=%",
    "env SECRET_KEY_BASE=% app",
    "mysql -p%",
    "redis-cli -a %",
    "mongosh -p %",
    "curl -u shop:%",
];

#[test]
#[ignore = "second tier: real processes"]
fn no_form_of_a_secret_reaches_a_scenario_of_init_or_an_output() {
    use rand::{
        SeedableRng,
        distr::{Alphanumeric, SampleString},
    };
    use serde_json::json;

    for seed in 1..=2 {
        let mut random = rand_pcg::Pcg64::seed_from_u64(seed);
        let mut secrets = Vec::new();
        let mut plant = |form: &str| {
            secrets.push(Alphanumeric.sample_string(&mut random, 4 + 6 * seed as usize));
            form.replace('%', &secrets[secrets.len() - 1])
        };

        let mut env = serde_json::Map::new();
        for (number, (name, form)) in VARIABLES.into_iter().enumerate() {
            env.insert(format!("V{number}_{name}"), plant(form).into());
        }
        let mut command = ["sh", "-c", "env; echo $@; exit 1", "sh"].map(str::to_owned).to_vec();
        for form in COMMANDS {
            command.extend(plant(form).split(' ').map(str::to_owned));
            command.push(plant(&format!("cd app && {form}; true")));
        }

        let variables: String = env.iter().map(|(name, value)| format!("env.{name} = {value}\n")).collect();
        let process = format!("[[processes]]\nname = 'loud'\ncommand = {}\n{variables}", json!(command));
        let shop = Shop::with(&format!("[application]\nvariables = []\n{process}"));
        command.drain(1..4);
        let service = json!({ "image": "python", "volumes": [".:/app"], "environment": env, "command": command });
        shop.0.write("compose.yaml", &json!({ "services": { "loud": service } }).to_string());
        shop.0.write("secrets", &secrets.join("\n"));

        shop.run("ferret run shop.toml --swarm --keep all --out out >log 2>&1", 100);
        shop.run("ferret init >>log 2>&1 && grep -q V0_ ferret.toml && gunzip -r out", 0);
        shop.run("grep -r -o -F -f secrets out log ferret.toml", 1);
    }
}
