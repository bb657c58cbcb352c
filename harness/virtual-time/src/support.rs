//! Checks, before a run, that this machine can run a scenario's processes and RabbitMQ nodes in virtual time.

use ferret_app::{DeclaredDefinitions, ProgramError, check_programs};
use ferret_engine::Support;
use ferret_scenario::Scenario;
use ferret_supervisor::Unsupported;

use crate::{
    containers::{ContainerError, Containers},
    rabbitmq_nodes::{Installation, InstallationError},
};

/// Why a scenario's processes or nodes cannot run in virtual time.
#[derive(Debug, thiserror::Error)]
pub enum SupportError {
    /// A program that the scenario names cannot be started.
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(transparent)]
    Container(#[from] ContainerError),
    /// RabbitMQ is missing, or does not suit the scenario.
    #[error(transparent)]
    RabbitMq(#[from] InstallationError),
    /// A step needs something that RabbitMQ in virtual time lacks.
    #[error("{path}:{line}: `{kind}` is not possible on RabbitMQ in virtual time: {reason}")]
    Step { path: String, line: u32, kind: &'static str, reason: &'static str },
    /// The supervisor does not work on this machine. `path` is the scenario's file.
    #[error("{path}: {reason}. `ferret doctor` gives the remedy")]
    Machine { path: String, reason: Unsupported },
}

impl SupportError {
    /// Returns whether the scenario is wrong, and not only unsuitable for this machine.
    pub fn is_invalid_setting(&self) -> bool {
        matches!(self, Self::RabbitMq(InstallationError::InvalidValue { .. }))
    }
}

/// Checks that this machine can run the scenario's processes and RabbitMQ nodes in virtual time.
///
/// # Errors
/// If a program is missing, or the supervisor does not work here.
pub fn check_support(scenario: &Scenario) -> Result<(), SupportError> {
    check_programs(scenario)?;
    if scenario.uses_rabbitmq() {
        Installation::for_scenario(scenario)?;
    }
    ferret_supervisor::check_support()
        .map_err(|reason| SupportError::Machine { path: scenario.path.clone(), reason })?;
    Containers::of(scenario)?;
    Ok(())
}

/// Returns the version of the RabbitMQ that would run in virtual time.
///
/// # Errors
/// If there is none.
pub fn installed_rabbitmq(scenario: Option<&Scenario>) -> Result<String, SupportError> {
    Ok(Installation::find(scenario)?.version)
}

/// Names the definitions, settings and plugins that a run in virtual time would leave out.
pub fn left_out(scenario: &Scenario) -> Vec<String> {
    // Errors are reported when the run is prepared.
    let mut entries = scenario.rabbitmq.left_out.clone();
    if scenario.has_processes()
        && let Some(import) = DeclaredDefinitions::of(scenario).ok().and_then(|declared| declared.for_import())
    {
        entries = import.skipped;
    }
    entries.extend(scenario.untested_queues());

    if scenario.uses_rabbitmq() {
        entries.extend(Installation::for_scenario(scenario).into_iter().flat_map(|found| found.settings.left_out));
        return entries;
    }

    entries.extend(scenario.settings_that_warren_lacks());
    if !scenario.rabbitmq_conf.is_empty() || !scenario.rabbitmq.plugins.is_empty() {
        entries.push("RabbitMQ's settings and plugins: they need `--broker rabbitmq`".to_owned());
    }
    entries
}

/// Returns the installation for a run on RabbitMQ, if that supports every step. The swarm must have been drawn.
pub(crate) fn rabbitmq_for(scenario: &Scenario) -> Result<Installation, SupportError> {
    let support = Support::simulated_rabbitmq();
    for step in &scenario.steps {
        if let Some(reason) = support.refusal(&step.needs()) {
            return Err(SupportError::Step {
                path: scenario.path.clone(),
                line: step.line,
                kind: step.action.kind(),
                reason,
            });
        }
    }
    Ok(Installation::for_scenario(scenario)?)
}
