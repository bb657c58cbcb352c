//! Stores the results of live runs and explorations with those of a sweep, and separates them again.
//!
//! `sweep.json` lists their scenarios and runs after the simulated ones, so that every reader of a sweep sees all runs
//! and the overall verdict. Its `plan` has only simulated runs. Its `entries` key assigns the other runs to units.

use std::path::Path;

use ferret_record::RunResult;
use ferret_reports::{SkippedRun, SweepRecord, SweptRun, SweptScenario, Verdict};
use ferret_search::{Unit, results::text_hash, results_hash};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    files::{artifacts::Artifacts, code_versions::CodeVersions, layout::run_folder, sweep_options::SweepOptions},
    runner::sometimes,
};

/// The contents of `sweep.json`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SweepRecord")]
pub(crate) struct SweepFile {
    #[serde(flatten)]
    pub(crate) sweep: SweepRecord,
    /// The live runs and explorations of a gate. Absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) entries: Option<StoredUnits>,
    /// The versions of the applications' code. Absent if no scenario has commands.
    #[serde(default, skip_serializing_if = "CodeVersions::is_empty")]
    pub(crate) applications: CodeVersions,
    /// The options in `request`. Absent in the results of an older Ferret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) options: Option<SweepOptions>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct StoredUnits {
    /// The number of simulated scenarios, which come first in `scenarios`.
    simulated_scenarios: usize,
    /// One for each live run and each exploration. Includes the units of other partitions.
    units: Vec<Unit>,
    /// The number of runs of each unit.
    run_counts: Vec<usize>,
    /// Covers the other fields.
    hash: String,
}

impl StoredUnits {
    fn compute_hash(&self) -> String {
        text_hash(&json!([self.simulated_scenarios, self.units, self.run_counts]).to_string())
    }

    /// Moves the units' runs out of `sweep` and `records`. The sweep keeps its overall verdict. Returns `None` if the
    /// file was modified.
    pub(crate) fn detach(mut self, sweep: &mut SweepRecord, records: &mut Vec<RunResult>) -> Option<Vec<Unit>> {
        let mut is_intact = self.hash == self.compute_hash();
        for (unit, count) in self.units.iter_mut().zip(self.run_counts).rev() {
            unit.runs = records.split_off(records.len().checked_sub(count)?);
            is_intact &= sweep.runs.drain(records.len()..).map(|run| run.folder).eq(unit.runs.iter().map(folder_of));
        }
        sweep.scenarios.truncate(self.simulated_scenarios);
        is_intact.then_some(self.units)
    }
}

/// Adds `units` to the `simulated` sweep and writes `sweep.json`. `records` has the runs of both.
pub(crate) fn write(simulated: &SweepRecord, units: &[Unit], records: &[RunResult], to: &Artifacts) -> SweepRecord {
    let mut sweep = simulated.clone();
    if units.is_empty() {
        return sweep;
    }
    for run in runs(units) {
        let name = run.scenario.name.clone();
        let path = run.scenario.path.clone();
        let scenario = SweptScenario { name, path, text_hash: text_hash(&run.scenario.text) };
        if sweep.scenarios.last() != Some(&scenario) {
            sweep.scenarios.push(scenario);
        }
        sweep.runs.push(SweptRun {
            scenario: sweep.scenarios.len() as u32 - 1,
            seed: run.seed,
            folder: folder_of(run),
            verdict: run.verdict(),
            trace_hash: run.trace_hash.clone(),
        });
    }
    sweep.results_hash = results_hash(records);
    sweep.verdict = in_partition(simulated, units).map(Unit::verdict).fold(sweep.verdict, Verdict::max);
    let mut stored = StoredUnits {
        simulated_scenarios: simulated.scenarios.len(),
        units: units.to_vec(),
        run_counts: units.iter().map(|unit| unit.runs.len()).collect(),
        hash: String::new(),
    };
    stored.hash = stored.compute_hash();
    to.write_sweep_with_units(&sweep, Some(stored));
    sweep
}

pub(crate) fn runs(units: &[Unit]) -> impl Iterator<Item = &RunResult> {
    units.iter().flat_map(|unit| &unit.runs)
}

/// Returns the units of the sweep's partition. They follow the simulated runs in the plan.
pub(super) fn in_partition<'a>(sweep: &SweepRecord, units: &'a [Unit]) -> impl Iterator<Item = &'a Unit> {
    let placed = (sweep.plan.len()..).zip(units);
    placed.filter(|(place, _)| sweep.slice.is_none_or(|slice| slice.holds(*place))).map(|(_, unit)| unit)
}

/// Lists the units of the sweep's partition that lack runs, for the reports.
pub(crate) fn skipped(sweep: &SweepRecord, units: &[Unit]) -> Vec<SkippedRun> {
    let entry = |unit: &Unit| {
        let scenario = match unit.exploration() {
            _ if unit.runs.is_empty() => unit.name.clone(),
            Some(exploration) if exploration.skipped == 0 => return None,
            _ if unit.is_exploration => format!("{} (remaining points)", unit.name),
            _ => return None,
        };
        Some(SkippedRun { scenario, path: unit.path.clone(), seed: unit.seed })
    };
    in_partition(sweep, units).filter_map(entry).collect()
}

/// Copies the files of a unit's runs from the output folder `from`.
pub(crate) fn copy(unit: &Unit, from: &Path, to: &Artifacts) {
    for folder in unit.runs.iter().map(folder_of) {
        to.copy_run(&from.join(&folder), &to.folder().join(&folder));
    }
}

/// Checks the `sometimes` conditions of each live scenario that has all its runs, and rewrites changed records.
pub(crate) fn judge_sometimes(units: &mut [Unit], artifacts: &Artifacts) {
    let groups = units.chunk_by_mut(|one, next| one.name == next.name);
    for group in groups.filter(|group| group.iter().all(|unit| !unit.is_exploration && !unit.runs.is_empty())) {
        let mut runs: Vec<&mut RunResult> = group.iter_mut().flat_map(|unit| &mut unit.runs).collect();
        if sometimes::judge(&mut runs)
            && let Some(last) = runs.last()
        {
            artifacts.update_record(&artifacts.folder().join(folder_of(last)), last);
        }
    }
}

fn folder_of(run: &RunResult) -> String {
    run_folder(&run.scenario.name, run.seed)
}
