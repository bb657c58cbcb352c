//! The wrong code of planted bugs in recovery, log writes and Raft message handling.

use raft::{
    RawNode, StateRole,
    eraftpb::{Message, MessageType},
};
use tokio::sync::mpsc;

use crate::{
    platform::{Disk, LogIndex, Term},
    replication::{
        group::Group,
        host::OpenGroup,
        inputs::{Input, Persisted},
        log::GroupLog,
        wire::{MessageKind, WireMessage},
    },
    storage::{HardState, RecoveredGroup, Wal},
};

/// The number of entries that [`forget_tail`] drops.
const FORGOTTEN_ENTRIES: usize = 3;

/// Replaces the members in a recovered snapshot with those from the queue's declaration.
pub(super) fn with_declared_members(mut recovered: Option<RecoveredGroup>, open: &OpenGroup) -> Option<RecoveredGroup> {
    if let Some(snapshot) = recovered.as_mut().and_then(|group| group.snapshot.as_mut()) {
        snapshot.members = open.members.clone();
    }
    recovered
}

pub(super) fn forget_all(recovered: &mut RecoveredGroup) {
    let hard_state = HardState { whole: recovered.hard_state.whole, ..HardState::default() };
    *recovered = RecoveredGroup { hard_state, snapshot: None, entries: Vec::new() };
}

pub(super) fn forget_tail(recovered: &mut RecoveredGroup) {
    recovered.entries.truncate(recovered.entries.len().saturating_sub(FORGOTTEN_ENTRIES));
    recovered.hard_state.commit = recovered.hard_state.commit.min(last_index(recovered));
}

pub(super) fn last_index(recovered: &RecoveredGroup) -> LogIndex {
    let snapshot = recovered.snapshot.as_ref().map_or(LogIndex(0), |snapshot| snapshot.index);
    recovered.entries.last().map_or(snapshot, |entry| entry.index)
}

/// Reports the current batch to the driver as durable, before its fsync.
pub(super) fn report_persisted<D: Disk>(inputs: &mpsc::UnboundedSender<Input>, wal: &Wal<D>) {
    inputs.send(Input::Persisted(Persisted { pinning: wal.pinning_groups() })).ok();
}

/// Makes a leader count learners towards the commit quorum.
pub(super) fn commit_with_learners(node: &mut RawNode<GroupLog>) {
    if node.raft.state != StateRole::Leader {
        return;
    }
    let quorum = node.store().members().voters.len() / 2 + 1;
    let mut matched: Vec<u64> = node.raft.prs().iter().map(|(_, progress)| progress.matched).collect();
    matched.sort_unstable_by(|one, two| two.cmp(one));
    let index = matched[quorum - 1];
    let term = node.raft.term;
    node.raft.raft_log.maybe_commit(index, term);
}

impl Group {
    /// Ticks Raft, but keeps a leadership transfer from timing out.
    pub(super) fn tick_keeping_transfer(&mut self) -> bool {
        let transferee = self.node.raft.lead_transferee;
        let ready = self.node.tick();
        if self.node.raft.state == StateRole::Leader {
            self.node.raft.lead_transferee = transferee;
        }
        ready
    }
}

/// Puts the leader's commit index into a heartbeat, regardless of the follower's progress.
pub(super) fn send_full_commit(node: &RawNode<GroupLog>, message: &mut Message) {
    if message.msg_type == MessageType::MsgHeartbeat {
        message.commit = node.raft.raft_log.committed;
    }
}

/// Limits the index from [`send_full_commit`] to the follower's log. Raft panics on a larger one.
pub(super) fn cap_heartbeat_commit(node: &RawNode<GroupLog>, message: &mut WireMessage) {
    if message.kind == MessageKind::Heartbeat {
        message.commit = message.commit.min(node.raft.raft_log.last_index());
    }
}

pub(super) fn exaggerate_candidate_log(message: &mut WireMessage) {
    if is_vote_request(message) {
        message.log_term = u64::MAX;
        message.index = u64::MAX;
    }
}

pub(super) fn forget_vote(node: &mut RawNode<GroupLog>, message: &WireMessage) {
    if is_vote_request(message) {
        node.raft.vote = raft::INVALID_ID;
    }
}

pub(super) fn raise_append_term(node: &RawNode<GroupLog>, message: &mut WireMessage) {
    if message.kind == MessageKind::Append {
        message.term = message.term.max(node.raft.term);
    }
}

pub(super) fn drop_learners(message: &mut WireMessage) {
    if let Some(snapshot) = &mut message.snapshot {
        snapshot.members.learners.clear();
    }
}

/// Gives all entries the term of the message that carries them.
pub(super) fn restamp_entries(message: &mut WireMessage) {
    message.entries.iter_mut().for_each(|entry| entry.term = Term(message.term));
}

fn is_vote_request(message: &WireMessage) -> bool {
    matches!(message.kind, MessageKind::RequestVote | MessageKind::RequestPreVote)
}
