//! The baseline file, which stores the metrics of earlier runs, a table of queues, and the causes of explorations.
//! [`super::comparison`] compares the metrics of new runs with it.
//!
//! Virtual time has no noise: on the same build, a seed's metrics are identical to the nanosecond.

use std::collections::BTreeMap;

use ferret_engine::reading;
use ferret_record::RunResult;
use ferret_scenario::{Metric, without_swarm_heading};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{known_causes::StoredExploration, shares, table_baseline::StoredTable};
use crate::results::text_hash;

/// The format version of [`Baseline`].
pub const BASELINE_VERSION: u32 = 3;
/// The version of Ferret 0.1.1. Its times count only the requests that were sent, and the publishes that were
/// confirmed.
pub(super) const FIRST_VERSION: u32 = 1;

/// A change in a time metric below this value (one default tick of virtual time) is never a regression.
const SLACK_NS: f64 = 1_000_000.0;
/// A change in a message count below this value is never a regression.
const SLACK_MESSAGES: f64 = 1.0;
/// A change in a share below this value, which is one message in a thousand, is never a regression.
const SLACK_SHARE: f64 = shares::WHOLE as f64 / 1000.0;

/// The definition of a metric that baselines store for each run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BaselineMetric {
    pub name: &'static str,
    /// Whether the unit is nanoseconds. Otherwise the metric is a count or a share of messages.
    pub is_time: bool,
    /// Whether a higher value is better.
    pub more_is_better: bool,
}

const fn time(name: &'static str) -> BaselineMetric {
    BaselineMetric { name, is_time: true, more_is_better: false }
}

const fn messages(name: &'static str, more_is_better: bool) -> BaselineMetric {
    BaselineMetric { name, is_time: false, more_is_better }
}

/// The metrics that every version of the format has.
pub const METRICS: [BaselineMetric; 10] = [
    time("confirm.p50"),
    time("confirm.p99"),
    time("end-to-end.p50"),
    time("end-to-end.p99"),
    time("unavailable.max"),
    time("recovery.max"),
    messages("messages.confirmed", true),
    messages("messages.nacked", false),
    messages("messages.unknown", false),
    messages("messages.redelivered", false),
];

/// The counts that only a cell of the table has, in format 2.
pub(super) const CELL_COUNTS: [&str; 4] =
    ["messages.lost", "messages.dropped", "messages.repeated", "messages.reordered"];

/// Metric values by name, in nanoseconds, messages or millionths.
pub(super) type Metrics = BTreeMap<String, u64>;

/// Returns all metrics that a baseline can have.
pub(super) fn all_metrics() -> impl Iterator<Item = BaselineMetric> {
    let times = ["due-to-confirm.p99", "publish-outage.max", "delivery-outage.max"].map(time);
    METRICS.into_iter().chain(times).chain(CELL_COUNTS.map(|name| messages(name, false))).chain(shares::metrics())
}

/// Returns the metrics that can regress.
pub(super) fn compared_metrics() -> impl Iterator<Item = BaselineMetric> {
    all_metrics().filter(|metric| metric.is_compared())
}

/// Extracts a run's metrics. Metrics without samples are omitted.
fn measure(record: &RunResult, version: u32) -> Metrics {
    let counts = &record.messages;
    let counts = [counts.confirmed, counts.nacked, counts.unknown, counts.redelivered];
    let mut metrics: Metrics = METRICS
        .iter()
        .filter(|metric| !metric.is_time)
        .map(|metric| metric.name.to_owned())
        .zip(counts)
        .collect::<BTreeMap<_, _>>();

    // The first version has no times for a run without confirms.
    let has_times = version != FIRST_VERSION || record.latency.confirm.is_some();
    for metric in all_metrics()
        .filter(|metric| !CELL_COUNTS.contains(&metric.name))
        .filter_map(|metric| Metric::from_name(metric.name))
    {
        if let Some(value) = reading(metric, record).filter(|_| has_times || matches!(metric, Metric::EndToEnd(_))) {
            metrics.insert(metric.name().to_owned(), value.amount);
        }
    }
    shares::measure(record, &mut metrics);
    metrics
}

