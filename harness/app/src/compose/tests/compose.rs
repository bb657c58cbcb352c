//! The rules of the Compose specification.

use super::{Request, convert, convert_with, error, try_convert};

const DOCKERFILE: (&str, &str) = ("Dockerfile", "FROM python:3\nWORKDIR /app\nCOPY . .\nCMD [\"serve\"]");

const SHOP: &str = r#"
x-app: &app
  build: .
  environment: &env
    BROKER_URL: amqp://shop:${MQ_PASSWORD}@mq:5672/shop
    DATABASE_URL: postgres://shop:s3cret@db/shop
services:
  mq:
    image: rabbitmq:4-management
    environment: [RABBITMQ_DEFAULT_USER=shop, "RABBITMQ_DEFAULT_PASS=${MQ_PASSWORD}", RABBITMQ_DEFAULT_VHOST=shop]
  db:
    image: postgres:17
    environment: { POSTGRES_USER: shop, POSTGRES_PASSWORD: s3cret }
    volumes: [./db:/docker-entrypoint-initdb.d, data:/var/lib/postgresql/data]
  migrate:
    <<: *app
    command: python migrate.py
  api:
    <<: *app
    ports: ["80:8000"]
    user: nobody
    depends_on:
      db: { condition: service_healthy }
      migrate: { condition: service_completed_successfully }
    healthcheck:
      test: [
        "CMD", "curl", "-f", "http://localhost:8000/health"
      ]
  worker:
    <<: *app
    command: celery -A shop worker -c ${THREADS:-2}
    restart: unless-stopped
    deploy: { replicas: 2 }
    environment:
      <<: *env
      PAYMENTS_URL: http://payments:8080
  payments: { image: wiremock/wiremock }
  jaeger: { image: jaegertracing/all-in-one }
"#;

fn shop() -> Vec<(&'static str, &'static str)> {
    vec![
        ("compose.yaml", SHOP),
        (".env", "MQ_PASSWORD=wörd\n"),
        (
            "Dockerfile",
            "FROM python:3\nWORKDIR /app\nCOPY . .\nRUN pip install \\\n  -r requirements.txt\nCMD gunicorn shop\n",
        ),
        ("migrate.py", ""),
        ("db/1.sql", ""),
    ]
}

#[test]
fn a_typical_project() {
    insta::assert_snapshot!(convert(&shop()).output.scenario);
}

