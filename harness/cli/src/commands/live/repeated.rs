//! Summarises repeated live runs of a scenario, whose results vary from run to run.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use ferret_engine::reading;
use ferret_record::RunResult;
use ferret_reports::Verdict;
use ferret_scenario::{Metric, Quantile};
use warren_protocol::text::quoted;

use crate::terminal::escape::Shown;

/// Formats a line for each scenario that ran more than once: the failure count, the violated invariants, and the median
/// and worst metrics. `folder` returns a run's output folder.
pub(super) fn summarize_repeats(records: &[RunResult], folder: impl Fn(&RunResult) -> PathBuf) -> String {
    let mut scenarios: BTreeMap<&str, Vec<&RunResult>> = BTreeMap::new();
    records.iter().for_each(|record| scenarios.entry(&record.scenario.name).or_default().push(record));
    scenarios.retain(|_, records| records.len() > 1);
    let width = scenarios.keys().map(|name| name.len()).max().unwrap_or(0);
    let mut text = String::new();
    for (name, records) in scenarios {
        let failed = records.iter().filter(|record| record.verdict() != Verdict::Pass).count();
        let mut parts = vec![format!("{failed} of {} failed", records.len())];
        let mut violated: BTreeMap<&str, usize> = BTreeMap::new();
        for result in records.iter().flat_map(|record| record.violated()) {
            *violated.entry(&result.name).or_default() += 1;
        }
        parts.extend(violated.into_iter().map(|(invariant, count)| format!("{invariant} in {count}")));
        let figures = [("without service", Metric::UnavailableMax), ("confirm p99", Metric::Confirm(Quantile::P99))];
        parts.extend(figures.into_iter().filter_map(|(what, metric)| {
            let mut amounts: Vec<u64> =
                records.iter().filter_map(|record| Some(reading(metric, record)?.amount)).collect();
            amounts.sort();
            let worst = *amounts.last()?;
            let median = amounts[amounts.len() / 2];
            let [median, worst] = [median, worst].map(Duration::from_nanos);
            Some(format!("{what}: median {median:.1?}, worst {worst:.1?}"))
        }));
        text += &format!("{name:<width$}  {}\n", parts.join("; "));
        let one = |fails: bool| records.iter().find(|record| (record.verdict() != Verdict::Pass) == fails);
        if let Some(failed) = one(true)
            && let Some(passed) = one(false)
        {
            let folder = |record: &RunResult| quoted(&folder(record).shown());
            text += &format!("  what differs: ferret diff {} {}\n", folder(failed), folder(passed));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use ferret_engine::sample_record;
    use ferret_reports::Quantiles;

    use super::*;

    #[test]
    fn summary_shows_failure_count_median_and_worst() {
        let record = |(verdict, seconds): (Verdict, u64)| {
            let mut record = sample_record();
            let nanos = seconds * 1_000_000_000;
            record.add_problem(ferret_record::Reason::Untyped { verdict, text: String::new() });
            record.latency.unavailable_max_ns = nanos;
            record.latency.confirm =
                Some(Quantiles { count: 1, p50_ns: nanos, p90_ns: nanos, p99_ns: nanos, max_ns: nanos });
            record
        };
        let records = [(Verdict::Pass, 2), (Verdict::Violated, 9), (Verdict::Pass, 1)].map(record);
        let figures = "median 2.0s, worst 9.0s";
        let folder = |record: &RunResult| format!("out/{}", record.latency.unavailable_max_ns / 1_000_000_000).into();
        let line = format!("s  1 of 3 failed; without service: {figures}; confirm p99: {figures}");
        assert_eq!(summarize_repeats(&records, folder), format!("{line}\n  what differs: ferret diff out/9 out/2\n"));
        assert_eq!(summarize_repeats(&records[..1], folder), "");
    }
}
