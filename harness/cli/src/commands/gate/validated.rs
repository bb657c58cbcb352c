//! Loads and validates everything that a gate needs before its first run.
//!
//! `ferret gate` and `ferret check` both call [`GateInputs::load`], so they refuse the same policies.

use std::{
    path::{Path, PathBuf},
    sync::atomic::AtomicBool,
};

use ferret_live::Broker;
use ferret_reports::PlannedRun;
use ferret_scenario::{Overrides, Scenario};
use ferret_search::{
    ParsedPolicy,
    gate::{Baseline, Policy},
    plan::{SeedRange, Seeds},
};
use warren::platform::Sabotage;

use super::{
    GateArgs,
    against::Against,
    entries::{self, Task},
    inputs::{ErrorOutput, apply_overrides, read_baseline, read_policy, select, select_all, validate},
    planned_table::PlannedTable,
    seeds_of,
};
use crate::{
    error::{CommandError, usage::UsageError},
    files::{overridden, paths::Selection, planned_output::PlannedOutput},
    runner::{
        broker::{self, BrokerName, BrokerOption},
        simulate::Simulate,
        sweep,
    },
    terminal::streams::Streams,
};

/// The options of the command line that change what a policy runs.
#[derive(Default)]
pub(crate) struct GateOptions<'a> {
    against: Option<&'a String>,
    broker: BrokerOption,
    sabotage: Option<Sabotage>,
    seeds: Option<SeedRange>,
    /// The existing runs to judge. That needs neither the brokers nor the application.
    stored_runs: Option<&'a Path>,
}

impl<'a> GateOptions<'a> {
    pub(super) fn of(args: &'a GateArgs) -> Self {
        let GateArgs { broker, sabotage, seeds, .. } = *args;
        Self { against: args.against.as_ref(), broker, sabotage, seeds, stored_runs: args.stored_runs() }
    }

    pub(crate) fn with_broker(broker: BrokerOption) -> Self {
        Self { broker, ..Self::default() }
    }

    /// Fails if an option does not fit the policy.
    fn check(&self, parsed: &ParsedPolicy) -> Result<(), UsageError> {
        let is_on_warren = self.broker.broker == Some(BrokerName::Warren);
        if overridden::has_table(&parsed.policy.scenarios) && is_on_warren {
            return Err(UsageError::TableOnWarren);
        }

        let compares_releases = self.against.is_some() || parsed.against.is_some();
        if compares_releases && self.sabotage.is_some() {
            return Err(UsageError::AgainstWith("--sabotage"));
        }
        if compares_releases && is_on_warren {
            return Err(UsageError::AgainstWith("--broker warren: write `--against warren`"));
        }

        let has_overrides = self.sabotage.is_some() || self.seeds.is_some() || self.broker.broker.is_some();
        if has_overrides && parsed.policy.scenarios.is_empty() {
            return Err(UsageError::NoScenariosToOverride);
        }
        Ok(())
    }
}

/// A gate that can start on this machine.
pub(crate) struct GateInputs {
    pub(super) policy: Policy,
    pub(super) overrides: Overrides,
    pub(super) against: Option<Against>,
    /// The plan of the table of queues and failures.
    pub(crate) table: Option<PlannedTable>,
    /// The policy's top-level scenarios.
    pub(crate) selection: Selection,
    /// For each planted bug, its own scenarios, if it names any.
    pub(super) bug_selections: Vec<Option<Selection>>,
    pub(super) tasks: Vec<Task>,
    /// The broker of each task. Empty if existing runs are judged.
    pub(super) brokers: Vec<Broker>,
    pub(super) baseline: Option<Baseline>,
    /// The runs of `selection`.
    pub(super) plan: Vec<PlannedRun>,
    /// The definitions and the settings that the policy names.
    cluster_files: Vec<PathBuf>,
}

