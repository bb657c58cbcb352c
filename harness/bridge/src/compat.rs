//! The released functions. Each forwards to an internal function.

use ferret_model::Scenario;

use crate::internal;
pub use crate::internal::run;

/// Checks that this machine can run the scenario's processes in virtual time.
///
/// # Errors
/// A message for the user.
pub fn check_support(scenario: &Scenario) -> Result<(), String> {
    internal::check_support(scenario).map_err(|error| error.to_string())
}

/// Lets a program sleep for an hour of virtual time. Returns the reasons why runs may not replay on this machine.
///
/// # Errors
/// The reason why programs cannot run in virtual time.
pub fn probe() -> Result<Vec<String>, String> {
    internal::probe().map_err(|error| error.to_string())
}
