//! Merges the outputs of `ferret explore --partition`.
//!
//! Each part makes the run without faults, plans all points and tries its share. A point that is planned from another
//! point's run stays in that part. Parts that planned different points are refused. The result has the matrix, causes
//! and exit code of one whole exploration, but the numbers in the runs' names can differ.

use std::{
    collections::BTreeMap,
    io, iter,
    path::{Path, PathBuf},
};

use ferret_app::mask_scenario;
use ferret_record::{RunResult, Verdict, counted};
use ferret_reports::{Slice, SweepRecord};
use ferret_scenario::Scenario;
use ferret_search::{
    Point,
    parts::{self, Part},
};

use super::{MergeArgs, MergeFailure, create_output, join_code};
use crate::{
    commands::explore::{print_result, sweep_record, write_result},
    error::CommandResult,
    files::{
        artifacts::Artifacts,
        layout::{PART_FILE, run_folder},
        paths::Selection,
        stored_runs::{StoredRuns, StoredRunsError, read_json},
    },
    runner::explorer::{
        self,
        record::{Evidence, Scope},
    },
    terminal::{
        escape::Shown,
        failure::failure,
        streams::{MessageFormat, Streams},
    },
};

/// Why the parts do not form one exploration.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PartsError {
    #[error("{} is not an output of `ferret explore --partition`, as other parts are", .0.shown())]
    NoPart(PathBuf),
    #[error("{} and {} both hold {slice}", first.shown(), other.shown())]
    Repeated { first: PathBuf, other: PathBuf, slice: Slice },
    #[error("there is no {0}: add the output of `ferret explore --partition {0}`")]
    Missing(Slice),
    #[error(
        "{} planned other failure points than {}, because their runs without faults differ: use the same image, \
         variables and files on all machines",
        other.shown(),
        first.shown()
    )]
    Plan { first: PathBuf, other: PathBuf },
    #[error("no part finished its run without faults: repeat them with a larger --budget")]
    NoPlan,
    #[error("the scenario in {} cannot be read here: merge in the folder in which the parts ran", .0.shown())]
    Scenario(PathBuf),
}

pub(super) fn is_part(stored: &StoredRuns) -> bool {
    stored.sweep.slice.is_some() && stored.options.command.as_deref() == Some("explore")
}

pub(super) fn merge(args: &MergeArgs, stored: &[StoredRuns], streams: &mut Streams<'_>) -> CommandResult {
    check_parts(&args.runs, stored)?;
    let code = join_code(&args.runs, stored)?;
    let Joined { mut evidence, sources } = join(&args.runs, stored)?;

    let without_faults = evidence.without_faults.clone().expect("`join` has chosen a part with this run");
    let recorded = Scenario::parse(&without_faults.scenario.path, &without_faults.scenario.text).ok();
    let original = find_original(&without_faults, recorded.as_ref());
    let Some(scenario) = original.as_ref().or(recorded.as_ref()) else {
        return Err(MergeFailure::from(PartsError::Scenario(args.runs[0].clone())).into());
    };

    let artifacts = create_output(args, stored, streams)?;
    *artifacts.code() = code;
    let with_faults = evidence.points.iter_mut().map(|planned| (Some(&planned.point), &mut planned.run));
    for (point, run) in iter::once((None, &mut evidence.without_faults)).chain(with_faults) {
        let Some(run) = run else { continue };
        let folder = artifacts.run_folder(&run.scenario.name, run.seed);
        artifacts.copy_run(&sources[&run.scenario.name], &folder);
        if let Some(original) = &original {
            let base = explorer::base_of_run(original, evidence.plan.has_shortcuts && point.is_some());
            artifacts.record_write(base.and_then(|base| relocate(run, point, &base, &folder, &artifacts)));
        }
    }

    let exploration = evidence.into_exploration(scenario, Scope::Whole);
    let sweep = SweepRecord { build: stored[0].sweep.build.clone(), ..sweep_record(&exploration) };
    write_result(&exploration, &sweep, &artifacts);

    write!(streams.out, "{}", failure(&exploration.runs[0], "", false, streams.out_style))?;
    print_result(&exploration, false, &counted(stored.len() as u64, "part"), streams)?;
    artifacts.finish(exploration.verdict, MessageFormat::Human, streams)
}

