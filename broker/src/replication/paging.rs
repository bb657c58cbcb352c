//! Writes and transfers snapshots that reference pages of messages on disk.
//!
//! The leader sends a snapshot with only the list of its pages. The follower requests missing pages a few at a time,
//! writes them to disk, and installs the snapshot once it has them all. This bounds memory on both sides and lets an
//! interrupted transfer resume. The leader retains offered pages even if its queue no longer needs them. Replicas
//! usually build identical pages, so a follower already has those from before it fell behind.
//!
//! A follower keeps its old state until the new one is complete, so it needs disk space for the new pages. Without that
//! space, it declines the snapshot and raises a disk alarm. Publishers are then blocked, consumers shorten the queue,
//! and a later snapshot fits. The follower's own clients must use another node to consume from that queue.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft::{ProgressState, SnapshotStatus, eraftpb::Message};

use crate::{
    platform::{GroupId, LogIndex, NodeId, Platform},
    replication::{
        disk_budget::COPIES,
        driver::Driver,
        group::Group,
        host::Host,
        inputs::Input,
        wire::{Frame, WireMessage},
    },
    storage::{Page, PagePlace, Record, Snapshot, encode_page_list, split_page_list},
};

/// Limits on a follower's outstanding page requests, by count and by bytes. The count is high because a page may
/// contain a single message, and the transfer must outpace the queue's growth.
const REQUESTED_PAGES_MAX: usize = 256;
const REQUESTED_BYTES_MAX: u64 = 8 << 20;

/// Ticks after which a page request is repeated.
const RETRY_TICKS: u64 = 20;

/// A snapshot transfer is abandoned after this many ticks without a page or page request.
const TRANSFER_TIMEOUT_TICKS: u64 = 200;

/// The shorter transfer timeout for a follower with a nearly full disk, which has probably declined the snapshot.
const LOW_DISK_TIMEOUT_TICKS: u64 = 40;

/// Ticks after which a declined snapshot stops raising the disk alarm, unless another is offered.
const DECLINED_TICKS: u64 = 3 * TRANSFER_TIMEOUT_TICKS;

/// Pages are flushed once this many bytes are buffered, or earlier if a snapshot needs them. Larger flushes would delay
/// the log's fsyncs.
const UNWRITTEN_BYTES_MAX: u64 = 256 << 10;

/// The page writes and snapshot transfers in progress.
#[derive(Default)]
pub(super) struct Transfers {
    /// Pages are being written.
    writing: bool,
    /// Local snapshots that reference pages which are not durable yet.
    awaiting_flush: Vec<(GroupId, Snapshot)>,
    /// Received snapshots whose pages are being fetched.
    incoming: BTreeMap<GroupId, Incoming>,
    /// Received snapshots that were declined for lack of disk space.
    declined: BTreeMap<GroupId, Declined>,
    /// Pages retained for snapshots that were sent to followers.
    offered: BTreeMap<(GroupId, NodeId), Offered>,
}

struct Incoming {
    from: NodeId,
    message: WireMessage,
    /// Pages available locally, keyed by their location on the leader. Retained until the installed snapshot references
    /// them.
    local: BTreeMap<PagePlace, Page>,
    /// Pages still to fetch, with the tick of the last request for each.
    missing: BTreeMap<PagePlace, Option<u64>>,
    /// The tick at which the last page arrived.
    last_page_tick: u64,
    /// Whether the snapshot has been passed to Raft.
    complete: bool,
}

impl Incoming {
    /// Returns the disk space that the rest of this transfer needs.
    fn unwritten_bytes(&self) -> u64 {
        let snapshot = self.message.snapshot.as_ref().filter(|_| !self.complete);
        let state = snapshot.map_or(0, |snapshot| COPIES * snapshot.data.len() as u64);
        state + self.missing.keys().map(PagePlace::total).sum::<u64>()
    }
}

struct Declined {
    bytes: u64,
    /// The log index of the declined snapshot.
    index: LogIndex,
    /// The tick at which the snapshot was declined.
    at: u64,
}

