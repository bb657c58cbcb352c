//! The unordered queue model: a dequeue may return any queued value. Clients see this behavior with several consumers,
//! priorities or redeliveries.

use std::collections::BTreeMap;

use super::{
    queue::Action,
    search::{Object, TimedAction, mix},
};

/// Salts that distinguish the fingerprint of a value from the fingerprint of the count of unknown dequeues.
const VALUE_SALT: u64 = 1;
const UNKNOWN_DEQUEUE_SALT: u64 = 2;

#[derive(Default)]
pub(super) struct Bag {
    /// The number of queued copies of each value. Zero counts are removed.
    held: BTreeMap<u32, u32>,
    total: u64,
    /// The number of dequeues with an unknown result. The values that they removed stay in `held` until a dequeue finds
    /// the queue empty.
    unknown_dequeues: u64,
    fingerprint: u128,
}

impl Bag {
    fn change(&mut self, value: u32, add: bool) {
        let count = self.held.entry(value).or_default();
        *count = if add { *count + 1 } else { *count - 1 };
        if *count == 0 {
            self.held.remove(&value);
        }
        let copy = mix(u64::from(value), VALUE_SALT);
        self.total = if add { self.total + 1 } else { self.total - 1 };
        self.fingerprint = if add { self.fingerprint.wrapping_add(copy) } else { self.fingerprint.wrapping_sub(copy) };
    }
}

impl Object for Bag {
    type Action = Action;
    /// The values cleared when a dequeue found the queue empty. They are attributed to dequeues with an unknown result.
    type Undo = BTreeMap<u32, u32>;

    fn apply(&mut self, action: &Action) -> Option<Self::Undo> {
        match *action {
            Action::Enqueue(value) => self.change(value, true),
            Action::Dequeue(Some(value)) if self.held.contains_key(&value) => self.change(value, false),
            Action::Dequeue(None) if self.total <= self.unknown_dequeues => {
                self.unknown_dequeues -= self.total;
                self.total = 0;
                self.fingerprint = 0;
                return Some(std::mem::take(&mut self.held));
            }
            Action::Dequeue(_) => return None,
            Action::UnknownDequeue => self.unknown_dequeues += 1,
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
                self.unknown_dequeues += self.total;
            }
            Action::UnknownDequeue => self.unknown_dequeues -= 1,
        }
    }

    fn fingerprint(&self) -> u128 {
        self.fingerprint ^ mix(self.unknown_dequeues, UNKNOWN_DEQUEUE_SALT)
    }

    fn describe(&self) -> String {
        match self.total {
            0 => "the queue is empty".to_owned(),
            1 => "the queue holds one value".to_owned(),
            count => format!("the queue holds {count} values"),
        }
    }

    fn is_read_only(_: &Action) -> bool {
        false
    }
}

/// Splits the operations into independent groups, one per value. Returns a single group if any dequeue found the queue
/// empty, because that result depends on all values.
pub(super) fn partition_by_value(operations: Vec<TimedAction<Action>>) -> Vec<Vec<TimedAction<Action>>> {
    if operations.iter().any(|operation| operation.action == Action::Dequeue(None)) {
        return vec![operations];
    }
    let mut by_value: BTreeMap<u32, Vec<TimedAction<Action>>> = BTreeMap::new();
    for operation in operations {
        if let Action::Enqueue(value) | Action::Dequeue(Some(value)) = operation.action {
            by_value.entry(value).or_default().push(operation);
        }
    }
    by_value.into_values().collect()
}
