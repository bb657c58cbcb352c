//! Whether a founder with an empty disk begins a cluster, or has forgotten one.
//!
//! It cannot tell by itself. What it relies on:
//!
//! - Each founder tells the others its disk; who is on probation itself writes the first one that it hears of each
//!   founder, for ever. A founder has *met* the others once all of them have written its disk, and it theirs. So if an
//!   earlier disk of it ever counted, all others had written that one, and would not write a second: all of them would
//!   have to be on new disks too.
//! - Whoever belongs to a cluster that has begun says so in the first frame of every stream, and its disk remembers it
//!   ([`Home`]). A founder that hears of a cluster begins none. It then counts by having met the others only if one of
//!   them counts since the beginning, on the same disk: that one would know of an earlier disk. Otherwise a leader has
//!   to vouch for it (see [`super::probation`]).
//! - A founder that hears of none waits for [`PATIENCE_TICKS`], in which every member that runs and reaches it has
//!   dialled it. Then it begins, with the others or, as the only founder, alone.
//!
//! What remains: nobody who knows the cluster runs and reaches the founders in that time. Then a second cluster begins.
//! The two never mix: a cluster is called by the disk of its first leader, and nodes of different clusters refuse each
//! other, loudly, and the founders take no more publishes while they hear a member of the first. That
//! disk is known to all who began with it, so that they know their own cluster by its name, also before they have
//! applied it. An operator who knows better forbids the beginning ([`Founding::never_begin`]).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    platform::NodeId,
    storage::{DiskId, Home},
};

/// How long a founder listens before it begins a cluster, in ticks: longer than a member takes to dial it, also if an
/// attempt under way has to time out first.
pub(super) const PATIENCE_TICKS: u64 = 60;

/// What a node says of the cluster that it belongs to, in the first frame of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Belongs {
    /// To none that it knows of: its disk is new.
    Nowhere,
    /// To one that has no name yet, or whose name it has not heard.
    Unnamed,
    To(DiskId),
}

/// What to make of a peer that belongs somewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kinship {
    /// It may be of this cluster, or new.
    Possible,
    /// This node's disk is new, and its node a member of that cluster.
    Forgotten,
    /// The same founders, and another cluster.
    Foreign,
}

/// What this node knows of the founders' disks, and of the cluster that it belongs to.
#[derive(Clone)]
pub(crate) struct Founding {
    node: NodeId,
    disk: DiskId,
    founders: BTreeSet<NodeId>,
    /// The first disk that was heard of for each other founder, and whether that is durable.
    known: BTreeMap<NodeId, (DiskId, bool)>,
    /// Who has written this node's disk, and whether that one counts since the beginning.
    recorded_by: BTreeMap<NodeId, bool>,
    home: Option<Home>,
    /// Of the time on probation.
    ticks: u64,
    may_begin: bool,
    /// Always, unless a bug is planted.
    trusting: bool,
}

