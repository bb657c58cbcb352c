//! Lets a run watch single messages in Warren's queues, and lets a test destroy some.

use std::cell::OnceCell;

use warren_platform::{LossPoint, QueuedMessage};

use crate::World;

type Hook<T> = Box<dyn Fn(QueuedMessage<'_>) -> T>;

#[derive(Default)]
pub(crate) struct MessageHooks {
    pub(crate) observe: OnceCell<Hook<()>>,
    pub(crate) destroy: OnceCell<(LossPoint, Hook<bool>)>,
}

impl World {
    /// Calls `observe` whenever a replica gives a message its number.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn observe_messages(&self, observe: impl Fn(QueuedMessage<'_>) + 'static) {
        assert!(self.message_hooks().observe.set(Box::new(observe)).is_ok(), "a world has one observer of messages");
    }

    /// Makes the queues lose each message at `point` for which `selects` returns true.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn destroy_messages(&self, point: LossPoint, selects: impl Fn(QueuedMessage<'_>) -> bool + 'static) {
        assert!(self.message_hooks().destroy.set((point, Box::new(selects))).is_ok(), "a world has one point of loss");
    }
}
