//! Which dead letter of a queue has yet to reach which target.
//!
//! Each target has a lane of its own. One that is full or does not answer holds up no other, and those that have a
//! letter do not get it again. Only numbers are kept here: the letters stay in their queue.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter, mem,
    time::Duration,
};

use crate::{platform::GroupId, queue::MessageNumber};

/// So many new letters make a round, and so many of each lane.
const BATCH: usize = 64;

/// How long to wait for room in a queue that refused a message.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// About so many letters without a route are tried again in each such pause.
const UNROUTED_TRIES: usize = 1000;

#[derive(Default)]
pub(super) struct Progress {
    letters: BTreeMap<MessageNumber, Letter>,
    /// Those that were in no round yet, or were left for the next.
    new: BTreeSet<MessageNumber>,
    /// Those that may have arrived everywhere.
    touched: BTreeSet<MessageNumber>,
    lanes: BTreeMap<GroupId, Lane>,
    /// Those that must arrive and have no route, by when they are tried again.
    unrouted: BTreeSet<(Duration, MessageNumber)>,
}

#[derive(Default)]
struct Letter {
    /// The queues that have it, or in whose lanes it is.
    targets: BTreeSet<GroupId>,
    /// In how many lanes it is.
    open: usize,
}

#[derive(Default)]
struct Lane {
    /// By the operations that have no answer yet.
    sent: BTreeMap<u64, MessageNumber>,
    waiting: BTreeSet<MessageNumber>,
    /// Nothing is sent before this time; zero if the target has refused nothing.
    paused_until: Duration,
    /// Nothing is sent in this round.
    held: bool,
}

impl Progress {
    /// Takes note of what is new among all dead letters of the queue, which is mostly at their end.
    pub(super) fn learn(&mut self, all: impl DoubleEndedIterator<Item = MessageNumber> + ExactSizeIterator) {
        let unknown = all.len().saturating_sub(self.letters.len());
        let new: Vec<_> = all.rev().filter(|number| !self.letters.contains_key(number)).take(unknown).collect();
        self.letters.extend(new.iter().map(|number| (*number, Letter::default())));
        self.new.extend(new);
    }

    /// Begins a round: the letters to route, for the first time or again, since bindings may have changed.
    pub(super) fn next_round(&mut self, now: Duration) -> BTreeSet<MessageNumber> {
        self.lanes.retain(|_, lane| !lane.sent.is_empty() || !lane.waiting.is_empty());
        let mut round: BTreeSet<_> = iter::from_fn(|| self.new.pop_first()).take(BATCH).collect();
        for (target, lane) in &mut self.lanes {
            lane.held = !lane.sent.is_empty() || now < lane.paused_until;
            for number in iter::from_fn(|| lane.waiting.pop_first()).take(if lane.held { 0 } else { BATCH }) {
                let letter = self.letters.get_mut(&number).expect("what is in a lane is known");
                letter.targets.remove(target);
                letter.open -= 1;
                round.insert(number);
            }
        }
        let due = self.unrouted.extract_if(..(now, MessageNumber(0)), |_| true);
        round.extend(due.take(BATCH).map(|(_, number)| number));
        self.touched.extend(&round);
        round
    }

    /// A letter of this round is routed to `target`. If it is to go there now, `send` does that and gives the
    /// operation's number, unless no answer is to be expected.
    pub(super) fn route(&mut self, number: MessageNumber, target: GroupId, send: impl FnOnce() -> Option<u64>) {
        let letter = self.letters.get_mut(&number).expect("what is in a round is known");
        if !letter.targets.insert(target) {
            return;
        }
        let lane = self.lanes.entry(target).or_default();
        if lane.held || lane.waiting.first().into_iter().chain(self.new.first()).any(|first| *first < number) {
            lane.waiting.insert(number);
        } else {
            let Some(sequence) = send() else { return };
            lane.sent.insert(sequence, number);
        }
        letter.open += 1;
    }

    /// Keeps a letter of this round for a later one, unless some queue has it or is to get it.
    pub(super) fn keep_unrouted(&mut self, number: MessageNumber, now: Duration) {
        if self.letters[&number].targets.is_empty() {
            let pauses = u32::try_from(1 + self.unrouted.len() / UNROUTED_TRIES).unwrap_or(u32::MAX);
            self.unrouted.insert((now + FULL_PAUSE * pauses, number));
            self.touched.remove(&number);
        }
    }

    /// Takes a letter out of this round, and leaves it for the next.
    pub(super) fn defer(&mut self, number: MessageNumber) {
        self.new.insert(number);
    }

