//! Makes a baseline from the results of a command, and joins the three parts of a comparison with one.

use std::collections::BTreeMap;

use ferret_record::{RunResult, counted};
use ferret_reports::{ExplorationRecord, GateChange, MetricMove, QueueTable, Verdict};
use ferret_scenario::failures::Configuration;

use super::{
    baseline::{BASELINE_VERSION, Baseline, BaselineRun, FIRST_VERSION, name_of},
    comparison::{Comparison, KnownTexts, uncompared_metrics},
    edits::Edits,
    known_causes::{self, StoredExploration},
    queue_table::is_planned,
    table_baseline::{StoredTable, TableComparison},
};

/// The runs of a sweep, with the table of queues and the explorations of its gate.
#[derive(Clone, Copy, Default)]
pub struct Results<'a> {
    pub records: &'a [RunResult],
    pub queues: Option<&'a QueueTable>,
    pub configuration: Option<&'a Configuration>,
    pub explorations: &'a [&'a ExplorationRecord],
}

/// How the results differ from a baseline.
pub struct BaselineOutcome {
    pub verdict: Verdict,
    pub finding: String,
    pub replay: Option<String>,
    pub changes: Vec<GateChange>,
    pub moves: Vec<MetricMove>,
}

impl Results<'_> {
    /// Makes a baseline. It has the first version if an earlier Ferret has made any of the runs.
    pub fn to_baseline(self, build: &str) -> Baseline {
        let has_figures = self.records.iter().all(|record| record.figures.is_some());
        let version = if has_figures { BASELINE_VERSION } else { FIRST_VERSION };
        let mut runs: Vec<_> = self.outside_table().map(|record| BaselineRun::of(record, version)).collect();
        runs.sort_by(|one, other| (&one.scenario, one.seed).cmp(&(&other.scenario, other.seed)));

        let mut explorations: BTreeMap<String, StoredExploration> = BTreeMap::new();
        self.explorations
            .iter()
            .for_each(|record| explorations.entry(record.scenario.clone()).or_default().add(record));
        let table = self.queues.map(|table| StoredTable::of(table, self.configuration));
        Baseline { version, build: build.to_owned(), runs, table, explorations }
    }

    /// Returns the entries to compare with `baseline`, and what has changed since it was saved. With `compare_edited`,
    /// changes `baseline` so that it applies to the new texts of edited scenarios.
    pub fn match_with(self, baseline: &mut Baseline, compare_edited: bool) -> (Vec<BaselineRun>, Edits) {
        let mut edits = Edits::find(baseline, self.records, compare_edited);
        let known = KnownTexts::of(baseline);
        let runs: Vec<_> = self.outside_table().map(|record| measure_run(&known, record)).collect();
        edits.uncompared_metrics = uncompared_metrics(baseline, &runs);
        (runs, edits)
    }

    /// Joins the comparisons of the metrics and of the table. The explorations must have been compared already.
    pub fn outcome(
        self,
        baseline: &Baseline,
        metrics: Comparison,
        edits: &Edits,
        table: Option<TableComparison>,
    ) -> BaselineOutcome {
        let mut verdict = Verdict::Pass;
        let mut parts = Vec::new();
        let mut changes = Vec::new();
        let mut replay = None;

        let has_metrics = !baseline.runs.is_empty() || self.outside_table().next().is_some();
        if has_metrics || self.queues.is_none() && self.explorations.is_empty() {
            verdict = metrics.verdict();
            parts.push(edits.finding(&metrics));
        }

        if let Some(table) = table {
            verdict = verdict.max(table.verdict());
            let regressions = table.changes.iter().filter(|change| change.is_regression).count() as u64;
            parts.push(match (table.changes.len() as u64, regressions) {
                (0, _) if table.notes.is_empty() && table.doubts.is_empty() => {
                    "no queue, route or cell has changed".to_owned()
                }
                (0, _) => "no regression was found".to_owned(),
                (all, 0) => format!("{}, no regression", counted(all, "change")),
                (all, _) => format!("{}, {}", counted(all, "change"), counted(regressions, "regression")),
            });
            if let Some((text, command)) = table.violation {
                parts.push(text);
                replay = Some(command);
            }
            parts.extend(table.doubts.into_iter().chain(table.notes));
            changes = table.changes;
        } else if baseline.table.is_some() != self.queues.is_some() {
            verdict = verdict.max(Verdict::Vacuous);
            let side = if self.queues.is_some() { "these runs have" } else { "the baseline has" };
            parts.push(format!("only {side} a table of queues"));
        }

        if !self.explorations.is_empty() {
            let causes = || self.explorations.iter().flat_map(|record| &record.causes);
            let known = counted(causes().filter(|cause| cause.is_known).count() as u64, "known cause");
            let gone: usize = self.explorations.iter().map(|record| record.gone_causes.len()).sum();
            parts.push(format!("{known}, {} new, {gone} gone", causes().filter(|it| it.first_new.is_some()).count()));
            changes.extend(self.explorations.iter().flat_map(|record| known_causes::changes(record)));
        }

        changes.sort_by_key(|change| !change.is_regression);
        BaselineOutcome { verdict, finding: parts.join("; "), replay, changes, moves: metrics.moves }
    }

    fn outside_table(&self) -> impl Iterator<Item = &RunResult> {
        self.records.iter().filter(|record| self.queues.is_none() || !is_planned(record))
    }
}

/// Extracts a run's metrics, with the text hash that the baseline uses for its scenario.
pub fn measure_run(known: &KnownTexts<'_>, record: &RunResult) -> BaselineRun {
    let text_hash = known.hash(&name_of(record), &record.scenario.text);
    BaselineRun { text_hash, ..BaselineRun::of(record, known.version) }
}
