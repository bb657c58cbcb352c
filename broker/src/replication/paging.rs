//! Snapshots that name pages: kept as long as somebody needs them, and sent to a follower one by one.
//!
//! A snapshot says which pages it needs, and its leader sends it as it is. The follower asks for those that it lacks, a
//! few at a time, writes each to its own disk, and takes the snapshot once it has them all. So neither end has more
//! than these few in memory, and after an interruption only what is still missing is sent. The leader keeps what it has
//! offered, although its queue moves on. Replicas mostly fill their pages alike, so a follower has those already that
//! were in the queue when it fell behind.
//!
//! A follower keeps its old state until it has the new one, so its disk needs room for what is new. If it has not, the
//! follower asks for nothing and its disk counts as nearly full. Then publishers wait, consumers shorten the queue, and
//! one of the leader's next offers fits. The follower's own clients of that queue have to go to another node for this.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft::{ProgressState, SnapshotStatus, eraftpb::Message};

use crate::{
    platform::{GroupId, LogIndex, NodeId, Platform, Sabotage},
    replication::{
        driver::Driver,
        group::Group,
        host::Host,
        inputs::Input,
        room::COPIES,
        wire::{Frame, WireMessage},
    },
    storage::{Page, PagePlace, Record, Snapshot, begin_naming, named_in},
};

/// Pages that a follower has asked for and not received: so many, of so many bytes. Some have a single message, and if
/// only a few of those came at a time, the queue would grow faster than the follower learns of it.
const ASKED_MAX: usize = 256;
const ASKED_BYTES_MAX: u64 = 8 << 20;

/// Ticks after which a page is asked for again.
const ASK_AGAIN_TICKS: u64 = 20;

/// Ticks without a page, or without a question for one, after which the snapshot is given up.
const PATIENCE_TICKS: u64 = 200;

/// The same for a follower whose disk is nearly full: it has probably declined.
const LOW_DISK_PATIENCE_TICKS: u64 = 40;

/// Ticks after which a snapshot that had no room counts no more, if no other was offered.
const DECLINED_TICKS: u64 = 3 * PATIENCE_TICKS;

/// So many bytes of pages may wait until they are written, unless somebody waits for them. Much at once would hold up
/// the log's syncs.
const UNWRITTEN_BYTES_MAX: u64 = 256 << 10;

/// What is under way to disk, and between this node and others.
#[derive(Default)]
pub(super) struct Transfers {
    /// Pages are being written.
    writing: bool,
    /// Snapshots that name pages which are not durable yet.
    early: Vec<(GroupId, Snapshot)>,
    /// Snapshots that wait for their pages.
    incoming: BTreeMap<GroupId, Incoming>,
    /// Snapshots for whose pages there was no room.
    declined: BTreeMap<GroupId, Declined>,
    /// The pages of snapshots that followers were sent.
    offered: BTreeMap<(GroupId, NodeId), Offered>,
}

struct Incoming {
    from: NodeId,
    message: WireMessage,
    /// Pages that are here, by their places on the leader's disk. They stay until the snapshot names them.
    here: BTreeMap<PagePlace, Page>,
    /// When the others were asked for, in ticks.
    missing: BTreeMap<PagePlace, Option<u64>>,
    /// When the last page came.
    moved: u64,
    /// The snapshot was handed on.
    complete: bool,
}

impl Incoming {
    /// What the disk needs room for yet.
    fn unwritten_bytes(&self) -> u64 {
        let snapshot = self.message.snapshot.as_ref().filter(|_| !self.complete);
        let state = snapshot.map_or(0, |snapshot| COPIES * snapshot.data.len() as u64);
        state + self.missing.keys().map(PagePlace::total).sum::<u64>()
    }
}

struct Declined {
    bytes: u64,
    /// The snapshot's.
    index: LogIndex,
    /// In ticks.
    at: u64,
}

struct Offered {
    pages: Vec<Page>,
    /// When it was sent.
    since: u64,
    /// When the follower last asked for one.
    asked: u64,
}

impl Transfers {
    /// The group is gone, or is led by somebody else.
    pub(super) fn forget(&mut self, group: GroupId) {
        self.early.retain(|(of, _)| *of != group);
        self.incoming.remove(&group);
        self.declined.remove(&group);
        self.offered.retain(|(of, _), _| *of != group);
    }

    /// The groups whose own snapshots wait until their pages are durable.
    pub(super) fn early(&self) -> impl Iterator<Item = GroupId> {
        self.early.iter().map(|(id, _)| *id)
    }

    /// What the snapshots that wait for pages are going to write, in bytes.
    pub(super) fn unwritten_bytes(&self) -> u64 {
        let early = self.early.iter().map(|(_, snapshot)| snapshot.data.len() as u64);
        early.chain(self.incoming.values().map(Incoming::unwritten_bytes)).sum()
    }

