//! Tracks a node's memory and disk usage, and raises the alarms that block publishers.
//!
//! Most of a queue's backlog is paged out on arrival, and the rest at the next snapshot. So when memory is short, the
//! queues that use the most take a snapshot. Publishers are blocked if messages arrive faster than that frees memory,
//! or if a disk is nearly full. Every node has a replica of every queue, so all nodes would otherwise run out of space
//! together.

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
    platform::{Chaos, Disk, GroupId, NodeId, Platform},
    queue::QueueState,
    storage::Pages,
};

/// The maximum time between checks of free disk space.
const DISK_INTERVAL: Duration = Duration::from_secs(1);

/// Free space is rechecked once new messages may have used 1/N of the space above the limit. Each message counts twice,
/// for the log and for its page.
const RECHECK_SPACE_DIVISOR: u64 = 8;

/// An early disk check requires new data of at least 1/N of a page file.
const RECHECK_FILE_DIVISOR: u64 = 16;

/// During a disk alarm, copying between queues is limited to 1/N of `--disk-free-limit` per second.
const COPYING_RATE_DIVISOR: u64 = 8;

/// The lowest limit on copying between queues, in bytes per second.
const COPYING_RATE_MIN: u64 = 64 << 10;

/// A follower that is catching up must leave 1/N of `--disk-free-limit` free for ongoing log writes.
const HEADROOM_DIVISOR: u64 = 4;

/// Sparse page files are compacted once in this many [`DISK_INTERVAL`]s.
const PAGE_COMPACTION_INTERVALS: u64 = 10;

/// A queue with fewer bytes in memory is normally not snapshotted to free memory.
const SNAPSHOT_QUEUE_BYTES_MIN: u64 = 64 << 10;

/// Small queues are also snapshotted once they exceed an equal share of the paging threshold. This is the minimum total
/// to share out.
///
/// It is half of the smallest `--memory`. With a higher value, queues that are all too small to page out could block
/// publishers.
const SMALL_QUEUES_BYTES_MIN: u64 = 512 << 10;

/// A snapshot is retaken to free unused pages only if its pages fill at least this many files, unless the disk is
/// nearly full.
const WASTED_FILES: u64 = 2;

/// Deliveries buffered for channels may keep 1/N of `--memory` allocated.
const QUEUED_DELIVERIES_DIVISOR: u64 = 4;

/// This node's memory and disk usage, limits and alarms.
pub(super) struct Resources {
    /// Bytes of bodies and properties in memory, over all queues.
    messages: Cell<u64>,
    /// The message bytes in memory above which queues are paged out.
    messages_max: Cell<u64>,
    disk_is_low: Cell<bool>,
    /// Whether a peer's disk is nearly full. Messages published here are replicated to that disk too.
    peer_disk_is_low: Cell<bool>,
    /// The minimum free disk space, in bytes.
    disk_min: Cell<u64>,
    /// Log bytes applied since the last disk check. Exceeding `check_after_bytes` triggers another check.
    bytes_since_check: Cell<u64>,
    check_after_bytes: Cell<u64>,
    check_due: Notify,
    reservations: RefCell<Reservations>,
    pub(super) fanouts: Fanouts,
    /// The other nodes whose transient queues fill their memory.
    pub(super) memory_alarms: RefCell<BTreeSet<NodeId>>,
    /// The memory budget for deliveries buffered for channels.
    pub(super) queued_deliveries: Rc<Budget>,
}

impl Default for Resources {
    fn default() -> Self {
        Self {
            messages: Cell::new(0),
            memory_alarms: RefCell::default(),
            messages_max: Cell::new(u64::MAX),
            disk_is_low: Cell::new(false),
            peer_disk_is_low: Cell::new(false),
            disk_min: Cell::new(0),
            bytes_since_check: Cell::new(0),
            check_after_bytes: Cell::new(u64::MAX),
            check_due: Notify::new(),
            reservations: RefCell::default(),
            fanouts: Fanouts::default(),
            queued_deliveries: Budget::new(u64::MAX),
        }
    }
}

