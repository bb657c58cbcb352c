//! Decides which cells of a table a gate runs, and which it keeps from its baseline.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use ferret_record::RunResult;
use ferret_reports::QueueTable;
use ferret_scenario::{Metric, Overrides, Scenario, Threshold, failures::FailurePlan};
use ferret_search::{KeptCells, StoredTable, gate::Policy, queue_table, remove_unselected_failures};

use super::seeds_of;
use crate::files::{build_id, overridden, paths::Selection, stored_runs};

pub(crate) struct PlannedTable {
    pub(crate) plan: Arc<FailurePlan>,
    /// The whole scenarios that the policy's filter selects.
    selected: Vec<Scenario>,
    kept: KeptCells,
    /// The build of Ferret, the thresholds and the accepted bugs. A cell is kept only if they are unchanged.
    environment: String,
    pub(super) thresholds: Vec<Threshold>,
}

impl PlannedTable {
    pub(super) fn new(plan: Arc<FailurePlan>, policy: &Policy, overrides: &Overrides, selection: &Selection) -> Self {
        let thresholds: Vec<Threshold> = policy.thresholds.iter().map(|threshold| threshold.what.clone()).collect();
        let limits: BTreeSet<_> = thresholds.iter().map(|it| (it.metric.name(), &it.text)).collect();
        Self {
            environment: format!("{} {limits:?} {:?}", build_id::build_label(), overrides.accepted),
            selected: selection.scenarios.iter().filter(|scenario| scenario.is_of_table()).cloned().collect(),
            kept: KeptCells::default(),
            plan,
            thresholds,
        }
    }

    /// Keeps the baseline's cells whose inputs are unchanged, and removes their runs from `selection`. Returns the
    /// paths of the scenarios that replace those of which only some rows must run.
    ///
    /// `stored_runs` is the folder of `--from`.
    pub(super) fn keep_cells(
        &mut self,
        stored: &StoredTable,
        policy: &Policy,
        stored_runs: Option<&Path>,
        selection: &mut Selection,
    ) -> Vec<PathBuf> {
        let Some(first) = self.selected.first().filter(|_| is_judged_by_cells(policy)) else { return Vec::new() };
        let made = stored_runs.map(stored_runs::scenario_names).unwrap_or_default();
        if self.selected.iter().all(|scenario| made.contains(&scenario.name)) {
            return Vec::new();
        }

        let seeds = seeds_of(policy, first, &[]).count.unwrap_or(u64::MAX);
        self.kept = stored.kept_cells(&self.plan, &self.environment, seeds);

        let mut parts = Vec::new();
        selection.retain(|scenario| {
            let Some(whole) = self.plan.scenario_named(&scenario.name).filter(|_| scenario.is_of_table()) else {
                return true;
            };
            let Some(part) = self.plan.part_of(&whole, |class| !self.kept.has(class, whole.failure)) else {
                return false;
            };
            let is_whole = part.name == whole.name;
            parts.extend((!is_whole).then(|| overridden::table_path(Path::new(&policy.path), &part.name)));
            is_whole
        });
        parts
    }

    pub(super) fn table(&self, records: &[RunResult]) -> QueueTable {
        let mut table = queue_table(&self.plan, records, &self.thresholds);
        self.kept.complete(&mut table, &self.plan, &self.environment);
        remove_unselected_failures(&mut table, &self.plan, &self.selected);
        table
    }
}

/// Returns whether the cells show all that the policy requires of the table's runs.
fn is_judged_by_cells(policy: &Policy) -> bool {
    let is_outage =
        |metric| matches!(metric, Metric::UnavailableMax | Metric::PublishOutageMax | Metric::DeliveryOutageMax);
    policy.thresholds.iter().all(|threshold| is_outage(threshold.what.metric))
        && policy.sometimes.is_empty()
        && policy.planted.iter().all(|planted| planted.what.scenarios.is_some())
}
