//! The FIFO queue model.
//!
//! If all values are distinct, the [`fifo`] sweep checks the history without a search. An enqueue with an unknown
//! outcome is omitted if its value was never dequeued, and otherwise ends with that dequeue. A dequeue with an unknown
//! outcome may have removed any value that no other dequeue returned. The history is rejected if it fails even when all
//! such values are assumed removed. It is accepted if it passes when none are removed, or when the oldest are removed
//! in order. The remaining cases need a search.
//!
//! A drain consists of steps: it dequeues values one by one and finally finds the queue empty. Other operations,
//! including other drains, may interleave with these steps. The sweep ignores the order of steps, so
//! [`drain`](super::drain) checks it.

use std::collections::{BTreeMap, BTreeSet};

use ferret_check::fifo::{self, Interval, Pattern};
use serde_json::Value;

use super::{
    drain::{self, Drain},
    history::{Operation, Outcome},
    search::{Object, TimedAction, mix},
};

/// An operation on a queue. Values are interned ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Enqueue(u32),
    /// A dequeue that returned this value, or `None` if the queue was empty.
    Dequeue(Option<u32>),
    /// A dequeue with an unknown result. It removes a value if the queue is not empty.
    UnknownDequeue,
}

#[derive(Default)]
pub(super) struct Queue {
    /// All values ever enqueued, in order.
    enqueued: Vec<u32>,
    /// The number of values dequeued so far, which is the index of the queue's head.
    head_index: usize,
    fingerprint: u128,
}

impl Queue {
    fn toggle(&mut self, position: usize) {
        self.fingerprint ^= mix(position as u64, u64::from(self.enqueued[position]));
    }
}

impl Object for Queue {
    type Action = Action;
    /// Whether the action removed a value.
    type Undo = bool;

    fn apply(&mut self, action: &Action) -> Option<bool> {
        let head = self.enqueued.get(self.head_index).copied();
        match *action {
            Action::Enqueue(value) => {
                self.enqueued.push(value);
                self.toggle(self.enqueued.len() - 1);
                return Some(false);
            }
            Action::Dequeue(value) if value != head => return None,
            Action::Dequeue(_) | Action::UnknownDequeue => {}
        }
        if head.is_some() {
            self.toggle(self.head_index);
            self.head_index += 1;
        }
        Some(head.is_some())
    }

    fn undo(&mut self, action: &Action, taken: bool) {
        match action {
            Action::Enqueue(_) => {
                self.toggle(self.enqueued.len() - 1);
                self.enqueued.pop();
            }
            Action::Dequeue(_) | Action::UnknownDequeue if taken => {
                self.head_index -= 1;
                self.toggle(self.head_index);
            }
            Action::Dequeue(_) | Action::UnknownDequeue => {}
        }
    }

    fn fingerprint(&self) -> u128 {
        self.fingerprint
    }

    fn describe(&self) -> String {
        match self.enqueued.len() - self.head_index {
            0 => "the queue is empty".to_owned(),
            1 => "the queue holds one value".to_owned(),
            count => format!("the queue holds {count} values"),
        }
    }

    fn is_read_only(action: &Action) -> bool {
        matches!(action, Action::Dequeue(None))
    }
}

/// Returns the values that a drain dequeued, in order. Fails if the drain's outcome is unknown or its value is invalid.
pub(super) fn drained(operation: &Operation) -> Result<&[Value], &'static str> {
    if operation.outcome != Outcome::Ok {
        return Err("a drain of unknown outcome may have taken anything: write single dequeues instead");
    }
    match operation.value.as_array() {
        Some(values) if values.iter().any(Value::is_null) => {
            Err("remove null from the list: a drain implicitly ends with an empty dequeue")
        }
        Some(values) => Ok(values),
        None => Err("a drain needs the list of dequeued values: write single dequeues instead"),
    }
}

/// The result of the FIFO sweep.
pub(super) enum SweepResult {
    Linearizable,
    /// The history is not linearizable. `sources` maps each index in `pattern` to an operation of the history.
    Violated {
        pattern: Pattern,
        sources: Vec<u32>,
    },
    /// The sweep is inconclusive, so a search is needed.
    Undecided,
}

