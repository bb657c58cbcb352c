//! Reads and validates the output folder of a sweep, for `ferret merge`, `gate --from` and `baseline`.

use std::{
    io,
    path::{Component, Path, PathBuf},
};

use ferret_record::RunResult;
use ferret_reports::{QueueTable, SWEEP_VERSION, Slice, SweepRecord, SweptRun, Verdict};
use ferret_scenario::failures::Configuration;
use ferret_search::{Unit, results_hash};
use serde::de::DeserializeOwned;

use crate::{
    commands::gate::unit_files::SweepFile,
    files::{
        code_versions::CodeVersions, layout, reading, run_folder::check_history, stored_request,
        sweep_options::SweepOptions,
    },
    terminal::escape::Shown,
};

/// The contents of an output folder.
pub(crate) struct StoredRuns {
    /// The simulated sweep. Its verdict and hash also cover `units`.
    pub(crate) sweep: SweepRecord,
    pub(crate) records: Vec<RunResult>,
    /// A gate's live runs and explorations.
    pub(crate) units: Vec<Unit>,
    pub(crate) applications: CodeVersions,
    pub(crate) options: SweepOptions,
}

/// Why the runs in an output folder cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoredRunsError {
    #[error("{}: {error}", path.shown())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{}: {error}", path.shown())]
    Malformed { path: PathBuf, error: serde_json::Error },
    #[error("{} has version {version}, which is not known", folder.shown())]
    UnknownVersion { folder: PathBuf, version: u32 },
    #[error("{}: it has no scenario {number}: there are {count}, numbered from 0", path.shown())]
    UnknownScenario { path: PathBuf, number: u32, count: usize },
    #[error("{}: `{folder}` is not a subfolder of the sweep", path.shown())]
    OutsideFolder { path: PathBuf, folder: String },
    #[error("the files in {} were modified after the sweep: its hash differs", .0.shown())]
    Modified(PathBuf),
    #[error("{} is missing: copy the entire folder", .0.shown())]
    MissingFile(PathBuf),
    #[error("{} does not match its run: {why}", path.shown())]
    HistoryMismatch { path: PathBuf, why: String },
    #[error(
        "the runs in {} were made with {options}, but gates and baselines need simulated runs of the unmodified \
         scenarios: repeat them with plain `ferret run`",
        folder.shown()
    )]
    Overrides { folder: PathBuf, options: String },
    #[error(
        "the runs in {} were made by {made}, but the planted bugs would run on {current}: use the program that made \
         the runs",
        folder.shown()
    )]
    OtherBuild { folder: PathBuf, made: String, current: String },
    #[error("{} is part {} of {}: merge all parts first", folder.shown(), slice.part, slice.of)]
    Unmerged { folder: PathBuf, slice: Slice },
    #[error("{} has no simulated sweep, and {BASELINE_SCOPE}", .0.shown())]
    NotSimulated(PathBuf),
    #[error("the programs in {} compare {made}, not {wanted}: run them again", folder.shown())]
    OtherReleases { folder: PathBuf, made: String, wanted: String },
    #[error("{} was made with `--against`, and {} was not", with.shown(), without.shown())]
    MixedParts { with: PathBuf, without: PathBuf },
    #[error("{} stopped early: save a sweep that has all its runs", .0.shown())]
    StoppedEarly(PathBuf),
}

pub(crate) const BASELINE_SCOPE: &str =
    "baselines do not cover live runs: limit their metrics with `[expect] thresholds`";

/// Reads and validates the sweep in `folder`, and returns it with its run records in order.
pub(crate) fn read(folder: &Path) -> Result<StoredRuns, StoredRunsError> {
    read_with(folder, |_, _| Ok(()))
}

/// Reads a sweep like [`read`], and also checks each run's report and history. Callers that copy the runs link to every
/// report and rewrite some.
pub(crate) fn read_complete(folder: &Path) -> Result<StoredRuns, StoredRunsError> {
    read_with(folder, check_run_files)
}

/// Returns the table of queues and failures, if a gate has written one into `folder`.
pub(crate) fn read_queue_table(folder: &Path) -> Result<Option<QueueTable>, StoredRunsError> {
    #[derive(serde::Deserialize)]
    struct GateFile {
        queues: Option<QueueTable>,
    }

    let file = folder.join(layout::GATE_FILE);
    if !file.exists() {
        return Ok(None);
    }
    Ok(read_json::<GateFile>(&file)?.queues)
}

