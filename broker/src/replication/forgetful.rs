//! Peers that have forgotten what they had acknowledged: their disk is new, or it lost its last entries unnoticed.
//!
//! Raft rules this out, and its implementation relies on that: a leader goes on where it believes the follower to be,
//! takes every rejection from before that for a stale one, and tells it to commit what it no longer has, which makes
//! the follower panic. Here a follower commits nothing that it does not have, and a leader that learns of it counts the
//! follower's log as empty and sends everything again.
//!
//! Here it is only about what follower and leader make of each other's logs. That a node with a new disk must not count
//! until it is whole is the matter of [`super::probation`]. A node that has lost only the end of its log stops once a
//! peer has seen more of it ([`super::link`]). Until then it counts, and one more failure can lose committed entries.

use raft::{RawNode, StateRole};

use crate::replication::{
    log::GroupLog,
    wire::{MessageKind, WireMessage},
};

/// Prepares Raft for a message that only a forgetful peer sends, or a forgetful node gets.
pub(super) fn received(node: &mut RawNode<GroupLog>, message: &mut WireMessage) {
    let raft = &mut node.raft;
    match message.kind {
        // The leader speaks of entries that this node once had. What there is now need not be the same log.
        MessageKind::Heartbeat if message.commit > raft.raft_log.last_index() => {
            message.commit = raft.raft_log.committed;
        }
        MessageKind::AppendResponse | MessageKind::HeartbeatResponse
            if raft.state == StateRole::Leader && message.term == raft.term =>
        {
            let Some(progress) = raft.mut_prs().get_mut(message.from.0) else { return };
            // A log that ends before what it has acknowledged is not the one that acknowledged it. Stale messages may
            // look like that; then the entries go out once more than they need to.
            let forgotten = match message.kind {
                MessageKind::AppendResponse => message.reject && message.reject_hint < progress.matched,
                _ => message.commit == 0 && progress.matched > 0 && progress.committed_index > 0,
            };
            if forgotten {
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
