//! Refuses an exploration whose hundreds of crashes would hit the user's own files.

use ferret_scenario::Scenario;
use ferret_virtual_time::{NoLayer, ProbeError, probe_isolation};

use crate::{
    commands::doctor::{machine::Machine, remedies},
    runner::trials::Backend,
};

const ALLOW_CHANGES: &str = "To allow changes to your files, write `keep-data = true` under `[application]`";

#[derive(Debug, thiserror::Error)]
pub(super) enum SharedFiles {
    #[error(
        "in real time, every run changes your own files, and can reach any server.\n\
         To get private files, explore in virtual time: remove --live, or add --virtual\n{ALLOW_CHANGES}"
    )]
    RealTime,
    #[error(
        "every run would change your own files, because {reason}.\nTo get private files, {remedy}\n{ALLOW_CHANGES}"
    )]
    Machine { reason: NoLayer, remedy: String },
}

pub(super) fn require_private_files(scenario: &Scenario, backend: Backend<'_>) -> Result<(), SharedFiles> {
    if scenario.application.keeps_data || runs_only_ferret(scenario) {
        return Ok(());
    }
    if let Backend::Live(_) = backend {
        return Err(SharedFiles::RealTime);
    }

    // After any other error, no program can run at all. The first run reports that.
    let reason = match probe_isolation() {
        Err(ProbeError::SharedFiles(reason)) => reason,
        Err(error @ ProbeError::LeakedFile) => NoLayer::Overlays(error.to_string()),
        _ => return Ok(()),
    };
    let remedy = match reason {
        NoLayer::Namespaces => remedies::for_namespaces(&Machine::detect()),
        NoLayer::Overlays(_) => remedies::for_overlays(&Machine::detect()),
    };
    Err(SharedFiles::Machine { reason, remedy })
}

/// Ferret's own programs, such as those of the demo, write only to `FERRET_DATA`.
fn runs_only_ferret(scenario: &Scenario) -> bool {
    let application = &scenario.application;
    let mut commands = Vec::from_iter(&application.setup);
    for process in &application.processes {
        commands.push(&process.command);
        commands.extend(&process.setup);
    }
    commands.extend(application.checks.iter().map(|check| &check.command));
    commands.extend(application.data.dumps.values());
    commands.iter().all(|command| command.internal_verb().is_some())
}
