//! Disk alarms and free-space reports, which nodes attach to their pings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Links;
use crate::{platform::NodeId, replication::wire::Frame};

/// The result of one measurement of a disk that is not nearly full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskReport {
    /// Counts the measurements. Pings repeat the last report, and a repetition grants no new space.
    pub(crate) serial: u64,
    /// Bytes of messages that the node can still store; `u64::MAX` if it has no limit.
    pub(crate) free_bytes: u64,
    /// Bytes that the node has submitted and not yet applied.
    pub(crate) submitted_bytes: u64,
    /// Bytes that the node is about to reserve.
    pub(crate) claimed_bytes: u64,
    /// A message on the node waits because its copies do not fit.
    pub(crate) lacks_space: bool,
}

impl Links {
    /// Sends the result of a disk measurement to all peers, if it has a report or changes the alarm.
    pub(crate) fn report_disk(&self, low: bool, report: Option<DiskReport>) {
        let report = report.filter(|_| !low);
        if (self.disk_is_low.replace(low), self.disk_report.replace(report)) != (low, report) {
            let peers: Vec<NodeId> = self.peers.borrow().keys().copied().collect();
            for peer in peers {
                self.send(peer, &self.ping_frame());
            }
        }
    }

    pub(super) fn ping_frame(&self) -> Frame {
        Frame::Ping { disk_is_low: self.disk_is_low.get(), report: self.disk_report.get() }
    }

    /// Records the contents of a ping.
    pub(super) fn note_ping(&self, from: NodeId, low: bool, report: Option<DiskReport>) {
        if let Some(peer) = self.peers.borrow().get(&from)
            && (peer.disk_is_low.replace(low), peer.disk_report.replace(report)) != (low, report)
        {
            self.disks_changed.notify_one();
        }
    }

    /// The last report of each connected peer. Older versions and peers with a nearly full disk have none.
    pub(crate) fn disk_reports(&self) -> BTreeMap<NodeId, DiskReport> {
        let peers = self.peers.borrow();
        let connected = peers.iter().filter(|(_, peer)| peer.incoming_count.get() > 0);
        connected.filter_map(|(node, peer)| Some((*node, peer.disk_report.get()?))).collect::<BTreeMap<_, _>>()
    }

    /// Returns the connected peers that report a nearly full disk.
    pub(crate) fn nodes_with_low_disks(&self) -> Vec<NodeId> {
        let peers = self.peers.borrow();
        let low = peers.iter().filter(|(_, peer)| peer.disk_is_low.get() && peer.incoming_count.get() > 0);
        low.map(|(node, _)| *node).collect()
    }

    /// Waits until a peer has sent a new alarm state or a new report.
    pub(crate) async fn disks_changed(&self) {
        self.disks_changed.notified().await;
    }
}