impl Resources {
    /// Counts new log bytes, and triggers a disk check once enough have accumulated.
    pub(super) fn count_log_bytes(&self, bytes: usize) {
        self.bytes_since_check.set(self.bytes_since_check.get() + bytes as u64);
        if self.bytes_since_check.get() > self.check_after_bytes.get() {
            self.check_due.notify_one();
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
        self.disk_is_low.get() || self.peer_disk_is_low.get()
    }
}

/// The reason why publishers are blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResourceAlarm {
    Memory,
    Disk,
    /// An older cluster with the same founders was detected. See [`super::split_brain`].
    SplitBrain,
}

impl<P: Platform> Inner<P> {
    pub(super) fn memory_bytes(&self) -> u64 {
        self.resources.messages.get() + self.pages.get().map_or(0, Pages::unwritten_bytes)
    }

    /// Records that a queue's memory use changed from `before` to `after` bytes. Returns whether it decreased.
    pub(super) fn update_memory(&self, before: u64, after: u64) -> bool {
        self.resources.messages.set(self.resources.messages.get() + after - before);
        self.platform.holds(self.memory_bytes());
        after < before
    }

    /// If memory is short, requests snapshots of the largest queues, which pages out their messages. Called on every
    /// tick.
    pub(super) fn enforce_memory_limit(&self) {
        self.platform.holds(self.memory_bytes());
        if !self.resources.is_short_of_memory() {
            return;
        }
        let queues = self.queues.borrow();
        let share = self.resources.messages_max().max(SMALL_QUEUES_BYTES_MIN) / queues.len().max(1) as u64;
        let sizes = queues.iter().map(|(group, queue)| (queue.state.bytes_in_memory(), *group));
        let mut largest: BinaryHeap<_> =
            sizes.filter(|(bytes, _)| *bytes >= share.min(SNAPSHOT_QUEUE_BYTES_MIN)).collect();
        let mut excess = self.resources.messages.get() - self.resources.messages_max();
        while excess > 0
            && let Some((bytes, group)) = largest.pop()
        {
            self.driver.snapshot(group);
            excess = excess.saturating_sub(bytes);
        }
    }

    /// Returns the queues whose latest snapshot pins many pages that are no longer needed.
    fn queues_pinning_unused_pages(&self) -> Vec<GroupId> {
        let Some(pages) = self.pages.get() else { return Vec::new() };
        let on_disk = |state: &QueueState| state.bytes() - state.bytes_in_memory();
        let file = pages.file_bytes();
        let low = self.resources.disk_is_low.get();
        let wastes = |group: GroupId, state: &QueueState| {
            let referenced = pages.named_bytes(group);
            let needed = on_disk(state);
            referenced >= WASTED_FILES * file && needed < referenced / 2 || low && needed + file < referenced
        };
        let queues = self.queues.borrow();
        queues.iter().filter(|(group, queue)| wastes(**group, &queue.state)).map(|(group, _)| *group).collect()
    }
}

