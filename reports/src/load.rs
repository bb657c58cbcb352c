//! The measurements of `ferret load`.

use serde::{Deserialize, Serialize};

use crate::{
    Quantiles,
    quantity::{count, duration, size},
};

/// The version of [`LoadRecord`]'s format.
pub const LOAD_VERSION: u32 = 1;

/// The results of applying the same load to each broker, one broker at a time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct LoadRecord {
    pub version: u32,
    /// The load parameters, as command-line options.
    pub load: String,
    pub brokers: Vec<LoadedBroker>,
}

/// The results of one broker, with one measurement per round.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct LoadedBroker {
    /// The broker as given on the command line, without the password.
    pub name: String,
    /// The product and version that the broker reports.
    pub product: String,
    pub turns: Vec<LoadRound>,
}

/// The measurements of one broker in one round. Times are in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct LoadRound {
    /// The number of messages that were enqueued before the measurement.
    pub backlog: u64,
    pub backlog_per_second: Option<f64>,
    pub duration_ns: u64,
    /// Message counts for each full second.
    pub confirmed: Vec<u64>,
    pub delivered: Vec<u64>,
    /// Latency from a message's scheduled send time to its confirm.
    pub confirm: Option<Quantiles>,
    /// Latency from a message's scheduled send time to its delivery.
    pub end_to_end: Option<Quantiles>,
    /// The longest interval without a confirm.
    pub confirm_gap_ns: u64,
    pub delivery_gap_ns: u64,
    /// How long the broker blocked publishers.
    pub blocked_ns: u64,
    /// Messages that the broker refused.
    pub refused: u64,
    /// The total memory of all nodes at the end. Known only if Ferret started the nodes.
    pub memory_bytes: Option<u64>,
}

impl LoadRound {
    pub fn confirmed_per_second(&self) -> f64 {
        per_second(&self.confirmed)
    }

    pub fn delivered_per_second(&self) -> f64 {
        per_second(&self.delivered)
    }
}

fn per_second(seconds: &[u64]) -> f64 {
    if seconds.is_empty() { 0.0 } else { seconds.iter().sum::<u64>() as f64 / seconds.len() as f64 }
}

/// Builds the comparison table, with one row per measured metric. A row has the metric's name, each broker's median,
/// and the ratio of the first broker to each of the others.
pub fn load_comparison(brokers: &[LoadedBroker]) -> Vec<(&'static str, Vec<String>)> {
    let cell = |value: Option<String>| value.unwrap_or_else(|| "–".to_owned());
    let row = |metric: &LoadMetric| {
        let values: Vec<Option<f64>> = brokers.iter().map(|broker| metric.median(broker)).collect();
        let (first, others) = values.split_first()?;
        values.iter().any(Option::is_some).then(|| {
            let shown = values.iter().map(|value| cell(value.map(|value| metric.unit.show(value))));
            let ratio =
                |other: &Option<f64>| cell(first.zip(*other).map(|(first, other)| format!("{:.2}", first / other)));
            (metric.name, shown.chain(others.iter().map(ratio)).collect())
        })
    };
    LoadMetric::ALL.iter().filter_map(row).collect()
}

/// The unit of a load metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadUnit {
    /// Messages per second. Higher is better.
    Rate,
    Nanoseconds,
    Bytes,
}

/// A metric by which brokers are compared.
#[derive(Clone, Copy, Debug)]
pub struct LoadMetric {
    pub name: &'static str,
    pub unit: LoadUnit,
    pub of: fn(&LoadRound) -> Option<f64>,
}

impl LoadMetric {
    pub const ALL: [Self; 12] = [
        Self {
            name: "confirmed messages per second",
            unit: LoadUnit::Rate,
            of: |round| nonzero(round.confirmed_per_second()),
        },
        Self {
            name: "delivered messages per second",
            unit: LoadUnit::Rate,
            of: |round| nonzero(round.delivered_per_second()),
        },
        Self { name: "backlog messages per second", unit: LoadUnit::Rate, of: |round| round.backlog_per_second },
        Self {
            name: "confirm, p50",
            unit: LoadUnit::Nanoseconds,
            of: |round| round.confirm.map(|it| it.p50_ns as f64),
        },
        Self {
            name: "confirm, p99",
            unit: LoadUnit::Nanoseconds,
            of: |round| round.confirm.map(|it| it.p99_ns as f64),
        },
        Self {
            name: "confirm, longest",
            unit: LoadUnit::Nanoseconds,
            of: |round| round.confirm.map(|it| it.max_ns as f64),
        },
        Self {
            name: "longest time without a confirm",
            unit: LoadUnit::Nanoseconds,
            of: |round| nonzero(round.confirm_gap_ns as f64),
        },
        Self {
            name: "end to end, p50",
            unit: LoadUnit::Nanoseconds,
            of: |round| round.end_to_end.map(|it| it.p50_ns as f64),
        },
        Self {
            name: "end to end, p99",
            unit: LoadUnit::Nanoseconds,
            of: |round| round.end_to_end.map(|it| it.p99_ns as f64),
        },
        Self {
            name: "longest time without a delivery",
            unit: LoadUnit::Nanoseconds,
            of: |round| round.end_to_end.map(|_| round.delivery_gap_ns as f64),
        },
        Self { name: "memory of all nodes", unit: LoadUnit::Bytes, of: |round| round.memory_bytes.map(|it| it as f64) },
        Self { name: "publishers blocked", unit: LoadUnit::Nanoseconds, of: |round| nonzero(round.blocked_ns as f64) },
    ];

    /// The median over a broker's rounds; `None` if the metric was not measured.
    pub fn median(&self, broker: &LoadedBroker) -> Option<f64> {
        let mut values: Vec<f64> = broker.turns.iter().filter_map(self.of).collect();
        values.sort_by(f64::total_cmp);
        let middle = values.len() / 2;
        match values.len() {
            0 => None,
            odd if odd % 2 == 1 => Some(values[middle]),
            _ => Some(f64::midpoint(values[middle - 1], values[middle])),
        }
    }
}

impl LoadUnit {
    /// Formats a value of this unit for display.
    pub fn show(self, value: f64) -> String {
        match self {
            Self::Rate => count(value.round() as u64),
            Self::Nanoseconds => duration(value.round() as u64),
            Self::Bytes => size(value.round() as u64),
        }
    }
}

/// Treats zero as not measured.
fn nonzero(value: f64) -> Option<f64> {
    (value > 0.0).then_some(value)
}
