//! Probation: keeps a node with a new disk from voting until that is safe.
//!
//! A node that returns with an empty disk has lost its votes and acknowledged entries. Raft assumes that this cannot
//! happen: such a voter could elect a leader that lacks committed entries, or a second leader in one term. So a replica
//! is on probation until its stored hard state has the `whole` flag:
//!
//! - The node does not vote, campaign or accept entries. It answers heartbeats and sends its disk id to the leader.
//! - The leader appends an entry of its current term, the *fence*. Once the fence is committed, a majority without the
//!   node has accepted it after the old disk was lost. Every entry that the old disk helped to commit precedes the
//!   fence in this leader's log. No candidate that the old disk voted for in a later term can win. Any majority for it
//!   includes a node that has the fence, or that left the leader's term before the fence arrived and so did not accept
//!   it.
//! - After learning of the fence, the node accepts and acknowledges entries. In later terms it votes only for
//!   candidates that have the fence. Its vote in the leader's term is set to the leader.
//! - Probation ends when the node has the log up to the fence. The end is persisted. A restart before that repeats the
//!   request.
//! - Heartbeat responses report whether the end of probation is durable. Until then, the node is not promoted to voter,
//!   and does not count towards the remaining majority when another voter is removed. Otherwise the group could need
//!   this node to commit its own fence.
//!
//! A new cluster has no leader to ask. There, a founder ends probation in all groups once it has *met* the others (see
//! [`super::bootstrap`]). The first leader may be elected before all founders have met. Late founders keep asking the
//! other founders as well as the leader, because a queue placed on several of them might have no majority for a fence.
//!
//! A queue group that opens after the metadata group's probation has ended is new, and needs no probation. A group that
//! opens earlier may be old, so its probation is persisted before that of the metadata ends. A queue declared after the
//! metadata's fence is also new, because the old disk was lost by then. A new queue takes its voters only from the
//! metadata's voters, so it never depends on a node that is still joining.
//!
//! A queue may be declared while one of its voters has lost its disk, and need that vote for its first election. So a
//! node on probation that knows no leader asks all other voters. If all report an empty log, nothing was ever
//! committed, because a commit needs at least two voters. Any candidate that the old disk voted for reports that term
//! or a later one, and the node votes only in higher terms.
//!
//! Probation cannot recover lost data. If two of three voters lose their disks, the group cannot elect a leader, and
//! the nodes log a warning. A group of one or two voters becomes unavailable when one loses a disk that had entries.

use raft::{
    StateRole,
    eraftpb::{Message, MessageType},
};

use crate::{
    platform::{GroupId, LogIndex, NodeId, Observation, Platform, Term},
    replication::{
        bootstrap::{AnnouncedDisk, ClusterAffiliation},
        driver::Driver,
        group::{Group, IssuedFence, Probation},
        host::Host,
        log::EntryId,
        wire::{Frame, MessageKind, ProbationMessage, WireMessage},
    },
    storage::{DiskId, Record},
};

/// Ticks between the requests of a node on probation.
const REQUEST_INTERVAL_TICKS: u64 = 4;

/// Ticks before the first warning about a stuck probation, and between further warnings.
const WARN_INTERVAL_TICKS: u64 = 200;

impl Group {
    /// Sets `reject` on a heartbeat response until the end of probation is durable. Raft and older versions ignore the
    /// flag in this message.
    pub(super) fn mark_probation(&self, message: &mut Message) {
        if message.msg_type == MessageType::MsgHeartbeatResponse {
            message.reject = !self.probation_end_synced;
        }
    }

    /// Records a follower's probation status from its heartbeat response.
    pub(super) fn note_probation<P: Platform>(&mut self, platform: &P, message: &WireMessage) {
        if message.kind != MessageKind::HeartbeatResponse {
            return;
        }
        if message.reject {
            self.trusted_followers.remove(&message.from);
        } else {
            self.trusted_followers.insert(message.from, platform.now());
        }
    }

