//! Reads the metrics of a run from its record, and compares them with limits.

use std::time::Duration;

use ferret_record::{
    Figures, Latency, LongestOutage, LongestStandstill, Quantiles, QueueFigures, RunResult, ThresholdResult, grouped,
    size,
};
use ferret_scenario::{Comparison, Limit, Metric, Quantile, Threshold};

/// A measured value to compare with a threshold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Measured {
    /// The value in nanoseconds, bytes or messages. An outage without a recovery is `u64::MAX`, which exceeds every
    /// limit.
    pub amount: u64,
    /// The formatted value, with the queue or node at which it was measured, if any.
    pub text: String,
}

impl Measured {
    pub fn keeps_to(&self, comparison: Comparison, limit: Limit) -> bool {
        match limit {
            Limit::Time(limit) => comparison.holds(u128::from(self.amount), limit.as_nanos()),
            Limit::Bytes(limit) | Limit::Messages(limit) => comparison.holds(self.amount, limit),
            Limit::PerSecond(limit) => comparison.holds(self.amount as f64, limit),
        }
    }

    fn distance_to(&self, limit: Limit) -> u64 {
        self.amount.abs_diff(match limit {
            Limit::Time(limit) => u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX),
            Limit::Bytes(limit) | Limit::Messages(limit) => limit,
            Limit::PerSecond(limit) => limit as u64,
        })
    }
}

/// Returns the value that a run has reached, or `None` if there was nothing to measure. A wait that had not ended with
/// the load counts with its length so far.
pub fn reading(metric: Metric, record: &RunResult) -> Option<Measured> {
    let latency = &record.latency;
    let figures = record.figures.as_ref();
    let growth = record.growth.as_ref();
    match metric {
        Metric::Confirm(quantile) => Some(slowest(latency.confirm?, quantile, figures, |queue| queue.confirm)),
        Metric::EndToEnd(quantile) => Some(slowest(latency.end_to_end?, quantile, figures, |queue| queue.end_to_end)),
        Metric::DueToConfirm(quantile) => {
            let worst = figures?.worst(|queue| queue.due_to_confirm)?;
            Some(slowest(worst, quantile, figures, |queue| queue.due_to_confirm))
        }
        Metric::UnavailableMax => {
            let is_measured = latency.confirm.is_some() || latency.unavailable_max_ns > 0;
            is_measured.then(|| time(latency.unavailable_max_ns, latency.unavailable_max_queue.as_deref()))
        }
        Metric::PublishOutageMax | Metric::DeliveryOutageMax => {
            let (queue, outage) = outages(metric, figures?).max_by_key(|(_, outage)| outage.length_ns)?;
            Some(time(outage.length_ns, Some(queue)))
        }
        Metric::RecoveryMax => {
            latency.recovery_measured.then(|| time(latency.recovery_max_ns, latency.recovery_max_queue.as_deref()))
        }
        Metric::ThroughputMin => {
            let confirms = figures?.throughput_min?;
            Some(Measured { amount: confirms.into(), text: format!("{confirms}/s") })
        }
        Metric::DiskMax => Some(bytes(growth?.disk_max_bytes, &growth?.disk_max_node)),
        Metric::MemoryMax => Some(bytes(growth?.memory_max_bytes?, &growth?.memory_max_node)),
        Metric::QueueDepthMax => {
            let depth = growth?.queue_depth_max;
            let messages = if depth == 1 { "message" } else { "messages" };
            let text = format!("{} {messages} (queue {})", grouped(depth), growth?.queue_depth_max_queue);
            // A live run has only the sizes of its nodes.
            record.broker.is_none().then_some(Measured { amount: depth, text })
        }
        Metric::StandstillMax => {
            let LongestStandstill { length_ns, client, .. } = figures?.standstill.as_ref()?;
            let text = client.as_ref().map_or("0s".to_owned(), |it| format!("{} (client {it})", duration(*length_ns)));
            Some(Measured { amount: *length_ns, text })
        }
    }
}

