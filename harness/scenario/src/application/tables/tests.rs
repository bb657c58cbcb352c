//! Tests of `[services]`, `[[load]]` and SQL checks.

use crate::{
    Scenario,
    application::{Ready, Restart, Role, with_command},
};

const HEAD: &str = "version = 1\nname = 's'\nrun.duration = '3s'\ncluster.nodes = 1\n";
const SHOP: &str = r#"
processes = [{ name = "api", command = ["api"], depends-on = ["db"] }]
checks = [{ name = "paid", sql = "select 1" }]
load = [
  { http = "post http://api:8000/users", headers = { Authorization = "Bearer sesame" } },
  { publish = { queue = "orders" }, body = "order-{n}", count = 4, depends-on = ["load-1"] },
]

[services]
db = { kind = "mysql", password = "sesame", init = ["init.sql"] }
pay = { kind = "http", port = 8080, routes = [{ request = "POST /charges", json = '{"id": {n}}' }] }
"#;

fn parse(tables: &str) -> Scenario {
    Scenario::parse("s.toml", &format!("{HEAD}{tables}")).unwrap()
}

#[test]
fn services_and_loads_become_processes() {
    let application = parse(SHOP).application;
    let [db, pay, api, users, orders] = &application.processes[..] else { panic!("{application:?}") };
    assert_eq!([db.port, pay.port, api.port], [Some(3306), Some(8080), None]);
    assert_eq!((db.role, db.restart), (Role::Helper, Restart::Always));
    assert_eq!(Vec::from_iter(db.setup.as_ref().unwrap().internal_option("--script")), ["init.sql"]);
    assert_eq!([&api.depends_on, &users.depends_on, &orders.depends_on], [&[0], &[2], &[3]]);
    assert!(matches!([&users.ready, &orders.ready], [Ready::Output(_), Ready::Started]));
    assert_eq!([api, users, orders].map(|process| process.is_simple_load()), [false, true, true]);
    assert_eq!(Vec::from_iter(orders.command.internal_option("--id")), ["order-{n}"]);
    assert_eq!(application.checks[0].command.internal_verb(), Some("query"));
}

#[test]
fn secrets_are_known_and_in_no_argument() {
    let application = parse(SHOP).application;
    assert!(application.commands().flat_map(|command| &command.words).all(|word| !word.contains("sesame")));
    for secret in ["sesame", "Bearer sesame"] {
        assert!(application.secrets.iter().any(|(value, _)| value == secret), "{secret}");
    }
}

#[test]
fn a_written_scenario_has_the_same_processes_and_checks() {
    let scenario = parse(SHOP);
    let again = Scenario::parse("s.toml", &scenario.to_toml()).unwrap().application;
    assert_eq!(again.processes, scenario.application.processes);
    assert_eq!(again.checks, scenario.application.checks);
}

#[test]
fn a_command_from_the_command_line_stays_the_last_process() {
    let text = with_command(&format!("{HEAD}{SHOP}"), &["worker".to_owned()], "/".as_ref());
    assert_eq!(Scenario::parse("s.toml", &text).unwrap().command_line().unwrap(), ["worker"]);
}

#[test]
fn each_mistake_is_reported_once() {
    let two = "services = { a = { kind = 'postgres' }, b = { kind = 'mysql' } }\n";
    for (tables, message) in [
        ("services.a = { kind = 'mongo' }", "unknown kind of service `mongo`"),
        ("services.a = { kind = 'redis', init = [] }", "`init` does not apply to the kind `redis`"),
        ("services.'a b' = { kind = 'redis' }", "`a b` is not a valid name for a process"),
        ("services.a = { kind = 'http', routes = [{ request = 'charges' }] }", "this route matches no request"),
        ("services.a = { kind = 'http', routes = [{ json = '{a}' }] }", "`json` is not valid JSON"),
        ("services.a.kind = 'redis'\nchecks = [{ name = 'c', sql = 'select 1' }]", "this query has no database"),
        (&format!("{two}checks = [{{ name = 'c', sql = 'x' }}]"), "this query has several possible databases"),
        (&format!("{two}checks = [{{ name = 'c', sql = 'x', service = 'd' }}]"), "unknown database `d`"),
        (&format!("{two}checks = [{{ name = 'c', sql = ' ', service = 'a' }}]"), "`sql` is empty"),
        (&format!("{two}checks = [{{ name = 'c' }}]"), "`checks` lacks `command`"),
        ("load = [{ count = 2 }]", "a load needs exactly one destination"),
        ("load = [{ http = 'POST /orders' }]", "this request is not valid"),
        ("load = [{ http = 'GET https://api/' }]", "this request is not valid"),
        ("load = [{ publish = { key = 'k' } }]", "`publish` has no destination"),
        ("load = [{ publish = { queue = 'q' }, count = 5, every = '1s' }]", "this load takes 4s"),
        ("load = [{ publish = { queue = 'q' }, depends-on = ['api'] }]", "unknown process `api`"),
    ] {
        let problems = Scenario::parse("s.toml", &format!("{HEAD}{tables}")).unwrap_err();
        assert_eq!(Vec::from_iter(problems.iter().map(|problem| &*problem.message)), [message], "{tables}");
    }
}
