//! The metrics of a run, and the thresholds that limit them. `docs/reference/metrics.md` has the full definitions.

use std::time::Duration;

use crate::findings::STANDSTILL_MAX;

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
    /// Returns a warning if the limit accepts bad values and rejects good ones.
    pub fn reversal(&self) -> Option<String> {
        let accepts_more = self.comparison.holds(1, 0);
        let is_more_better = self.metric == Metric::ThroughputMin;
        if accepts_more == is_more_better {
            return None;
        }

        let (worse, sign) = if is_more_better { ("lower", '>') } else { ("higher", '<') };
        let name = self.metric.name();
        Some(format!("the limit `{}` on {name} accepts any {worse} value, which is worse; use `{sign}`", self.text))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Metric {
    /// The time from a publish to its outcome.
    Confirm(Quantile),
    /// The time from when a publish was due to its confirm.
    DueToConfirm(Quantile),
    /// The time from a publish to its first delivery from each queue.
    EndToEnd(Quantile),
    /// The longest outage of either kind.
    UnavailableMax,
    /// The longest time in which a queue confirmed nothing, although a publish was due.
    PublishOutageMax,
    /// The longest time in which a queue delivered nothing, although it had a message and a consumer wanted one.
    DeliveryOutageMax,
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
    /// The longest time in which a client of an application had no connection or waited for a confirm.
    StandstillMax,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quantile {
    P50,
    P90,
    P99,
    Max,
}

impl Metric {
    pub const ALL: [Self; 21] = [
        Self::Confirm(Quantile::P50),
        Self::Confirm(Quantile::P90),
        Self::Confirm(Quantile::P99),
        Self::Confirm(Quantile::Max),
        Self::DueToConfirm(Quantile::P50),
        Self::DueToConfirm(Quantile::P90),
        Self::DueToConfirm(Quantile::P99),
        Self::DueToConfirm(Quantile::Max),
        Self::EndToEnd(Quantile::P50),
        Self::EndToEnd(Quantile::P90),
        Self::EndToEnd(Quantile::P99),
        Self::EndToEnd(Quantile::Max),
        Self::UnavailableMax,
        Self::PublishOutageMax,
        Self::DeliveryOutageMax,
        Self::RecoveryMax,
        Self::ThroughputMin,
        Self::DiskMax,
        Self::MemoryMax,
        Self::QueueDepthMax,
        Self::StandstillMax,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Confirm(Quantile::P50) => "confirm.p50",
            Self::Confirm(Quantile::P90) => "confirm.p90",
            Self::Confirm(Quantile::P99) => "confirm.p99",
            Self::Confirm(Quantile::Max) => "confirm.max",
            Self::DueToConfirm(Quantile::P50) => "due-to-confirm.p50",
            Self::DueToConfirm(Quantile::P90) => "due-to-confirm.p90",
            Self::DueToConfirm(Quantile::P99) => "due-to-confirm.p99",
            Self::DueToConfirm(Quantile::Max) => "due-to-confirm.max",
            Self::EndToEnd(Quantile::P50) => "end-to-end.p50",
            Self::EndToEnd(Quantile::P90) => "end-to-end.p90",
            Self::EndToEnd(Quantile::P99) => "end-to-end.p99",
            Self::EndToEnd(Quantile::Max) => "end-to-end.max",
            Self::UnavailableMax => "unavailable.max",
            Self::PublishOutageMax => "publish-outage.max",
            Self::DeliveryOutageMax => "delivery-outage.max",
            Self::RecoveryMax => "recovery.max",
            Self::ThroughputMin => "throughput.min",
            Self::DiskMax => "disk.max",
            Self::MemoryMax => "memory.max",
            Self::QueueDepthMax => "queue-depth.max",
            Self::StandstillMax => STANDSTILL_MAX,
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|metric| metric.name() == name)
    }

    /// Returns an example limit for this metric, in scenario syntax.
    pub fn example(self) -> &'static str {
        match self {
            Self::ThroughputMin => "> 100",
            Self::DiskMax | Self::MemoryMax => "< 64MiB",
            Self::QueueDepthMax => "< 5000 messages",
            Self::StandstillMax => "< 5s",
            _ => "< 400ms",
        }
    }

    /// Returns whether the metric needs the state of the nodes, which only a simulation of Warren has.
    pub fn needs_node_state(self) -> bool {
        matches!(self, Self::DiskMax | Self::MemoryMax | Self::QueueDepthMax)
    }

    /// Returns whether the metric needs to know when clients wanted to act. An application does not reveal that.
    pub(crate) fn needs_builtin_clients(self) -> bool {
        matches!(self, Self::DueToConfirm(_) | Self::DeliveryOutageMax)
    }
}

/// The operator that compares a measured value with its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Limit {
    /// The limit for metrics that are durations.
    Time(Duration),
    /// For [`Metric::ThroughputMin`].
    PerSecond(f64),
    /// For [`Metric::DiskMax`] and [`Metric::MemoryMax`].
    Bytes(u64),
    /// For [`Metric::QueueDepthMax`].
    Messages(u64),
}

impl Comparison {
    /// Returns whether `measured` satisfies `limit`. Both must have the same unit.
    pub fn holds<T: PartialOrd>(self, measured: T, limit: T) -> bool {
        match self {
            Self::Less => measured < limit,
            Self::LessOrEqual => measured <= limit,
            Self::Greater => measured > limit,
            Self::GreaterOrEqual => measured >= limit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_that_accepts_worse_values_is_reversed() {
        let is_reversed = |metric: Metric, text: &str| {
            let (comparison, limit) = crate::limit(metric, text).expect("the limit is valid");
            Threshold { metric, comparison, limit, text: text.to_owned() }.reversal().is_some()
        };
        assert!(is_reversed(Metric::Confirm(Quantile::P99), "> 1ms"));
        assert!(is_reversed(Metric::DiskMax, ">= 1MiB"));
        assert!(is_reversed(Metric::ThroughputMin, "< 100"));
        assert!(Metric::ALL.into_iter().all(|metric| !is_reversed(metric, metric.example())));
    }
}
