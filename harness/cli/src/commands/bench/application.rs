//! Application benchmarks: an exploration with and without snapshots, two jobs, and an hour of idle time.

use std::{
    fs, io,
    process::Command,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
    time::Duration,
};

use ferret_live::output_of;
use ferret_reports::Verdict;
use ferret_scenario::{Scenario, text::toml_writer};
use ferret_search::Planner;
use ferret_virtual_time::{Effort, Reuse};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::calls::CallCosts;
use crate::{
    runner::{
        cpu_meter::CpuMeter,
        explorer::with_fault_steps,
        interrupt::Interrupt,
        run_thread::simulate_on_new_thread,
        simulate::{RunRequest, Simulate},
        simulation::{self, CannotSimulate},
        ticker::now,
    },
    terminal::outcome::verdict_name,
};

const SHOP: &str = include_str!("../../../scenarios/services/demo/shop.toml");
const RETRY: &str = include_str!("../../../scenarios/services/demo/retry.toml");
const PROGRAMS: [(&str, &str); 3] = [
    ("shop.py", include_str!("../../../scenarios/services/demo/shop.py")),
    ("retry.py", include_str!("../../../scenarios/services/demo/retry.py")),
    ("amqp.py", include_str!("../../../scenarios/services/demo/amqp.py")),
];

/// One run of the retry is too short for the unit of [`own_cpu`].
const RETRY_RUNS: usize = 5;
/// The unit of times in `/proc`.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// Why the application benchmarks cannot run here.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Skipped {
    #[error("they need Python 3: {0}")]
    NoPython(String),
    #[error(transparent)]
    Unsupported(#[from] CannotSimulate),
    #[error("cannot write their programs to a temporary folder: {0}")]
    Folder(#[from] io::Error),
    #[error("this system does not report CPU time")]
    NoCpuTime,
}

/// The results of all application benchmarks.
pub(crate) struct Measurements {
    without_snapshots: Measurement,
    with_snapshots: Measurement,
    two_jobs: Measurement,
    retry: Measurement,
    /// Those of the exploration without snapshots.
    calls: CallCosts,
}

/// The cost of a set of runs.
struct Measurement {
    name: &'static str,
    runs: usize,
    /// Also counts the references and the confirmations of those runs.
    effort: Effort,
    wall: Duration,
    /// Includes the application's processes.
    cpu: Duration,
    /// The part of `cpu` that Ferret's threads have used.
    ferret_cpu: Duration,
    /// The worst of all runs.
    verdict: Verdict,
}

/// The settings that all runs share.
struct Bench<'a> {
    simulate: &'a dyn Simulate,
    interrupt: &'a Interrupt,
    seed: u64,
    /// The path of the interpreter.
    python: String,
}

/// A scenario with its programs. Snapshots belong to a working directory, so each copy begins without any.
struct Application {
    scenario: Scenario,
    _folder: TempDir,
}

pub(crate) fn measure(seed: u64, simulate: &dyn Simulate, interrupt: &Interrupt) -> Result<Measurements, Skipped> {
    // A version manager's `python3` is a script that takes longer than the application.
    let mut command = Command::new("python3");
    command.args(["-I", "-c", "import sys; print(sys.executable)"]);
    let python = output_of(command).map_err(|why| Skipped::NoPython(why.to_string()))?;
    let bench = Bench { simulate, interrupt, seed, python };
    let timelines = bench.plan_exploration()?;
    let (without_snapshots, calls) =
        CallCosts::of(|| bench.time("explore-no-snapshots", SHOP, &timelines, Reuse::Nothing, 1));
    Ok(Measurements {
        without_snapshots: without_snapshots?,
        calls,
        with_snapshots: bench.time("explore", SHOP, &timelines, Reuse::Everything, 1)?,
        two_jobs: bench.time("explore-two-jobs", SHOP, &timelines, Reuse::Everything, 2)?,
        retry: bench.time("retry", RETRY, &vec![Vec::new(); RETRY_RUNS], Reuse::Nothing, 1)?,
    })
}

