//! The follower's side of `quorum`: a follower acknowledges only entries of the leader's log that it has synced.
//!
//! The leader counts a false acknowledgement towards its majority. One more fault then loses a committed entry, but
//! only with rare timing. So this check reports the cause. An acknowledgement of committed entries changes nothing,
//! and is not checked.
//!
//! It is for Ra, whose followers acknowledge their present log. Warren prepares an acknowledgement before the fsync
//! and sends it afterwards, when its log may have changed.

use std::collections::BTreeMap;

use warren_platform::{GroupId, NodeId, Observation, Term};

use crate::{
    analysis::{
        ledger::{Ledger, Position},
        subjects::Subject,
        verdict::{Tally, Witness},
    },
    raft::logs::Logs,
};

#[derive(Clone, Copy, Default)]
struct Follower {
    term: Term,
    /// The present entries up to this index are on the disk.
    synced: u64,
    /// The last event that changed `synced`.
    synced_at: Position,
}

#[derive(Default)]
struct Acknowledgements {
    logs: Logs,
    followers: BTreeMap<(NodeId, GroupId), Follower>,
    leaders: BTreeMap<(GroupId, Term), (NodeId, Position)>,
    committed: BTreeMap<GroupId, u64>,
}

pub(crate) fn check(ledger: &Ledger<'_>) -> Tally {
    let mut state = Acknowledgements::default();
    let mut checked = 0;
    for (at, node, observation) in ledger.observations() {
        state.observe(node, observation, at);
        let &Observation::AppendAcknowledged { group, term, index } = observation else { continue };
        let Some(&(leader, elected)) = state.leaders.get(&(group, term)) else { continue };

        let follower = *state.follower(node, group);
        let is_current = follower.term == term && state.follower(leader, group).term == term;
        let is_committed = state.committed.get(&group).is_some_and(|committed| index.0 <= *committed);
        if !is_current || is_committed {
            continue;
        }

        checked += 1;
        if let Some(reason) = state.why_false(node, leader, group, index.0) {
            let explanation = format!(
                "{node} acknowledged entry {} of {} to its leader {leader} at {}, but {reason}",
                index.0,
                ledger.group(group),
                ledger.clock(at)
            );
            return Tally::violated(
                checked,
                Witness::new(explanation, vec![elected, follower.synced_at, at])
                    .about(Subject::Entry(group, index.0, None)),
            );
        }
    }
    Tally::holds(checked)
}

impl Acknowledgements {
    fn observe(&mut self, node: NodeId, observation: &Observation, at: Position) {
        self.logs.observe(node, observation);
        match *observation {
            Observation::Recovered(ref state) => {
                let (last, _) = state.last.max(state.snapshot);
                *self.follower(node, state.group) = Follower { term: state.term, synced: last.0, synced_at: at };
            }
            Observation::EnteredTerm { group, term } => self.follower(node, group).term = term,
            Observation::BecameLeader { group, term } => _ = self.leaders.insert((group, term), (node, at)),
            Observation::Persisted { group, last } => self.follower(node, group).set_synced(last.0, at),
            Observation::Appended { group, index, .. } => {
                let follower = self.follower(node, group);
                if index.0 <= follower.synced {
                    follower.set_synced(index.0.saturating_sub(1), at);
                }
            }
            Observation::Committed { group, index, .. } => {
                let committed = self.committed.entry(group).or_default();
                *committed = index.0.max(*committed);
            }
            _ => {}
        }
    }

    fn why_false(&mut self, node: NodeId, leader: NodeId, group: GroupId, index: u64) -> Option<String> {
        let log = self.logs.of(node, group);
        if log.ends_before(index) {
            return Some(format!("its log ended at entry {}", log.last()));
        }
        let own = log.get(index);

        let synced = self.follower(node, group).synced;
        if synced < index {
            return Some(format!("it had synced its log only up to entry {synced}"));
        }

        // An entry of the present term comes from the leader, even if the leader has since lost it in a crash.
        let own = own.filter(|own| own.term != self.follower(node, group).term.0)?;
        let of_leader = self.logs.of(leader, group);
        let differs = of_leader.ends_before(index) || of_leader.get(index).is_some_and(|entry| entry != own);
        differs.then(|| format!("its entry was of term {}, and not in the leader's log", own.term))
    }

    fn follower(&mut self, node: NodeId, group: GroupId) -> &mut Follower {
        self.followers.entry((node, group)).or_default()
    }
}

impl Follower {
    fn set_synced(&mut self, index: u64, at: Position) {
        self.synced = index;
        self.synced_at = at;
    }
}
