//! Writes the generated steps and settings into the scenario's file.

use std::time::Duration;

use toml_edit::{InlineTable, Value};

use super::{
    Swarm, clients,
    draw::{Baseline, DrawnStep, GeneratedTimeline},
};
use crate::{
    Scenario,
    scenario_file::{ScenarioFile, Section, integer},
};

/// The beginning of the comment above a drawn scenario. An empty line ends that comment.
const HEADING: &str = "# Drawn by the swarm";

/// The time that version 3 adds to a load. Many checks excuse a wait for 15 s after a fault or a command, and
/// then need 5 s to see one.
const CALM_END: Duration = Duration::from_secs(20);

/// Returns the text of a drawn scenario without its first comment. That has the path of the original, which depends on
/// the working folder. Returns any other text unchanged.
pub fn without_swarm_heading(text: &str) -> &str {
    match text.split_once("\n\n") {
        Some((heading, rest)) if heading.starts_with(HEADING) => rest,
        _ => text,
    }
}

/// Returns the scenario's file with the generated values and without `[swarm]`. Comments and all other settings are
/// preserved.
pub(super) fn write(scenario: &Scenario, swarm: &Swarm, seed: u64, drawn: &GeneratedTimeline) -> ScenarioFile {
    write_with(scenario, swarm, seed, drawn, drawn.steps.iter().map(step_to_table).collect())
}

/// Like [`write`], if only steps were generated.
pub(super) fn write_steps(scenario: &Scenario, swarm: &Swarm, seed: u64, steps: Vec<InlineTable>) -> ScenarioFile {
    let settings = GeneratedTimeline { steps: Vec::new(), initial_nodes: None, spares: 0, baseline: None };
    write_with(scenario, &Swarm { clients: false, ..swarm.clone() }, seed, &settings, steps)
}

fn write_with(
    scenario: &Scenario,
    swarm: &Swarm,
    seed: u64,
    drawn: &GeneratedTimeline,
    steps: Vec<InlineTable>,
) -> ScenarioFile {
    let mut file = scenario.file();
    file.remove_tables(&["swarm"]);
    let count = steps.len();
    if swarm.keeps {
        file.add_steps(steps);
    } else {
        file.set_steps(steps);
    }

    // A stream refuses most of the habits that would be drawn.
    if swarm.clients && !scenario.has_streams() {
        let draw = if scenario.uses_rabbitmq() { clients::draw_for_rabbitmq } else { clients::draw };
        draw(scenario, seed).write(&mut file);
    }
    if swarm.ends_calm && scenario.uses_rabbitmq() && !scenario.has_processes() {
        file.set_duration(scenario.run.duration + CALM_END);
    }

    // Write command-line overrides into the file, so that it reproduces the run.
    file.set_client(scenario.run.client);
    file.set_sabotage(scenario.sabotage);

    if let Some(initial_nodes) = drawn.initial_nodes {
        file.set_nodes(initial_nodes);
    }
    // Keep all spares that the file declares, even unused ones, so that their ids stay valid.
    let spares = drawn.spares.max(scenario.cluster.spares);
    if spares > 0 {
        file.set(Section::Cluster, "spares", integer(spares));
    }
    file.set_seed(seed);
    if let Some(baseline) = &drawn.baseline {
        set_baseline(&mut file, baseline);
    }

    if !swarm.keeps {
        file.remove(Section::Expect, &["thresholds", "sometimes"]);
    }
    file.set(Section::Expect, "effective-faults", integer(scenario.expect.effective_faults.max(1)));

    let steps = format!("{count} step{}", ferret_record::plural_ending(count as u64));
    let path = scenario.path.replace('\n', " ");
    file.set_heading(format!(
        "{HEADING} with seed {seed}: {steps} of {path}.\n# The same run again, without the swarm: give this file to \
         `ferret run`.\n\n"
    ));
    file
}

fn set_baseline(file: &mut ScenarioFile, Baseline { latency, loss, duplicate, sync }: &Baseline) {
    let share = |thousandths: u64| Value::from(thousandths as f64 / 1_000.0);
    let latency = format!("{}us..{}us", latency.start, latency.end);
    let net = [("latency", latency.into()), ("loss", share(*loss)), ("duplicate", share(*duplicate))];
    file.set(Section::Run, "net", InlineTable::from_iter(net));

    // Replace only the fsync time. Keep the configured disk size and sector size.
    let disk = file.section(Section::Run)["disk"].or_insert(InlineTable::new().into());
    disk["sync"] = format!("{}us..{}us", sync.start, sync.end).into();
    disk.as_inline_table_mut().into_iter().for_each(InlineTable::fmt);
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
