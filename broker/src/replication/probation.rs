//! Disks that are new to a group: their node does not count in it until it has again what it may have promised.
//!
//! A node that comes back with an empty disk has forgotten its votes and the entries that it acknowledged. Raft rules
//! that out: such a voter could help to elect a leader that lacks what was committed, or a second one in a term. So a
//! node is on probation in a group as long as its disk does not say that it is whole there:
//!
//! - It takes nothing and promises nothing: no vote, no entry, no candidacy. It answers heartbeats, and asks the leader
//!   that it hears of to vouch for its disk.
//! - The leader, having heard of that disk, puts an entry of its own term into the log: the *fence*. Once it is
//!   committed, a majority without the node has taken it after the old disk was gone. Whatever the old disk had helped
//!   to commit is before it, in this leader's log. Whoever the old disk has voted for in a later term cannot win: in
//!   any majority that it needs there is somebody who holds the fence, or who had left the leader's term before the
//!   fence came and so did not take it.
//! - Told of the fence, the node takes entries and acknowledges them, and votes in later terms, for candidates that
//!   have the fence. Its vote in the leader's own term is the leader's.
//! - Once it has the log up to the fence, it is whole. That is written, and does not end with the process. Until then a
//!   restart begins with a new question.
//! - A node says in its answers to heartbeats whether that is written. Until it is, no change of members relies on the
//!   node: it gets no vote, and is not counted among those who remain when another loses theirs. Otherwise the group
//!   could come to need it for the very majority that has to vouch for it.
//!
//! If the cluster is new as well, there is no leader to ask: a founder is whole in all groups once it has *met* the
//! others ([`super::founding`] has that part). Not all founders have met all others when the first leader comes about.
//! Those who come late go on asking the others, besides the leader: queues may have been placed on several of them by
//! then, whose leaders would need them to vouch for each other.
//!
//! Groups of queues are younger than the metadata. One that opens on a node that is whole in the metadata is new; one
//! that opens before may be old, and the disk then says that it is on probation there, before it is whole in the
//! metadata. One that was declared behind the metadata's fence is new too: the old disk was gone by then. A new queue
//! gives votes only to nodes that vote in the metadata, so that it never counts on one that has yet to get there.
//!
//! A queue may also have been declared while one of its voters was gone for good, and need its vote for the first
//! leader. So as long as a node on probation hears of no leader, it asks all other voters. If each says that it has
//! never had an entry of the group, nothing was ever committed there: that takes two voters, and one of them would have
//! it. Whoever the old disk had voted for was at its term then, and says so: the node votes in later ones only.
//!
//! What this cannot do: bring back what is gone. If of three voters two have lost their disks, no leader can come about
//! and the group stands still, which the nodes' logs say. A group with a single voter, or two, stands still when one
//! has lost its disk with what was in it.

use raft::{
    StateRole,
    eraftpb::{Message, MessageType},
};

use crate::{
    platform::{GroupId, LogIndex, NodeId, Observation, Platform, Sabotage, Term},
    replication::{
        driver::Driver,
        founding::{Belongs, Heard},
        group::{Group, Probation, Vouched},
        host::Host,
        wire::{Frame, MessageKind, WireMessage, Word},
    },
    storage::{DiskId, Record},
};

/// How often a node asks, in ticks.
const ASK_TICKS: u64 = 4;

/// How long a node waits before it complains, and how often it does, in ticks.
const COMPLAIN_TICKS: u64 = 200;

impl Group {
    /// Marks an answer to a heartbeat while the disk is on probation. Raft and older versions ignore the flag there.
    pub(super) fn mark_probation(&self, message: &mut Message) {
        if message.msg_type == MessageType::MsgHeartbeatResponse {
            message.reject = !self.whole_written;
        }
    }

