//! Proves the metrics on drawn scenarios. Each metric is compared with the known length and strength of the faults, and
//! with a naive computation from the scenario and the history file.
//!
//! `FERRET_FIGURES` selects the seeds of the scenarios, such as `1..2000`. `FERRET_FIGURES_PROGRAM` names another build
//! of `ferret` to test.

mod draw;
mod error_rates;
mod naive;
mod reported;
mod rows;
mod unended;

use std::{
    env, fs,
    io::{BufRead, BufReader},
    ops::RangeInclusive,
    path::Path,
    process::Command,
};

use ferret_engine::reading;
use ferret_events::Event;
use ferret_record::RunResult;
use ferret_scenario::{Metric, Scenario};
use flate2::read::MultiGzDecoder;

use self::draw::{Case, Platform};
use crate::across::assert_no_problems;

/// A finished run of a drawn scenario.
struct Run {
    case: Case,
    scenario: Scenario,
    record: RunResult,
    events: Vec<Event>,
}

fn seeds(default: RangeInclusive<u64>) -> Vec<u64> {
    let Ok(text) = env::var("FERRET_FIGURES") else { return default.collect() };
    let (first, last) = text.split_once("..").unwrap_or((&text, &text));
    (first.parse().expect("a seed")..=last.parse().expect("a seed")).collect()
}

fn execute(case: Case, seed: u64) -> Result<Run, String> {
    let folder = tempfile::tempdir().expect("a folder for the run");
    fs::write(folder.path().join("drawn.toml"), &case.text).expect("the scenario is written");

    let program = env::var("FERRET_FIGURES_PROGRAM").unwrap_or_else(|_| env!("CARGO_BIN_EXE_ferret").to_owned());
    let mut command = Command::new(program);
    match case.platform {
        Platform::Live => command.arg("live"),
        Platform::Warren | Platform::RabbitMq | Platform::Application => command.args(["run", "--keep", "all"]),
    };
    command.args(["drawn.toml", "--seed", &seed.to_string(), "--out", "out"]).current_dir(folder.path());
    let output = command.output().expect("ferret starts");

    let files = folder.path().join(format!("out/drawn/seed-{seed}"));
    let record = fs::read_to_string(files.join("run.json")).map_err(|_| String::from_utf8_lossy(&output.stderr))?;
    Ok(Run {
        scenario: crate::fixture::parse(&case.text),
        record: serde_json::from_str(&record).expect("run.json is a record"),
        events: read_events(&files.join("history.jsonl.gz")),
        case,
    })
}

fn read_events(path: &Path) -> Vec<Event> {
    let lines = BufReader::new(MultiGzDecoder::new(fs::File::open(path).expect("the history was kept"))).lines();
    lines.skip(1).map(|line| serde_json::from_str(&line.expect("a line")).expect("an event")).collect()
}

fn problems(platform: Platform, seed: u64) -> Vec<String> {
    let run = match execute(draw::case(platform, seed), seed) {
        Ok(run) => run,
        Err(error) => return vec![format!("seed {seed} did not run: {error}")],
    };

    let naive = naive::Naive::of(&run);
    let mut problems = Vec::new();
    for metric in Metric::ALL {
        let value = reading(metric, &run.record).map(|measured| measured.amount);
        let row = rows::row(metric, &run, &naive);
        for (source, expected) in [("the history", row.naive), ("the faults", row.truth)] {
            if !expected.allows(value) {
                problems.push(format!("seed {seed}: {} is {value:?}, but by {source} {expected:?}", metric.name()));
            }
        }
    }
    if let Some(last) = problems.last_mut() {
        *last += &format!("\n{}", run.case.text);
    }
    problems
}

#[test]
#[ignore = "second tier: slow"]
fn metrics_are_true_on_warren() {
    assert_no_problems(&seeds(1..=30), |seed| problems(Platform::Warren, *seed));
}

#[test]
#[ignore = "second tier: real processes"]
fn metrics_are_true_in_live_runs() {
    assert_no_problems(&seeds(1..=2), |seed| problems(Platform::Live, *seed));
}

#[test]
#[ignore = "second tier: real processes"]
fn metrics_are_true_or_absent_with_an_application() {
    assert_no_problems(&seeds(1..=3), |seed| problems(Platform::Application, *seed));
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn metrics_are_true_with_rabbitmq() {
    assert_no_problems(&seeds(1..=10), |seed| problems(Platform::RabbitMq, *seed));
}
