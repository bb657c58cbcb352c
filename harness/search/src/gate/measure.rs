//! Makes a baseline from the records of runs, and prepares records for the comparison with one.

use ferret_record::RunResult;
use ferret_reports::QueueTable;

use super::{
    baseline::{BASELINE_VERSION, Baseline, BaselineRun, FIRST_VERSION, name_of},
    comparison::{KnownTexts, uncompared_metrics},
    edits::Edits,
    queue_baseline,
    queue_table::is_planned,
};

/// The runs of a sweep, and its table of queues and failures if it has one.
#[derive(Clone, Copy)]
pub struct Results<'a> {
    pub records: &'a [RunResult],
    pub queues: Option<&'a QueueTable>,
}

impl Results<'_> {
    /// Makes a baseline. It has the first version if an earlier Ferret has made any of the runs.
    pub fn to_baseline(self, build: &str) -> Baseline {
        let has_figures = self.records.iter().all(|record| record.figures.is_some());
        let version = if has_figures { BASELINE_VERSION } else { FIRST_VERSION };
        let mut runs = self.measure(|record| BaselineRun::of(record, version));
        runs.sort_by(|one, other| (&one.scenario, one.seed).cmp(&(&other.scenario, other.seed)));
        Baseline { version, build: build.to_owned(), runs }
    }

    /// Returns the entries to compare with `baseline`, and what has changed since it was saved. With `compare_edited`,
    /// changes `baseline` so that it applies to the new texts of edited scenarios.
    pub fn match_with(self, baseline: &mut Baseline, compare_edited: bool) -> (Vec<BaselineRun>, Edits) {
        let mut edits = Edits::find(baseline, self.records, compare_edited);
        let known = KnownTexts::of(baseline);
        let mut runs = self.measure(|record| measure_run(&known, record));
        edits.unpaired_queues = queue_baseline::pair(self.queues, &mut baseline.runs, &mut runs);
        edits.uncompared_metrics = uncompared_metrics(baseline, &runs);
        (runs, edits)
    }

    fn measure(self, of_run: impl Fn(&RunResult) -> BaselineRun) -> Vec<BaselineRun> {
        let mut runs = self.queues.map(|table| queue_baseline::measure_cells(table, self.records)).unwrap_or_default();
        let others = self.records.iter().filter(|record| self.queues.is_none() || !is_planned(record));
        runs.extend(others.map(of_run));
        runs
    }
}

/// Extracts a run's metrics, with the text hash that the baseline uses for its scenario.
pub fn measure_run(known: &KnownTexts<'_>, record: &RunResult) -> BaselineRun {
    let text_hash = known.hash(&name_of(record), &record.scenario.text);
    BaselineRun { text_hash, ..BaselineRun::of(record, known.version) }
}
