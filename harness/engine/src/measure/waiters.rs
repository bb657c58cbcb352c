//! Finds the periods in which clients waited for one service of one queue, and none was served.

use std::collections::BTreeMap;

/// A period without service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) from: u64,
    pub(super) to: u64,
    /// When the queue had last served a client, or 0.
    pub(super) served_before: u64,
    /// Whether the queue served a client at `to`. Otherwise the last client stopped waiting then.
    pub(super) is_served: bool,
}

impl Gap {
    pub(super) fn length(self) -> u64 {
        self.to - self.from
    }
}

/// The waits of the clients. A wait is identified by its start, which can lie in the future.
#[derive(Default)]
pub(super) struct Waiters {
    /// The number of waits that begin at each time.
    starts: BTreeMap<u64, u32>,
    served: u64,
    /// The part of the current gap that is due to waits which have ended, as its start and end.
    ended: Option<(u64, u64)>,
}

impl Waiters {
    pub(super) fn add(&mut self, since: u64) {
        *self.starts.entry(since).or_default() += 1;
    }

    /// Removes a wait that was served, or that another wait continues.
    pub(super) fn remove(&mut self, since: u64) {
        let count = self.starts.get_mut(&since).expect("only a wait that was added is removed");
        *count -= 1;
        if *count == 0 {
            self.starts.remove(&since);
        }
    }

    /// Ends a wait at `at` without service. Returns the gap if no other wait continues it.
    pub(super) fn give_up(&mut self, since: u64, at: u64) -> Option<Gap> {
        self.remove(since);
        let own = (since.max(self.served), at);
        let (from, to) = match self.ended.take() {
            Some(ended) if own.0 < own.1 => (own.0.min(ended.0), own.1.max(ended.1)),
            Some(ended) => ended,
            None if own.0 < own.1 => own,
            None => return None,
        };

        if self.earliest().is_some_and(|earliest| earliest <= to) {
            self.ended = Some((from, to));
            return None;
        }
        Some(Gap { from, to, served_before: self.served, is_served: false })
    }

    /// Records that the queue served a client. Returns the gap that this ends. The waits remain.
    pub(super) fn serve(&mut self, at: u64) -> Option<Gap> {
        let served_before = std::mem::replace(&mut self.served, at);
        let ended = self.ended.take().map(|(from, _)| from);
        let from = self.earliest().into_iter().chain(ended).min()?.max(served_before);
        (from < at).then_some(Gap { from, to: at, served_before, is_served: true })
    }

    fn earliest(&self) -> Option<u64> {
        self.starts.first_key_value().map(|(since, _)| *since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(gap: Option<Gap>) -> Option<(u64, u64)> {
        gap.map(|gap| (gap.from, gap.to))
    }

    #[test]
    fn a_gap_begins_with_the_oldest_wait_or_the_latest_service() {
        let mut waiters = Waiters::default();
        waiters.add(10);
        waiters.add(90);
        assert_eq!(span(waiters.serve(30)), Some((10, 30)));
        assert_eq!(span(waiters.serve(50)), Some((30, 50)));
        waiters.remove(10);
        assert_eq!(span(waiters.serve(70)), None, "the other wait has not begun");
    }

    #[test]
    fn overlapping_waits_form_one_gap_and_separate_waits_form_two() {
        let mut waiters = Waiters::default();
        for since in [10, 20, 60] {
            waiters.add(since);
        }
        assert_eq!(span(waiters.give_up(10, 30)), None);
        assert_eq!(span(waiters.give_up(20, 40)), Some((10, 40)));
        assert_eq!(span(waiters.serve(70)), Some((60, 70)));
    }
}
