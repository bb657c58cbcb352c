//! Checks linearizability with a backtracking search over the orders in which operations can have taken effect. This is
//! the algorithm of Wing and Gong (JPDC 1993) with Lowe's configuration cache (Testing for linearizability, 2017).
//!
//! To *place* an operation is to append it to the candidate order. A completed operation took effect at one point in
//! its interval, both ends included, so it must be placed. An *open* operation has an unknown outcome. It took effect
//! after its start or never, so placing it is optional. Consecutive operations with the same `source` are the *steps*
//! of one operation. They took effect in order, possibly interleaved with other operations.
//!
//! These rules prune the search without changing its result:
//! - Each configuration (the set of placed operations and the object's state) is visited once. Configurations are
//!   stored as 128-bit fingerprints. With ten million of them, the probability of a collision is below 1 in 10^24.
//! - Completed operations are tried before open operations.
//! - An open operation that would not change the state is not placed.
//! - A read-only operation is placed as soon as the model allows it, and no alternative is tried. Any valid order that
//!   places it later remains valid if it is moved here.
//! - Among operations with the same action, completed operations are placed first, by end time. Open operations follow,
//!   by start time.
//! - If an object only grows, states from which the next read's result is unreachable are skipped.
//!
//! The search is exponential in the worst case, so it has a budget, counted in attempts to place an operation. If the
//! budget runs out, the result is undecided. Memory use is bounded too.

use std::sync::atomic::{AtomicBool, Ordering};

use xxhash_rust::xxh3::xxh3_128;

use super::{
    event_index::{EventIndex, LinkedLists, NONE},
    prefix,
    visited::VisitedSet,
};

/// Search steps per operation that do not count against the budget, so that long but easy histories always finish.
const FREE_STEPS_PER_OPERATION: u64 = 100;

/// The number of search steps between checks of the stop flag.
const STOP_CHECK_INTERVAL: u64 = 4096;

/// Maximum number of operations with the same action to scan for one that must be linearized first.
const SAME_ACTION_SCAN_MAX: usize = 64;

/// Maximum number of events to scan ahead for the next read and for operations that may overwrite its value.
const LOOKAHEAD_MAX: usize = 1000;

/// A sequential model that a history is checked against.
pub(super) trait Object {
    type Action: Ord + Clone;
    type Undo;

    /// Applies `action` and returns the data needed to undo it. Returns `None` if the action's recorded result is
    /// impossible in the current state.
    fn apply(&mut self, action: &Self::Action) -> Option<Self::Undo>;

    /// Reverts the last applied action.
    fn undo(&mut self, action: &Self::Action, undo: Self::Undo);

    /// Returns a hash of the state. Equal states have equal fingerprints.
    fn fingerprint(&self) -> u128;

    /// Describes the state as a clause for a message, such as "the queue is empty".
    fn describe(&self) -> String;

    /// Returns whether `action` leaves every possible state unchanged.
    fn is_read_only(action: &Self::Action) -> bool;

    /// Whether the model implements [`Self::overwrites`] and [`Self::can_grow_into`], which the search uses for
    /// pruning.
    const GROWS: bool = false;

    /// Returns whether the action can change the state other than by adding to it.
    fn overwrites(_: &Self::Action) -> bool {
        true
    }

    /// Returns whether additions alone can lead to a state that allows the given read-only action.
    fn can_grow_into(&self, _: &Self::Action) -> bool {
        true
    }
}

/// An action to linearize, with its time interval. Times are in any unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TimedAction<A> {
    pub action: A,
    pub start: u64,
    /// The end time, or `None` if the outcome is unknown.
    pub end: Option<u64>,
    /// The caller's id for the operation. All steps of one operation have the same id.
    pub source: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// `order` holds the operation indices of a valid linearization.
    Linearizable { order: Vec<usize> },
    /// `stuck` cannot be linearized. `order` is a linearization of the operations that ended before it.
    Violated { stuck: usize, order: Vec<usize> },
    /// The budget ran out. `stuck` is the operation that blocked the search at the farthest point reached.
    BudgetExhausted { stuck: Option<usize> },
    /// The user interrupted the search.
    Stopped,
}

/// The budget and the stop flag of a search.
#[derive(Clone, Copy)]
pub(super) struct Limits<'a> {
    /// The number of search steps allowed in addition to 100 free steps per operation.
    pub budget: u64,
    pub stop: &'a AtomicBool,
}