    /// What the snapshots would have written that had no room.
    pub(super) fn declined_bytes(&self) -> u64 {
        self.declined.values().map(|declined| declined.bytes).sum()
    }
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// Writes a snapshot to the log, once the pages are durable that it names. Until then the log has all that it says.
    pub(super) fn write_snapshot(&mut self, id: GroupId, snapshot: Snapshot) {
        let (places, _) = named_in(&snapshot.data);
        self.pages.name(id, snapshot.index, &places);
        if self.pages.have_written(&places) || self.platform.sabotaged(Sabotage::SnapshotBeforePages) {
            self.gathering.records.push(Record::Snapshot(id, snapshot));
        } else {
            self.transfers.early.push((id, snapshot));
        }
    }

    /// Begins to write pages, if there are enough and none are being written. The log does not wait for them.
    pub(super) fn write_pages(&mut self) {
        if self.transfers.writing || !self.pages.has_unwritten() {
            return;
        }
        let awaited = !self.transfers.early.is_empty()
            || self.transfers.incoming.values().any(|incoming| incoming.missing.is_empty() && !incoming.complete);
        if !awaited && self.pages.unwritten_bytes() < UNWRITTEN_BYTES_MAX {
            return;
        }
        self.transfers.writing = true;
        let (pages, driver) = (self.pages.clone(), self.handle.clone());
        let unsynced = self.platform.sabotaged(Sabotage::PagesUnsynced);
        self.platform.spawn("pages", async move {
            match pages.flush(unsynced).await {
                Ok(()) => driver.input(Input::PagesWritten),
                Err(error) => driver.disk_failed(error),
            }
        });
    }

    pub(super) fn pages_written(&mut self) {
        self.transfers.writing = false;
        let pages = &self.pages;
        let ready = |(_, snapshot): &mut (GroupId, Snapshot)| pages.have_written(&named_in(&snapshot.data).0);
        let ready = self.transfers.early.extract_if(.., ready).map(|(id, snapshot)| Record::Snapshot(id, snapshot));
        self.gathering.records.extend(ready);
        self.host.pages_written();
        for id in self.transfers.incoming.keys().copied().collect::<Vec<_>>() {
            self.ask_for_pages(id);
        }
    }

    /// A follower is sent a snapshot: it will ask for what that names.
    pub(super) fn offer_pages(&mut self, id: GroupId, message: &Message) {
        let (places, _) = named_in(&message.get_snapshot().data);
        let pages: Vec<Page> = places.iter().filter_map(|place| self.pages.recall(place)).collect();
        let to = (id, NodeId(message.to));
        if !pages.is_empty() || !self.transfers.offered.contains_key(&to) {
            self.transfers.offered.insert(to, Offered { pages, since: self.ticks, asked: self.ticks });
        }
    }