impl<P: Platform> Cluster<P> {
    /// Returns the message bytes in memory, including pages not yet written.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.inner.memory_bytes()
    }

    /// Whether this node's own disk is nearly full.
    pub(crate) fn disk_is_low(&self) -> bool {
        self.inner.resources.disk_is_low.get()
    }

    /// Returns the active alarm, given a memory limit of `bytes`. As in RabbitMQ, a disk alarm on one node applies to
    /// all nodes, because each stores replicas.
    pub(crate) fn resource_alarm(&self, bytes: u64) -> Option<ResourceAlarm> {
        if self.inner.split_brain_ticks.get() > 0 {
            return Some(ResourceAlarm::SplitBrain);
        }
        if self.inner.resources.is_short_of_disk() {
            return Some(ResourceAlarm::Disk);
        }
        (self.memory_bytes() > bytes).then_some(ResourceAlarm::Memory)
    }

    /// Returns the free disk space, in bytes, below which publishers are blocked.
    pub(crate) fn disk_min(&self) -> u64 {
        self.inner.resources.disk_min.get()
    }

    /// Returns the limit on copying between queues in bytes per second, or `None` if there is no disk alarm.
    pub(crate) fn copying_rate(&self) -> Option<u64> {
        let room = &self.inner.resources;
        room.is_short_of_disk().then(|| (room.disk_min.get() / COPYING_RATE_DIVISOR).max(COPYING_RATE_MIN))
    }

    /// How many bytes of dead letters may be read and copied at once, given the memory and the last disk measurement.
    pub(crate) fn copy_batch_bytes(&self) -> u64 {
        let room = &self.inner.resources;
        self.copying_rate().unwrap_or(u64::MAX).min(room.check_after_bytes.get()).min(room.fanouts.window_bytes())
    }

    /// Returns whether copying to this queue must pause during a disk alarm, until consumers reduce its backlog.
    pub(crate) fn must_shrink_first(&self, group: GroupId) -> bool {
        let has_more = |bytes| self.inner.queues.borrow().get(&group).is_some_and(|it| it.state.ready_bytes() > bytes);
        self.copying_rate().is_some_and(has_more)
    }

    /// Reserves space on the disks of all nodes for `bytes` of messages, which must be submitted at once. False if they
    /// have to wait: see [`super::reservations`].
    pub(crate) fn try_reserve_disk(&self, bytes: u64) -> bool {
        let Inner { resources: room, session, platform, .. } = &*self.inner;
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
        self.inner.resources.check_due.notify_one();
        // A peer whose disk is nearly full sends no reports, so its limit may be outdated.
        while self.inner.resources.peer_disk_is_low.get() || !self.try_reserve_disk(bytes) {
            self.inner.applied.notified().await;
        }
        // Reports the reservation to the peers.
        self.inner.resources.check_due.notify_one();
    }

    /// Waits until no alarm is active, given a memory limit of `bytes`. Cancel-safe.
    pub(crate) async fn wait_for_alarms_to_clear(&self, bytes: u64) {
        while self.resource_alarm(bytes).is_some() {
            self.inner.applied.notified().await;
        }
    }

    /// Starts the tasks that enforce resource limits. Queues are paged out above half of `memory`, and publishers are
    /// blocked below `disk_min` of free space. Both are in bytes.
    pub(crate) fn enforce_resource_limits(&self, memory: u64, disk_min: u64) {
        self.inner.resources.messages_max.set(memory / 2);
        self.inner.resources.fanouts.set_memory(memory);
        self.inner.resources.queued_deliveries.set_limit(memory / QUEUED_DELIVERIES_DIVISOR);
        self.inner.resources.disk_min.set(disk_min);
        let inner = Rc::clone(&self.inner);
        self.platform().spawn("room", async move {
            planted!(inner.platform, inner.check_disk(disk_min).await, DiskSeenLate => {});
            let on_demand = planted!(inner.platform, true, DiskSeenLate => false);
            loop {
                let mut timer = std::pin::pin!(inner.platform.sleep_periodic(DISK_INTERVAL));
                loop {
                    tokio::select! {
                        biased;
                        () = &mut timer => break,
                        () = inner.resources.check_due.notified(), if on_demand => inner.check_disk(disk_min).await,
                        () = inner.links.disks_changed() => inner.check_peer_disks(),
                    }
                }
                inner.check_disk(disk_min).await;
                inner.check_peer_disks();
                inner.queues_pinning_unused_pages().into_iter().for_each(|group| inner.driver.snapshot(group));
                if inner.resources.disk_is_low.get() || inner.lacks_disk_space() {
                    inner.driver.reclaim_space();
                }
            }
        });
        // Page compaction can be slow, so it runs in its own task to avoid delaying disk checks.
        let inner = Rc::clone(&self.inner);
        self.platform().spawn("gather", async move {
            for interval in 1.. {
                inner.platform.sleep_periodic(DISK_INTERVAL).await;
                let low = inner.resources.disk_is_low.get();
                let is_due = low || interval % PAGE_COMPACTION_INTERVALS == 0;
                if is_due || inner.platform.chance(Chaos::PagedEarly) {
                    inner.compact_page_files().await;
                }
            }
        });
    }
}