/// Searches for a linearization of `operations`, which need not be sorted. `initial` creates the model in its initial
/// state.
pub(super) fn search<O: Object>(
    operations: &[TimedAction<O::Action>],
    initial: impl Fn() -> O,
    limits: &Limits<'_>,
) -> Outcome {
    let event_index = EventIndex::new(operations);
    let mut whole = Search::new(operations, &event_index, initial(), limits);
    match whole.run(u32::MAX) {
        SearchResult::Order => Outcome::Linearizable { order: whole.order() },
        SearchResult::Stopped => Outcome::Stopped,
        SearchResult::BudgetExhausted => {
            Outcome::BudgetExhausted { stuck: whole.farthest.map(|(_, stuck)| stuck as usize) }
        }
        // Look-ahead pruning can stop the search before the offending operation, so locate it by binary search.
        SearchResult::NoOrder if O::GROWS => {
            drop(whole);
            let order = |part: &[TimedAction<O::Action>]| {
                let event_index = EventIndex::new(part);
                let mut search = Search::new(part, &event_index, initial(), limits);
                // Treat an exhausted budget as a pass. The violation is then reported at a later completion, which is
                // still correct.
                (!matches!(search.run(u32::MAX), SearchResult::NoOrder)).then(|| search.order())
            };
            let violated = prefix::locate_violation(operations, order);
            if limits.stop.load(Ordering::Relaxed) { Outcome::Stopped } else { violated }
        }
        SearchResult::NoOrder => {
            let (position, stuck) = whole.farthest.expect("a failed search was blocked by an end event");
            // Free the cache of visited configurations.
            drop(whole);
            // The search got past every earlier completion, so repeating it up to this position finds a linearization
            // of the prefix.
            let mut prefix = Search::new(operations, &event_index, initial(), limits);
            match prefix.run(position) {
                SearchResult::Stopped => Outcome::Stopped,
                _ => Outcome::Violated { stuck: stuck as usize, order: prefix.order() },
            }
        }
    }
}

/// A salt that distinguishes fingerprints of operations from fingerprints of states.
const OPERATION_SALT: u64 = u64::MAX;

/// Hashes two numbers into a 128-bit fingerprint.
pub(super) fn mix(a: u64, b: u64) -> u128 {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&a.to_le_bytes());
    bytes[8..].copy_from_slice(&b.to_le_bytes());
    xxh3_128(&bytes)
}

/// The event to try next.
#[derive(Clone, Copy)]
enum Cursor {
    /// A position in the list of completed operations. Reaching the end of the list means that all of them are
    /// linearized.
    Required(u32),
    /// A position in the list of operations with an unknown outcome, which are tried after the completed operations.
    Open(u32),
}

enum SearchResult {
    Order,
    NoOrder,
    BudgetExhausted,
    Stopped,
}

struct Search<'a, O: Object> {
    operations: &'a [TimedAction<O::Action>],
    event_index: &'a EventIndex,
    object: O,
    limits: &'a Limits<'a>,
    /// The start and end events of completed operations that are not linearized yet.
    required: LinkedLists,
    /// The start events of operations with an unknown outcome that are not linearized yet.
    open: LinkedLists,
    /// The completed operations that are not linearized yet, grouped by action.
    action_groups: LinkedLists,
    placed: Vec<(u32, O::Undo)>,
    is_placed: Vec<bool>,
    /// The fingerprint of the set of linearized operations.
    fingerprint: u128,
    visited: VisitedSet,
    /// The position and operation of the latest end event that blocked the search.
    farthest: Option<(u32, u32)>,
}

impl<'a, O: Object> Search<'a, O> {
    fn new(
        operations: &'a [TimedAction<O::Action>],
        event_index: &'a EventIndex,
        object: O,
        limits: &'a Limits<'a>,
    ) -> Self {
        let members = |open: bool| {
            let events = event_index.events.iter().zip(0_u32..);
            events
                .filter(move |((operation, _), _)| operations[*operation as usize].end.is_none() == open)
                .map(|(_, position)| position)
        };
        Self {
            operations,
            event_index,
            object,
            limits,
            required: LinkedLists::new(event_index.events.len(), [members(false)].into_iter()),
            open: LinkedLists::new(event_index.events.len(), [members(true)].into_iter()),
            action_groups: LinkedLists::new(
                operations.len(),
                event_index.action_groups.iter().map(|list| list.iter().copied()),
            ),
            placed: Vec::new(),
            is_placed: vec![false; operations.len()],
            fingerprint: 0,
            visited: VisitedSet::default(),
            farthest: None,
        }
    }

    /// Searches until all operations that end before the event at `horizon` are linearized.
    fn run(&mut self, horizon: u32) -> SearchResult {
        let allowed = self.limits.budget.saturating_add(FREE_STEPS_PER_OPERATION * self.operations.len() as u64);
        let mut steps = 0_u64;
        let mut cursor = Cursor::Required(self.required.first());
        loop {
            let (Cursor::Required(at) | Cursor::Open(at)) = cursor;
            let must_backtrack = match cursor {
                Cursor::Required(NONE) => return SearchResult::Order,
                Cursor::Required(_) => {
                    let (operation, starts) = self.event_index.events[at as usize];
                    if !starts {
                        if at >= horizon {
                            return SearchResult::Order;
                        }
                        if self.farthest.is_none_or(|(farthest, _)| farthest < at) {
                            self.farthest = Some((at, operation));
                        }
                        cursor = Cursor::Open(self.open.first());
                        continue;
                    }
                    false
                }
                Cursor::Open(NONE) => true,
                // An operation cannot be next if it starts after the end of an operation that is not linearized yet.
                Cursor::Open(_) => at > self.barrier(),
            };
            if must_backtrack {
                let last = loop {
                    let Some(last) = self.backtrack() else { return SearchResult::NoOrder };
                    let TimedAction { action, end, .. } = &self.operations[last as usize];
                    if end.is_none() || !O::is_read_only(action) {
                        break last;
                    }
                };
                cursor = self.next_candidate(last);
                continue;
            }
            steps += 1;
            if steps > allowed {
                return SearchResult::BudgetExhausted;
            }
            if steps.is_multiple_of(STOP_CHECK_INTERVAL) && self.limits.stop.load(Ordering::Relaxed) {
                return SearchResult::Stopped;
            }
            let operation = self.event_index.events[at as usize].0;
            cursor = if self.place(operation) {
                Cursor::Required(self.required.first())
            } else {
                self.next_candidate(operation)
            };
        }
    }