    /// The message, if it names no page that is missing here. Otherwise it comes back once they are here.
    pub(super) fn await_pages(&mut self, from: NodeId, id: GroupId, message: WireMessage) -> Option<WireMessage> {
        let Some(snapshot) = &message.snapshot else { return Some(message) };
        let (places, _) = named_in(&snapshot.data);
        let declined_before = self.transfers.declined.remove(&id).is_some();
        // What is at the same place here may be the very same.
        let written = self.pages.have_written(&places);
        let known = if written { None } else { self.transfers.incoming.remove(&id) };
        self.pages.room().release(known.as_ref().map_or(0, Incoming::unwritten_bytes));
        let mut fetched = known.filter(|known| known.from == from).map(|known| known.here).unwrap_or_default();
        let mut here = self.pages.alike(id, &places);
        // One that was taken for another place before must not stand for two.
        let taken: BTreeSet<PagePlace> = here.values().map(Page::place).collect();
        fetched.retain(|_, page| !taken.contains(&page.place()));
        here.extend(places.iter().filter_map(|place| fetched.remove_entry(place)));
        let missing = places.into_iter().filter(|place| !written && !here.contains_key(place));
        let (index, missing) = (snapshot.index, missing.map(|place| (place, None)).collect());
        let incoming = Incoming { from, message, here, missing, moved: self.ticks, complete: false };
        let bytes = incoming.unwritten_bytes();
        if id != GroupId::META && !self.pages.room().try_reserve(bytes) {
            if declined_before {
                self.host.stays_behind(id);
            } else {
                tracing::warn!(
                    group = %id,
                    "the disk has no room for the {} MB with which {id} would catch up: publishers wait until the \
                     queue is shorter, or this node has more room, or is stopped",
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
        self.ask_for_pages(id);
        None
    }

    /// Asks for the next pages, or hands on the snapshot that has them all.
    fn ask_for_pages(&mut self, id: GroupId) {
        let now = self.ticks;
        let Some(incoming) = self.transfers.incoming.get_mut(&id) else { return };
        let mut bytes = 0;
        let next = incoming.missing.iter_mut().take(ASKED_MAX).take_while(|(place, _)| {
            let fits = bytes < ASKED_BYTES_MAX;
            bytes += place.total();
            fits
        });
        for (&place, asked) in next {
            if asked.is_none_or(|asked| now - asked >= ASK_AGAIN_TICKS) {
                *asked = Some(now);
                self.links.send(incoming.from, &Frame::PageWanted { group: id, place });
            }
        }
        // Once it is taken, it is written like any entry: the pages must be durable before.
        let here: Vec<PagePlace> = incoming.here.values().map(Page::place).collect();
        if incoming.missing.is_empty() && !incoming.complete && self.pages.have_written(&here) {
            incoming.complete = true;
            let (from, mut message) = (incoming.from, incoming.message.clone());
            if let Some(snapshot) = &mut message.snapshot {
                let (places, state) = named_in(&snapshot.data);
                let places: Vec<PagePlace> = places.iter().map(|place| incoming.here[place].place()).collect();
                snapshot.data = [&begin_naming(&places), state].concat().into();
            }
            self.step(from, id, message);
        }
    }

    /// A page has come from the leader.
    pub(super) fn take_page(&mut self, from: NodeId, id: GroupId, place: PagePlace, contents: Bytes, index: Bytes) {
        let Some(incoming) = self.transfers.incoming.get_mut(&id).filter(|incoming| incoming.from == from) else {
            return;
        };
        if place.fits(&contents, &index) && incoming.missing.remove(&place).is_some() {
            incoming.here.insert(place, self.pages.put(contents, index));
            incoming.moved = self.ticks;
            self.pages.room().spend(place.total());
            self.ask_for_pages(id);
        }
    }

    /// A follower wants a page of the snapshot that it was sent.
    pub(super) fn send_page(&mut self, to: NodeId, id: GroupId, place: PagePlace) {
        let Some(offered) = self.transfers.offered.get_mut(&(id, to)) else { return };
        offered.asked = self.ticks;
        // It may have moved since, and is known by its old place, too.
        let Some(page) = self.pages.recall(&place).filter(|page| offered.pages.contains(page)) else {
            // An older snapshot overtook the newer one, and the follower goes by that. It would ask for ever.
            if self.ticks - offered.since >= ASK_AGAIN_TICKS {
                self.offer_again(to, id);
            }
            return;
        };
        let (pages, links, driver) = (self.pages.clone(), self.links.clone(), self.handle.clone());
        self.platform.spawn("send-page", async move {
            match pages.read(&page).await {
                // What finds no room is asked for again.
                Ok(contents) => {
                    let index = page.index().clone();
                    links.send(to, &Frame::Page { group: id, place, contents, index });
                }
                Err(error) => driver.disk_failed(error),
            }
        });
    }

    /// To be called at each tick.
    pub(super) fn watch_transfers(&mut self) {
        let now = self.ticks;
        self.transfers.incoming.retain(|_, incoming| now - incoming.moved < PATIENCE_TICKS);
        let lacks = |id: &GroupId, index: LogIndex| {
            self.groups.get(id).is_some_and(|group| group.node.raft.raft_log.committed < index.0)
        };
        self.transfers.declined.retain(|id, declined| now - declined.at < DECLINED_TICKS && lacks(id, declined.index));
        let waiting = self.transfers.incoming.iter().filter(|(_, incoming)| !incoming.missing.is_empty());
        for id in waiting.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.ask_for_pages(id);
        }
        let low = self.links.nodes_with_low_disks();
        let patience = |to: &NodeId| if low.contains(to) { LOW_DISK_PATIENCE_TICKS } else { PATIENCE_TICKS };
        let given_up = self.transfers.offered.extract_if(.., |(_, to), offered| now - offered.asked >= patience(to));
        for ((id, to), offered) in given_up.collect::<Vec<_>>() {
            let declined = low.contains(&to) && self.groups.get(&id).is_some_and(|it| waits_for_snapshot(it, to));
            if declined {
                // The queue may be shorter by now.
                self.compact(id);
            }
            // Nobody asks for anything of a snapshot without pages, however long it is under way.
            if declined || !offered.pages.is_empty() {
                self.offer_again(to, id);
            }
        }
    }

    /// Sends a follower the latest snapshot, unless it has one: that is known by now.
    fn offer_again(&mut self, to: NodeId, id: GroupId) {
        self.transfers.offered.remove(&(id, to));
        if let Some(group) = self.groups.get_mut(&id).filter(|group| waits_for_snapshot(group, to)) {
            group.node.report_snapshot(to.0, SnapshotStatus::Failure);
            self.look(id);
        }
    }
}

fn waits_for_snapshot(group: &Group, to: NodeId) -> bool {
    let progress = group.node.raft.prs().get(to.0);
    group.leads() && progress.is_some_and(|progress| progress.state == ProgressState::Snapshot)
}
