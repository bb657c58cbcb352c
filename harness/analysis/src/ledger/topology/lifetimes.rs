//! When a queue, exchange or binding existed. A change takes effect at an unknown time between request and answer.

use ferret_check::fates::{Certainty, TimeRange};
use ferret_events::Nanos;

use crate::ledger::recording::{NEVER, Time};

/// The earliest and the latest time of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub earliest: Time,
    pub latest: Time,
}

impl Window {
    pub(crate) const fn new(earliest: Time, latest: Time) -> Self {
        Self { earliest, latest }
    }

    /// Returns the window of an event whose time is known exactly.
    pub const fn at(time: Time) -> Self {
        Self::new(time, time)
    }

    /// Returns whether the event can have happened within `from..=to`.
    pub(crate) fn overlaps(self, from: Time, to: Time) -> bool {
        self.earliest <= to && self.latest >= from
    }
}

/// Returns `None` for a time that never comes.
pub fn bound(time: Time) -> Option<Nanos> {
    (time < NEVER).then_some(Nanos(time))
}

impl From<Window> for TimeRange {
    fn from(window: Window) -> Self {
        Self { from: Nanos(window.earliest), to: bound(window.latest) }
    }
}

impl From<TimeRange> for Window {
    fn from(range: TimeRange) -> Self {
        Self::new(range.from.0.min(NEVER), range.to.map_or(NEVER, |to| to.0.min(NEVER)))
    }
}

/// The creation window of an object that appears only in the broker's final export.
pub const UNOBSERVED: Window = Window::new(0, NEVER);

pub struct Lifetime<T> {
    created: Window,
    removed: Window,
    pub value: T,
}

/// The lifetimes under one name, oldest first.
pub struct Lifetimes<T>(Vec<Lifetime<T>>);

impl<T> Default for Lifetimes<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Lifetimes<T> {
    /// Returns the values of the lifetimes that can overlap `window`.
    pub fn values_within(&self, window: Window) -> impl Iterator<Item = &T> {
        let first = self.0.partition_point(|lifetime| lifetime.removed.latest < window.earliest);
        self.0[first..].iter().take_while(move |it| it.created.earliest <= window.latest).map(|it| &it.value)
    }

    /// Begins a lifetime, unless one is under way. Returns its value.
    pub fn create(&mut self, created: Window, value: T) -> &mut T {
        match self.0.last_mut().filter(|last| last.removed.earliest == NEVER) {
            Some(last) => last.created.latest = last.created.latest.min(created.latest),
            None => self.0.push(Lifetime { created, removed: Window::at(NEVER), value }),
        }
        &mut self.0.last_mut().expect("there is one now").value
    }

    pub fn remove(&mut self, window: Window) {
        let Window { earliest, latest } = window;
        for life in
            self.0.iter_mut().rev().take_while(|life| life.removed.latest > latest || life.removed.earliest == NEVER)
        {
            life.removed = Window::new(life.removed.earliest.min(earliest), latest);
        }
    }

    /// Whether the object existed when an event in `window` happened.
    pub fn during(&self, window: Window) -> Option<Certainty> {
        let life = self.started_by(window.latest).filter(|life| life.removed.latest >= window.earliest)?;
        let existed_throughout =
            life.created.latest <= window.earliest && window.latest.min(NEVER) <= life.removed.earliest;
        Some(match life.created {
            UNOBSERVED => Certainty::Unobserved,
            _ if existed_throughout => Certainty::Certain,
            _ => Certainty::Racing,
        })
    }

    /// The value of the last lifetime that began by `at`, or else of the first.
    pub fn value(&self, at: Time) -> Option<&T> {
        self.started_by(at).or(self.0.first()).map(|life| &life.value)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn started_by(&self, at: Time) -> Option<&Lifetime<T>> {
        self.0[..self.0.partition_point(|life| life.created.earliest <= at)].last()
    }
}
