//! Tests that exit code 0 means that nothing was lost, with the built-in clients. Each test has a near twin.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use serde_json::Value;

use crate::workspace::Workspace;

/// Returns the exit code and the output of `ferret run`.
fn run(keys: &str, options: &[&str]) -> (u8, String) {
    let workspace = Workspace::new(&[("s.toml", &format!("version = 1\nname = 's'\n{keys}"))]);
    workspace.spawn(["run", "s.toml"].iter().chain(options).copied()).unwrapped()
}

#[track_caller]
fn assert_result((code, output): (u8, String), expected: u8, text: &str) {
    assert!(code == expected && output.contains(text), "{code}: {output}");
}

const WIPED_QUEUE: &str = "
    cluster.nodes = 3
    run.duration = '2s'
    queues = [{ name = 'orders', group-size = 1 }, { name = 'other' }]
    publishers = [{ name = 'shop', queue = 'orders', rate = 5, messages = 3 }, { name = 'p', queue = 'other', rate = 5 }]
    consumers = [{ name = 'c', queue = 'other' }]
    timeline.steps = [{ at = '1s', for = '200ms', wipe = { node = 'leader:orders' } }]";

#[test]
fn a_wiped_queue_fails_until_the_scenario_names_it() {
    assert_result(run(WIPED_QUEUE, &[]), 100, r#"`fates.lost = ["orders"]`"#);
    assert_result(run(&format!("{WIPED_QUEUE}\nexpect.fates.lost = ['other']"), &[]), 100, "no-confirmed-loss");
    assert_result(run(&format!("{WIPED_QUEUE}\nexpect.fates.lost = ['orders']"), &[]), 0, "not recoverable");
}

#[test]
fn the_damage_of_one_raft_group_excuses_no_other() {
    let keys = "
        cluster.nodes = 3
        run.duration = '8s'
        expect.fates.lost = ['scratch']
        queues = [{ name = 'orders' }, { name = 'scratch', group-size = 1 }]
        publishers = [
            { name = 'shop', queue = 'orders', rate = 30, start = '2s' },
            { name = 'tmp', queue = 'scratch', rate = 5, messages = 1 },
        ]
        consumers = [{ name = 'billing', queue = 'orders' }]
        timeline.steps = [{ at = '1s', for = '200ms', wipe = { node = 'leader:scratch' } }]";
    assert_result(run(keys, &[]), 0, "pass");
    assert_result(run(keys, &["--sabotage", "restamp-entries"]), 100, "is violated");
}

#[test]
fn a_loss_that_only_warren_prevents_is_undecided_unless_the_user_asks_for_warren() {
    let keys = |kind: &str| {
        format!(
            "cluster.nodes = 3
             run.duration = '2s'
             queues = [{{ name = 'mails', type = '{kind}' }}]
             publishers = [{{ name = 'shop', queue = 'mails', rate = 5 }}]
             timeline.steps = [{{ at = '1s', for = '200ms', power-loss = {{ node = 'leader:mails' }} }}]"
        )
    };
    assert_result(run(&keys("classic"), &[]), 102, "--broker rabbitmq");
    assert_result(run(&keys("classic"), &["--broker", "warren"]), 0, "pass");
    assert_result(run(&keys("quorum"), &[]), 0, "pass");
}

#[test]
fn an_outage_is_measured_to_its_end_or_is_undecided() {
    let keys = |length: &str| {
        format!(
            "cluster.nodes = 3
             run.duration = '3s'
             queues = [{{ name = 'q' }}]
             publishers = [{{ name = 'shop', queue = 'q', rate = 5 }}]
             expect.thresholds = {{ 'unavailable.max' = '< 8s' }}
             timeline.steps = [{{ at = '1s', {length} kill = {{ node = 'majority' }} }}]"
        )
    };
    assert_result(run(&keys("for = '10s',"), &[]), 99, "unavailable.max is 1");
    assert_result(run(&keys("for = '3s',"), &[]), 0, "pass");
    assert_result(run(&keys(""), &[]), 102, "Give each step a length");
}

#[test]
fn a_dead_letter_waits_from_its_rejection() {
    let keys = "
        cluster = { nodes = 3, broker = 'warren' }
        run.duration = '8s'
        queues = [{ name = 'a', dead-letters = 'd' }, { name = 'd' }]
        publishers = [{ name = 'p', queue = 'a', rate = 20, node = 'n1' }]
        consumers = [{ name = 'r', queue = 'a', reject = 1.0, node = 'n1' }, { name = 'c', queue = 'd', node = 'n3' }]
        timeline.steps = [{ at = '2s', for = '4s', kill = { node = 'n3' } }]";
    assert_result(run(keys, &["--threshold", "delivery-outage.max < 4s"]), 99, "delivery-outage.max");
    assert_result(run(keys, &["--threshold", "delivery-outage.max < 5s"]), 0, "pass");
}

/// Draws a scenario on one node of RabbitMQ. Returns its keys, and whether its power loss destroys a confirmed message.
///
/// With seed 1, a power loss undoes every unsynced write. So a queue that does not sync loses the messages of the last
/// second, and has no victim if it was empty.
fn draw(rng: &mut Pcg64) -> (String, bool) {
    let [is_classic, skips_sync, has_dead_letters, is_busy] = [(); 4].map(|()| rng.random_bool(0.5));
    let skips_sync = skips_sync && !is_classic;

    // Every message of an idle queue has expired before the fault.
    let ttl = rng.random_range(1200..2000);
    let rule = match if is_busy { rng.random_range(0..3) } else { 0 } {
        0 => format!("ttl = '{ttl}ms'"),
        1 => format!("max-length = {}", rng.random_range(2..9)),
        _ => format!("max-length-bytes = '{}B'", rng.random_range(600..2000)),
    };
    let queues = if is_classic {
        format!("{{ name = 'q', type = 'classic', {rule} }}")
    } else if has_dead_letters {
        format!(
            "{{ name = 'q', ttl = '100ms', dead-letters = 'd', dead-letter-strategy = 'at-least-once' }}, {{ name = 'd', {rule} }}"
        )
    } else {
        format!("{{ name = 'q', {rule} }}")
    };

    let keys = format!(
        "{sabotage}
         cluster = {{ nodes = 1, broker = 'rabbitmq' }}
         run.duration = '12s'
         queues = [{queues}]
         publishers = [{{ name = 'p', queue = 'q', rate = {rate}, body = '64B..200B', until = '{until}s' }}]
         timeline.steps = [{{ at = '{at}ms', for = '500ms', power-loss = {{ node = 'n1' }} }}]",
        sabotage = if skips_sync && is_busy { "sabotage = 'skip-sync'" } else { "" },
        rate = rng.random_range(5..12),
        until = if is_busy { 12 } else { 1 },
        at = rng.random_range(6000..8000),
    );
    (keys, is_busy && (is_classic || skips_sync))
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn a_ttl_or_a_limit_hides_no_victim_and_fails_no_other_run_with_rabbitmq() {
    let count = std::env::var("FERRET_DRAWN").map_or(16, |count| count.parse().unwrap());
    let mut rng = Pcg64::seed_from_u64(1);
    let workspace = Workspace::new(&[]);
    let mut has_victims = BTreeMap::new();
    for number in 0..count {
        let (keys, has_victim) = draw(&mut rng);
        workspace.write(&format!("drawn/{number}.toml"), &format!("version = 1\nname = 's{number}'\n{keys}"));
        has_victims.insert(format!("s{number}"), has_victim);
    }

    let (_, output) = workspace.spawn(["run", "drawn", "--out", "out"]).unwrapped();
    let mut verdicts: BTreeMap<(bool, String), usize> = BTreeMap::new();
    for (name, has_victim) in has_victims {
        let record: Value = serde_json::from_str(&workspace.read(&format!("out/{name}/seed-1/run.json"))).unwrap();
        let verdict = record["verdict"].as_str().unwrap().to_owned();
        let wrong = if has_victim { "pass" } else { "violated" };
        assert_ne!(verdict, wrong, "{}\n{output}", record["scenario"]["text"]);
        *verdicts.entry((has_victim, verdict)).or_default() += 1;
    }

    println!("{verdicts:?}");
    let undecided: usize =
        verdicts.iter().filter(|((_, verdict), _)| verdict == "undecided").map(|(_, runs)| runs).sum();
    assert!(undecided * 20 <= count, "{verdicts:?}");
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn a_limit_in_bytes_counts_each_body_with_its_own_size_with_rabbitmq() {
    let keys = "
        cluster = { nodes = 1, broker = 'rabbitmq' }
        run.duration = '4s'
        queues = [{ name = 'mails', type = 'classic', max-length-bytes = '1MiB' }]
        publishers = [
            { name = 'small', queue = 'mails', rate = 10 },
            { name = 'large', queue = 'mails', rate = 1, messages = 1, body = '200KiB' },
        ]
        timeline.steps = [{ at = '3s', for = '1s', power-loss = { node = 'n1' } }]";
    assert_result(run(keys, &[]), 100, r#"`fates.lost = ["mails"]`"#);
    assert_result(run(&format!("{keys}\nexpect.fates.lost = ['mails']"), &[]), 0, "not recoverable");
}

#[test]
fn a_wrong_dead_letter_that_comes_back_is_not_lost() {
    let keys = "
        cluster.nodes = 3
        run.duration = '2s'
        queues = [{ name = 'work', dead-letters = 'wait' }, { name = 'wait', dead-letters = 'work', ttl = '100ms' }]
        publishers = [{ name = 'shop', queue = 'work', rate = 10 }]
        consumers = [{ name = 'worker', queue = 'work', requeue = 0.3 }]";
    assert_result(run(keys, &["--sabotage", "nack-drops"]), 100, "none lost");
    assert_result(run(keys, &[]), 0, "21 confirmed: 21 acked");
}

#[test]
fn the_printed_line_accepts_a_loss_by_automatic_acks() {
    let keys = "
        cluster.nodes = 1
        run.duration = '3s'
        queues = [{ name = 'q' }]
        publishers = [{ name = 'p', queue = 'q', rate = 20 }]
        consumers = [{ name = 'c', queue = 'q', ack = 'auto' }]
        timeline.steps = [
            { at = '500ms', for = '2s', slow-consumer = { client = 'c', poll = '300ms' } },
            { at = '2s', for = '500ms', client-crash = { client = 'c' } },
        ]";
    assert_result(run(keys, &[]), 100, r#"`fates.lost = ["q"]`"#);
    assert_result(run(&format!("{keys}\nexpect.fates.lost = ['q']"), &[]), 0, "pass");
}