    /// Reads a follower's mark.
    pub(super) fn note_probation<P: Platform>(&mut self, platform: &P, message: &WireMessage) {
        if message.kind != MessageKind::HeartbeatResponse {
            return;
        }
        if message.reject {
            self.whole_followers.remove(&message.from);
        } else {
            self.whole_followers.insert(message.from, platform.now());
        }
    }

    /// Vouches for the new disk of a follower, as the leader; `None` if this node does not lead, or cannot yet.
    fn vouch<P: Platform>(&mut self, platform: &P, node: NodeId, disk: DiskId) -> Option<Word> {
        let raft = &mut self.node.raft;
        let term = raft.term;
        if raft.state != StateRole::Leader {
            let (term, untouched) = (Term(raft.term), self.probation.is_none() && raft.raft_log.last_index() == 0);
            return (untouched && self.id != GroupId::META).then_some(Word::Untouched { disk, term });
        }
        raft.prs().get(node.0)?;
        let known = self.vouched.get(&node).filter(|known| known.disk == disk && known.term == term);
        let index = if let Some(known) = known {
            known.index
        } else {
            // What the old disk had acknowledged is no longer there.
            let progress = raft.mut_prs().get_mut(node.0).expect("it was there a moment ago");
            let had = progress.matched > 0;
            (progress.matched, progress.committed_index) = (0, 0);
            progress.become_probe();
            self.node.propose(Vec::new(), Vec::new()).ok()?;
            let index = self.node.raft.raft_log.last_index();
            let rest = "it does not count until it is whole";
            if had {
                tracing::warn!(group = %self.id, %node, index, "{node} has lost its disk: {rest}");
            } else {
                tracing::info!(group = %self.id, %node, index, "{node} has a new disk: {rest}");
            }
            self.vouched.insert(node, Vouched { disk, term, index });
            index
        };
        if self.node.raft.raft_log.committed < index && !platform.sabotaged(Sabotage::FenceUncommitted) {
            return None;
        }
        // A snapshot that went out before was not taken.
        self.node.report_snapshot(node.0, raft::SnapshotStatus::Failure);
        Some(Word::Fence { disk, term: Term(term), index: LogIndex(index) })
    }

    /// The leader vouches for this node's disk.
    fn fenced(&mut self, leader: NodeId, fence: (u64, u64)) {
        let raft = &mut self.node.raft;
        let Some(probation) = &mut self.probation else { return };
        if probation.fence.is_some() || raft.term != fence.0 || raft.leader_id != leader.0 {
            return;
        }
        probation.fence = Some(fence);
        // Whom the old disk had voted for in this term is not known; that this one was elected is.
        raft.vote = leader.0;
    }

    /// Another voter has never had an entry of the group. Whether that goes for all of them: then nobody has ever
    /// relied on this one. `hasty` is a planted bug: the others are not waited for.
    fn is_untouched(&mut self, own: NodeId, voter: NodeId, term: u64, hasty: bool) -> bool {
        let others: Vec<NodeId> = self.members().voters.iter().copied().filter(|node| *node != own).collect();
        let Some(probation) = self.probation.as_mut().filter(|probation| probation.fence.is_none()) else {
            return false;
        };
        probation.untouched.insert(voter, term);
        let terms: Option<Vec<u64>> = others.iter().map(|node| probation.untouched.get(node).copied()).collect();
        let latest = terms.and_then(|terms| terms.into_iter().max());
        let Some(latest) = latest.or(hasty.then_some(term)) else { return false };
        let raft = &mut self.node.raft;
        raft.become_follower(latest.max(raft.term) + 1, raft::INVALID_ID);
        true
    }

    /// Whether this disk has the log up to the fence.
    fn is_past_its_fence(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let fence = self.probation.as_ref().and_then(|probation| probation.fence);
        fence.is_some_and(|(_, index)| {
            self.installing == 0 && log.persisted >= index && log.committed >= index && log.applied >= index
        })
    }

