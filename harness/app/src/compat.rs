//! The released signatures of items that Ferret's own code calls in another form.

use std::{rc::Rc, time::Duration};

use ferret_engine::{Faults, PhaseResult, RawRun, RunOptions};
use ferret_model::Scenario;
use warren_platform::NodeId;

use crate::{AppRun, Ending, Host, Judged, Network, Process, Stream, internal, proxy::Proxy};

/// Checks that the scenario's commands can start, as far as that is known before the run.
///
/// # Errors
/// A message for the user.
pub fn check_programs(scenario: &Scenario) -> Result<(), String> {
    internal::check_programs(scenario).map_err(|error| error.to_string())
}

/// Adapts the file of `[cluster] definitions` for a cluster that Ferret has started.
pub mod definitions {
    use serde_json::Value;

    use crate::cluster_definitions::TestDefinitions;
    pub use crate::cluster_definitions::{mask_secrets, remove_secrets, skipped_entries};

    /// Returns the definitions to import, and a line for each entry that was left out.
    pub fn for_test_cluster(file: &Value) -> (Value, Vec<String>) {
        let TestDefinitions { definitions, skipped } = TestDefinitions::of(file);
        (definitions, skipped)
    }
}

impl Proxy {
    /// Relays a client's connection to `node` until it ends. `find_process` is used if Ferret did not start the client.
    pub async fn serve(
        self,
        client: impl Stream,
        (network, node): (Rc<dyn Network>, NodeId),
        find_process: impl Fn() -> Option<Process> + 'static,
    ) {
        self.relay(client, network, node, find_process).await;
    }
}

impl AppRun<'_> {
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
        self.evaluate(raw, seed, options, interim)
    }
}
