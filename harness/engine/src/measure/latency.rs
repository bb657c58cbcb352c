//! Counts publishes, confirms and deliveries in buckets of virtual time, for the charts.

use std::mem;

use ferret_events::Nanos;
use ferret_record::{Latency, LatencyBucket, Quantiles};

use super::distribution::Distribution;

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

pub(super) struct Buckets {
    bucket_ns: u64,
    buckets: Vec<LatencyBucket>,
    /// The end-to-end latency quantiles of each completed bucket.
    deliveries: Vec<Option<Quantiles>>,
    latest_confirms: Distribution,
    latest_deliveries: Distribution,
}

impl Buckets {
    pub(super) fn new(bucket_ns: u64) -> Self {
        Self {
            bucket_ns,
            buckets: Vec::new(),
            deliveries: Vec::new(),
            latest_confirms: Distribution::default(),
            latest_deliveries: Distribution::default(),
        }
    }

    pub(super) fn published(&mut self, at: Nanos) {
        self.bucket(at).published += 1;
    }

    pub(super) fn confirmed(&mut self, at: Nanos, sent: Nanos) {
        self.bucket(at).confirmed += 1;
        self.latest_confirms.record(at.0 - sent.0);
    }

    /// Records a delivery, with its end-to-end latency if it has one.
    pub(super) fn delivered(&mut self, at: Nanos, latency: Option<u64>) {
        self.bucket(at).delivered += 1;
        if let Some(latency) = latency {
            self.latest_deliveries.record(latency);
        }
    }

    /// Returns the buckets, in a value whose other fields are unset, and the end-to-end latency of each bucket.
    pub(super) fn finish(mut self, end: Nanos) -> (Latency, Vec<Option<Quantiles>>) {
        self.bucket(end);
        self.close_bucket();
        (Latency { bucket_ns: self.bucket_ns, buckets: self.buckets, ..Latency::default() }, self.deliveries)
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
        let Some(last) = self.buckets.last_mut() else { return };
        last.confirm = mem::take(&mut self.latest_confirms).quantiles();
        self.deliveries.resize(self.buckets.len() - 1, None);
        self.deliveries.push(mem::take(&mut self.latest_deliveries).quantiles());
    }
}
