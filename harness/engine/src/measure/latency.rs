//! Measures the latency and count of confirms and deliveries, in buckets of virtual time.

use ferret_events::Nanos;
use ferret_record::{Latency, LatencyBucket, Quantiles};
use hdrhistogram::Histogram;

/// The maximum number of time buckets in a chart.
const BUCKETS_MAX: u64 = 240;
/// The allowed bucket lengths in nanoseconds. Round values keep charts readable.
const BUCKET_LENGTHS: [u64; 8] = [
    100_000_000,
    200_000_000,
    500_000_000,
    1_000_000_000,
    2_000_000_000,
    5_000_000_000,
    10_000_000_000,
    60_000_000_000,
];

/// The length of the buckets for a run that ends at `end`, in nanoseconds.
pub(super) fn bucket_length(end: Nanos) -> u64 {
    let [shortest, .., longest] = BUCKET_LENGTHS;
    debug_assert!(shortest < longest);
    BUCKET_LENGTHS.into_iter().find(|length| end.0 / length < BUCKETS_MAX).unwrap_or(longest)
}

pub(super) struct Latencies {
    bucket_ns: u64,
    buckets: Vec<LatencyBucket>,
    /// The end-to-end latency quantiles of each completed bucket.
    deliveries: Vec<Option<Quantiles>>,
    /// The confirm and delivery latencies of the current bucket.
    latest: [Histogram<u64>; 2],
    confirm: Histogram<u64>,
    end_to_end: Histogram<u64>,
}

impl Latencies {
    pub(super) fn new(bucket_ns: u64) -> Self {
        let buckets = Vec::new();
        let deliveries = Vec::new();
        let latest = [histogram(), histogram()];
        Self { bucket_ns, buckets, deliveries, latest, confirm: histogram(), end_to_end: histogram() }
    }

    pub(super) fn published(&mut self, at: Nanos) {
        self.bucket(at).published += 1;
    }

    pub(super) fn confirmed(&mut self, at: Nanos, sent: Nanos) {
        self.bucket(at).confirmed += 1;
        self.confirm.saturating_record(at.0 - sent.0);
        self.latest[0].saturating_record(at.0 - sent.0);
    }

    /// Records a delivery. `sent` is the publish time, and is given only for a message's first delivery.
    pub(super) fn delivered(&mut self, at: Nanos, sent: Option<Nanos>) {
        self.bucket(at).delivered += 1;
        if let Some(sent) = sent {
            self.end_to_end.saturating_record(at.0 - sent.0);
            self.latest[1].saturating_record(at.0 - sent.0);
        }
    }

    /// Returns the latency figures, with the availability fields left unset, and the end-to-end latency of each bucket.
    pub(super) fn finish(mut self, end: Nanos) -> (Latency, Vec<Option<Quantiles>>) {
        self.bucket(end);
        self.close_bucket();
        let latency = Latency {
            bucket_ns: self.bucket_ns,
            buckets: self.buckets,
            confirm: quantiles(&self.confirm),
            end_to_end: quantiles(&self.end_to_end),
            ..Latency::default()
        };
        (latency, self.deliveries)
    }

    fn bucket(&mut self, at: Nanos) -> &mut LatencyBucket {
        let index = usize::try_from(at.0 / self.bucket_ns).expect("few buckets");
        if index >= self.buckets.len() {
            self.close_bucket();
            self.buckets.resize(index + 1, LatencyBucket::default());
        }
        &mut self.buckets[index]
    }

    fn close_bucket(&mut self) {
        let [confirms, deliveries] = self.latest.each_mut().map(|latest| quantiles(latest).inspect(|_| latest.reset()));
        self.deliveries.resize(self.buckets.len(), None);
        if let Some(bucket) = self.buckets.last_mut()
            && let Some(last) = self.deliveries.last_mut()
        {
            bucket.confirm = confirms;
            *last = deliveries;
        }
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1_000, 3_600_000_000_000, 3).expect("constant bounds are valid")
}

fn quantiles(histogram: &Histogram<u64>) -> Option<Quantiles> {
    (!histogram.is_empty()).then(|| Quantiles {
        count: histogram.len(),
        p50_ns: histogram.value_at_quantile(0.5),
        p90_ns: histogram.value_at_quantile(0.9),
        p99_ns: histogram.value_at_quantile(0.99),
        max_ns: histogram.max(),
    })
}
