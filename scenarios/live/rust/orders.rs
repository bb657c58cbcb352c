//! A test that injects its own fault: a confirmed order must survive the loss of the queue leader.
//!
//! ```sh
//! ferret live builtin:live/from-tests.toml -- cargo test --test orders
//! ```
//!
//! Copy this file to the `tests` directory of a package with these dev-dependencies: lapin, serde_json, tokio (features
//! macros and rt), ureq (feature json). Ferret sets AMQP_URLS and FERRET_URL.

use std::{env, time::Duration};

use lapin::{options::*, types::FieldTable, BasicProperties, Channel, Connection, ConnectionProperties};
use serde_json::{json, Value};

/// Calls Ferret's HTTP API: a POST with `step` as the body, or a GET if there is no step.
fn ferret(path: &str, step: Option<Value>) -> Value {
    let url = env::var("FERRET_URL").unwrap() + path;
    let answer = match step {
        Some(step) => ureq::post(url).send_json(step),
        None => ureq::get(url).call(),
    };
    answer.unwrap().body_mut().read_json().unwrap()
}

/// Opens a channel on the first node in AMQP_URLS that accepts a connection.
async fn channel() -> Channel {
    for url in env::var("AMQP_URLS").unwrap().split(',') {
        if let Ok(connection) = Connection::connect(url, ConnectionProperties::default()).await {
            return connection.create_channel().await.unwrap();
        }
    }
    panic!("no node answers");
}

#[tokio::test]
async fn an_order_outlives_the_node_that_took_it_and_nothing_is_lost() {
    let before = channel().await;
    let durable = QueueDeclareOptions { durable: true, ..Default::default() };
    before.queue_declare("orders".into(), durable, FieldTable::default()).await.unwrap();
    before.confirm_select(ConfirmSelectOptions::default()).await.unwrap();
    let order = BasicProperties::default().with_delivery_mode(2);
    let sent = before.basic_publish("".into(), "orders".into(), BasicPublishOptions::default(), b"two coffees", order);
    assert!(sent.await.unwrap().await.unwrap().is_ack());

    ferret("/faults", Some(json!({ "kill": { "node": "leader:orders" }, "for": "3s" })));

    let after = channel().await;
    let order = loop {
        if let Some(order) = after.basic_get("orders".into(), BasicGetOptions::default()).await.unwrap() {
            break order;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    assert_eq!(order.data, b"two coffees");
    order.ack(BasicAckOptions::default()).await.unwrap();

    let verdict = ferret("/verdict", None);
    assert_eq!(verdict["verdict"], "pass", "{}", verdict["reasons"]);
}
