//! Loads existing runs for `ferret gate --from`, and matches them with the policy's plan.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    path::Path,
};

use ferret_app::{CodeVersion, Difference};
use ferret_reports::SweptScenario;
use ferret_scenario::Scenario;
use ferret_search::{Unit, UnitState, gate::Policy, results};
use warren_protocol::text::quoted;

use super::{entries::Task, unit_files};
use crate::{
    files::{
        artifacts::Artifacts,
        build_id,
        layout::{DRAWN_FILE, folder_names},
        stored_runs::{self, StoredRuns, StoredRunsError},
    },
    runner::{
        sometimes,
        sweep::{self, Sweep, SweepResult},
    },
    terminal::escape::Shown,
};

/// Loads the runs for `--from`. Returns an error if they cannot be evaluated against `policy`.
pub(super) fn load_existing_runs(from: &Path, policy: &Policy) -> Result<StoredRuns, StoredRunsError> {
    let stored = stored_runs::read_complete(from)?;
    stored_runs::check_no_overrides(from, &stored.options)?;
    // The planted bugs run on this build, so catching them proves nothing about runs from another build.
    let current = build_id::build_label();
    let is_same_build = stored.sweep.build == current && !current.ends_with("unknown");
    if !policy.planted.is_empty() && !is_same_build {
        return Err(StoredRunsError::OtherBuild { folder: from.to_owned(), made: stored.sweep.build, current });
    }
    Ok(stored)
}

/// Returns a note if the runs in `from` are of applications, and are too old to have the versions of their code.
pub(super) fn unknown_code_note(
    stored: &StoredRuns,
    from: &Path,
    scenarios: &[Scenario],
    tasks: &[Task],
) -> Option<String> {
    let has_code = scenarios.iter().any(Scenario::has_processes) || tasks.iter().any(|task| task.code.is_some());
    let is_older = stored.applications.is_empty() && stored.sweep.build != build_id::build_label();
    (has_code && is_older).then(|| {
        format!(
            "note: {} does not record the application's code, so Ferret cannot check that it is unchanged",
            from.shown()
        )
    })
}

/// Builds a sweep result from existing runs, in plan order, and copies their files to the output folder. Runs that are
/// not in the plan are ignored.
pub(super) fn import_runs(sweep: &Sweep<'_>, stored: StoredRuns, from: &Path, artifacts: &Artifacts) -> SweepResult {
    let StoredRuns { sweep: earlier, records: made, applications, options, .. } = stored;
    let earlier_names: Vec<&str> = earlier.scenarios.iter().map(|scenario| scenario.name.as_str()).collect();
    let earlier_folders = folder_names(&earlier_names);
    let mut by_seed: BTreeMap<(&str, u64), Vec<usize>> = BTreeMap::new();
    for (index, run) in earlier.runs.iter().enumerate() {
        by_seed.entry((earlier_names[run.scenario as usize], run.seed)).or_default().push(index);
    }
    let hashes: Vec<String> = sweep.scenarios.iter().map(|scenario| results::text_hash(&scenario.text)).collect();
    let code: Vec<_> = sweep.scenarios.iter().map(|scenario| CodeVersion::of(scenario, &[])).collect();
    let names: Vec<&str> = sweep.scenarios.iter().map(|scenario| scenario.name.as_str()).collect();
    let folders = folder_names(&names);
    let mut records = Vec::new();
    let mut present = Vec::new();
    let mut missing = Vec::new();
    let mut edited = BTreeSet::new();
    // A comparison reads files, so it is made once for all seeds.
    let mut changes = BTreeMap::new();
    for planned in &sweep.plan {
        let scenario = planned.scenario as usize;
        let path = &sweep.scenarios[scenario].path;
        let folder_of = |index: usize| &earlier_folders[earlier.runs[index].scenario as usize];
        let has_same_text = |index: &usize| {
            let SweptScenario { text_hash, .. } = &earlier.scenarios[earlier.runs[*index].scenario as usize];
            *text_hash == hashes[scenario]
        };
        let has_same_code = |index: &usize| {
            let folder = folder_of(*index);
            changes
                .entry((scenario, folder))
                .or_insert_with(|| applications.change(folder, code[scenario].as_ref()))
                .is_none()
        };
        let candidates = by_seed.get(&(names[scenario], planned.seed)).map(Vec::as_slice).unwrap_or_default();
        let Some(index) = candidates.iter().copied().filter(has_same_text).find(has_same_code) else {
            missing.push(*planned);
            if let Some(index) = candidates.iter().copied().find(has_same_text) {
                edited.insert(match &changes[&(scenario, folder_of(index))] {
                    Some(Difference::Sources) | None => format!("the application of {path}"),
                    Some(input) => format!("the application of {path} ({})", input.to_string().shown()),
                });
            } else if !candidates.is_empty() {
                edited.insert(path.clone());
            }
            continue;
        };
        artifacts.code().insert(&folders[scenario], applications.get(folder_of(index)).cloned());
        let to = artifacts.run_folder(&folders[scenario], planned.seed);
        artifacts.copy_run(&from.join(&earlier.runs[index].folder), &to);
        records.push(made[index].clone());
        present.push(*planned);
    }
    // Evaluate the `sometimes` conditions again: the original sweep may have had a different set of seeds.
    sometimes::judge_all(&present, &mut records, &folders, artifacts);
    let mut record = sweep.record(&records, &present, &folders, None, earlier.build);
    record.request = earlier.request;
    artifacts.set_options(options);
    record.verdict = sweep::verdict(&records, sweep.plan.len(), None, false);
    artifacts.write_sweep(&record);
    let mut unmade = sweep.skipped_runs(&missing, earlier.stopped);
    let edited: Vec<String> = edited.into_iter().collect();
    if !edited.is_empty() {
        let since = ferret_search::edited_since(&edited);
        unmade.why = match earlier.stopped {
            Some(_) => format!("{}; {since}", unmade.why),
            None => since,
        };
    }
    SweepResult { records, record, planned: sweep.plan.len(), skipped_runs: unmade, verified_runs: 0, edited }
}

