//! Checks, before a run, that this machine can run a scenario's processes in virtual time.

use ferret_app::internal::{ProgramError, check_programs};
use ferret_model::Scenario;
use ferret_supervisor::internal::Unsupported;

/// Why a scenario's processes cannot run in virtual time.
#[derive(Debug, thiserror::Error)]
pub enum SupportError {
    /// A program that the scenario names cannot be started.
    #[error(transparent)]
    Program(#[from] ProgramError),
    /// The supervisor does not work on this machine. `path` is the scenario's file.
    #[error("{path}: {reason}. `ferret doctor` gives the remedy")]
    Machine { path: String, reason: Unsupported },
}

/// Checks that this machine can run the scenario's processes in virtual time.
///
/// # Errors
/// If a program is missing, or the supervisor does not work here.
pub fn check_support(scenario: &Scenario) -> Result<(), SupportError> {
    check_programs(scenario)?;
    ferret_supervisor::internal::check_support()
        .map_err(|reason| SupportError::Machine { path: scenario.path.clone(), reason })
}