/// Like [`reading`], but a wait that had not ended with the load exceeds every limit.
pub fn measured(metric: Metric, record: &RunResult) -> Option<Measured> {
    match unfinished(metric, record) {
        Some(waited) => Some(Measured { amount: u64::MAX, ..waited }),
        None => {
            let value = reading(metric, record)?;
            let raised = unended_latencies(metric, record).into_iter().filter_map(|(queue, it)| Some((it?, queue)));
            match raised.max() {
                Some((amount, queue)) if amount > value.amount => Some(time(amount, Some(queue))),
                _ => Some(value),
            }
        }
    }
}

/// A run's value for a threshold of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyReading {
    Value(Measured),
    /// A wait had not ended with the load, and was still within the limit.
    Open(Measured),
}

/// Returns `None` for a value that may be too low because no client or sample shows all of it, unless it crosses the
/// limit. A policy also covers such scenarios.
pub fn measured_for_policy(threshold: &Threshold, record: &RunResult) -> Option<PolicyReading> {
    let value = measured(threshold.metric, record)?;
    if is_open(threshold, record) {
        return Some(PolicyReading::Open(value));
    }

    let is_sampled = threshold.metric.needs_node_state() && record.broker.is_some();
    let may_be_too_low = is_sampled || unwatched_queue(threshold.metric, record).is_some();
    let is_within = value.keeps_to(threshold.comparison, threshold.limit);
    (!may_be_too_low || !is_within).then_some(PolicyReading::Value(value))
}

/// Returns whether a wait had not ended with the load, and nothing has crossed the limit so far.
pub(super) fn is_open(threshold: &Threshold, record: &RunResult) -> bool {
    let Threshold { metric, comparison, limit, .. } = *threshold;
    // A client that has not resumed by the end of a run never will.
    let Some(waited) = unfinished(metric, record).filter(|_| metric != Metric::StandstillMax) else { return false };
    [Some(waited), reading(metric, record)].into_iter().flatten().all(|value| value.keeps_to(comparison, limit))
}

/// Compares a threshold of the scenario with the measured value.
pub(super) fn judge(threshold: &Threshold, record: &RunResult) -> ThresholdResult {
    let Threshold { metric, comparison, limit, ref text } = *threshold;
    let value = measured(metric, record);
    let mut held = value.as_ref().is_some_and(|value| value.keeps_to(comparison, limit));
    held &= metric != Metric::StandstillMax || unfinished(metric, record).is_none();
    let excess = value.as_ref().filter(|_| !held).map(|value| value.distance_to(limit));
    let mut measured = value.map(|value| value.text);
    if let Some(queue) = unwatched_queue(metric, record) {
        held = false;
        measured = Some(format!("unknown for queue {queue}, where no client waits for a confirm or a get reply"));
    }
    ThresholdResult { name: metric.name().into(), limit: text.clone(), measured, held, excess }
}

/// Returns a queue whose outages the metric does not include, because no client waits for it.
pub fn unwatched_queue(metric: Metric, record: &RunResult) -> Option<&str> {
    let is_of_outages = matches!(
        metric,
        Metric::UnavailableMax | Metric::PublishOutageMax | Metric::DeliveryOutageMax | Metric::RecoveryMax
    );
    record.figures.as_ref()?.unwatched_queue.as_deref().filter(|_| is_of_outages)
}

