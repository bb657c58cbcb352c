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

use super::{cell::Action, search::Placed};

pub(super) enum Swept {
    /// A linearization: the indices of the completed operations, and of operations with an unknown outcome whose effect
    /// was observed.
    Order(Vec<usize>),
    /// The history is not linearizable.
    Refuted,
    /// The zone algorithm does not apply, because of a value written twice, a failed compare-and-set or an append.
    OutOfReach,
}

/// A timestamp with a tie-breaker. At equal times, the beginning of the history comes first, then starts, then ends.
type Instant = (u64, u8);

const BEGINNING: Instant = (0, 0);

fn start<A>(operation: &Placed<A>) -> Instant {
    (operation.start, 1)
}

fn end<A>(operation: &Placed<A>) -> Instant {
    (operation.end.map_or(u64::MAX, |end| end.max(operation.start)), 2)
}

/// The operations on one value.
#[derive(Default)]
struct Turn {
    /// The operation that wrote the value. `None` for the initial value.
    writer: Option<usize>,
    readers: Vec<usize>,
    /// The value with which a compare-and-set replaced this value.
    next: Option<u32>,
}

/// Looks for a linearization of the operations on a register that starts with the value `initial`.
pub(super) fn sweep(operations: &[Placed<Action>], initial: u32) -> Swept {
    let mut turns = match turns(operations, initial) {
        Ok(turns) => turns,
        Err(why) => return why,
    };
    let heads: Vec<u32> = turns
        .iter()
        .filter(|(value, turn)| match turn.writer.map(|writer| operations[writer].action) {
            Some(Action::Cas { .. }) => false,
            Some(_) => true,
            None => **value == initial,
        })
        .map(|(value, _)| *value)
        .collect();
    let mut zones = Vec::with_capacity(heads.len());
    for head in heads {
        match zone(operations, &mut turns, head, initial) {
            Some(zone) => zones.push(zone),
            None => return Swept::Refuted,
        }
    }
    // Any remaining value was never written, or is part of a cycle of compare-and-sets in which none can come first.
    if turns.is_empty() { in_order(zones).map_or(Swept::Refuted, Swept::Order) } else { Swept::Refuted }
}

/// Groups the operations by value. Returns `Err` with the final result if zones do not apply or a violation is already
/// evident.
fn turns(operations: &[Placed<Action>], initial: u32) -> Result<BTreeMap<u32, Turn>, Swept> {
    let mut turns: BTreeMap<u32, Turn> = BTreeMap::from([(initial, Turn::default())]);
    let mut open: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    let mut seen: Vec<u32> = Vec::new();
    let write = |turns: &mut BTreeMap<u32, Turn>, value: u32, index: usize| {
        let turn = turns.entry(value).or_default();
        let is_first = value != initial && turn.writer.replace(index).is_none();
        if is_first { Ok(()) } else { Err(Swept::OutOfReach) }
    };
    let replace = |turns: &mut BTreeMap<u32, Turn>, from: u32, to: u32| {
        // A value that was written once cannot be replaced by two compare-and-sets.
        if turns.entry(from).or_default().next.replace(to).is_none() { Ok(()) } else { Err(Swept::Refuted) }
    };
    // Defer reporting a violation until all written values are known to be distinct.
    let mut refuted = false;
    for (index, operation) in operations.iter().enumerate() {
        let is_open = operation.end.is_none();
        match operation.action {
            Action::Append(_) => return Err(Swept::OutOfReach),
            Action::Cas { done: Some(false), .. } if !is_open => return Err(Swept::OutOfReach),
            Action::Cas { done: Some(false), .. } => {}
            Action::Read(_) if is_open => {}
            Action::Read(value) => {
                turns.entry(value).or_default().readers.push(index);
                seen.push(value);
            }
            Action::Write(value) | Action::Cas { to: value, .. } if is_open => {
                open.entry(value).or_default().push(index);
            }
            Action::Write(value) => write(&mut turns, value, index)?,
            Action::Cas { from, to, .. } => {
                write(&mut turns, to, index)?;
                refuted |= replace(&mut turns, from, to).is_err();
                seen.push(from);
            }
        }
    }
    // An operation with an unknown outcome took effect if its value was observed, and is otherwise ignored. A
    // compare-and-set that took effect also observed its `from` value.
    while let Some(value) = seen.pop() {
        for index in open.remove(&value).into_iter().flatten() {
            write(&mut turns, value, index)?;
            if let Action::Cas { from, to, .. } = operations[index].action {
                refuted |= replace(&mut turns, from, to).is_err();
                seen.push(from);
            }
        }
    }
    if refuted { Err(Swept::Refuted) } else { Ok(turns) }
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
fn zone(operations: &[Placed<Action>], turns: &mut BTreeMap<u32, Turn>, head: u32, initial: u32) -> Option<Zone> {
    let mut zone = Zone { first_end: (u64::MAX, 2), last_start: BEGINNING, order: Vec::new() };
    if head == initial {
        zone.first_end = BEGINNING;
    }
    let mut value = Some(head);
    while let Some(turn) = value.and_then(|value| turns.remove(&value)) {
        for stage in [turn.writer.as_slice(), &turn.readers] {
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
        value = turn.next;
    }
    Some(zone)
}

/// Orders the zones and returns the resulting linearization. Returns `None` if two zones must overlap.
fn in_order(zones: Vec<Zone>) -> Option<Vec<usize>> {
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
