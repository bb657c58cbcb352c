//! Operations that this node's session has submitted to one group and not yet applied locally.
//!
//! Operations are numbered on submission and proposed in order, batched into commands. After a timeout or a leader
//! change, proposing restarts at the first unapplied operation. The state machine discards duplicates. Duplicates in
//! the log are limited to one window per leader change, and by exponential backoff otherwise.
//!
//! A copy of a large fanout is withheld until [`super::fanout`] releases it. Later operations wait for it.

use std::{collections::VecDeque, rc::Rc, time::Duration};

use crate::{budget::Charge, replication::extra_commit_time};

/// Limits on the operations and bytes in one command. A single operation may exceed the byte limit.
const COMMAND_OPERATIONS_MAX: usize = 256;
const COMMAND_BYTES_MAX: usize = 256 << 10;

/// Limits on the bytes and operations in flight (proposed and not yet applied).
const WINDOW_BYTES: usize = 8 << 20;
const WINDOW_OPERATIONS: usize = 16 * COMMAND_OPERATIONS_MAX;

/// The longest wait between two proposals of the same operations.
const RESEND_MAX: Duration = Duration::from_secs(4);

pub(super) struct Pending<T> {
    /// Sequence of the first operation in `operations`: all before it are applied.
    first: u64,
    operations: VecDeque<(T, usize)>,
    bytes: usize,
    /// How many of `operations` are proposed, and their bytes.
    proposed: usize,
    proposed_bytes: usize,
    resend: Resend,
    /// The memory of messages, by ascending sequence. The copies of a message share one charge.
    charges: VecDeque<(u64, Rc<Charge>)>,
    /// The sequences of the operations that must not be proposed yet, ascending.
    withheld: VecDeque<u64>,
    /// The sequence of the last operation that was released.
    released: u64,
}

struct Resend {
    after: Duration,
    /// The current resend timeout. It doubles after each resend without progress.
    wait: Duration,
    /// When an operation was last applied, or was proposed while none was in flight.
    last_progress: Duration,
}

/// Consecutive operations that form one command.
pub(super) struct OperationBatch<'a, T> {
    pub(super) first: u64,
    pub(super) operations: Vec<&'a T>,
    /// The estimated total size of the operations.
    pub(super) bytes: usize,
}

impl<T: Clone> Pending<T> {
    /// `resend_after` is the wait before unapplied operations are proposed again.
    pub(super) fn new(resend_after: Duration) -> Self {
        let resend = Resend { after: resend_after, wait: resend_after, last_progress: Duration::ZERO };
        let (operations, charges, withheld) = Default::default();
        Self { first: 1, operations, bytes: 0, proposed: 0, proposed_bytes: 0, resend, charges, withheld, released: 0 }
    }

    /// Adds an operation of about `bytes` bytes; returns its sequence.
    pub(super) fn push(&mut self, operation: T, bytes: usize) -> u64 {
        self.operations.push_back((operation, bytes));
        self.bytes += bytes;
        self.first + self.operations.len() as u64 - 1
    }

    /// Keeps `charge` until the operation that was just pushed as `sequence` is applied.
    pub(super) fn attach(&mut self, sequence: u64, charge: Rc<Charge>) {
        self.charges.push_back((sequence, charge));
    }

    /// Keeps the operation that was just pushed as `sequence` from being proposed until it is released.
    pub(super) fn withhold(&mut self, sequence: u64) {
        self.withheld.push_back(sequence);
    }

    /// Releases the first withheld operation. Returns its sequence and its bytes.
    pub(super) fn release(&mut self) -> Option<(u64, usize)> {
        self.released = self.withheld.pop_front()?;
        let operation = self.released.checked_sub(self.first).and_then(|index| self.operations.get(index as usize));
        Some((self.released, operation.map_or(0, |(_, bytes)| *bytes)))
    }

    pub(super) fn has_unreleased(&self) -> bool {
        !self.withheld.is_empty()
    }

    /// Whether every released operation is applied.
    pub(super) fn has_applied_released(&self) -> bool {
        self.has_applied(self.released)
    }

    /// Returns whether an operation that matches `wanted` is blocked only by an earlier withheld operation.
    pub(super) fn unreleased_blocks(&self, wanted: impl Fn(&T) -> bool) -> bool {
        let mut behind = (self.first..).zip(&self.operations).skip(self.proposable());
        behind.any(|(sequence, (operation, _))| self.withheld.binary_search(&sequence).is_err() && wanted(operation))
    }