/// The saved results of earlier runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Baseline {
    pub version: u32,
    /// The Ferret build that produced the runs.
    pub build: String,
    pub runs: Vec<BaselineRun>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<StoredTable>,
    /// By the name of the scenario.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub explorations: BTreeMap<String, StoredExploration>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BaselineRun {
    pub scenario: String,
    /// The hash of the scenario's text. An edited scenario counts as a different scenario.
    pub text_hash: String,
    pub seed: u64,
    pub metrics: Metrics,
}

/// Returns a scenario's name in a baseline. It depends on the broker, so that runs on different brokers are never
/// compared, not even as an edited scenario.
pub fn name_in_baseline(scenario: &str, uses_rabbitmq: bool) -> String {
    if uses_rabbitmq { format!("{scenario} on RabbitMQ") } else { scenario.to_owned() }
}

pub(super) fn name_of(record: &RunResult) -> String {
    name_in_baseline(&record.scenario.name, record.simulated_rabbitmq().is_some())
}

/// Returns the hash by which a baseline of this `version` knows a scenario.
///
/// It leaves out what comes from the user's definitions, settings and plugins. A baseline exists to compare the runs
/// before and after a change of those. It also leaves out the path that a swarm has written into the text.
pub(super) fn scenario_hash(text: &str, version: u32) -> String {
    if version == FIRST_VERSION {
        return text_hash(text);
    }

    let text = without_swarm_heading(text);
    let mut file: toml::Table = text.parse().unwrap_or_default();
    let Some(cluster) = file.get_mut("cluster").and_then(toml::Value::as_table_mut) else { return text_hash(text) };
    let has_definitions = cluster.contains_key("defined-by");
    if !has_definitions && !cluster.contains_key("rabbitmq-conf-copy") {
        return text_hash(text);
    }

    cluster.retain(|key, _| !["defined-by", "rabbitmq-conf-copy", "plugins", "broker-version"].contains(&key));
    file.retain(|key, _| !has_definitions || !["queues", "exchanges", "left-out"].contains(&key));
    text_hash(&file.to_string())
}

impl BaselineRun {
    /// Returns whether the run has a metric that the first version lacks. It then has today's times too.
    pub(super) fn has_newer_metrics(&self) -> bool {
        self.metrics.keys().any(|name| METRICS.iter().all(|metric| metric.name != name))
    }

    /// Measures a run for a baseline of this `version`.
    pub(super) fn of(record: &RunResult, version: u32) -> Self {
        Self {
            scenario: name_of(record),
            text_hash: scenario_hash(&record.scenario.text, version),
            seed: record.seed,
            metrics: measure(record, version),
        }
    }

    pub(super) fn name(&self) -> String {
        format!("{} seed {}", self.scenario, self.seed)
    }
}

impl Baseline {
    /// Returns whether `text` has the structure of a baseline, even if it is outdated or fails validation.
    pub fn is_baseline(text: &str) -> bool {
        serde_json::from_str::<Self>(text).is_ok()
    }

    /// Serialises the baseline as JSON. Each run, queue, binding, cell and cause has one line, so that a diff shows
    /// only the changed entries.
    pub fn render(&self) -> String {
        let line = |run: &BaselineRun| serde_json::to_string(run).expect("a run is JSON");
        let lines: Vec<String> = self.runs.iter().map(line).collect();
        let build = Json::from(self.build.as_str());
        let mut text = format!("{{\"version\":{},\"build\":{build},\"runs\":[\n{}\n]", self.version, lines.join(",\n"));

        if let Some(table) = &self.table {
            text += &format!(",\"table\":{}", in_lines(&json!(table)));
        }
        if !self.explorations.is_empty() {
            text += &format!(",\"explorations\":{}", in_lines(&json!(self.explorations)));
        }
        text + "}\n"
    }
}

