//! Tests of `power-loss` for processes, with the application in `scenarios/services/power-loss`.

use super::Shop;
use crate::workspace::Workspace;

fn example(scenario: &str) -> Shop {
    Shop(Workspace::new(&[
        ("shop.toml", scenario),
        ("shop.py", include_str!("../../../scenarios/services/power-loss/shop.py")),
        ("stores.py", include_str!("../../../scenarios/services/power-loss/stores.py")),
        ("amqp.py", include_str!("../../../scenarios/services/demo/amqp.py")),
    ]))
}

const FILE: &str = include_str!("../../../scenarios/services/power-loss/file.toml");
const SQLITE: &str = include_str!("../../../scenarios/services/power-loss/sqlite.toml");

#[test]
#[ignore = "second tier: real processes"]
fn an_unsynced_file_survives_a_kill_and_only_a_synced_one_survives_a_power_loss() {
    let shop = example(FILE);
    shop.run("ferret run shop.toml --seeds 1..4", 0);
    shop.expect("MISTAKE=no-fsync ferret run shop.toml", 100, "order-1 was never billed");
    assert!(shop.result("power-loss-file/seed-1/run.json").contains("undid 27 unsynced bytes and 1 file operation"));
    shop.expect("ferret live shop.toml", 2, "power-loss");
    shop.replace("shop.toml", "power-loss = {", "kill = {").run("MISTAKE=no-fsync ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn sqlite_loses_the_commits_that_it_has_not_synced() {
    let shop = example(SQLITE);
    shop.run("ferret run shop.toml --seeds 1..4", 0);
    shop.expect("MISTAKE=no-fsync ferret run shop.toml", 100, "order-1 was never billed");
    shop.expect("MISTAKE=rollback-journal ferret run shop.toml", 100, "order-3 was never billed");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_power_loss_covers_the_own_folder_and_names_the_shared_files_that_it_keeps() {
    let shop = example(FILE).replace("stores.py", "DATA = Path(os.environ[\"FERRET_DATA\"])", "DATA = Path.cwd()");
    shop.expect("MISTAKE=no-fsync ferret run shop.toml", 100, "all-billed");
    let reader = "time.sleep(0.2); Store().orders()";
    let shop = example(FILE).replace("shop.py", "time.sleep(0.2)", reader);
    shop.expect("MISTAKE=no-fsync ferret run shop.toml", 0, "files of billing that are shared with orders");
}

#[test]
#[ignore = "second tier: many runs"]
fn an_exploration_finds_a_missing_fsync() {
    let shop = example(FILE).replace("shop.toml", "depends-on", "faults = false\ndepends-on");
    let output = shop.run("MISTAKE=no-fsync ferret explore shop.toml", 100);
    for text in ["and then billing loses power, all-billed fails", "usual fix: Make each write durable"] {
        assert!(output.contains(text), "{text}: {output}");
    }
}

#[test]
#[ignore = "second tier: many runs"]
fn an_exploration_names_the_reader_that_keeps_a_file_from_losing_power() {
    let shop = example(FILE).replace("shop.py", "time.sleep(0.2)", "time.sleep(0.2); Store().orders()");
    shop.expect(
        "MISTAKE=no-fsync ferret explore shop.toml --verbose",
        0,
        "a power loss of billing and orders, because",
    );
}
