//! `ferret merge`: combines the parts of a sweep or an exploration that was partitioned across machines.

mod exploration;

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use clap::Args;
use ferret_record::counted;
use ferret_reports::{SkippedRuns, SweepRecord, Verdict};
use ferret_search::{
    Unit, check_units, is_comparable, join_units,
    parts::{self, Part},
    results_hash,
};

use crate::{
    commands::gate::{against::verdict_without, table::format_checks, unit_files},
    error::{CommandError, CommandResult},
    files::{
        artifacts::{Artifacts, Summary},
        code_versions::{CodeDiffers, CodeVersions},
        layout::folder_names,
        planned_output::PlannedOutput,
        programs::FirstPass,
        stored_runs::{self, StoredRuns, StoredRunsError},
    },
    runner::{detection::ExpectedDetection, sometimes, sweep},
    terminal::{
        escape::Shown,
        failure::failure,
        outcome::{self, Listing},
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
  ferret merge part-1 part-2
      Also merges the outputs of `ferret explore --partition`. Such a part may have ended early;
      its remaining points count as not run.

The parts must form one complete sweep. The merge fails with exit code 5 if a run is missing (a
part is absent or ended early) or duplicated; if the parts differ in build, scenario text, seeds,
options or application code; if a record was modified or a report is missing; or if the history of
a violated run is missing or belongs to another run.
A build is identified by the hash of its executable, so compile once and give all machines
the same file. A refused merge removes the earlier results from --out.

Two checks need all seeds and are made only here: whether each `sometimes` condition occurred, and
whether a bug planted by name was detected.

Exit codes: as in `ferret run`.";

/// Merge the parts of a partitioned sweep or exploration
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret merge --help` for examples and what is refused.")]
pub(crate) struct MergeArgs {
    /// Output folders of `ferret run --partition` or `ferret explore --partition`
    #[arg(required = true, value_name = "RUN")]
    runs: Vec<PathBuf>,

    /// The output folder; the default is a new folder in target/ferret
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// Why the parts do not form one sweep.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MergeFailure {
    #[error(transparent)]
    Read(StoredRunsError),
    #[error(transparent)]
    Join(parts::MergeError),
    #[error(transparent)]
    Exploration(#[from] exploration::PartsError),
    #[error(
        "in {folder}, {difference} from the earlier parts: use one commit and one build of the application on all \
         machines"
    )]
    Code { folder: String, difference: CodeDiffers },
}

pub(crate) fn merge(args: &MergeArgs, streams: &mut Streams<'_>) -> CommandResult {
    let result = merge_parts(args, streams);
    if let (Err(CommandError::NotMerged(_)), Some(out)) = (&result, args.out.as_deref().filter(|out| out.is_dir())) {
        // The results of an earlier merge would pass `ferret gate --from`. The refusal is the error to report, even if
        // the folder is one of the parts and therefore stays.
        let inputs: Vec<&Path> = args.runs.iter().map(PathBuf::as_path).collect();
        let _ = Artifacts::remove_results(out, &inputs, streams);
    }
    result
}

fn merge_parts(args: &MergeArgs, streams: &mut Streams<'_>) -> CommandResult {
    let stored: Result<Vec<_>, _> = args.runs.iter().map(|folder| stored_runs::read_complete(folder)).collect();
    let stored = stored.map_err(MergeFailure::Read)?;
    if stored.iter().any(exploration::is_part) {
        return exploration::merge(args, &stored, streams);
    }
    merge_sweep(args, &stored, streams)
}

fn create_output(args: &MergeArgs, stored: &[StoredRuns], streams: &mut Streams<'_>) -> io::Result<Artifacts> {
    let runs = stored.iter().flat_map(|part| part.records.iter().chain(unit_files::runs(&part.units)));
    let planned = PlannedOutput {
        inputs: args.runs.iter().map(PathBuf::as_path).collect(),
        names: runs.map(|run| run.scenario.name.as_str()).collect::<BTreeSet<_>>(),
        has_node_logs: true,
        has_differences: false,
    };
    Artifacts::create(args.out.as_deref(), &planned, streams)
}

fn join_code(folders: &[PathBuf], stored: &[StoredRuns]) -> Result<CodeVersions, MergeFailure> {
    let mut code = CodeVersions::default();
    for (folder, part) in folders.iter().zip(stored) {
        code.join(&part.applications)
            .map_err(|difference| MergeFailure::Code { folder: folder.shown(), difference })?;
    }
    Ok(code)
}

fn merge_sweep(args: &MergeArgs, stored: &[StoredRuns], streams: &mut Streams<'_>) -> CommandResult {
    let mut parts = Vec::new();
    let mut all_units = Vec::new();
    for (folder, part) in args.runs.iter().zip(stored) {
        parts.push(Part { folder: folder.shown(), sweep: part.sweep.clone() });
        all_units.push(part.units.clone());
    }
    let joined = parts::join(&parts).map_err(MergeFailure::Join)?;
    let joined_units = join_units(&parts, &all_units).map_err(MergeFailure::Join)?;
    let code = join_code(&args.runs, stored)?;
    let programs = FirstPass::join(&args.runs).map_err(MergeFailure::Read)?;

    let artifacts = create_output(args, stored, streams)?;
    *artifacts.code() = code;
    // `parts::join` has checked that all parts have the same options.
    let options = &stored[0].options;
    artifacts.set_options(options.clone());
    let first = &parts[0].sweep;
    let names: Vec<&str> = first.scenarios.iter().map(|scenario| scenario.name.as_str()).collect();
    let folders = folder_names(&names);
    let mut records = Vec::new();
    for (part, made) in &joined {
        let position = parts[*part].sweep.runs.iter().position(|run| run == *made).expect("it is one of the part's");
        records.push(stored[*part].records[position].clone());
        let to = artifacts.run_folder(&folders[made.scenario as usize], made.seed);
        artifacts.copy_run(&args.runs[*part].join(&made.folder), &to);
    }
    sometimes::judge_all(&first.plan, &mut records, &folders, &artifacts);
    let expected_detection = ExpectedDetection::of(options.sabotage.as_deref());
    if let Some(last) = first.plan.last() {
        expected_detection.judge_all_and_save(&mut records, &folders[last.scenario as usize], &artifacts);
    }
    let verdict = expected_detection.verdict(sweep::verdict(&records, first.plan.len(), None, false), &records);
    let record = SweepRecord {
        slice: None,
        stopped: None,
        runs: sweep::run_entries(&records, &first.plan, &folders),
        results_hash: results_hash(&records),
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
    artifacts.write_summary(&records, &record, &skipped, Summary::Runs);
    let mut verdict = record.verdict;
    if let Some(programs) = &programs {
        artifacts.record_write(programs.write(artifacts.output()));
        verdict = verdict_without(is_comparable, &records, &record, &skipped);
        writeln!(
            streams.err,
            "note: `ferret gate --from` with `--against` decides the differences and the failing runs"
        )?;
    }
    records.truncate(joined.len());
    let style = streams.out_style;
    for record in records.iter().filter(|record| record.verdict() != Verdict::Pass) {
        writeln!(streams.out, "{}", outcome::run_line(record, 0, style))?;
        write!(streams.out, "{}", failure(record, "", false, style))?;
    }
    write!(streams.out, "{}", outcome::warnings(&records, Listing::Named, style))?;
    if !records.is_empty() {
        writeln!(
            streams.out,
            "{}: {}",
            counted(parts.len() as u64, "part"),
            outcome::summary(&records, records.len(), 0, style)
        )?;
    }
    write!(streams.out, "{}", format_checks(&check_units(&units), style))?;
    writeln!(streams.out, "results: {}", record.results_hash)?;
    artifacts.finish(verdict, MessageFormat::Human, streams)
}
