//! Snapshots that name pages: kept as long as somebody needs them, and sent to a follower one by one.
//!
//! A snapshot says which pages it needs, and its leader sends it as it is. The follower asks for those that it lacks, a
//! few at a time, writes each to its own disk, and takes the snapshot once it has them all. So neither end has more
//! than these few in memory, and after an interruption only what is still missing is sent. The leader keeps what it has
//! offered, although its queue moves on.
//!
//! A follower keeps its old state until it has the new one, so its disk needs room for both. If it has not, the
//! follower asks for nothing and its disk counts as nearly full. Then publishers wait, consumers shorten the queue, and
//! one of the leader's next offers fits.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::{ProgressState, SnapshotStatus, eraftpb::Message};

use crate::{
    platform::{GroupId, NodeId, Platform, Sabotage},
    replication::{
        driver::Driver,
        group::Group,
        host::Host,
        inputs::Input,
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

/// Ticks after which a snapshot that had no room counts no more, if no other was offered.
const DECLINED_TICKS: u64 = 3 * PATIENCE_TICKS;

/// So many bytes of pages may wait until they are written, unless somebody waits for them. Much at once would hold up
/// the log's syncs.
const UNWRITTEN_BYTES_MAX: u64 = 1 << 20;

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

struct Declined {
    bytes: u64,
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
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// Writes a snapshot to the log, once the pages are durable that it names. Until then the log has all that it says.
    pub(super) fn write_snapshot(&mut self, id: GroupId, snapshot: Snapshot) {
        let (places, _) = named_in(&snapshot.data);
        self.pages.name(id, snapshot.index, &places);
        if self.pages.have_written(&places) {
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
        if !pages.is_empty() {
            self.transfers
                .offered
                .insert((id, NodeId(message.to)), Offered { pages, since: self.ticks, asked: self.ticks });
        }
    }

    /// The message, if it names no page that is missing here. Otherwise it comes back once they are here.
    pub(super) fn await_pages(&mut self, from: NodeId, id: GroupId, message: WireMessage) -> Option<WireMessage> {
        let Some(snapshot) = &message.snapshot else { return Some(message) };
        let (places, _) = named_in(&snapshot.data);
        let declined_before = self.transfers.declined.remove(&id).is_some();
        // Replicas fill their pages alike: what is at the same place here may be the very same.
        if self.pages.have_written(&places) {
            return Some(message);
        }
        let known = self.transfers.incoming.remove(&id).filter(|known| known.from == from);
        let here = known.map(|known| known.here).unwrap_or_default();
        let here: BTreeMap<_, _> = here.into_iter().filter(|(place, _)| places.contains(place)).collect();
        let missing: BTreeMap<_, _> =
            places.into_iter().filter(|place| !here.contains_key(place)).map(|place| (place, None)).collect();
        let bytes: u64 = missing.keys().map(|place| place.total()).sum();
        let others = self.transfers.incoming.values().flat_map(|incoming| incoming.missing.keys());
        if bytes > 0 && !self.pages.has_room_for(bytes + others.map(|place| place.total()).sum::<u64>()) {
            if !declined_before {
                tracing::warn!(
                    group = %id,
                    "the disk has no room for the {} MB with which {id} would catch up: publishers wait until the \
                     queue is shorter, or this node has more room, or is stopped",
                    bytes.div_ceil(1 << 20)
                );
            }
            self.transfers.declined.insert(id, Declined { bytes, at: self.ticks });
            return None;
        }
        self.transfers
            .incoming
            .insert(id, Incoming { from, message, here, missing, moved: self.ticks, complete: false });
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
            self.receive(from, id, message);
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
        self.transfers.declined.retain(|_, declined| now - declined.at < DECLINED_TICKS);
        self.pages.say_wanted(self.transfers.declined.values().map(|declined| declined.bytes).sum());
        let waiting = self.transfers.incoming.iter().filter(|(_, incoming)| !incoming.missing.is_empty());
        for id in waiting.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.ask_for_pages(id);
        }
        let given_up = self.transfers.offered.extract_if(.., |_, offered| now - offered.asked >= PATIENCE_TICKS);
        for ((id, to), _) in given_up.collect::<Vec<_>>() {
            self.offer_again(to, id);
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
