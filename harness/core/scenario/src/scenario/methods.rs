//! The released methods of a scenario. Each converts the scenario and calls the model.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use ferret_history::{History, QueueId};
use ferret_model::{LivenessCheck, Risk, Scenario as Model};
use serde_json::Value as Json;
use warren_collections::CollectTree;

use crate::{
    Comparison, DrawnStep, Exchange, Invariant, Limit, Problem, Routing, Scenario, Step,
    application::{Application, StepDetails},
    faults::Capability,
    findings::Severity,
};

impl Scenario {
    /// Parses and validates a scenario. `path` is used only in messages and records.
    ///
    /// # Errors
    /// Returns all problems in file order. Only TOML syntax errors prevent further validation.
    pub fn parse(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        Model::parse(path, text).map(Self::from)
    }

    /// Parses a scenario whose workload is an external application, so built-in clients are optional.
    ///
    /// # Errors
    /// See [`Self::parse`].
    pub fn parse_for_application(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        Model::parse_for_application(path, text).map(Self::from)
    }

    /// Parses a scenario that is about to run with its built-in clients.
    ///
    /// # Errors
    /// See [`Self::parse`].
    pub fn parse_for_builtin_clients(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        Model::parse_for_builtin_clients(path, text).map(Self::from)
    }

    /// Parses a scenario for an application if it needs one, and for its built-in clients otherwise.
    ///
    /// # Errors
    /// See [`Self::parse`].
    pub fn parse_for_any_clients(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        Model::parse_for_any_clients(path, text).map(Self::from)
    }

    /// Serializes the scenario to TOML, without its comments and its `[swarm]` table.
    pub fn to_toml(&self) -> String {
        self.to_model().to_toml()
    }

    /// Formats a step as an inline TOML table on one line.
    pub fn step(&self, step: &Step) -> String {
        self.fields().step(&self.step_to_model(step))
    }

    /// Returns the timeline for `seed`, sorted by start time and then by file order. Triggered steps come last.
    pub fn draw(&self, seed: u64) -> Vec<DrawnStep> {
        self.to_model().draw(seed).into_iter().map(DrawnStep::from).collect()
    }

    /// Returns a copy that runs only `seed`, with the step times and targets that occurred in `history`.
    pub fn concrete(&self, seed: u64, history: &History) -> Self {
        self.to_model().concrete(seed, &history.to_model()).into()
    }

    /// Returns the scenario with concrete steps generated from `seed`. One without a swarm is returned unchanged.
    #[must_use]
    pub fn drawn_by_swarm(self, seed: u64) -> Self {
        if self.swarm.is_some() { self.to_model().drawn_by_swarm(seed).into() } else { self }
    }

    /// Enables random fault generation with default settings, unless the file has a `[swarm]` table.
    pub fn enable_swarm(&mut self) {
        self.swarm.get_or_insert_default();
    }

    /// Returns the scenario with `steps` (inline TOML tables) as its timeline, and with one seed.
    ///
    /// # Errors
    /// If a step is not valid in this scenario.
    pub fn with_steps(&self, steps: &[String], seed: u64) -> Result<Self, Vec<Problem>> {
        self.to_model().with_steps(steps, seed).map(Self::from)
    }

    /// Returns the text for a copy of this scenario in `folder`, which must exist.
    pub fn text_for_folder(&self, folder: &Path) -> String {
        self.to_model().text_for_folder(folder)
    }

    /// Reads the application from the scenario's text. Keep the result instead of calling this in a loop.
    pub fn application(&self) -> Application {
        Application::of(self.parsed().unwrap_or_else(|| self.fields()))
    }

    pub fn has_processes(&self) -> bool {
        self.to_model().has_processes()
    }

    pub fn has_builtin_clients(&self) -> bool {
        self.fields().has_builtin_clients()
    }

    /// Returns whether the scenario can only run with a command from the command line.
    pub fn needs_application(&self) -> bool {
        self.to_model().needs_application()
    }

