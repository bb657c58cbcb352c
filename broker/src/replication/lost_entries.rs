//! Handles followers that have lost acknowledged entries, because their disk was replaced or their log was truncated.
//!
//! Raft assumes that this cannot happen. The leader would ignore the follower's rejections as stale and send a commit
//! index beyond its log, which makes the follower panic. Here, a follower never commits entries that it lacks. A leader
//! that detects the loss treats the follower's log as empty and resends everything.
//!
//! This module only repairs replication. [`super::probation`] keeps a node with a new disk from voting until it has
//! caught up. A node that lost only the end of its log stops once it meets a peer that has seen more ([`super::link`]).
//! Until then it votes, and one more failure can lose committed entries.

use raft::{RawNode, StateRole};

use crate::replication::{
    log::GroupLog,
    wire::{MessageKind, WireMessage},
};

/// Adjusts the message or the follower's progress if the message shows that either node has lost entries.
pub(super) fn before_step(node: &mut RawNode<GroupLog>, message: &mut WireMessage) {
    let raft = &mut node.raft;
    match message.kind {
        // The commit index refers to entries that this node has lost. Its remaining log may not match the leader's.
        MessageKind::Heartbeat if message.commit > raft.raft_log.last_index() => {
            message.commit = raft.raft_log.committed;
        }
        MessageKind::AppendResponse | MessageKind::HeartbeatResponse
            if raft.state == StateRole::Leader && message.term == raft.term =>
        {
            let Some(progress) = raft.mut_prs().get_mut(message.from.0) else { return };
            // A follower whose log ends before its acknowledged index has lost entries. A stale message can look the
            // same, which only causes a redundant resend.
            let lost_entries = match message.kind {
                MessageKind::AppendResponse => message.reject && message.reject_hint < progress.matched,
                _ => message.commit == 0 && progress.matched > 0 && progress.committed_index > 0,
            };
            if lost_entries {
                progress.matched = 0;
                progress.committed_index = 0;
                progress.become_probe();
            }
        }
        _ => {}
    }
}

/// The index at which a current leader's log contradicts an entry that this node has committed.
///
/// That takes a majority that lost synced writes, for example by a restore. Raft would acknowledge the leader's entries
/// without comparing them, and the replicas would diverge.
pub(super) fn contradicted_index(node: &RawNode<GroupLog>, message: &WireMessage) -> Option<u64> {
    let log = &node.raft.raft_log;
    if message.kind != MessageKind::Append || message.term < node.raft.term {
        return None;
    }
    let known_term = |index| log.term(index).ok().filter(|term| *term > 0);
    let entries = message.entries.iter().map(|entry| (entry.index.0, entry.term.0));
    let mut committed =
        [(message.index, message.log_term)].into_iter().chain(entries).take_while(|(index, _)| *index <= log.committed);
    let differs = |&(index, term): &(u64, u64)| match known_term(index) {
        Some(own) => term > 0 && term != own,
        // The entry is compacted. Terms never decrease along a log.
        None => known_term(log.committed).is_some_and(|latest| term > latest),
    };
    committed.find(differs).map(|(index, _)| index)
}
