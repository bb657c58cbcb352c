//! When a queue, exchange or binding existed. A change takes effect at an unknown time between request and answer.

use crate::recording::{NEVER, Time};

/// The earliest and the latest time of an event.
pub type Window = (Time, Time);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    /// The object was being created or removed concurrently, so it may or may not have existed.
    Racing,
    /// The object was created at an unknown time by a client that bypassed the proxy.
    Unobserved,
    Certain,
}

/// The creation window of an object that appears only in the broker's final export.
pub const UNOBSERVED: Window = (0, NEVER);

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
    /// Begins a lifetime, unless one is under way. Returns its value.
    pub fn create(&mut self, created: Window, value: T) -> &mut T {
        match self.0.last_mut().filter(|last| last.removed.0 == NEVER) {
            Some(last) => last.created.1 = last.created.1.min(created.1),
            None => self.0.push(Lifetime { created, removed: (NEVER, NEVER), value }),
        }
        &mut self.0.last_mut().expect("there is one now").value
    }

    pub fn remove(&mut self, (earliest, latest): Window) {
        for life in self.0.iter_mut().rev().take_while(|life| life.removed.1 > latest || life.removed.0 == NEVER) {
            life.removed = (life.removed.0.min(earliest), latest);
        }
    }

    /// Whether the object existed when an event in `window` happened.
    pub fn during(&self, (from, to): Window) -> Option<Certainty> {
        let life = self.started_by(to).filter(|life| life.removed.1 >= from)?;
        Some(match life.created {
            UNOBSERVED => Certainty::Unobserved,
            (_, created) if created <= from && to.min(NEVER) <= life.removed.0 => Certainty::Certain,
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
        self.0[..self.0.partition_point(|life| life.created.0 <= at)].last()
    }
}
