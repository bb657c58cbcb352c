//! Adds up the CPU time of a command's runs. A shell's `time` does not see the processes of an application.

use std::{
    fmt,
    sync::{Mutex, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use ferret_bridge::internal::{NodeSurvey, SupportError, SurveyError};
use ferret_engine::progress::Progress;
use ferret_model::{Scenario, failures::Questions};
use ferret_run::Bare;
use ferret_search::thread_cpu;

use crate::runner::simulate::{RunRequest, Simulate, Simulated};

/// Wraps a simulator, and counts every run that it makes, including the second run of a seed.
pub(crate) struct CpuMeter<'a, S> {
    simulate: &'a S,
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

impl<'a, S> CpuMeter<'a, S> {
    pub(crate) fn new(simulate: &'a S) -> Self {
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

impl<S: Simulate> Simulate for CpuMeter<'_, S> {
    type Event = S::Event;

    fn simulate(&self, request: RunRequest<'_>, stop: &AtomicBool, progress: &Progress) -> Simulated<S::Event> {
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

    fn effort(&self) -> ferret_bridge::internal::Effort {
        self.simulate.effort()
    }

    fn take_notes(&self) -> Vec<String> {
        self.simulate.take_notes()
    }

    fn bare(&self, scenario: &Scenario, simulated: Simulated<S::Event>) -> Option<Bare> {
        self.simulate.bare(scenario, simulated)
    }

    fn describe(event: &S::Event, machines: &[String]) -> String {
        S::describe(event, machines)
    }
}

impl fmt::Display for CpuTime {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:.1} s of CPU time, processes included", self.0.as_secs_f64())
    }
}