impl Founding {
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
            founders: founders.iter().copied().collect(),
            known: known.iter().map(|(node, disk)| (*node, (*disk, true))).collect(),
            recorded_by: BTreeMap::new(),
            home,
            ticks: 0,
            may_begin: true,
            trusting: true,
        }
    }

    /// The other founders; none if this node is not one.
    pub(crate) fn others(&self) -> Vec<NodeId> {
        let founded = self.founders.contains(&self.node);
        self.founders.iter().copied().filter(|other| founded && *other != self.node).collect()
    }

    /// Whether `node` might begin the cluster anew, if it lost its disk.
    pub(crate) fn is_founder(&self, node: NodeId) -> bool {
        self.founders.contains(&node)
    }

    /// The cluster is known to exist: this node waits to hear of it, however long that takes.
    pub(crate) fn never_begin(&mut self) {
        self.may_begin = false;
    }

    /// Plants a bug: begins without having listened, and believes nobody who belongs elsewhere.
    pub(crate) fn trust_nobody(&mut self) {
        (self.ticks, self.trusting) = (PATIENCE_TICKS, false);
    }

    /// This node's disk.
    pub(crate) fn disk(&self) -> DiskId {
        self.disk
    }

    /// One more tick on probation; how many there were.
    pub(crate) fn tick(&mut self) -> u64 {
        self.ticks += 1;
        self.ticks
    }

    /// Whether this disk has all that its node ever promised, because the node never had another one that counted.
    pub(crate) fn counts(&self) -> bool {
        // Both ways: one that went ahead without having written the others' disks would keep them waiting, and would
        // not know their second ones.
        let met = |other: &NodeId| {
            self.recorded_by.contains_key(other) && self.known.get(other).is_some_and(|(_, durable)| *durable)
        };
        let vouched = match self.home {
            None => self.may_begin && self.ticks >= PATIENCE_TICKS,
            Some(_) => self.recorded_by.values().any(|original| *original),
        };
        vouched && self.founders.contains(&self.node) && self.others().iter().all(met)
    }

    /// The cluster that this disk belongs to.
    pub(crate) fn home(&self) -> Option<Home> {
        self.home
    }

    pub(crate) fn belongs(&self) -> Belongs {
        match self.home {
            None => Belongs::Nowhere,
            Some(Home { cluster: None, .. }) => Belongs::Unnamed,
            Some(Home { cluster: Some(name), .. }) => Belongs::To(name),
        }
    }

    /// What to make of a peer that belongs there.
    pub(crate) fn kinship(&self, theirs: Belongs) -> Kinship {
        match (self.home, theirs) {
            _ if !self.trusting => Kinship::Possible,
            (_, Belongs::Nowhere) | (Some(_), Belongs::Unnamed) => Kinship::Possible,
            (None, _) => Kinship::Forgotten,
            (Some(Home { cluster: Some(own), .. }), Belongs::To(name)) if own != name => Kinship::Foreign,
            // It takes part since the beginning, which was a moment ago: whoever leads first was there as well.
            (Some(Home { cluster: None, original: true }), Belongs::To(name)) if !self.began_with(name) => {
                Kinship::Foreign
            }
            (Some(_), Belongs::To(_)) => Kinship::Possible,
        }
    }

    fn began_with(&self, disk: DiskId) -> bool {
        disk == self.disk || self.known.values().any(|(known, _)| *known == disk)
    }

    /// This node belongs to a cluster of that name, if it has one. What is to be written, if that is news.
    pub(crate) fn settle(&mut self, cluster: Option<DiskId>) -> Option<Home> {
        let news = match self.home {
            None => Home { cluster, original: false },
            Some(Home { cluster: None, original }) if cluster.is_some() => Home { cluster, original },
            Some(_) => return None,
        };
        self.home = Some(news);
        Some(news)
    }

    /// This node counts because it has met the others. What is to be written.
    pub(crate) fn begin(&mut self) -> Home {
        let cluster = self.home.and_then(|home| home.cluster);
        let home = Home { cluster, original: true };
        self.home = Some(home);
        home
    }

    /// A founder has written this node's disk.
    pub(crate) fn recorded(&mut self, by: NodeId, original: bool) {
        self.recorded_by.insert(by, original);
    }

    /// What a founder's word of its disk leads to. `on_probation`: who is whole knows nothing of founders that it has
    /// not met.
    pub(crate) fn hear(&mut self, node: NodeId, disk: DiskId, on_probation: bool) -> Heard {
        if !self.founders.contains(&node) {
            return Heard::Nothing;
        }
        match self.known.get(&node) {
            Some((known, true)) if *known == disk => Heard::Known,
            None if on_probation => {
                self.known.insert(node, (disk, false));
                Heard::First
            }
            Some(_) | None => Heard::Nothing,
        }
    }

    /// It is durable which disk the founder has.
    pub(crate) fn wrote(&mut self, node: NodeId) -> DiskId {
        let (disk, durable) = self.known.get_mut(&node).expect("it was noted before it was written");
        *durable = true;
        *disk
    }
}

/// What comes of a founder's word of its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Heard {
    /// It is the one by which this node knows it.
    Known,
    /// The first one: to be written.
    First,
    /// Another one, or not to be known.
    Nothing,
}

#[cfg(test)]
mod tests;
