//! Makes the runs that test a table's advice, and the control runs of a baseline. These runs are not stored.

use std::{io, path::Path};

use ferret_engine::RunOptions;
use ferret_record::RunResult;
use ferret_reports::QueueCell;
use ferret_scenario::{
    OverrideError, Overrides, Problem, Scenario,
    failures::{Configuration, FailurePlan, NodeFiles},
    parse_with_definitions,
};
use ferret_search::{CellRuns, cells_by_seed, gate::Policy, slim};
use ferret_virtual_time::SurveyError;

use super::more_seeds::MoreSeeds;
use crate::{
    files::{overridden, paths::read_source},
    runner::{
        broker::{BrokerOption, Refusal},
        run_thread::simulate_on_new_thread,
        simulate::RunRequest,
        workers::Workers,
    },
};

#[derive(Clone, Copy)]
pub(super) struct TableRunner<'a> {
    pub(super) policy: &'a Policy,
    pub(super) overrides: &'a Overrides,
    pub(super) resources: &'a MoreSeeds<'a>,
}

/// Why some runs were not made.
#[derive(Debug, thiserror::Error)]
pub(super) enum RoundError {
    #[error(transparent)]
    Files(#[from] OverrideError),
    #[error("a scenario is invalid: {}", .0[0].message)]
    Scenario(Vec<Problem>),
    #[error(transparent)]
    Machine(#[from] Refusal),
    #[error("the changed definitions failed: {0}")]
    Survey(#[from] SurveyError),
    #[error("--fail-fast and --sabotage skip those runs")]
    Skipped,
    #[error("the budget was spent, or the gate was interrupted")]
    Stopped,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl TableRunner<'_> {
    pub(super) fn may_start(&self) -> bool {
        !self.resources.interrupt.asked() && !self.resources.limits.is_past_deadline()
    }

    /// Gives a planned text the settings of the policy. `read` loads the files that those name.
    pub(super) fn load(
        &self,
        name: &str,
        text: &str,
        node_files: Option<&NodeFiles>,
        read: impl Fn(&Path) -> io::Result<String>,
    ) -> Result<Scenario, RoundError> {
        let path = overridden::table_path(Path::new(&self.policy.path), name);
        let text = self.overrides.apply_to_planned(text, node_files);
        let parsed = parse_with_definitions(&path.to_string_lossy(), text, read, Scenario::parse_for_builtin_clients);

        let mut scenario = parsed.map_err(RoundError::Scenario)?;
        self.overrides.accepted.iter().for_each(|accepted| scenario.accept(accepted));
        BrokerOption::default().prepare(&mut scenario, self.resources.simulate)?;
        Ok(scenario)
    }

    /// Runs each scenario with its seed.
    pub(super) fn run(&self, jobs: &[(&Scenario, u64)]) -> Result<Vec<RunResult>, RoundError> {
        let MoreSeeds { simulate, interrupt, workers, .. } = *self.resources;
        let records: Vec<RunResult> = Workers::new(workers, jobs.len()).map(
            || self.may_start(),
            |index| {
                let (scenario, seed) = jobs[index];
                let request = RunRequest::new(scenario, seed).with_options(RunOptions::default());
                slim(simulate_on_new_thread(simulate, request, interrupt).record)
            },
        );
        if records.len() < jobs.len() || interrupt.asked() {
            return Err(RoundError::Stopped);
        }
        Ok(records)
    }

    /// Runs one row in one failure, with the `count` seeds that follow the first `skipped` of the policy.
    fn run_cell(
        &self,
        plan: &FailurePlan,
        class: usize,
        failure: &str,
        skipped: u64,
        count: u64,
    ) -> Option<Vec<QueueCell>> {
        let of_failure = plan.scenarios.iter().filter(|scenario| plan.failures[scenario.failure].name() == failure);
        let part = of_failure.into_iter().find_map(|scenario| plan.part_of(scenario, |other| other == class))?;
        let scenario = self.load(&part.name, &part.text, plan.node_files.as_ref(), read_source).ok()?;

        let first = super::seeds_of(self.policy, &scenario, &[]).first.checked_add(skipped)?;
        let jobs: Vec<_> = (first..first.checked_add(count)?).map(|seed| (&scenario, seed)).collect();
        Some(cells_by_seed(plan, class, failure, &self.run(&jobs).ok()?))
    }
}

/// The further runs of the cells that look worse than the baseline's.
pub(super) struct Controls<'a> {
    pub(super) runner: TableRunner<'a>,
    pub(super) plan: &'a FailurePlan,
    pub(super) earlier: Option<&'a Configuration>,
}

impl CellRuns for Controls<'_> {
    fn current(&mut self, class: usize, failure: &str, skipped: u64, count: u64) -> Option<Vec<QueueCell>> {
        self.runner.run_cell(self.plan, class, failure, skipped, count)
    }

    fn control(&mut self, queue: &str, failure: &str, skipped: u64, count: u64) -> Option<Vec<QueueCell>> {
        let earlier = self.earlier?;
        let (_, name) = earlier.queues_by_label().ok()?.remove(queue)?;
        let plan = earlier.plan(Some(&[name]), self.runner.overrides.layout.from.clone()).ok()?;
        let class = plan.classes.iter().position(|class| class.members.iter().any(|member| member == queue))?;

        let overrides = &Overrides { disabled_flags: earlier.disabled_flags.clone(), ..self.runner.overrides.clone() };
        TableRunner { overrides, ..self.runner }.run_cell(&plan, class, failure, skipped, count)
    }
}
