//! How much room a node has for messages, in memory and on disk, and who waits until there is more.
//!
//! Every node has a replica of every queue. Most of what waits in one goes to disk as it comes, and the rest with a
//! snapshot; so if memory runs short, the queues that take the most are asked for one. If messages come faster than
//! that, or the disk is nearly full, publishers have to wait: all nodes would run out of it at once.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeSet, BinaryHeap},
    rc::Rc,
    time::Duration,
};

use tokio::sync::Notify;

use super::{Cluster, Inner, fanout::Fanouts, reservations::Reservations};
use crate::{
    budget::Budget,
    platform::{Chaos, Disk, GroupId, NodeId, Platform, Sabotage},
    queue::QueueState,
    storage::Pages,
};

/// How often to look after the disk, at least.
const DISK_INTERVAL: Duration = Duration::from_secs(1);

/// The disk is looked after as soon as this part of what it has to spare may have come: twice as much is written, to
/// the log and to pages.
const LOOKS: u64 = 8;

/// Less than this part of a file is not worth a look.
const LOOKS_IN_A_FILE: u64 = 16;

/// While a disk is nearly full, this part of what it must have left may be copied from queue to queue in a second.
const COPYING_PART: u64 = 8;

/// And so many bytes in any case.
const COPYING_RATE_MIN: u64 = 64 << 10;

/// What a follower catches up with must leave this part of what the disk must have left: the log goes on meanwhile.
const KEPT_PART: u64 = 4;

/// After so many of these, to look for files with few pages.
const GATHER_INTERVALS: u64 = 10;

/// A queue that has less in memory is not worth a snapshot, in bytes.
const HEAVY_BYTES_MIN: u64 = 64 << 10;

/// That is so unless many such queues would fill the memory together, and take at least so many bytes: half of the
/// least memory that a node can have, or its publishers could wait for queues that are all too short to move.
const LIGHT_BYTES_MIN: u64 = 512 << 10;

/// Pages that nobody needs any more may fill so many files before anybody looks for them.
const WASTED_FILES: u64 = 2;

/// Deliveries that wait for their channel may keep this fraction of `--memory` alive.
const QUEUED_DELIVERIES_DIVISOR: u64 = 4;

/// What the messages on this node take.
pub(super) struct Room {
    /// Bytes of bodies and properties in memory, over all queues.
    messages: Cell<u64>,
    /// What they may take before queues are asked to move them to disk.
    messages_max: Cell<u64>,
    disk_is_low: Cell<bool>,
    /// Another node's disk is: what is published here goes there, too.
    others_are_low: Cell<bool>,
    /// What the disk must have left.
    disk_min: Cell<u64>,
    /// Bytes that have come since the disk was looked after, and how many may come until it is again.
    came: Cell<u64>,
    may_come: Cell<u64>,
    due: Notify,
    reservations: RefCell<Reservations>,
    pub(super) fanouts: Fanouts,
    /// The other nodes whose transient queues fill their memory.
    pub(super) memory_alarms: RefCell<BTreeSet<NodeId>>,
    /// The contents of deliveries that wait for their channel.
    pub(super) queued_deliveries: Rc<Budget>,
}

impl Default for Room {
    fn default() -> Self {
        Self {
            messages: Cell::new(0),
            memory_alarms: RefCell::default(),
            messages_max: Cell::new(u64::MAX),
            disk_is_low: Cell::new(false),
            others_are_low: Cell::new(false),
            disk_min: Cell::new(0),
            came: Cell::new(0),
            may_come: Cell::new(u64::MAX),
            due: Notify::new(),
            reservations: RefCell::default(),
            fanouts: Fanouts::default(),
            queued_deliveries: Budget::new(u64::MAX),
        }
    }
}

impl Room {
    /// A queue holds `after` in place of `before` in memory. Whether that is less.
    pub(super) fn change(&self, before: u64, after: u64) -> bool {
        self.messages.set(self.messages.get() + after - before);
        after < before
    }

    /// The log has so many bytes more.
    pub(super) fn comes(&self, bytes: usize) {
        self.came.set(self.came.get() + bytes as u64);
        if self.came.get() > self.may_come.get() {
            self.due.notify_one();
        }
    }

