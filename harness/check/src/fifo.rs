//! Decides whether a concurrent history is linearizable as a FIFO queue, by a sweep over sorted intervals in O(n log
//! n).
//!
//! The input is one interval per operation on one queue, with distinct values. Each operation took effect at one point
//! in its interval. Henzinger, Sezgin and Vafeiadis (arXiv 1502.07639) show that a complete history is not linearizable
//! if and only if it contains one of these patterns:
//! - a value is removed but was never added, or its removal ends before its addition begins;
//! - a value is removed twice;
//! - `a` was added strictly before `b`, `b` was removed, and `a` was removed strictly after `b` or never;
//! - a removal found the queue empty, although some value was definitely present at each point of its interval. A value
//!   is definitely present strictly between the end of its addition and the start of its removal (forever, if it is
//!   never removed). The value can differ from point to point.
//!
//! Additions with an unknown outcome are not supported. Omit them, or end their interval at the event that proves that
//! they happened.

/// One operation and its time span. `start` and `end` are inclusive and can be in any unit. If `end` is before `start`,
/// the interval is the single point `start`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interval {
    pub start: u64,
    pub end: u64,
    pub operation: Operation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Add(u64),
    Remove(u64),
    /// A removal that found the queue empty.
    Empty,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Linearizable,
    Violated(Pattern),
}

/// The reason why a history is not linearizable. The fields are indices into the checked slice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// One value was added twice. This input is invalid, because the algorithm requires distinct values.
    AddedTwice {
        first: usize,
        second: usize,
    },
    NeverAdded {
        remove: usize,
    },
    RemovedBeforeAdded {
        add: usize,
        remove: usize,
    },
    RemovedTwice {
        first: usize,
        second: usize,
    },
    /// The earlier value was added strictly before the later value, but removed strictly after it. `earlier_remove` is
    /// `None` if it was never removed.
    Overtaken {
        earlier_add: usize,
        earlier_remove: Option<usize>,
        later_add: usize,
        later_remove: usize,
    },
    /// A removal found the queue empty although it was not. `chain` lists additions whose values together kept the
    /// queue non-empty throughout.
    NotEmpty {
        empty: usize,
        chain: Vec<usize>,
    },
}

/// Checks whether `intervals`, in any order, are linearizable as a FIFO queue that starts empty.
pub fn check(intervals: &[Interval]) -> Verdict {
    match check_patterns(intervals) {
        Ok(()) => Verdict::Linearizable,
        Err(pattern) => Verdict::Violated(pattern),
    }
}

/// The addition and removal intervals of one value. Indices are `u32` so that a million operations fit in the CPU
/// caches.
#[derive(Clone, Copy)]
struct ValueSpan {
    add_start: u64,
    add_end: u64,
    /// `remove_start` and `remove_end` are both `u64::MAX` if the value was never removed.
    remove_start: u64,
    remove_end: u64,
    add: u32,
    remove: Option<u32>,
}

fn check_patterns(intervals: &[Interval]) -> Result<(), Pattern> {
    let mut spans = value_spans(intervals)?;
    check_order(&mut spans)?;
    check_empty_removals(intervals, spans)
}

/// Joins additions and removals by value.
fn value_spans(intervals: &[Interval]) -> Result<Vec<ValueSpan>, Pattern> {
    let mut adds: Vec<(u64, u32)> = Vec::new();
    let mut removes: Vec<(u64, u32)> = Vec::new();
    for (index, interval) in intervals.iter().enumerate() {
        match interval.operation {
            Operation::Add(value) => adds.push((value, index as u32)),
            Operation::Remove(value) => removes.push((value, index as u32)),
            Operation::Empty => {}
        }
    }
    adds.sort_unstable();
    removes.sort_unstable();
    if let Some(pair) = adds.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(Pattern::AddedTwice { first: pair[0].1 as usize, second: pair[1].1 as usize });
    }
    if let Some(pair) = removes.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(Pattern::RemovedTwice { first: pair[0].1 as usize, second: pair[1].1 as usize });
    }
    let mut spans = Vec::with_capacity(adds.len());
    let mut removes = removes.into_iter().peekable();
    for (value, add) in adds {
        if let Some(&(other, remove)) = removes.peek().filter(|(other, _)| *other < value) {
            debug_assert!(other < value, "removals of smaller values have no addition");
            return Err(Pattern::NeverAdded { remove: remove as usize });
        }
        let remove = removes.next_if(|(other, _)| *other == value).map(|(_, remove)| remove);
        let (add_start, add_end) = bounds(&intervals[add as usize]);
        let (remove_start, remove_end) =
            remove.map_or((u64::MAX, u64::MAX), |index| bounds(&intervals[index as usize]));
        if let Some(remove) = remove.filter(|_| remove_end < add_start) {
            return Err(Pattern::RemovedBeforeAdded { add: add as usize, remove: remove as usize });
        }
        spans.push(ValueSpan { add_start, add_end, remove_start, remove_end, add, remove });
    }
    match removes.next() {
        Some((_, remove)) => Err(Pattern::NeverAdded { remove: remove as usize }),
        None => Ok(spans),
    }
}