    /// Whom a node on probation asks at this tick about its disk: the leader, or all other voters.
    fn asks(&mut self, own: NodeId) -> Vec<NodeId> {
        let (group, leader) = (self.id, self.election.leader());
        let others = self.members().voters.iter().copied().filter(|node| *node != own);
        let asked = leader.map_or_else(|| others.collect(), |leader| vec![leader]);
        let Some(probation) = self.probation.as_mut() else { return Vec::new() };
        probation.ticks += 1;
        if probation.ticks.is_multiple_of(COMPLAIN_TICKS) && probation.fence.is_none() {
            tracing::warn!(
                %group,
                "this node's disk is new to {group} and may lack what the node once acknowledged, so it does not vote. Its \
                 leader needs a majority without this node in order to make it whole; a new cluster begins once its \
                 founders have met, and one that is to join has to be added: warren ctl add-member. If most voters lost \
                 their disks, what they held may be gone, and the group stands still"
            );
        }
        let due = probation.fence.is_none() && probation.ticks.is_multiple_of(ASK_TICKS);
        if due { asked } else { Vec::new() }
    }
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// Whether a group that is about to be opened is on probation here. `whole`: what the disk says of it, if it knows
    /// the group.
    pub(super) fn begins_on_probation(&self, id: GroupId, whole: Option<bool>) -> bool {
        let is_new = |probation: &Probation| probation.youngest_old.is_some_and(|old| old < id);
        let whole = match (whole, self.groups.get(&GroupId::META)) {
            (Some(whole), _) => whole || self.platform.sabotaged(Sabotage::RestartEndsProbation),
            (None, Some(meta)) => meta.probation.as_ref().is_none_or(is_new),
            (None, None) => id == GroupId::META && self.founding.borrow().counts(),
        };
        !whole && !self.platform.sabotaged(Sabotage::WipedNodeVotes)
    }

    /// The metadata is applied up to `index`: notes which queues there are when that reaches the fence.
    pub(super) fn pass_fence(&mut self, index: u64) {
        let meta = self.groups.get_mut(&GroupId::META).and_then(|meta| meta.probation.as_mut());
        if let Some(probation) = meta
            && probation.youngest_old.is_none()
            && probation.fence.is_some_and(|(_, fence)| fence <= index)
        {
            probation.youngest_old = self.host.groups().last().copied();
        }
    }

