//! Tests that skipped idle time and a skipped shutdown change no verdict, and that late work is seen.

use super::Shop;

const SCENARIO: &str = r#"version = 1
name = "shop"
run = { duration = "1s" }
cluster = { nodes = 1 }
services.jobs = { kind = "http" }
processes = [{ name = "worker", command = ["python3", "-B", "worker.py"], restart = "always" }]
load = [{ publish = { queue = "orders", id = "m-{n}" }, body = "m-{n}", count = 2 }]
timeline.steps = [{ after = { acked = 1 }, kill = { process = "worker" } }]
expect.findings.app-effects = "fail"
"#;
const CHECK: &str = r#"checks = [{ name = "billed", command = ["python3", "-B", "worker.py", "check"] }]"#;
const SHORTCUTS: &str = "application.shortcuts = true";
const SKIPPED: &str = "Ferret skipped time";

fn shop(lines: &[&str]) -> Shop {
    let shop = Shop::with("");
    shop.0.write("shop.toml", &format!("{SCENARIO}{}", lines.join("\n")));
    shop.0.write("worker.py", include_str!("shortcuts.py"));
    shop
}

/// The crash loses the first order, which these tests are not about.
fn checked_shop(setting: &str) -> Shop {
    shop(&[CHECK, setting]).replace("shop.toml", "\"fail\"", "\"off\"")
}

fn has_recorded(shop: &Shop, text: &str) -> bool {
    shop.record()["application"].to_string().contains(text)
}

#[test]
#[ignore = "second tier: real processes"]
fn a_long_wait_skips_time_and_still_sees_a_late_timer() {
    for (setting, skips) in [("", true), ("application.shortcuts = false", false)] {
        let shop = checked_shop(setting);
        shop.run("STORE=clock ferret run shop.toml --verify-determinism", 0);
        assert_eq!(has_recorded(&shop, SKIPPED), skips, "{setting}");
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_failure_that_only_skipped_time_causes_is_replaced_by_its_repetition() {
    checked_shop(SHORTCUTS).run("STORE=ticks ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn an_application_that_polls_has_more_than_ten_minutes_for_its_work() {
    checked_shop("").run("STORE=polling ferret run shop.toml", 0);
    checked_shop("").expect("STORE=exit ferret run shop.toml", 100, "nothing was billed");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_polling_publisher_gets_time_for_a_second_retry() {
    const RELAY: &str = "
import time, urllib.request
from amqp import Channel
call = Channel.call
Channel.call = lambda self, kind, *rest: kind == 85 or call(self, kind, *rest)  # No confirms.
for queue in 'orders', 'parked', 'orders':
    channel = Channel(queue)
    channel.expect = lambda *_: None
    channel.publish(queue)
    for _ in range(20):
        time.sleep(30)
        urllib.request.urlopen('http://jobs/due').read()
";
    let shop = checked_shop("expect.findings.app-confirms = 'off'")
        .replace(
            "shop.toml",
            "processes = [",
            "processes = [{ name = 'relay', command = ['python3', '-B', 'relay.py'] }, ",
        )
        .replace("shop.toml", "load =", "# load =")
        .replace("shop.toml", "after = { acked = 1 }", "before = { published = 1 }")
        .replace("shop.toml", "kill = { process = \"worker\" }", "reset = { process = 'relay' }");
    shop.0.write("relay.py", RELAY);
    shop.run("STORE=polling ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn the_shutdown_is_skipped_only_if_it_stores_nothing() {
    let shop = shop(&[SHORTCUTS]);
    shop.run("STORE=now ferret run shop.toml", 0);
    assert!(!has_recorded(&shop, "shutting down"));

    shop.expect("STORE=exit ferret run shop.toml", 100, "m-1");
    assert!(has_recorded(&shop, "shutting down"));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_lost_publish_that_is_made_again_is_undecided_if_some_data_cannot_be_compared() {
    const RELAY: &str = "
import time
from amqp import Channel
call = Channel.call
Channel.call = lambda self, kind, *rest: kind == 85 or call(self, kind, *rest)  # No confirms.
for attempt in 'ab':
    channel = Channel('orders')
    channel.expect = lambda *_: time.sleep(1)
    channel.publish(attempt)
    try:
        del channel.expect
        channel.call(60, 10, bytes(7))
        break
    except OSError:
        pass
";
    // The failed dump leaves the run undecided, also with a check.
    for (checks, code, text) in [(CHECK, 102, "warning app-confirms"), ("", 102, "warning app-confirms")] {
        let shop = shop(&[checks, "application.dumps.unreadable = ['false']"])
            .replace(
                "shop.toml",
                "processes = [",
                "processes = [{ name = 'relay', command = ['python3', '-B', 'relay.py'], restart = 'on-failure' }, ",
            )
            .replace("shop.toml", "after = { acked = 1 }", "before = { published = 1, process = 'relay' }")
            .replace("shop.toml", "kill = { process = \"worker\" }", "reset = { process = 'relay' }")
            .replace("shop.toml", "\"fail\"", "\"warn\"")
            .replace("worker.py", "pending.add(order)", "pending.add(len(order))");
        shop.0.write("relay.py", RELAY);
        shop.expect("STORE=now ferret run shop.toml", code, text);
    }
}
