//! Compares the tables of queues that the manual prints with the table of a real run of the example.

use std::{collections::BTreeMap, fs};

use crate::{manual::pages, style::workspace_root, workspace::Workspace};

/// The first column of every table.
const FIRST_FAILURE: &str = "kill";

/// The verdict of each queue in each failure.
type Verdicts<'a> = BTreeMap<(&'a str, &'a str), &'a str>;

/// Reads each row: a heading that begins with the queue's name, a line of failures, and a line of verdicts.
fn verdicts(text: &str) -> Verdicts<'_> {
    let mut found = Verdicts::new();
    let mut queue = "";
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let is_heading = line.starts_with("  ") && !line.starts_with("   ") && line.contains(" (");
        if is_heading {
            queue = words[0];
        } else if words.first() == Some(&FIRST_FAILURE) && words.len() > 1 {
            let cells = lines.next().unwrap_or_default().split_whitespace();
            found.extend(words.into_iter().map(|failure| (queue, failure)).zip(cells));
        }
    }
    found
}

/// Returns the blocks of output that have a table, each with its page. A tutorial's test runs its own commands.
fn printed_tables() -> Vec<(String, String)> {
    let mut tables = Vec::new();
    for (path, text) in pages() {
        let blocks = text.split("```").skip(1).step_by(2);
        let with_table = blocks.filter(|block| block.starts_with("text") && !verdicts(block).is_empty());
        tables.extend(with_table.map(|block| (path.display().to_string(), block.to_owned())));
    }
    tables
}

#[test]
fn each_cell_of_the_guide_is_read() {
    let tables = printed_tables();
    let (_, table) = tables.iter().find(|(page, _)| page.ends_with("your-queues.md")).expect("the guide has a table");

    let cells = verdicts(table);
    assert_eq!(cells.len(), 16);
    assert_eq!(cells[&("emails", "power-loss")], "loses");
    assert_eq!(cells[&("orders.dead", "power-loss")], "ok");
}

#[test]
#[ignore = "needs RABBITMQ_HOME with 4.2.5"]
fn each_printed_table_has_the_verdicts_of_a_real_run_with_rabbitmq() {
    let example = workspace_root().join("scenarios/rabbitmq/example");
    let [definitions, conf] =
        ["definitions.json", "rabbitmq.conf"].map(|name| fs::read_to_string(example.join(name)).unwrap());
    let workspace = Workspace::new(&[("definitions.json", &definitions), ("rabbitmq.conf", &conf)]);
    let files = ["--definitions", "definitions.json", "--rabbitmq-conf", "rabbitmq.conf"];
    let output = workspace.spawn(["gate", "builtin:rabbitmq", "--verbose"].into_iter().chain(files));
    let real = verdicts(&output.out);

    for (page, table) in printed_tables() {
        for (cell, printed) in verdicts(&table) {
            assert_eq!(real.get(&cell), Some(&printed), "{page} has another verdict for {cell:?}:\n{}", output.out);
        }
    }
}
