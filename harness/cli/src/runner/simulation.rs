//! Implements [`Simulate`] with the real simulator.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicBool};

use ferret_app::Observations;
use ferret_engine::{FinishedRun, RunOptions, Support, progress::Progress};
use ferret_run::ReleaseError;
use ferret_scenario::{Scenario, failures::Questions};
use ferret_virtual_time::{Announcer, Effort, EffortMeter, NodeSurvey, Reuse, Sharing, SupportError, SurveyError};

use crate::runner::simulate::{RunRequest, Simulate};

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

    pub(crate) fn without_snapshots() -> Self {
        Self { shared: None, effort: Arc::default() }
    }

    fn shared(&self) -> Option<MutexGuard<'_, Sharing>> {
        self.shared.as_ref().map(|shared| shared.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Simulate for Simulator {
    fn simulate(
        &self,
        request: RunRequest<'_>,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> FinishedRun<Option<Observations>> {
        let RunRequest { scenario, seed, options, reuse, stacks_at, planted_home, leaves_results, is_point } = request;
        let options = RunOptions { is_about_rabbitmq: true, ..options };
        let sharing =
            || self.shared().map_or_else(Sharing::nothing, |it| Sharing { reuse, leaves_results, ..it.clone() });
        if scenario.has_processes() {
            let sharing = Sharing { effort: Arc::clone(&self.effort), is_point, ..sharing() };
            let mut run = match stacks_at {
                Some(point) => ferret_virtual_time::run_for_stacks(scenario, seed, &options, &sharing, point, stop),
                None => ferret_virtual_time::run(scenario, seed, &options, &sharing, stop, progress),
            };
            if is_point {
                run.record.leave_to_rabbitmq();
            }
            return run.map_observations(Some);
        }

        let run = if scenario.uses_rabbitmq() {
            ferret_virtual_time::run_builtin(scenario, seed, &options, planted_home, &sharing(), stop, progress)
        } else {
            ferret_run::run(scenario, seed, &options, stop, progress)
        };
        run.with_observations(None)
    }

    fn survey(&self, nodes: &Scenario, questions: &Questions, stop: &AtomicBool) -> Result<NodeSurvey, SurveyError> {
        let sharing =
            self.shared().map_or_else(Sharing::nothing, |it| Sharing { reuse: Reuse::Everything, ..it.clone() });
        ferret_virtual_time::survey(nodes, questions, &sharing, stop)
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
    ferret_run::release_of(scenario)?;
    for step in scenario.steps.iter().filter(|_| !scenario.uses_rabbitmq()) {
        if let Some(reason) = Support::simulated_warren().refusal(&step.needs()) {
            let path = scenario.path.clone();
            return Err(CannotSimulate::Step { path, line: step.line, kind: step.action.kind(), reason });
        }
    }
    if scenario.has_processes() || scenario.uses_rabbitmq() {
        ferret_virtual_time::check_support(scenario)?;
    }
    Ok(())
}
