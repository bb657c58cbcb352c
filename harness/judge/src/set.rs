//! Checks a grow-only set with a sweep. Operations add one element or read the whole set.
//!
//! Elements are never removed. If two reads differ, the smaller result must come first and be a subset of the larger.
//! This orders the reads. Each addition goes after the last read without its element and before the first read with it.
//! One pass checks this order against real time, by letting each operation take effect as early as possible.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use super::{
    history::{Operation, Outcome},
    model::Verb,
    search::TimedAction,
    truncate::shortened,
    values::Values,
};

/// An operation on a set. Elements are interned ids.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Add(u32),
    /// The elements that a read returned, sorted, with duplicates kept.
    Read(Rc<[u32]>),
}

/// Converts an operation to a set action. Returns `None` for a read without a result, and an error if a read's result
/// is not a list.
pub(super) fn action(operation: &Operation, values: &mut Values) -> Result<Option<Action>, &'static str> {
    match operation.verb {
        Verb::Add => Ok(Some(Action::Add(values.intern(&operation.value)))),
        _ if operation.outcome != Outcome::Ok => Ok(None),
        _ => {
            let elements = operation.value.as_array().ok_or("a read of a set returns a list of its elements")?;
            let mut elements: Vec<u32> = elements.iter().map(|element| values.intern(element)).collect();
            elements.sort_unstable();
            Ok(Some(Action::Read(elements.into())))
        }
    }
}

/// Returns a linearization as operation indices, if one exists. It includes all completed operations, and the additions
/// with an unknown outcome that a read observed.
pub(super) fn order(operations: &[TimedAction<Action>]) -> Option<Vec<usize>> {
    let mut reads: Vec<(&[u32], usize)> = Vec::new();
    // The additions of each element, sorted by start time.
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
    // (stage, operation) pairs. A stage holds either reads with the same result or the additions between two different
    // results.
    let mut stages: Vec<(usize, usize)> = Vec::with_capacity(operations.len());
    // Repeated additions of an element. They may take effect at any time from the element's stage on.
    let mut again: Vec<(usize, usize)> = Vec::new();
    let mut seen: &[u32] = &[];
    let mut stage: usize = 1;
    for (elements, index) in reads {
        if elements != seen {
            stage += 2;
            let mut before = seen.iter().peekable();
            for element in elements.iter().filter(|element| before.next_if_eq(element).is_none()) {
                // If no addition is left for the element, it was never added or the read returned it twice.
                let (first, others) = additions.remove(element).and_then(|all| Some((*all.first()?, all)))?;
                stages.push((stage - 1, first));
                again.extend(others.into_iter().skip(1).map(|other| (stage - 1, other)));
            }
            // This read lacks an element that an earlier read returned.
            if before.next().is_some() {
                return None;
            }
            seen = elements;
        }
        stages.push((stage, index));
    }
    again.extend(additions.into_values().flatten().map(|unseen| (stage + 1, unseen)));
    // An addition with an unknown outcome need not have taken effect.
    again.retain(|(_, index)| operations[*index].end.is_some());
    stages.sort_unstable();
    schedule(operations, &stages, &again)
}

/// Schedules each operation as early as possible after all earlier stages, and returns the resulting order. Returns
/// `None` if an operation would take effect after its end.
fn schedule(
    operations: &[TimedAction<Action>],
    stages: &[(usize, usize)],
    again: &[(usize, usize)],
) -> Option<Vec<usize>> {
    let place = |index: usize, earliest: u64| {
        let TimedAction { start, end, .. } = operations[index];
        let at = start.max(earliest);
        end.is_none_or(|end| at <= end.max(start)).then_some(at)
    };
    // For each stage, the time by which all earlier stages have taken effect.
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

/// Describes the set after the operations in `order`, and how the result of the read `stuck` differs from it.
pub(super) fn describe(
    operations: &[TimedAction<Action>],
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
    let unexpected = elements.iter().find(|element| !held.contains(element));
    let twice = elements.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0]);
    match (twice, missing, unexpected) {
        (Some(twice), ..) => format!("{count}; this read has {} twice", name(twice)),
        (_, Some(&missing), _) => format!("{count}, of which this read lacks {}", name(missing)),
        (_, _, Some(&unexpected)) => format!("{count}, and not {}, which this read has", name(unexpected)),
        _ => count,
    }
}
