//! Simulation benchmarks: complete runs, and two runs in parallel.

use std::{
    thread,
    time::{Duration, Instant},
};

use ferret_app::Observations;
use ferret_engine::{FinishedRun, RunOptions};
use ferret_record::RunResult;
use ferret_reports::{Verdict, grouped};
use ferret_scenario::{ClientKind, Scenario};
use serde_json::{Value, json};

use crate::{
    commands::bench::{memory, work::Work},
    runner::{
        interrupt::Interrupt,
        run_thread::simulate_on_new_thread,
        simulate::{RunRequest, Simulate},
    },
    terminal::outcome::verdict_name,
};

struct ScenarioFile {
    path: &'static str,
    text: &'static str,
}

const SAMPLE: ScenarioFile =
    ScenarioFile { path: "scenarios/bench/sample.toml", text: include_str!("../../../scenarios/bench/sample.toml") };
const SPARSE: ScenarioFile =
    ScenarioFile { path: "scenarios/bench/sparse.toml", text: include_str!("../../../scenarios/bench/sparse.toml") };
const IDLE: ScenarioFile =
    ScenarioFile { path: "scenarios/bench/idle.toml", text: include_str!("../../../scenarios/bench/idle.toml") };

/// A simulation benchmark: a named scenario and the client library to run it with.
pub(crate) struct Benchmark {
    name: &'static str,
    scenario: Scenario,
    client: ClientKind,
}

/// Returns the benchmarks in ascending order of memory use, so that memory retained by the allocator does not inflate
/// the next benchmark's peak.
pub(crate) fn benchmarks() -> [Benchmark; 4] {
    [
        Benchmark { name: "idle", scenario: parse_scenario(IDLE), client: ClientKind::Native },
        Benchmark { name: "sparse", scenario: parse_scenario(SPARSE), client: ClientKind::Native },
        Benchmark { name: "sample", scenario: parse_scenario(SAMPLE), client: ClientKind::Native },
        Benchmark { name: "sample", scenario: parse_scenario(SAMPLE), client: ClientKind::Lapin },
    ]
}

fn parse_scenario(file: ScenarioFile) -> Scenario {
    Scenario::parse(file.path, file.text).expect("the scenarios of the tree are valid")
}

/// The result of running a benchmark with one seed.
pub(crate) struct Measurement<'a> {
    figure: &'a Benchmark,
    record: RunResult,
    peak_bytes: Option<u64>,
    pub(super) work: Work,
}

impl Benchmark {
    pub(crate) fn measure(&self, seed: u64, simulate: &dyn Simulate, interrupt: &Interrupt) -> Measurement<'_> {
        let reset = memory::reset_peak();
        let run = self.run(seed, simulate, interrupt);
        let work = Work::of(self.label(), &run);
        Measurement { figure: self, record: run.record, peak_bytes: memory::peak().filter(|_| reset), work }
    }

    fn label(&self) -> String {
        format!("{}, {}", self.name, self.client.name())
    }

    fn run(&self, seed: u64, simulate: &dyn Simulate, interrupt: &Interrupt) -> FinishedRun<Option<Observations>> {
        let options = RunOptions { client: Some(self.client), ..RunOptions::default() };
        simulate_on_new_thread(simulate, RunRequest::new(&self.scenario, seed).with_options(options), interrupt)
    }
}

pub(crate) fn table_header() -> String {
    format!(
        "{:<16}{:>6}{:>10}{:>9}{:>9}{:>10}{:>12}{:>9}  verdict",
        "simulation", "tick", "virtual", "wall", "ratio", "messages", "messages/s", "memory"
    )
}

impl Measurement<'_> {
    pub(crate) fn failed(&self) -> bool {
        self.record.verdict() == Verdict::Internal
    }

    /// Returns the virtual seconds simulated per second of wall time.
    fn ratio(&self) -> f64 {
        self.record.virtual_seconds / self.record.wall_seconds
    }

    fn messages_per_second(&self) -> f64 {
        self.record.messages.published as f64 / self.record.wall_seconds
    }

    pub(crate) fn row(&self) -> String {
        let RunResult { virtual_seconds, wall_seconds, messages, .. } = &self.record;
        let verdict = &self.record.verdict();
        format!(
            "{:<16}{:>6}{virtual_seconds:>8.1} s{wall_seconds:>7.2} s{:>8.1}x{:>10}{:>12}{:>9}  {}",
            self.figure.label(),
            format!("{:?}", self.figure.scenario.run.tick),
            self.ratio(),
            grouped(messages.published),
            grouped(self.messages_per_second().round() as u64),
            memory::format_megabytes(self.peak_bytes),
            verdict_name(*verdict),
        )
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "figure": self.figure.name,
            "client": self.figure.client.name(),
            "seed": self.record.seed,
            "tick_seconds": self.figure.scenario.run.tick.as_secs_f64(),
            "virtual_seconds": self.record.virtual_seconds,
            "wall_seconds": self.record.wall_seconds,
            "ratio": self.ratio(),
            "messages": self.record.messages.published,
            "messages_per_wall_second": self.messages_per_second(),
            "peak_memory_bytes": self.peak_bytes,
            "work": self.work.json(),
            "verdict": self.record.verdict(),
        })
    }
}

/// The wall time of a set of runs on one thread and on two threads.
pub(crate) struct TwoJobs {
    runs: u64,
    one: Duration,
    two: Duration,
}

const RUNS: u64 = 4;

/// Times several seeds of the sample scenario, first on one thread and then on two.
#[expect(clippy::disallowed_methods, reason = "this command measures wall time")]
pub(crate) fn two_jobs(seed: u64, simulate: &dyn Simulate, interrupt: &Interrupt) -> TwoJobs {
    let sample = Benchmark { name: "sample", scenario: parse_scenario(SAMPLE), client: ClientKind::Native };
    let runs = |seeds: std::ops::Range<u64>| {
        for seed in seeds {
            sample.run(seed, simulate, interrupt);
        }
    };
    let half = seed + RUNS / 2;
    let end = seed + RUNS;
    let began = Instant::now();
    runs(seed..end);
    let one = began.elapsed();
    let began = Instant::now();
    thread::scope(|scope| {
        scope.spawn(|| runs(seed..half));
        runs(half..end);
    });
    TwoJobs { runs: RUNS, one, two: began.elapsed() }
}

impl TwoJobs {
    fn speedup(&self) -> f64 {
        self.one.as_secs_f64() / self.two.as_secs_f64()
    }

    pub(crate) fn row(&self) -> String {
        let Self { runs, one, two } = self;
        let one = one.as_secs_f64();
        let two = two.as_secs_f64();
        format!(
            "two jobs: {runs} runs of the sample take {one:.2} s one at a time and {two:.2} s two at a time ({:.2}x)",
            self.speedup()
        )
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "figure": "two-jobs",
            "runs": self.runs,
            "one_at_a_time_seconds": self.one.as_secs_f64(),
            "two_at_a_time_seconds": self.two.as_secs_f64(),
            "speedup": self.speedup(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scenarios_to_measure_are_valid_and_named_after_their_files() {
        for figure in benchmarks() {
            assert!(figure.scenario.path.ends_with(&format!("/{}.toml", figure.scenario.name)));
        }
    }
}
