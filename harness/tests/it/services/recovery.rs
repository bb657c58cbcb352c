//! Tests of long faults, of faults during a recovery, and of the searches that combine them.

use serde_json::Value;

use super::{BOTH, Shop};

fn effects(record: &Value) -> Vec<&str> {
    record["faults"].as_array().unwrap().iter().map(|fault| fault["effect"].as_str().unwrap()).collect()
}

#[test]
#[ignore = "second tier: real processes"]
fn the_correct_application_passes_the_faults_of_balancers_brokers_and_deploys() {
    let shop = Shop::with_steps(
        "{ before = { published = 1 }, nack = { process = 'orders' }, for = '900ms' },
         { after = { confirmed = 2 }, refuse = { process = 'orders' }, for = '600ms', outlasts-load = true },
         { after = { confirmed = 4 }, close-on-accept = { process = 'orders' }, for = '600ms', outlasts-load = true },
         { after = { confirmed = 6 }, forget = { process = 'orders' }, for = '1s', outlasts-load = true },
         { before = { frame = 2, name = 'connection.tune', process = 'orders' }, reset = { process = 'orders' } },
         { after = { delivered = 1 }, consumer-timeout = { process = 'billing' } },
         { after = { acked = 7 }, deploy = { process = 'billing' } }",
    );
    for verb in BOTH {
        shop.run(&format!("ORDERS=10 ferret {verb} shop.toml"), 0);
        let record = shop.record();
        let effects = effects(&record).join("; ");
        for effect in ["publishes", "cut or refused", "forgot 1 connection", "closed 1 channel", "replaced billing"] {
            assert!(effects.contains(effect), "{verb}: {effects}");
        }
        assert!(record["application"]["processes"][0].to_string().contains("Connection refused"), "{verb}");
        assert_eq!(record["application"]["processes"][2]["name"], "billing-new");
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_fault_has_its_length_unless_it_may_miss_and_a_crash_loop_slows_down_meanwhile() {
    let run = |key: &str| {
        let step = format!("{{ at = '100ms', refuse = {{ process = 'billing' }}, for = '5min'{key} }}");
        let shop = Shop::with_steps(&step).replace("shop.py", "print(\"reconnecting:\", error)", "raise");
        shop.run("ferret run shop.toml", 0);
        let record = shop.record();
        let lives = record["application"]["processes"][1]["lives"].as_array().unwrap();
        let started = lives.last().unwrap()["from_ns"].as_u64().unwrap();
        (started / 1_000_000_000, lives.len() < 30)
    };
    assert_eq!([run(", may-miss = true"), run("")], [(2, true), (300, true)]);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_stalled_disk_delays_the_ack_in_virtual_time_and_is_refused_in_a_live_run() {
    let step = "{ after = { delivered = 2 }, disk-stall = { process = 'billing' }, for = '8s', outlasts-load = true }";
    let shop = Shop::with_steps(step);
    shop.run("ferret run shop.toml", 0);
    let output = shop.record()["application"]["processes"][1]["output"].take();
    let is_second_bill = |line: &&Value| line.to_string().contains("billed order-2");
    let billed = output.as_array().unwrap().iter().find(is_second_bill).unwrap()["at_ns"].as_u64().unwrap();
    assert_eq!(billed / 1_000_000_000, 8);
    assert_eq!(effects(&shop.record()), ["held 1 file operation"]);
    shop.expect("ferret live shop.toml", 2, "disk-stall");
}

#[test]
#[ignore = "second tier: many runs"]
fn an_exploration_finds_a_retry_limit_and_a_missing_timeout_as_two_causes() {
    let shop = Shop::with("")
        .replace("amqp.py", "self.socket.settimeout(10)", "")
        .replace("shop.py", "    while True:\n        try:", "    for _ in range(60):\n        try:")
        .replace("shop.toml", "restart = \"on-failure\"", "")
        .replace("shop.toml", "[[processes]]", "[application]\nunexplored = ['second cut']\n[[processes]]");
    let output = shop.run("ferret explore shop.toml --verbose", 100);
    for text in [
        "If orders publishes to orders and the broker is unreachable for 30s, billed-exactly-once fails",
        "the network forgets the connection as soon as it is idle, billed-exactly-once fails",
        "not tested: second reset, because of `unexplored`",
    ] {
        assert!(output.contains(text), "{text}: {output}");
    }
    let exploration: Value = serde_json::from_str(&shop.result("exploration.json")).unwrap();
    assert_eq!(exploration["causes"].as_array().unwrap().len(), 2, "{output}");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_stored_seed_keeps_the_steps_with_which_it_was_stored() {
    let steps = |swarm: &str, stored: &str| {
        let shop = Shop::with(&format!("[swarm]\n{swarm}"));
        shop.0.write("regressions/shop.seeds", &format!("version = 1\nseeds = [{stored}]"));
        shop.run("ferret run shop.toml --seed 1", 0);
        let drawn = shop.result("shop/seed-1/drawn.toml");
        Vec::from_iter(drawn.lines().filter(|line| line.contains("may-miss")).map(str::to_owned))
    };
    let first = steps("version = 1", "");
    let aimed = steps("", "{ seed = 1, aimed = true }");
    assert_eq!(steps("", "{ seed = 1 }"), first);
    assert_eq!(steps("", ""), aimed);
    assert_ne!(first, aimed);
}

#[test]
#[ignore = "second tier: real processes"]
fn attempts_to_connect_that_a_black_hole_has_stalled_are_no_burst() {
    let step = "{ after = { acked = 2 }, black-hole = { process = 'billing' }, for = '10min', outlasts-load = true }";
    Shop::with_steps(step).run("ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_consumer_that_never_detects_a_forgotten_connection_fails_although_no_message_is_left() {
    let step = "{ after = { acked = 5 }, forget = { process = 'billing' }, for = '1min', outlasts-load = true }";
    let shop = Shop::with_steps(step);
    shop.run("ferret run shop.toml", 0);
    let shop = shop.replace("amqp.py", "self.socket.settimeout(10)", "");
    shop.expect("ferret run shop.toml", 100, "Turn heartbeats on");
}