struct Offered {
    pages: Vec<Page>,
    /// The tick at which the snapshot was sent.
    since: u64,
    /// The tick of the follower's last page request.
    last_request_tick: u64,
}

impl Transfers {
    pub(super) fn is_empty(&self) -> bool {
        let is_writing = self.writing || !self.awaiting_flush.is_empty();
        !is_writing && self.incoming.is_empty() && self.declined.is_empty() && self.offered.is_empty()
    }

    /// Discards all transfers of `group`.
    pub(super) fn forget(&mut self, group: GroupId) {
        self.awaiting_flush.retain(|(of, _)| *of != group);
        self.incoming.remove(&group);
        self.declined.remove(&group);
        self.offered.retain(|(of, _), _| *of != group);
    }

    /// The groups whose own snapshots wait until their pages are durable.
    pub(super) fn awaiting_flush(&self) -> impl Iterator<Item = GroupId> {
        self.awaiting_flush.iter().map(|(id, _)| *id)
    }

    /// Returns the bytes still to be written for snapshots that are waiting for pages.
    pub(super) fn unwritten_bytes(&self) -> u64 {
        let early = self.awaiting_flush.iter().map(|(_, snapshot)| snapshot.data.len() as u64);
        early.chain(self.incoming.values().map(Incoming::unwritten_bytes)).sum()
    }

    /// Returns the disk space that the declined snapshots would need.
    pub(super) fn declined_bytes(&self) -> u64 {
        self.declined.values().map(|declined| declined.bytes).sum()
    }
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// Writes a snapshot to the log once its pages are durable. Until then, recovery uses the entries that it covers.
    pub(super) fn write_snapshot(&mut self, id: GroupId, snapshot: Snapshot) {
        let (places, _) = split_page_list(&snapshot.data);
        self.pages.name(id, snapshot.index, &places);
        if planted!(self.platform, self.pages.have_written(&places), SnapshotBeforePages => true) {
            self.next_batch.records.push(Record::Snapshot(id, snapshot));
        } else {
            self.transfers.awaiting_flush.push((id, snapshot));
        }
    }

    /// Starts a background page flush, if one is needed and none is running. Log writes do not wait for it.
    pub(super) fn write_pages(&mut self) {
        if self.transfers.writing || !self.pages.has_unwritten() {
            return;
        }
        let awaited = !self.transfers.awaiting_flush.is_empty()
            || self.transfers.incoming.values().any(|incoming| incoming.missing.is_empty() && !incoming.complete);
        if !awaited && self.pages.unwritten_bytes() < UNWRITTEN_BYTES_MAX {
            return;
        }
        self.transfers.writing = true;
        let pages = self.pages.clone();
        let driver = self.handle.clone();
        let unsynced = planted!(self.platform, false, PagesUnsynced => true);
        self.platform.spawn("pages", async move {
            match pages.flush(unsynced).await {
                Ok(()) => driver.input(Input::PagesWritten),
                Err(error) => driver.disk_failed(error),
            }
        });
    }

    pub(super) fn pages_written(&mut self) {
        assert!(self.transfers.writing, "each page flush is reported once");
        self.transfers.writing = false;
        let pages = &self.pages;
        let ready = |(_, snapshot): &mut (GroupId, Snapshot)| pages.have_written(&split_page_list(&snapshot.data).0);
        let ready =
            self.transfers.awaiting_flush.extract_if(.., ready).map(|(id, snapshot)| Record::Snapshot(id, snapshot));
        self.next_batch.records.extend(ready);
        self.host.pages_written();
        for id in self.transfers.incoming.keys().copied().collect::<Vec<_>>() {
            self.request_pages(id);
        }
    }

    /// Retains the pages of an outgoing snapshot, so that the follower can request them.
    pub(super) fn offer_pages(&mut self, id: GroupId, message: &Message) {
        let (places, _) = split_page_list(&message.get_snapshot().data);
        let pages: Vec<Page> = places.iter().filter_map(|place| self.pages.recall(place)).collect();
        let to = (id, NodeId(message.to));
        if !pages.is_empty() || !self.transfers.offered.contains_key(&to) {
            self.transfers.offered.insert(to, Offered { pages, since: self.ticks, last_request_tick: self.ticks });
        }
    }

