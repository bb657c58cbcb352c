//! The interface between the command line and the simulator. Command-line tests implement it with a scripted fake.

use std::{path::Path, sync::atomic::AtomicBool, time::Duration};

use ferret_app::internal::{Observations, StackPoint};
use ferret_bridge::internal::{NodeSurvey, Reuse, Sharing, SupportError, SurveyError};
use ferret_engine::{RunOptions, progress::Progress};
use ferret_events::{History, Spool, simulation::WorkCounts};
use ferret_model::{Scenario, failures::Questions};
use ferret_record::RunRecord;
use ferret_run::Bare;
use ferret_sim::{LogLine, Packet};

/// One run to simulate.
#[derive(Clone, Copy)]
pub struct RunRequest<'a> {
    pub scenario: &'a Scenario,
    pub seed: u64,
    pub options: RunOptions,
    /// The snapshots of earlier runs that a run with processes or RabbitMQ nodes may use.
    pub reuse: Reuse,
    /// The instant of an earlier run at which this one ends, with the stacks of its processes.
    pub stacks_at: Option<&'a StackPoint>,
    /// A copy of the installed RabbitMQ with a planted bug, for a run with built-in clients.
    pub planted_home: Option<&'a Path>,
    /// Whether the observations get the result files of the application.
    pub leaves_results: bool,
    /// Whether the run is one point of an exploration.
    pub is_point: bool,
}

impl<'a> RunRequest<'a> {
    /// Creates a request with the default options.
    pub fn new(scenario: &'a Scenario, seed: u64) -> Self {
        Self {
            scenario,
            seed,
            options: RunOptions::default(),
            reuse: Reuse::Everything,
            stacks_at: None,
            planted_home: None,
            leaves_results: false,
            is_point: false,
        }
    }

    pub fn with_options(self, options: RunOptions) -> Self {
        Self { options, ..self }
    }
}

/// A finished run.
#[derive(Debug)]
pub struct Simulated<E> {
    pub record: RunRecord,
    /// The trace events. Empty unless requested in the run options.
    pub trace: Vec<E>,
    /// The captured packets. Empty unless requested in the run options.
    pub packets: Vec<Packet>,
    /// The machine names, indexed by the machine numbers in the trace and the packets.
    pub machines: Vec<String>,
    pub history: History,
    /// The complete event log on disk. Present if it was requested and events were evicted from `history`.
    pub spool: Option<Spool>,
    /// The brokers' log lines. For Warren, empty unless requested in the run options.
    pub log: Vec<LogLine>,
    /// The CPU time used by threads other than the caller, if the OS reports it.
    pub cpu: Option<Duration>,
    pub work: WorkCounts,
    /// The results that only a scenario with processes has.
    pub observations: Option<Observations>,
}

impl<E> Simulated<E> {
    /// Creates a result with only a record and a history, without trace, packets or logs.
    pub fn of(record: RunRecord, history: History) -> Self {
        Self {
            record,
            trace: Vec::new(),
            packets: Vec::new(),
            machines: Vec::new(),
            history,
            spool: None,
            log: Vec::new(),
            cpu: None,
            work: WorkCounts::default(),
            observations: None,
        }
    }
}

/// Runs scenarios.
pub trait Simulate: Sync {
    /// An event of the simulation.
    type Event: PartialEq + Send;

    /// Simulates the run on the calling thread, which must be new. If `stop` becomes true, returns promptly with
    /// partial results and the verdict `incomplete`.
    fn simulate(&self, request: RunRequest<'_>, stop: &AtomicBool, progress: &Progress) -> Simulated<Self::Event>;

    /// Returns the version of the RabbitMQ that runs would use.
    ///
    /// # Errors
    /// If none is installed.
    fn installed_rabbitmq(&self, scenario: &Scenario) -> Result<String, SupportError> {
        ferret_bridge::internal::installed_rabbitmq(Some(scenario))
    }

    /// Checks that this machine can run the scenario on RabbitMQ in virtual time.
    ///
    /// # Errors
    /// If the machine or the installed version lacks a feature.
    fn check_rabbitmq(&self, scenario: &Scenario) -> Result<(), SupportError> {
        ferret_bridge::internal::check_support(scenario)
    }

    /// Boots the RabbitMQ cluster of `nodes`, and asks it about the user's definitions.
    ///
    /// # Errors
    /// If RabbitMQ refuses them, or does not boot.
    fn survey(&self, nodes: &Scenario, questions: &Questions, stop: &AtomicBool) -> Result<NodeSurvey, SurveyError> {
        ferret_bridge::internal::survey(nodes, questions, &Sharing::nothing(), stop)
    }

    /// Counts all runs of applications so far.
    fn effort(&self) -> ferret_bridge::internal::Effort {
        ferret_bridge::internal::Effort::default()
    }

    /// Returns the notes of [`Self::end_command`] that are already known. Each note is returned once.
    fn take_notes(&self) -> Vec<String> {
        Vec::new()
    }

    /// Forgets the runs of a command. Returns what the user should know about them, apart from their results.
    fn end_command(&self) -> Vec<String> {
        Vec::new()
    }

    /// Measures the engine's own cost by replaying the packets of a traced run without brokers or clients. Returns
    /// `None` if it cannot be measured.
    fn bare(&self, scenario: &Scenario, simulated: Simulated<Self::Event>) -> Option<Bare>;

    /// Formats an event with its time, machine and description.
    fn describe(event: &Self::Event, machines: &[String]) -> String;
}
