//! Decides whether a founder (an initial member) with an empty disk may bootstrap a cluster, or has lost its data.
//!
//! The node cannot decide this alone. It relies on three rules:
//!
//! - Each founder announces its disk id to the others. A founder on probation permanently records the first id that it
//!   receives from each. A founder has *met* the others once all have recorded its id and it has recorded theirs. If an
//!   earlier disk of this founder ever voted, all others recorded that disk and refuse a second, unless they all have
//!   new disks too.
//! - A member of an existing cluster stores that fact ([`Home`]) and reports it in every handshake. A founder that
//!   learns of a cluster does not bootstrap. Meeting the others then lets it vote only if one of them has voted on the
//!   same disk since bootstrap, because that founder would know of an earlier disk. Otherwise it needs a fence from a
//!   leader (see [`super::probation`]).
//! - A founder that learns of no cluster waits [`DISCOVERY_TICKS`], long enough for every running, reachable member to
//!   connect. It then bootstraps with the other founders, if any. The wait begins again after each sign of a member
//!   that cannot report its cluster: one with another secret or other founders, or one that accepts a connection and
//!   does not answer ([`Bootstrap::postpone`]).
//!
//! If no member reaches the founders in that time, they create a second cluster. The two clusters never merge. A
//! cluster's id is the disk id of its first leader, and nodes with different cluster ids refuse each other and log a
//! warning. The founders also block publishers while a member of the first cluster keeps connecting. Founders know each
//! other's disk ids, so they recognise their own cluster's id even before applying it. An operator can disable
//! bootstrapping ([`Bootstrap::disable`]).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    planted::EnabledBug,
    platform::NodeId,
    storage::{DiskId, Home},
};

/// How many ticks a founder waits for an existing cluster before bootstrapping. Longer than a member needs to
/// reconnect, even if an earlier attempt must time out first.
pub(super) const DISCOVERY_TICKS: u64 = 60;

/// The cluster that a node belongs to, as reported in its handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ClusterAffiliation {
    /// The node has a new disk and knows of no cluster.
    Nowhere,
    /// The node belongs to a cluster whose id is not yet assigned or not known to it.
    Unnamed,
    To(DiskId),
}

/// The result of comparing a peer's cluster with this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterMatch {
    /// The peer is new, or may belong to the same cluster.
    Compatible,
    /// This node has a new disk, and the peer belongs to the existing cluster.
    Discovered,
    /// The peer belongs to a different cluster with the same founders.
    Different,
}

/// This node's record of the founders' disk ids and of the cluster that it belongs to.
#[derive(Clone)]
pub(crate) struct Bootstrap {
    node: NodeId,
    disk: DiskId,
    founders: BTreeSet<NodeId>,
    /// The first disk id received from each other founder, and whether the record is durable.
    founder_disks: BTreeMap<NodeId, (DiskId, bool)>,
    /// The founders that have recorded this node's disk id, and whether each has voted on its current disk since
    /// bootstrap.
    recorded_by: BTreeMap<NodeId, bool>,
    home: Option<Home>,
    /// Ticks spent on probation.
    ticks: u64,
    /// The value of `ticks` at which the discovery wait ends.
    discovery_end: u64,
    enabled: bool,
    bug: EnabledBug,
}

impl Bootstrap {
    pub(crate) fn new(
        node: NodeId,
        disk: DiskId,
        founders: &[NodeId],
        known: &BTreeMap<NodeId, DiskId>,
        home: Option<Home>,
    ) -> Self {
        Self {
            node,
            disk,
            founders: founders.iter().copied().collect::<BTreeSet<_>>(),
            founder_disks: known.iter().map(|(node, disk)| (*node, (*disk, true))).collect::<BTreeMap<_, _>>(),
            recorded_by: BTreeMap::new(),
            home,
            ticks: 0,
            discovery_end: DISCOVERY_TICKS,
            enabled: true,
            bug: EnabledBug::NONE,
        }
    }

    /// Returns the other founders, or an empty list if this node is not a founder.
    pub(crate) fn other_founders(&self) -> Vec<NodeId> {
        let is_founder = self.founders.contains(&self.node);
        self.founders.iter().copied().filter(|other| is_founder && *other != self.node).collect()
    }

    /// Returns whether `node` is an initial member, which could bootstrap a second cluster after losing its disk.
    pub(crate) fn is_founder(&self, node: NodeId) -> bool {
        self.founders.contains(&node)
    }

    /// Disables bootstrapping. The node waits indefinitely for contact with the existing cluster.
    pub(crate) fn disable(&mut self) {
        self.enabled = false;
    }

    /// Begins the discovery wait again. Returns whether this node could otherwise have bootstrapped a cluster.
    pub(crate) fn postpone(&mut self) -> bool {
        self.discovery_end = self.ticks + DISCOVERY_TICKS;
        self.enabled && self.home.is_none() && self.is_founder(self.node)
    }

    /// Skips the discovery wait.
    pub(crate) fn without_waiting(self) -> Self {
        Self { ticks: DISCOVERY_TICKS, ..self }
    }

