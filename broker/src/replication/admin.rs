//! Administrative requests for a group: status, leadership transfer and membership changes.
//!
//! The driver replies as soon as it has started an operation. The caller must check the group's status for the result.

use std::{collections::BTreeMap, time::Duration};

use raft::{INVALID_ID, ProgressState};
use tokio::sync::oneshot;

use crate::{
    platform::{GroupId, LogIndex, NodeId, Observation, Platform, Term},
    replication::{
        driver::Driver,
        group::Group,
        host::Host,
        inputs::{DriverHandle, GroupRequest, GroupRequestKind, GroupStatus, Input},
        link::Links,
        membership::{MemberChange, Refusal},
    },
    storage::Members,
};

/// A replica that lags by at most this many entries counts as caught up. It will have them before its vote is needed.
const LAG_MAX: u64 = 64;

/// A node counts as unreachable after this long without a message.
const SILENCE_MAX: Duration = Duration::from_secs(1);

impl DriverHandle {
    /// Returns the local status of the group, or `None` if it is not open on this node.
    pub async fn status(&self, group: GroupId) -> Option<GroupStatus> {
        let (reply, receiver) = oneshot::channel();
        self.input(Input::Admin(GroupRequest { group, kind: GroupRequestKind::Status(reply) }));
        // There is no reply if the driver has stopped, in which case the node is exiting.
        receiver.await.ok().flatten()
    }

    /// Starts transferring leadership of the group from this node to `to`. The transfer is abandoned if it does not
    /// finish within an election timeout.
    ///
    /// # Errors
    /// Returns the reason if the transfer cannot start.
    pub(crate) async fn transfer_leader(&self, group: GroupId, to: NodeId) -> Result<(), Refusal> {
        let (reply, receiver) = oneshot::channel();
        self.input(Input::Admin(GroupRequest { group, kind: GroupRequestKind::Transfer(to, reply) }));
        receiver.await.unwrap_or(Err(Refusal::NoGroup))
    }

    /// Proposes a membership change in a group that this node leads. The proposal can still be lost in a leader change.
    ///
    /// # Errors
    /// Returns the reason if the change cannot be proposed.
    pub async fn change_members(&self, group: GroupId, change: MemberChange) -> Result<(), Refusal> {
        let (reply, receiver) = oneshot::channel();
        self.input(Input::Admin(GroupRequest { group, kind: GroupRequestKind::Change(change, reply) }));
        receiver.await.unwrap_or(Err(Refusal::NoGroup))
    }
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// Handles an administrative request. The reply is dropped if the caller has stopped waiting.
    pub(super) fn handle_admin_request(&mut self, GroupRequest { group: id, kind }: GroupRequest) {
        let links = self.links.clone();
        let is_reachable = |node| is_responsive(&links, node);
        if !matches!(kind, GroupRequestKind::Status(_)) {
            self.wake(id);
        }
        let group = self.groups.get_mut(&id);
        match kind {
            GroupRequestKind::Status(reply) => {
                // A hibernating group may still record an unreachable leader until it is woken.
                let status = group.map(|group| {
                    let status = group.status();
                    let leader = status.leader.filter(|leader| !group.hibernates() || self.contacts.reaches(*leader));
                    GroupStatus { leader, ..status }
                });
                reply.send(status).ok();
            }
            GroupRequestKind::Transfer(to, reply) => {
                reply.send(group.ok_or(Refusal::NoGroup).and_then(|group| group.transfer(to, is_reachable))).ok();
                self.after_step(id);
            }
            GroupRequestKind::Change(change, reply) => {
                let begun = group.ok_or(Refusal::NoGroup).and_then(|group| {
                    let refusal = change.refusal(group.members()).filter(|_| group.leads());
                    refusal.map_or_else(|| group.begin_change(&self.platform, change, is_reachable), Err)
                });
                reply.send(begun).ok();
                self.after_step(id);
            }
        }
    }

