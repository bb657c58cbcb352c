//! Decides whether the copies of a message fit on the disks of all nodes.
//!
//! Every node stores every copy, so the smallest disk counts. After each measurement of its disk a node reports the
//! free space, and the bytes that it has submitted and not applied. Between reports, nodes cannot see each other's
//! reservations, so each may only take its share of the space. For more, a node announces a claim and waits for
//! [`CLAIM_DELAY`]. Of two claims that do not fit together, that of the node with the lower id goes first.

use std::{collections::BTreeMap, time::Duration};

use crate::{platform::NodeId, replication::DiskReport};

/// How long a claim waits for the reports of other nodes.
const CLAIM_DELAY: Duration = Duration::from_secs(1);

/// How long a refusal or a claim stays valid after the last attempt. Blocked messages retry about once a second.
const ATTEMPT_LIFETIME: Duration = Duration::from_secs(2);

/// A node's share is at least this fraction of `--disk-free-limit`, so that small messages never need a claim.
const SHARE_DIVISOR: u64 = 8;

pub(super) struct Reservations {
    /// Bytes of messages reserved since this process started, and that count at this node's last report.
    reserved: u64,
    reported: u64,
    /// The value that `reserved` may reach according to the last measurement of this node's disk.
    own_limit: u64,
    share_min: u64,
    /// The last report of each connected peer, and the limit on `reserved` that follows from it.
    peers: BTreeMap<NodeId, (DiskReport, u64)>,
    /// When a reservation last failed for lack of space.
    refused_at: Option<Duration>,
    claim: Option<Claim>,
    failed: bool,
    last_serial: u64,
}

#[derive(Clone, Copy)]
struct Claim {
    bytes: u64,
    since: Duration,
    renewed_at: Duration,
}

impl Default for Reservations {
    fn default() -> Self {
        let (reserved, reported, share_min, last_serial) = Default::default();
        let (peers, refused_at, claim, failed) = Default::default();
        Self { reserved, reported, own_limit: u64::MAX, share_min, peers, refused_at, claim, failed, last_serial }
    }
}

impl Reservations {
    /// Reserves `bytes` for messages that `node` submits at once. After a failure, try again after the next report.
    pub(super) fn try_reserve(&mut self, node: NodeId, bytes: u64, now: Duration) -> bool {
        if bytes == 0 {
            return true;
        }
        let limit = self.peers.values().map(|(_, limit)| *limit).fold(self.own_limit, u64::min);
        let submitted_elsewhere: u64 = self.peers.values().map(|(report, _)| report.submitted_bytes).sum();
        let available = limit.saturating_sub(self.reserved).saturating_sub(submitted_elsewhere);
        if bytes > available {
            self.refused_at = Some(now);
            self.failed = true;
            return false;
        }
        let share = (available / (self.peers.len() as u64 + 1)).max(self.share_min);
        let is_within_share = self.peers.is_empty() || self.reserved - self.reported + bytes <= share;
        let fits = is_within_share || self.try_claim(node, bytes, available, now);
        self.reserved += if fits { bytes } else { 0 };
        self.failed |= !fits;
        fits
    }

    fn try_claim(&mut self, node: NodeId, bytes: u64, available: u64, now: Duration) -> bool {
        let earlier = self.current_claim(now).filter(|claim| bytes <= claim.bytes);
        let claim = Claim { renewed_at: now, ..earlier.unwrap_or(Claim { bytes, since: now, renewed_at: now }) };
        let ahead: u64 = self.peers.range(..node).map(|(_, (report, _))| report.claimed_bytes).sum();
        let is_granted = now >= claim.since + CLAIM_DELAY && bytes + ahead <= available;
        self.claim = (!is_granted).then_some(claim);
        is_granted
    }

    fn current_claim(&self, now: Duration) -> Option<Claim> {
        self.claim.filter(|claim| now < claim.renewed_at + ATTEMPT_LIFETIME)
    }

