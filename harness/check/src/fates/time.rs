//! Ranges of time, and sets of them.

use std::time::Duration;

use ferret_events::{Nanos, nanos};

/// Without a recent fault, a request takes effect and a delivery arrives within this time. It covers several TCP
/// retransmissions.
pub const LATENCY_MAX: Duration = Duration::from_secs(2);

/// Returns the time that is `wait` after `at`.
pub fn later_by(at: Nanos, wait: Duration) -> Nanos {
    Nanos(at.0.saturating_add(nanos(wait)))
}

/// Returns the earlier of two bounds, where `None` is no bound.
pub(crate) fn earlier(one: Option<Nanos>, other: Option<Nanos>) -> Option<Nanos> {
    one.into_iter().chain(other).min()
}

/// A range of time that includes both of its ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeRange {
    pub from: Nanos,
    /// `None` if no end is known.
    pub to: Option<Nanos>,
}

impl TimeRange {
    pub(crate) const ALWAYS: Self = Self::since(Nanos(0));

    pub const fn between(from: Nanos, to: Nanos) -> Self {
        Self { from, to: Some(to) }
    }

    pub const fn since(from: Nanos) -> Self {
        Self { from, to: None }
    }

    pub(crate) fn ends_before(self, at: Nanos) -> bool {
        self.to.is_some_and(|to| to < at)
    }

    pub fn overlaps(self, other: Self) -> bool {
        !self.ends_before(other.from) && !other.ends_before(self.from)
    }
}

/// The union of some ranges.
#[derive(Default)]
pub(crate) struct TimeSet {
    /// Sorted, and without overlaps.
    ranges: Vec<TimeRange>,
}

impl TimeSet {
    pub(crate) fn new(mut ranges: Vec<TimeRange>) -> Self {
        ranges.retain(|range| !range.ends_before(range.from));
        ranges.sort_by_key(|range| range.from);

        let mut merged: Vec<TimeRange> = Vec::new();
        for range in ranges {
            match merged.last_mut() {
                Some(last) if last.overlaps(range) => {
                    last.to = last.to.zip(range.to).map(|(one, other)| one.max(other))
                }
                _ => merged.push(range),
            }
        }
        Self { ranges: merged }
    }

    /// Returns the ranges of the set that overlap `range`, in order.
    pub(crate) fn overlapping(&self, range: TimeRange) -> &[TimeRange] {
        let first = self.ranges.partition_point(|own| own.ends_before(range.from));
        let end = self.ranges.partition_point(|own| !range.ends_before(own.from));
        &self.ranges[first..end.max(first)]
    }

    pub(crate) fn overlaps(&self, range: TimeRange) -> bool {
        !self.overlapping(range).is_empty()
    }

    /// Returns the parts of this set that `other` does not cover, if they last for at least `length`.
    pub(crate) fn without(&self, other: &Self, length: Duration) -> Self {
        let mut parts = Vec::new();
        for range in &self.ranges {
            let mut start = Some(range.from);
            for hole in other.overlapping(*range) {
                parts.extend(start.map(|from| TimeRange::between(from, hole.from)));
                start = hole.to;
            }
            parts.extend(start.map(|from| TimeRange { from, to: range.to }));
        }

        parts.retain(|part| !part.ends_before(later_by(part.from, length)));
        Self { ranges: parts }
    }
}

/// Ranges that may overlap, each with a weight. Sums of their weights take logarithmic time.
#[derive(Default)]
pub(crate) struct WeightedRanges<const N: usize> {
    /// The sorted starts, each with the sum of the weights up to it.
    starts: Vec<(Nanos, [u128; N])>,
    /// The same for the known ends.
    ends: Vec<(Nanos, [u128; N])>,
}

impl<const N: usize> WeightedRanges<N> {
    pub(crate) fn new(ranges: impl Iterator<Item = (TimeRange, [u128; N])>) -> Self {
        let mut sums = Self { starts: Vec::new(), ends: Vec::new() };
        for (range, weight) in ranges {
            sums.starts.push((range.from, weight));
            sums.ends.extend(range.to.map(|to| (to.max(range.from), weight)));
        }

        for bounds in [&mut sums.starts, &mut sums.ends] {
            bounds.sort_by_key(|(at, _)| *at);
            let mut total = [0; N];
            for (_, weight) in bounds.iter_mut() {
                total = add(total, *weight);
                *weight = total;
            }
        }
        sums
    }

    pub(crate) fn starts(&self) -> &[(Nanos, [u128; N])] {
        &self.starts
    }

    /// Returns the weight of the ranges that have ended before `at`.
    pub(crate) fn ended_before(&self, at: Nanos) -> [u128; N] {
        sum_of_first(&self.ends, self.ends.partition_point(|(end, _)| *end < at))
    }

    /// Returns the weight of the ranges that overlap `range`.
    pub(crate) fn overlapping(&self, range: TimeRange) -> [u128; N] {
        let begun = self.starts.partition_point(|(start, _)| !range.ends_before(*start));
        subtract(sum_of_first(&self.starts, begun), self.ended_before(range.from))
    }
}

fn sum_of_first<const N: usize>(bounds: &[(Nanos, [u128; N])], count: usize) -> [u128; N] {
    bounds[..count].last().map_or([0; N], |(_, sum)| *sum)
}

pub(crate) fn add<const N: usize>(one: [u128; N], other: [u128; N]) -> [u128; N] {
    std::array::from_fn(|index| one[index] + other[index])
}

pub(crate) fn subtract<const N: usize>(one: [u128; N], other: [u128; N]) -> [u128; N] {
    std::array::from_fn(|index| one[index].saturating_sub(other[index]))
}