    /// Answers a node on probation, or returns `None` if there is no answer yet.
    ///
    /// The leader appends a fence and returns it once committed. Any other replica of a queue answers only if its log
    /// is empty.
    fn answer_fence_request<P: Platform>(
        &mut self,
        platform: &P,
        node: NodeId,
        disk: DiskId,
    ) -> Option<ProbationMessage> {
        let raft = &mut self.node.raft;
        let term = raft.term;
        if raft.state != StateRole::Leader {
            let term = Term(raft.term);
            let is_empty = self.probation.is_none() && raft.raft_log.last_index() == 0;
            return (is_empty && self.id != GroupId::META).then_some(ProbationMessage::Untouched { disk, term });
        }
        raft.prs().get(node.0)?;
        let known = self.fences.get(&node).filter(|known| known.disk == disk && known.term == term);
        let index = if let Some(known) = known {
            known.index
        } else {
            // Reset the follower's progress: the entries acknowledged by its old disk are lost.
            let progress = raft.mut_prs().get_mut(node.0).expect("it was there a moment ago");
            let had_entries = progress.matched > 0;
            progress.matched = 0;
            progress.committed_index = 0;
            progress.become_probe();
            self.node.propose(Vec::new(), Vec::new()).ok()?;
            let index = self.node.raft.raft_log.last_index();
            let rest = "it does not vote until it has caught up";
            if had_entries {
                tracing::warn!(group = %self.id, %node, index, "{node} has lost its disk: {rest}");
            } else {
                tracing::info!(group = %self.id, %node, index, "{node} has a new disk: {rest}");
            }
            self.fences.insert(node, IssuedFence { disk, term, index });
            index
        };
        if planted!(platform, self.node.raft.raft_log.committed < index, FenceUncommitted => false) {
            return None;
        }
        // The follower ignored any snapshot sent before the fence.
        self.node.report_snapshot(node.0, raft::SnapshotStatus::Failure);
        Some(ProbationMessage::Fence { disk, term: Term(term), index: LogIndex(index) })
    }

    /// Accepts a fence from the current leader.
    fn accept_fence(&mut self, leader: NodeId, fence: EntryId) {
        let raft = &mut self.node.raft;
        let Some(probation) = &mut self.probation else { return };
        let is_from_current_leader = raft.term == fence.term && raft.leader_id == leader.0;
        if probation.fence.is_some() || !is_from_current_leader {
            return;
        }
        probation.fence = Some(fence);
        // The old disk's vote in this term is unknown, so assign it to the elected leader.
        raft.vote = leader.0;
    }

    /// Records that `voter` has an empty log. Returns true once all other voters do, which proves that no commit relied
    /// on this node.
    fn record_empty_voter<P: Platform>(&mut self, platform: &P, own: NodeId, voter: NodeId, term: u64) -> bool {
        let others: Vec<NodeId> = self.members().voters.iter().copied().filter(|node| *node != own).collect();
        let Some(probation) = self.probation.as_mut().filter(|probation| probation.fence.is_none()) else {
            return false;
        };
        probation.empty_voters.insert(voter, term);
        let terms: Option<Vec<u64>> = others.iter().map(|node| probation.empty_voters.get(node).copied()).collect();
        let latest = terms.and_then(|terms| terms.into_iter().max());
        let Some(latest) = planted!(platform, latest, OneWitnessWillDo => latest.or(Some(term))) else { return false };
        let raft = &mut self.node.raft;
        raft.become_follower(latest.max(raft.term) + 1, raft::INVALID_ID);
        true
    }

    /// Returns whether the log is persisted, committed and applied up to the fence.
    fn has_reached_fence(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let fence = self.probation.as_ref().and_then(|probation| probation.fence);
        fence.is_some_and(|EntryId { index, .. }| {
            self.installing == 0 && log.persisted >= index && log.committed >= index && log.applied >= index
        })
    }

