//! Ordered, exactly-once messages between the sessions of two nodes, for as long as both sessions last.
//!
//! Links may drop frames. So messages are numbered and resent until acknowledged, by the same mechanism as commands to
//! groups. Messages for an ended session are discarded, because the state that they refer to no longer exists.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    ChannelEvent, Inner, OPERATION_BYTES, bytes_of,
    pending::{OperationBatch, Pending},
};
use crate::{
    level,
    platform::{GroupId, NodeId, Platform},
    queue::Operation,
    replication::Frame,
    session::{Admission, Session, Sessions},
};

/// A message from one node's session to another's.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum PeerMessage {
    /// An operation on a transient queue hosted by the receiver.
    Ask { group: GroupId, operation: Operation },
    /// An event for one of the receiver's channels.
    Event { channel: u64, event: ChannelEvent },
    /// The sender does not host the queue, or no longer does.
    Gone { group: GroupId },
    /// An operation that the receiver applies only if the queue belongs to `vhost`. Needs
    /// [`level::VHOST_IN_REMOTE_OPERATIONS`].
    AskInVhost { group: GroupId, operation: Operation, vhost: String },
}

#[derive(Debug, Serialize, Deserialize)]
enum PeerBatch {
    /// Consecutive messages, numbered from `first`.
    Letters { from: Session, to: Session, first: u64, letters: Vec<PeerMessage> },
    /// Session `by` acknowledges all messages of `from` up to `last`.
    Received { from: Session, by: Session, last: u64 },
    /// The destination session has ended.
    Over { session: Session },
}

#[derive(Default)]
pub(super) struct Mailbox {
    outgoing: BTreeMap<Session, Pending<PeerMessage>>,
    incoming: Sessions,
}

impl Mailbox {
    pub(super) fn has_unacknowledged(&self) -> bool {
        self.outgoing.values().any(|pending| pending.bytes() > 0)
    }

    /// Returns the bytes queued for `session` and not yet acknowledged.
    pub(super) fn bytes_to(&self, session: Session) -> usize {
        self.outgoing.get(&session).map_or(0, Pending::bytes)
    }
}

impl PeerMessage {
    /// Converts the message to a form that a node at `peer_level` can decode. Returns `None` if the level is needed but
    /// unknown.
    fn for_level(&self, peer_level: Option<u32>) -> Option<Self> {
        match self {
            Self::AskInVhost { group, operation, .. } if peer_level? < level::VHOST_IN_REMOTE_OPERATIONS => {
                Some(Self::Ask { group: *group, operation: operation.clone() })
            }
            message => Some(message.clone()),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Ask { operation, .. } | Self::AskInVhost { operation, .. } => bytes_of(operation),
            Self::Event { event: ChannelEvent::Deliver { delivery, .. }, .. } => {
                OPERATION_BYTES + delivery.message.body.len() + delivery.message.properties.len()
            }
            Self::Event { .. } | Self::Gone { .. } => OPERATION_BYTES,
        }
    }
}

impl<P: Platform> Inner<P> {
    pub(super) fn queue_peer_message(&self, to: Session, message: PeerMessage) {
        let bytes = message.bytes();
        let mut mail = self.mailbox.borrow_mut();
        let outgoing = mail.outgoing.entry(to).or_insert_with(|| Pending::new(self.config.resend_after));
        outgoing.push(message, bytes);
        drop(mail);
        self.flush();
    }

    /// Sends queued peer messages, as far as the send window allows.
    pub(super) fn send_peer_messages(&self) {
        let now = self.platform.now();
        let mut mail = self.mailbox.borrow_mut();
        for (&to, outgoing) in &mut mail.outgoing {
            for OperationBatch { first, operations, .. } in outgoing.next_batches(now) {
                // Before the first handshake with the node, the batch counts as lost and is resent later.
                let peer_level = self.links.level(to.node);
                let Some(letters) = operations.into_iter().map(|it| it.for_level(peer_level)).collect() else { break };
                self.send_peer_batch(to.node, &PeerBatch::Letters { from: self.session, to, first, letters });
            }
        }
    }