    /// Returns the message if Raft can process it now. A snapshot with missing pages is deferred until they are
    /// fetched, or declined if the disk lacks space.
    pub(super) fn await_pages(&mut self, from: NodeId, id: GroupId, message: WireMessage) -> Option<WireMessage> {
        let Some(snapshot) = &message.snapshot else { return Some(message) };
        let (places, _) = split_page_list(&snapshot.data);
        let declined_before = self.transfers.declined.remove(&id).is_some();
        // This node may already have identical pages at the same locations.
        let written = self.pages.have_written(&places);
        let previous = if written { None } else { self.transfers.incoming.remove(&id) };
        self.pages.free_space().release(previous.as_ref().map_or(0, Incoming::unwritten_bytes));
        let mut fetched =
            previous.filter(|previous| previous.from == from).map(|previous| previous.local).unwrap_or_default();
        let mut local = self.pages.find_identical(id, &places);
        // One local page must not substitute for two of the leader's pages.
        let taken: BTreeSet<PagePlace> = local.values().map(Page::place).collect();
        fetched.retain(|_, page| !taken.contains(&page.place()));
        local.extend(places.iter().filter_map(|place| fetched.remove_entry(place)));
        let missing = places.into_iter().filter(|place| !written && !local.contains_key(place));
        let index = snapshot.index;
        let missing = missing.map(|place| (place, None)).collect::<BTreeMap<_, _>>();
        let incoming = Incoming { from, message, local, missing, last_page_tick: self.ticks, complete: false };
        let bytes = incoming.unwritten_bytes();
        if id != GroupId::META && !self.pages.free_space().try_reserve(bytes) {
            if declined_before {
                self.host.stays_behind(id);
            } else {
                tracing::warn!(
                    group = %id,
                    "the disk has no room for the snapshot of {id} ({} MB), which this node needs to catch up: \
                     publishers are blocked until you shorten the queue, free disk space or stop this node",
                    bytes.div_ceil(1 << 20)
                );
            }
            self.transfers.declined.insert(id, Declined { bytes, index, at: self.ticks });
            return None;
        }
        if written {
            return Some(incoming.message);
        }
        self.transfers.incoming.insert(id, incoming);
        self.request_pages(id);
        None
    }

    /// Requests the next missing pages, or passes the snapshot to Raft once all are durable.
    fn request_pages(&mut self, id: GroupId) {
        let now = self.ticks;
        let Some(incoming) = self.transfers.incoming.get_mut(&id) else { return };
        let mut bytes = 0;
        let next = incoming.missing.iter_mut().take(REQUESTED_PAGES_MAX).take_while(|(place, _)| {
            let fits = bytes < REQUESTED_BYTES_MAX;
            bytes += place.total();
            fits
        });
        for (&place, requested_at) in next {
            if requested_at.is_none_or(|requested_at| now - requested_at >= RETRY_TICKS) {
                *requested_at = Some(now);
                self.links.send(incoming.from, &Frame::PageWanted { group: id, place });
            }
        }
        // Raft writes an accepted snapshot straight to the log, so its pages must be durable first.
        let local: Vec<PagePlace> = incoming.local.values().map(Page::place).collect();
        let has_all_pages_on_disk = || incoming.missing.is_empty() && self.pages.have_written(&local);
        if !incoming.complete && has_all_pages_on_disk() {
            incoming.complete = true;
            let from = incoming.from;
            let mut message = incoming.message.clone();
            if let Some(snapshot) = &mut message.snapshot {
                let (places, state) = split_page_list(&snapshot.data);
                let places: Vec<PagePlace> = places.iter().map(|place| incoming.local[place].place()).collect();
                snapshot.data = [&encode_page_list(&places), state].concat().into();
            }
            self.step(from, id, message);
        }
    }