    pub(super) fn messages_max(&self) -> u64 {
        self.messages_max.get()
    }

    pub(super) fn is_short_of_memory(&self) -> bool {
        self.messages.get() > self.messages_max.get()
    }

    /// Whether the disk of any node is nearly full.
    pub(super) fn is_short_of_disk(&self) -> bool {
        self.disk_is_low.get() || self.others_are_low.get()
    }
}

/// Why publishers have to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    Memory,
    Disk,
    /// See [`super::veto`].
    Veto,
}

impl<P: Platform> Inner<P> {
    pub(super) fn contents(&self) -> u64 {
        self.room.messages.get() + self.pages.get().map_or(0, Pages::unwritten_bytes)
    }

    /// To be called at each tick: the queues that take the most memory move it to disk, if there is too little.
    pub(super) fn keep_memory(&self) {
        self.platform.holds(self.contents());
        if !self.room.is_short_of_memory() {
            return;
        }
        let queues = self.queues.borrow();
        let share = self.room.messages_max().max(LIGHT_BYTES_MIN) / queues.len().max(1) as u64;
        let weighed = queues.iter().map(|(group, queue)| (queue.state.bytes_in_memory(), *group));
        let mut heavy: BinaryHeap<_> = weighed.filter(|(bytes, _)| *bytes >= share.min(HEAVY_BYTES_MIN)).collect();
        let mut excess = self.room.messages.get() - self.room.messages_max();
        while excess > 0
            && let Some((bytes, group)) = heavy.pop()
        {
            self.driver.snapshot(group);
            excess = excess.saturating_sub(bytes);
        }
    }

    /// The queues whose snapshots keep pages that they have little use for.
    fn wasteful(&self) -> Vec<GroupId> {
        let Some(pages) = self.pages.get() else { return Vec::new() };
        let on_disk = |state: &QueueState| state.bytes() - state.bytes_in_memory();
        let (file, low) = (pages.file_bytes(), self.room.disk_is_low.get());
        let wastes = |group: GroupId, state: &QueueState| {
            let (named, needed) = (pages.named_bytes(group), on_disk(state));
            named >= WASTED_FILES * file && needed < named / 2 || low && needed + file < named
        };
        let queues = self.queues.borrow();
        queues.iter().filter(|(group, queue)| wastes(**group, &queue.state)).map(|(group, _)| *group).collect()
    }
}

impl<P: Platform> Cluster<P> {
    /// Bytes that this node's queues hold in memory, with those on their way to disk.
    pub(crate) fn contents(&self) -> u64 {
        self.inner.contents()
    }

    /// Whether this node's own disk is nearly full.
    pub(crate) fn disk_is_low(&self) -> bool {
        self.inner.room.disk_is_low.get()
    }

    /// What the node is short of, if its queues may hold `bytes` in memory. All nodes are short of disk if one is, as
    /// in RabbitMQ: each has its replicas.
    pub(crate) fn shortage(&self, bytes: u64) -> Option<Shortage> {
        if self.inner.veto_ticks.get() > 0 {
            return Some(Shortage::Veto);
        }
        if self.inner.room.is_short_of_disk() {
            return Some(Shortage::Disk);
        }
        (self.contents() > bytes).then_some(Shortage::Memory)
    }

    /// Publishers have to wait as long as the disk has fewer bytes left.
    pub(crate) fn disk_min(&self) -> u64 {
        self.inner.room.disk_min.get()
    }

    /// How many bytes a second may be copied from queue to queue; `None`: any, since no disk is nearly full.
    pub(crate) fn copying_rate(&self) -> Option<u64> {
        let room = &self.inner.room;
        room.is_short_of_disk().then(|| (room.disk_min.get() / COPYING_PART).max(COPYING_RATE_MIN))
    }

    /// How many bytes of dead letters may be read and copied at once, given the memory and the last disk measurement.
    pub(crate) fn copying_room(&self) -> u64 {
        let room = &self.inner.room;
        self.copying_rate().unwrap_or(u64::MAX).min(room.may_come.get()).min(room.fanouts.window_bytes())
    }