/// Returns the length so far of a wait that had not ended with the load.
fn unfinished(metric: Metric, record: &RunResult) -> Option<Measured> {
    let Latency { unended_ns, unended_queue, not_recovered, .. } = &record.latency;
    let outage = |length: u64, queue: &str| {
        let text = format!("unknown (queue {queue} had no service for {} when the load ended)", duration(length));
        Measured { amount: length, text }
    };
    let at_least = || {
        let Measured { amount, text } = reading(metric, record)?;
        Some(Measured { amount, text: format!("at least {text}, unfinished when the load ended") })
    };
    match metric {
        Metric::UnavailableMax => Some(outage((*unended_ns)?, unended_queue.as_deref().unwrap_or("?"))),
        Metric::PublishOutageMax | Metric::DeliveryOutageMax => {
            let (queue, longest) = outages(metric, record.figures.as_ref()?).max_by_key(|(_, it)| it.unended_ns)?;
            Some(outage(longest.unended_ns?, queue))
        }
        Metric::RecoveryMax if *not_recovered => at_least(),
        Metric::Confirm(_) | Metric::DueToConfirm(_) => {
            let is_unknown = unended_latencies(metric, record).iter().any(|(_, value)| value.is_none());
            if is_unknown { at_least() } else { None }
        }
        Metric::StandstillMax => {
            let standstill = record.figures.as_ref()?.standstill.as_ref().filter(|it| it.is_unended)?;
            let client = standstill.client.as_ref()?;
            let text = format!("unbounded (client {client} had not resumed after {})", duration(standstill.length_ns));
            Some(Measured { amount: standstill.length_ns, text })
        }
        _ => None,
    }
}

/// Returns each queue in which waits for a confirm had not ended with the load. Its value counts these waits as the
/// longest, and is `None` if it is one of them.
fn unended_latencies(metric: Metric, record: &RunResult) -> Vec<(&str, Option<u64>)> {
    let value = |queue: &QueueFigures| {
        let (percentiles, quantile) = match metric {
            Metric::Confirm(quantile) => (queue.unended_confirm?, quantile),
            Metric::DueToConfirm(quantile) => (queue.unended_due_to_confirm?, quantile),
            _ => return None,
        };
        Some(match quantile {
            Quantile::P50 => percentiles.p50_ns,
            Quantile::P90 => percentiles.p90_ns,
            Quantile::P99 => percentiles.p99_ns,
            Quantile::Max => None,
        })
    };
    let queues = record.figures.iter().flat_map(|figures| &figures.queues);
    queues.filter_map(|it| Some((it.queue.as_str(), value(it)?))).collect()
}

/// Returns the longest outage of each queue. The first queue comes last, so that it wins a tie in `max_by_key`.
fn outages(metric: Metric, figures: &Figures) -> impl Iterator<Item = (&str, LongestOutage)> {
    figures.queues.iter().rev().filter_map(move |it| {
        let outage = if metric == Metric::PublishOutageMax { it.publish_outage } else { it.delivery_outage };
        Some((it.queue.as_str(), outage?))
    })
}

/// Returns a quantile of `worst`, with the queue that has it if there are several queues.
fn slowest(
    worst: Quantiles,
    quantile: Quantile,
    figures: Option<&Figures>,
    latency: fn(&QueueFigures) -> Option<Quantiles>,
) -> Measured {
    let value = |of: Quantiles| match quantile {
        Quantile::P50 => of.p50_ns,
        Quantile::P90 => of.p90_ns,
        Quantile::P99 => of.p99_ns,
        Quantile::Max => of.max_ns,
    };
    let queues = figures.into_iter().flat_map(|figures| &figures.queues);
    let queues: Vec<_> = queues.filter_map(|it| Some((it.queue.as_str(), value(latency(it)?)))).collect();
    let queue = queues.iter().find(|(_, own)| queues.len() > 1 && *own == value(worst));
    time(value(worst), queue.map(|(name, _)| *name))
}

fn time(nanos: u64, queue: Option<&str>) -> Measured {
    let queue = queue.map(|queue| format!(" (queue {queue})")).unwrap_or_default();
    Measured { amount: nanos, text: format!("{}{queue}", duration(nanos)) }
}

fn duration(nanos: u64) -> String {
    format!("{:.1?}", Duration::from_nanos(nanos))
}

fn bytes(amount: u64, node: &str) -> Measured {
    Measured { amount, text: format!("{} (node {node})", size(amount)) }
}
