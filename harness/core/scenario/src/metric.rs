//! The released metrics and thresholds. Later metrics exist only in scenario files.

use ferret_model as model;

use crate::{Comparison, Limit, Quantile};

/// A limit on a metric that is measured over the whole run.
#[derive(Clone, Debug, PartialEq)]
pub struct Threshold {
    pub metric: Metric,
    pub comparison: Comparison,
    pub limit: Limit,
    /// The limit as written in the scenario, such as `< 400ms`.
    pub text: String,
}

impl Threshold {
    #[doc(hidden)]
    pub fn to_model(&self) -> model::Threshold {
        let Self { metric, comparison, limit, text } = self.clone();
        model::Threshold { metric: metric.to_model(), comparison, limit, text }
    }

    /// Returns `None` for a later metric.
    #[doc(hidden)]
    pub fn from_model(threshold: &model::Threshold) -> Option<Self> {
        let model::Threshold { metric, comparison, limit, text } = threshold.clone();
        Some(Self { metric: Metric::from_name(metric.name())?, comparison, limit, text })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Metric {
    /// The time from a publish to its outcome.
    Confirm(Quantile),
    /// The time from a publish to its first delivery from each queue.
    EndToEnd(Quantile),
    /// The longest time in which a queue served none of its waiting publishers, or none of its waiting consumers.
    UnavailableMax,
    /// The longest part of an outage after the end of the fault that caused it.
    RecoveryMax,
    /// Confirms per second in the slowest whole second of the load.
    ThroughputMin,
    /// The peak disk usage of any node, including log and snapshots.
    DiskMax,
    /// The peak number of message bytes in the memory of any node.
    MemoryMax,
    /// The peak number of messages in any queue, including unacked deliveries.
    QueueDepthMax,
}

impl Metric {
    pub const ALL: [Self; 14] = [
        Self::Confirm(Quantile::P50),
        Self::Confirm(Quantile::P90),
        Self::Confirm(Quantile::P99),
        Self::Confirm(Quantile::Max),
        Self::EndToEnd(Quantile::P50),
        Self::EndToEnd(Quantile::P90),
        Self::EndToEnd(Quantile::P99),
        Self::EndToEnd(Quantile::Max),
        Self::UnavailableMax,
        Self::RecoveryMax,
        Self::ThroughputMin,
        Self::DiskMax,
        Self::MemoryMax,
        Self::QueueDepthMax,
    ];

    pub fn name(self) -> &'static str {
        self.to_model().name()
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|metric| metric.name() == name)
    }

    /// Returns an example limit for this metric, in scenario syntax.
    pub fn example(self) -> &'static str {
        self.to_model().example()
    }

    #[doc(hidden)]
    pub fn to_model(self) -> model::Metric {
        match self {
            Self::Confirm(quantile) => model::Metric::Confirm(quantile),
            Self::EndToEnd(quantile) => model::Metric::EndToEnd(quantile),
            Self::UnavailableMax => model::Metric::UnavailableMax,
            Self::RecoveryMax => model::Metric::RecoveryMax,
            Self::ThroughputMin => model::Metric::ThroughputMin,
            Self::DiskMax => model::Metric::DiskMax,
            Self::MemoryMax => model::Metric::MemoryMax,
            Self::QueueDepthMax => model::Metric::QueueDepthMax,
        }
    }
}

/// Parses a limit for `metric`, such as `< 400ms`, or `> 100` for a throughput.
///
/// # Errors
/// If the text has no operator, or its value has the wrong unit.
pub fn limit(metric: Metric, text: &str) -> Result<(Comparison, Limit), model::ValueError> {
    model::limit(metric.to_model(), text)
}