    /// Applies a committed membership change, which takes effect at `index`.
    pub(super) fn apply_change(&mut self, id: GroupId, index: u64, change: MemberChange) {
        let group = self.groups.get_mut(&id).expect("a group is closed between rounds only");
        planted!(self.platform, {}, ForgetMembership if index <= group.recovered_last => return);
        let Members { voters, learners } = group.members();
        let joins = !voters.contains(&change.node()) && !learners.contains(&change.node());
        group.apply_change(change);
        tracing::info!(group = %id, ?change, "changed the members");
        if planted!(self.platform, joins, NewcomerUnnamed => false) {
            // Take a new snapshot, because a new member rejects any snapshot that does not list it.
            self.outdated.insert(id);
        }
        self.report_members(id, LogIndex(index), self.groups[&id].members());
        let group = self.groups.get_mut(&id).expect("it was there a moment ago");
        if group.leads() && !group.members().voters.contains(&self.config.node) {
            group.hand_over();
        } else {
            planted!(self.platform, {}, ChangeUnconfirmed => return);
            group.confirm_change();
            self.after_step(id);
        }
    }

    pub(super) fn report_members(&self, id: GroupId, index: LogIndex, members: &Members) {
        let Members { voters, learners } = members.clone();
        let voters = voters.into();
        let learners = learners.into();
        self.platform.observe(Observation::Members { group: id, index, voters, learners });
    }
}

/// Returns whether `node` has sent a frame within [`SILENCE_MAX`]. Raft's own activity flag is unreliable for this,
/// because every quorum check clears it.
pub(crate) fn is_responsive(links: &Links, node: NodeId) -> bool {
    links.silence(node) <= SILENCE_MAX
}

impl Group {
    pub(crate) fn members(&self) -> &Members {
        self.node.store().members()
    }

    fn status(&self) -> GroupStatus {
        let raft = &self.node.raft;
        // A learner never campaigns, so it keeps the id of a failed leader indefinitely.
        let silent = !self.leads() && raft.election_elapsed > 2 * raft.election_timeout();
        GroupStatus {
            leader: self.election.leader().filter(|_| !silent),
            term: Term(self.node.raft.term),
            members: self.members().clone(),
            transferring: self.node.raft.lead_transferee.is_some(),
            settled: self.node.raft.raft_log.committed >= self.change_confirm_index,
            behind: self.member_lag(),
        }
    }

    fn member_lag(&self) -> BTreeMap<NodeId, u64> {
        let raft = &self.node.raft;
        let progress = self.node.raft.prs();
        let last = raft.raft_log.last_index();
        let lacks = progress.iter().map(|(node, it)| (NodeId(*node), last.saturating_sub(it.matched)));
        if self.leads() { lacks.collect::<BTreeMap<_, _>>() } else { BTreeMap::new() }
    }

    pub(super) fn transfer(&mut self, to: NodeId, is_reachable: impl Fn(NodeId) -> bool) -> Result<(), Refusal> {
        if !self.leads() {
            return Err(Refusal::NotLeader);
        }
        let members = self.members();
        if members.learners.contains(&to) {
            return Err(Refusal::NotAVoter(to));
        }
        if !members.voters.contains(&to) {
            return Err(Refusal::NotAMember(to));
        }
        if to.0 == self.node.raft.id {
            return Err(Refusal::LeadsAlready(to));
        }
        if self.node.raft.lead_transferee.is_some() {
            return Err(Refusal::Busy);
        }
        self.check_caught_up(to, is_reachable)?;
        self.node.transfer_leader(to.0);
        Ok(())
    }

    /// Proposes a membership change, if it is safe and keeps the group available.
    pub(super) fn begin_change<P: Platform>(
        &mut self,
        platform: &P,
        change: MemberChange,
        is_reachable: impl Fn(NodeId) -> bool,
    ) -> Result<(), Refusal> {
        if !self.leads() {
            return Err(Refusal::NotLeader);
        }
        let is_busy = self.node.raft.has_pending_conf() || self.node.raft.lead_transferee.is_some();
        planted!(platform, {}, ChangesOverlap => self.node.raft.pending_conf_index = 0);
        if planted!(platform, is_busy, ChangesOverlap => false) {
            return Err(Refusal::Busy);
        }
        if !self.node.raft.commit_to_current_term() {
            return Err(Refusal::Unsettled);
        }
        match change {
            MemberChange::Voter(node) => {
                planted!(platform, self.check_caught_up(node, is_reachable)?, GrowBlindly => {});
                if planted!(platform, !self.is_past_probation(platform, node), GrowBlindly => false) {
                    return Err(Refusal::OnProbation(node));
                }
            }
            MemberChange::Learner(node) | MemberChange::Gone(node) => {
                let can_vote = |voter| is_reachable(voter) && self.is_past_probation(platform, voter);
                planted!(platform, self.check_majority_without(node, can_vote)?, ShrinkBlindly => {});
            }
        }
        self.node.propose_conf_change(Vec::new(), change.to_raft()).map_err(|_| Refusal::Busy)?;
        let index = LogIndex(self.node.raft.raft_log.last_index());
        let term = Term(self.node.raft.term);
        platform.observe(Observation::ChangeBegan { group: self.id, index, term });
        Ok(())
    }

