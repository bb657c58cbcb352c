//! Names the process and the setting that make a run in virtual time slow.

use std::{fmt, time::Duration};

use ferret_app::{Observations, ProcessCost};
use ferret_record::RunResult;
use ferret_scenario::{Scenario, application::Role};

/// A run is slow if its processes use this much CPU time.
const SLOW: Duration = Duration::from_secs(3);
/// A shorter phase is not worth shortening.
const LONG_PHASE: Duration = Duration::from_secs(10);
/// Ten inputs can cause this many publishes in a pipeline.
const FEW_PUBLISHES_MAX: u64 = 40;
/// With a smaller share of the CPU time, a change of that process would save little.
const ADVISED_PERCENT_MIN: f64 = 50.0;

pub(crate) struct Slowness {
    pub(super) kind: Kind,
    cpu: Duration,
    /// The process that has used the largest part of `cpu`, and that part.
    process: String,
    process_cpu: Duration,
    /// The user cannot change how often a database wakes up.
    is_helper: bool,
    /// The virtual time of the phase that `kind` names.
    phase: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// The run could not continue from a snapshot.
    StartUp,
    Restart,
    Load,
    Quiet,
    Fault,
    LateWork,
    /// The run is short, and has many messages.
    Messages,
    /// The run is short, and its few messages are costly.
    Work,
}

impl Slowness {
    /// Returns `None` for a fast run. The first runs of a command must start the processes, so with `is_first` that
    /// does not count.
    pub(crate) fn of(
        scenario: &Scenario,
        run: &RunResult,
        observations: &Observations,
        is_first: bool,
    ) -> Option<Self> {
        let mut costs: Vec<ProcessCost> = observations.cost.processes.clone();
        if is_first {
            for cost in &mut costs {
                cost.cpu = cost.cpu.saturating_sub(cost.start_cpu);
                cost.start_cpu = Duration::ZERO;
            }
        }
        let cpu: Duration = costs.iter().map(|cost| cost.cpu).sum();
        if cpu < SLOW {
            return None;
        }

        if costs.iter().map(|cost| cost.start_cpu).sum::<Duration>() > cpu / 2 {
            let ProcessCost { name, start_cpu, .. } = costs.into_iter().max_by_key(|cost| cost.start_cpu)?;
            let kind = if observations.has_reused { Kind::Restart } else { Kind::StartUp };
            return Some(Self {
                kind,
                cpu,
                process: name,
                process_cpu: start_cpu,
                is_helper: false,
                phase: Duration::ZERO,
            });
        }

        let costliest = costs.into_iter().max_by_key(|cost| cost.cpu)?;
        let (phase, kind) = longest_phase(scenario, run, observations);
        let kind = match kind {
            _ if phase >= LONG_PHASE => kind,
            _ if observations.ledger.publishes > FEW_PUBLISHES_MAX => Kind::Messages,
            _ => Kind::Work,
        };
        let is_helper =
            scenario.application.processes.iter().any(|it| it.name == costliest.name && it.role == Role::Helper);
        Some(Self { kind, cpu, is_helper, process: costliest.name, process_cpu: costliest.cpu, phase })
    }
}

fn longest_phase(scenario: &Scenario, run: &RunResult, observations: &Observations) -> (Duration, Kind) {
    let whole = Duration::try_from_secs_f64(run.virtual_seconds).unwrap_or_default();
    let after_start = whole.saturating_sub(Duration::from_nanos(observations.load_began_ns));
    let faults = run.faults.iter().filter_map(|fault| fault.ended_ns?.checked_sub(fault.began_ns?));

    // A load that has finished ends before its `duration`, and `duration` is then not the reason.
    let fault = Duration::from_nanos(faults.max().unwrap_or(0));
    let load = if after_start >= scenario.run.duration { scenario.run.duration } else { Duration::ZERO };
    let quiet = scenario.application.quiet.min(after_start);
    let rest = after_start.saturating_sub(load.max(fault) + quiet);
    (load, Kind::Load).max((quiet, Kind::Quiet)).max((fault, Kind::Fault)).max((rest, Kind::LateWork))
}

/// Ferret does not know what a process computes while it waits.
const POLL_ADVICE: &str = "If that process polls, let it poll less often";

impl fmt::Display for Slowness {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let process = &self.process;
        let seconds = self.phase.as_secs();
        let percent = 100.0 * self.process_cpu.div_duration_f64(self.cpu);
        write!(out, "a run took {:.0} s of CPU time, {percent:.0}% of it ", self.cpu.as_secs_f64())?;

        match self.kind {
            Kind::StartUp => write!(out, "to start {process}. It could not continue from a snapshot"),
            Kind::Restart => write!(out, "to start {process} again. Move one-time work into its `setup`"),
            Kind::Load => write!(out, "in {process}. The load lasts {seconds} s: lower `duration` in [run]"),
            Kind::Quiet => write!(out, "in {process}. Each run waits {seconds} s: lower `quiet` in [application]"),
            Kind::Fault | Kind::LateWork if self.is_helper || percent < ADVISED_PERCENT_MIN => {
                write!(out, "in {process}, during a wait of {seconds} s")
            }
            Kind::Fault => write!(out, "in {process}, with a fault of {seconds} s. {POLL_ADVICE}"),
            Kind::LateWork => {
                write!(out, "in {process}. Ferret waited {seconds} s for work to end. {POLL_ADVICE}")
            }
            Kind::Work => write!(out, "in {process}"),
            Kind::Messages => write!(out, "in {process}. Send fewer messages: ten are enough"),
        }
    }
}
