//! Tests of the long outages of servers, and of half-open and old connections.

use super::{BOTH, Shop};

const SCENARIO: &str = r#"version = 1
name = "shop"
run = { duration = "1s" }
cluster = { nodes = 1 }
services.mail = { kind = "http" }
processes = [{ name = "worker", command = ["python3", "-B", "worker.py"] }]
load = [{ publish = { queue = "orders", id = "m-{n}" }, body = "m-{n}", count = 2 }]
checks = [{ name = "all-sent", command = ["python3", "-B", "worker.py", "check"] }]
"#;

fn mailer(step: &str) -> Shop {
    let shop = Shop::with("");
    shop.0.write("shop.toml", &format!("{SCENARIO}timeline.steps = [{step}]"));
    shop.0.write("worker.py", include_str!("outages.py"));
    shop
}

#[test]
#[ignore = "second tier: real processes"]
fn an_outage_loses_a_message_that_is_acked_but_not_one_that_is_requeued_or_parked() {
    for fault in ["kill = { process = 'mail' }", "fail-request = {}"] {
        let shop = mailer(&format!("{{ before = {{ request = 2 }}, {fault}, for = '5min', max-retries = 15 }}"));
        shop.expect("ON_ERROR=ack ferret run shop.toml", 100, "m-2 was never sent");
        shop.expect("ON_ERROR=requeue ferret run shop.toml", 0, "a longer outage would drop 1 message");
        shop.expect("ON_ERROR=park ferret run shop.toml", 0, "dead-letter queue (errors)");
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_parked_message_does_not_excuse_a_lost_one() {
    let shop = mailer("{ before = { request = 1 }, kill = { process = 'mail' }, for = '30s' }");
    shop.expect("ON_ERROR=park ferret run shop.toml", 0, "The check also fails without the parked messages");

    // The check still fails without the parked message, so only the data shows the loss.
    let parks_first = shop.replace("worker.py", r#"== "park":"#, r#"== "park" and order == "m-1":"#);
    parks_first.expect("ON_ERROR=park ferret run shop.toml", 100, "PUT /mails/* to mail is missing for `/mails/m-2`");
}

#[test]
#[ignore = "second tier: many runs"]
fn an_exploration_does_not_end_an_outage_before_the_delivery_limit() {
    mailer("").expect("ON_ERROR=requeue ferret explore shop.toml --max-fail 1", 100, "mail is down for 30s");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_stall_that_is_aimed_at_a_delivery_holds_its_job() {
    let shop =
        mailer("{ after = { delivered = 2 }, disk-stall = { process = 'worker' }, for = '2s', outlasts-load = true }")
            .replace(
                "worker.py",
                "        if not send(order):",
                "        open('job', 'w').close()\n        if not send(order):",
            );
    shop.run("ferret run shop.toml", 0);
    assert_eq!(shop.record()["faults"][0]["effect"], "held 1 file operation");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_broker_keeps_the_exclusive_queue_and_the_delivery_of_a_half_open_connection() {
    let fault = "reset = { process = 'worker', side = 'client' }, for = '2s', outlasts-load = true";
    let shop = mailer(&format!("{{ after = {{ delivered = 1 }}, {fault} }}"));
    for verb in BOTH {
        shop.run(&format!("LOCK=1 ferret {verb} shop.toml"), 0);
        let record = shop.record();
        assert_eq!(record["faults"][0]["effect"], "left 1 connection half open");

        let channel_close = "unexpected method 00140028";
        assert!(record["application"]["processes"].to_string().contains(channel_close), "{verb}");
    }
}

#[test]
#[ignore = "second tier: many runs"]
fn an_exploration_finds_retries_that_end_after_a_minute_as_one_cause() {
    let output = mailer("").run("ON_ERROR=ack PAUSE=60 ferret explore shop.toml", 100);
    for text in ["failed at: 2 points", "long kill server", "long fail-request", "retry or requeue"] {
        assert!(output.contains(text), "{text}: {output}");
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_delay_beyond_the_load_lets_a_fault_meet_an_old_connection() {
    let shop = mailer(
        "{ after = { confirmed = 1 }, pause = { process = 'load' }, for = '8s', outlasts-load = true },
         { after = { confirmed = 1 }, delay = '7s', refuse = {}, for = '2s', outlasts-load = true }",
    );
    shop.run("ferret run shop.toml", 0);
    let [paused, cut] = [0, 1].map(|step| shop.record()["faults"][step]["began_ns"].as_u64().unwrap());
    assert!(cut - paused > 6_000_000_000);
}