    /// Whether nothing may be copied to this queue until its consumers have taken some of what it has.
    pub(crate) fn must_shrink_first(&self, group: GroupId) -> bool {
        let has_more = |bytes| self.inner.queues.borrow().get(&group).is_some_and(|it| it.state.ready_bytes() > bytes);
        self.copying_rate().is_some_and(has_more)
    }

    /// Reserves space on the disks of all nodes for `bytes` of messages, which must be submitted at once. False if they
    /// have to wait: see [`super::reservations`].
    pub(crate) fn try_reserve_disk(&self, bytes: u64) -> bool {
        let Inner { room, session, platform, .. } = &*self.inner;
        room.reservations.borrow_mut().try_reserve(session.node, bytes, platform.now())
    }

    /// Whether a dead letter or delayed message of `bytes` may be copied to `targets` now. The first copy replaces the
    /// original. The others need a reservation, or must fit into one second of [`Self::copying_rate`].
    pub(crate) fn try_reserve_copies(&self, targets: &[GroupId], bytes: usize) -> bool {
        let copies = targets.iter().filter(|group| !group.is_transient()).count().saturating_sub(1);
        let added = copies as u64 * bytes as u64;
        self.copying_rate().map_or_else(|| self.try_reserve_disk(added), |rate| added <= rate)
    }

    /// Waits until [`Self::try_reserve_disk`] succeeds. Cancel-safe.
    pub(crate) async fn reserve_disk(&self, bytes: u64) {
        self.inner.room.due.notify_one();
        // A peer whose disk is nearly full sends no reports, so its limit may be outdated.
        while self.inner.room.others_are_low.get() || !self.try_reserve_disk(bytes) {
            self.inner.applied.notified().await;
        }
        // Reports the reservation to the peers.
        self.inner.room.due.notify_one();
    }

    /// Waits until it is short of nothing. Cancel-safe.
    pub(crate) async fn has_room(&self, bytes: u64) {
        while self.shortage(bytes).is_some() {
            self.inner.applied.notified().await;
        }
    }

    /// Starts to enforce the limits. Queues move to disk what exceeds half of `memory`, and publishers wait while the
    /// disk has less than `disk_min` left. Both are in bytes.
    pub(crate) fn keep_room(&self, memory: u64, disk_min: u64) {
        self.inner.room.messages_max.set(memory / 2);
        self.inner.room.fanouts.set_memory(memory);
        self.inner.room.queued_deliveries.set_limit(memory / QUEUED_DELIVERIES_DIVISOR);
        self.inner.room.disk_min.set(disk_min);
        let inner = Rc::clone(&self.inner);
        let late = self.platform().sabotaged(Sabotage::DiskSeenLate);
        self.platform().spawn("room", async move {
            if !late {
                inner.look_after_disk(disk_min).await;
            }
            loop {
                let mut over = std::pin::pin!(inner.platform.sleep(DISK_INTERVAL));
                loop {
                    tokio::select! {
                        biased;
                        () = &mut over => break,
                        () = inner.room.due.notified(), if !late => inner.look_after_disk(disk_min).await,
                        () = inner.links.disks_changed() => inner.look_after_others(),
                    }
                }
                inner.look_after_disk(disk_min).await;
                inner.look_after_others();
                inner.wasteful().into_iter().for_each(|group| inner.driver.snapshot(group));
                if inner.room.disk_is_low.get() || inner.lacks_disk_space() {
                    inner.driver.make_room();
                }
            }
        });
        // This may take long, and the disk has to be watched meanwhile.
        let inner = Rc::clone(&self.inner);
        self.platform().spawn("gather", async move {
            for interval in 1.. {
                inner.platform.sleep(DISK_INTERVAL).await;
                let low = inner.room.disk_is_low.get();
                if low || interval % GATHER_INTERVALS == 0 || inner.platform.chance(Chaos::PagedEarly) {
                    inner.gather_pages().await;
                }
            }
        });
    }
}

