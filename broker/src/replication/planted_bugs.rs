//! Planted bugs in recovery and Raft message handling. Each hook does nothing unless its bug is enabled.

use raft::{
    RawNode, StateRole,
    eraftpb::{Message, MessageType},
};

use crate::{
    platform::{GroupId, LogIndex, NodeId, Platform, Sabotage, Term},
    replication::{
        host::OpenGroup,
        log::GroupLog,
        wire::{MessageKind, WireMessage},
    },
    storage::{HardState, RecoveredGroup},
};

/// Planted bug: replaces the members in a recovered snapshot with those from the queue's declaration.
pub(super) fn before_open<P: Platform>(platform: &P, open: &OpenGroup, recovered: Option<&mut RecoveredGroup>) {
    if platform.sabotaged(Sabotage::MembersFromDeclaration)
        && let Some(snapshot) = recovered.and_then(|group| group.snapshot.as_mut())
    {
        snapshot.members = open.members.clone();
    }
}

/// Returns the node's Raft id. A planted bug changes the id after a restart.
pub(super) fn raft_id<P: Platform>(platform: &P, node: NodeId, group: GroupId, restarted: bool) -> u64 {
    let new = restarted && group != GroupId::META && platform.sabotaged(Sabotage::NewIdentity);
    if new { node.0 + UNKNOWN_ID_OFFSET } else { node.0 }
}

/// An offset larger than any real node id.
const UNKNOWN_ID_OFFSET: u64 = 1_000_000;

/// Planted bug: the leader counts learners towards the commit quorum.
pub(super) fn after_step<P: Platform>(platform: &P, node: &mut RawNode<GroupLog>) {
    if !platform.sabotaged(Sabotage::LearnersCount) || node.raft.state != StateRole::Leader {
        return;
    }
    let quorum = node.store().members().voters.len() / 2 + 1;
    let mut matched: Vec<u64> = node.raft.prs().iter().map(|(_, progress)| progress.matched).collect();
    matched.sort_unstable_by(|one, two| two.cmp(one));
    let (index, term) = (matched[quorum - 1], node.raft.term);
    node.raft.raft_log.maybe_commit(index, term);
}

/// Ticks Raft. A planted bug keeps a leadership transfer from timing out.
pub(super) fn tick<P: Platform>(platform: &P, node: &mut RawNode<GroupLog>) -> bool {
    let transferee = node.raft.lead_transferee;
    let ready = node.tick();
    if node.raft.state == StateRole::Leader && platform.sabotaged(Sabotage::HandOverSticks) {
        node.raft.lead_transferee = transferee;
    }
    ready
}

/// Entries that a recovery with [`Sabotage::ForgetTail`] loses.
const FORGOTTEN_ENTRIES: usize = 3;

/// Applies the planted bugs that corrupt a group's recovered state.
pub(super) fn after_recovery<P: Platform>(platform: &P, group: GroupId, recovered: &mut RecoveredGroup) {
    if platform.sabotaged(Sabotage::ForgetVote) {
        recovered.hard_state.vote = None;
    }
    if platform.sabotaged(Sabotage::RecoverNothing) && group != GroupId::META {
        let hard_state = HardState { whole: recovered.hard_state.whole, ..HardState::default() };
        *recovered = RecoveredGroup { hard_state, snapshot: None, entries: Vec::new() };
    }
    if platform.sabotaged(Sabotage::ForgetTail) {
        recovered.entries.truncate(recovered.entries.len().saturating_sub(FORGOTTEN_ENTRIES));
        recovered.hard_state.commit = recovered.hard_state.commit.min(last_index(recovered));
    }
    if platform.sabotaged(Sabotage::RecoverCommitAhead) {
        recovered.hard_state.commit = last_index(recovered);
    }
}

fn last_index(recovered: &RecoveredGroup) -> LogIndex {
    let snapshot = recovered.snapshot.as_ref().map_or(LogIndex(0), |snapshot| snapshot.index);
    recovered.entries.last().map_or(snapshot, |entry| entry.index)
}

/// Planted bug: heartbeats carry the leader's commit index, regardless of the follower's progress.
pub(super) fn before_send<P: Platform>(platform: &P, node: &RawNode<GroupLog>, message: &mut Message) {
    if message.msg_type == MessageType::MsgHeartbeat && platform.sabotaged(Sabotage::HeartbeatCommits) {
        message.commit = node.raft.raft_log.committed;
    }
}

/// Applies planted bugs to an incoming message before Raft processes it.
pub(super) fn before_step<P: Platform>(platform: &P, node: &mut RawNode<GroupLog>, message: &mut WireMessage) {
    let is_vote_request = matches!(message.kind, MessageKind::RequestVote | MessageKind::RequestPreVote);
    if is_vote_request && platform.sabotaged(Sabotage::ElectBehind) {
        (message.log_term, message.index) = (u64::MAX, u64::MAX);
    }
    if is_vote_request && platform.sabotaged(Sabotage::VoteTwice) {
        node.raft.vote = raft::INVALID_ID;
    }
    if message.kind == MessageKind::Append && platform.sabotaged(Sabotage::AcceptOldTerm) {
        message.term = message.term.max(node.raft.term);
    }
    if message.kind == MessageKind::Heartbeat && platform.sabotaged(Sabotage::HeartbeatCommits) {
        message.commit = message.commit.min(node.raft.raft_log.last_index());
    }
    if let Some(snapshot) = &mut message.snapshot
        && platform.sabotaged(Sabotage::SnapshotWithoutLearners)
    {
        snapshot.members.learners.clear();
    }
    if platform.sabotaged(Sabotage::RestampEntries) {
        message.entries.iter_mut().for_each(|entry| entry.term = Term(message.term));
    }
}
