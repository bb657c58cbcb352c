//! Recognizes the two bugs that keep a channel from sending its lost commands again.
//!
//! A channel resends its commands when it learns of another leader, or when the leader asks it to.
//! - A new leader asks only the channels in its state. If it was also the last leader, and applies a channel's
//!   registration only after its election, that channel does neither.
//! - A channel with 32 unanswered commands holds back its settles. If a disconnect has lost those commands and the
//!   leader stays, it does so until it closes.

use std::collections::BTreeMap;

use ferret_events::{Nanos, conditions::Harm};
use ferret_scenario::KnownBug;
use warren_platform::{GroupId, NodeId, Term};

use super::{
    replica::Replica,
    report::{ChannelRole, Step},
};

/// A period in which the commands of one node's channels may not reach their queue.
#[derive(Clone, Copy)]
pub(super) struct Stall {
    pub bug: KnownBug,
    pub group: GroupId,
    pub harm: Harm,
    /// Commands that were sent since this time may be lost.
    pub lost_from: Nanos,
    pub from: Nanos,
    pub to: Option<Nanos>,
}

#[derive(Default)]
pub(super) struct LostCommands {
    pub stalls: Vec<Stall>,
    leaders: BTreeMap<GroupId, Leadership>,
    /// The index in `stalls` for each channel that holds back its settles.
    holding: BTreeMap<(NodeId, u64), usize>,
}

#[derive(Clone, Copy)]
struct Leadership {
    node: NodeId,
    term: Term,
    elected_at: Nanos,
    applied_at: Nanos,
    /// If the node was also the last leader: when it last applied an entry in that role.
    resumes_from: Option<Nanos>,
}

impl LostCommands {
    /// Looks at a step before `replica` takes it.
    pub fn observe(&mut self, replica: &Replica, step: &Step, now: Nanos) {
        let Some(elected_at) = replica.elected_at else { return };
        let mut leadership = self.leadership_of(replica, elected_at);

        match *step {
            Step::Apply(_) => leadership.applied_at = now,
            Step::Register { term, node, role } if term < leadership.term => {
                let harm = match role {
                    ChannelRole::Publisher => Harm::HeldPublishes(node),
                    ChannelRole::Consumer => Harm::HeldSettles(node),
                };
                if let Some(lost_from) = leadership.resumes_from {
                    let bug = KnownBug::ReelectedLeader;
                    let from = leadership.elected_at;
                    self.stalls.push(Stall { bug, group: replica.group, harm, lost_from, from, to: None });
                }
            }
            _ => {}
        }
        self.leaders.insert(replica.group, leadership);
    }

    fn leadership_of(&mut self, leader: &Replica, elected_at: Nanos) -> Leadership {
        let Replica { node, group, .. } = *leader;
        let term = leader.status.term;
        let last = self.leaders.get(&group).copied();
        // A deposed leader may not know of its successor yet.
        if let Some(last) = last.filter(|last| last.term >= term) {
            return last;
        }

        let resumes_from = last.filter(|last| last.node == node).map(|last| last.applied_at);
        if resumes_from.is_none() {
            // Every channel must now resend, so a stall that continues is another bug.
            for stall in self.stalls.iter_mut().filter(|stall| stall.group == group) {
                stall.to.get_or_insert(elected_at);
            }
        }
        Leadership { node, term, elected_at, applied_at: elected_at, resumes_from }
    }

    pub fn hold(&mut self, node: NodeId, channel: u64, group: GroupId, now: Nanos) {
        self.holding.insert((node, channel), self.stalls.len());
        let harm = Harm::HeldSettles(node);
        self.stalls.push(Stall { bug: KnownBug::UnsentAcks, group, harm, lost_from: now, from: now, to: None });
    }

    pub fn end_node(&mut self, node: NodeId, now: Nanos) {
        for (_, index) in self.holding.extract_if(.., |(of, _), _| *of == node) {
            self.stalls[index].to.get_or_insert(now);
        }
    }

    pub fn release(&mut self, node: NodeId, channel: u64, now: Nanos) {
        if let Some(index) = self.holding.remove(&(node, channel)) {
            self.stalls[index].to.get_or_insert(now);
        }
    }
}