impl GateInputs {
    /// # Errors
    /// Fails if an input is invalid, if this machine cannot run it, or if it has too many runs.
    pub(crate) fn load(
        path: &Path,
        options: &GateOptions<'_>,
        simulate: &dyn Simulate,
        stop: &AtomicBool,
        error_output: ErrorOutput,
        streams: &mut Streams<'_>,
    ) -> Result<Self, CommandError> {
        let mut parsed = read_policy(path, error_output, streams)?;
        options.check(&parsed)?;
        let mut against = Against::of(options.against, &mut parsed, simulate)?;
        let failure_plan = apply_overrides(&mut parsed, simulate, stop, error_output, streams)?;
        let ParsedPolicy { policy, mut entries, overrides, .. } = parsed;
        let mut policy = Policy { seeds: options.seeds.or(policy.seeds), ..policy };
        if options.sabotage.is_some() && !entries.is_empty() {
            writeln!(streams.err, "note: --sabotage skips the policy's live runs and explorations")?;
            entries.clear();
        }

        let mut selection = match &mut against {
            Some(against) => against.select(&mut policy, error_output, streams)?,
            None => select(&policy, error_output, streams)?,
        };

        let baseline_file = policy.baseline.as_ref().map(|baseline| &baseline.what.file);
        let baseline = baseline_file.map(|file| read_baseline(file, error_output, streams)).transpose()?;
        let mut table = failure_plan.map(|plan| PlannedTable::new(plan, &policy, &overrides, &selection));
        let runs_all = options.seeds.is_some() || options.sabotage.is_some() || against.is_some();
        let stored = baseline.as_ref().and_then(|baseline| baseline.table.as_ref()).filter(|_| !runs_all);
        if let Some((table, stored)) = table.as_mut().zip(stored) {
            let parts = table.keep_cells(stored, &policy, options.stored_runs, &mut selection);
            if !parts.is_empty() {
                selection.append(select_all(&parts, error_output, streams)?);
            }
        }

        if let Some(accepted) = &overrides.accepted {
            selection.scenarios.iter_mut().for_each(|scenario| scenario.accept(accepted));
        }
        let selection = prepare(selection, options.broker, simulate, error_output, streams)?;
        selection.scenarios.iter().try_for_each(|scenario| broker::check_sabotage(scenario, options.sabotage))?;

        let mut bug_selections = Vec::new();
        for planted in &policy.planted {
            let mut own = None;
            if let Some(paths) = &planted.what.scenarios {
                let selected = select_all(paths, error_output, streams)?;
                own = Some(prepare(selected, options.broker, simulate, error_output, streams)?);
            }
            let scenarios = &own.as_ref().unwrap_or(&selection).scenarios;
            scenarios.iter().try_for_each(|scenario| broker::check_sabotage(scenario, Some(planted.what.bug)))?;
            bug_selections.push(own);
        }

        let mut tasks = entries::load(&entries, &selection.scenarios, error_output, streams)?;
        let tasks_to_run = if options.stored_runs.is_some() { &mut [] } else { &mut tasks[..] };
        let brokers = entries::brokers(&policy, tasks_to_run, simulate, error_output, streams)?;

        let cluster_files = overrides.definitions.iter().chain(&overrides.conf_file);
        let cluster_files = cluster_files.map(|file| path.with_file_name(file)).collect();

        let mut inputs = Self {
            policy,
            overrides,
            against,
            table,
            selection,
            bug_selections,
            tasks,
            brokers,
            baseline,
            plan: Vec::new(),
            cluster_files,
        };
        inputs.plan =
            inputs.plan_runs().map_err(|error| CommandError::PolicyTooLarge { policy: path.into(), error })?;
        Ok(inputs)
    }

    /// Returns the scenarios of the sweep and of the planted bugs.
    pub(super) fn simulated(&self) -> impl Iterator<Item = &Scenario> {
        self.bug_selections.iter().flatten().chain([&self.selection]).flat_map(|selection| &selection.scenarios)
    }

    pub(super) fn planned_output<'a>(&'a self, stored_runs: Option<&'a Path>) -> PlannedOutput<'a> {
        let mut planned = PlannedOutput::of(&self.selection.scenarios);
        planned.has_differences = self.against.is_some();
        for task in &self.tasks {
            planned.names.insert(&task.name);
            planned.has_node_logs |= task.scenario.uses_rabbitmq() && task.is_simulated();
        }

        let scenarios = self.simulated().chain(self.tasks.iter().map(|task| &task.scenario));
        planned.inputs = scenarios.map(|scenario| Path::new(&scenario.path)).collect();
        planned.inputs.extend(self.cluster_files.iter().map(PathBuf::as_path).chain(stored_runs));
        planned
    }

    /// Plans the sweep. The limit on runs also counts those of the planted bugs and of the entries.
    fn plan_runs(&self) -> Result<Vec<PlannedRun>, sweep::TooManyRuns> {
        let Self { policy, selection, .. } = self;
        let seeds: Vec<Seeds> =
            selection.with_regression_seeds().map(|(scenario, stored)| seeds_of(policy, scenario, stored)).collect();

        // A bug that is never caught runs each of its seeds in each of its scenarios.
        let hunts = policy.planted.iter().zip(&self.bug_selections).map(|(planted, own)| {
            let scenarios = own.as_ref().unwrap_or(selection).scenarios.len() as u64;
            planted.what.seeds.seeds(&[]).count.unwrap_or(u64::MAX).saturating_mul(scenarios)
        });
        let swept = seeds.iter().map(|seeds| seeds.count.unwrap_or(u64::MAX));
        let units = self.tasks.iter().map(Task::unit_count);
        sweep::check_run_count(swept.chain(hunts).chain(units).fold(0, u64::saturating_add))?;

        sweep::build_plan(&seeds, policy.budget.is_some() || policy.max_fail.is_some())
    }
}

/// Applies `--broker`, and checks that the scenarios can be simulated here.
fn prepare(
    mut selection: Selection,
    broker: BrokerOption,
    simulate: &dyn Simulate,
    error_output: ErrorOutput,
    streams: &mut Streams<'_>,
) -> Result<Selection, CommandError> {
    if selection.is_empty() {
        return Ok(selection);
    }
    broker.select(&mut selection);
    let mut selection = validate(selection, error_output, streams)?;
    selection.scenarios.iter_mut().try_for_each(|scenario| broker.prepare(scenario, simulate))?;
    Ok(selection)
}
