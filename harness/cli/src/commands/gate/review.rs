//! Completes the table of a gate, compares the gate's results with its baseline, and says what to do next.

use std::path::Path;

use ferret_record::RunResult;
use ferret_reports::{ExplorationRecord, GateRecord, QueueTable, Verdict};
use ferret_search::{
    BaselineOutcome, CellRuns, CurrentTable, NoCellRuns, Results, check_queue_table, check_upgrade,
    gate::{Baseline, comparison::compare_runs},
    line_for_losses,
};
use warren_protocol::text::quoted;

use super::{
    more_seeds::{ExtraRuns, FinalComparison},
    planned_table::PlannedTable,
    table_runs::{Controls, TableRunner},
};

pub(super) struct Reviewer<'a> {
    pub(super) runner: TableRunner<'a>,
    pub(super) planned: Option<&'a PlannedTable>,
    /// Whether further runs are comparable with the existing ones, and can still change the verdict.
    pub(super) may_run: bool,
    pub(super) compares_edited: bool,
}

impl Reviewer<'_> {
    /// Marks the cells of `table` that have become worse.
    pub(super) fn compare(
        &self,
        mut baseline: Baseline,
        records: &[RunResult],
        mut table: Option<&mut QueueTable>,
        explorations: &[&ExplorationRecord],
    ) -> (BaselineOutcome, ExtraRuns) {
        let policy = self.runner.policy;
        let tolerance = policy.baseline.as_ref().map(|baseline| baseline.what.tolerance.clone()).unwrap_or_default();

        let mut of_table = None;
        if let Some(((stored, planned), table)) = baseline.table.as_ref().zip(self.planned).zip(table.as_deref_mut()) {
            let controls =
                &mut Controls { runner: self.runner, plan: &planned.plan, earlier: stored.configuration.as_ref() };
            let runs: &mut dyn CellRuns = if self.may_run { controls } else { &mut NoCellRuns };
            of_table =
                Some(stored.compare(CurrentTable { plan: Some(&planned.plan), table, records }, &tolerance, runs));
        }

        let results = Results { records, queues: table.as_deref(), configuration: None, explorations };
        let (runs, edits) = results.match_with(&mut baseline, self.compares_edited);
        let FinalComparison { comparison, extra } = if self.may_run {
            self.runner.resources.compare_until_decided(&baseline, runs, &tolerance)
        } else {
            FinalComparison { comparison: compare_runs(&baseline, &runs, &tolerance), extra: ExtraRuns::default() }
        };
        (results.outcome(&baseline, comparison, &edits, of_table), extra)
    }

    /// Adds the checks of the table, and the next steps. `folder` has the gate's results.
    pub(super) fn complete(&self, record: &mut GateRecord, table: Option<&QueueTable>, folder: &Path) {
        let policy = self.runner.policy;
        if let Some((table, planned)) = table.zip(self.planned) {
            let upgrade = table.upgrade.as_ref().map(|report| check_upgrade(report, policy.scenarios_line));
            for check in upgrade.into_iter().chain([check_queue_table(table, policy.scenarios_line)]) {
                // If a failure has stopped the runs, it keeps its exit code.
                if check.verdict != Verdict::Incomplete || record.verdict == Verdict::Pass {
                    record.verdict = record.verdict.max(check.verdict);
                }
                record.checks.push(check);
            }

            record.failures.splice(..0, table.failures_of_runs());
            let line = line_for_losses(table, &planned.plan);
            record.next_steps.extend(line.map(|it| format!("To accept the losses, write `{it}` under `[expect]`.")));
        }

        let is_worse =
            record.verdict == Verdict::Regression || record.changes.iter().any(|change| change.is_regression);
        if let Some(baseline) = policy.baseline.as_ref().filter(|_| is_worse) {
            let [folder, file] = [folder, &baseline.what.file].map(|path| quoted(&path.to_string_lossy()));
            let step = format!(
                "Undo the change. If it is intended, renew the baseline: `ferret baseline save {folder} {file}`."
            );
            record.next_steps.insert(0, step);
        }
    }
}
