//! Tests of budgets, parts and live output. A budget that is not kept makes its test hang.

use ferret_reports::ExplorationRecord;

use super::Shop;

const EXPLORE: &str = "MISTAKE=ack-early ferret explore shop.toml";
const ENDLESS_START: &str = "
[[processes]]
name = 'slow'
command = ['python3', '-c', 'while True: sum(range(10 ** 6)); print(\"migrating\")']
ready = { output = 'never' }
";

/// Reads an exploration without the names of its folders, and without its effort.
fn findings(shop: &Shop, out: &str) -> ExplorationRecord {
    let mut record: ExplorationRecord =
        serde_json::from_str(&shop.0.read(&format!("{out}/exploration.json"))).expect("the record is valid");
    record.points.iter_mut().for_each(|point| point.folder.clear());
    // Each part makes its own references and confirmations.
    assert!(record.runs.take() > Some(record.points.len() as u64) && record.simulated_seconds.take() > Some(0.0));
    record.causes.iter_mut().for_each(|cause| cause.reproduce.clear());
    record.warnings.iter_mut().for_each(|warning| warning.reproduce.clear());
    record
}

#[test]
#[ignore = "second tier: makes many runs"]
fn merged_parts_equal_the_whole_exploration_and_other_parts_are_refused() {
    let shop = Shop::with("env = { DB_PASSWORD = 'hunter2secret' }").replace("shop.toml", "nodes = 3", "nodes = 1");
    shop.run(&format!("{EXPLORE} --jobs 3 --out whole"), 100);
    for part in 1..=2 {
        shop.run(&format!("{EXPLORE} --jobs 1 --partition slice:{part}/2 --out parts/{part}; true"), 0);
    }

    let output = shop.run("ferret merge parts/2 parts/1 --out merged", 100);
    assert_eq!(findings(&shop, "merged"), findings(&shop, "whole"));
    let saved = output.split(' ').find(|word| word.starts_with("merged/") && word.ends_with("drawn.toml"));
    shop.expect(
        &format!("MISTAKE=ack-early ferret run {}", saved.expect("a cause has a command")),
        100,
        "never billed",
    );

    shop.expect("ferret merge parts/1", 5, "there is no slice:2/2");
    shop.expect("ferret merge parts/1 parts/2 parts/1", 5, "both hold slice:1/2");
    shop.expect("ferret merge parts/1 whole", 5, "whole is not an output of");

    // A part without points passes.
    shop.run(&format!("{EXPLORE} --partition slice:999/999 --out empty"), 0);
    shop.expect("ferret merge parts/1 empty", 5, "the numbers of parts differ");
    shop.run("cp parts/1/exploration-part.json parts/2", 0);
    shop.expect("ferret merge parts/1 parts/2", 5, "were modified");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_budget_interrupts_a_start_that_never_ends() {
    let shop = Shop::with(ENDLESS_START);
    shop.expect("ferret explore shop.toml --budget 0.5", 5, "incomplete");
    shop.expect("ferret run shop.toml --budget 0.5", 5, "the budget is spent");
    shop.expect("ferret run shop.toml --swarm --seeds 1.. --budget 0.5", 5, "no run was made");

    shop.0.write("gate.toml", "version = 1\nname = 'g'\n[[explore]]\nscenarios = ['shop.toml']\nbudget = '1s'\n");
    shop.run("ferret gate gate.toml", 5);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_process_that_fails_at_its_start_ends_the_run_at_once() {
    let shop = Shop::with("[[processes]]\nname = 'broken'\ncommand = ['sh', '-c', 'echo no such table; exit 3']");
    let shop = shop.replace("shop.toml", "\"2s\"", "'100s'").replace("shop.py", "\"5\"", "'9999'");
    shop.expect("ferret run shop.toml", 100, "no such table");
    let record = shop.record();
    assert!(record["virtual_seconds"].as_f64().unwrap() < 10.0, "{}", record["virtual_seconds"]);
    assert!(record["application"]["stacks"].as_array().is_none_or(Vec::is_empty));

    // The load is over before the sixth failure.
    let shop = Shop::with("[[processes]]\nname = 'broken'\ncommand = ['false']\nrestart = 'always'");
    shop.run("ferret run shop.toml", 100);
    let invariants = shop.record()["invariants"].as_array().cloned().unwrap();
    let check = invariants.iter().find(|result| result["name"] == "billed-exactly-once").unwrap();
    assert_eq!(check["verdict"], "undecided");

    // A failure that does not decide the verdict lets the run continue.
    let shop =
        Shop::with("[[processes]]\nname = 'broken'\ncommand = ['false']\n[expect]\nfindings.app-command = 'warn'");
    shop.run("ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn live_output_is_masked_and_does_not_change_the_trace() {
    let shop = Shop::with(
        "[[processes]]\nname = 'talker'\nrole = 'job'\ncommand = ['sh', '-c', 'echo with $DB_PASSWORD']\n\
         env = { DB_PASSWORD = 'hunter2secret' }",
    );
    assert!(!shop.run("ferret run shop.toml", 0).contains("talker |"));
    let trace = shop.record()["trace_hash"].clone();

    let output = shop.run("ferret run shop.toml --show-output", 0);
    assert!(output.contains("talker | with"), "{output}");
    assert!(!output.contains("hunter2secret"), "{output}");
    assert_eq!(shop.record()["trace_hash"], trace);
}
