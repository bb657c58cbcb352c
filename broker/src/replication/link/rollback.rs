//! Detects a node that has lost log writes which it had synced: its folder is an older copy, or its log lost its end.
//!
//! A node reports its synced log position ahead of every frame that depends on it. So a peer that has received an
//! acknowledgement knows a position that includes it. Each handshake compares the position that a node recovered with
//! the position that the peer has seen. Peers refuse a node that recovered less, and that node stops.
//!
//! A restored majority can write past that position before it meets the peer. So a node also reports its earlier runs:
//! two runs that wrote the same part of the log cannot belong to one history.
//!
//! Peers save the positions without an fsync. If that file is stale, torn or missing, less is detected, but no correct
//! node is refused.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::Links;
use crate::{
    platform::{Disk, File, NodeId, OpenMode, Platform},
    storage::{DiskId, LogPosition, PEERS_FILE},
};

/// The positions are saved at most this often.
const SAVE_INTERVAL: Duration = Duration::from_millis(200);

/// An upper bound on the size of the file of saved positions.
const FILE_BYTES_MAX: usize = 1 << 16;

/// The number of this node's runs that are stored.
const RUNS_MAX: usize = 64;

/// One process of a node, and how far it has synced its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    disk: u64,
    /// Drawn at random when the process starts.
    process: u64,
    /// The end of the log as recovered when the process started.
    recovered: LogPosition,
    synced: LogPosition,
}

impl Run {
    fn is_rollback_of(self, seen: Self) -> bool {
        self.disk == seen.disk && self.process != seen.process && self.recovered < seen.synced
    }

    fn overlaps(self, other: Self) -> bool {
        self.is_rollback_of(other) && other.is_rollback_of(self)
    }
}

/// Whether a node with these runs, oldest first, lacks writes of the run that a peer has `seen`.
fn lacks_writes(runs: &[Run], seen: Run) -> bool {
    runs.last().is_some_and(|current| current.is_rollback_of(seen)) || runs.iter().any(|run| run.overlaps(seen))
}

/// The sender's runs, and the latest run of the receiver that the sender knows. Older versions send neither.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HelloRuns {
    sender: Vec<Run>,
    receiver: Option<Run>,
}

/// The latest known run of each node.
#[derive(Default)]
pub(super) struct RunTracker {
    /// Oldest first. The last one is this process.
    own: RefCell<Vec<Run>>,
    peers: RefCell<BTreeMap<NodeId, Run>>,
    changed: Notify,
    rolled_back: Notify,
}

impl RunTracker {
    pub(super) fn own_position(&self) -> Option<LogPosition> {
        self.own.borrow().last().map(|run| run.synced)
    }

    /// Records a position that arrived on the stream which `peer` opened with `hello`.
    pub(super) fn record(&self, peer: NodeId, hello: &HelloRuns, synced: LogPosition) {
        if let Some(run) = self.peers.borrow_mut().get_mut(&peer)
            && hello.sender.last().is_some_and(|sender| sender.process == run.process)
        {
            run.synced = run.synced.max(synced);
            self.changed.notify_one();
        }
    }
}

impl Links {
    /// Loads the peers' positions and keeps them saved. Call it before the first connection.
    pub(crate) async fn track_positions<P: Platform>(
        &self,
        platform: &P,
        disk: DiskId,
        recovered: LogPosition,
        synced: LogPosition,
    ) {
        let (peers, mut own) = load(platform.disk()).await.unwrap_or_default();
        own.push(Run { disk: disk.0, process: platform.random(), recovered, synced });
        own.drain(..own.len().saturating_sub(RUNS_MAX));
        self.starts.own.replace(own);
        self.starts.peers.replace(peers);
        let starts = self.starts.clone();
        let saver = platform.clone();
        platform.spawn("save-positions", async move {
            loop {
                starts.changed.notified().await;
                let runs = (starts.peers.borrow().clone(), starts.own.borrow().clone());
                if let Err(error) = save(saver.disk(), &runs).await {
                    tracing::debug!(%error, "cannot save the log positions of the other nodes");
                }
                saver.sleep(SAVE_INTERVAL).await;
            }
        });
    }

    /// Records that this node's log is durable up to `position`.
    pub(crate) fn set_synced(&self, position: LogPosition) {
        if let Some(run) = self.starts.own.borrow_mut().last_mut() {
            run.synced = position;
        }
    }

    /// Returns the position up to which this node's log is durable.
    pub(crate) fn synced_position(&self) -> Option<LogPosition> {
        self.starts.own_position()
    }

    /// Waits until a peer reports that this node had synced more than it recovered.
    pub(crate) async fn rolled_back(&self) {
        self.starts.rolled_back.notified().await;
    }

    pub(super) fn hello_runs(&self, peer: Option<NodeId>) -> HelloRuns {
        let receiver = peer.and_then(|peer| self.starts.peers.borrow().get(&peer).copied());
        HelloRuns { sender: self.starts.own.borrow().clone(), receiver }
    }

    /// Returns this node or `peer` if it has lost synced writes. Otherwise records the peer's latest process run.
    pub(super) fn find_rollback(&self, peer: NodeId, hello: &HelloRuns) -> Option<NodeId> {
        if hello.receiver.is_some_and(|seen| lacks_writes(&self.starts.own.borrow(), seen)) {
            self.starts.rolled_back.notify_one();
            return Some(self.node);
        }
        let mut run = *hello.sender.last()?;
        let mut peers = self.starts.peers.borrow_mut();
        match peers.get(&peer) {
            Some(seen) if lacks_writes(&hello.sender, *seen) => return Some(peer),
            Some(seen) if run.process == seen.process => run.synced = run.synced.max(seen.synced),
            _ => {}
        }
        peers.insert(peer, run);
        self.starts.changed.notify_one();
        None
    }
}

/// The latest run of each peer, and this node's own runs.
type SavedRuns = (BTreeMap<NodeId, Run>, Vec<Run>);

/// The file holds the runs, then the CRC32C of their encoding.
async fn save<D: Disk>(disk: &D, runs: &SavedRuns) -> std::io::Result<()> {
    let mut bytes = postcard::to_stdvec(runs).expect("numbers always encode");
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    disk.open(PEERS_FILE, OpenMode::CreateIfMissing).await?.write_at(0, &bytes).await
}

async fn load<D: Disk>(disk: &D) -> Option<SavedRuns> {
    let bytes = disk.open(PEERS_FILE, OpenMode::Existing).await.ok()?.read_at(0, FILE_BYTES_MAX).await.ok()?;
    let (runs, rest) = postcard::take_from_bytes(&bytes).ok()?;
    rest.starts_with(&crc32c::crc32c(&bytes[..bytes.len() - rest.len()]).to_le_bytes()).then_some(runs)
}