impl Bench<'_> {
    fn copy(&self, text: &str) -> Result<Application, Skipped> {
        let folder = tempfile::tempdir()?;
        PROGRAMS.into_iter().try_for_each(|(name, program)| fs::write(folder.path().join(name), program))?;
        let text = text.replace("\"python3\"", &toml_writer::string(&self.python));
        let path = folder.path().join("bench.toml");
        let scenario = Scenario::parse(&path.to_string_lossy(), &text).expect("the built-in scenarios are valid");
        simulation::check_support(&scenario)?;
        Ok(Application { scenario, _folder: folder })
    }

    /// Returns the timelines that `ferret explore` runs for the shop. The first has no fault.
    fn plan_exploration(&self) -> Result<Vec<Vec<String>>, Skipped> {
        let shop = self.copy(SHOP)?;
        let request = RunRequest { reuse: Reuse::Nothing, ..RunRequest::new(&shop.scenario, self.seed) };
        let seen = simulate_on_new_thread(self.simulate, request, self.interrupt).observations.unwrap_or_default();
        let planner = Planner {
            application: &shop.scenario.application,
            can_kill_nodes: true,
            fsyncs: &seen.fsyncs,
            flow: Some(&seen.flow),
        };
        let points = planner.first_faults(&seen.events).into_iter().map(|point| point.timeline());
        Ok([Vec::new()].into_iter().chain(points).collect())
    }

    /// Runs the scenario `text` once with each timeline. As in an exploration, the first run ends before others begin.
    fn time(
        &self,
        name: &'static str,
        text: &str,
        timelines: &[Vec<String>],
        reuse: Reuse,
        jobs: usize,
    ) -> Result<Measurement, Skipped> {
        let copy = self.copy(text)?;
        let meter = CpuMeter::new(self.simulate);
        let run = |steps: &Vec<String>| {
            let scenario = with_fault_steps(&copy.scenario, steps, self.seed).expect("the planner's steps are valid");
            let request = RunRequest { reuse, is_point: true, ..RunRequest::new(&scenario, self.seed) };
            simulate_on_new_thread(&meter, request, self.interrupt).record.verdict()
        };
        let next = AtomicUsize::new(1);
        let take = || timelines.get(next.fetch_add(1, Relaxed)).filter(|_| !self.interrupt.asked());
        let work = || std::iter::from_fn(take).map(run).fold(Verdict::Pass, Verdict::max);

        let began = now();
        let effort_before = self.simulate.effort();
        let own_cpu_before = own_cpu().ok_or(Skipped::NoCpuTime)?;
        let first = run(&timelines[0]);
        let verdict = thread::scope(|scope| {
            let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
            workers.into_iter().map(|worker| worker.join().unwrap_or(Verdict::Internal)).fold(first, Verdict::max)
        });
        let wall = began.elapsed();
        let ferret_cpu = own_cpu().ok_or(Skipped::NoCpuTime)? - own_cpu_before;
        // A run that could not start has no time of processes.
        let cpu = meter.total().map_or(ferret_cpu, |total| total.0.max(ferret_cpu));
        let effort = self.simulate.effort().since(effort_before);
        Ok(Measurement { name, runs: timelines.len(), effort, wall, cpu, ferret_cpu, verdict })
    }
}

/// Returns the CPU time of this process without its children (see `proc_pid_stat(5)`).
fn own_cpu() -> Option<Duration> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let (_, after_name) = stat.rsplit_once(')')?;
    let user_and_system = after_name.split_whitespace().skip(11).take(2);
    user_and_system.map(|ticks| Some(CLOCK_TICK * ticks.parse::<u32>().ok()?)).sum()
}

impl Measurements {
    fn all(&self) -> [&Measurement; 4] {
        [&self.without_snapshots, &self.with_snapshots, &self.two_jobs, &self.retry]
    }

    pub(crate) fn failed(&self) -> bool {
        self.all().iter().any(|measurement| measurement.verdict == Verdict::Internal)
    }

    fn snapshot_speedup(&self) -> f64 {
        self.without_snapshots.cpu.div_duration_f64(self.with_snapshots.cpu)
    }

    fn two_jobs_speedup(&self) -> f64 {
        self.with_snapshots.wall.div_duration_f64(self.two_jobs.wall)
    }

    pub(crate) fn rows(&self) -> Vec<String> {
        let mut rows = vec![format!(
            "\n{:<22}{:>5}{:>9}{:>11}{:>10}{:>11}{:>17}  verdict",
            "application", "runs", "wall", "CPU/run", "Ferret", "processes", "runs/CPU minute"
        )];
        rows.extend(self.all().map(Measurement::row));
        let Measurement { runs, effort, .. } = self.with_snapshots;
        let simulated = effort.simulated.as_secs_f64();
        rows.push(format!("explore: {} simulations and {simulated:.0} simulated seconds for {runs} runs", effort.runs));
        rows.push(format!("snapshots: {:.2}x the failure points per CPU minute", self.snapshot_speedup()));
        rows.push(format!("two jobs: {:.2}x the failure points per minute of wall time", self.two_jobs_speedup()));
        rows.extend(self.calls.rows());
        rows
    }

    pub(crate) fn json(&self) -> Vec<Value> {
        let mut objects = self.all().map(Measurement::json).to_vec();
        objects.push(json!({ "figure": "application-snapshots", "speedup": self.snapshot_speedup() }));
        objects.push(json!({ "figure": "application-two-jobs", "speedup": self.two_jobs_speedup() }));
        objects.extend(self.calls.json());
        objects
    }
}

impl Measurement {
    fn process_cpu(&self) -> Duration {
        self.cpu - self.ferret_cpu
    }

    fn runs_per_cpu_minute(&self) -> f64 {
        60.0 * self.runs as f64 / self.cpu.as_secs_f64()
    }

    fn row(&self) -> String {
        let milliseconds_per_run = |total: Duration| 1000.0 * total.as_secs_f64() / self.runs as f64;
        format!(
            "{:<22}{:>5}{:>7.2} s{:>8.0} ms{:>7.0} ms{:>8.0} ms{:>17.0}  {}",
            self.name,
            self.runs,
            self.wall.as_secs_f64(),
            milliseconds_per_run(self.cpu),
            milliseconds_per_run(self.ferret_cpu),
            milliseconds_per_run(self.process_cpu()),
            self.runs_per_cpu_minute(),
            verdict_name(self.verdict),
        )
    }

    fn json(&self) -> Value {
        json!({
            "figure": self.name,
            "runs": self.runs,
            "simulations": self.effort.runs,
            "simulated_seconds": self.effort.simulated.as_secs_f64(),
            "wall_seconds": self.wall.as_secs_f64(),
            "cpu_seconds": self.cpu.as_secs_f64(),
            "ferret_cpu_seconds": self.ferret_cpu.as_secs_f64(),
            "process_cpu_seconds": self.process_cpu().as_secs_f64(),
            "runs_per_cpu_minute": self.runs_per_cpu_minute(),
            "verdict": self.verdict,
        })
    }
}
