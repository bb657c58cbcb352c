//! A set to which elements are added, and which is read as a whole: decided by a sweep.
//!
//! Nothing ever leaves the set, so of two reads that differ, the one that saw less came first, and saw nothing that the
//! other one did not. That gives the reads an order, and every addition its place: before the first read that saw its
//! element, and after the last that did not. Whether time allows that order shows in one pass: each operation takes
//! effect as early as it can.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use super::{
    history::{Operation, Outcome},
    model::Verb,
    search::Placed,
    shortened::shortened,
    values::Values,
};

/// Elements by number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Add(u32),
    /// In order; an element that came twice is there twice.
    Read(Rc<[u32]>),
}

/// What an operation does; `None` if it tells nothing. `Err`: why its value makes no sense.
pub(super) fn action(operation: &Operation, values: &mut Values) -> Result<Option<Action>, &'static str> {
    match operation.verb {
        Verb::Add => Ok(Some(Action::Add(values.number(&operation.value)))),
        _ if operation.outcome != Outcome::Ok => Ok(None),
        _ => {
            let elements = operation.value.as_array().ok_or("a read of a set returns a list of its elements")?;
            let mut elements: Vec<u32> = elements.iter().map(|element| values.number(element)).collect();
            elements.sort_unstable();
            Ok(Some(Action::Read(elements.into())))
        }
    }
}

/// An order of what must be placed and of the open additions that were seen, by index.
pub(super) fn order(operations: &[Placed<Action>]) -> Option<Vec<usize>> {
    let mut reads: Vec<(&[u32], usize)> = Vec::new();
    // Per element: its additions, the one that began first first.
    let mut additions: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        match &operation.action {
            Action::Add(element) => additions.entry(*element).or_default().push(index),
            Action::Read(elements) if operation.end.is_some() => reads.push((elements, index)),
            Action::Read(_) => {}
        }
    }
    additions.values_mut().for_each(|all| all.sort_by_key(|&index| operations[index].start));
    reads.sort_by_key(|(elements, _)| elements.len());
    // Each operation that must be placed, behind its stage: reads that saw the same, or what came new between them.
    let mut stages: Vec<(usize, usize)> = Vec::with_capacity(operations.len());
    // Further additions of an element: from its stage on, whenever there is time.
    let mut again: Vec<(usize, usize)> = Vec::new();
    let (mut seen, mut stage): (&[u32], usize) = (&[], 1);
    for (elements, index) in reads {
        if elements != seen {
            stage += 2;
            let mut before = seen.iter().peekable();
            for element in elements.iter().filter(|element| before.next_if_eq(element).is_none()) {
                // Without an addition that is left, nobody added it, or it came twice.
                let (first, others) = additions.remove(element).and_then(|all| Some((*all.first()?, all)))?;
                stages.push((stage - 1, first));
                again.extend(others.into_iter().skip(1).map(|other| (stage - 1, other)));
            }
            // Something that was seen before is missing.
            if before.next().is_some() {
                return None;
            }
            seen = elements;
        }
        stages.push((stage, index));
    }
    again.extend(additions.into_values().flatten().map(|unseen| (stage + 1, unseen)));
    // An open one need not have happened.
    again.retain(|(_, index)| operations[*index].end.is_some());
    stages.sort_unstable();
    in_time(operations, &stages, &again)
}

/// Lets each operation take effect as early as it can after all of the stages before its own. `None`: too late.
fn in_time(operations: &[Placed<Action>], stages: &[(usize, usize)], again: &[(usize, usize)]) -> Option<Vec<usize>> {
    let place = |index: usize, earliest: u64| {
        let Placed { start, end, .. } = operations[index];
        let at = start.max(earliest);
        end.is_none_or(|end| at <= end.max(start)).then_some(at)
    };
    // Per stage: when all before it are over.
    let mut begins: Vec<(usize, u64)> = Vec::new();
    let mut latest = 0;
    let mut placed: Vec<(u64, usize, usize)> = Vec::with_capacity(stages.len() + again.len());
    for &(stage, index) in stages {
        if begins.last().is_none_or(|(last, _)| *last != stage) {
            begins.push((stage, latest));
        }
        let at = place(index, begins.last().map_or(0, |(_, begin)| *begin))?;
        latest = at.max(latest);
        placed.push((at, stage, index));
    }
    for &(stage, index) in again {
        let earliest =
            begins.get(begins.partition_point(|(other, _)| *other < stage)).map_or(latest, |(_, begin)| *begin);
        placed.push((place(index, earliest)?, stage, index));
    }
    placed.sort_unstable();
    Some(placed.into_iter().map(|(.., index)| index).collect())
}

/// What the set holds after an order, and what of it a read that has no place does not have.
pub(super) fn describe(
    operations: &[Placed<Action>],
    order: &[usize],
    stuck: Option<usize>,
    values: &Values,
) -> String {
    let mut held: BTreeSet<u32> = BTreeSet::new();
    held.extend(order.iter().filter_map(|&index| match operations[index].action {
        Action::Add(element) => Some(element),
        Action::Read(_) => None,
    }));
    let count = match held.len() {
        1 => "the set holds one element".to_owned(),
        count => format!("the set holds {count} elements"),
    };
    let Some(Action::Read(elements)) = stuck.map(|stuck| &operations[stuck].action) else { return count };
    let name = |element: u32| shortened(&values.value(element).to_string());
    let missing = held.iter().find(|element| elements.binary_search(element).is_err());
    let strange = elements.iter().find(|element| !held.contains(element));
    let twice = elements.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0]);
    match (twice, missing, strange) {
        (Some(twice), ..) => format!("{count}; this read has {} twice", name(twice)),
        (_, Some(&missing), _) => format!("{count}, of which this read lacks {}", name(missing)),
        (_, _, Some(&strange)) => format!("{count}, and not {}, which this read has", name(strange)),
        _ => count,
    }
}
