//! Tests that a loss of an application does not pass because it could be innocent. Each test has a near twin.

use super::Shop;

const SINK: &str =
    "{ name = 'sink', command = ['python3', '-B', 'doubts.py', 'sink'], ready = { consumes = 'sales' } }";

fn scenario(keys: &str) -> Shop {
    let shop = Shop::with("");
    shop.0.write("doubts.py", include_str!("doubts.py"));
    shop.0.write("s.toml", &format!("version = 1\nname = 's'\ncluster.nodes = 3\n{keys}"));
    shop
}

fn publisher(program: &str, keys: &str) -> Shop {
    scenario(&format!(
        "run.duration = '3s'
         processes = [{SINK}, {{ name = 'shop', command = ['python3', '-B', 'doubts.py', '{program}'], depends-on = ['sink'] }}]
         {keys}"
    ))
}

fn worker(program: &str, keys: &str) -> Shop {
    scenario(&format!(
        "processes = [{{ name = 'worker', command = ['python3', '-B', 'doubts.py', '{program}'], restart = 'always' }}]
         {keys}"
    ))
}

#[test]
#[ignore = "second tier: real processes"]
fn neither_an_equal_body_nor_an_unrelated_check_excuses_a_missing_retry() {
    for checks in ["", "checks = [{ name = 'unrelated', command = ['true'] }]"] {
        let steps = "timeline.steps = [{ before = { published = 1 }, nack = { process = 'shop' } }]";
        let shop = publisher("shop", &format!("{steps}\n{checks}"));
        shop.expect("MISTAKE=no-retry ferret run s.toml", 100, "app-retries");
        shop.run("ferret run s.toml", 0);
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_publisher_that_stays_away_fails_also_in_a_short_load() {
    let shop = publisher("shop", "timeline.steps = [{ at = '750ms', reset = { process = 'shop' } }]");
    shop.expect("MISTAKE=stays-away ferret run s.toml", 100, "shop");
    shop.run("ferret run s.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_job_with_an_automatic_ack_is_lost_however_long_it_takes() {
    let killed_after = |delay: &str| {
        let keys = format!(
            "run.duration = '15s'
             load = [{{ publish = {{ queue = 'sales' }}, body = 'sale-{{n}}', count = 3, every = '5s' }}]
             timeline.steps = [{{ after = {{ delivered = 2 }}, delay = '{delay}', kill = {{ process = 'worker' }} }}]"
        );
        worker("slow_worker", &keys)
    };
    killed_after("2s").expect("ferret run s.toml", 100, "app-acks");
    killed_after("3500ms").run("ferret run s.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_power_loss_undoes_the_unsynced_writes_to_a_shared_mapping() {
    let shop = worker(
        "mapped_worker",
        "run.duration = '5s'
         load = [{ publish = { queue = 'sales' }, body = 'sale-{n}', count = 4 }]
         timeline.steps = [{ after = { acked = 2 }, for = '1s', power-loss = { process = 'worker' } }]",
    );
    shop.expect("MISTAKE=no-sync ferret run s.toml", 100, "paid.txt");
    shop.run("ferret run s.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_withheld_confirm_stalls_only_a_publisher_without_a_timeout() {
    let step = "{ before = { published = 2 }, delay-publish.process = 'shop', for = '10min', outlasts-load = true }";
    let shop = publisher("patient_shop", &format!("timeline.steps = [{step}]"));
    shop.expect("MISTAKE=no-timeout ferret run s.toml", 0, "app-stalls");
    assert!(!shop.run("ferret run s.toml", 0).contains("app-stalls"));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_message_that_will_expire_in_its_error_queue_is_not_parked() {
    let shop = worker(
        "parking_worker",
        "run.duration = '3s'
         load = [{ publish = { queue = 'sales' }, body = 'sale-{n}', count = 3 }]
         timeline.steps = [{ before = { acked = 2 }, lose-ack = { process = 'worker' } }]",
    );
    shop.expect("MISTAKE=ttl ferret run s.toml", 0, "warning app-drops");
    assert!(!shop.run("ferret run s.toml", 0).contains("app-drops"));
}