    fn lacks_space(&self, now: Duration) -> bool {
        self.refused_at.is_some_and(|at| now < at + ATTEMPT_LIFETIME)
    }

    /// Whether a reservation has failed since the last call, and should be tried again.
    pub(super) fn take_failed(&mut self) -> bool {
        std::mem::take(&mut self.failed)
    }

    /// Whether a message on any node waits for lack of space.
    pub(super) fn any_lacks_space(&self, now: Duration) -> bool {
        self.lacks_space(now) || self.peers.values().any(|(report, _)| report.lacks_space)
    }

    /// Records that this node's disk can take `free_bytes` of messages (`u64::MAX`: any), not counting
    /// `submitted_bytes`. Returns the report for the peers, unless no known disk has a limit.
    pub(super) fn record_measurement(
        &mut self,
        free_bytes: u64,
        submitted_bytes: u64,
        disk_min: u64,
        now: Duration,
    ) -> Option<DiskReport> {
        self.own_limit = self.reserved.saturating_add(free_bytes.saturating_sub(submitted_bytes));
        self.reported = self.reserved;
        self.share_min = disk_min / SHARE_DIVISOR;
        self.last_serial += 1;
        let is_limited = free_bytes < u64::MAX || self.peers.values().any(|(report, _)| report.free_bytes < u64::MAX);
        is_limited.then(|| DiskReport {
            serial: self.last_serial,
            free_bytes,
            submitted_bytes,
            claimed_bytes: self.current_claim(now).map_or(0, |claim| claim.bytes),
            lacks_space: self.lacks_space(now),
        })
    }

    /// Stores the latest disk reports of the connected peers. `submitted_bytes` is this node's unapplied backlog.
    pub(super) fn update_peers(&mut self, reports: BTreeMap<NodeId, DiskReport>, submitted_bytes: u64) {
        self.peers.retain(|node, (known, _)| reports.get(node) == Some(known));
        for (node, report) in reports {
            let limit = self.reserved.saturating_add(report.free_bytes.saturating_sub(submitted_bytes));
            self.peers.entry(node).or_insert((report, limit));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

    /// Exchanges disk reports between two nodes. The first disk is unlimited, and the second has 100 bytes free.
    fn exchange(nodes: &mut [Reservations; 2], submitted: [u64; 2], now: Duration) {
        for (from, to, free) in [(1, 0, 100), (0, 1, u64::MAX)] {
            let report = nodes[from].record_measurement(free, submitted[from], 0, now).expect("a disk has a limit");
            nodes[to].update_peers([(NODES[from], report)].into(), submitted[to]);
        }
    }

    #[test]
    fn only_one_of_two_conflicting_claims_is_granted() {
        let mut nodes = <[Reservations; 2]>::default();
        for (now, expected) in [(Duration::ZERO, [false, false]), (CLAIM_DELAY, [true, false])] {
            exchange(&mut nodes, [0, 0], now);
            assert_eq!([0, 1].map(|node| nodes[node].try_reserve(NODES[node], 80, now)), expected);
        }
        exchange(&mut nodes, [80, 0], CLAIM_DELAY);
        assert!(!nodes[1].try_reserve(NODES[1], 80, CLAIM_DELAY));
        assert!(nodes[1].try_reserve(NODES[1], 10, CLAIM_DELAY), "its share of the rest needs no claim");
    }

    #[test]
    fn a_repeated_report_grants_no_new_space() {
        let mut nodes = <[Reservations; 2]>::default();
        exchange(&mut nodes, [0, 0], Duration::ZERO);
        let [node, _] = &mut nodes;
        let (report, _) = node.peers[&NODES[1]];
        assert!(node.try_reserve(NODES[0], 50, Duration::ZERO));
        node.update_peers([(NODES[1], report)].into(), 0);
        assert!(!node.try_reserve(NODES[0], 60, Duration::ZERO) && node.any_lacks_space(Duration::ZERO));
    }
}
