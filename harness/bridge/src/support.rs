//! Checks, before a run, that this machine can run a scenario's processes in virtual time.

use std::error::Error;

use ferret_model::Scenario;

/// Why a scenario's processes cannot run in virtual time.
#[derive(Debug, thiserror::Error)]
pub enum SupportError {
    /// A program that the scenario names cannot be started.
    #[error("{0}")]
    Program(Box<dyn Error + Send + Sync>),
    /// The supervisor does not work on this machine. `path` is the scenario's file.
    #[error("{path}: {reason}. `ferret doctor` gives the remedy")]
    Machine { path: String, reason: Box<dyn Error + Send + Sync> },
}

/// Checks that this machine can run the scenario's processes in virtual time.
///
/// # Errors
/// If a program is missing, or the supervisor does not work here.
pub fn check_support(scenario: &Scenario) -> Result<(), SupportError> {
    ferret_app::check_programs(scenario).map_err(|error| SupportError::Program(error.into()))?;
    ferret_supervisor::check_support()
        .map_err(|reason| SupportError::Machine { path: scenario.path.clone(), reason: reason.into() })
}
