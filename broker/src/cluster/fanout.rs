//! Bounds the memory of messages that this node has submitted to replicated queues and has not applied yet.
//!
//! The copies of a message share its body until they are proposed. From then on each copy has its own bytes: in a
//! command, in the log and in its queue. So the copies of a large fanout are paced. All of them are submitted at once,
//! which fixes their order and makes them independent of the publisher's connection. They are then released for
//! proposal in rounds of one window each. Operations behind an unreleased copy wait for it, so their queue goes first.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    pin::pin,
    rc::Rc,
    time::Duration,
};

use super::{Cluster, Inner};
use crate::{
    budget::{Budget, Charge},
    platform::{GroupId, Platform},
    queue::Operation,
    storage::Pages,
};

/// The window is this fraction of `--memory`, within the bounds below. A link buffers twice the upper bound.
const WINDOW_DIVISOR: u64 = 4;
const WINDOW_BYTES_MIN: u64 = 1 << 20;
const WINDOW_BYTES_MAX: u64 = 32 << 20;

/// The lowest limit on the backlog: the default backlogs of four queues.
const BACKLOG_BYTES_MIN: u64 = 32 << 20;

/// A message is never paced if its copies total at most this many bytes.
const UNPACED_BYTES: usize = 256 << 10;

/// Estimated memory of a submitted copy besides the shared content.
const COPY_BYTES: usize = 256;

/// How long a round waits for its copies. A queue that takes longer is left out of later rounds until it catches up.
const ROUND_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after a round that released nothing or left the node short of memory. Queues move to disk once a tick.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Fanouts {
    /// Submitted messages that are not applied yet. A paced message counts once, any other once for each copy.
    backlog: Rc<Budget>,
    window_bytes: Cell<u64>,
    /// The queues with unreleased copies, in the order of their turns.
    waiting: RefCell<VecDeque<GroupId>>,
    /// The task that releases copies is running.
    pacing: Cell<bool>,
}

impl Default for Fanouts {
    fn default() -> Self {
        let backlog = Budget::new(u64::MAX);
        let window_bytes = Cell::new(WINDOW_BYTES_MAX);
        Self { backlog, window_bytes, waiting: RefCell::default(), pacing: Cell::default() }
    }
}

impl Fanouts {
    pub(super) fn set_memory(&self, bytes: u64) {
        self.backlog.set_limit(bytes.max(BACKLOG_BYTES_MIN));
        self.window_bytes.set((bytes / WINDOW_DIVISOR).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX));
    }

    pub(super) fn window_bytes(&self) -> u64 {
        self.window_bytes.get()
    }
}

/// One message whose copies are being submitted.
pub(crate) struct Fanout {
    charge: Rc<Charge>,
    paced: bool,
}

impl<P: Platform> Cluster<P> {
    /// Returns the memory budget for messages submitted to replicated queues. Callers wait for capacity before
    /// submitting more.
    pub(crate) fn backlog(&self) -> &Rc<Budget> {
        &self.inner.resources.fanouts.backlog
    }

    /// Starts the submission of a message of `bytes` to `groups`.
    pub(crate) fn fanout(&self, groups: &[GroupId], bytes: usize) -> Fanout {
        let Fanouts { backlog, window_bytes, .. } = &self.inner.resources.fanouts;
        let copies = groups.iter().filter(|group| !group.is_transient()).count();
        let total = copies * bytes;
        let paced = copies > 1 && total > UNPACED_BYTES && backlog.used() + total as u64 > window_bytes.get();
        let charge = backlog.charge(copies * COPY_BYTES + if paced { bytes } else { total });
        Fanout { charge: Rc::new(charge), paced }
    }

