//! Checks the order of the dequeues within a drain. The [`fifo`] sweep treats them as concurrent.
//!
//! A violation that the sweep finds without this order is still a violation. A drain also violates FIFO if it returns
//! two values in the opposite order of their non-overlapping enqueues.
//!
//! To show linearizability, one total order of all drain steps is tried. Each value is dequeued as early as possible.
//! Among concurrent drains, the drain whose next value was enqueued first goes first. If any order of the drains is
//! consistent with the enqueues, this order is. It is likely, but not certain, to be consistent with other concurrent
//! dequeues too.

use std::{collections::BTreeMap, ops::Range};

use ferret_check::fifo::{self, Interval, Operation, Pattern, Verdict};

/// The interval indices of one drain, in step order: its removals, then a final step that found the queue empty.
pub(super) type Drain = Range<usize>;

/// Checks that `intervals` are a linearizable FIFO history with the steps of each drain in order. Returns `None` if a
/// sweep cannot decide.
pub(super) fn check(intervals: &[Interval], drains: &[Drain]) -> Option<Verdict> {
    let swept = fifo::check(intervals);
    if drains.is_empty() || swept != Verdict::Linearizable {
        return Some(swept);
    }
    let mut added: BTreeMap<u64, usize> = BTreeMap::new();
    for (index, interval) in intervals.iter().enumerate() {
        if let Operation::Add(value) = interval.operation {
            added.insert(value, index);
        }
    }
    // The sweep passed, so every removed value has a matching enqueue.
    let add = |step: usize| match intervals[step].operation {
        Operation::Remove(value) => added.get(&value).copied(),
        Operation::Add(_) | Operation::Empty => None,
    };
    if let Some(pattern) = drains.iter().find_map(|drain| find_reordering(intervals, drain, add)) {
        return Some(Verdict::Violated(pattern));
    }
    let ordered = serialize_drains(intervals, drains, add)?;
    (fifo::check(&ordered) == Verdict::Linearizable).then_some(Verdict::Linearizable)
}

/// Finds two values that a drain dequeued in the wrong order.
fn find_reordering(intervals: &[Interval], drain: &Drain, add: impl Fn(usize) -> Option<usize>) -> Option<Pattern> {
    // The latest-starting enqueue so far, and the step that dequeued its value.
    let mut last: Option<(usize, usize)> = None;
    for step in drain.clone() {
        let Some(added) = add(step) else { continue };
        match last {
            Some((later_add, later_remove)) if intervals[added].end < intervals[later_add].start => {
                return Some(Pattern::Overtaken {
                    earlier_add: added,
                    earlier_remove: Some(step),
                    later_add,
                    later_remove,
                });
            }
            Some((later, _)) if intervals[later].start >= intervals[added].start => {}
            _ => last = Some((added, step)),
        }
    }
    None
}

/// One removal by a drain. The derived ordering is the order in which all such removals are tried.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Step {
    /// Identifies a set of transitively overlapping drains. All drains of earlier clusters end before this cluster
    /// starts.
    cluster: usize,
    /// The latest enqueue start among the values of this step and of the drain's earlier steps.
    enqueue_start_max: u64,
    drain: usize,
    interval: usize,
}

/// Rescales the intervals and pins each removal by a drain to a distinct point in time. Returns `None` if a removal
/// does not fit its interval.
fn serialize_drains(
    intervals: &[Interval],
    drains: &[Drain],
    add: impl Fn(usize) -> Option<usize>,
) -> Option<Vec<Interval>> {
    let mut by_start: Vec<usize> = (0..drains.len()).collect();
    by_start.sort_unstable_by_key(|&drain| intervals[drains[drain].start].start);
    let mut steps: Vec<Step> = Vec::new();
    let mut cluster = 0;
    let mut latest = 0;
    for drain in by_start {
        let Interval { start, end, .. } = intervals[drains[drain].start];
        cluster += usize::from(start > latest);
        latest = end.max(latest);
        let mut enqueue_start_max = 0;
        for interval in drains[drain].clone() {
            let Some(added) = add(interval) else { continue };
            enqueue_start_max = intervals[added].start.max(enqueue_start_max);
            steps.push(Step { cluster, enqueue_start_max, drain, interval });
        }
    }
    steps.sort_unstable();
    // Assign a time to each removal. Removals with equal times keep their sorted order.
    let mut now = 0;
    let mut points: BTreeMap<u64, Vec<Step>> = BTreeMap::new();
    for step in steps {
        now = step.enqueue_start_max.max(intervals[step.interval].start).max(now);
        if now > intervals[step.interval].end {
            return None;
        }
        points.entry(now).or_default().push(step);
    }
    // Stretch each timestamp, so that its removals fit after the intervals that start then and before those that end
    // then.
    let times = intervals.iter().flat_map(|interval| [interval.start, interval.end.max(interval.start)]);
    let mut scale: BTreeMap<u64, (u64, u64)> = times.map(|time| (time, (0, 0))).collect();
    let mut ordered = intervals.to_vec();
    let mut lasts: BTreeMap<usize, u64> = BTreeMap::new();
    let mut next = 0;
    for (time, (first, last)) in &mut scale {
        *first = next;
        for step in points.get(time).into_iter().flatten() {
            next += 1;
            lasts.insert(step.drain, next);
            ordered[step.interval] = Interval { start: next, end: next, ..ordered[step.interval] };
        }
        *last = next + 1;
        next += 2;
    }
    let pinned: Vec<bool> = {
        let mut pinned = vec![false; intervals.len()];
        points.values().flatten().for_each(|step| pinned[step.interval] = true);
        pinned
    };
    for (index, interval) in ordered.iter_mut().enumerate().filter(|(index, _)| !pinned[*index]) {
        let Interval { start, end, .. } = intervals[index];
        interval.start = scale[&start].0;
        interval.end = scale[&end.max(start)].1;
    }
    // A drain finds the queue empty only after its last removal.
    for (drain, last) in lasts {
        let empty_step = &mut ordered[drains[drain].end - 1];
        empty_step.start = last.max(empty_step.start);
    }
    Some(ordered)
}
