//! The model of a single value that is read and written: a register, a compare-and-set register, or one key of a
//! key-value store.
//!
//! [`text`](super::text) has the model for values that are appended to.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    history::{Operation, Outcome},
    model::Verb,
    search::{Object, TimedAction, mix},
    truncate::shortened,
    values::Values,
};

/// An operation on a register. Values are interned ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Read(u32),
    Write(u32),
    Append(u32),
    /// A compare-and-set. `done` is whether it succeeded, or `None` if the outcome is unknown.
    Cas {
        from: u32,
        to: u32,
        done: Option<bool>,
    },
}

impl Action {
    pub fn is_read_only(self) -> bool {
        matches!(self, Self::Read(_) | Self::Cas { done: Some(false), .. })
    }
}

pub(super) struct Cell<'v> {
    pub value: u32,
    pub values: &'v Values,
}

impl<'v> Cell<'v> {
    /// Describes the state of a register after `actions` are applied to `initial`.
    pub fn describe_after(actions: impl Iterator<Item = Action>, initial: u32, values: &'v Values) -> String {
        let mut cell = Self { value: initial, values };
        for action in actions {
            let allowed = cell.apply(&action).is_some();
            debug_assert!(allowed, "a linearization must be replayable");
        }
        cell.describe()
    }
}

impl Object for Cell<'_> {
    type Action = Action;
    type Undo = u32;

    fn apply(&mut self, action: &Action) -> Option<u32> {
        let before = self.value;
        match *action {
            Action::Read(seen) if seen != before => return None,
            Action::Read(_) => {}
            Action::Write(value) => self.value = value,
            Action::Append(_) => unreachable!("appends use the Text model"),
            Action::Cas { from, to, done } => {
                if done.is_some_and(|done| done != (from == before)) {
                    return None;
                }
                if from == before {
                    self.value = to;
                }
            }
        }
        Some(before)
    }

    fn undo(&mut self, _: &Action, before: u32) {
        self.value = before;
    }

    fn fingerprint(&self) -> u128 {
        mix(u64::from(self.value), 0)
    }

    fn describe(&self) -> String {
        format!("its value is {}", shortened(&self.values.value(self.value).to_string()))
    }

    fn is_read_only(action: &Action) -> bool {
        action.is_read_only()
    }
}

/// Converts an operation to a register action. Returns `None` for a read without a result, and an error if the value is
/// invalid.
pub(super) fn action(operation: &Operation, initial: u32, values: &mut Values) -> Result<Option<Action>, &'static str> {
    const PAIR: &str = "a cas has two values, [from, to], and with a key before them it is [key, [from, to]]";
    let known = operation.outcome == Outcome::Ok;
    Ok(match operation.verb {
        Verb::Read | Verb::Get => known.then(|| Action::Read(values.intern(&operation.value))),
        Verb::Append => Some(Action::Append(values.intern(&operation.value))),
        Verb::Delete => Some(Action::Write(initial)),
        Verb::Cas => {
            let Some([from, to]) = operation.value.as_array().map(Vec::as_slice) else { return Err(PAIR) };
            let done = known.then_some(!operation.refused);
            Some(Action::Cas { from: values.intern(from), to: values.intern(to), done })
        }
        _ => Some(Action::Write(values.intern(&operation.value))),
    })
}

/// Removes operations with an unknown outcome whose written value was never observed. They cannot affect the verdict.
pub(super) fn remove_unobserved(operations: &mut Vec<TimedAction<Action>>) {
    let mut seen = BTreeSet::new();
    for operation in operations.iter() {
        match operation.action {
            Action::Read(value) => seen.insert(value),
            Action::Cas { from, done: Some(true) | None, .. } => seen.insert(from),
            Action::Write(_) => false,
            // A failed compare-and-set or an append can depend on any written value, so no operation can be removed.
            Action::Cas { done: Some(false), .. } | Action::Append(_) => return,
        };
    }
    operations.retain(|operation| {
        operation.end.is_some()
            || match operation.action {
                Action::Write(to) | Action::Cas { to, .. } => seen.contains(&to),
                Action::Read(_) | Action::Append(_) => true,
            }
    });
}

/// Returns the first operation that observed a value before any write of that value had started. Always returns `None`
/// if the history contains appends.
pub(super) fn find_unwritten_read(operations: &[TimedAction<Action>], initial: u32) -> Option<&TimedAction<Action>> {
    let mut written: BTreeMap<u32, u64> = BTreeMap::from_iter([(initial, 0)]);
    for operation in operations {
        match operation.action {
            Action::Write(value) | Action::Cas { to: value, .. } => {
                written
                    .entry(value)
                    .and_modify(|first| *first = operation.start.min(*first))
                    .or_insert(operation.start);
            }
            Action::Append(_) => return None,
            Action::Read(_) => {}
        }
    }
    let impossible = operations.iter().filter(|operation| match (operation.action, operation.end) {
        (Action::Read(seen) | Action::Cas { from: seen, done: Some(true), .. }, Some(end)) => {
            written.get(&seen).is_none_or(|first| end < *first)
        }
        _ => false,
    });
    impossible.min_by_key(|operation| operation.end)
}
