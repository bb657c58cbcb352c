//! Loads existing runs for `ferret gate --from`, and matches them with the policy's plan.

use std::{
    collections::{BTreeMap, BTreeSet},
    io, iter,
    path::Path,
};

use ferret_reports::{RunRecord, SweepRecord, SweptScenario};
use warren_types::text::quoted;

use super::{entries::Task, unit_files};
use crate::{
    cli::{
        commands::merge::{self, StoredRuns},
        files::{
            artifacts::{Artifacts, update_record},
            build_id,
            layout::folder_names,
            writing::write_file,
        },
        runner::{
            sometimes,
            sweep::{self, Sweep, SweepResult},
        },
        terminal::escape::Shown,
    },
    gate::{
        Policy,
        unit::{Unit, UnitState},
    },
    search::results,
};

/// The `ferret run` options that do not change the behaviour of a run.
const NEUTRAL_OPTIONS: [&str; 2] = ["", "--verify-determinism"];

/// Returns an error if the runs in `folder` used options that override their scenarios.
pub(crate) fn check_no_overrides(folder: &Path, sweep: &SweepRecord) -> Result<(), String> {
    if NEUTRAL_OPTIONS.contains(&sweep.request.as_str()) {
        return Ok(());
    }
    let (folder, options) = (folder.shown(), &sweep.request);
    Err(format!(
        "the runs in {folder} were made with {options}, but gates and baselines need simulated runs of the \
         unmodified scenarios: repeat them with plain `ferret run`"
    ))
}

/// Loads the runs for `--from`. Returns an error if they cannot be evaluated against `policy`.
pub(super) fn load_existing_runs(from: &Path, policy: &Policy) -> Result<StoredRuns, String> {
    let stored = merge::read_complete(from)?;
    let (sweep, folder) = (&stored.sweep, from.shown());
    check_no_overrides(from, sweep)?;
    // The planted bugs run on this build, so catching them proves nothing about runs from another build.
    let current_build = build_id::build_label();
    if !policy.planted.is_empty() && (sweep.build != current_build || current_build.ends_with("unknown")) {
        let made = &sweep.build;
        return Err(format!(
            "the runs in {folder} were made by {made}, but the planted bugs would run on {current_build}: use the \
             program that made the runs"
        ));
    }
    Ok(stored)
}

/// Builds a sweep result from existing runs, in plan order, and copies their files to the output folder. Runs that are
/// not in the plan are ignored.
pub(super) fn import_runs(
    sweep: &Sweep<'_>,
    (earlier, made): (SweepRecord, Vec<RunRecord>),
    from: &Path,
    artifacts: &Artifacts,
) -> SweepResult {
    let mut known = BTreeMap::new();
    let mut existing_seeds = BTreeSet::new();
    for (index, run) in earlier.runs.iter().enumerate() {
        let SweptScenario { name, text_hash, .. } = &earlier.scenarios[run.scenario as usize];
        known.entry((name.as_str(), text_hash.as_str(), run.seed)).or_insert(index);
        existing_seeds.insert((name.as_str(), run.seed));
    }
    let hashes: Vec<String> = sweep.scenarios.iter().map(|scenario| results::text_hash(&scenario.text)).collect();
    let names: Vec<&str> = sweep.scenarios.iter().map(|scenario| scenario.name.as_str()).collect();
    let folders = folder_names(&names);
    let (mut records, mut present, mut missing, mut edited) = (Vec::new(), Vec::new(), Vec::new(), BTreeSet::new());
    for planned in &sweep.plan {
        let scenario = planned.scenario as usize;
        let Some(&index) = known.get(&(names[scenario], hashes[scenario].as_str(), planned.seed)) else {
            missing.push(*planned);
            // If name and seed match but the text hash does not, the scenario was edited after the run.
            if existing_seeds.contains(&(names[scenario], planned.seed)) {
                edited.insert(sweep.scenarios[scenario].path.clone());
            }
            continue;
        };
        let to = artifacts.run_folder(&folders[scenario], planned.seed);
        artifacts.record_write(merge::copy_run(&from.join(&earlier.runs[index].folder), &to));
        records.push(made[index].clone());
        present.push(*planned);
    }
    // Evaluate the `sometimes` conditions again: the original sweep may have had a different set of seeds.
    sometimes::judge_all(&present, &mut records, &folders, artifacts);
    let mut record = sweep.record(&records, &present, &folders, None, earlier.build);
    record.request = earlier.request;
    record.verdict = sweep::verdict(&records, sweep.plan.len(), None, false);
    artifacts.write_sweep(&record);
    let mut unmade = sweep.skipped_runs(&missing, earlier.stopped);
    let edited: Vec<String> = edited.into_iter().collect();
    if !edited.is_empty() {
        let since = crate::gate::judge::edited_since(&edited);
        unmade.why = match earlier.stopped {
            Some(_) => format!("{}; {since}", unmade.why),
            None => since,
        };
    }
    SweepResult { records, record, planned: sweep.plan.len(), skipped_runs: unmade, verified_runs: 0, edited }
}

/// Gives each of `units` its result from `earlier`, unless its input has changed, and copies its files.
pub(super) fn import_units(tasks: &[Task<'_>], units: &mut [Unit], earlier: &[Unit], from: &Path, to: &Artifacts) {
    for task in tasks {
        for unit in units.iter_mut().filter(|unit| unit.name == task.name) {
            match earlier.iter().find(|made| made.name == unit.name && made.seed == unit.seed) {
                Some(made) if made.input_hash == unit.input_hash => {
                    (unit.state, unit.runs) = (made.state.clone(), made.runs.clone());
                    unit_files::copy(unit, from, to);
                    to.record_write(relocate_reproducers(task, unit, to));
                }
                Some(_) => unit.state = UnitState::Edited,
                None => {}
            }
        }
    }
}

/// Writes the scenario of each run of an exploration again. The copies refer to the application by a path from the
/// shard's folder, which may be on another machine.
fn relocate_reproducers(task: &Task<'_>, unit: &mut Unit, to: &Artifacts) -> io::Result<()> {
    let UnitState::Explored { exploration, .. } = &mut unit.state else { return Ok(()) };
    let timelines = iter::once(&[][..]).chain(exploration.points.iter().map(|point| &point.steps[..]));
    for (run, steps) in unit.runs.iter_mut().zip(timelines) {
        // Another build may have written steps that this one does not know.
        let Ok(scenario) = task.scenario.with_steps(steps, run.seed) else { continue };
        let folder = to.run_folder(&run.scenario.name, run.seed);
        let file = folder.join("drawn.toml");
        write_file(&file, scenario.text_for_folder(&folder))?;
        let verb = if exploration.broker.is_some() { "live" } else { "run" };
        let command = format!("ferret {verb} {}{}", quoted(&file.to_string_lossy()), task.broker_options());
        for cause in exploration.causes.iter_mut().filter(|cause| cause.reproduce == run.replay) {
            cause.reproduce.clone_from(&command);
        }
        for warning in exploration.warnings.iter_mut().filter(|warning| warning.reproduce == run.replay) {
            warning.reproduce.clone_from(&command);
        }
        run.replay = command;
        update_record(&folder, run)?;
    }
    Ok(())
}
