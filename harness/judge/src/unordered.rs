//! An unordered queue: whatever is in it may come out next. So queues look to whoever has several consumers, priorities
//! or redeliveries.

use std::collections::BTreeMap;

use super::{
    queue::Action,
    search::{Object, Placed, mix},
};

/// Tell fingerprints of values from that of a count.
const VALUE: u64 = 1;
const BLIND: u64 = 2;

#[derive(Default)]
pub(super) struct Bag {
    /// How often it holds each value; no zeros.
    held: BTreeMap<u32, u32>,
    total: u64,
    /// How many have taken something that is still counted as held: what it was shows when the queue is found empty.
    blind: u64,
    fingerprint: u128,
}

impl Bag {
    fn change(&mut self, value: u32, more: bool) {
        let count = self.held.entry(value).or_default();
        *count = if more { *count + 1 } else { *count - 1 };
        if *count == 0 {
            self.held.remove(&value);
        }
        let copy = mix(u64::from(value), VALUE);
        self.total = if more { self.total + 1 } else { self.total - 1 };
        self.fingerprint = if more { self.fingerprint.wrapping_add(copy) } else { self.fingerprint.wrapping_sub(copy) };
    }
}

impl Object for Bag {
    type Action = Action;
    /// What was there when the queue was found empty: others had taken it.
    type Undo = BTreeMap<u32, u32>;

    fn apply(&mut self, action: &Action) -> Option<Self::Undo> {
        match *action {
            Action::Enqueue(value) => self.change(value, true),
            Action::Dequeue(Some(value)) if self.held.contains_key(&value) => self.change(value, false),
            Action::Dequeue(None) if self.total <= self.blind => {
                self.blind -= self.total;
                self.total = 0;
                self.fingerprint = 0;
                return Some(std::mem::take(&mut self.held));
            }
            Action::Dequeue(_) => return None,
            Action::Blind => self.blind += 1,
        }
        Some(BTreeMap::new())
    }

    fn undo(&mut self, action: &Action, taken: Self::Undo) {
        match *action {
            Action::Enqueue(value) => self.change(value, false),
            Action::Dequeue(Some(value)) => self.change(value, true),
            Action::Dequeue(None) => {
                for (value, count) in taken {
                    (0..count).for_each(|_| self.change(value, true));
                }
                self.blind += self.total;
            }
            Action::Blind => self.blind -= 1,
        }
    }

    fn fingerprint(&self) -> u128 {
        self.fingerprint ^ mix(self.blind, BLIND)
    }

    fn describe(&self) -> String {
        match self.total {
            0 => "the queue is empty".to_owned(),
            1 => "the queue holds one value".to_owned(),
            count => format!("the queue holds {count} values"),
        }
    }

    fn only_looks(_: &Action) -> bool {
        false
    }
}

/// The operations that have to do with each other. Only who finds the queue empty says something of all values at once.
pub(super) fn apart(operations: Vec<Placed<Action>>) -> Vec<Vec<Placed<Action>>> {
    if operations.iter().any(|operation| operation.action == Action::Dequeue(None)) {
        return vec![operations];
    }
    let mut by_value: BTreeMap<u32, Vec<Placed<Action>>> = BTreeMap::new();
    for operation in operations {
        if let Action::Enqueue(value) | Action::Dequeue(Some(value)) = operation.action {
            by_value.entry(value).or_default().push(operation);
        }
    }
    by_value.into_values().collect()
}