impl<P: Platform> Inner<P> {
    /// Finds out whether the disk is nearly full, and when to look again.
    async fn look_after_disk(&self, disk_min: u64) {
        // A disk that cannot say is not full.
        let free = self.platform.disk().free().await.ok().flatten().unwrap_or(u64::MAX);
        let Some(pages) = self.pages.get() else { return };
        // Some files can be written over. What is in memory comes to the disk as well, with its queue's next snapshot.
        let queues = self.queues.borrow();
        let stored = queues.iter().filter(|(group, _)| !group.is_transient());
        let in_memory: u64 = stored.map(|(_, queue)| queue.state.bytes_in_memory()).sum();
        drop(queues);
        let (room, unused) = (pages.room(), free.saturating_sub(pages.unwritten_bytes() + in_memory));
        let left = unused.saturating_add(pages.spare_bytes()).saturating_sub(room.reserved_bytes());
        let spare = left.saturating_sub(disk_min);
        // A message is written twice: to the log and to a page. The margin lets small messages reach the limit, so that
        // the alarm is raised.
        let margin = pages.file_bytes() / LOOKS_IN_A_FILE;
        let is_unlimited = disk_min == 0 || free == u64::MAX || self.platform.sabotaged(Sabotage::DiskSeenLate);
        let storable = if is_unlimited { u64::MAX } else { spare / 2 + margin };
        let (submitted, now) = (self.submitted_bytes(), self.platform.now());
        let report = self.room.reservations.borrow_mut().measured(storable, submitted, disk_min, now);
        self.retry_reservations();
        self.room.came.set(0);
        self.room.may_come.set(if free == u64::MAX {
            free
        } else {
            (spare / LOOKS / 2).max(pages.file_bytes() / LOOKS_IN_A_FILE)
        });
        let kept = disk_min / KEPT_PART;
        // Only if publishers wait does a snapshot that had no room here become smaller.
        let low = spare == 0 && disk_min > 0 || room.wanted_bytes() > 0;
        self.links.report_disk(low, report);
        room.measured((disk_min > 0).then(|| unused.saturating_sub(kept)), low || self.lacks_disk_space());
        if self.room.disk_is_low.replace(low) != low {
            match low {
                true => tracing::warn!(
                    "the disk has {} MB left, and needs {}: publishers have to wait",
                    left >> 20,
                    disk_min.max(room.wanted_bytes() + kept) >> 20
                ),
                false => tracing::info!("the disk has room again"),
            }
            self.applied.notify_waiters();
        }
    }

    /// Bytes that this node has submitted and not yet applied. No disk measurement is sure to include them.
    fn submitted_bytes(&self) -> u64 {
        self.queues.borrow().active().map(|(_, queue)| queue.pending.bytes() as u64).sum()
    }

    /// Whether a message on any node waits for disk space. Logs and spare files then give back all that they can.
    fn lacks_disk_space(&self) -> bool {
        self.room.reservations.borrow().any_lacks_space(self.platform.now())
    }

    fn retry_reservations(&self) {
        if self.room.reservations.borrow_mut().take_failed() {
            self.applied.notify_waiters();
        }
    }

    /// Updates the alarm and the reservation limits from the peers' pings.
    fn look_after_others(&self) {
        self.room.reservations.borrow_mut().update_peers(self.links.disk_reports(), self.submitted_bytes());
        self.retry_reservations();
        let low = self.links.nodes_with_low_disks();
        if self.room.others_are_low.replace(!low.is_empty()) == low.is_empty() {
            match low.first() {
                Some(node) => tracing::warn!("the disk of {node} is nearly full: publishers have to wait"),
                None => tracing::info!("the other nodes' disks have room again"),
            }
            self.applied.notify_waiters();
        }
    }

    /// Moves the last pages out of files that hold little else.
    async fn gather_pages(&self) {
        let Some(pages) = self.pages.get() else { return };
        let least = if self.platform.chance(Chaos::PagedEarly) { 0 } else { WASTED_FILES * pages.file_bytes() / 8 };
        match pages.gather(least).await {
            Ok(groups) => groups.into_iter().for_each(|group| self.driver.snapshot(group)),
            Err(error) => self.driver.disk_failed(error),
        }
    }
}
