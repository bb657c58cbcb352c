//! The released signatures of items that Ferret's own code calls in another form.

mod host;

use std::{sync::atomic::AtomicBool, time::Duration};

use ferret_engine::{
    Faults, PhaseResult, RunOptions,
    compat::{RawRun, RunOutput},
};
use ferret_model::application::ProtocolEvent;
use ferret_record::{ApplicationRecord, MessageLedger};
use ferret_scenario::{Scenario, application::Application};

pub use self::host::Host;
use ferret_findings::Ending;

use crate::{AppRun, Attached, internal};

pub struct Judged {
    pub output: RunOutput,
    pub observations: Observations,
}

/// The results that only the run of an application has.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    pub ledger: MessageLedger,
    pub application: ApplicationRecord,
    /// The protocol events of the scenario's processes, in order.
    pub events: Vec<ProtocolEvent>,
    /// The time and the process of each fsync. A live run does not see them.
    pub fsyncs: Vec<(u64, String)>,
    /// The likely causes if two simulations of the run differ.
    pub caveats: Vec<String>,
}

impl From<internal::Observations> for Observations {
    fn from(
        internal::Observations { ledger, application, events, fsyncs, caveats, .. }: internal::Observations,
    ) -> Self {
        Self { ledger, application, events, fsyncs, caveats }
    }
}

impl From<Observations> for internal::Observations {
    fn from(Observations { ledger, application, events, fsyncs, caveats }: Observations) -> Self {
        Self { ledger, application, events, fsyncs, caveats, ..Self::default() }
    }
}

impl From<internal::Judged> for Judged {
    fn from(judged: internal::Judged) -> Self {
        Self { output: judged.output.into(), observations: judged.observations.into() }
    }
}

/// Returns the text of a scenario without the passwords of its variables and URLs.
pub fn mask_scenario(text: &str, application: &Application) -> String {
    internal::mask_scenario(text, &application.to_model())
}

/// Hashes each command's program, the files that its arguments name, and the source files beside them and in the
/// working directory. Libraries in other folders are not covered.
pub fn programs_hash(scenario: &Scenario) -> String {
    internal::programs_hash(&scenario.to_model())
}

/// Checks that the scenario's commands can start, as far as that is known before the run.
///
/// # Errors
/// A message for the user.
pub fn check_programs(scenario: &Scenario) -> Result<(), String> {
    internal::check_programs(&scenario.to_model()).map_err(|error| error.to_string())
}

/// Adapts the file of `[cluster] definitions` for a cluster that Ferret has started.
pub mod definitions {
    use ferret_environment::cluster_definitions::TestDefinitions;
    pub use ferret_environment::cluster_definitions::{mask_secrets, remove_secrets, skipped_entries};
    use serde_json::Value;

    /// Returns the definitions to import, and a line for each entry that was left out.
    pub fn for_test_cluster(file: &Value) -> (Value, Vec<String>) {
        let TestDefinitions { definitions, skipped, .. } = TestDefinitions::of(file);
        (definitions, skipped)
    }
}

impl<'a> AppRun<'a> {
    /// Prepares a run on a cluster that is ready.
    ///
    /// # Errors
    /// The host's error, if it cannot open the ports.
    pub async fn new<H: Host>(
        host: &mut H,
        scenario: &'a Scenario,
        attached: Option<Attached<'a>>,
        stop: &'a AtomicBool,
    ) -> Result<Self, H::Error> {
        Self::prepare(host, &scenario.to_model(), attached, stop).await
    }

    /// Lets time pass until `done` holds or `limit` has passed. An interruption does not end the wait.
    ///
    /// # Errors
    /// The host's error.
    pub async fn wait<H: Host>(
        &mut self,
        host: &mut H,
        (limit, faults): (Duration, Faults),
        done: impl FnMut(&mut Self, &mut H) -> bool,
    ) -> PhaseResult<H::Error> {
        self.wait_until(host, limit, faults, done).await
    }

    /// Judges the run. `raw` has the cluster's history and the faults. With `interim`, the run goes on, so the
    /// processes and the checks are not judged.
    pub fn judge(&self, raw: RawRun, (seed, options): (u64, &RunOptions), interim: Option<Ending>) -> Judged {
        self.evaluate(raw.into(), seed, options, interim).into()
    }
}
