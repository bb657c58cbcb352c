//! `ferret merge`: combines the parts of a sweep that was partitioned across machines.

use std::{
    fs, io,
    path::{Component, Path, PathBuf},
};

use clap::Args;
use ferret_reports::{RunRecord, SkippedRuns, SweepRecord, Verdict};
use ferret_search::{
    gate::unit::{
        Unit, {self},
    },
    parts::{
        Part, {self},
    },
    results,
};

use crate::cli::{
    commands::gate::{
        table::format_checks,
        unit_files::{
            SweepFile, {self},
        },
    },
    exit,
    files::{
        artifacts::{Artifacts, Summary},
        code_versions::CodeVersions,
        layout::{
            folder_names, {self},
        },
        reading,
        run_folder::history_error,
        writing::{io_context, make_folder},
    },
    runner::{detection::ExpectedDetection, sometimes, sweep},
    terminal::{
        escape::Shown,
        invalid::pluralize,
        outcome,
        streams::{MessageFormat, Streams},
    },
};

const EXAMPLES: &str = "\
Examples:
  ferret merge part-1 part-2 part-3 part-4 --out whole
      Merges the outputs of `ferret run --partition slice:1/4 … slice:4/4`. This gives the same
      verdicts, and the same hash of results, as one sweep on one machine.
  ferret gate --from whole
      Then judge it by a policy.

The parts must form one complete sweep. The merge fails with exit code 5 if a run is missing (a
part is absent or ended early) or duplicated; if the parts differ in build, scenario text, seeds,
options or application code; if a record was modified or a report is missing; or if the history of
a violated run is missing or belongs to another run.
A build is identified by the hash of its executable, so compile once and give all machines
the same file.

Two checks need all seeds and are made only here: whether each `sometimes` condition occurred, and
whether a bug planted by name was detected.

Exit codes: as in `ferret run`.";