    /// Checks that a follower is reachable and lags by at most [`LAG_MAX`] entries.
    pub(super) fn check_caught_up(&self, node: NodeId, is_reachable: impl Fn(NodeId) -> bool) -> Result<(), Refusal> {
        let raft = &self.node.raft;
        let progress = raft.prs().get(node.0).ok_or(Refusal::NotAMember(node))?;
        let entries = raft.raft_log.last_index().saturating_sub(progress.matched);
        if !is_reachable(node) {
            return Err(Refusal::Silent(node));
        }
        // A follower that caught up by snapshot stays in probe state until the next entry, which an idle group never
        // appends.
        let follows = progress.state == ProgressState::Replicate || entries == 0;
        if !follows || entries > LAG_MAX {
            return Err(Refusal::Behind { node, entries });
        }
        Ok(())
    }

    /// Returns whether the follower has recently reported that the end of its probation is durable.
    fn is_past_probation<P: Platform>(&self, platform: &P, node: NodeId) -> bool {
        self.trusted_followers
            .get(&node)
            .is_some_and(|reported_at| platform.now().saturating_sub(*reported_at) <= SILENCE_MAX)
    }

    /// Returns whether the voter can catch up from the leader's log. The transfer of a snapshot can take long.
    fn follows_log(&self, voter: NodeId) -> bool {
        let raft = &self.node.raft;
        raft.prs().get(voter.0).is_some_and(|progress| progress.matched + 1 >= raft.raft_log.first_index())
    }

    /// Checks that a majority of the voters other than `node` is reachable, and needs no snapshot.
    fn check_majority_without(&self, node: NodeId, is_reachable: impl Fn(NodeId) -> bool) -> Result<(), Refusal> {
        let left: Vec<NodeId> = self.members().voters.iter().copied().filter(|voter| *voter != node).collect();
        let is_available =
            |voter: &&NodeId| voter.0 == self.node.raft.id || is_reachable(**voter) && self.follows_log(**voter);
        let enough = left.iter().filter(is_available).count() * 2 > left.len();
        if enough { Ok(()) } else { Err(Refusal::NoMajorityWithout(node)) }
    }

    fn apply_change(&mut self, change: MemberChange) {
        match self.node.apply_conf_change(&change.to_raft()) {
            Ok(state) => self.node.mut_store().set_members(super::wire::members_from_raft(&state)),
            // The leader validated the change. If it fails anyway, it fails on every replica.
            Err(error) => tracing::error!(group = %self.id, %error, "a change of members was refused"),
        }
    }

    /// Proposes an empty entry after a membership change, so that followers persist a commit index that covers the
    /// change. Otherwise most nodes would revert to the old membership if all crashed now.
    fn confirm_change(&mut self) {
        // During a leadership transfer the proposal fails, and the next leader's first entry has the same effect.
        if self.leads() && self.node.propose(Vec::new(), Vec::new()).is_ok() {
            self.change_confirm_index = self.node.raft.raft_log.last_index();
        }
    }

    /// Steps down, and asks the most up-to-date voter to start an election immediately.
    fn hand_over(&mut self) {
        let raft = &self.node.raft;
        let voters = self.members().voters.iter();
        let best = voters.filter_map(|node| Some((raft.prs().get(node.0)?.matched, node.0))).max();
        if let Some((_, node)) = best {
            self.node.raft.send_timeout_now(node);
        }
        let term = self.node.raft.term;
        self.node.raft.become_follower(term, INVALID_ID);
    }
}