/// Checks that the folders have each part of one exploration once.
fn check_parts(folders: &[PathBuf], stored: &[StoredRuns]) -> Result<(), MergeFailure> {
    let mut headers = Vec::new();
    let mut slices = BTreeMap::new();
    for (folder, part) in folders.iter().zip(stored) {
        let slice = part.sweep.slice.filter(|_| is_part(part)).ok_or_else(|| PartsError::NoPart(folder.clone()))?;
        if let Some(first) = slices.insert(slice, folder) {
            return Err(PartsError::Repeated { first: first.clone(), other: folder.clone(), slice }.into());
        }

        // Only the first scenario, which has no faults, is common to all parts.
        let mut sweep = SweepRecord { plan: Vec::new(), runs: Vec::new(), ..part.sweep.clone() };
        sweep.scenarios.truncate(1);
        headers.push(Part { folder: folder.shown(), sweep });
    }
    parts::join(&headers).map_err(MergeFailure::Join)?;

    let of = slices.keys().next().map_or(0, |slice| slice.of);
    match (1..=of).map(|part| Slice { part, of }).find(|slice| !slices.contains_key(slice)) {
        Some(slice) => Err(PartsError::Missing(slice).into()),
        None => Ok(()),
    }
}

struct Joined {
    evidence: Evidence,
    /// The folder of each run in its part, by the name of the run.
    sources: BTreeMap<String, PathBuf>,
}

fn join(folders: &[PathBuf], stored: &[StoredRuns]) -> Result<Joined, MergeFailure> {
    // A part that stopped in its run without faults has no plan. Its points count as not run.
    let mut parts: Vec<_> = folders.iter().zip(stored).collect();
    parts.retain(|(_, part)| part.records.first().is_some_and(|run| run.verdict() != Verdict::Incomplete));
    parts.sort_by_key(|(_, part)| part.sweep.slice);
    let (first_folder, first_part) = *parts.first().ok_or(PartsError::NoPlan)?;

    let mut sources = BTreeMap::new();
    let mut all: Vec<Evidence> = Vec::new();
    for (folder, part) in parts {
        let evidence = read_evidence(folder, part).map_err(MergeFailure::Read)?;
        let has_same_verdict = part.records[0].verdict() == first_part.records[0].verdict();
        if !has_same_verdict || all.first().is_some_and(|first| !first.plan.matches(&evidence.plan)) {
            return Err(PartsError::Plan { first: first_folder.clone(), other: folder.clone() }.into());
        }

        for (run, entry) in part.records.iter().zip(&part.sweep.runs) {
            sources.entry(run.scenario.name.clone()).or_insert_with(|| folder.join(&entry.folder));
        }
        all.push(evidence);
    }

    let first = all.remove(0);
    Ok(Joined { evidence: explorer::parts::join(first, all), sources })
}

fn read_evidence(folder: &Path, part: &StoredRuns) -> Result<Evidence, StoredRunsError> {
    let mut evidence: Evidence = read_json(&folder.join(PART_FILE))?;

    // The names become folders of the output, and only the folders in `sweep.json` have been validated.
    let mut runs = part.records.iter().zip(&part.sweep.runs);
    let has_valid_names = runs.all(|(run, it)| it.folder == run_folder(&run.scenario.name, run.seed));
    if !has_valid_names || !evidence.attach(&part.records) {
        return Err(StoredRunsError::Modified(folder.to_owned()));
    }
    Ok(evidence)
}

/// Returns the explored scenario with its secrets, if this machine has its unchanged file.
fn find_original(run: &RunResult, recorded: Option<&Scenario>) -> Option<Scenario> {
    let mut scenario = Selection::read_for_any_clients(&[PathBuf::from(&run.scenario.path)]).scenarios.pop()?;
    if let Some(recorded) = recorded
        && scenario.broker != recorded.broker
    {
        scenario = scenario.with_broker(recorded.broker.clone()).ok()?;
    }

    let without_faults = explorer::with_fault_steps(&scenario, &[], run.seed).ok()?;
    (mask_scenario(&without_faults.text, &without_faults.application) == run.scenario.text).then_some(scenario)
}

/// Makes a copied run repeatable from `folder`. Its saved scenario has paths that are relative to its old folder.
fn relocate(
    run: &mut RunResult,
    point: Option<&Point>,
    original: &Scenario,
    folder: &Path,
    artifacts: &Artifacts,
) -> io::Result<()> {
    explorer::save(&explorer::derive(original, run.scenario.name.clone(), point, run.seed)?, folder, artifacts);
    run.replay = format!("ferret run {}", explorer::quoted_scenario_file(folder));
    artifacts.update_record(folder, run);
    Ok(())
}