    /// Advances the probation timer and returns the nodes to send a request to on this tick. These are the leader or,
    /// if none is known, all other voters.
    fn tick_probation(&mut self, own: NodeId) -> Vec<NodeId> {
        let group = self.id;
        let leader = self.election.leader();
        let others = self.members().voters.iter().copied().filter(|node| *node != own);
        let targets = leader.map_or_else(|| others.collect(), |leader| vec![leader]);
        let Some(probation) = self.probation.as_mut() else { return Vec::new() };
        probation.ticks += 1;
        if probation.ticks.is_multiple_of(WARN_INTERVAL_TICKS) && probation.fence.is_none() {
            tracing::warn!(
                %group,
                "this node's disk is new to {group} and may lack entries that the node acknowledged earlier, so the \
                 node is on probation and does not vote. To end the probation, the leader needs a majority without \
                 this node. A new cluster starts once its founders have all connected. To join an existing cluster, \
                 run: warren ctl add-member. If most voters lost their disks, their data may be lost and the group \
                 stays unavailable"
            );
        }
        let due = probation.fence.is_none() && probation.ticks.is_multiple_of(REQUEST_INTERVAL_TICKS);
        if due { targets } else { Vec::new() }
    }
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// Returns whether a group must open on probation. `whole` is the flag from its stored hard state, or `None` if the
    /// disk has no data for the group.
    pub(super) fn begins_on_probation(&self, id: GroupId, whole: Option<bool>) -> bool {
        let is_new = |probation: &Probation| probation.last_group_at_fence.is_some_and(|old| old < id);
        let whole = match (whole, self.groups.get(&GroupId::META)) {
            (Some(whole), _) => planted!(self.platform, whole, RestartEndsProbation => true),
            (None, Some(meta)) => meta.probation.as_ref().is_none_or(is_new),
            (None, None) => id == GroupId::META && self.bootstrap.borrow().may_vote(),
        };
        planted!(self.platform, !whole, WipedNodeVotes => false)
    }

    /// Records the newest existing group when the metadata's applied `index` reaches the fence.
    pub(super) fn note_metadata_applied(&mut self, index: u64) {
        let meta = self.groups.get_mut(&GroupId::META).and_then(|meta| meta.probation.as_mut());
        if let Some(probation) = meta
            && probation.last_group_at_fence.is_none()
            && probation.fence.is_some_and(|fence| fence.index <= index)
        {
            probation.last_group_at_fence = self.host.groups().last().copied();
        }
    }