    /// How many operations precede the first withheld one.
    fn proposable(&self) -> usize {
        self.withheld.front().map_or(self.operations.len(), |sequence| sequence.saturating_sub(self.first) as usize)
    }

    /// Bytes submitted and not yet applied.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The sequence of the oldest operation that is not applied.
    pub(super) fn oldest(&self) -> Option<u64> {
        (!self.operations.is_empty()).then_some(self.first)
    }

    /// Whether the operation of that number was applied.
    pub(super) fn has_applied(&self, sequence: u64) -> bool {
        self.first > sequence
    }

    pub(super) fn contains(&self, predicate: impl Fn(&T) -> bool) -> bool {
        self.operations.iter().any(|(operation, _)| predicate(operation))
    }

    /// Removes the operations up to and including `sequence`, which have been applied.
    pub(super) fn mark_applied(&mut self, sequence: u64, now: Duration) {
        while self.pop_applied(sequence, now).is_some() {}
    }

    /// Removes and returns the operations up to and including `sequence`, with their sequence numbers.
    pub(super) fn take_applied(&mut self, sequence: u64, now: Duration) -> Vec<(u64, T)> {
        std::iter::from_fn(|| self.pop_applied(sequence, now)).collect()
    }

    fn pop_applied(&mut self, sequence: u64, now: Duration) -> Option<(u64, T)> {
        if self.first > sequence {
            return None;
        }
        let (operation, bytes) = self.operations.pop_front()?;
        self.bytes -= bytes;
        if self.charges.front().is_some_and(|(sequence, _)| *sequence == self.first) {
            self.charges.pop_front();
        }
        if self.proposed > 0 {
            self.proposed -= 1;
            self.proposed_bytes -= bytes;
        }
        self.resend.last_progress = now;
        self.resend.wait = self.resend.after;
        self.first += 1;
        Some((self.first - 1, operation))
    }

