//! Tests of the simulated network, disks and machines, without a broker.

mod determinism;
mod disk;
mod machine;
mod streams;
mod watchdog;
mod worlds;

use std::{cell::RefCell, rc::Rc};

use worlds::{machine, millis, run, seconds, world};

/// A shared list in which a simulated process records values for the test.
struct Recorded<T>(Rc<RefCell<Vec<T>>>);

impl<T> Clone for Recorded<T> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<T: Clone> Recorded<T> {
    fn new() -> Self {
        Self(Rc::default())
    }

    fn push(&self, value: T) {
        self.0.borrow_mut().push(value);
    }

    fn all(&self) -> Vec<T> {
        self.0.borrow().clone()
    }

    fn last(&self) -> Option<T> {
        self.0.borrow().last().cloned()
    }

    fn len(&self) -> usize {
        self.0.borrow().len()
    }
}