/// Checks a queue history without a search. The result is inconclusive if the values are not distinct, and may be so in
/// other cases.
pub(super) fn sweep(operations: &[TimedAction<Action>]) -> SweepResult {
    // The end time of the first dequeue of each value.
    let mut dequeued: BTreeMap<u32, u64> = BTreeMap::new();
    let mut enqueued: BTreeMap<u32, u32> = BTreeMap::new();
    let mut unknown_starts: Vec<u64> = Vec::new();
    for operation in operations {
        match operation.action {
            Action::Enqueue(value) => *enqueued.entry(value).or_default() += 1,
            Action::Dequeue(Some(value)) => {
                let end = operation.end.unwrap_or(u64::MAX);
                dequeued.entry(value).and_modify(|first| *first = end.min(*first)).or_insert(end);
            }
            Action::Dequeue(None) => {}
            Action::UnknownDequeue => unknown_starts.push(operation.start),
        }
    }
    if enqueued.values().any(|&times| times > 1) {
        return SweepResult::Undecided;
    }
    let mut intervals = Vec::with_capacity(operations.len());
    let mut sources = Vec::with_capacity(operations.len());
    // Completed enqueues whose value was never dequeued: (end, start, value, operation).
    let mut remaining = Vec::new();
    let mut drains: Vec<Drain> = Vec::new();
    let mut step_of = None;
    for operation in operations {
        let (what, end) = match operation.action {
            Action::Enqueue(value) => {
                let Some(end) = operation.end.or_else(|| dequeued.get(&value).copied()) else { continue };
                if !dequeued.contains_key(&value) {
                    remaining.push((end, operation.start, value, operation.source));
                }
                (fifo::Operation::Add(u64::from(value)), end)
            }
            Action::Dequeue(Some(value)) => {
                (fifo::Operation::Remove(u64::from(value)), operation.end.unwrap_or(u64::MAX))
            }
            Action::Dequeue(None) => (fifo::Operation::Empty, operation.end.unwrap_or(u64::MAX)),
            Action::UnknownDequeue => continue,
        };
        let index = intervals.len();
        match drains.last_mut().filter(|_| step_of == Some(operation.source)) {
            Some(steps) => steps.end = index + 1,
            None => drains.push(index..index + 1),
        }
        step_of = Some(operation.source);
        intervals.push(Interval { start: operation.start, end, operation: what });
        sources.push(operation.source);
    }
    drains.retain(|steps| steps.len() > 1);
    let pattern = match drain::check(&intervals, &drains) {
        Some(fifo::Verdict::Linearizable) => return SweepResult::Linearizable,
        Some(fifo::Verdict::Violated(pattern)) => Some(pattern),
        None => None,
    };
    unknown_starts.sort_unstable();
    remaining.sort_unstable();
    let Some(&earliest) = unknown_starts.first().filter(|_| !remaining.is_empty()) else {
        return pattern.map_or(SweepResult::Undecided, |pattern| SweepResult::Violated { pattern, sources });
    };
    let certain = intervals.len();
    let mut taken = |count: usize, begin: &dyn Fn(usize) -> u64| {
        intervals.truncate(certain);
        for (index, &(_, start, value, _)) in remaining.iter().take(count).enumerate() {
            let operation = fifo::Operation::Remove(u64::from(value));
            intervals.push(Interval { start: start.max(begin(index)), end: u64::MAX, operation });
        }
        drain::check(&intervals, &drains)
    };
    if let Some(fifo::Verdict::Violated(pattern)) = taken(remaining.len(), &|_| earliest) {
        sources.extend(remaining.iter().map(|&(.., source)| source));
        return SweepResult::Violated { pattern, sources };
    }
    let first = unknown_starts.len().min(remaining.len());
    match taken(first, &|index| unknown_starts[index]) {
        Some(fifo::Verdict::Linearizable) => SweepResult::Linearizable,
        Some(fifo::Verdict::Violated(_)) | None => SweepResult::Undecided,
    }
}

/// Removes enqueues with an unknown outcome whose value was never dequeued. They cannot affect the verdict.
pub(super) fn remove_unobserved(operations: &mut Vec<TimedAction<Action>>) {
    let seen: BTreeSet<u32> = operations
        .iter()
        .filter_map(|operation| match operation.action {
            Action::Dequeue(value) => value,
            Action::Enqueue(_) | Action::UnknownDequeue => None,
        })
        .collect();
    operations.retain(|operation| match operation.action {
        Action::Enqueue(value) => operation.end.is_some() || seen.contains(&value),
        Action::Dequeue(_) | Action::UnknownDequeue => true,
    });
}