#[test]
fn files_read_alike_in_each_encoding() {
    let encodings: [fn(&str) -> Vec<u8>; 4] = [
        |text| format!("\u{feff}{text}").into_bytes(),
        |text| text.replace('\n', "\r\n").into_bytes(),
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    let procfile =
        vec![("Procfile", "web: serve\nworker: work\n"), (".env", "REDIS_URL=redis://:wörd@cache\nPORT=80\n")];
    for project in [shop(), procfile] {
        let clean = convert(&project).output;
        for encode in encodings {
            let files: Vec<(&str, Vec<u8>)> = project.iter().map(|(name, text)| (*name, encode(text))).collect();
            let output = try_convert(&files, Request::default()).unwrap();
            assert_eq!((&output.scenario, &output.secrets), (&clean.scenario, &clean.secrets));
        }
    }
}

#[test]
fn an_override_file_merges_replaces_and_resets() {
    let base = "
services:
  a: { build: ., command: [one, two], environment: [A=1, B=1, C=1, D=1], ports: ['1:1'], restart: always, env_file: a.env }
  b: { build: . }";
    let over = "
services:
  a:
    command: [three]
    environment: { B: 2, C: !reset null, D: }
    ports: !override ['2:2']
    restart: !reset null
    env_file: [b.env]
  b: !reset null";
    let files = [("compose.yaml", base), ("compose.override.yaml", over), DOCKERFILE, ("a.env", ""), ("b.env", "")];
    let converted = convert(&files);
    converted.expect(
        "processes",
        r#"[{ name = "a", command = ["three"], port = 2, restart = "on-failure", env-file = ["a.env", "b.env"], env = { A = "1", B = "2" } }]"#,
    );
    let alone = convert_with(&files, Request { files: vec!["compose.yaml".into()], ..Request::default() });
    alone.expect("processes/a/command", r#"["one", "two"]"#);
}

#[test]
fn the_env_file_can_select_files_and_profiles() {
    let files = [
        (".env", "COMPOSE_FILE=a.yml:b.yml\nCOMPOSE_PROFILES=x"),
        ("a.yml", "services: { a: { build: ., profiles: [x] } }"),
        ("b.yml", "services: { b: { build: ., profiles: [y] }, c: { build: ., scale: 0 } }"),
        DOCKERFILE,
    ];
    let converted = convert(&files);
    assert_eq!(converted.output.processes, ["a"]);
    converted.expect_note("b", "--profile y");
    let with = |profile: &str| try_convert(&files, Request { profiles: vec![profile.into()], ..Request::default() });
    assert_eq!(with("y").unwrap().processes, ["b"]);
    assert_eq!(with("*").unwrap().processes, ["a", "b"]);
    assert!(with("other").unwrap_err().to_string().contains("known here: x, y"));
}

#[test]
fn extended_and_included_files_keep_their_own_folders_and_variables() {
    let converted = convert(&[
        (
            "compose.yaml",
            "include: [b/compose.yaml]\nservices:\n  a: { extends: { file: a/base.yaml, service: two }, environment: [C=3] }",
        ),
        (
            "a/base.yaml",
            "services:\n  one: { build: ., environment: { A: 1, C: 1 } }\n  two: { extends: one, environment: [B=2] }",
        ),
        ("a/Dockerfile", DOCKERFILE.1),
        ("b/compose.yaml", "services: { b: { build: ., scale: '${COUNT}', environment: [COUNT] } }"),
        ("b/.env", "COUNT=3"),
        ("b/Dockerfile", DOCKERFILE.1),
    ]);
    converted.expect("processes/a/folder", "'a'");
    converted.expect("processes/a/env", "{ A = '1', B = '2', C = '3' }");
    converted.expect("processes/b/folder", "'b'");
    converted.expect("processes/b/count", "3");
    converted.expect("processes/b/env", "{ COUNT = '${COUNT}' }");
    converted.expect("application/variables", "['b/.env']");
}

#[test]
fn values_are_what_compose_passes_on() {
    let environment =
        "{ A: True, B: 1.10, C: 010, D: yes, E: '1.10', F: $$x, G: $H, I: '${J:?why}', K: !!str 1.10, L: '' }";
    let converted = convert(&[
        ("compose.yaml", &format!("services: {{ a: {{ build: ., environment: {environment} }} }}")),
        DOCKERFILE,
    ]);
    let expected = "{ A = 'true', B = '1.1', C = '8', D = 'yes', E = '1.10', F = '$$x', G = '${H}', I = '${J:?why}', K = '1.10', L = '' }";
    converted.expect("processes/a/env", expected);
    converted.expect_note("", "Not set: H, J.");
}

#[test]
fn commands_are_split_as_compose_splits_them() {
    for (written, command, env) in [
        (r#"run 'a b' "c \"d\"" e\ f '' #g"#, r##"["run", "a b", 'c "d"', "e f", "", "#g"]"##, ""),
        ("run a && run b", "['run', 'a']", ""),
        ("run $ONE", "['run', '${ONE}']", ""),
        ("run ${LEVEL:-info}", "['run', '${LEVEL}']", "{ LEVEL = '${LEVEL:-info}' }"),
        ("run ${ONE:-1} ${ONE:-2}", "['run', '${ONE}', '${ARG_ONE}']", "{ ONE = '${ONE:-1}', ARG_ONE = '${ONE:-2}' }"),
        ("run $TWO", "['sh', '-c', 'exec run ${TWO}']", ""),
        ("sh -c 'run $${ONE} $${ONE}x $ONE'", "['sh', '-c', 'run $ONE ${ONE-}x ${ONE}']", ""),
    ] {
        let compose = format!("services:\n  a:\n    build: .\n    command: >-\n      {written}");
        let converted = convert(&[("compose.yaml", &compose), (".env", "ONE=1\nTWO=-a -b"), DOCKERFILE]);
        converted.expect("processes/a/command", command);
        converted.expect("processes/a/env", env);
    }
}

#[test]
fn each_name_of_a_service_resolves() {
    let compose = "
services:
  n1: { build: ., container_name: first, networks: { back: { aliases: [any] } }, links: ['w:other'] }
  w: { build: ., scale: 2, hostname: any, extra_hosts: ['host.docker.internal:host-gateway'] }
  w-1: { build: ., depends_on: [n1] }";
    let converted = convert(&[("compose.yaml", compose), DOCKERFILE]);
    assert_eq!(converted.output.processes, ["n1_2", "w", "w-1_2"]);
    converted.expect("hosts", "{ first = ['n1_2'], any = ['n1_2', 'w'], other = ['w'], 'host.docker.internal' = [] }");
    converted.expect("processes/n1_2/depends-on", "['w']");
    converted.expect("processes/w-1_2/depends-on", "['n1_2']");
    converted.expect_note("n1", "`n1` is taken");
}

#[test]
fn a_missing_env_file_is_named_unless_it_is_optional() {
    let compose = "services: { a: { build: ., env_file: [a.env, { path: b.env, required: false }, { path: c.env, format: raw }] } }";
    let converted = convert(&[("compose.yaml", compose), ("a.env.example", ""), ("c.env", "A='$b'"), DOCKERFILE]);
    converted.expect("processes/a/env-file", "['a.env']");
    converted.expect("processes/a/env", r#"{ A = "'$$b'" }"#);
    converted.expect_note("a", "Copy a.env.example to it");
}

#[test]
fn a_mistake_is_reported_with_its_place() {
    for (compose, expected) in [
        ("", "compose.yaml: there are no `services`"),
        ("web:\n  image: a", "compose.yaml: there are no `services`"),
        ("- a", "compose.yaml:1: expected lines of the form"),
        ("services:\n  a: {", "compose.yaml:2: this is not valid YAML"),
        ("services:\n  a: { image: a }\n  a: { image: b }", "compose.yaml:3: the key `a` occurs twice"),
        ("services:\n  a: { restart: always }", "compose.yaml:2: the service `a` has neither"),
        (
            "services:\n  api: { image: a }\n  b: { image: b, depends_on: [apy] }",
            "compose.yaml:3: there is no service `apy`; did you mean `api`?",
        ),
        (
            "services:\n  a: { build: ., depends_on: [b] }\n  b: { build: ., depends_on: [a] }",
            "compose.yaml: `depends_on` forms a cycle",
        ),
        ("services:\n  a: { extends: a }", "compose.yaml:2: `extends` forms a cycle"),
        ("include: [compose.yaml]", "compose.yaml:1: `include` forms a cycle"),
        ("include: [other.yaml]", "other.yaml: cannot read it"),
        ("services: &a { a: *a }", "compose.yaml:1: `an alias` forms a cycle"),
        ("services:\n  a:\n    image: ${A", "compose.yaml:3: a `${` has no closing"),
        ("services:\n  a: { image: a, command: run \"a }", "compose.yaml:2: a command has a quote"),
        ("services:\n  a: { build: { target: b } }", "Dockerfile: the Dockerfile has no stage `b`"),
    ] {
        let message = error(&[("compose.yaml", compose), DOCKERFILE]);
        assert!(message.starts_with(expected), "{message}");
    }
    assert!(error(&[]).contains("this folder has no compose.yaml"));
}

#[test]
fn input_that_expands_without_bound_is_refused() {
    let level = |n: usize| format!("x{n}: &x{n} [{}]\n", format!("*x{},", n - 1).repeat(9));
    let aliases = format!("x0: &x0 [a]\n{}", (1..30).map(level).collect::<String>());
    let chain = (1..100).map(|n| format!("x{n}: &x{n} [*x{}]\n", n - 1)).collect::<String>();
    let doubling = format!("FROM a\nENV A=aaaa\n{}", "ENV A=$A$A\n".repeat(60));
    for (compose, expected) in [
        (aliases, "expand to more than 64 MiB"),
        (format!("x0: &x0 a\n{chain}"), "nested more than 64 deep"),
        ("- ".repeat(100_000), "nested more than 64 deep"),
        ("#".repeat(5 << 20), "more than 4 MiB"),
        ("services: { a: { build: . } }".to_owned(), "expand to more than 1 MiB"),
    ] {
        let message = error(&[("compose.yaml", &compose), ("Dockerfile", &doubling)]);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_folder_that_only_the_container_has_gets_a_note() {
    let compose = "services: { api: { build: ., environment: { LOG_DIR: /no-such-folder, URL_PATH: /orders } } }";
    let converted = convert(&[("compose.yaml", compose), ("Dockerfile", "FROM node\nCMD [\"node\"]")]);
    converted.expect_note("api", "LOG_DIR has a path that this machine lacks");
    assert!(!converted.output.scenario.contains("URL_PATH has"));
}

#[test]
fn a_misspelt_key_a_missing_script_and_an_outside_url_get_notes() {
    let compose = "services:
  db: { image: postgres, enviroment: { A: b }, volumes: ['./int.sql:/docker-entrypoint-initdb.d/1.sql'] }
  api: { build: ., environment: { SMS_URL: 'https://sms.example' } }";
    let converted = convert(&[("compose.yaml", compose), ("Dockerfile", "FROM node\nCMD [\"node\"]")]);
    converted.expect_note("db", "Did you mean `environment`?");
    converted.expect_note("db", "int.sql does not exist");
    converted.expect_note("api", "A URL in SMS_URL names a server outside");
}

#[test]
fn the_name_of_the_project_is_a_variable() {
    let services = "services: { a: { build: ., environment: ['A=${B:-$COMPOSE_PROJECT_NAME}'] } }";
    for (top, env, name) in
        [("", "", "shop"), ("name: My.Store", "", "mystore"), ("name: a", "COMPOSE_PROJECT_NAME=b", "b")]
    {
        let converted = convert(&[("compose.yaml", &format!("{top}\n{services}")), (".env", env), DOCKERFILE]);
        converted.expect("processes/a/env/A", &format!("'${{B:-{name}}}'"));
    }
}

#[test]
fn a_file_overrides_the_services_that_it_includes() {
    let converted = convert(&[
        ("compose.yaml", "include: [db.yaml]\nservices: { db: { environment: [POSTGRES_DB=new] } }"),
        ("db.yaml", "services: { db: { image: postgres, environment: [POSTGRES_DB=old, POSTGRES_USER=u] } }"),
    ]);
    converted.expect("services/db", "{ kind = 'postgres', user = 'u', database = 'new' }");
}

#[test]
fn a_health_check_is_required_only_if_a_service_waits_for_it() {
    for (condition, required) in [("service_healthy", ""), ("service_started", "false")] {
        let compose = format!(
            "services:\n  a: {{ build: ., healthcheck: {{ test: ping }} }}\n  \
             b: {{ build: ., depends_on: {{ a: {{ condition: {condition} }} }} }}"
        );
        convert(&[("compose.yaml", &compose), ("Dockerfile", "FROM a\nCMD a")])
            .expect("processes/a/ready/required", required);
    }
}

#[test]
fn a_download_at_the_start_gets_a_note() {
    let converted = convert(&[
        ("compose.yaml", "services:\n  a: { build: . }\n  b: { build: ., command: sh -c 'npm ci && npm start' }"),
        ("Dockerfile", "FROM a\nCOPY start.sh /\nCMD /start.sh"),
        ("start.sh", "# npm ci\npython -m pip -q install pika"),
    ]);
    converted.expect_note("a", "`pip install` may download");
    converted.expect_note("b", "`npm ci` may download");
}

#[test]
fn a_mount_beside_the_code_does_not_decide_the_folder() {
    let converted = convert(&[
        ("compose.yaml", "services:\n  a: { build: ., volumes: ['./docker/seed:/app/seed'] }"),
        ("Dockerfile", "FROM a\nWORKDIR /app\nCOPY src /app/src\nCMD a"),
        ("src/a.py", ""),
        ("docker/seed/a.txt", ""),
    ]);
    converted.expect("processes/a/folder", "");
}
