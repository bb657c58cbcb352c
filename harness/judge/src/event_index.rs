//! Data structures of the linearizability search: a history's events in time order, and linked lists of the operations
//! not yet linearized.

use std::collections::BTreeMap;

use super::search::TimedAction;

/// Marks the end of a list.
pub(super) const NONE: u32 = u32::MAX;

/// Starts and ends of operations in the order of time; at equal times, starts come before ends.
pub(super) struct EventIndex {
    /// For each event, its operation and whether the event is the operation's start.
    pub events: Vec<(u32, bool)>,
    /// For each operation, the index of its start in `events`.
    pub starts: Vec<u32>,
    /// For each operation, the index of its end in `events`, or [`NONE`].
    pub ends: Vec<u32>,
    /// For each operation, the operation that must be linearized before it, or [`NONE`]. For a step, this is the
    /// previous step. For an open operation (unknown outcome), it is the previous open operation with the same action.
    pub before: Vec<u32>,
    /// For each operation, the index in `action_groups` of the completed operations with the same action. [`NONE`] if
    /// there is no other such operation.
    pub action_group: Vec<u32>,
    /// Groups of completed operations with the same action, each sorted by end time.
    pub action_groups: Vec<Vec<u32>>,
}

impl EventIndex {
    pub fn new<A: Ord>(operations: &[TimedAction<A>]) -> Self {
        let mut order: Vec<(u64, bool, u32)> = Vec::with_capacity(operations.len() * 2);
        for (index, operation) in operations.iter().enumerate() {
            order.push((operation.start, false, index as u32));
            if let Some(end) = operation.end {
                order.push((end.max(operation.start), true, index as u32));
            }
        }
        order.sort_unstable();
        let mut event_index = Self {
            events: Vec::with_capacity(order.len()),
            starts: vec![NONE; operations.len()],
            ends: vec![NONE; operations.len()],
            before: vec![NONE; operations.len()],
            action_group: vec![NONE; operations.len()],
            action_groups: Vec::new(),
        };
        let mut latest: BTreeMap<&A, u32> = BTreeMap::new();
        let mut ended: BTreeMap<&A, Vec<u32>> = BTreeMap::new();
        let is_step = |index: usize| {
            let same =
                |other: Option<&TimedAction<A>>| other.is_some_and(|other| other.source == operations[index].source);
            same(operations.get(index + 1)) || (index > 0 && same(operations.get(index - 1)))
        };
        for (position, (_, ends, index)) in order.into_iter().enumerate() {
            event_index.events.push((index, !ends));
            let place = if ends { &mut event_index.ends } else { &mut event_index.starts };
            place[index as usize] = position as u32;
            let operation = &operations[index as usize];
            if operation.end.is_none() {
                event_index.before[index as usize] = latest.insert(&operation.action, index).unwrap_or(NONE);
            } else if ends && !is_step(index as usize) {
                ended.entry(&operation.action).or_default().push(index);
            }
        }
        // An open operation (unknown outcome) points to the group of completed operations with the same action.
        for (action, list) in ended {
            let open = latest.get(action).copied();
            if list.len() > 1 || open.is_some() {
                let number = event_index.action_groups.len() as u32;
                list.iter().for_each(|&index| event_index.action_group[index as usize] = number);
                let mut open = open.unwrap_or(NONE);
                while open != NONE {
                    event_index.action_group[open as usize] = number;
                    open = event_index.before[open as usize];
                }
                event_index.action_groups.push(list);
            }
        }
        for (pair, index) in operations.windows(2).zip(0_u32..) {
            if pair[0].source == pair[1].source {
                event_index.before[index as usize + 1] = index;
            }
        }
        event_index
    }
}

/// Doubly linked lists of indices. Removed elements must be restored in reverse order of removal.
pub(super) struct LinkedLists {
    /// The successor of each element. The list heads are stored after the elements.
    pub next: Vec<u32>,
    previous: Vec<u32>,
    heads: usize,
}

impl LinkedLists {
    /// Creates the lists. Every element must be less than `length` and appear in at most one list.
    pub fn new<L: IntoIterator<Item = u32>>(length: usize, lists: impl ExactSizeIterator<Item = L>) -> Self {
        let size = length + lists.len();
        let mut chain = Self { next: vec![NONE; size], previous: vec![NONE; size], heads: length };
        for (head, members) in (length as u32..).zip(lists) {
            let mut last = head;
            for member in members {
                chain.next[last as usize] = member;
                chain.previous[member as usize] = last;
                last = member;
            }
        }
        chain
    }

    pub fn first(&self) -> u32 {
        self.first_of(0)
    }

    pub fn first_of(&self, list: u32) -> u32 {
        self.next[self.heads + list as usize]
    }

    pub fn unlink(&mut self, position: u32) {
        let previous = self.previous[position as usize];
        let next = self.next[position as usize];
        self.next[previous as usize] = next;
        if next != NONE {
            self.previous[next as usize] = previous;
        }
    }

    pub fn relink(&mut self, position: u32) {
        let previous = self.previous[position as usize];
        let next = self.next[position as usize];
        self.next[previous as usize] = position;
        if next != NONE {
            self.previous[next as usize] = position;
        }
    }
}
