//! Tracks which dead letters of a queue have yet to reach which target queues.
//!
//! Each target is tracked separately, so a full or unresponsive target neither delays the others nor causes duplicates
//! in them. Only message numbers are kept here. The messages stay in their queue.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter, mem,
    time::Duration,
};

use crate::{platform::GroupId, queue::MessageNumber};

/// The maximum number of new dead letters in a round, and of retries for each target.
const BATCH: usize = 64;

/// How long to wait before retrying a full queue that refused a message.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// The approximate number of unroutable dead letters retried per `FULL_PAUSE`.
const UNROUTED_TRIES: usize = 1000;

#[derive(Default)]
pub(super) struct Progress {
    letters: BTreeMap<MessageNumber, DeadLetterState>,
    /// Dead letters that have not been in a round yet, or were deferred to the next round.
    new: BTreeSet<MessageNumber>,
    /// Dead letters to check for completion at the end of the round.
    touched: BTreeSet<MessageNumber>,
    target_states: BTreeMap<GroupId, TargetState>,
    /// Unroutable dead letters that must not be dropped, ordered by retry time.
    unrouted: BTreeSet<(Duration, MessageNumber)>,
}

#[derive(Default)]
struct DeadLetterState {
    /// The target queues that have received this dead letter or for which it is pending.
    targets: BTreeSet<GroupId>,
    /// The number of targets that have yet to receive this dead letter.
    pending_targets: usize,
}

#[derive(Default)]
struct TargetState {
    /// Dead letters in flight to the target, by the sequence number of their operation.
    sent: BTreeMap<u64, MessageNumber>,
    waiting: BTreeSet<MessageNumber>,
    /// Nothing is sent to the target before this time. Zero if the target has never been paused.
    paused_until: Duration,
    /// Nothing is sent to the target in the current round.
    held: bool,
}

impl Progress {
    /// Starts tracking the dead letters in `all` that are not tracked yet. Searches from the end, where new entries
    /// usually are.
    pub(super) fn track_new(&mut self, all: impl DoubleEndedIterator<Item = MessageNumber> + ExactSizeIterator) {
        let unknown = all.len().saturating_sub(self.letters.len());
        let new: Vec<_> = all.rev().filter(|number| !self.letters.contains_key(number)).take(unknown).collect();
        self.letters.extend(new.iter().map(|number| (*number, DeadLetterState::default())));
        self.new.extend(new);
    }

    /// Starts a round and returns the dead letters to route. Retries are routed again, because bindings may have
    /// changed.
    pub(super) fn next_round(&mut self, now: Duration) -> BTreeSet<MessageNumber> {
        self.target_states.retain(|_, state| !state.sent.is_empty() || !state.waiting.is_empty());
        let mut round = iter::from_fn(|| self.new.pop_first()).take(BATCH).collect::<BTreeSet<_>>();
        for (target, state) in &mut self.target_states {
            state.held = !state.sent.is_empty() || now < state.paused_until;
            for number in iter::from_fn(|| state.waiting.pop_first()).take(if state.held { 0 } else { BATCH }) {
                let letter = self.letters.get_mut(&number).expect("pending dead letters are tracked");
                letter.targets.remove(target);
                letter.pending_targets -= 1;
                round.insert(number);
            }
        }
        let due = self.unrouted.extract_if(..(now, MessageNumber(0)), |_| true);
        round.extend(due.take(BATCH).map(|(_, number)| number));
        self.touched.extend(&round);
        round
    }

    /// Records that a dead letter is routed to `target`, and calls `send` if it can be sent now. `send` returns the
    /// operation's sequence number, or `None` if no outcome will follow.
    pub(super) fn route(&mut self, number: MessageNumber, target: GroupId, send: impl FnOnce() -> Option<u64>) {
        let letter = self.letters.get_mut(&number).expect("dead letters in a round are tracked");
        if !letter.targets.insert(target) {
            return;
        }
        let state = self.target_states.entry(target).or_default();
        if state.held || state.waiting.first().into_iter().chain(self.new.first()).any(|first| *first < number) {
            state.waiting.insert(number);
        } else {
            let Some(sequence) = send() else { return };
            state.sent.insert(sequence, number);
        }
        letter.pending_targets += 1;
    }

    /// Schedules a retry for an unroutable dead letter, unless it already has a target from an earlier round.
    pub(super) fn keep_unrouted(&mut self, number: MessageNumber, now: Duration) {
        if self.letters[&number].targets.is_empty() {
            let pauses = u32::try_from(1 + self.unrouted.len() / UNROUTED_TRIES).unwrap_or(u32::MAX);
            self.unrouted.insert((now + FULL_PAUSE * pauses, number));
            self.touched.remove(&number);
        }
    }