    /// Submits one copy of a message, as [`Self::submit`] does.
    pub(crate) fn submit_copy(&self, fanout: &Fanout, group: GroupId, operation: Operation) -> u64 {
        let sequence = self.submit(group, operation);
        let fanouts = &self.inner.resources.fanouts;
        let mut queues = self.inner.queues.borrow_mut();
        let Some(queue) = queues.get_mut(&group) else { return sequence };
        queue.pending.attach(sequence, Rc::clone(&fanout.charge));
        if fanout.paced {
            if !queue.pending.has_unreleased() {
                fanouts.waiting.borrow_mut().push_back(group);
            }
            queue.pending.withhold(sequence);
            if !fanouts.pacing.replace(true) {
                self.platform().spawn("fanout", self.clone().pace());
            }
        }
        sequence
    }

    /// Releases copies in rounds until none is left.
    async fn pace(self) {
        let inner = &self.inner;
        let platform = self.platform();
        let fanouts = &inner.resources.fanouts;
        while !fanouts.waiting.borrow().is_empty() {
            let (released, bytes) = inner.release_round();
            inner.await_round(released).await;
            if let Some(rate) = self.copying_rate() {
                platform.sleep(Duration::from_millis(bytes * 1000 / rate)).await;
            }
            if bytes == 0 || inner.resources.is_short_of_memory() {
                platform.sleep(ROUND_PAUSE).await;
            }
        }
        fanouts.pacing.set(false);
    }
}

impl<P: Platform> Inner<P> {
    /// Releases a window of copies, or one copy if that is larger. Returns their queues and sequences, and their bytes.
    ///
    /// While a disk is nearly full, it releases a single copy, and only one that blocks other operations: consumers
    /// must be able to free space.
    fn release_round(&self) -> (Vec<(GroupId, u64)>, u64) {
        let fanouts = &self.resources.fanouts;
        let disk_is_low = self.resources.is_short_of_disk();
        let mut queues = self.queues.borrow_mut();
        let leaders = self.leaders.borrow();
        let mut urgent = VecDeque::new();
        let mut usual = VecDeque::new();
        let mut skipped = VecDeque::new();
        let is_awaited = |operation: &Operation| !matches!(operation, Operation::CloseChannel { .. });
        for group in fanouts.waiting.take() {
            let Some(queue) = queues.get(&group) else { continue };
            let is_ready = leaders.contains_key(&group) && queue.pending.has_applied_released();
            match is_ready {
                true if queue.pending.unreleased_blocks(is_awaited) => urgent.push_back(group),
                true if !disk_is_low => usual.push_back(group),
                _ => skipped.push_back(group),
            }
        }
        let mut turns = urgent;
        turns.append(&mut usual);
        let window = if disk_is_low { 1 } else { fanouts.window_bytes() };
        let mut released = Vec::new();
        let mut bytes = 0;
        while bytes < window
            && let Some(group) = turns.pop_front()
        {
            let pending = &mut queues.get_mut(&group).expect("it was found above").pending;
            let (sequence, size) = pending.release().expect("a waiting queue has an unreleased copy");
            released.push((group, sequence));
            bytes += size as u64;
            if pending.has_unreleased() {
                turns.push_back(group);
            }
        }
        turns.append(&mut skipped);
        fanouts.waiting.replace(turns);
        if bytes > 0 {
            self.flush();
        }
        (released, bytes)
    }

    /// Waits until the released copies are applied or have lost their leader, and the disk has kept up with pages.
    async fn await_round(&self, mut released: Vec<(GroupId, u64)>) {
        let is_in_flight = |(group, sequence): &(GroupId, u64)| {
            self.leaders.borrow().contains_key(group)
                && self.queues.borrow().get(group).is_some_and(|queue| !queue.pending.has_applied(*sequence))
        };
        let mut timeout = pin!(self.platform.sleep(ROUND_TIMEOUT));
        loop {
            while released.pop_if(|copy| !is_in_flight(copy)).is_some() {}
            let unwritten = self.pages.get().map_or(0, Pages::unwritten_bytes);
            if released.is_empty() && unwritten <= self.resources.fanouts.window_bytes() {
                return;
            }
            tokio::select! {
                biased;
                () = &mut timeout => return,
                () = self.applied.notified() => {}
                // The loss of a leader is not notified.
                () = self.platform.sleep(ROUND_PAUSE) => {}
            }
        }
    }
}
