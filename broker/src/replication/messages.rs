//! Reports or omits outgoing acknowledgements, and buffers messages for groups that are not open yet.

use std::collections::BTreeMap;

use raft::eraftpb::{Message, MessageType};

use crate::{
    platform::{GroupId, LogIndex, NodeId, Observation, Platform, Term},
    replication::{group::Group, wire::WireMessage},
};

/// Reports a vote or append acknowledgement to observers, just before the message is sent.
pub(crate) fn report_vote_or_ack<P: Platform>(platform: &P, group: &mut Group, message: &Message) {
    let id = group.id;
    let term = Term(message.term);
    match message.msg_type {
        MessageType::MsgRequestVoteResponse if !message.reject => {
            platform.observe(Observation::VoteGranted { group: id, term, candidate: NodeId(message.to) });
        }
        MessageType::MsgRequestVote if group.own_vote_reported != message.term => {
            group.own_vote_reported = message.term;
            platform.observe(Observation::VoteGranted { group: id, term, candidate: NodeId(message.from) });
        }
        // Index 0 acknowledges nothing: it is how a node answers a leader of an earlier term.
        MessageType::MsgAppendResponse if !message.reject && message.index > 0 => {
            let index = LogIndex(message.index);
            platform.observe(Observation::AppendAcknowledged { group: id, term, index });
        }
        _ => {}
    }
}

/// Passes `message` to Raft, and omits the response to an append that only advanced the commit index.
///
/// The follower has acknowledged those entries before. If that acknowledgement was lost, the leader sends another
/// append after the next heartbeat. That append advances nothing, so it gets a response.
pub(super) fn step_quietly(group: &mut Group, message: Message) -> raft::Result<()> {
    let raft = &group.node.raft;
    let is_empty_append = message.msg_type == MessageType::MsgAppend && message.entries.is_empty();
    let may_omit = is_empty_append && message.log_term == raft.term && group.probation.is_none();
    let committed = raft.raft_log.committed;
    let queued = raft.msgs.len();
    group.node.step(message)?;
    if may_omit && group.node.raft.raft_log.committed > committed {
        group.node.raft.msgs.truncate(queued);
    }
    Ok(())
}

/// Limits on buffered messages: the number of groups, the messages per group, and the total bytes.
const EARLY_GROUPS_MAX: usize = 16_384;
const EARLY_MESSAGES_MAX: usize = 16;
const EARLY_BYTES_MAX: usize = 16 << 20;

/// A bounded buffer of messages for groups that this node has not opened yet.
///
/// A new queue's first candidate may request votes before the other voters know of the queue. Buffering the requests
/// avoids an election timeout. Dropping them is safe.
#[derive(Default)]
pub(crate) struct EarlyMessages {
    groups: BTreeMap<GroupId, Vec<(NodeId, WireMessage)>>,
    bytes: usize,
}

impl EarlyMessages {
    pub(crate) fn push(&mut self, from: NodeId, group: GroupId, message: WireMessage) {
        let messages = self.groups.entry(group).or_default();
        if messages.len() < EARLY_MESSAGES_MAX {
            self.bytes += message.bytes();
            messages.push((from, message));
        }
        // Evict the lowest group id first. Ids increase, so it most likely belongs to a deleted queue.
        while self.groups.len() > EARLY_GROUPS_MAX || self.bytes > EARLY_BYTES_MAX {
            let Some((_, messages)) = self.groups.pop_first() else { break };
            self.release_bytes(&messages);
        }
    }

    pub(crate) fn take(&mut self, group: GroupId) -> Vec<(NodeId, WireMessage)> {
        let messages = self.groups.remove(&group).unwrap_or_default();
        self.release_bytes(&messages);
        messages
    }

    pub(crate) fn forget(&mut self, group: GroupId) {
        self.take(group);
    }

    fn release_bytes(&mut self, messages: &[(NodeId, WireMessage)]) {
        self.bytes -= messages.iter().map(|(_, message)| message.bytes()).sum::<usize>();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raft::eraftpb::{Entry, Message, MessageType};

    use super::*;

    const SMALL: Bytes = Bytes::from_static(b"0123456789");

    /// An append with one entry.
    fn append(data: &Bytes) -> WireMessage {
        let entry = Entry { index: 1, term: 1, data: data.clone(), ..Default::default() };
        let mut message = Message { msg_type: MessageType::MsgAppend, from: 2, to: 1, term: 1, ..Default::default() };
        message.set_entries(vec![entry].into());
        WireMessage::from_raft(message).expect("an append leaves the node")
    }

    #[test]
    fn early_messages_are_returned_once_when_their_group_opens() {
        let mut early = EarlyMessages::default();
        for group in [7, 8] {
            for _ in 0..2 {
                early.push(NodeId(2), GroupId(group), append(&SMALL));
            }
        }
        assert_eq!(early.take(GroupId(7)).len(), 2);
        assert_eq!(early.take(GroupId(7)).len(), 0);
        early.forget(GroupId(8));
        assert_eq!(early.bytes, 0);
    }

    #[test]
    fn messages_for_groups_that_never_open_use_bounded_memory() {
        let large = Bytes::from(vec![0; 3 << 20]);
        let mut early = EarlyMessages::default();
        for group in 10..200 {
            for _ in 0..EARLY_MESSAGES_MAX {
                early.push(NodeId(2), GroupId(group), append(&large));
                assert!(early.bytes <= EARLY_BYTES_MAX);
            }
        }
        let kept: Vec<usize> = early.groups.values().flatten().map(|(_, message)| message.bytes()).collect();
        assert_eq!(kept.iter().sum::<usize>(), early.bytes);
        // The buffer still accepts messages for a new group.
        early.push(NodeId(2), GroupId(300), append(&SMALL));
        assert_eq!(early.take(GroupId(300)).len(), 1);
    }
}
