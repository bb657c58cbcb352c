//! Writes the generated steps and settings into the scenario text.

use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, Value};

use super::{
    Swarm, clients,
    draw::{Baseline, DrawnStep, GeneratedTimeline, millis, time},
};
use crate::Scenario;

/// The beginning of the comment above a drawn scenario. An empty line ends that comment.
const HEADING: &str = "# Drawn by the swarm";

/// The milliseconds that version 3 adds to a load. Many checks excuse a wait for 15 s after a fault or a command, and
/// then need 5 s to see one.
const CALM_END: u64 = 20_000;

/// Returns the text of a drawn scenario without its first comment. That has the path of the original, which depends on
/// the working folder. Returns any other text unchanged.
pub fn without_swarm_heading(text: &str) -> &str {
    match text.split_once("\n\n") {
        Some((heading, rest)) if heading.starts_with(HEADING) => rest,
        _ => text,
    }
}

/// Returns the scenario text with the generated values and without `[swarm]`. Comments and all other settings are
/// preserved.
pub(super) fn write(scenario: &Scenario, swarm: &Swarm, seed: u64, drawn: &GeneratedTimeline) -> String {
    write_with(scenario, swarm, seed, drawn, drawn.steps.iter().map(step_to_table).collect())
}

/// Like [`write`], if only steps were generated.
pub(super) fn write_steps(scenario: &Scenario, swarm: &Swarm, seed: u64, steps: Vec<InlineTable>) -> String {
    let settings = GeneratedTimeline { steps: Vec::new(), initial_nodes: None, spares: 0, baseline: None };
    write_with(scenario, &Swarm { clients: false, ..swarm.clone() }, seed, &settings, steps)
}

fn write_with(
    scenario: &Scenario,
    swarm: &Swarm,
    seed: u64,
    drawn: &GeneratedTimeline,
    steps: Vec<InlineTable>,
) -> String {
    let mut file: DocumentMut = scenario.text.parse().expect("it has been parsed before");
    file.remove("swarm");
    let count = steps.len();
    put_steps(&mut file, swarm.keeps, steps);
    // A stream refuses most of the habits that would be drawn.
    if swarm.clients && !scenario.has_streams() {
        let draw = if scenario.uses_rabbitmq() { clients::draw_for_rabbitmq } else { clients::draw };
        draw(scenario, seed).write(&mut file);
    }
    if swarm.ends_calm && scenario.uses_rabbitmq() && !scenario.has_processes() {
        file["run"]["duration"] = time(millis(scenario.run.duration) + CALM_END).into();
    }
    // Write command-line overrides into the file, so that it reproduces the run.
    file["run"]["client"] = scenario.run.client.name().into();
    if let Some(sabotage) = scenario.sabotage {
        file["sabotage"] = sabotage.name().into();
    }
    if let Some(initial_nodes) = drawn.initial_nodes {
        set_initial_nodes(&mut file, initial_nodes);
    }
    // Keep all spares that the file declares, even unused ones, so that their ids stay valid.
    let spares = drawn.spares.max(scenario.cluster.spares);
    if spares > 0 {
        let spares = i64::try_from(spares).expect("the node count fits in i64");
        file.entry("cluster").or_insert_with(|| Item::Table(Table::new()))["spares"] = spares.into();
    }
    let seeds = [("from", Value::from(i64::try_from(seed).unwrap_or(i64::MAX))), ("count", 1.into())];
    file["run"]["seeds"] = inline(seeds);
    if let Some(Baseline { latency, loss, duplicate, sync }) = &drawn.baseline {
        let share = |thousandths: u64| Value::from(thousandths as f64 / 1_000.0);
        let latency = format!("{}us..{}us", latency.start, latency.end);
        let net = [("latency", latency.into()), ("loss", share(*loss)), ("duplicate", share(*duplicate))];
        file["run"]["net"] = inline(net);
        // Replace only the fsync time. Keep the configured disk size and sector size.
        let disk = file["run"]["disk"].or_insert(inline([]));
        disk["sync"] = format!("{}us..{}us", sync.start, sync.end).into();
        disk.as_inline_table_mut().into_iter().for_each(InlineTable::fmt);
    }
    let expect = file.entry("expect").or_insert_with(|| Item::Table(Table::new()));
    if !swarm.keeps
        && let Some(expect) = expect.as_table_like_mut()
    {
        expect.remove("thresholds");
        expect.remove("sometimes");
    }
    let least = i64::try_from(scenario.expect.effective_faults.max(1)).unwrap_or(i64::MAX);
    expect["effective-faults"] = least.into();
    format!(
        "{HEADING} with seed {seed}: {} of {}.\n# The same run again, without the swarm: give this file to \
         `ferret run`.\n\n{}",
        match count {
            1 => "1 step".to_owned(),
            count => format!("{count} steps"),
        },
        scenario.path.replace('\n', " "),
        file.to_string().trim_start()
    )
}

