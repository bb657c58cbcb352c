//! Makes a baseline from the records of runs, and compares records with a baseline.

use ferret_record::RunRecord;

use super::{
    baseline::{BASELINE_VERSION, Baseline, BaselineRun, FORMER_VERSION, Tolerance},
    comparison::{Comparison, KnownTexts, compare_runs},
    edits::Edits,
    queue_table::is_planned,
};

/// Makes a baseline. It has the former version if an earlier Ferret has made any of the runs.
pub fn baseline_of(build: &str, records: &[RunRecord]) -> Baseline {
    let version = if records.iter().all(|record| record.figures.is_some()) { BASELINE_VERSION } else { FORMER_VERSION };
    let mut runs: Vec<BaselineRun> = records.iter().flat_map(|record| BaselineRun::all_of(record, version)).collect();
    runs.sort_by(|one, other| (&one.scenario, one.seed).cmp(&(&other.scenario, other.seed)));
    Baseline { version, build: build.to_owned(), runs }
}

/// Compares the metrics of `records` with the baseline.
pub fn compare_with_baseline(baseline: &Baseline, records: &[RunRecord], tolerance: &Tolerance) -> Comparison {
    let known = KnownTexts::of(baseline);
    compare_runs(
        baseline,
        &records.iter().flat_map(|record| measure_queues(&known, record)).collect::<Vec<_>>(),
        tolerance,
    )
}

/// Extracts a run's metrics, with the text hash that the baseline uses for its scenario.
pub fn measure_run(known: &KnownTexts<'_>, record: &RunRecord) -> BaselineRun {
    let text_hash = known.hash(&record.scenario.name, &record.scenario.text);
    BaselineRun { text_hash, ..BaselineRun::of(record, known.version) }
}

/// Like [`measure_run`], but a run of the table of queues and failures gives one entry for each queue.
pub fn measure_queues(known: &KnownTexts<'_>, record: &RunRecord) -> Vec<BaselineRun> {
    if is_planned(record) { BaselineRun::all_of(record, known.version) } else { vec![measure_run(known, record)] }
}

/// Finds the edited scenarios. With `compare`, changes `baseline` so that it applies to their new texts.
pub fn resolve_edits(baseline: &mut Baseline, records: &[RunRecord], compare: bool) -> Edits {
    Edits::find(baseline, records, compare)
}
