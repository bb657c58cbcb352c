//! `ferret diff`: shows the first event at which two runs diverge, and how their metrics differ.

use std::path::PathBuf;

use clap::Args;
use ferret_engine::reading;
use ferret_events::History;
use ferret_record::RunResult;
use ferret_reports::{Difference, Divergence, ThresholdResult, WitnessEvent, grouped};
use ferret_scenario::Metric;
use ferret_search::explain::Narrator;

use crate::{
    error::CommandResult,
    exit_status::Exit,
    files::run_folder::RunFolder,
    runner::{
        interrupt::Interrupt,
        loader::{LoadedRun, Loader},
        simulate::Simulate,
    },
    terminal::{outcome::verdict_name, streams::Streams},
};

const EXAMPLES: &str = "\
Examples:
  ferret run my.toml --seed 3 --out good && ferret run my.toml --seed 4 --out bad
  ferret diff good bad
      Shows the first event at which a passing and a failing seed diverge, the events before it,
      and the changes in verdicts, counts, latencies and fault effects.
  ferret diff yesterday/my/seed-7 target/ferret/latest/my/seed-7
      The same seed before and after a change of the code. Virtual time is exact: there is no
      noise, so every difference is caused by the code change.

RUN is a folder written by `ferret run`, with run.json and history.jsonl.gz, or a parent folder
that contains exactly one run.

Exit codes: 0 compared, with or without differences · 2 no such run · 103 this build does not
  reproduce a run without history";

