//! Tests of `ferret init` and of the default scenario. `ferret_app::compose` tests the conversion itself.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
};

use crate::workspace::Workspace;

const COMPOSE: &str = "
name: shop
services:
  mq:
    image: rabbitmq:4
    environment: { RABBITMQ_DEFAULT_USER: shop, RABBITMQ_DEFAULT_PASS: s3cret-of-mq }
  db:
    image: postgres:17
    environment: { POSTGRES_PASSWORD: '${DB_PASSWORD}' }
  migrate: { build: ., command: python3 app.py migrate }
  api:
    build: .
    ports: ['80:8000']
    environment: { BROKER_URL: 'amqp://shop:s3cret-of-mq@mq' }
    depends_on: { migrate: { condition: service_completed_successfully } }
    healthcheck: { test: 'curl -f localhost:8000' }
  payments: { image: wiremock/wiremock }
";

fn project() -> Workspace {
    Workspace::new(&[
        ("compose.yaml", COMPOSE),
        (".env", "DB_PASSWORD=s3cret-of-db"),
        ("Dockerfile", "FROM python:3\nWORKDIR /app\nCOPY . .\nRUN pip install pika\nCMD python3 app.py"),
        ("app.py", ""),
    ])
}

#[test]
fn the_result_is_valid_with_its_examples_and_only_a_private_file_has_secrets() {
    let workspace = project();
    let output = workspace.spawn(&["init", "--host"]);
    assert_eq!(output.code, 0, "{}", output.err);
    assert!(output.out.starts_with("wrote ferret.toml from compose.yaml\n"), "{}", output.out);
    assert!(
        output.out.contains("pip install pika") && output.out.ends_with("then: ferret explore\n"),
        "{}",
        output.out
    );
    let scenario = workspace.read("ferret.toml");
    assert!(!scenario.contains("s3cret") && !output.out.contains("s3cret"));
    assert!(workspace.read("ferret.env").contains("s3cret-of-mq"));
    assert_eq!(fs::metadata(workspace.path("ferret.env")).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(workspace.spawn(&["check"]).code, 0);

    workspace.write("ferret.toml", &with_examples(&scenario));
    let checked = workspace.spawn(&["check"]);
    assert!(checked.code == 0 && checked.out.contains("1 check"), "{}{}", checked.out, checked.err);
}

#[test]
fn the_result_with_images_is_valid_with_its_examples() {
    let workspace = project();
    let mounts = "
services: { api: { entrypoint: [], user: '5', working_dir: /app, volumes: ['.:/app:ro', 'a:/a', /b], configs: [c] } }
configs: { c: { content: 'password: s3cret-of-file' } }";
    workspace.write("compose.override.yaml", mounts);

    let output = workspace.spawn(&["init", "--images"]);
    assert_eq!(output.code, 0, "{}", output.err);
    assert!(output.out.contains("images     db, migrate, api, payments\n"), "{}", output.out);
    assert!(output.out.contains("docker compose build"), "{}", output.out);

    let scenario = with_examples(&workspace.read("ferret.toml"));
    assert!(!scenario.contains("s3cret"));
    ferret_scenario::Scenario::parse("ferret.toml", &scenario).unwrap();
}

#[test]
fn the_example_load_of_a_system_without_an_api_is_valid() {
    let compose = "services: { mq: { image: rabbitmq }, worker: { build: ., command: python3 app.py } }";
    let workspace = project();
    workspace.write("compose.yaml", compose);
    assert_eq!(workspace.spawn(&["init", "--host"]).code, 0);

    let scenario = with_examples(&workspace.read("ferret.toml"));
    assert!(scenario.contains("\npublish = "), "{scenario}");
    ferret_scenario::Scenario::parse("ferret.toml", &scenario).unwrap();
}

/// Removes the comment signs from the examples of a load and a check.
fn with_examples(scenario: &str) -> String {
    let (head, examples) = scenario.split_at(scenario.find("# [[load]]").expect("it has an example"));
    format!("{head}{}", format!("\n{examples}").replace("\n# A", "\n#A").replace("\n# ", "\n"))
}

#[test]
fn a_procfile_gives_a_valid_scenario_in_another_folder() {
    let workspace = Workspace::new(&[
        ("shop/Procfile", "release: python3 migrate.py\nweb: gunicorn -b :$PORT shop\nworker: celery -A shop worker"),
        ("shop/.env", "DATABASE_URL=postgres://shop:pw@localhost/shop\nCLOUDAMQP_URL=amqps://u:pw@mq.example.com/u"),
    ]);
    let output = workspace.spawn(&["init", "shop", "--out", "tests/shop"]);
    assert!(output.out.ends_with("then: ferret explore tests/shop.toml\n"), "{}{}", output.out, output.err);
    assert!(workspace.read("tests/shop.toml").contains(r#"variables = ["../shop/.env", "shop.env"]"#));
    assert_eq!(workspace.spawn(&["check", "tests/shop.toml"]).code, 0);
}

#[test]
fn nothing_is_written_if_one_name_is_taken() {
    for (taken, other) in [("ferret.toml", "ferret.env"), ("ferret.env", "ferret.toml")] {
        for is_link in [false, true] {
            let workspace = project();
            if is_link {
                symlink("missing", workspace.path(taken)).unwrap()
            } else {
                workspace.write(taken, "mine")
            }
            let output = workspace.spawn(&["init"]);
            assert!(output.code == 2 && output.err.contains(&format!("{taken} already exists")), "{}", output.err);
            assert!(is_link || workspace.read(taken) == "mine");
            assert!(!workspace.path(other).exists());
            assert_eq!(fs::read_dir(workspace.path("")).unwrap().count(), 5);
        }
    }
}

#[test]
fn it_runs_again_beside_its_own_secrets() {
    let workspace = project();
    assert_eq!(workspace.spawn(&["init"]).code, 0);
    fs::remove_file(workspace.path("ferret.toml")).unwrap();
    assert_eq!(workspace.spawn(&["init"]).code, 0);
}

#[test]
fn definitions_that_cannot_be_imported_are_left_out() {
    let compose = "services: { mq: { image: rabbitmq, volumes: ['./queues.json:/etc/rabbitmq/definitions.json'] } }";
    for (json, is_imported) in
        [(r#"{"queues": [{"name": "orders", "vhost": "/", "durable": true}]}"#, true), ("{", false)]
    {
        let workspace = Workspace::new(&[("compose.yaml", compose), ("queues.json", json)]);
        let output = workspace.spawn(&["init"]);
        assert_eq!(output.out.contains("queues.json cannot be imported"), !is_imported, "{}{}", output.out, output.err);
        assert_eq!(workspace.read("ferret.toml").contains("\ndefinitions = \"queues.json\""), is_imported);
        assert_eq!(workspace.spawn(&["check"]).code, 0);
    }
}

#[test]
fn an_invalid_project_exits_with_3() {
    let workspace = Workspace::new(&[("compose.yaml", "services:\n  api: [")]);
    let output = workspace.spawn(&["init"]);
    assert!(output.code == 3 && output.err.contains("compose.yaml:2: this is not valid YAML"), "{}", output.err);
    assert!(!workspace.path("ferret.toml").exists());
}

#[test]
fn commands_need_a_path_unless_the_default_scenario_exists() {
    let workspace = Workspace::new(&[]);
    let verbs = ["run", "explore", "check", "shrink", "live"];
    for verb in verbs {
        let output = workspace.spawn(&[verb]);
        assert!(output.code == 2 && output.err.contains("required arguments"), "{verb}: {}", output.err);
    }
    workspace.write("ferret.toml", "version = 1\n[run]\nunknown = 1");
    for verb in verbs {
        let output = workspace.spawn(&[verb]);
        assert!(output.code == 3 && output.err.contains("ferret.toml"), "{verb}: {}", output.err);
    }
}
