//! Checks a register whose written values are distinct in O(n log n), with a sweep over zones instead of a search.
//!
//! The algorithm is from Gibbons and Korach (Testing Shared Memories, SIAM J. Comput. 26, 1997). With distinct values,
//! each read identifies its write, so the operations on one value are contiguous in any linearization. Their *zone*
//! lies between their first end and their last start. If the first end is earlier, the zone is *forward*: the register
//! must hold the value throughout, so forward zones must not overlap. Otherwise the zone is *backward*: all its
//! operations can take effect at any single point in it, and that point must be outside all forward zones.
//!
//! A successful compare-and-set reads one value and writes another, so it links the operations on both values into a
//! *chain* of consecutive values. A chain has one zone for all its operations. A failed compare-and-set observes only
//! that a value was absent, which zones cannot express.

use std::collections::BTreeMap;

use super::{cell::Action, search::TimedAction};

pub(super) enum SweepResult {
    /// A linearization: the indices of the completed operations, and of operations with an unknown outcome whose effect
    /// was observed.
    Order(Vec<usize>),
    /// The history is not linearizable.
    Violated,
    /// The zone algorithm does not apply, because of a value written twice, a failed compare-and-set or an append.
    NotApplicable,
}

/// A timestamp with a tie-breaker. At equal times, the beginning of the history comes first, then starts, then ends.
type Instant = (u64, u8);

const BEGINNING: Instant = (0, 0);

fn start<A>(operation: &TimedAction<A>) -> Instant {
    (operation.start, 1)
}

fn end<A>(operation: &TimedAction<A>) -> Instant {
    (operation.end.map_or(u64::MAX, |end| end.max(operation.start)), 2)
}

/// The operations on one value.
#[derive(Default)]
struct ValueOps {
    /// The operation that wrote the value. `None` for the initial value.
    writer: Option<usize>,
    readers: Vec<usize>,
    /// The value with which a compare-and-set replaced this value.
    next: Option<u32>,
}

/// Looks for a linearization of the operations on a register that starts with the value `initial`.
pub(super) fn sweep(operations: &[TimedAction<Action>], initial: u32) -> SweepResult {
    let mut by_value = match group_by_value(operations, initial) {
        Ok(by_value) => by_value,
        Err(why) => return why,
    };
    let heads: Vec<u32> = by_value
        .iter()
        .filter(|(value, value_ops)| match value_ops.writer.map(|writer| operations[writer].action) {
            Some(Action::Cas { .. }) => false,
            Some(_) => true,
            None => **value == initial,
        })
        .map(|(value, _)| *value)
        .collect();
    let mut zones = Vec::with_capacity(heads.len());
    for head in heads {
        match take_zone(operations, &mut by_value, head, initial) {
            Some(zone) => zones.push(zone),
            None => return SweepResult::Violated,
        }
    }
    // Any remaining value was never written, or is part of a cycle of compare-and-sets in which none can come first.
    if by_value.is_empty() {
        order_zones(zones).map_or(SweepResult::Violated, SweepResult::Order)
    } else {
        SweepResult::Violated
    }
}