/// Sets the initial cluster size and caps each queue's `group-size` at that size.
fn set_initial_nodes(file: &mut DocumentMut, initial_nodes: u64) {
    let initial_nodes = i64::try_from(initial_nodes).expect("the node count fits in i64");
    file["cluster"]["nodes"] = initial_nodes.into();
    let narrow = |size: Option<i64>| size.filter(|size| *size > initial_nodes).map(|_| Value::from(initial_nodes));
    match file.get_mut("queues") {
        Some(Item::ArrayOfTables(queues)) => {
            for queue in queues.iter_mut() {
                if let Some(size) = narrow(queue.get("group-size").and_then(Item::as_integer)) {
                    queue["group-size"] = size.into();
                }
            }
        }
        Some(Item::Value(Value::Array(queues))) => {
            for queue in queues.iter_mut().filter_map(Value::as_inline_table_mut) {
                if let Some(size) = narrow(queue.get("group-size").and_then(Value::as_integer)) {
                    queue.insert("group-size", size);
                }
            }
        }
        _ => unreachable!("a scenario has queues"),
    }
}

/// Adds `steps` to the timeline. Existing steps are removed unless `keep` is set.
pub(crate) fn put_steps(file: &mut DocumentMut, keep: bool, steps: Vec<InlineTable>) {
    let timeline = file.entry("timeline").or_insert_with(|| Item::Table(Table::new()));
    let own = if keep { timeline.get("steps").cloned() } else { None };
    let mut all = own.and_then(array).unwrap_or_else(Array::new);
    for step in steps {
        all.push(step);
    }
    for step in all.iter_mut() {
        step.decor_mut().set_prefix("\n  ");
        step.decor_mut().set_suffix("");
    }
    all.set_trailing_comma(true);
    all.set_trailing("\n");
    timeline["steps"] = all.into();
}

/// Converts either TOML syntax for an array of tables to an inline array.
fn array(item: Item) -> Option<Array> {
    match item {
        Item::ArrayOfTables(tables) => Some(tables.into_array()),
        Item::Value(Value::Array(array)) => Some(array),
        _ => None,
    }
}

/// Converts a generated step to an inline TOML table.
fn step_to_table(step: &DrawnStep) -> InlineTable {
    let mut table = InlineTable::new();
    table.extend(step.when.as_deref().map(|event| ("when", event)));
    table.insert(if step.when.is_some() { "delay" } else { "at" }, format!("{}ms", step.at).into());
    table.insert(step.kind, step.action.clone());
    // A rolling restart ends by itself and does not accept `for`.
    if let Some(lasts) = step.lasts
        && step.kind != "rolling-restart"
    {
        table.insert("for", format!("{lasts}ms").into());
    }
    table.insert("may-miss", true.into());
    table
}

fn inline<const N: usize>(keys: [(&str, Value); N]) -> Item {
    InlineTable::from_iter(keys).into()
}