/// Puts each part of a value on its own line, down to the entries that have one of these keys.
fn in_lines(value: &Json) -> String {
    const KEYS_OF_ENTRY: [&str; 4] = ["name", "source", "module", "word"];

    match value {
        Json::Array(items) if items.iter().any(Json::is_object) => {
            format!("[\n{}\n]", Vec::from_iter(items.iter().map(in_lines)).join(",\n"))
        }
        Json::Object(fields) if !fields.is_empty() && !KEYS_OF_ENTRY.iter().any(|key| value[key].is_string()) => {
            let lines = fields.iter().map(|(key, value)| format!("{}:{}", json!(key), in_lines(value)));
            format!("{{\n{}\n}}", Vec::from_iter(lines).join(",\n"))
        }
        other => other.to_string(),
    }
}

/// The fraction by which each metric may be worse than the baseline.
#[derive(Clone, Debug, PartialEq)]
pub struct Tolerance {
    pub usual: f64,
    pub by_metric: BTreeMap<String, f64>,
}

impl Default for Tolerance {
    fn default() -> Self {
        Self { usual: 0.1, by_metric: BTreeMap::new() }
    }
}

impl Tolerance {
    pub(super) fn for_metric(&self, metric: &str) -> f64 {
        self.by_metric.get(metric).copied().unwrap_or(self.usual)
    }
}

impl BaselineMetric {
    /// Returns the absolute change below which this metric never counts as regressed.
    pub(super) fn slack(self) -> f64 {
        if self.is_time {
            SLACK_NS
        } else if self.is_share() {
            SLACK_SHARE
        } else {
            SLACK_MESSAGES
        }
    }

    /// Converts a value so that a higher one is always worse.
    pub(super) fn badness(self, value: f64) -> f64 {
        if self.more_is_better { -value } else { value }
    }

    pub(super) fn format_value(self, value: f64) -> String {
        if self.is_time {
            format!("{:.1?}", std::time::Duration::from_nanos(value.round() as u64))
        } else if self.is_share() {
            format!("{:.1} %", value * 100.0 / shares::WHOLE as f64)
        } else {
            format!("{value:.1}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gate::baseline_syntax::{parse_baseline, parse_percent};

    #[test]
    fn percentages_are_parsed_as_fractions() {
        assert_eq!(parse_percent("5%"), Ok(0.05));
        assert_eq!(parse_percent("0 %"), Ok(0.0));
        assert!(parse_percent("5").is_err() && parse_percent("-1%").is_err() && parse_percent("%").is_err());
    }

    #[test]
    fn baseline_round_trips_through_json() {
        let metrics = [("confirm.p50".to_owned(), 7)].into();
        let run = BaselineRun { scenario: "a".into(), text_hash: "b".into(), seed: 3, metrics };
        let runs = vec![run.clone(), BaselineRun { seed: 4, ..run }];
        let baseline =
            Baseline { version: BASELINE_VERSION, build: "ferret \"x\"".into(), runs, ..Baseline::default() };
        let text = baseline.render();
        assert_eq!(parse_baseline(&text).ok(), Some(baseline));
        assert_eq!(text.lines().count(), 4, "{text}");
    }

    #[test]
    fn a_baseline_with_a_run_twice_or_an_unknown_metric_is_refused() {
        let line = |metric: &str| format!(r#"{{"scenario":"a","text_hash":"b","seed":3,"metrics":{{"{metric}":7}}}}"#);
        let parsed = |lines: &[String]| {
            let runs = lines.join(",");
            parse_baseline(&format!(r#"{{"version":{BASELINE_VERSION},"build":"x","runs":[{runs}]}}"#))
                .map_err(|error| error.to_string())
        };
        assert!(parsed(&[line("confirm.p99")]).is_ok());
        let twice = parsed(&[line("confirm.p99"), line("confirm.p50")]).expect_err("it appears twice");
        assert!(twice.starts_with("a seed 3 appears twice"), "{twice}");
        let unknown = parsed(&[line("confirm.p98")]).expect_err("there is no such metric");
        assert!(unknown.starts_with("`confirm.p98` of a seed 3"), "{unknown}");
    }
}