    /// Calls `rewind` on each session's outgoing queue, and schedules a flush if any call returns true.
    pub(super) fn resend_peer_messages(&self, rewind: impl Fn(Session, &mut Pending<PeerMessage>) -> bool) {
        let mut again = false;
        for (&to, outgoing) in &mut self.mailbox.borrow_mut().outgoing {
            again |= rewind(to, outgoing);
        }
        if again {
            self.flush();
        }
    }

    pub(super) fn receive_peer_batch(&self, from: NodeId, batch: &Bytes) {
        match postcard::from_bytes::<PeerBatch>(batch) {
            Ok(PeerBatch::Letters { from: session, to, .. }) if to != self.session => {
                if session.node == from {
                    self.send_peer_batch(from, &PeerBatch::Over { session: to });
                }
            }
            Ok(PeerBatch::Letters { from: session, first, letters, .. }) if session.node == from => {
                let admission = self.mailbox.borrow_mut().incoming.admit(session, first, letters.len());
                let skip = match admission {
                    Admission::Apply { skip, .. } => planted!(self.platform, skip, MailTwice => 0),
                    // The sender will resend from the first missing message.
                    Admission::Gap { .. } => letters.len(),
                    Admission::Outdated => return,
                };
                for message in letters.into_iter().skip(skip) {
                    self.handle_peer_message(session, message);
                }
                let last = self.mailbox.borrow().incoming.applied(session).unwrap_or(0);
                self.send_peer_batch(from, &PeerBatch::Received { from: session, by: self.session, last });
            }
            Ok(PeerBatch::Received { from: session, by, last }) if session == self.session => {
                if let Some(outgoing) = self.mailbox.borrow_mut().outgoing.get_mut(&by) {
                    outgoing.mark_applied(last, self.platform.now());
                }
                self.applied.notify_waiters();
                self.flush();
            }
            Ok(PeerBatch::Over { session }) if session.node == from => self.end_session(session),
            Ok(_) => tracing::warn!(%from, "dropped a peer message with a mismatched session"),
            Err(error) => tracing::error!(%from, %error, "dropped a peer message that cannot be decoded"),
        }
    }

    /// Discards the outgoing messages and local state for a session that has ended.
    pub(super) fn end_session(&self, session: Session) {
        if session == self.session {
            tracing::warn!("this node was unreachable for too long: the cluster deleted its transient queues");
        }
        self.mailbox.borrow_mut().outgoing.remove(&session);
        self.forget_session(session);
        self.applied.notify_waiters();
    }

    fn handle_peer_message(&self, from: Session, message: PeerMessage) {
        match message {
            PeerMessage::AskInVhost { group, operation, vhost } if self.is_in_other_vhost(group, &vhost) => {
                self.refuse_other_vhost(group, from, &operation);
            }
            PeerMessage::Ask { group, operation } | PeerMessage::AskInVhost { group, operation, .. } => {
                if self.apply_local(group, from, operation).is_none() {
                    self.queue_peer_message(from, PeerMessage::Gone { group });
                }
            }
            PeerMessage::Event { channel, event } => self.on_remote_event(channel, event),
            PeerMessage::Gone { group } => self.close_remote(group, false),
        }
    }

    fn send_peer_batch(&self, to: NodeId, batch: &PeerBatch) {
        let payload = postcard::to_stdvec(batch).expect("plain structs in memory always encode").into();
        // A dropped frame is covered by a later resend.
        self.links.send(to, &Frame::Mail { payload });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_virtual_host_is_omitted_only_for_a_node_that_is_known_to_be_older() {
        let group = GroupId(7);
        let operation = Operation::Count { channel: 1 };
        let plain = PeerMessage::Ask { group, operation: operation.clone() };
        let confined = PeerMessage::AskInVhost { group, operation, vhost: "bank".to_owned() };
        assert_eq!(confined.for_level(Some(level::VHOST_IN_REMOTE_OPERATIONS)), Some(confined.clone()));
        assert_eq!(confined.for_level(Some(level::VHOST_IN_REMOTE_OPERATIONS - 1)), Some(plain.clone()));
        assert_eq!((confined.for_level(None), plain.for_level(None)), (None, Some(plain)));
    }
}
