//! Periods of time, and sets of them that answer queries in logarithmic time.

/// A period with both of its ends, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    pub(crate) from: u64,
    pub(crate) to: u64,
}

impl Span {
    pub(crate) fn at(time: u64) -> Self {
        Self { from: time, to: time }
    }

    pub(crate) fn widened(self, before: u64, after: u64) -> Self {
        Self { from: self.from.saturating_sub(before), to: self.to.saturating_add(after) }
    }

    pub(crate) fn length(self) -> u64 {
        self.to.saturating_sub(self.from)
    }
}

/// Periods that may overlap.
#[derive(Default)]
pub(super) struct Spans {
    starts: Vec<u64>,
    ends: Vec<u64>,
}

impl Spans {
    pub(super) fn new(spans: &[Span]) -> Self {
        let mut starts: Vec<u64> = spans.iter().map(|span| span.from).collect();
        let mut ends: Vec<u64> = spans.iter().map(|span| span.to).collect();
        starts.sort_unstable();
        ends.sort_unstable();
        Self { starts, ends }
    }

    pub(super) fn count_overlapping(&self, span: Span) -> u64 {
        let begun = self.starts.partition_point(|start| *start <= span.to);
        let over = self.ends.partition_point(|end| *end < span.from);
        begun.saturating_sub(over) as u64
    }

    pub(super) fn overlaps(&self, span: Span) -> bool {
        self.count_overlapping(span) > 0
    }

    /// Returns periods within `span` that cover each instant of it as often as this set does.
    pub(super) fn within(&self, span: Span) -> impl Iterator<Item = Span> {
        let begun = self.starts.partition_point(|start| *start <= span.to);
        let over = self.ends.partition_point(|end| *end < span.from);
        (over..begun)
            .map(move |index| Span { from: self.starts[index].max(span.from), to: self.ends[index].min(span.to) })
    }

    /// Returns the end of the first gap of `length` that begins at `since` or later.
    pub(super) fn end_of_gap(&self, mut since: u64, length: u64) -> u64 {
        loop {
            let end = since.saturating_add(length);
            let begun = self.starts.partition_point(|start| *start < end);

            // All periods that have begun must end first, which takes at least until as many periods have ended.
            match self.ends[..begun].last() {
                Some(&last) if last > since => since = last,
                _ => return end,
            }
        }
    }
}