    /// Returns the batches that fit in the window, and marks them as proposed.
    pub(super) fn next_batches(&mut self, now: Duration) -> Vec<OperationBatch<'_, T>> {
        self.next_batches_of(COMMAND_OPERATIONS_MAX, now)
    }

    /// Like [`Self::next_batches`], with at most `operations_max` operations per batch.
    pub(super) fn next_batches_of(&mut self, operations_max: usize, now: Duration) -> Vec<OperationBatch<'_, T>> {
        let mut batches = Vec::new();
        while self.may_propose() {
            let first = self.first + self.proposed as u64;
            let mut operations = Vec::new();
            let mut bytes = 0;
            for (operation, size) in self.operations.range(self.proposed..self.proposable()) {
                let full = operations.len() >= operations_max || bytes + size > COMMAND_BYTES_MAX;
                if full && !operations.is_empty() {
                    break;
                }
                operations.push(operation);
                bytes += size;
            }
            // A new proposal must not restart the timer for earlier proposals, which may be lost.
            if self.proposed == 0 {
                self.resend.last_progress = now;
            }
            self.proposed += operations.len();
            self.proposed_bytes += bytes;
            batches.push(OperationBatch { first, operations, bytes });
        }
        batches
    }

    /// Whether there is something to propose and the window has room.
    pub(super) fn may_propose(&self) -> bool {
        self.proposed < self.proposable() && self.proposed < WINDOW_OPERATIONS && self.proposed_bytes < WINDOW_BYTES
    }

    /// Marks all operations as not proposed, so that they are resent.
    pub(super) fn rewind(&mut self) {
        self.proposed = 0;
        self.proposed_bytes = 0;
    }

    /// Returns the sequences of the proposed operations that match `wanted`. Used by planted bugs.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn proposed(&self, wanted: impl Fn(&T) -> bool) -> Vec<u64> {
        let proposed = (self.first..).zip(self.operations.range(..self.proposed));
        proposed.filter(|(_, (operation, _))| wanted(operation)).map(|(sequence, _)| sequence).collect()
    }

    /// Returns whether operations are in flight and none has ever been applied. Used by planted bugs.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn is_first_batch_in_flight(&self) -> bool {
        self.first == 1 && self.proposed > 0
    }

    /// Planted bug: resubmits the proposed operations with new sequence numbers.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn renumber(&mut self) {
        let proposed: Vec<(T, usize)> = self.operations.range(..self.proposed).cloned().collect();
        for (operation, bytes) in proposed {
            self.push(operation, bytes);
        }
    }

    /// Marks all operations for resending if the resend timeout has expired. Returns whether it had.
    pub(super) fn rewind_if_stuck(&mut self, now: Duration) -> bool {
        let wait = self.resend.wait + extra_commit_time(self.proposed_bytes);
        let stuck = self.proposed > 0 && now.saturating_sub(self.resend.last_progress) >= wait;
        if stuck {
            self.resend.wait = (self.resend.wait * 2).min(RESEND_MAX);
            self.rewind();
        }
        stuck
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESEND: Duration = Duration::from_millis(500);

    fn sequences(gathered: Vec<OperationBatch<'_, u32>>) -> Vec<(u64, Vec<u32>)> {
        let copied = |operations: Vec<&u32>| operations.into_iter().copied().collect();
        gathered.into_iter().map(|gathered| (gathered.first, copied(gathered.operations))).collect()
    }

    #[test]
    fn pending_operations_are_batched_into_one_command() {
        let mut pending = Pending::new(RESEND);
        assert_eq!([pending.push(7, 10), pending.push(8, 10)], [1, 2]);
        assert_eq!(sequences(pending.next_batches(Duration::ZERO)), [(1, vec![7, 8])]);
        assert_eq!(sequences(pending.next_batches(Duration::ZERO)), []);
        assert_eq!(pending.take_applied(1, Duration::ZERO), [(1, 7)]);
        pending.rewind();
        assert_eq!(sequences(pending.next_batches(Duration::ZERO)), [(2, vec![8])]);
        assert_eq!(pending.bytes(), 10);
    }

    #[test]
    fn nothing_overtakes_a_withheld_operation() {
        let mut pending = Pending::new(RESEND);
        pending.push(7, 10);
        let withheld = pending.push(8, 20);
        pending.withhold(withheld);
        assert!(!pending.unreleased_blocks(|_| true));
        pending.push(9, 10);
        assert!(pending.unreleased_blocks(|_| true));
        assert_eq!(sequences(pending.next_batches(Duration::ZERO)), [(1, vec![7])]);
        assert_eq!(pending.release(), Some((2, 20)));
        assert_eq!(sequences(pending.next_batches(Duration::ZERO)), [(2, vec![8, 9])]);
    }

    #[test]
    fn unapplied_operations_are_proposed_again_at_growing_intervals() {
        let mut pending = Pending::new(RESEND);
        pending.push(7, 10);
        pending.next_batches(Duration::ZERO);
        assert!(!pending.rewind_if_stuck(RESEND - Duration::from_millis(1)));
        assert!(pending.rewind_if_stuck(RESEND));
        assert_eq!(sequences(pending.next_batches(RESEND)), [(1, vec![7])]);
        assert!(!pending.rewind_if_stuck(RESEND * 2));
        assert!(pending.rewind_if_stuck(RESEND * 3));
    }

    #[test]
    fn large_operations_get_a_longer_resend_timeout() {
        let mut pending = Pending::new(RESEND);
        pending.push(7, 64 << 20);
        pending.next_batches(Duration::ZERO);
        assert!(!pending.rewind_if_stuck(RESEND * 20));
        assert!(pending.rewind_if_stuck(RESEND * 40));
    }

    #[test]
    fn new_operations_do_not_postpone_a_resend() {
        let mut pending = Pending::new(RESEND);
        let step = RESEND / 5;
        for turn in 0..5 {
            assert!(!pending.rewind_if_stuck(step * turn));
            pending.push(turn, 10);
            pending.next_batches(step * turn);
        }
        assert!(pending.rewind_if_stuck(RESEND), "the resend timeout has expired");
        assert_eq!(sequences(pending.next_batches(RESEND)), [(1, vec![0, 1, 2, 3, 4])]);
    }

    #[test]
    fn the_window_limits_proposals_and_large_operations_are_not_batched() {
        let mut pending = Pending::new(RESEND);
        for operation in 0..40 {
            pending.push(operation, COMMAND_BYTES_MAX);
        }
        let gathered = sequences(pending.next_batches(Duration::ZERO));
        assert_eq!(gathered.len(), WINDOW_BYTES / COMMAND_BYTES_MAX);
        assert!(gathered.iter().all(|(_, operations)| operations.len() == 1));
        pending.mark_applied(1, Duration::ZERO);
        assert!(pending.may_propose());
    }
}