/// Gives each of `units` its result from `earlier`, unless its input has changed, and copies its files. Returns a
/// note for each application that has changed.
pub(super) fn import_units(
    tasks: &[Task],
    units: &mut [Unit],
    stored: &StoredRuns,
    from: &Path,
    to: &Artifacts,
) -> Vec<String> {
    let mut notes = Vec::new();
    for task in tasks {
        let change = stored.applications.change(&task.name, task.code.as_ref());
        let has_same_code = change.is_none();
        notes.extend(change.map(|input| format!("note: {input} of {} has changed", task.name).shown()));

        for unit in units.iter_mut().filter(|unit| unit.name == task.name) {
            match stored.units.iter().find(|made| made.name == unit.name && made.seed == unit.seed) {
                Some(made) if made.input_hash == unit.input_hash && has_same_code => {
                    to.code().insert(&task.name, stored.applications.get(&task.name).cloned());
                    unit.state = made.state.clone();
                    unit.runs = made.runs.clone();
                    unit_files::copy(unit, from, to);
                    relocate_reproducers(task, unit, to);
                }
                Some(_) => unit.state = UnitState::Edited,
                None => {}
            }
        }
    }
    notes
}

/// Writes the scenario of each run of an exploration again. The copies refer to the application by a path from the
/// shard's folder, which may be on another machine.
fn relocate_reproducers(task: &Task, unit: &mut Unit, to: &Artifacts) {
    let UnitState::Explored { exploration, .. } = &mut unit.state else { return };
    let timelines = iter::once(&[][..]).chain(exploration.points.iter().map(|point| &point.steps[..]));
    for (run, steps) in unit.runs.iter_mut().zip(timelines) {
        // Another build may have written steps that this one does not know.
        let Ok(scenario) = task.scenario.with_steps(steps, run.seed) else { continue };
        let folder = to.run_folder(&run.scenario.name, run.seed);
        let file = folder.join(DRAWN_FILE);
        to.write_drawn(&folder, "", &scenario);
        let verb = if exploration.broker.is_some() { "live" } else { "run" };
        let command = format!("ferret {verb} {}{}", quoted(&file.to_string_lossy()), task.broker_options());
        for cause in exploration.causes.iter_mut().filter(|cause| cause.reproduce == run.replay) {
            cause.reproduce.clone_from(&command);
        }
        for warning in exploration.warnings.iter_mut().filter(|warning| warning.reproduce == run.replay) {
            warning.reproduce.clone_from(&command);
        }
        run.replay = command;
        to.update_record(&folder, run);
    }
}