    /// Defers a dead letter to the next round.
    pub(super) fn defer(&mut self, number: MessageNumber) {
        self.new.insert(number);
    }

    /// Stops sending to `target` for `FULL_PAUSE`.
    pub(super) fn pause(&mut self, target: GroupId, now: Duration) {
        let state = self.target_states.entry(target).or_default();
        if !mem::replace(&mut state.held, true) {
            state.paused_until = now + FULL_PAUSE;
        }
    }

    /// Returns whether any publish sent in this round still awaits its outcome.
    pub(super) fn awaits_outcomes(&self) -> bool {
        self.target_states.values().any(|state| !state.held && !state.sent.is_empty())
    }

    pub(super) fn arrived(&mut self, target: GroupId, sequence: u64) {
        if let Some(number) = self.target_states.get_mut(&target).and_then(|state| state.sent.remove(&sequence)) {
            self.letters.get_mut(&number).expect("pending dead letters are tracked").pending_targets -= 1;
            self.touched.insert(number);
        }
    }

    /// Records that `target` refused a dead letter, and schedules a retry. Returns whether this is the first refusal
    /// since the target last had nothing pending.
    pub(super) fn refused(&mut self, target: GroupId, sequence: u64, now: Duration) -> bool {
        let Some(state) = self.target_states.get_mut(&target) else { return false };
        state.waiting.extend(state.sent.remove(&sequence));
        mem::replace(&mut state.paused_until, now + FULL_PAUSE).is_zero()
    }

    /// Treats all dead letters in flight to a deleted or lost target as delivered.
    pub(super) fn target_gone(&mut self, target: GroupId) {
        let sent: Vec<u64> =
            self.target_states.get(&target).iter().flat_map(|state| state.sent.keys().copied()).collect();
        sent.into_iter().for_each(|sequence| self.arrived(target, sequence));
    }

    /// Ends a round. Removes and returns the dead letters that have reached all targets, so that the source queue can
    /// drop them.
    pub(super) fn take_done(&mut self) -> Vec<MessageNumber> {
        let touched = mem::take(&mut self.touched).into_iter();
        let done: Vec<_> =
            touched.filter(|it| self.letters[it].pending_targets == 0 && !self.new.contains(it)).collect();
        done.iter().for_each(|number| drop(self.letters.remove(number)));
        done
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const HEALTHY: GroupId = GroupId(2);
    const UNRELIABLE: GroupId = GroupId(3);

    proptest! {
        /// Each round adds dead letters, and one target accepts them, refuses them or does not respond. If `short` is
        /// set, only part of each round is sent and that target may be paused.
        #[test]
        #[ignore = "second tier: slow"]
        fn each_target_gets_each_letter_once_and_in_order_and_none_waits_for_another(
            rounds in vec((0..BATCH as u64, any::<Option<bool>>(), 1..2 * BATCH, any::<bool>()), 0..30),
            short: bool,
        ) {
            let mut progress = Progress::default();
            let mut dead = BTreeSet::new();
            let mut sent = Vec::new();
            let mut got = BTreeMap::from([(HEALTHY, Vec::new()), (UNRELIABLE, Vec::new())]);
            let mut last = 0;
            let mut sequence = 0;
            let final_round = (0, Some(true), usize::MAX, false);
            for (round, (more, accepts, room, pause)) in (0..).zip(rounds.into_iter().chain([final_round; 100])) {
                let now = FULL_PAUSE / 2 * round;
                dead.extend((last..last + more).map(MessageNumber));
                last += more;
                progress.track_new(dead.iter().copied());
                let mut numbers = Vec::from_iter(progress.next_round(now));
                if short {
                    numbers.drain(room.min(numbers.len())..).for_each(|number| progress.defer(number));
                }
                for number in numbers {
                    if short && pause {
                        progress.pause(UNRELIABLE, now);
                    }
                    for target in [HEALTHY, UNRELIABLE] {
                        sequence += 1;
                        progress.route(number, target, || {
                            sent.push((target, sequence, number));
                            Some(sequence)
                        });
                    }
                }
                for (target, sequence, number) in sent.extract_if(.., |it| it.0 == HEALTHY || accepts.is_some()) {
                    if target == HEALTHY || accepts == Some(true) {
                        got.entry(target).or_default().push(number.0);
                        progress.arrived(target, sequence);
                    } else {
                        progress.refused(target, sequence, now);
                    }
                }
                prop_assert!(short || got[&HEALTHY].iter().copied().eq(0..last));
                for number in progress.take_done() {
                    prop_assert!(dead.remove(&number) && got[&UNRELIABLE].contains(&number.0));
                }
            }
            prop_assert!(got.values().all(|numbers| numbers.iter().copied().eq(0..last)), "{got:?}");
            prop_assert!(dead.is_empty() && progress.letters.is_empty() && progress.target_states.is_empty());
        }
    }
}