/// Show where two runs diverge and how their metrics differ
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret diff --help` for examples and exit codes.")]
pub(crate) struct DiffArgs {
    /// The first run's folder
    #[arg(value_name = "RUN")]
    first: PathBuf,

    /// The second run's folder
    #[arg(value_name = "RUN")]
    second: PathBuf,
}

/// The number of common events shown before the first difference.
const EVENTS_BEFORE: usize = 5;
/// The number of events shown for each run, starting at the first difference.
const EVENTS_AFTER: usize = 3;

pub(crate) fn diff(
    args: &DiffArgs,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let loader = Loader { simulate, interrupt, packets: false };
    let first = loader.stored(RunFolder::only(&args.first)?, RunFolder::history)?;
    let second = loader.stored(RunFolder::only(&args.second)?, RunFolder::history)?;
    let difference = difference(&first, &second);
    write!(streams.out, "{}", heading(&first.record, &second.record, &difference))?;
    // Live runs are not deterministic, so only their metrics are compared, not their events.
    if first.record.broker.is_none() && second.record.broker.is_none() {
        write!(streams.out, "{}", format_divergence(&difference.parting))?;
    }
    write!(streams.out, "{}", format_changes(&difference.moved))?;
    Ok(Exit::Pass)
}

/// Compares the scenario texts, histories and metrics of two runs.
pub(crate) fn difference(first: &LoadedRun, second: &LoadedRun) -> Difference {
    Difference {
        texts_differ: first.record.scenario.text != second.record.scenario.text,
        parting: find_divergence(&first.history, &second.history),
        moved: changed_metrics(&first.record, &second.record),
    }
}

fn heading(first: &RunResult, second: &RunResult, difference: &Difference) -> String {
    let line = |which: &str, record: &RunResult| {
        let rabbitmq = record.simulated_rabbitmq().map(|broker| format!(" on {broker}")).unwrap_or_default();
        format!(
            "{which}  {} seed {}  {}  {}{}\n",
            record.scenario.name,
            record.seed,
            record.broker.clone().unwrap_or_else(|| format!("trace {}{rabbitmq}", record.trace_hash)),
            verdict_name(record.verdict()),
            record.sabotage.as_ref().map(|bug| format!("  (planted: {bug})")).unwrap_or_default(),
        )
    };
    let mut text = line("first ", first) + &line("second", second);
    if difference.texts_differ {
        text += "the scenarios of the two runs differ\n";
    }
    text
}

/// Finds the first event at which two histories differ, with the surrounding events.
fn find_divergence(first: &History, second: &History) -> Divergence {
    let same = first.events.iter().zip(&second.events).take_while(|(one, other)| one == other).count();
    if same == first.events.len() && same == second.events.len() {
        return Divergence::Nowhere { events: same as u64 };
    }
    let narrators = [Narrator::new(first), Narrator::new(second)];
    let both = (same.saturating_sub(EVENTS_BEFORE)..same).filter_map(|at| narrators[0].event(at)).collect();
    let then = narrators.map(|narrator| (same..same + EVENTS_AFTER).filter_map(|at| narrator.event(at)).collect());
    Divergence::At { event: same as u64 + 1, both, then }
}

fn format_divergence(parting: &Divergence) -> String {
    let (event, both, then) = match parting {
        Divergence::Nowhere { events } => return format!("\nthe histories are equal: {} events\n", grouped(*events)),
        Divergence::At { event, both, then } => (event, both, then),
    };
    let mut text = format!("\nthe runs diverge at event {}\n", grouped(*event));
    let line = |which: &str, event: &WitnessEvent| {
        format!("  {which:<6}  {:>12.6} s  {:<8}  {}\n", event.at_ns as f64 / 1e9, event.who, event.what)
    };
    for event in both {
        text += &line("both", event);
    }
    for (which, events) in ["first", "second"].into_iter().zip(then) {
        for event in events {
            text += &line(which, event);
        }
        if events.is_empty() {
            text += &format!("  {which:<6}  (the run has ended)\n");
        }
    }
    text
}

/// Returns a `[name, first value, second value]` row for each result or metric that differs between two runs.
pub(crate) fn changed_metrics(first: &RunResult, second: &RunResult) -> Vec<[String; 3]> {
    let mut rows: Vec<[String; 3]> = Vec::new();
    let mut row = |name: &str, one: String, other: String| {
        if one != other {
            rows.push([name.to_owned(), one, other]);
        }
    };
    row("verdict", verdict_name(first.verdict()), verdict_name(second.verdict()));
    let verdict_of = |record: &RunResult, name: &str| {
        let result = record.invariants.iter().find(|result| result.name == name);
        result.map_or("-", |result| result.word()).to_owned()
    };
    for name in union_of_names(first, second, |record| &record.invariants, |result| &result.name) {
        row(name, verdict_of(first, name), verdict_of(second, name));
    }
    let measured = |record: &RunResult, name: &str| {
        let result = record.thresholds.iter().find(|result| result.name == name);
        result.map_or("-".to_owned(), |ThresholdResult { limit, measured, held, .. }| {
            let measured = measured.as_deref().unwrap_or("not measured");
            format!("{measured} ({limit}{})", if *held { "" } else { ": crossed" })
        })
    };
    for name in union_of_names(first, second, |record| &record.thresholds, |result| &result.name) {
        row(&format!("threshold {name}"), measured(first, name), measured(second, name));
    }
    let counts = |record: &RunResult| {
        let of = &record.messages;
        [
            ("published", of.published),
            ("confirmed", of.confirmed),
            ("nacked", of.nacked),
            ("returned", of.returned),
            ("unknown outcome", of.unknown),
            ("delivered", of.delivered),
            ("redelivered", of.redelivered),
            ("settled", of.settled),
            ("drained", of.drained),
            ("events in the trace", record.trace_events),
        ]
    };
    for ((name, one), (_, other)) in counts(first).into_iter().zip(counts(second)) {
        row(name, grouped(one), format_with_change(one, other, grouped));
    }
    let millis = |nanos: u64| format!("{:.3} ms", nanos as f64 / 1e6);
    let is_time = |metric: &Metric| *metric != Metric::ThroughputMin && !metric.needs_node_state();
    for metric in Metric::ALL.into_iter().filter(is_time) {
        let [one, other] = [first, second].map(|record| Some(reading(metric, record)?.amount));
        let nothing = || "-".to_owned();
        let new = match (one, other) {
            (None, None) => continue,
            (Some(one), Some(other)) => format_with_change(one, other, millis),
            _ => other.map_or_else(nothing, millis),
        };
        row(metric.name(), one.map_or_else(nothing, millis), new);
    }
    let reached = |record: &RunResult, name: &str| {
        record.sometimes.iter().find(|result| result.name == name).map_or(0, |result| result.count)
    };
    for name in union_of_names(first, second, |record| &record.sometimes, |result| &result.name) {
        let one = reached(first, name);
        let other = reached(second, name);
        row(name, grouped(one), format_with_change(one, other, grouped));
    }
    let fired = |record: &RunResult, point: &str| {
        record.chaos.iter().find(|result| result.point == point).map_or(0, |result| result.fired)
    };
    for point in union_of_names(first, second, |record| &record.chaos, |result| &result.point) {
        let one = fired(first, point);
        let other = fired(second, point);
        row(&format!("chaos {point}"), grouped(one), format_with_change(one, other, grouped));
    }
    for (number, (one, other)) in first.faults.iter().zip(&second.faults).enumerate() {
        row(&format!("fault {}", number + 1), one.description.clone(), other.description.clone());
        row(&format!("fault {} did", number + 1), one.effect_text(), other.effect_text());
    }
    if first.faults.len() != second.faults.len() {
        row("faults", first.faults.len().to_string(), second.faults.len().to_string());
    }
    rows
}

/// Returns the result names of both records without duplicates, starting with the names in `first`.
fn union_of_names<'a, T: 'a>(
    first: &'a RunResult,
    second: &'a RunResult,
    of: fn(&RunResult) -> &[T],
    name: fn(&T) -> &String,
) -> Vec<&'a str> {
    let mut names: Vec<&str> = Vec::new();
    for result in of(first).iter().chain(of(second)) {
        if !names.contains(&name(result).as_str()) {
            names.push(name(result));
        }
    }
    names
}

fn format_changes(rows: &[[String; 3]]) -> String {
    if rows.is_empty() {
        return "no metric changed\n".to_owned();
    }
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let name_width = width(0);
    let one_width = width(1).min(44);
    let mut text = String::from("\nchanged metrics\n");
    for [name, one, other] in rows {
        text += &format!("  {name:<name_width$}  {one:>one_width$}  →  {other}\n");
    }
    text
}

/// Formats `new` with its percentage change from `old`.
fn format_with_change(old: u64, new: u64, text: impl Fn(u64) -> String) -> String {
    if old == 0 || old == new {
        return text(new);
    }
    format!("{}  ({:+.1} %)", text(new), (new as f64 / old as f64 - 1.0) * 100.0)
}