    /// Sends nothing to `target` for a while.
    pub(super) fn pause(&mut self, target: GroupId, now: Duration) {
        let lane = self.lanes.entry(target).or_default();
        if !mem::replace(&mut lane.held, true) {
            lane.paused_until = now + FULL_PAUSE;
        }
    }

    /// Whether something that was sent in this round has no answer yet.
    pub(super) fn awaits_answers(&self) -> bool {
        self.lanes.values().any(|lane| !lane.held && !lane.sent.is_empty())
    }

    pub(super) fn arrived(&mut self, target: GroupId, sequence: u64) {
        if let Some(number) = self.lanes.get_mut(&target).and_then(|lane| lane.sent.remove(&sequence)) {
            self.letters.get_mut(&number).expect("what is in a lane is known").open -= 1;
            self.touched.insert(number);
        }
    }

    /// Whether it is the first refusal since the target's lane was empty.
    pub(super) fn refused(&mut self, target: GroupId, sequence: u64, now: Duration) -> bool {
        let Some(lane) = self.lanes.get_mut(&target) else { return false };
        lane.waiting.extend(lane.sent.remove(&sequence));
        mem::replace(&mut lane.paused_until, now + FULL_PAUSE).is_zero()
    }

    /// What was sent to the target is gone with it.
    pub(super) fn gone(&mut self, target: GroupId) {
        let sent: Vec<u64> = self.lanes.get(&target).iter().flat_map(|lane| lane.sent.keys().copied()).collect();
        sent.into_iter().for_each(|sequence| self.arrived(target, sequence));
    }

    /// Ends a round: forgets the letters that have arrived everywhere, for their queue to do the same.
    pub(super) fn take_done(&mut self) -> Vec<MessageNumber> {
        let touched = mem::take(&mut self.touched).into_iter();
        let done: Vec<_> = touched.filter(|it| self.letters[it].open == 0 && !self.new.contains(it)).collect();
        done.iter().for_each(|number| drop(self.letters.remove(number)));
        done
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const HEALTHY: GroupId = GroupId(2);
    const TROUBLED: GroupId = GroupId(3);

    proptest! {
        /// In each round more letters come, and one target takes them, refuses them or says nothing. Where room is
        /// `short`, only so many of a round go, and that target may be paused.
        #[test]
        fn each_target_gets_each_letter_once_and_in_order_and_none_waits_for_another(
            rounds in vec((0..BATCH as u64, any::<Option<bool>>(), 1..2 * BATCH, any::<bool>()), 0..30),
            short: bool,
        ) {
            let (mut progress, mut dead, mut sent) = (Progress::default(), BTreeSet::new(), Vec::new());
            let mut got = BTreeMap::from([(HEALTHY, Vec::new()), (TROUBLED, Vec::new())]);
            let (mut last, mut sequence, at_last) = (0, 0, (0, Some(true), usize::MAX, false));
            for (round, (more, takes, room, pause)) in (0..).zip(rounds.into_iter().chain([at_last; 100])) {
                let now = FULL_PAUSE / 2 * round;
                dead.extend((last..last + more).map(MessageNumber));
                last += more;
                progress.learn(dead.iter().copied());
                let mut numbers = Vec::from_iter(progress.next_round(now));
                if short {
                    numbers.drain(room.min(numbers.len())..).for_each(|number| progress.defer(number));
                }
                for number in numbers {
                    if short && pause {
                        progress.pause(TROUBLED, now);
                    }
                    for target in [HEALTHY, TROUBLED] {
                        sequence += 1;
                        progress.route(number, target, || {
                            sent.push((target, sequence, number));
                            Some(sequence)
                        });
                    }
                }
                for (target, sequence, number) in sent.extract_if(.., |it| it.0 == HEALTHY || takes.is_some()) {
                    if target == HEALTHY || takes == Some(true) {
                        got.entry(target).or_default().push(number.0);
                        progress.arrived(target, sequence);
                    } else {
                        progress.refused(target, sequence, now);
                    }
                }
                prop_assert!(short || got[&HEALTHY].iter().copied().eq(0..last));
                for number in progress.take_done() {
                    prop_assert!(dead.remove(&number) && got[&TROUBLED].contains(&number.0));
                }
            }
            prop_assert!(got.values().all(|numbers| numbers.iter().copied().eq(0..last)), "{got:?}");
            prop_assert!(dead.is_empty() && progress.letters.is_empty() && progress.lanes.is_empty());
        }
    }
}
