//! The timers of a simulation.
//!
//! A deadline is rounded up to a whole millisecond. Timers with one deadline fire in the order of their first polls.
//! tokio's timers behave in the same way, but pay for a lock at each use.

use std::{
    cell::{Cell, RefCell},
    cmp::Reverse,
    collections::BinaryHeap,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker, ready},
};

use tokio::task::coop;

const RESOLUTION_NS: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Timers {
    /// Also has the entries of cancelled timers, until their deadlines pass.
    queue: RefCell<BinaryHeap<Reverse<Entry>>>,
    /// One slot for each existing [`Sleep`].
    slots: RefCell<Vec<Slot>>,
    free_slots: RefCell<Vec<usize>>,
    /// The number of entries so far.
    entries: Cell<u64>,
    /// All timers up to this time have fired.
    fired_until_ns: Cell<u64>,
    /// The deadline of the last entry that has left the queue.
    last_deadline_ns: Cell<Option<u64>>,
}

/// Entries are ordered by their fields, from the first to the last.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    deadline_ns: u64,
    number: u64,
    slot: usize,
}

#[derive(Default)]
struct Slot {
    /// The number of the only entry that may wake this slot's task. Entries count from 1.
    entry: u64,
    waker: Option<Waker>,
}

impl Timers {
    pub(super) fn sleep_until(self: &Rc<Self>, at_ns: u64) -> Sleep {
        let slot = self.free_slots.borrow_mut().pop().unwrap_or_else(|| {
            let mut slots = self.slots.borrow_mut();
            slots.push(Slot::default());
            slots.len() - 1
        });
        let sleep = Sleep { timers: Rc::clone(self), deadline_ns: round_up(at_ns), slot, has_place: false };
        self.enqueue(&sleep);
        sleep
    }

    /// Gives `sleep` the last place among the timers of its deadline.
    fn enqueue(&self, sleep: &Sleep) {
        self.entries.update(|entries| entries + 1);
        let number = self.entries.get();
        self.slots.borrow_mut()[sleep.slot].entry = number;
        if !sleep.has_fired() {
            self.queue.borrow_mut().push(Reverse(Entry { deadline_ns: sleep.deadline_ns, number, slot: sleep.slot }));
        }
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.queue.borrow().peek().map(|Reverse(entry)| entry.deadline_ns)
    }

    /// Returns whether a timer, cancelled or not, has had the deadline `now_ns`.
    pub(super) fn was_due_at(&self, now_ns: u64) -> bool {
        self.last_deadline_ns.get() == Some(now_ns)
    }

    /// Wakes the tasks whose timers are due at `now_ns`.
    pub(super) fn fire_until(&self, now_ns: u64) {
        self.fired_until_ns.set(now_ns);
        while self.next_deadline().is_some_and(|deadline| deadline <= now_ns) {
            let Some(Reverse(entry)) = self.queue.borrow_mut().pop() else { break };
            self.last_deadline_ns.set(Some(entry.deadline_ns));

            let mut slots = self.slots.borrow_mut();
            let slot = &mut slots[entry.slot];
            let waker = if slot.entry == entry.number { slot.waker.take() } else { None };
            drop(slots);
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Returns how many timers have been set.
    pub(super) fn count(&self) -> u64 {
        self.entries.get()
    }
}

fn round_up(at_ns: u64) -> u64 {
    at_ns.checked_next_multiple_of(RESOLUTION_NS).unwrap_or(u64::MAX)
}

/// A future that completes at a deadline in true time.
pub(crate) struct Sleep {
    timers: Rc<Timers>,
    deadline_ns: u64,
    slot: usize,
    /// Whether its place among the timers of its deadline is final.
    has_place: bool,
}

impl Sleep {
    /// Moves the deadline. The timer keeps its place if the deadline stays in the same millisecond.
    pub(super) fn reset(&mut self, at_ns: u64) {
        let deadline_ns = round_up(at_ns);
        if self.has_place && deadline_ns == self.deadline_ns {
            return;
        }
        self.deadline_ns = deadline_ns;
        self.has_place = true;
        self.timers.enqueue(self);
    }

    fn has_fired(&self) -> bool {
        self.deadline_ns <= self.timers.fired_until_ns.get()
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        // A loop over timers that are due must yield to other tasks, as a loop over a channel does.
        let budget = ready!(coop::poll_proceed(context));
        if self.has_fired() {
            budget.made_progress();
            return Poll::Ready(());
        }

        if !self.has_place {
            self.has_place = true;
            // Most timers are polled at once, and are still the last.
            let is_last = self.timers.slots.borrow()[self.slot].entry == self.timers.entries.get();
            if !is_last {
                self.timers.enqueue(&self);
            }
        }

        let mut slots = self.timers.slots.borrow_mut();
        match &mut slots[self.slot].waker {
            Some(waker) => waker.clone_from(context.waker()),
            empty => *empty = Some(context.waker().clone()),
        }
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        // Dropping the waker can drop a task, with further timers. So it happens after the borrow has ended.
        let slot = std::mem::take(&mut self.timers.slots.borrow_mut()[self.slot]);
        self.timers.free_slots.borrow_mut().push(self.slot);
        drop(slot);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{Arc, Mutex},
        task::Wake,
    };

    use super::*;

    const MS: u64 = RESOLUTION_NS;

    /// The names of the woken tasks, in order.
    type Woken = Arc<Mutex<Vec<char>>>;

    struct Task(char, Woken);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.1.lock().unwrap().push(self.0);
        }
    }

    fn poll(sleep: &mut Sleep, name: char, woken: &Woken) -> Poll<()> {
        let waker = Waker::from(Arc::new(Task(name, Arc::clone(woken))));
        Pin::new(sleep).poll(&mut Context::from_waker(&waker))
    }

    #[test]
    fn timers_of_one_millisecond_fire_in_the_order_of_their_first_polls() {
        let timers = Rc::<Timers>::default();
        let woken = Woken::default();
        let mut created_first = timers.sleep_until(2 * MS - 5);
        let mut polled_first = timers.sleep_until(2 * MS);
        let mut earlier = timers.sleep_until(MS);
        for (sleep, name) in [(&mut polled_first, 'b'), (&mut created_first, 'c'), (&mut earlier, 'a')] {
            assert_eq!(poll(sleep, name, &woken), Poll::Pending);
        }
        assert_eq!(poll(&mut polled_first, 'b', &woken), Poll::Pending);

        timers.fire_until(2 * MS - 1);
        assert_eq!(*woken.lock().unwrap(), ['a']);
        timers.fire_until(2 * MS);
        assert_eq!(*woken.lock().unwrap(), ['a', 'b', 'c']);
    }

    #[test]
    fn a_dropped_or_moved_timer_wakes_no_task_at_its_old_deadline() {
        let timers = Rc::<Timers>::default();
        let woken = Woken::default();
        let mut dropped = timers.sleep_until(MS);
        assert_eq!(poll(&mut dropped, 'a', &woken), Poll::Pending);
        drop(dropped);

        // This timer gets the slot of the dropped one.
        let mut moved = timers.sleep_until(2 * MS);
        assert_eq!(poll(&mut moved, 'b', &woken), Poll::Pending);
        moved.reset(5 * MS);

        timers.fire_until(4 * MS);
        assert_eq!(*woken.lock().unwrap(), []);
        timers.fire_until(5 * MS);
        assert_eq!(*woken.lock().unwrap(), ['b']);
        assert_eq!(poll(&mut moved, 'b', &woken), Poll::Ready(()));
    }
}