    /// Returns the absolute working directory of the application's commands.
    pub fn working_directory(&self) -> PathBuf {
        self.to_model().working_directory()
    }

    /// Returns the command that [`crate::application::with_command`] has added.
    pub fn command_line(&self) -> Option<Vec<String>> {
        self.to_model().command_line()
    }

    /// Returns the parts of the step that [`Step`] cannot express.
    pub fn details(&self, step: &Step) -> StepDetails {
        StepDetails::of(&self.step_to_model(step))
    }

    /// Returns the key of the step's fault.
    pub fn kind_of(&self, step: &Step) -> &'static str {
        self.step_to_model(step).action.kind()
    }

    /// Returns the capabilities that the step needs. Every backend can inject the faults of processes.
    pub fn needs_of(&self, step: &Step) -> Vec<Capability> {
        self.step_to_model(step).needs()
    }

    /// Returns the severities that the scenario sets, by the name of the finding.
    pub fn severities(&self) -> BTreeMap<String, Severity> {
        let severities = self.to_model().expect.severities.into_iter();
        severities.map(|(name, severity)| (name.to_string(), Severity::from_model(severity))).collect_map()
    }

    /// Returns the invariants that `[expect] invariants` lists by name, as opposed to through `all`.
    pub fn named_invariants(&self) -> Vec<Invariant> {
        self.to_model().expect.named
    }

    /// Returns the checks to which `violated` narrows an expected violation of `liveness`.
    pub fn expected_liveness_checks(&self) -> Vec<LivenessCheck> {
        self.to_model().expect.violated_liveness
    }

    /// Returns the limit on [`crate::findings::STANDSTILL_MAX`], as written and as parsed.
    pub fn standstill_limit(&self) -> Option<(String, Comparison, Limit)> {
        let mut thresholds = self.to_model().expect.thresholds.into_iter();
        let threshold = thresholds.find(|it| it.metric == ferret_model::Metric::StandstillMax)?;
        Some((threshold.text, threshold.comparison, threshold.limit))
    }

    /// Reads the file of `[cluster] definitions`, if there is one. Returns it as an export of a whole cluster, and the
    /// virtual host to which the scenario's queue names refer.
    ///
    /// # Errors
    /// If the file is no longer readable, or is not a JSON object.
    pub fn definitions_file(&self) -> io::Result<Option<(Json, String)>> {
        self.to_model().definitions_file()
    }

    /// Returns the settings that lose messages on a correct broker.
    pub fn risks(&self) -> Vec<Risk> {
        self.to_model().risks()
    }

    /// Describes where the dead letters of a queue are dropped, if they are.
    pub fn dead_end(&self, queue: usize, is_rejected: bool) -> Option<String> {
        self.fields().dead_end(queue, is_rejected)
    }

    pub fn lost_letters(&self) -> Vec<String> {
        self.fields().lost_letters()
    }

    pub fn needs_setup(&self) -> bool {
        self.fields().needs_setup()
    }

    /// Returns the queues that lockers use.
    pub fn locks(&self) -> BTreeSet<usize> {
        self.fields().locks()
    }

    pub fn matching_bindings(
        &self,
        exchange: usize,
        key: &str,
        headers: &BTreeMap<String, String>,
    ) -> Vec<(QueueId, u16)> {
        self.fields().matching_bindings(exchange, key, headers)
    }

    pub fn exchange_with_alternate_for(&self, queue: usize) -> Option<&Exchange> {
        let model = self.fields();
        let found = model.exchange_with_alternate_for(queue)?;
        self.exchanges.iter().find(|exchange| *exchange == found)
    }

    pub fn is_sent_to(&self, exchange: usize) -> bool {
        self.fields().is_sent_to(exchange)
    }

    pub fn routing_key(&self, routing: &Routing, queue: usize) -> String {
        self.fields().routing_key(routing, queue)
    }
}