    /// Verifies and stores a page received from the leader.
    pub(super) fn receive_page(&mut self, from: NodeId, id: GroupId, place: PagePlace, contents: Bytes, index: Bytes) {
        let Some(incoming) = self.transfers.incoming.get_mut(&id).filter(|incoming| incoming.from == from) else {
            return;
        };
        if place.matches_checksums(&contents, &index) && incoming.missing.remove(&place).is_some() {
            incoming.local.insert(place, self.pages.put(contents, index));
            incoming.last_page_tick = self.ticks;
            self.pages.free_space().spend(place.total());
            self.request_pages(id);
        }
    }

    /// Sends a requested snapshot page to a follower.
    pub(super) fn send_page(&mut self, to: NodeId, id: GroupId, place: PagePlace) {
        let Some(offered) = self.transfers.offered.get_mut(&(id, to)) else { return };
        offered.last_request_tick = self.ticks;
        // A page that has been relocated can still be found by its old location.
        let Some(page) = self.pages.recall(&place).filter(|page| offered.pages.contains(page)) else {
            // An older snapshot arrived after the newer one. The follower would request its pages indefinitely.
            if self.ticks - offered.since >= RETRY_TICKS {
                self.resend_snapshot(to, id);
            }
            return;
        };
        let pages = self.pages.clone();
        let links = self.links.clone();
        let driver = self.handle.clone();
        self.platform.spawn("send-page", async move {
            match pages.read(&page).await {
                // If the send queue is full, the follower repeats its request.
                Ok(contents) => {
                    let index = page.index().clone();
                    links.send(to, &Frame::Page { group: id, place, contents, index });
                }
                Err(error) => driver.disk_failed(error),
            }
        });
    }

    /// Repeats page requests and times out stalled snapshot transfers. Called on every tick.
    pub(super) fn tick_transfers(&mut self) {
        let now = self.ticks;
        self.transfers.incoming.retain(|_, incoming| now - incoming.last_page_tick < TRANSFER_TIMEOUT_TICKS);
        let lacks = |id: &GroupId, index: LogIndex| {
            self.groups.get(id).is_some_and(|group| group.node.raft.raft_log.committed < index.0)
        };
        self.transfers.declined.retain(|id, declined| now - declined.at < DECLINED_TICKS && lacks(id, declined.index));
        let waiting = self.transfers.incoming.iter().filter(|(_, incoming)| !incoming.missing.is_empty());
        for id in waiting.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.request_pages(id);
        }
        let low = self.links.nodes_with_low_disks();
        let timeout = |to: &NodeId| if low.contains(to) { LOW_DISK_TIMEOUT_TICKS } else { TRANSFER_TIMEOUT_TICKS };
        let expired =
            self.transfers.offered.extract_if(.., |(_, to), offered| now - offered.last_request_tick >= timeout(to));
        for ((id, to), offered) in expired.collect::<Vec<_>>() {
            let declined = low.contains(&to) && self.groups.get(&id).is_some_and(|it| waits_for_snapshot(it, to));
            if declined {
                // The queue may be shorter by now.
                self.compact(id);
            }
            // A snapshot without pages causes no requests, so their absence is not a sign of failure.
            if declined || !offered.pages.is_empty() {
                self.resend_snapshot(to, id);
            }
        }
    }

    /// Makes Raft send the latest snapshot, if the follower is still waiting for one.
    fn resend_snapshot(&mut self, to: NodeId, id: GroupId) {
        self.transfers.offered.remove(&(id, to));
        if let Some(group) = self.groups.get_mut(&id).filter(|group| waits_for_snapshot(group, to)) {
            group.node.report_snapshot(to.0, SnapshotStatus::Failure);
            self.after_step(id);
        }
    }
}

fn waits_for_snapshot(group: &Group, to: NodeId) -> bool {
    let progress = group.node.raft.prs().get(to.0);
    group.leads() && progress.is_some_and(|progress| progress.state == ProgressState::Snapshot)
}
