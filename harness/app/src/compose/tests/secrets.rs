//! No literal secret reaches the scenario, and each value stays the same.

use ferret_scenario::text::variables::{EnvFile, interpolate};

use super::{Converted, convert};

pub(super) fn with_keys(keys: &str) -> Converted {
    let compose = format!("services:\n  a:\n    build: .\n    {keys}");
    convert(&[("compose.yaml", &compose), ("Dockerfile", "FROM a\nRUN pip install -i https://u:hunter@pypi x\nCMD a")])
}

/// Returns the value that a process gets for the text `written`.
pub(super) fn expand(converted: &Converted, written: &str) -> String {
    let file = EnvFile::parse(converted.output.secrets.as_deref().unwrap_or_default()).unwrap();
    let values = file.resolve(&|_| None).unwrap();
    interpolate(written, &|name| values.get(name).cloned()).unwrap()
}

#[test]
fn a_secret_in_a_variable_is_moved() {
    for (name, value) in [
        ("DB_PASSWORD", "hunter"),
        ("DB_PASS", "hunter"),
        ("app.db.psw", "hunter"),
        ("STRIPE_KEY", "hunter"),
        ("SHOP_AUTH", "hunter"),
        ("SLACK_WEBHOOK_URL", "https://example.com/hunter"),
        ("Jwt__Secret", "hunter 'two' \"x\" \\"),
        ("DB_PASSWORD", "${P:-hunter}"),
        ("X", "${DB_PASSWORD:-hunter}"),
        ("X", "amqp://${U}:hunter@mq/a,amqp://u:hun@ter#hunter@mq2"),
        ("X", "${URL:-redis://:hunter@cache}"),
        ("X", "Host=db;Password=hunter;Port=1"),
        ("X", "jdbc:postgresql://db/a?user=u&password=hunter"),
        ("X", "u:hunter@tcp(db)/a"),
        ("X", "a=b,Authorization=Basic hunter"),
        ("X", "X-Api-Key: hunter"),
        ("X", r#"{"Authorization": "Token hunter"}"#),
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-team=hunter"),
        ("X", r#"{"password": "hunter"}"#),
        ("X", "-Xmx1g -Ddb.password=hunter"),
    ] {
        let converted = with_keys(&format!("environment: {{ {name}: {} }}", serde_json::Value::from(value)));
        assert!(!converted.output.scenario.contains("hunter"), "{}", converted.output.scenario);
        let written = converted.get(&format!("processes/a/env/{name}")).unwrap().as_str().unwrap();
        assert_eq!(expand(&converted, written), interpolate(value, &|_| None).unwrap());
    }
}

#[test]
fn a_value_is_moved_unless_it_is_plainly_harmless() {
    for (name, value) in [
        ("STRIPE", "hunter0123456789abcdef"),
        ("LOGIN", "hunter"),
        ("DB_LOGIN", "hunter"),
        ("PARTNER", "blue hunter at dawn"),
        ("PARTNER", "${P:-hunter}"),
        ("PARTNER", "${P}-hunter"),
        ("QUEUE", "orders-hunter7Kq92pLm4"),
        ("CHAT_URL", "https://chat.invalid/in/hunter"),
        ("HOOK", "https://hunter7k2q9x4z.hooks.invalid"),
        ("SIGNING", "k8v!2z@q(hunter&p)r9*t5y"),
        ("MAPS_URL", "http://maps/route?k=hunter"),
        ("MAPS_URL", "http://maps/hunter7Kq92pLm4/route"),
        ("JAVA_OPTS", "-Xmx1g -Dlicense=hunter"),
        ("X", "Host=a;Login=hunter"),
        ("X", r#"{"partner": "hunter"}"#),
    ] {
        let converted = with_keys(&format!("environment: {{ {name}: {} }}", serde_json::Value::from(value)));
        assert!(!converted.output.scenario.contains("hunter"), "{}", converted.output.scenario);
        let written = converted.get(&format!("processes/a/env/{name}")).unwrap().as_str().unwrap();
        assert_eq!(expand(&converted, written), interpolate(value, &|_| None).unwrap());
    }
}

#[test]
fn a_moved_value_that_may_be_a_name_gets_no_secret_name() {
    let converted = with_keys("environment: [INPUT=orders]");
    converted.expect("processes/a/env", "{ INPUT = '${INPUT_VALUE}' }");
}

#[test]
fn numbers_names_and_addresses_stay_in_the_scenario() {
    for variable in [
        "PREFETCH=20",
        "TIMEOUT=30s",
        "ORDERS_QUEUE=orders.v2",
        "QUEUE_IN=${INPUT:-orders}",
        "LOG=debug",
        "PEER=a:8000",
        "API=http://api:8000/payment_intents",
        "API=https://api.example.com/v1",
        "DATABASE_URL=postgres://shop@db/shop?sslmode=disable",
        "JAVA_OPTS=-Xmx1g -Dspring.profiles.active=cloud",
        "STORE=/var/lib/shop",
    ] {
        let converted = with_keys(&format!("environment: [{}]", serde_json::Value::from(variable)));
        assert_eq!(converted.output.secrets, None, "{variable}");
    }
}

#[test]
fn a_secret_in_a_command_is_moved() {
    for command in [
        "run --password hunter",
        "run --api-key=hunter",
        "run --partner hunter7Kq92pLm4",
        "run --phrase=green-hunter-eats-fast --queue orders-of-the-night",
        "run --sig 'k8v!2z@q(hunter&p)r9*t5y'",
        "redis-cli -a hunter ping",
        "mysqladmin -phunter ping",
        "curl -u a:hunter b",
        "sh -c 'PGPASSWORD=hunter psql && redis-cli -a \"hunter hunter\"; curl -H \"Authorization: Bearer hunter\"'",
    ] {
        let converted = with_keys(&format!("command: >-\n      {command}"));
        assert!(!converted.output.scenario.contains("hunter"), "{}", converted.output.scenario);
        assert!(converted.output.secrets.unwrap().contains("hunter"));
    }
}

#[test]
fn a_distinct_secret_is_also_replaced_where_nothing_marks_it() {
    let converted = with_keys("command: login me hunter2\n    environment: [PASSWORD=hunter2]");
    converted.expect("processes/a/command", "['login', 'me', '${PASSWORD}']");
}

#[test]
fn a_new_variable_does_not_change_an_existing_reference() {
    let converted = with_keys("environment: [A=$PASSWORD, PASSWORD=hunter]");
    converted.expect("processes/a/env", "{ A = '${PASSWORD}', PASSWORD = '${PASSWORD_2}' }");
}

#[test]
fn other_values_stay_in_the_scenario() {
    let variables =
        "[ROUTING_KEY=a, TOKEN_URL=http://a:1/b, ALLOW_EMPTY_PASSWORD=yes, BYPASS=a, X=amqp://guest:guest@a]";
    let converted = with_keys(&format!("command: sh -c 'run --password $$P -p 80'\n    environment: {variables}"));
    assert_eq!(converted.output.secrets, None);
}
