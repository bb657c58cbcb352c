//! Tests of what only an application in virtual time has: seeds, replay, and the limits of the supervisor.

use super::{CRASH_AFTER_ACK, Shop};

#[test]
#[ignore = "second tier: many runs"]
fn the_correct_application_passes_a_swarm_and_every_seed_repeats() {
    let line = "ferret run shop.toml --swarm --seeds 1..12 --verify-determinism";
    Shop::with("").expect(line, 0, "12 of them run twice without a difference");
}

#[test]
#[ignore = "second tier: many runs"]
fn the_demo_finds_shrinks_replays_and_verifies_the_fix() {
    let output = Shop::with("").run("ferret demo --application", 0);
    for text in ["was never billed", "→ 1 (", "reproduced to the byte", "the application's code has changed"] {
        assert!(output.contains(text), "{text}: {output}");
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_failure_can_be_explained_compared_exported_and_merged() {
    let shop = Shop::with_steps(CRASH_AFTER_ACK).replace("shop.py", "(\"MISTAKE\")", "('MISTAKE', 'ack-early')");
    for part in [1, 2] {
        shop.run(&format!("ferret run shop.toml --seeds 1..2 --partition slice:{part}/2 --out {part}"), 100);
    }
    shop.run("ferret merge 1 2", 100);
    assert_eq!(shop.record()["application"]["replayable"], true);
    shop.expect("ferret explain 1", 0, "order-2");
    shop.run("ferret diff 1 2", 0);
    shop.expect("ferret export 1 --format pcap --out export.pcap", 2, "starts no commands");
    shop.run("ferret export shop.toml --seed 1 --format pcap --out export.pcap", 0);
    for format in ["perfetto", "history", "events", "openmetrics"] {
        shop.run(&format!("ferret export 1 --format {format} --out export.{format}"), 0);
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn the_invariants_of_the_broker_are_checked_too() {
    let shop = Shop::with_steps("{ after = { confirmed = 3 }, power-loss = { node = 'all' }, for = '100ms' }");
    shop.run("ferret run shop.toml", 0);
    shop.expect("ferret run shop.toml --sabotage skip-sync", 100, "durability is violated");
}

#[test]
#[ignore = "second tier: real processes"]
fn state_outside_the_run_makes_a_failure_not_replayable() {
    let counter = "time.sleep(int(open('/proc/sys/kernel/random/uuid').read()[:3], 16) / 9000); main(sys";
    let shop = Shop::with_steps(CRASH_AFTER_ACK).replace("shop.py", "main(sys", counter);
    shop.expect("MISTAKE=ack-early ferret run shop.toml", 100, "The first difference");
    assert_eq!(shop.record()["application"]["replayable"], false);
    shop.run("ferret run shop.toml --verify-determinism", 103);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_busy_loop_ends_the_run_and_names_its_process() {
    let shop = Shop::with("[[processes]]\nname = 'spinner'\ncommand = ['sh', '-c', 'while :; do :; done']");
    shop.expect("ferret run shop.toml", 102, "spinner");
}

#[test]
#[ignore = "second tier: many runs"]
fn an_exploration_crashes_between_two_commits_that_follow_slow_work() {
    let shop = Shop::with("").replace("shop.py", "set(read(\"bills\"))", "set(read('seen'))").replace(
        "shop.py",
        "append(\"bills\", order)",
        "append('seen', order); os.sync(); append('bills', order); os.sync()",
    );
    shop.expect("ferret explore shop.toml --max-fail 1", 100, "before it finishes, billed-exactly-once fails");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_missing_ack_fails_and_a_crash_without_a_fault_is_reported_although_the_check_passes() {
    let unacked = Shop::with("").replace("shop.py", "MISTAKE != \"ack-early\"", "order != 'order-5'");
    // After 10 s of silence, the client reconnects and receives the order again.
    unacked.expect("ferret run shop.toml", 100, "1 message was redelivered again and again and never acked");
    let crashing = Shop::with("").replace("shop.py", "print(\"billed\", order)", "assert order != 'order-2'");
    crashing.expect(
        "ferret run shop.toml",
        0,
        "1 unexpected exit without a fault. At 0.3 s, billing exited with status 1",
    );
    assert!(!crashing.run("ferret run shop.toml", 0).contains("\\n"), "a traceback keeps its lines");
    assert!(!Shop::with("").run("ferret run shop.toml", 0).contains("warning"));
}

#[test]
#[ignore = "second tier: real processes"]
fn an_exit_after_a_fault_is_reported_with_its_output_under_a_restart_policy() {
    let shop = Shop::with_steps("{ after = { acked = 2 }, reset = { process = 'billing' } }");
    assert!(!shop.run("ferret run shop.toml", 0).contains("app-crashes"));
    let shop = shop.replace("shop.py", "print(\"reconnecting:\", error)", "sys.exit('giving up')");
    shop.expect("ferret run shop.toml", 0, "note app-crashes");
    shop.expect("ferret run shop.toml --verbose", 0, "billing exited with status 1. Its output: | billed order-1");
}

#[test]
#[ignore = "second tier: real processes"]
fn slow_work_needs_no_setting_and_the_fates_are_printed() {
    let slow_jobs = Shop::with("").replace("shop.py", "0.08", "30");
    let output = slow_jobs.run("ferret run shop.toml --verbose", 0);
    assert!(output.contains("5 publishes 5 acked by a consumer 0 lost") && !output.contains("warning"), "{output}");
    slow_jobs.expect("MISTAKE=ack-early ferret run shop.toml --seeds 1..2", 0, "5 acked by a consumer");
    let late = "[[processes]]\nname = 'late'\ncommand = ['sh', '-c', 'sleep 400; touch $FERRET_DATA/done']\n\
                [[checks]]\nname = 'done'\ncommand = ['test', '-e', '${FERRET_DATA}/done']";
    Shop::with(late).run("ferret run shop.toml", 0);
    let idle = "[[processes]]\nname = 'idle'\ncommand = ['sleep', '9999']";
    assert!(!Shop::with(idle).run("ferret run shop.toml", 0).contains("warning"));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_pause_of_a_publisher_or_a_slow_start_of_a_consumer_does_not_end_the_run() {
    let without_check = |shop: Shop| {
        shop.0.write("shop.toml", shop.0.read("shop.toml").split("[[checks]]").next().unwrap());
        shop
    };
    let pause = "time.sleep(20 if order == 'order-2' else 0)";
    without_check(Shop::with("").replace("shop.py", "time.sleep(0.1)", pause)).expect(
        "ferret run shop.toml",
        0,
        "5 acked",
    );
    let start = |wait| without_check(Shop::with("").replace("shop.py", "channel.consume()", wait));
    start("__import__('select').select([], [], [], 8); channel.consume()").expect("ferret run shop.toml", 0, "5 acked");
    start("time.sleep(9999)").expect("ferret run shop.toml", 0, "billing neither published nor received a message");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_fault_after_the_exit_of_a_command_does_not_count() {
    Shop::with("").run("ferret run builtin:live/first-node.toml -- python3 shop.py orders", 104);
}

#[test]
#[ignore = "second tier: many runs"]
fn shrinking_moves_a_crash_that_needed_a_backlog() {
    let shop = Shop::with_steps(
        "{ before = { delivered = 1, process = 'billing' }, kill = { process = 'billing' }, for = '1s' },
         { before = { delivered = 3, process = 'billing' }, kill = { process = 'billing' } }",
    );
    shop.expect("MISTAKE=ack-early ferret shrink shop.toml --seed 1", 100, "2 faults → 1");
}

#[test]
fn a_swarm_refuses_a_fault_that_it_never_draws_for_processes() {
    let with =
        |faults| Shop::with("").replace("shop.toml", "version = 1", &format!("version = 1\nswarm.faults = {faults}"));
    with("['kill', 'loss', 'nack']").run("ferret check shop.toml", 0);
    with("['kill', 'wipe']").expect("ferret check shop.toml", 3, "does not generate `wipe`");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_password_among_the_arguments_is_neither_printed_nor_stored() {
    for verb in ["run", "live"] {
        let shop = Shop::with("");
        shop.0.write("shop.toml", "version = 1\nname = 'shop'\nrun.duration = '1s'\ncluster.nodes = 1");
        let output = shop.run(&format!("ferret {verb} shop.toml -- false --password hunter22"), 100);
        let all = output + &shop.record().to_string();
        assert!(all.contains("--password PASSWORD") && !all.contains("hunter22"), "{all}");
    }
}