impl<P: Platform> Inner<P> {
    /// Measures free disk space, updates the disk alarm and sets the threshold for the next check.
    async fn check_disk(&self, disk_min: u64) {
        // If free space is unknown, treat it as unlimited.
        let free = self.platform.disk().free().await.ok().flatten().unwrap_or(u64::MAX);
        let Some(pages) = self.pages.get() else { return };
        // Recyclable files count as free space. Messages in memory count as used, because the next snapshot writes
        // them.
        let queues = self.queues.borrow();
        let stored = queues.iter().filter(|(group, _)| !group.is_transient());
        let in_memory: u64 = stored.map(|(_, queue)| queue.state.bytes_in_memory()).sum();
        drop(queues);
        let room = pages.free_space();
        let unused = free.saturating_sub(pages.unwritten_bytes() + in_memory);
        let left = unused.saturating_add(pages.spare_bytes()).saturating_sub(room.reserved_bytes());
        let spare = left.saturating_sub(disk_min);
        // A message is written twice: to the log and to a page. The margin lets small messages reach the limit, so that
        // the alarm is raised.
        let margin = pages.file_bytes() / RECHECK_FILE_DIVISOR;
        let is_unlimited = planted!(self.platform, disk_min == 0 || free == u64::MAX, DiskSeenLate => true);
        let storable = if is_unlimited { u64::MAX } else { spare / 2 + margin };
        let submitted = self.submitted_bytes();
        let now = self.platform.now();
        let report = self.resources.reservations.borrow_mut().record_measurement(storable, submitted, disk_min, now);
        self.retry_reservations();
        self.resources.bytes_since_check.set(0);
        self.resources.check_after_bytes.set(if free == u64::MAX {
            free
        } else {
            (spare / RECHECK_SPACE_DIVISOR / 2).max(pages.file_bytes() / RECHECK_FILE_DIVISOR)
        });
        let headroom = disk_min / HEADROOM_DIVISOR;
        // A declined snapshot also raises the alarm, because its queue only shrinks if publishers are blocked.
        let low = spare == 0 && disk_min > 0 || room.declined_bytes() > 0;
        self.links.report_disk(low, report);
        room.record_measurement(
            (disk_min > 0).then(|| unused.saturating_sub(headroom)),
            low || self.lacks_disk_space(),
        );
        if self.resources.disk_is_low.replace(low) != low {
            match low {
                true => tracing::warn!(
                    "the disk has {} MB left, and needs {} MB: publishers are blocked",
                    left >> 20,
                    disk_min.max(room.declined_bytes() + headroom) >> 20
                ),
                false => tracing::info!("the disk has enough free space again"),
            }
            self.applied.notify_waiters();
        }
    }

    /// Bytes that this node has submitted and not yet applied. No disk measurement is sure to include them.
    fn submitted_bytes(&self) -> u64 {
        self.queues.borrow().active().map(|(_, queue)| queue.pending.bytes() as u64).sum()
    }

    /// Returns whether a message on any node is waiting for disk space. If so, logs are compacted and spare files
    /// deleted.
    fn lacks_disk_space(&self) -> bool {
        self.resources.reservations.borrow().any_lacks_space(self.platform.now())
    }

    fn retry_reservations(&self) {
        if self.resources.reservations.borrow_mut().take_failed() {
            self.applied.notify_waiters();
        }
    }

    /// Updates the alarm and the reservation limits from the peers' pings.
    fn check_peer_disks(&self) {
        self.resources.reservations.borrow_mut().update_peers(self.links.disk_reports(), self.submitted_bytes());
        self.retry_reservations();
        let low = self.links.nodes_with_low_disks();
        if self.resources.peer_disk_is_low.replace(!low.is_empty()) == low.is_empty() {
            match low.first() {
                Some(node) => tracing::warn!("the disk of {node} is nearly full: publishers are blocked"),
                None => tracing::info!("the other nodes' disks have enough free space again"),
            }
            self.applied.notify_waiters();
        }
    }

    /// Moves the remaining live pages out of sparse files, so that the files can be freed.
    async fn compact_page_files(&self) {
        let Some(pages) = self.pages.get() else { return };
        let file_bytes_min =
            if self.platform.chance(Chaos::PagedEarly) { 0 } else { WASTED_FILES * pages.file_bytes() / 8 };
        match pages.gather(file_bytes_min).await {
            Ok(groups) => groups.into_iter().for_each(|group| self.driver.snapshot(group)),
            Err(error) => self.driver.disk_failed(error),
        }
    }
}