/// Merge the parts of a partitioned sweep
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret merge --help` for examples and what is refused.")]
pub(crate) struct MergeArgs {
    /// Output folders of `ferret run --partition`
    #[arg(required = true, value_name = "RUN")]
    runs: Vec<PathBuf>,

    /// The output folder; the default is a new folder in target/ferret
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

pub(crate) fn merge(args: &MergeArgs, streams: &mut Streams<'_>) -> io::Result<u8> {
    let refuse = |streams: &mut Streams<'_>, why: String| -> io::Result<u8> {
        writeln!(streams.err, "ferret: not merged: {why}")?;
        Ok(exit::INCOMPLETE)
    };
    let mut parts = Vec::new();
    let mut all = Vec::new();
    let mut all_units = Vec::new();
    let mut all_applications = Vec::new();
    for folder in &args.runs {
        match read_complete(folder) {
            Ok(StoredRuns { sweep, records, units, applications }) => {
                all_applications.push(applications);
                parts.push(Part { folder: folder.shown(), sweep });
                all.push(records);
                all_units.push(units);
            }
            Err(why) => return refuse(streams, why),
        }
    }
    let joined = parts::join(&parts).and_then(|runs| Ok((runs, unit::join(&parts, &all_units)?)));
    let (joined, joined_units) = match joined {
        Ok(joined) => joined,
        Err(refusal) => return refuse(streams, refusal.to_string()),
    };
    let mut code = CodeVersions::default();
    for (part, applications) in parts.iter().zip(&all_applications) {
        if let Err(difference) = code.join(applications) {
            let advice = "use one commit and one build of the application on all machines";
            return refuse(streams, format!("in {}, {difference} from the earlier parts: {advice}", part.folder));
        }
    }
    let inputs: Vec<&Path> = args.runs.iter().map(PathBuf::as_path).collect();
    let artifacts = match Artifacts::create_clean(args.out.as_deref(), &inputs, streams)? {
        Ok(artifacts) => artifacts,
        Err(why) => {
            writeln!(streams.err, "ferret: {why}")?;
            return Ok(exit::USAGE);
        }
    };
    *artifacts.code() = code;
    let first = &parts[0].sweep;
    let names: Vec<&str> = first.scenarios.iter().map(|scenario| scenario.name.as_str()).collect();
    let folders = folder_names(&names);
    let mut records = Vec::new();
    for (part, made) in &joined {
        let position = parts[*part].sweep.runs.iter().position(|run| run == *made).expect("it is one of the part's");
        records.push(all[*part][position].clone());
        let to = artifacts.run_folder(&folders[made.scenario as usize], made.seed);
        artifacts.record_write(copy_run(&args.runs[*part].join(&made.folder), &to));
    }
    sometimes::judge_all(&first.plan, &mut records, &folders, &artifacts);
    let expected_detection = ExpectedDetection::from_options(&first.request);
    if let Some(last) = first.plan.last() {
        expected_detection.judge_all_and_save(&mut records, &folders[last.scenario as usize], &artifacts);
    }
    let verdict = expected_detection.verdict(sweep::verdict(&records, first.plan.len(), None, false), &records);
    let record = SweepRecord {
        slice: None,
        stopped: None,
        runs: sweep::run_entries(&records, &first.plan, &folders),
        results_hash: results::results_hash(&records),
        verdict,
        ..first.clone()
    };
    artifacts.write_sweep(&record);
    joined_units.iter().for_each(|(part, unit)| unit_files::copy(unit, &args.runs[*part], &artifacts));
    let mut units: Vec<Unit> = joined_units.into_iter().map(|(_, unit)| unit.clone()).collect();
    unit_files::judge_sometimes(&mut units, &artifacts);
    records.extend(unit_files::runs(&units).cloned());
    let record = unit_files::write(&record, &units, &records, &artifacts);
    let skipped = SkippedRuns { why: "a part stopped early".to_owned(), runs: unit_files::skipped(&record, &units) };
    artifacts.write_summary(&records, (&record, &skipped), Summary::Runs);
    records.truncate(joined.len());
    let style = streams.out_style;
    for record in records.iter().filter(|record| record.verdict != Verdict::Pass) {
        writeln!(streams.out, "{}", outcome::run_line(record, 0, style))?;
        write!(streams.out, "{}", outcome::failure(record, style))?;
    }
    write!(streams.out, "{}", outcome::warnings(&records, true, style))?;
    if !records.is_empty() {
        writeln!(
            streams.out,
            "{}: {}",
            pluralize(parts.len() as u64, "part"),
            outcome::summary(&records, records.len(), 0, style)
        )?;
    }
    write!(streams.out, "{}", format_checks(&unit::checks(&units), style))?;
    writeln!(streams.out, "results: {}", record.results_hash)?;
    artifacts.finish(record.verdict.exit_code(), MessageFormat::Human, streams)
}

/// The contents of an output folder.
pub(crate) struct StoredRuns {
    /// The simulated sweep. Its verdict and hash also cover `units`.
    pub(crate) sweep: SweepRecord,
    pub(crate) records: Vec<RunRecord>,
    /// A gate's live runs and explorations.
    pub(crate) units: Vec<Unit>,
    pub(crate) applications: CodeVersions,
}

/// Reads and validates the sweep in `folder`, and returns it with its run records in order.
pub(crate) fn read(folder: &Path) -> Result<StoredRuns, String> {
    read_with(folder, |_, _| None)
}

/// `run_error` checks the folder of each run.
fn read_with(folder: &Path, run_error: fn(&Path, &RunRecord) -> Option<String>) -> Result<StoredRuns, String> {
    let SweepFile { mut sweep, entries, applications } = read_json(&folder.join(layout::SWEEP_FILE))?;
    if sweep.version != ferret_reports::SWEEP_VERSION {
        return Err(format!("{} has version {}, which is not known", folder.shown(), sweep.version));
    }
    let invalid = |why| format!("{}: {why}", folder.join(layout::SWEEP_FILE).shown());
    validate_references(&sweep).map_err(invalid)?;
    let record = |run: &ferret_reports::SweptRun| read_json(&folder.join(&run.folder).join(layout::RUN_FILE));
    let mut records: Vec<RunRecord> = sweep.runs.iter().map(record).collect::<Result<_, _>>()?;
    let modified = || format!("the files in {} were modified after the sweep: its hash differs", folder.shown());
    if results::results_hash(&records) != sweep.results_hash {
        return Err(modified());
    }
    let mut made = sweep.runs.iter().zip(&records);
    made.find_map(|(run, record)| run_error(&folder.join(&run.folder), record)).map_or(Ok(()), Err)?;
    let units = entries.map_or(Some(Vec::new()), |it| it.detach(&mut sweep, &mut records)).ok_or_else(modified)?;
    // No simulated run may refer to the scenario of a unit.
    validate_references(&sweep).map_err(invalid)?;
    Ok(StoredRuns { sweep, records, units, applications })
}

/// Reads a sweep like [`read`], and also checks each run's report and history. Callers that copy the runs link to every
/// report and rewrite some.
pub(crate) fn read_complete(folder: &Path) -> Result<StoredRuns, String> {
    read_with(folder, |run, record| match run.join(layout::REPORT_FILE) {
        page if page.is_file() => history_error(run, record),
        // With `--keep minimal`, a run that passed by itself has only its record.
        _ if matches!(record.verdict, Verdict::Pass | Verdict::Vacuous) && !run.join(layout::HISTORY_FILE).exists() => {
            None
        }
        page => Some(format!("{} is missing: copy the entire folder", page.shown())),
    })
}

/// Checks that every run has a valid scenario index and a folder inside the sweep's folder.
fn validate_references(sweep: &SweepRecord) -> Result<(), String> {
    let numbers = sweep.runs.iter().map(|run| run.scenario).chain(sweep.plan.iter().map(|run| run.scenario));
    if let Some(number) = numbers.into_iter().find(|number| *number as usize >= sweep.scenarios.len()) {
        return Err(format!("it has no scenario {number}: there are {}, numbered from 0", sweep.scenarios.len()));
    }
    let within = |folder: &str| Path::new(folder).components().all(|part| matches!(part, Component::Normal(_)));
    match sweep.runs.iter().find(|run| run.folder.is_empty() || !within(&run.folder)) {
        Some(run) => Err(format!("`{}` is not a subfolder of the sweep", run.folder)),
        None => Ok(()),
    }
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, String> {
    let text = reading::read(path).map_err(|error| format!("{}: {error}", path.shown()))?;
    serde_json::from_slice(&text).map_err(|error| format!("{}: {error}", path.shown()))
}

/// Copies a run's files. The history is large, so it is hard-linked if the file system allows it.
pub(crate) fn copy_run(from: &Path, to: &Path) -> io::Result<()> {
    make_folder(to)?;
    for entry in fs::read_dir(from).map_err(io_context("look into", from))? {
        let entry = entry?;
        // Copy only regular files. Reading a named pipe could block forever.
        if !fs::metadata(entry.path()).is_ok_and(|what| what.is_file()) {
            continue;
        }
        let target = to.join(entry.file_name());
        match fs::remove_file(&target) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(io_context("write", &target)(error)),
            _ => {}
        }
        // Hard-link only the history. Other files may be rewritten later, which must not change the source folder.
        let linked = entry.file_name() == "history.jsonl.gz" && fs::hard_link(entry.path(), &target).is_ok();
        if !linked {
            fs::copy(entry.path(), &target).map_err(io_context("write", &target))?;
        }
    }
    Ok(())
}
