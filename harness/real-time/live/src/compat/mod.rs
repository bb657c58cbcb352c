//! The released signatures of items that Ferret's own code calls in another form.

pub(crate) mod load;
mod network;
pub mod probe;
pub(crate) mod renamed;
pub(crate) mod support;

use std::{path::Path, str::FromStr, sync::atomic::AtomicBool};

use ferret_app::Observations;
use ferret_history::History;
use ferret_record::{MessageLedger, compat::RunRecord};
use ferret_scenario::Scenario;

use crate::{
    App, Broker, HttpApi, LiveError, NodeEndpoint, NodePlan, Runner,
    internal::{self, LiveOutcome, LiveRun},
};

/// The result of a finished live run.
pub struct LiveOutput {
    pub record: RunRecord,
    pub history: History,
}

/// Runs `scenario` on `broker`. The scenario must come from [`supported_scenario`](crate::supported_scenario).
///
/// Data and logs of started nodes go to `folder`. If `app` is given, it replaces the built-in clients.
///
/// # Errors
/// Returns an error if the cluster cannot be started or controlled.
pub fn run_scenario(
    scenario: &Scenario,
    seed: u64,
    (broker, folder): (&Broker, &Path),
    app: Option<&App<'_>>,
    stop: &AtomicBool,
) -> Result<LiveOutput, LiveError> {
    run_with_ledger(scenario, seed, (broker, folder), app, stop).map(|(live, _)| live)
}

/// Like [`run_scenario`], but also returns the ledger of an application's messages.
pub fn run_with_ledger(
    scenario: &Scenario,
    seed: u64,
    (broker, folder): (&Broker, &Path),
    app: Option<&App<'_>>,
    stop: &AtomicBool,
) -> Result<(LiveOutput, Option<MessageLedger>), LiveError> {
    let (live, observations) = Runner::new(broker)?.run((scenario, seed), folder, app, stop)?;
    Ok((live, observations.map(|observations| observations.ledger)))
}

impl Runner<'_> {
    /// Runs `scenario`, which must come from [`crate::supported_scenario`]. The data and the logs of a new cluster go
    /// to `folder`.
    ///
    /// # Errors
    /// If the cluster cannot be started or controlled.
    pub fn run(
        &mut self,
        (scenario, seed): (&Scenario, u64),
        folder: &Path,
        app: Option<&App<'_>>,
        stop: &AtomicBool,
    ) -> Result<(LiveOutput, Option<Observations>), LiveError> {
        self.execute(LiveRun { scenario: &scenario.to_model(), seed, folder, app, stop, progress: &Default::default() })
            .map(released_outcome)
    }

    /// Like [`Self::run`], but empties `folder` first, and afterwards keeps only the nodes' logs in it.
    ///
    /// # Errors
    /// As [`Self::run`], or if the folder cannot be written.
    pub fn run_and_clean_up(
        &mut self,
        (scenario, seed): (&Scenario, u64),
        folder: &Path,
        app: Option<&App<'_>>,
        stop: &AtomicBool,
    ) -> Result<(LiveOutput, Option<Observations>), LiveError> {
        self.execute_and_clean_up(LiveRun {
            scenario: &scenario.to_model(),
            seed,
            folder,
            app,
            stop,
            progress: &Default::default(),
        })
        .map(released_outcome)
    }
}

fn released_outcome(outcome: LiveOutcome) -> (LiveOutput, Option<Observations>) {
    (
        LiveOutput { record: outcome.record.into(), history: outcome.history.into() },
        outcome.observations.map(Observations::from),
    )
}

/// Checks that the API of `--api` exports definitions.
///
/// # Errors
/// A message for the user.
pub fn check_api(api: &HttpApi) -> Result<(), String> {
    internal::check_api(api).map_err(|error| error.to_string())
}

/// Runs a node in this process until standard input closes, which means that the parent has exited or is stopping the
/// node.
///
/// # Errors
/// Returns a message if the node fails to start or hits a fatal error.
pub fn run_node(plan: NodePlan) -> Result<(), String> {
    internal::run_node(plan).map_err(|error| error.to_string())
}

impl FromStr for NodeEndpoint {
    type Err = String;

    fn from_str(url: &str) -> Result<Self, String> {
        Self::from_url(url).map_err(|error| error.to_string())
    }
}

impl FromStr for HttpApi {
    type Err = String;

    fn from_str(url: &str) -> Result<Self, String> {
        Self::from_url(url).map_err(|error| error.to_string())
    }
}
