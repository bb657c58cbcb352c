//! `ferret baseline`: saves the metrics of a sweep, and compares later sweeps with them.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use ferret_record::counted;
use ferret_reports::Verdict;
use ferret_search::{
    Results,
    gate::{Baseline, Tolerance, comparison::compare_runs},
    parse_percent,
};

use crate::{
    commands::gate::{
        inputs::{ErrorOutput, read_baseline},
        table,
    },
    error::{CommandError, CommandResult},
    exit_status::Exit,
    files::{
        reading::read_text,
        stored_runs::{self, StoredRuns, StoredRunsError},
        writing::NamedFile,
    },
    terminal::{escape::Shown, outcome::verdict_name, streams::Streams},
};

const EXAMPLES: &str = "\
Examples:
  ferret run scenarios/gate --seeds 1..20 --out base
  ferret baseline save base gate.baseline.json
      Keep it in version control: one line per scenario and seed.
  ferret run scenarios/gate --seeds 1..20 --out now
  ferret baseline compare now gate.baseline.json --tolerance 5%
      Prints a table of changed metrics. Exits with 10 if any is worse by more than 5 %.

These metrics are compared over all seeds of a scenario: confirm.p50, confirm.p99, end-to-end.p50,
end-to-end.p99, due-to-confirm.p99, unavailable.max, publish-outage.max, delivery-outage.max,
recovery.max, and the counts of confirmed, nacked, unknown-outcome and redelivered messages. The
seeds may differ from the baseline's. A metric has regressed if the seeds as a whole, or the share
of much worse seeds, differ significantly (p <= 0.001). One seed that is far worse than all of the
baseline's leaves the comparison undecided. Use at least ten seeds on each side.

Exit codes: 0 no regression · 10 regression · 104 too few seeds to decide, or a scenario is new,
edited or only in the baseline · 3 missing or invalid baseline · 5 the run is missing, is an
unmerged part, or used options such as --swarm · 2 `save` would overwrite another kind of file.
If the run did not pass, `save` exits with the run's exit code.";

/// Save a run's metrics as a baseline, or compare a run with a baseline
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret baseline --help` for examples and metrics.")]
pub(crate) struct BaselineArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Save the metrics of a passing run
    Save {
        /// An output folder of `ferret run`, `gate` or `merge`
        #[arg(value_name = "RUN")]
        run: PathBuf,
        /// The file to write
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Show which metrics changed since the baseline, and whether any regressed
    Compare {
        /// An output folder of `ferret run`, `gate` or `merge`
        #[arg(value_name = "RUN")]
        run: PathBuf,
        /// A file written by `ferret baseline save`
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// How much worse than the baseline a metric may be
        #[arg(long, value_name = "PERCENT", default_value = "10%", value_parser = parse_percent)]
        tolerance: f64,
        /// Also compare scenarios that were edited after the baseline was saved
        #[arg(long)]
        compare_edited: bool,
    },
}

pub(crate) fn baseline(args: &BaselineArgs, streams: &mut Streams<'_>) -> CommandResult {
    let (Action::Save { run, .. } | Action::Compare { run, .. }) = &args.action;
    let StoredRuns { sweep, records, units, options, .. } = stored_runs::read(run)?;
    stored_runs::check_no_overrides(run, &options)?;
    if let Some(slice) = sweep.slice {
        return Err(StoredRunsError::Unmerged { folder: run.clone(), slice }.into());
    }
    if !units.is_empty() {
        if sweep.plan.is_empty() {
            return Err(StoredRunsError::NotSimulated(run.clone()).into());
        }
        writeln!(streams.out, "note: {}", stored_runs::BASELINE_SCOPE)?;
    }
    let queues = stored_runs::read_queue_table(run)?;
    let results = Results { records: &records, queues: queues.as_ref() };
    match &args.action {
        Action::Save { file, .. } => {
            // The table of a configuration that loses messages is what a change is compared with.
            let is_failed_table = queues.is_some() && matches!(sweep.verdict, Verdict::Violated | Verdict::Threshold);
            if sweep.verdict != Verdict::Pass && !is_failed_table {
                return Err(CommandError::FailedBaselineRun { run: run.clone(), verdict: sweep.verdict });
            }
            if sweep.runs.len() < sweep.plan.len() {
                return Err(StoredRunsError::StoppedEarly(run.clone()).into());
            }
            let is_baseline = |file: &Path| read_text(file).is_ok_and(|text| Baseline::is_baseline(&text));
            let saved = results.to_baseline(&sweep.build);
            NamedFile::reserve(file, "a baseline", is_baseline)?.write(saved.render())?;
            writeln!(streams.out, "{}: {}", describe_size(&saved), file.shown())?;
            Ok(Exit::Pass)
        }
        Action::Compare { file, tolerance, compare_edited, .. } => {
            let mut saved = read_baseline(file, ErrorOutput::PLAIN, streams)?;
            let tolerance = Tolerance { usual: *tolerance, ..Tolerance::default() };
            let (runs, edits) = results.match_with(&mut saved, *compare_edited);
            let comparison = compare_runs(&saved, &runs, &tolerance);
            write!(streams.out, "{}", table::format_changes(&comparison.moves, queues.is_some(), streams.out_style))?;
            writeln!(streams.out, "{}: {}", verdict_name(comparison.verdict()), edits.finding(&comparison))?;
            Ok(comparison.verdict().into())
        }
    }
}

/// Formats the number of runs in a baseline and the number of metrics per run. The latter can vary, because a metric
/// without samples is omitted.
fn describe_size(saved: &Baseline) -> String {
    let counts = || saved.runs.iter().map(|run| run.metrics.len());
    let least = counts().min().unwrap_or(0);
    let most = counts().max().unwrap_or(0);
    let each = if least == most { most.to_string() } else { format!("{least} to {most}") };
    format!("{}, {each} metrics each", counted(saved.runs.len() as u64, "run"))
}

#[cfg(test)]
mod tests {
    use ferret_search::gate::baseline::{BASELINE_VERSION, BaselineRun, METRICS};

    use super::*;

    #[test]
    fn unmeasured_metrics_are_not_counted() {
        let run = |metrics: usize| BaselineRun {
            scenario: "first".into(),
            text_hash: String::new(),
            seed: 1,
            metrics: METRICS.iter().take(metrics).map(|metric| (metric.name.to_owned(), 1)).collect(),
        };
        for (metrics, expected) in [(&[6, 6][..], "2 runs, 6 metrics each"), (&[10, 6], "2 runs, 6 to 10 metrics each")]
        {
            let runs = metrics.iter().map(|count| run(*count)).collect();
            assert_eq!(describe_size(&Baseline { version: BASELINE_VERSION, build: String::new(), runs }), expected);
        }
    }
}
