//! Computes the quantiles of durations.

use std::collections::BTreeMap;

use ferret_record::Quantiles;
use hdrhistogram::Histogram;

/// Beyond this number of different values, the quantiles come from a histogram, which bounds the memory.
const EXACT_VALUES_MAX: usize = 1 << 16;

/// A set of durations in nanoseconds. The maximum is always exact. So are the other quantiles, up to
/// [`EXACT_VALUES_MAX`] different values, and then they are at most 0.1 % too high.
#[derive(Clone, Default)]
pub(crate) struct Distribution {
    counts: BTreeMap<u64, u64>,
    histogram: Option<Histogram<u64>>,
    count: u64,
    max: u64,
}

impl Distribution {
    pub(crate) fn record(&mut self, value: u64) {
        self.count += 1;
        self.max = self.max.max(value);
        if let Some(histogram) = &mut self.histogram {
            histogram.record(value).expect("the histogram resizes itself");
            return;
        }

        *self.counts.entry(value).or_default() += 1;
        if self.counts.len() > EXACT_VALUES_MAX {
            let histogram = self.histogram.insert(Histogram::new(3).expect("three digits are a valid precision"));
            for (value, count) in std::mem::take(&mut self.counts) {
                histogram.record_n(value, count).expect("the histogram resizes itself");
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn quantiles(&self) -> Option<Quantiles> {
        (!self.is_empty()).then(|| Quantiles {
            count: self.count,
            p50_ns: self.percentile(50),
            p90_ns: self.percentile(90),
            p99_ns: self.percentile(99),
            max_ns: self.max,
        })
    }

    /// Returns the smallest value that `percent` percent of the values do not exceed.
    fn percentile(&self, percent: u32) -> u64 {
        if let Some(histogram) = &self.histogram {
            return histogram.value_at_percentile(percent.into()).min(self.max);
        }

        self.at_rank(self.rank(percent))
    }

    /// Returns the position of a percentile among the sorted values, from 1.
    pub(super) fn rank(&self, percent: u32) -> u64 {
        (self.count * u64::from(percent)).div_ceil(100)
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Returns the smallest value that `rank` values do not exceed.
    pub(super) fn at_rank(&self, rank: u64) -> u64 {
        if let Some(histogram) = &self.histogram {
            return histogram.value_at_quantile(rank as f64 / self.count as f64).min(self.max);
        }

        let mut seen = 0;
        for (value, count) in &self.counts {
            seen += count;
            if seen >= rank {
                return *value;
            }
        }
        self.max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quantiles(count: u64, step: u64) -> Quantiles {
        let mut distribution = Distribution::default();
        for number in 1..=count {
            distribution.record(number * step);
        }
        distribution.quantiles().expect("there are values")
    }

    #[test]
    fn few_values_have_exact_quantiles() {
        let expected =
            Quantiles { count: 10, p50_ns: 5_000_005, p90_ns: 9_000_009, p99_ns: 10_000_010, max_ns: 10_000_010 };
        assert_eq!(quantiles(10, 1_000_001), expected);
        assert_eq!(Distribution::default().quantiles(), None);
    }

    #[test]
    fn many_values_keep_an_exact_maximum() {
        let found = quantiles(100_000, 1_001);
        assert_eq!((found.count, found.max_ns), (100_000, 100_100_000));
        assert!((50_050_000..=50_100_050).contains(&found.p50_ns), "{found:?}");
    }
}