fn bounds(interval: &Interval) -> (u64, u64) {
    (interval.start, interval.end.max(interval.start))
}

/// Looks for a value `a` added strictly before a value `b`, where `b` was removed and `a` was removed strictly later or
/// never.
///
/// Visits each `b` in order of `add_start`, and compares it only with the latest `remove_start` among the values
/// already added. Leaves `spans` sorted by `add_end`.
fn check_order(spans: &mut [ValueSpan]) -> Result<(), Pattern> {
    spans.sort_unstable_by_key(|span| span.add_end);
    let mut later: Vec<u32> = (0..spans.len() as u32).filter(|&index| spans[index as usize].remove.is_some()).collect();
    later.sort_unstable_by_key(|&index| spans[index as usize].add_start);
    let mut added = 0;
    let mut slowest: Option<usize> = None;
    for later in later {
        let later = spans[later as usize];
        while added < spans.len() && spans[added].add_end < later.add_start {
            // A value that is never removed sorts after a value whose removal starts at `u64::MAX`.
            let key = |index: usize| (spans[index].remove_start, spans[index].remove.is_none());
            if slowest.is_none_or(|slowest| key(slowest) < key(added)) {
                slowest = Some(added);
            }
            added += 1;
        }
        let Some(earlier) = slowest.map(|index| spans[index]) else { continue };
        if let Some(later_remove) = later.remove
            && (earlier.remove.is_none() || later.remove_end < earlier.remove_start)
        {
            return Err(Pattern::Overtaken {
                earlier_add: earlier.add as usize,
                earlier_remove: earlier.remove.map(|index| index as usize),
                later_add: later.add as usize,
                later_remove: later_remove as usize,
            });
        }
    }
    Ok(())
}

/// Looks for a removal that found the queue empty although some value was definitely present throughout its interval.
/// `spans` must be sorted by `add_end`, the time at which a value becomes definitely present.
fn check_empty_removals(intervals: &[Interval], spans: Vec<ValueSpan>) -> Result<(), Pattern> {
    let mut empties: Vec<u32> =
        (0..intervals.len() as u32).filter(|&i| intervals[i as usize].operation == Operation::Empty).collect();
    empties.sort_unstable_by_key(|&index| intervals[index as usize].start);
    // Merge the times at which values are definitely present into open intervals: (start, end, index of the first
    // span). Intervals that only touch stay separate, because the queue may be empty at that point.
    let mut spans = spans;
    spans.retain(|span| span.add_end < present_until(span));
    let mut runs: Vec<(u64, u64, usize)> = Vec::new();
    for (index, span) in spans.iter().enumerate() {
        match runs.last_mut() {
            Some(run) if span.add_end < run.1 => run.1 = run.1.max(present_until(span)),
            _ => runs.push((span.add_end, present_until(span), index)),
        }
    }
    let mut next = 0;
    for empty in empties {
        let (start, end) = bounds(&intervals[empty as usize]);
        while next < runs.len() && runs[next].1 <= start {
            next += 1;
        }
        if let Some(&(begin, until, first)) = runs.get(next)
            && begin < start
            && end < until
        {
            return Err(Pattern::NotEmpty { empty: empty as usize, chain: chain(&spans[first..], start, end) });
        }
    }
    Ok(())
}

/// Returns the time until which the value is definitely present, or `u64::MAX` if it is never removed.
fn present_until(span: &ValueSpan) -> u64 {
    span.remove_start
}

/// Returns the fewest additions whose values cover `start..=end` without a gap. Greedily picks the value that stays
/// longest.
fn chain(spans: &[ValueSpan], start: u64, end: u64) -> Vec<usize> {
    let mut chain = Vec::new();
    let mut reached = start;
    let mut begins_by = start;
    let mut candidates = spans.iter().peekable();
    while reached <= end {
        let mut best: Option<&ValueSpan> = None;
        while let Some(span) = candidates.next_if(|span| span.add_end < begins_by) {
            if best.is_none_or(|best| present_until(best) < present_until(span)) {
                best = Some(span);
            }
        }
        let Some(best) = best else { break };
        if present_until(best) > reached || chain.is_empty() {
            chain.push(best.add as usize);
            reached = present_until(best);
        }
        begins_by = reached;
        if reached == u64::MAX {
            break;
        }
    }
    chain
}
