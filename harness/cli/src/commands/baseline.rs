//! `ferret baseline`: saves the metrics of a sweep, and compares later sweeps with them.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use ferret_record::{RunResult, counted};
use ferret_reports::{ExplorationRecord, QueueTable, SweepRecord, Verdict};
use ferret_scenario::failures::Configuration;
use ferret_search::{
    CurrentTable, NoCellRuns, Results, Unit, compare_causes,
    gate::{Baseline, Tolerance, comparison::compare_runs},
    parse_percent,
};

use crate::{
    commands::gate::{
        inputs::{ErrorOutput, read_baseline},
        screen, table,
    },
    error::{CommandError, CommandResult},
    exit_status::Exit,
    files::{
        layout::EXPLORATION_FILE,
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

A baseline also stores a table of queues with its configuration, and the causes of explorations.
Those can be saved although they fail. Only a gate can make the runs that decide a worse cell.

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
        /// An output folder of `ferret run`, `gate`, `explore` or `merge`
        #[arg(value_name = "RUN")]
        run: PathBuf,
        /// The file to write
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Show which metrics changed since the baseline, and whether any regressed
    Compare {
        /// An output folder of `ferret run`, `gate`, `explore` or `merge`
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
    let stored = StoredResults::read(run, streams)?;
    match &args.action {
        Action::Save { file, .. } => stored.save(run, file, streams),
        Action::Compare { file, tolerance, compare_edited, .. } => {
            let saved = read_baseline(file, ErrorOutput::PLAIN, streams)?;
            stored.compare(saved, &Tolerance { usual: *tolerance, ..Tolerance::default() }, *compare_edited, streams)
        }
    }
}

/// The contents of an output folder that a baseline covers.
struct StoredResults {
    sweep: SweepRecord,
    /// The runs outside the explorations.
    records: Vec<RunResult>,
    queues: Option<QueueTable>,
    configuration: Option<Configuration>,
    explorations: Vec<ExplorationRecord>,
    /// The worst verdict of the runs, apart from the failures that a baseline can have.
    verdict: Verdict,
}

impl StoredResults {
    fn read(run: &Path, streams: &mut Streams<'_>) -> Result<Self, CommandError> {
        let StoredRuns { sweep, mut records, units, options, .. } = stored_runs::read(run)?;
        if let Some(slice) = sweep.slice {
            return Err(StoredRunsError::Unmerged { folder: run.to_owned(), slice }.into());
        }

        let mut explorations: Vec<ExplorationRecord> = units.iter().filter_map(Unit::exploration).cloned().collect();
        if run.join(EXPLORATION_FILE).exists() {
            explorations.push(stored_runs::read_json(&run.join(EXPLORATION_FILE))?);
            records.clear();
        } else {
            stored_runs::check_no_overrides(run, &options)?;
        }
        let queues = stored_runs::read_queue_table(run)?;
        if units.iter().any(|unit| !unit.is_exploration) {
            if sweep.plan.is_empty() && explorations.is_empty() && queues.is_none() {
                return Err(StoredRunsError::NotSimulated(run.to_owned()).into());
            }
            writeln!(streams.out, "note: {}", stored_runs::BASELINE_SCOPE)?;
        }

        // A change is compared with a table that loses messages, or with an exploration that has causes.
        let is_failed_table = queues.is_some() && matches!(sweep.verdict, Verdict::Violated | Verdict::Threshold);
        let has_causes = sweep.verdict == Verdict::Violated
            && explorations.iter().any(|it| !it.causes.is_empty())
            && records.iter().all(|run| run.verdict() == Verdict::Pass);
        let verdict = if is_failed_table || has_causes { Verdict::Pass } else { sweep.verdict };
        Ok(Self { configuration: stored_runs::read_configuration(run)?, sweep, records, queues, explorations, verdict })
    }

    fn save(&self, run: &Path, file: &Path, streams: &mut Streams<'_>) -> CommandResult {
        if self.verdict != Verdict::Pass {
            return Err(CommandError::FailedBaselineRun { run: run.to_owned(), verdict: self.verdict });
        }
        if self.sweep.runs.len() < self.sweep.plan.len() || self.explorations.iter().any(|it| it.skipped > 0) {
            return Err(StoredRunsError::StoppedEarly(run.to_owned()).into());
        }

        let explorations = Vec::from_iter(&self.explorations);
        let saved = self.results(&explorations).to_baseline(&self.sweep.build);
        let is_baseline = |file: &Path| read_text(file).is_ok_and(|text| Baseline::is_baseline(&text));
        NamedFile::reserve(file, "a baseline", is_baseline)?.write(saved.render())?;
        writeln!(streams.out, "{}: {}", describe_contents(&saved), file.shown())?;
        Ok(Exit::Pass)
    }

    fn compare(
        mut self,
        mut saved: Baseline,
        tolerance: &Tolerance,
        compare_edited: bool,
        streams: &mut Streams<'_>,
    ) -> CommandResult {
        let from = self.queues.as_ref().and_then(|table| Some(table.upgrade.as_ref()?.from.clone()));
        let plan = self.configuration.as_ref().and_then(|configuration| configuration.plan(None, from).ok());
        let of_table = saved.table.as_ref().zip(self.queues.as_mut()).map(|(stored, table)| {
            // That plan lacks the choices of the gate policy, so its rows may not be those of the runs.
            stored.compare(CurrentTable { plan: plan.as_ref(), table, records: &[] }, tolerance, &mut NoCellRuns)
        });
        for record in &mut self.explorations {
            compare_causes(record, Some(&saved.explorations.remove(&record.scenario).unwrap_or_default()));
        }

        let explorations = Vec::from_iter(&self.explorations);
        let results = self.results(&explorations);
        let (runs, edits) = results.match_with(&mut saved, compare_edited);
        let outcome = results.outcome(&saved, compare_runs(&saved, &runs, tolerance), &edits, of_table);
        let has_new_cause = outcome.changes.iter().any(|change| change.is_regression);
        let verdict = if has_new_cause { outcome.verdict.max(Verdict::Regression) } else { outcome.verdict };

        write!(streams.out, "{}", screen::change_lines(&outcome.changes, streams.out_style).concat())?;
        write!(streams.out, "{}", table::format_changes(&outcome.moves, streams.out_style))?;
        writeln!(streams.out, "{}: {}", verdict_name(verdict), outcome.finding)?;
        Ok(verdict.into())
    }

    fn results<'a>(&'a self, explorations: &'a [&'a ExplorationRecord]) -> Results<'a> {
        let Self { records, queues, configuration, .. } = self;
        Results { records, queues: queues.as_ref(), configuration: configuration.as_ref(), explorations }
    }
}

fn describe_contents(saved: &Baseline) -> String {
    let mut parts = Vec::from_iter((!saved.runs.is_empty()).then(|| describe_size(saved)));
    parts.extend(saved.table.as_ref().map(|table| format!("a table of {}", counted(table.rows.len() as u64, "row"))));
    for (name, exploration) in &saved.explorations {
        parts.push(format!("{} of {}", counted(exploration.causes.len() as u64, "cause"), name.shown()));
    }
    parts.join("; ")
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
            assert_eq!(describe_size(&Baseline { version: BASELINE_VERSION, runs, ..Baseline::default() }), expected);
        }
    }
}