    /// Returns the next candidate after `operation`, which must not be linearized at present.
    fn next_candidate(&self, operation: u32) -> Cursor {
        let start = self.event_index.starts[operation as usize] as usize;
        if self.operations[operation as usize].end.is_none() {
            Cursor::Open(self.open.next[start])
        } else {
            Cursor::Required(self.required.next[start])
        }
    }

    /// Returns the position of the earliest end event among the operations not linearized yet.
    fn barrier(&self) -> u32 {
        let mut at = self.required.first();
        while at != NONE && self.event_index.events[at as usize].1 {
            at = self.required.next[at as usize];
        }
        at
    }

    /// Appends `operation` to the linearization if the model allows it and the resulting configuration is new. Returns
    /// whether it did.
    fn place(&mut self, operation: u32) -> bool {
        let index = operation as usize;
        let TimedAction { action, end, .. } = &self.operations[index];
        let first = self.event_index.before[index];
        if first != NONE && !self.is_placed[first as usize] {
            return false;
        }
        let before = if end.is_none() { Some(self.object.fingerprint()) } else { None };
        let Some(undo) = self.object.apply(action) else { return false };
        let state = self.object.fingerprint();
        let set = self.fingerprint ^ mix(u64::from(operation), OPERATION_SALT);
        let is_redundant = before == Some(state) || self.has_earlier_equivalent(operation);
        if is_redundant || !self.visited.insert(set ^ state) {
            self.object.undo(action, undo);
            return false;
        }
        self.fingerprint = set;
        self.is_placed[index] = true;
        self.placed.push((operation, undo));
        if end.is_none() {
            self.open.unlink(self.event_index.starts[index]);
        } else {
            self.required.unlink(self.event_index.starts[index]);
            self.required.unlink(self.event_index.ends[index]);
            if self.event_index.action_group[index] != NONE {
                self.action_groups.unlink(operation);
            }
        }
        if O::GROWS && !self.next_read_is_reachable() {
            self.backtrack();
            return false;
        }
        true
    }

    /// Returns whether another operation with the same action can be linearized now and ends earlier.
    fn has_earlier_equivalent(&self, operation: u32) -> bool {
        let list = self.event_index.action_group[operation as usize];
        if list == NONE {
            return false;
        }
        let barrier = self.barrier();
        let mut other = self.action_groups.first_of(list);
        for _ in 0..SAME_ACTION_SCAN_MAX {
            if other == NONE || other == operation {
                return false;
            }
            if self.event_index.starts[other as usize] < barrier {
                return true;
            }
            other = self.action_groups.next[other as usize];
        }
        false
    }

    /// Returns whether the result of the next completed read may still be reachable. If no overwriting operation starts
    /// before that read ends, the current state must be able to grow into the result.
    fn next_read_is_reachable(&self) -> bool {
        let overwrites = |position: u32| {
            let (operation, starts) = self.event_index.events[position as usize];
            starts && O::overwrites(&self.operations[operation as usize].action)
        };
        let mut at = self.required.first();
        for _ in 0..LOOKAHEAD_MAX {
            if at == NONE || overwrites(at) {
                return true;
            }
            let (operation, starts) = self.event_index.events[at as usize];
            let action = &self.operations[operation as usize].action;
            if !starts && O::is_read_only(action) {
                let mut open = self.open.first();
                for _ in 0..LOOKAHEAD_MAX {
                    if open == NONE || open > at {
                        return self.object.can_grow_into(action);
                    }
                    if overwrites(open) {
                        return true;
                    }
                    open = self.open.next[open as usize];
                }
                return true;
            }
            at = self.required.next[at as usize];
        }
        true
    }

    fn backtrack(&mut self) -> Option<u32> {
        let (operation, undo) = self.placed.pop()?;
        let index = operation as usize;
        let TimedAction { action, end, .. } = &self.operations[index];
        self.object.undo(action, undo);
        self.fingerprint ^= mix(u64::from(operation), OPERATION_SALT);
        self.is_placed[index] = false;
        if end.is_none() {
            self.open.relink(self.event_index.starts[index]);
        } else {
            if self.event_index.action_group[index] != NONE {
                self.action_groups.relink(operation);
            }
            self.required.relink(self.event_index.ends[index]);
            self.required.relink(self.event_index.starts[index]);
        }
        Some(operation)
    }

    fn order(&self) -> Vec<usize> {
        self.placed.iter().map(|(operation, _)| *operation as usize).collect()
    }
}
