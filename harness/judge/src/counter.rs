//! The counter model: operations add an amount or read the sum.

use super::{
    history::{Operation, Outcome},
    model::Verb,
    search::{Object, mix},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Add(i64),
    Read(i64),
}

pub(super) struct Counter {
    pub sum: i128,
}

impl Object for Counter {
    type Action = Action;
    type Undo = ();

    const GROWS: bool = true;

    fn apply(&mut self, action: &Action) -> Option<()> {
        match *action {
            Action::Add(amount) => self.sum += i128::from(amount),
            Action::Read(sum) if i128::from(sum) != self.sum => return None,
            Action::Read(_) => {}
        }
        Some(())
    }

    fn undo(&mut self, action: &Action, (): ()) {
        if let Action::Add(amount) = *action {
            self.sum -= i128::from(amount);
        }
    }

    fn fingerprint(&self) -> u128 {
        mix(self.sum as u64, (self.sum >> 64) as u64)
    }

    fn describe(&self) -> String {
        format!("the counter is at {}", self.sum)
    }

    fn is_read_only(action: &Action) -> bool {
        matches!(action, Action::Read(_))
    }

    fn overwrites(action: &Action) -> bool {
        matches!(action, Action::Add(amount) if *amount < 0)
    }

    fn can_grow_into(&self, action: &Action) -> bool {
        matches!(action, Action::Read(sum) if i128::from(*sum) >= self.sum)
    }
}

/// Converts an operation to a counter action. Returns `None` for a read without a result, and an error if the value is
/// not an integer.
pub(super) fn action(operation: &Operation) -> Result<Option<Action>, &'static str> {
    let number = operation.value.as_i64().ok_or("counter values must be integers; for other values, use --model set");
    match operation.verb {
        Verb::Add => number.map(Action::Add).map(Some),
        _ if operation.outcome == Outcome::Ok => number.map(Action::Read).map(Some),
        _ => Ok(None),
    }
}