    pub(super) fn handle_probation_message(&mut self, from: NodeId, id: GroupId, message: ProbationMessage) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        match message {
            ProbationMessage::Asks { disk } => {
                if let Some(message) = group.answer_fence_request(&self.platform, from, disk) {
                    self.links.send(from, &Frame::Probation { group: id, word: message });
                }
            }
            ProbationMessage::Founded { disk } => self.record_founder_disk(from, disk),
            ProbationMessage::Recorded { disk, original, belongs } if disk == self.config.disk => {
                match belongs {
                    ClusterAffiliation::Nowhere => {}
                    ClusterAffiliation::Unnamed => self.record_cluster(None),
                    ClusterAffiliation::To(cluster) => self.record_cluster(Some(cluster)),
                }
                self.bootstrap.borrow_mut().on_recorded(from, original);
                self.try_complete_bootstrap();
            }
            ProbationMessage::Fence { disk, term, index } if disk == self.config.disk => {
                group.accept_fence(from, EntryId { term: term.0, index: index.0 })
            }
            ProbationMessage::Untouched { disk, term } if disk == self.config.disk => {
                if group.record_empty_voter(&self.platform, self.config.node, from, term.0) {
                    self.end_probation(id);
                }
            }
            ProbationMessage::Recorded { .. } | ProbationMessage::Fence { .. } | ProbationMessage::Untouched { .. } => {
            }
        }
        self.after_step(id);
    }

    /// Confirms a founder's disk id if it matches the record. A first id is persisted, and confirmed after the fsync.
    fn record_founder_disk(&mut self, node: NodeId, disk: DiskId) {
        let on_probation = self.groups.values().any(|group| group.probation.is_some());
        let announced = self.bootstrap.borrow_mut().on_disk_announced(node, disk, on_probation);
        match announced {
            AnnouncedDisk::Known => self.confirm_founder_disk(node, disk),
            AnnouncedDisk::First => {
                self.next_batch.records.push(Record::Known(node, disk));
                self.next_batch.recorded_founders.push(node);
            }
            AnnouncedDisk::Ignored => {}
        }
    }

    fn confirm_founder_disk(&self, node: NodeId, disk: DiskId) {
        let home = self.bootstrap.borrow().home();
        let belongs = self.bootstrap.borrow().affiliation();
        let original = home.is_some_and(|home| home.original);
        self.send_to_founder(node, ProbationMessage::Recorded { disk, original, belongs });
    }

    fn send_to_founder(&self, node: NodeId, message: ProbationMessage) {
        self.links.send(node, &Frame::Probation { group: GroupId::META, word: message });
    }

    /// Confirms the disk ids of these founders, now that the records are durable.
    pub(super) fn on_founder_disks_synced(&mut self, nodes: Vec<NodeId>) {
        for node in nodes {
            let disk = self.bootstrap.borrow_mut().mark_durable(node);
            self.confirm_founder_disk(node, disk);
        }
        self.try_complete_bootstrap();
    }

    /// Notes that the end of probation in these groups is durable.
    pub(super) fn on_probation_end_synced(&mut self, ids: &[GroupId]) {
        for id in ids {
            if let Some(group) = self.groups.get_mut(id) {
                group.probation_end_synced = true;
            }
        }
    }

    /// Persists that this node belongs to an existing cluster, with the cluster id if known.
    pub(super) fn record_cluster(&mut self, cluster: Option<DiskId>) {
        let home = self.bootstrap.borrow_mut().join(cluster);
        self.next_batch.records.extend(home.map(Record::Home));
    }

    /// Ends probation in all groups if this founder has completed the bootstrap exchange.
    fn try_complete_bootstrap(&mut self) {
        let ids = self.groups_on_probation();
        if !ids.is_empty() && self.bootstrap.borrow().may_vote() {
            let home = self.bootstrap.borrow_mut().complete();
            self.next_batch.records.push(Record::Home(home));
            for id in ids {
                self.end_probation(id);
            }
        }
    }

    fn groups_on_probation(&self) -> Vec<GroupId> {
        // A group on probation never hibernates.
        self.awake_groups().filter(|(_, group)| group.probation.is_some()).map(|(id, _)| id).collect()
    }

    /// Sends the requests that are due, and ends probation in groups that have reached their fence.
    pub(super) fn tick_probations(&mut self) {
        let disk = self.config.disk;
        if self.groups_on_probation().is_empty() {
            return;
        }
        let ticks = self.bootstrap.borrow_mut().tick();
        if ticks.is_multiple_of(REQUEST_INTERVAL_TICKS) {
            let others = self.bootstrap.borrow().other_founders();
            for founder in others {
                self.send_to_founder(founder, ProbationMessage::Founded { disk });
            }
        }
        self.try_complete_bootstrap();
        let ids = self.groups_on_probation();
        for id in ids {
            let group = self.groups.get_mut(&id).expect("listed a moment ago");
            for node in group.tick_probation(self.config.node) {
                self.links.send(node, &Frame::Probation { group: id, word: ProbationMessage::Asks { disk } });
            }
            // All groups declared up to the fence must be open and on probation before the metadata's probation ends.
            let opened = id != GroupId::META || self.host.groups().iter().all(|group| self.groups.contains_key(group));
            if opened && self.groups[&id].has_reached_fence() {
                self.end_probation(id);
            }
        }
    }

    /// Ends a group's probation. The record is durable before any vote or acknowledgement that depends on it is sent,
    /// because those wait for an fsync.
    fn end_probation(&mut self, id: GroupId) {
        let group = self.groups.get_mut(&id).expect("only an open group is on probation");
        group.probation = None;
        // A sole voter campaigns immediately: it needs no other votes, and no peer would wake it.
        if group.is_only_voter(self.config.node) {
            group.node.campaign().ok();
        }
        let group = &self.groups[&id];
        let hard_state = group.hard_state();
        tracing::info!(group = %id, "probation ended: this disk has every entry that the node may have acknowledged in {id}");
        self.next_batch.records.push(Record::HardState(id, hard_state));
        self.next_batch.ended_probations.push(id);
        self.platform.observe(Observation::Whole { group: id, index: hard_state.commit });
        self.after_step(id);
    }
}
