//! Recognizes the false acknowledgements that known bugs of Ra cause.
//!
//! The checkers find the violations without this. It only separates the known bugs from others, so that a scenario
//! can accept them.

use std::collections::{BTreeMap, BTreeSet};

use ferret_model::KnownBug;
use warren_platform::{GroupId, LogIndex, NodeId, Term};

use super::{
    replica::Replica,
    report::{Position, Step},
};

#[derive(Default)]
pub(super) struct KnownAcks {
    /// The bug behind each such acknowledgement, by its position among the observations.
    pub by_position: BTreeMap<usize, KnownBug>,
    /// The bugs without whose acknowledgements some commit would have had no majority.
    pub decisive: BTreeSet<KnownBug>,
    followers: BTreeMap<(GroupId, Term), BTreeMap<NodeId, Acknowledged>>,
}

/// The highest indexes that a follower has acknowledged in one term.
#[derive(Default)]
struct Acknowledged {
    valid: LogIndex,
    by_bug: BTreeMap<KnownBug, LogIndex>,
}

impl KnownAcks {
    /// Looks at a step before `replica` takes it. The step's first observation will have `position`.
    pub fn observe(&mut self, replica: &Replica, step: &Step, position: usize) {
        match *step {
            Step::Acknowledge { term, entry } => {
                let follower =
                    self.followers.entry((replica.group, term)).or_default().entry(replica.node).or_default();
                let highest = match bug_behind(replica, entry) {
                    Some(bug) => {
                        self.by_position.insert(position, bug);
                        follower.by_bug.entry(bug).or_default()
                    }
                    None => &mut follower.valid,
                };
                *highest = entry.index.max(*highest);
            }
            Step::Apply(entry) if replica.elected_at.is_some() => self.commit(replica, entry.position.index),
            _ => {}
        }
    }

    fn commit(&mut self, leader: &Replica, index: LogIndex) {
        let Some(followers) = self.followers.get(&(leader.group, leader.status.term)) else { return };
        let holders = 1 + followers.values().filter(|follower| index <= follower.valid).count();
        if holders * 2 > leader.status.members.voters.len() {
            return;
        }
        let false_acks = followers.values().flat_map(|follower| &follower.by_bug);
        self.decisive.extend(false_acks.filter(|(_, highest)| index <= **highest).map(|(bug, _)| *bug));
    }
}

fn bug_behind(replica: &Replica, acknowledged: Position) -> Option<KnownBug> {
    if replica.stale_synced == Some(acknowledged) {
        return Some(KnownBug::StaleWrittenIndex);
    }
    // Only the reply to entries that the follower already has names one in the middle of its log.
    let status = &replica.status;
    let is_synced = acknowledged.index <= status.synced.index && replica.stale_synced.is_none();
    (!is_synced && acknowledged.index < status.last.index).then_some(KnownBug::UnsyncedAck)
}