/// Groups the operations by value. Returns `Err` with the final result if zones do not apply or a violation is already
/// evident.
fn group_by_value(operations: &[TimedAction<Action>], initial: u32) -> Result<BTreeMap<u32, ValueOps>, SweepResult> {
    let mut by_value: BTreeMap<u32, ValueOps> = BTreeMap::from_iter([(initial, ValueOps::default())]);
    let mut open: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    let mut seen: Vec<u32> = Vec::new();
    let write = |by_value: &mut BTreeMap<u32, ValueOps>, value: u32, index: usize| {
        let value_ops = by_value.entry(value).or_default();
        let is_first = value != initial && value_ops.writer.replace(index).is_none();
        if is_first { Ok(()) } else { Err(SweepResult::NotApplicable) }
    };
    let replace = |by_value: &mut BTreeMap<u32, ValueOps>, from: u32, to: u32| {
        // A value that was written once cannot be replaced by two compare-and-sets.
        if by_value.entry(from).or_default().next.replace(to).is_none() { Ok(()) } else { Err(SweepResult::Violated) }
    };
    // Defer reporting a violation until all written values are known to be distinct.
    let mut refuted = false;
    for (index, operation) in operations.iter().enumerate() {
        let is_open = operation.end.is_none();
        match operation.action {
            Action::Append(_) => return Err(SweepResult::NotApplicable),
            Action::Cas { done: Some(false), .. } if !is_open => return Err(SweepResult::NotApplicable),
            Action::Cas { done: Some(false), .. } => {}
            Action::Read(_) if is_open => {}
            Action::Read(value) => {
                by_value.entry(value).or_default().readers.push(index);
                seen.push(value);
            }
            Action::Write(value) | Action::Cas { to: value, .. } if is_open => {
                open.entry(value).or_default().push(index);
            }
            Action::Write(value) => write(&mut by_value, value, index)?,
            Action::Cas { from, to, .. } => {
                write(&mut by_value, to, index)?;
                refuted |= replace(&mut by_value, from, to).is_err();
                seen.push(from);
            }
        }
    }
    // An operation with an unknown outcome took effect if its value was observed, and is otherwise ignored. A
    // compare-and-set that took effect also observed its `from` value.
    while let Some(value) = seen.pop() {
        for index in open.remove(&value).into_iter().flatten() {
            write(&mut by_value, value, index)?;
            if let Action::Cas { from, to, .. } = operations[index].action {
                refuted |= replace(&mut by_value, from, to).is_err();
                seen.push(from);
            }
        }
    }
    if refuted { Err(SweepResult::Violated) } else { Ok(by_value) }
}

/// The operations on one chain of values linked by compare-and-sets, in order.
struct Zone {
    first_end: Instant,
    last_start: Instant,
    order: Vec<usize>,
}

impl Zone {
    fn is_forward(&self) -> bool {
        self.first_end < self.last_start
    }
}

/// Removes the chain of values that starts at `head` from `by_value` and returns its zone. Returns `None` if the
/// chain's order contradicts real time.
fn take_zone(
    operations: &[TimedAction<Action>],
    by_value: &mut BTreeMap<u32, ValueOps>,
    head: u32,
    initial: u32,
) -> Option<Zone> {
    let mut zone = Zone { first_end: (u64::MAX, 2), last_start: BEGINNING, order: Vec::new() };
    if head == initial {
        zone.first_end = BEGINNING;
    }
    let mut value = Some(head);
    while let Some(value_ops) = value.and_then(|value| by_value.remove(&value)) {
        for stage in [value_ops.writer.as_slice(), &value_ops.readers] {
            let before = zone.last_start;
            for &index in stage {
                let operation = &operations[index];
                // This operation ended before the start of an operation that must precede it.
                if end(operation) < before {
                    return None;
                }
                zone.first_end = zone.first_end.min(end(operation));
                zone.last_start = zone.last_start.max(start(operation));
                zone.order.push(index);
            }
        }
        value = value_ops.next;
    }
    Some(zone)
}

/// Orders the zones and returns the resulting linearization. Returns `None` if two zones must overlap.
fn order_zones(zones: Vec<Zone>) -> Option<Vec<usize>> {
    let (mut forward, backward): (Vec<Zone>, Vec<Zone>) = zones.into_iter().partition(Zone::is_forward);
    forward.sort_unstable_by_key(|zone| zone.first_end);
    if forward.windows(2).any(|pair| pair[1].first_end < pair[0].last_start) {
        return None;
    }
    let mut placed: Vec<(Instant, Vec<usize>)> = Vec::with_capacity(forward.len() + backward.len());
    for zone in backward {
        let around = forward.partition_point(|other| other.first_end < zone.last_start).checked_sub(1);
        let at = match around.map(|around| &forward[around]).filter(|around| zone.last_start < around.last_start) {
            Some(around) if zone.first_end < around.last_start => return None,
            Some(around) => around.last_start,
            None => zone.last_start,
        };
        placed.push((at, zone.order));
    }
    placed.extend(forward.into_iter().map(|zone| (zone.first_end, zone.order)));
    placed.sort_by_key(|(at, _)| *at);
    Some(placed.into_iter().flat_map(|(_, order)| order).collect())
}
