//! Registers in which every value is written once: decided by a sweep over zones, O(n log n), instead of a search.
//!
//! Gibbons and Korach (Testing Shared Memories, SIAM J. Comput. 26, 1997): with distinct values it is known who saw
//! whose write, so the operations on one value stand together in any order. Between the first end and the last start
//! among them the register must hold their value, if that end comes first; such *forward* zones must not overlap. If
//! the last start comes first, all of them can happen at any one point between the two; such a *backward* zone needs a
//! point outside of the forward ones.
//!
//! A compare-and-set that took effect saw one value and wrote another, so it joins the operations on both into one
//! *chain*, in which each value has its turn. Its zone is that of all its operations. One that was refused saw that a
//! value was not there, which zones say nothing about.

use std::collections::BTreeMap;

use super::{cell::Action, search::Placed};

pub(super) enum Swept {
    /// Indices of what must be placed, and of what open operations were seen.
    Order(Vec<usize>),
    /// There is no order.
    Refuted,
    /// The history has something that zones cannot decide: a value that was written twice, or a refusal.
    OutOfReach,
}

/// An instant. At the same time, starts come before ends, and the beginning of the history before both.
type Instant = (u64, u8);

const BEGINNING: Instant = (0, 0);

fn start<A>(operation: &Placed<A>) -> Instant {
    (operation.start, 1)
}

fn end<A>(operation: &Placed<A>) -> Instant {
    (operation.end.map_or(u64::MAX, |end| end.max(operation.start)), 2)
}

/// What was done with one value.
#[derive(Default)]
struct Turn {
    /// Who wrote it. Nobody wrote what was there from the beginning.
    writer: Option<usize>,
    readers: Vec<usize>,
    /// The value that a compare-and-set replaced it with.
    next: Option<u32>,
}

/// Looks for an order of the operations on a register that holds `initial` at first.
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
    // What is left was never written, or is a ring of compare-and-sets, none of which can come first.
    if turns.is_empty() { in_order(zones).map_or(Swept::Refuted, Swept::Order) } else { Swept::Refuted }
}

/// What was done with each value, or why that says nothing.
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
        // Two replaced one value, which was there once.
        if turns.entry(from).or_default().next.replace(to).is_none() { Ok(()) } else { Err(Swept::Refuted) }
    };
    // Refutations count only once it is known that the values are distinct.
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
    // An open operation took effect if its value was seen; if not, it need not have. A compare-and-set that did saw
    // one.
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

/// The operations on one value and on those that replaced it, in order.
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

/// Takes the chain that begins with `head`. `None`: it contradicts itself.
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
                // It ended before something started that must come before it.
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

/// Puts zones one after the other. `None`: two of them must overlap.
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