    /// Planted bug: skips the discovery wait and ignores peers' reports of an existing cluster.
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn without_discovery(self, bug: EnabledBug) -> Self {
        Self { ticks: DISCOVERY_TICKS, bug, ..self }
    }

    /// Returns this node's disk id.
    pub(crate) fn disk(&self) -> DiskId {
        self.disk
    }

    /// Counts one tick on probation and returns the total.
    pub(crate) fn tick(&mut self) -> u64 {
        self.ticks += 1;
        self.ticks
    }

    /// Returns whether this founder may vote without a fence, because no earlier disk of this node can have voted.
    pub(crate) fn may_vote(&self) -> bool {
        // Require both directions. A founder that proceeded without recording the others' disks would block them, and
        // could not detect their replacement disks.
        let met = |other: &NodeId| {
            self.recorded_by.contains_key(other) && self.founder_disks.get(other).is_some_and(|(_, durable)| *durable)
        };
        let is_verified = match self.home {
            None => self.enabled && self.ticks >= self.discovery_end,
            Some(_) => self.recorded_by.values().any(|original| *original),
        };
        is_verified && self.founders.contains(&self.node) && self.other_founders().iter().all(met)
    }

    /// The cluster that this disk belongs to.
    pub(crate) fn home(&self) -> Option<Home> {
        self.home
    }

    pub(crate) fn affiliation(&self) -> ClusterAffiliation {
        match self.home {
            None => ClusterAffiliation::Nowhere,
            Some(Home { cluster: None, .. }) => ClusterAffiliation::Unnamed,
            Some(Home { cluster: Some(name), .. }) => ClusterAffiliation::To(name),
        }
    }

    /// Compares the cluster that a peer reports with this node's cluster.
    pub(crate) fn compare_cluster(&self, theirs: ClusterAffiliation) -> ClusterMatch {
        planted!(self.bug, {}, FounderBeginsAnew => return ClusterMatch::Compatible);
        match (self.home, theirs) {
            (_, ClusterAffiliation::Nowhere) | (Some(_), ClusterAffiliation::Unnamed) => ClusterMatch::Compatible,
            (None, _) => ClusterMatch::Discovered,
            (Some(Home { cluster: Some(own), .. }), ClusterAffiliation::To(name)) if own != name => {
                ClusterMatch::Different
            }
            // This node has just bootstrapped, so its cluster's id must be one of the founders' disk ids.
            (Some(Home { cluster: None, original: true }), ClusterAffiliation::To(name))
                if !self.is_founder_disk(name) =>
            {
                ClusterMatch::Different
            }
            (Some(_), ClusterAffiliation::To(_)) => ClusterMatch::Compatible,
        }
    }

    fn is_founder_disk(&self, disk: DiskId) -> bool {
        disk == self.disk || self.founder_disks.values().any(|(known, _)| *known == disk)
    }

    /// Records membership of an existing cluster, with its id if known. Returns the record to persist if it changed.
    pub(crate) fn join(&mut self, cluster: Option<DiskId>) -> Option<Home> {
        let home = match self.home {
            None => Home { cluster, original: false },
            Some(Home { cluster: None, original }) if cluster.is_some() => Home { cluster, original },
            Some(_) => return None,
        };
        self.home = Some(home);
        Some(home)
    }

    /// Marks this disk as an original member after meeting the other founders. Returns the record to persist.
    pub(crate) fn complete(&mut self) -> Home {
        let cluster = self.home.and_then(|home| home.cluster);
        let home = Home { cluster, original: true };
        self.home = Some(home);
        home
    }

    /// Notes that founder `by` has durably recorded this node's disk id.
    pub(crate) fn on_recorded(&mut self, by: NodeId, original: bool) {
        self.recorded_by.insert(by, original);
    }

    /// Handles a founder's announcement of its disk id. A new id is recorded only while this node is `on_probation`.
    /// After that, it cannot know whether the founder had an earlier disk.
    pub(crate) fn on_disk_announced(&mut self, node: NodeId, disk: DiskId, on_probation: bool) -> AnnouncedDisk {
        if !self.founders.contains(&node) {
            return AnnouncedDisk::Ignored;
        }
        match self.founder_disks.get(&node) {
            Some((known, true)) if *known == disk => AnnouncedDisk::Known,
            None if on_probation => {
                self.founder_disks.insert(node, (disk, false));
                AnnouncedDisk::First
            }
            Some(_) | None => AnnouncedDisk::Ignored,
        }
    }

    /// Marks a founder's recorded disk id as durable, and returns the id.
    pub(crate) fn mark_durable(&mut self, node: NodeId) -> DiskId {
        let (disk, durable) = self.founder_disks.get_mut(&node).expect("it was noted before it was written");
        *durable = true;
        *disk
    }
}

/// The result of handling a founder's disk id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AnnouncedDisk {
    /// The id matches the durable record for that founder.
    Known,
    /// The id is the first from that founder, and must be persisted.
    First,
    /// The id differs from the record, is not durable yet, or cannot be verified.
    Ignored,
}

#[cfg(test)]
mod tests;
