//! Recognizes Ra #637: a follower acknowledges an entry that it has overwritten, as the last one on its disk.
//!
//! The checkers find the violation without this. It only tells the published bug from others, so that a scenario can
//! accept it.

use std::collections::{BTreeMap, BTreeSet};

use warren_platform::{GroupId, LogIndex, NodeId, Term};

use super::{replica::Replica, report::Step};

#[derive(Default)]
pub(super) struct StaleAcks {
    /// The positions of the stale acknowledgements among the observations.
    pub positions: BTreeSet<usize>,
    /// Whether a leader has committed an entry that only a stale acknowledgement of some follower covered.
    pub has_affected_commit: bool,
    followers: BTreeMap<(GroupId, Term), BTreeMap<NodeId, Acknowledged>>,
}

/// The highest indexes that a follower has acknowledged in one term.
#[derive(Default)]
struct Acknowledged {
    valid: LogIndex,
    stale: LogIndex,
}

impl StaleAcks {
    /// Looks at a step before `replica` takes it. The step's first observation will have `position`.
    pub fn observe(&mut self, replica: &Replica, step: &Step, position: usize) {
        match *step {
            Step::Acknowledge { term, entry } => {
                let follower =
                    self.followers.entry((replica.group, term)).or_default().entry(replica.node).or_default();
                if replica.stale_synced == Some(entry) {
                    follower.stale = follower.stale.max(entry.index);
                    self.positions.insert(position);
                } else {
                    follower.valid = follower.valid.max(entry.index);
                }
            }
            Step::Apply(entry) if replica.elected_at.is_some() => {
                let Some(followers) = self.followers.get(&(replica.group, replica.status.term)) else { return };
                let index = entry.position.index;
                self.has_affected_commit |= followers.values().any(|it| it.valid < index && index <= it.stale);
            }
            _ => {}
        }
    }
}
