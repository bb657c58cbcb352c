//! Adds up the CPU time of a command's runs. A shell's `time` does not see the processes of an application.

use std::{
    fmt,
    sync::{Mutex, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use ferret_app::Observations;
use ferret_engine::{FinishedRun, progress::Progress};
use ferret_scenario::{Scenario, failures::Questions};
use ferret_search::thread_cpu;
use ferret_virtual_time::{NodeSurvey, SupportError, SurveyError};

use crate::runner::simulate::{RunRequest, Simulate};

/// Wraps a simulator, and counts every run that it makes, including the second run of a seed.
pub(crate) struct CpuMeter<'a> {
    simulate: &'a dyn Simulate,
    total: Mutex<Total>,
}

#[derive(Default)]
struct Total {
    cpu: Duration,
    includes_processes: bool,
}

/// The CPU time of Ferret's threads and of the applications' processes. It displays as a part of a summary line.
#[derive(Clone, Copy)]
pub(crate) struct CpuTime(pub(crate) Duration);

impl<'a> CpuMeter<'a> {
    pub(crate) fn new(simulate: &'a dyn Simulate) -> Self {
        Self { simulate, total: Mutex::default() }
    }

    /// Returns `None` if no run had processes, or if the OS does not report CPU time.
    pub(crate) fn total(&self) -> Option<CpuTime> {
        let total = self.total.lock().unwrap_or_else(PoisonError::into_inner);
        total.includes_processes.then_some(CpuTime(total.cpu))
    }

    /// Adds the time of processes that no run has counted.
    pub(crate) fn add(&self, cpu: Duration) {
        let mut total = self.total.lock().unwrap_or_else(PoisonError::into_inner);
        total.cpu += cpu;
        total.includes_processes = true;
    }

    /// Returns the text to append to a summary line. It is empty without a [`Self::total`].
    pub(crate) fn summary_suffix(&self) -> String {
        self.total().map(|total| format!("; {total}")).unwrap_or_default()
    }
}

impl Simulate for CpuMeter<'_> {
    fn simulate(
        &self,
        request: RunRequest<'_>,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> FinishedRun<Option<Observations>> {
        let simulated = self.simulate.simulate(request, stop, progress);
        // The calling thread is new, so all its time belongs to this run.
        let cpu = thread_cpu().unwrap_or_default() + simulated.cpu.unwrap_or_default();
        let mut total = self.total.lock().unwrap_or_else(PoisonError::into_inner);
        total.cpu += cpu;
        let has_processes = request.scenario.has_processes() || request.scenario.uses_rabbitmq();
        total.includes_processes |= has_processes && simulated.cpu.is_some();
        simulated
    }

    fn installed_rabbitmq(&self, scenario: &Scenario) -> Result<String, SupportError> {
        self.simulate.installed_rabbitmq(scenario)
    }

    fn check_rabbitmq(&self, scenario: &Scenario) -> Result<(), SupportError> {
        self.simulate.check_rabbitmq(scenario)
    }

    fn survey(&self, nodes: &Scenario, questions: &Questions, stop: &AtomicBool) -> Result<NodeSurvey, SurveyError> {
        let survey = self.simulate.survey(nodes, questions, stop)?;
        self.total.lock().unwrap_or_else(PoisonError::into_inner).cpu += survey.cpu;
        Ok(survey)
    }

    fn effort(&self) -> ferret_virtual_time::Effort {
        self.simulate.effort()
    }

    fn take_notes(&self) -> Vec<String> {
        self.simulate.take_notes()
    }
}

impl fmt::Display for CpuTime {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:.1} s of CPU time, processes included", self.0.as_secs_f64())
    }
}
