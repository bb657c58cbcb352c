//! Tests of the readers that need no server.

mod folders;
mod protocols;

use ferret_analysis::outcome::Row;
use proptest::{prelude::*, test_runner::RngSeed};
use serde_json::{Value, json};

use super::{
    Settings, is_store_program, pattern, rows_of_text,
    server::{Engine, database_prefix},
};

#[test]
fn a_pattern_replaces_ids_and_keeps_names() {
    assert_eq!(pattern::of_key("seen:17"), "seen:*");
    assert_eq!(pattern::of_key("celery-task-meta-ba07ea5f-face-460b-beef-1ed082e550c4"), "celery-task-meta-*");
    assert_eq!(pattern::of_key("session:kQzXbWmR"), "session:*");
    assert_eq!(pattern::of_key("orderTotalsByDay:café"), "orderTotalsByDay:café");
    assert_eq!(pattern::of_file("2026-01-01/m-17.mp3"), "*/m-*.mp3");
    assert_eq!(pattern::of_route("/v1/orders/o-17/refund"), "/v1/orders/*/refund");
}

#[test]
fn a_database_is_named_only_if_there_is_another() {
    assert_eq!(database_prefix("shop", &["postgres", "shop"], "postgres"), "");
    assert_eq!(database_prefix("postgres", &["postgres", "shop"], "postgres"), "postgres.");
    assert_eq!(database_prefix("shop", &["bank", "shop"], "postgres"), "shop.");
}

#[test]
fn a_server_is_a_store_and_its_client_is_not() {
    assert!(is_store_program("/usr/bin/redis-check-rdb".as_ref()));
    assert!(!is_store_program("/usr/bin/redis-cli".as_ref()));
}

#[test]
fn text_is_divided_by_its_form() {
    assert_eq!(show(&rows_of_text("a\nb")), "line=a; line=b");
    assert_eq!(show(&rows_of_text(r#"["a", {"b": 1}]"#)), r#"value=a; value={"b":1}"#);
    assert_eq!(show(&rows_of_text(r#"{"a": {"b": [1, 2]}}"#)), "field=a.b value=1; field=a.b value=2");
    assert_eq!(show(&rows_of_text("{\"a\":1}\n")), r#"line={"a":1}"#);
    assert_eq!(show(&rows_of_text("")), "");
}

#[test]
fn logins_come_from_words_urls_and_variables() {
    for command in [
        json!({"words": ["sh", "-c", "setup --username=shop --password 'p@w'; run"]}),
        json!({"env": {"URL": "mysql+pymysql://shop:p%40w@db/orders"}}),
        json!({"env": {"URL": "jdbc:mysql://db/orders?user=shop&password=p@w"}}),
        json!({"env": {"DSN": "shop:p@w@tcp(db)/orders"}}),
        json!({"env": {"DB_USER": "shop", "DB_PASSWORD": "p@w"}}),
    ] {
        assert!(logins(&command).contains(&"shop:p@w".to_owned()), "{command}");
    }
    assert_eq!(logins(&json!({"env": {"URL": "amqp://shop:secret@broker"}})), ["root:"]);
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn no_text_causes_a_panic(text in r#"(INFO|mysql://|--user|[-aF1é:@%=/.*"{}\[\] \n]){0,40}"#) {
        pattern::of_file(&text);
        pattern::of_route(&text);
        rows_of_text(&text);
        logins(&json!({"words": [text]}));
    }
}

fn seeded() -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
}

fn logins(command: &Value) -> Vec<String> {
    let settings: Settings = serde_json::from_value(json!([command])).unwrap();
    settings.logins("db", Engine::Mysql).iter().map(|login| format!("{}:{}", login.user, login.password)).collect()
}

fn show(rows: &[Row]) -> String {
    let cells = rows.iter().map(|row| Vec::from_iter(row.iter().map(|(column, value)| format!("{column}={value}"))));
    Vec::from_iter(cells.map(|cells| cells.join(" "))).join("; ")
}
