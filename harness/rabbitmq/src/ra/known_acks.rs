//! Recognizes the false acknowledgements that known bugs of Ra cause.
//!
//! The checkers find the violations without this. It only separates the known bugs from others, so that a scenario
//! can accept them.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::Nanos;
use ferret_scenario::KnownBug;
use warren_platform::{GroupId, LogIndex, NodeId, Term};

use super::{
    replica::Replica,
    report::{Position, Step},
};

#[derive(Default)]
pub(super) struct KnownAcks {
    /// The bugs that the nodes' release fixes. An acknowledgement that looks like theirs is a new bug.
    pub fixed: Vec<KnownBug>,
    /// The bug behind each such acknowledgement, by its position among the observations.
    pub by_position: BTreeMap<usize, KnownBug>,
    /// The commits that had a majority only through the acknowledgements of a bug, in the order of their times.
    pub false_commits: Vec<FalseCommit>,
    followers: BTreeMap<(GroupId, Term), BTreeMap<NodeId, Acknowledged>>,
}

#[derive(Clone, Copy)]
pub(super) struct FalseCommit {
    pub bug: KnownBug,
    pub group: GroupId,
    pub term: Term,
    pub index: LogIndex,
    pub at: Nanos,
}

/// The highest indexes that a follower has acknowledged in one term.
#[derive(Default)]
struct Acknowledged {
    valid: LogIndex,
    by_bug: BTreeMap<KnownBug, LogIndex>,
}

impl KnownAcks {
    /// Looks at a step before `replica` takes it. The step's first observation will have `position`.
    pub fn observe(&mut self, replica: &Replica, step: &Step, position: usize, now: Nanos) {
        match *step {
            Step::Acknowledge { term, entry, answers_repeated } => {
                let follower =
                    self.followers.entry((replica.group, term)).or_default().entry(replica.node).or_default();
                let highest = match bug_behind(replica, entry, answers_repeated).filter(|bug| !self.fixed.contains(bug))
                {
                    Some(bug) => {
                        self.by_position.insert(position, bug);
                        follower.by_bug.entry(bug).or_default()
                    }
                    None => &mut follower.valid,
                };
                *highest = entry.index.max(*highest);
            }
            Step::Apply(entry) if replica.elected_at.is_some() => self.commit(replica, entry.position.index, now),
            _ => {}
        }
    }

    fn commit(&mut self, leader: &Replica, index: LogIndex, at: Nanos) {
        let Some(followers) = self.followers.get(&(leader.group, leader.status.term)) else { return };
        let holders = 1 + followers.values().filter(|follower| index <= follower.valid).count();
        if holders * 2 > leader.status.members.voters.len() {
            return;
        }
        let false_acks = followers.values().flat_map(|follower| &follower.by_bug);
        let bugs: BTreeSet<KnownBug> =
            false_acks.filter(|(_, highest)| index <= **highest).map(|(bug, _)| *bug).collect();
        let commit = |bug| FalseCommit { bug, group: leader.group, term: leader.status.term, index, at };
        self.false_commits.extend(bugs.into_iter().map(commit));
    }
}

fn bug_behind(replica: &Replica, acknowledged: Position, answers_repeated: Option<LogIndex>) -> Option<KnownBug> {
    if replica.stale_synced == Some(acknowledged) {
        return Some(KnownBug::StaleWrittenIndex);
    }

    // If a request repeats entries and ends before the follower's log does, the follower does not look at its disk. It
    // acknowledges the end of the request, or its last applied entry if that is later.
    let status = &replica.status;
    let repeated = answers_repeated.filter(|repeated| *repeated < status.last.index)?;
    let is_synced = acknowledged.index <= status.synced.index && replica.stale_synced.is_none();
    (!is_synced && acknowledged.index == repeated.max(replica.applied)).then_some(KnownBug::UnsyncedAck)
}