    pub(super) fn hear(&mut self, from: NodeId, id: GroupId, word: Word) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        match word {
            Word::Asks { disk } => {
                if let Some(word) = group.vouch(&self.platform, from, disk) {
                    self.links.send(from, &Frame::Probation { group: id, word });
                }
            }
            Word::Founded { disk } => self.record(from, disk),
            Word::Recorded { disk, original, belongs } if disk == self.config.disk => {
                match belongs {
                    Belongs::Nowhere => {}
                    Belongs::Unnamed => self.settle_in(None),
                    Belongs::To(cluster) => self.settle_in(Some(cluster)),
                }
                self.founding.borrow_mut().recorded(from, original);
                self.meet();
            }
            Word::Fence { disk, term, index } if disk == self.config.disk => group.fenced(from, (term.0, index.0)),
            Word::Untouched { disk, term } if disk == self.config.disk => {
                let hasty = self.platform.sabotaged(Sabotage::OneWitnessWillDo);
                if group.is_untouched(self.config.node, from, term.0, hasty) {
                    self.end_probation(id);
                }
            }
            Word::Recorded { .. } | Word::Fence { .. } | Word::Untouched { .. } => {}
        }
        self.look(id);
    }

    /// Tells a founder that `disk` is the one by which this node knows it. If there is none yet, it is from now on; the
    /// answer then follows once that is durable.
    fn record(&mut self, node: NodeId, disk: DiskId) {
        let on_probation = self.groups.values().any(|group| group.probation.is_some());
        let heard = self.founding.borrow_mut().hear(node, disk, on_probation);
        match heard {
            Heard::Known => self.tell_recorded(node, disk),
            Heard::First => {
                self.gathering.records.push(Record::Known(node, disk));
                self.gathering.known.push(node);
            }
            Heard::Nothing => {}
        }
    }

    fn tell_recorded(&self, node: NodeId, disk: DiskId) {
        let (home, belongs) = (self.founding.borrow().home(), self.founding.borrow().belongs());
        let original = home.is_some_and(|home| home.original);
        self.tell_founder(node, Word::Recorded { disk, original, belongs });
    }

    fn tell_founder(&self, node: NodeId, word: Word) {
        self.links.send(node, &Frame::Probation { group: GroupId::META, word });
    }

    /// It is durable which disks these founders have.
    pub(super) fn recorded(&mut self, nodes: Vec<NodeId>) {
        for node in nodes {
            let disk = self.founding.borrow_mut().wrote(node);
            self.tell_recorded(node, disk);
        }
        self.meet();
    }

    /// It is durable that the probation in these groups is over.
    pub(super) fn wrote_whole(&mut self, ids: &[GroupId]) {
        for id in ids {
            if let Some(group) = self.groups.get_mut(id) {
                group.whole_written = true;
            }
        }
    }

    /// This node belongs to the cluster of that name; without one, to one that has begun.
    pub(super) fn settle_in(&mut self, cluster: Option<DiskId>) {
        let news = self.founding.borrow_mut().settle(cluster);
        self.gathering.records.extend(news.map(Record::Home));
    }

    /// A founder that has met the others counts everywhere.
    fn meet(&mut self) {
        let ids = self.on_probation();
        if !ids.is_empty() && self.founding.borrow().counts() {
            let home = self.founding.borrow_mut().begin();
            self.gathering.records.push(Record::Home(home));
            for id in ids {
                self.end_probation(id);
            }
        }
    }

    fn on_probation(&self) -> Vec<GroupId> {
        // A group on probation never hibernates.
        self.awake_groups().filter(|(_, group)| group.probation.is_some()).map(|(id, _)| id).collect()
    }

    /// Asks for what is lacking, and ends probations that are over.
    pub(super) fn watch_probations(&mut self) {
        let disk = self.config.disk;
        if self.on_probation().is_empty() {
            return;
        }
        let ticks = self.founding.borrow_mut().tick();
        if ticks.is_multiple_of(ASK_TICKS) {
            let others = self.founding.borrow().others();
            for founder in others {
                self.tell_founder(founder, Word::Founded { disk });
            }
        }
        self.meet();
        let ids = self.on_probation();
        for id in ids {
            let group = self.groups.get_mut(&id).expect("listed a moment ago");
            for node in group.asks(self.config.node) {
                self.links.send(node, &Frame::Probation { group: id, word: Word::Asks { disk } });
            }
            // Groups that the metadata opens up to the fence have to be on probation before it is whole.
            let opened = id != GroupId::META || self.host.groups().iter().all(|group| self.groups.contains_key(group));
            if opened && self.groups[&id].is_past_its_fence() {
                self.end_probation(id);
            }
        }
    }

    /// The record precedes, or comes with, the first promise that rests on it: no promise leaves without a sync.
    fn end_probation(&mut self, id: GroupId) {
        let group = self.groups.get_mut(&id).expect("only an open group is on probation");
        group.probation = None;
        // Alone it needs nobody's vote, and nobody else would ever wake it.
        if group.is_only_voter(self.config.node) {
            group.node.campaign().ok();
        }
        let group = &self.groups[&id];
        let hard_state = group.hard_state();
        tracing::info!(group = %id, "whole: this disk has all that its node may have acknowledged in {id}");
        self.gathering.records.push(Record::HardState(id, hard_state));
        self.gathering.whole.push(id);
        self.platform.observe(Observation::Whole { group: id, index: hard_state.commit });
        self.look(id);
    }
}
