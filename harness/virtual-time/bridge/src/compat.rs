//! The released functions. Each forwards to an internal function.

use std::sync::atomic::AtomicBool;

use ferret_app::{Judged, Observations};
use ferret_engine::{RunOptions, progress::Progress};
use ferret_record::compat::RunRecord;
use ferret_scenario::Scenario;

use crate::internal;

/// Like [`ferret_run::run`], for a scenario with processes or on RabbitMQ. All events stay in memory.
pub fn run(scenario: &Scenario, seed: u64, options: &RunOptions, stop: &AtomicBool, progress: &Progress) -> Judged {
    let scenario = scenario.to_model();
    let sharing = internal::Sharing { leaves_results: true, ..internal::Sharing::nothing() };
    if scenario.uses_rabbitmq() && !scenario.has_processes() {
        let output = internal::run_builtin(&scenario, seed, options, None, &sharing, stop, progress);
        return ferret_app::internal::Judged { output, observations: Default::default() }.into();
    }

    let mut judged = internal::run(&scenario, seed, options, &sharing, stop, progress);
    let errors = judged.observations.result_files.iter().filter_map(|file| file.write().err());
    judged.observations.application.notes.extend(errors.map(|error| error.to_string()));
    judged.into()
}

/// Marks a run as not replayable, with a warning that gives the reason.
pub fn mark_unreplayable(record: &mut RunRecord, observations: &mut Observations, why: String) {
    let mut converted = std::mem::take(observations).into();
    let mut marked = record.to_model();
    internal::mark_unreplayable(&mut marked, &mut converted, why);

    let added = marked.invariants.iter().skip(record.invariants.len()).cloned();
    record.invariants.extend(added.map(Into::into));
    *observations = converted.into();
}

/// Checks that this machine can run the scenario's processes in virtual time.
///
/// # Errors
/// A message for the user.
pub fn check_support(scenario: &Scenario) -> Result<(), String> {
    internal::check_support(&scenario.to_model()).map_err(|error| error.to_string())
}

/// Lets a program sleep for an hour of virtual time. Returns the reasons why runs may not replay on this machine.
///
/// # Errors
/// The reason why programs cannot run in virtual time.
pub fn probe() -> Result<Vec<String>, String> {
    internal::probe().map_err(|error| error.to_string())
}
