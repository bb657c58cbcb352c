//! Implements [`Simulate`] with the real simulator.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicBool};

use ferret_app::internal::Judged;
use ferret_bridge::internal::{Announcer, Effort, EffortMeter, NodeSurvey, Reuse, Sharing, SupportError, SurveyError};
use ferret_engine::{RunOutput, Support, progress::Progress};
use ferret_model::{Scenario, failures::Questions};
use ferret_run::{Bare, internal::ReleaseError};
use ferret_sim::TraceEvent;

use crate::runner::simulate::{RunRequest, Simulate, Simulated};

/// Simulates complete clusters. Most command-line tests use a scripted fake instead.
pub struct Simulation;

/// Simulates the runs of one command. Those of an application share their start-up.
pub struct Simulator {
    /// `None` if each run stands alone.
    shared: Option<Mutex<Sharing>>,
    effort: Arc<EffortMeter>,
}

impl Default for Simulator {
    fn default() -> Self {
        Self { shared: Some(Mutex::default()), effort: Arc::default() }
    }
}

impl Simulator {
    /// `print` gets the warnings that cannot wait for the end of a run.
    pub(crate) fn with_warnings(print: fn(&str)) -> Self {
        let sharing = Sharing { announcer: Arc::new(Announcer::new(print)), ..Sharing::default() };
        Self { shared: Some(Mutex::new(sharing)), effort: Arc::default() }
    }

    pub fn without_snapshots() -> Self {
        Self { shared: None, effort: Arc::default() }
    }

    fn shared(&self) -> Option<MutexGuard<'_, Sharing>> {
        self.shared.as_ref().map(|shared| shared.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Simulate for Simulator {
    type Event = TraceEvent;

    fn simulate(&self, request: RunRequest<'_>, stop: &AtomicBool, progress: &Progress) -> Simulated<TraceEvent> {
        let RunRequest { scenario, seed, options, reuse, stacks_at, planted_home, leaves_results, is_point } = request;
        let sharing =
            || self.shared().map_or_else(Sharing::nothing, |it| Sharing { reuse, leaves_results, ..it.clone() });
        let (output, observations) = if scenario.has_processes() {
            let sharing = Sharing { effort: Arc::clone(&self.effort), is_point, ..sharing() };
            let Judged { output, observations } = match stacks_at {
                Some(point) => ferret_bridge::internal::run_for_stacks(scenario, seed, &options, &sharing, point, stop),
                None => ferret_bridge::internal::run(scenario, seed, &options, &sharing, stop, progress),
            };
            (output, Some(observations))
        } else if scenario.uses_rabbitmq() {
            (
                ferret_bridge::internal::run_builtin(
                    scenario,
                    seed,
                    &options,
                    planted_home,
                    &sharing(),
                    stop,
                    progress,
                ),
                None,
            )
        } else {
            (ferret_run::internal::run(scenario, seed, &options, stop, progress), None)
        };
        let RunOutput { record, trace, packets, machines, history, spool, log, cpu, work } = output;
        Simulated { record, trace, packets, machines, history, spool, log, cpu, work, observations }
    }

    fn survey(&self, nodes: &Scenario, questions: &Questions, stop: &AtomicBool) -> Result<NodeSurvey, SurveyError> {
        let sharing =
            self.shared().map_or_else(Sharing::nothing, |it| Sharing { reuse: Reuse::Everything, ..it.clone() });
        ferret_bridge::internal::survey(nodes, questions, &sharing, stop)
    }

    fn effort(&self) -> Effort {
        self.effort.total()
    }

    fn take_notes(&self) -> Vec<String> {
        let shared = self.shared();
        let reasons = shared.iter().flat_map(|it| [it.snapshots.take_reasons(), it.clusters.take_reasons()]).flatten();
        reasons.map(|reason| format!("each run repeated the start-up, without a snapshot, because {reason}")).collect()
    }

    fn end_command(&self) -> Vec<String> {
        let notes = self.take_notes();

        // The application's files may change before the next command, as they do in the demo.
        if let Some(mut shared) = self.shared() {
            *shared = Sharing { announcer: Arc::clone(&shared.announcer), ..Sharing::default() };
        }
        notes
    }

    fn bare(&self, scenario: &Scenario, simulated: Simulated<TraceEvent>) -> Option<Bare> {
        ferret_run::internal::bare(scenario, &simulated.trace, simulated.machines.len()).ok()
    }

    fn describe(event: &TraceEvent, machines: &[String]) -> String {
        event.describe(machines)
    }
}

/// Why this program, or this machine, cannot simulate a scenario.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CannotSimulate {
    /// The scenario starts on an older Warren that this program does not contain.
    #[error(transparent)]
    Release(#[from] ReleaseError),
    /// The scenario's processes cannot run in virtual time.
    #[error(transparent)]
    Application(#[from] SupportError),
    #[error("{path}:{line}: `{kind}` is not possible on Warren: {reason}. Add --broker rabbitmq")]
    Step { path: String, line: u32, kind: &'static str, reason: &'static str },
}

pub(crate) fn check_support(scenario: &Scenario) -> Result<(), CannotSimulate> {
    ferret_run::internal::release_of(scenario)?;
    for step in scenario.steps.iter().filter(|_| !scenario.uses_rabbitmq()) {
        if let Some(reason) = Support::simulated_warren().refusal(&step.needs()) {
            let path = scenario.path.clone();
            return Err(CannotSimulate::Step { path, line: step.line, kind: step.action.kind(), reason });
        }
    }
    if scenario.has_processes() || scenario.uses_rabbitmq() {
        ferret_bridge::internal::check_support(scenario)?;
    }
    Ok(())
}