/// Returns the configuration of that table, unless an earlier Ferret has made it.
pub(crate) fn read_configuration(folder: &Path) -> Result<Option<Configuration>, StoredRunsError> {
    let file = folder.join(layout::CONFIGURATION_FILE);
    file.exists().then(|| read_json(&file)).transpose()
}

/// Returns the names of the sweep's scenarios. [`read`] reports why a folder has none.
pub(crate) fn scenario_names(folder: &Path) -> Vec<String> {
    let file = read_json::<SweepFile>(&folder.join(layout::SWEEP_FILE));
    file.into_iter().flat_map(|file| file.sweep.scenarios).map(|scenario| scenario.name).collect()
}

/// Fails if the runs in `folder` used options that override their scenarios.
pub(crate) fn check_no_overrides(folder: &Path, options: &SweepOptions) -> Result<(), StoredRunsError> {
    if !options.overrides_scenarios() {
        return Ok(());
    }
    Err(StoredRunsError::Overrides { folder: folder.to_owned(), options: options.command_line() })
}

/// `check_run` checks the folder of each run.
fn read_with(
    folder: &Path,
    check_run: fn(&Path, &RunResult) -> Result<(), StoredRunsError>,
) -> Result<StoredRuns, StoredRunsError> {
    let sweep_file = folder.join(layout::SWEEP_FILE);
    let SweepFile { mut sweep, entries, applications, options } = read_json(&sweep_file)?;
    if sweep.version != SWEEP_VERSION {
        return Err(StoredRunsError::UnknownVersion { folder: folder.to_owned(), version: sweep.version });
    }
    validate_references(&sweep, &sweep_file)?;
    let record = |run: &SweptRun| read_json(&folder.join(&run.folder).join(layout::RUN_FILE));
    let mut records: Vec<RunResult> = sweep.runs.iter().map(record).collect::<Result<_, _>>()?;
    let modified = || StoredRunsError::Modified(folder.to_owned());
    if results_hash(&records) != sweep.results_hash {
        return Err(modified());
    }
    for (run, record) in sweep.runs.iter().zip(&records) {
        check_run(&folder.join(&run.folder), record)?;
    }
    let units = entries.map_or(Some(Vec::new()), |it| it.detach(&mut sweep, &mut records)).ok_or_else(modified)?;
    // No simulated run may refer to the scenario of a unit.
    validate_references(&sweep, &sweep_file)?;

    let options = options.unwrap_or_else(|| stored_request::options_of_request(&sweep.request));
    Ok(StoredRuns { sweep, records, units, applications, options })
}

fn check_run_files(folder: &Path, record: &RunResult) -> Result<(), StoredRunsError> {
    let report = folder.join(layout::REPORT_FILE);
    if report.is_file() {
        return check_history(folder, record);
    }
    // With `--keep minimal`, a run that passed by itself has only its record.
    let is_minimal =
        matches!(record.verdict(), Verdict::Pass | Verdict::Vacuous) && !folder.join(layout::HISTORY_FILE).exists();
    if is_minimal { Ok(()) } else { Err(StoredRunsError::MissingFile(report)) }
}

/// Checks that every run has a valid scenario index and a folder inside the sweep's folder.
fn validate_references(sweep: &SweepRecord, path: &Path) -> Result<(), StoredRunsError> {
    let count = sweep.scenarios.len();
    let mut numbers = sweep.runs.iter().map(|run| run.scenario).chain(sweep.plan.iter().map(|run| run.scenario));
    if let Some(number) = numbers.find(|number| *number as usize >= count) {
        return Err(StoredRunsError::UnknownScenario { path: path.to_owned(), number, count });
    }
    let within = |folder: &str| Path::new(folder).components().all(|part| matches!(part, Component::Normal(_)));
    match sweep.runs.iter().find(|run| run.folder.is_empty() || !within(&run.folder)) {
        Some(run) => Err(StoredRunsError::OutsideFolder { path: path.to_owned(), folder: run.folder.clone() }),
        None => Ok(()),
    }
}

pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, StoredRunsError> {
    let text = reading::read(path).map_err(|error| StoredRunsError::Unreadable { path: path.to_owned(), error })?;
    serde_json::from_slice(&text).map_err(|error| StoredRunsError::Malformed { path: path.to_owned(), error })
}
