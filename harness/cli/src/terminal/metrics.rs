//! Summarises a scenario's metrics over its seeds: confirm latency, queue downtime, and measured values against
//! thresholds.

use ferret_engine::{Measured, measured, unwatched_queue};
use ferret_record::RunResult;
use ferret_reports::ThresholdResult;
use ferret_scenario::{Metric, Quantile};

use crate::terminal::style::{Style, wrapped};

/// Formats the worst value of each metric over `records`. Returns an empty string if nothing was measured.
pub(crate) fn format_metrics(records: &[&RunResult], style: Style) -> String {
    let several = if records.len() > 1 { "at worst, " } else { "" };
    // An application has no schedule, so its latency counts from each publish.
    let has_schedule = worst(Metric::DueToConfirm(Quantile::P50), records).is_some();
    let (label, latency): (_, fn(Quantile) -> Metric) =
        if has_schedule { ("due-to-confirm p50", Metric::DueToConfirm) } else { ("confirm p50", Metric::Confirm) };
    let known = [
        (label, latency(Quantile::P50)),
        ("p99", latency(Quantile::P99)),
        ("longest time without service", Metric::UnavailableMax),
        ("longest recovery", Metric::RecoveryMax),
    ];
    let mut measured: Vec<String> =
        known.iter().filter_map(|(name, metric)| Some(format!("{name} {}", worst(*metric, records)?.text))).collect();
    let unwatched = records.iter().find_map(|record| unwatched_queue(Metric::UnavailableMax, record));
    if let Some(queue) = unwatched.filter(|_| !measured.is_empty()) {
        measured.push(format!("not measured for queue {queue}, whose publishers use no confirms"));
    }

    let mut text = String::new();
    let met: Vec<String> = records
        .first()
        .map_or(&[][..], |record| &record.thresholds)
        .iter()
        .filter_map(|threshold| format_met_threshold(threshold, records))
        .collect();
    if !met.is_empty() {
        text += &wrapped("  ", &format!("thresholds: {}", met.join(", ")), style.width);
        text.push('\n');
    }
    if !measured.is_empty() {
        text += &wrapped("  ", &format!("{several}{}", measured.join(", ")), style.width);
        text.push('\n');
    }
    text
}

fn worst(metric: Metric, records: &[&RunResult]) -> Option<Measured> {
    let values = records.iter().filter_map(|record| measured(metric, record));
    if metric == Metric::ThroughputMin {
        values.min_by_key(|measured| measured.amount)
    } else {
        values.max_by_key(|measured| measured.amount)
    }
}

/// Formats a threshold that all seeds met, with its worst value and its limit. Returns `None` if a seed crossed it,
/// because that run has already reported the failure.
fn format_met_threshold(threshold: &ThresholdResult, records: &[&RunResult]) -> Option<String> {
    let of_seeds = records.iter().flat_map(|record| &record.thresholds).filter(|one| one.name == threshold.name);
    if !of_seeds.clone().all(|one| one.held) {
        return None;
    }
    let worst = Metric::from_name(&threshold.name).and_then(|metric| worst(metric, records)).map(|worst| worst.text);
    // An earlier version has recorded some values only as text, which can be shown only for a single run.
    let measured = worst.or_else(|| threshold.measured.clone().filter(|_| records.len() == 1));
    let measured = measured.map(|text| format!(" {text}")).unwrap_or_default();
    Some(format!("{}{measured} (asked for: {})", threshold.name, threshold.limit))
}

#[cfg(test)]
mod tests {
    use ferret_engine::{RunOptions, blank_record};
    use ferret_reports::Quantiles;
    use ferret_scenario::Scenario;

    use super::*;

    fn record(ms: u64) -> RunResult {
        let text = "version = 1\nname = \"a\"\nrun = { duration = \"1s\" }\ncluster = { nodes = 1 }\n\
                    queues = [{ name = \"q\" }]\npublishers = [{ name = \"p\", queue = \"q\", rate = 1 }]";
        let scenario = Scenario::parse("a.toml", text).expect("the scenario is valid");
        let mut record = blank_record(&scenario, 1, &RunOptions::default());
        let ns = ms * 1_000_000;

        record.latency.confirm = Some(Quantiles { count: 1, p50_ns: ns, p90_ns: ns, p99_ns: 2 * ns, max_ns: 2 * ns });
        record.latency.unavailable_max_ns = 3 * ns;
        let threshold = |name: &str, limit: &str, measured: &str, held| ThresholdResult {
            name: name.to_owned(),
            limit: limit.to_owned(),
            measured: Some(measured.to_owned()),
            held,
            excess: None,
        };
        record.thresholds = vec![
            threshold("confirm.max", "< 1s", "unused", true),
            threshold("throughput.min", "> 5", "7/s", true),
            threshold("unavailable.max", "< 1ms", "crossed", false),
        ];
        record
    }

    #[test]
    fn several_runs_show_the_worst_value_of_each_metric() {
        let quick = record(10);
        let slow = record(20);
        assert_eq!(
            format_metrics(&[&quick], Style::PLAIN),
            "  thresholds: confirm.max 20.0ms (asked for: < 1s), throughput.min 7/s (asked for: > 5)\n  \
             confirm p50 10.0ms, p99 20.0ms, longest time without service 30.0ms\n"
        );
        assert_eq!(
            format_metrics(&[&slow, &quick], Style::PLAIN),
            "  thresholds: confirm.max 40.0ms (asked for: < 1s), throughput.min (asked for: > 5)\n  \
             at worst, confirm p50 20.0ms, p99 40.0ms, longest time without service 60.0ms\n"
        );
        assert_eq!(format_metrics(&[], Style::PLAIN), "");
    }
}
