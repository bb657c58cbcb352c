//! Ordered, exactly-once messages between the sessions of two nodes, for as long as both sessions last.
//!
//! Links may drop frames. So messages are numbered and resent until acknowledged, by the same mechanism as commands to
//! groups. Messages for an ended session are discarded, because the state that they refer to no longer exists.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    ChannelEvent, Inner, OPERATION_BYTES, bytes_of,
    pending::{Gathered, Pending},
};
use crate::{
    level,
    platform::{GroupId, NodeId, Platform, Sabotage},
    queue::Operation,
    replication::Frame,
    session::{Admission, Session, Sessions},
};

/// A message from one node's session to another's.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Letter {
    /// An operation on a transient queue hosted by the receiver.
    Ask { group: GroupId, operation: Operation },
    /// An event for one of the receiver's channels.
    Tell { channel: u64, event: ChannelEvent },
    /// The sender does not host the queue, or no longer does.
    Gone { group: GroupId },
    /// An operation that the receiver applies only if the queue belongs to `vhost`. Needs [`level::VHOST_IN_MAIL`].
    AskInVhost { group: GroupId, operation: Operation, vhost: String },
}

#[derive(Debug, Serialize, Deserialize)]
enum Parcel {
    /// Consecutive messages, numbered from `first`.
    Letters { from: Session, to: Session, first: u64, letters: Vec<Letter> },
    /// Session `by` acknowledges all messages of `from` up to `last`.
    Received { from: Session, by: Session, last: u64 },
    /// The destination session has ended.
    Over { session: Session },
}

#[derive(Default)]
pub(super) struct Mail {
    outgoing: BTreeMap<Session, Pending<Letter>>,
    incoming: Sessions,
}

impl Mail {
    /// Returns the bytes queued for `session` and not yet acknowledged.
    pub(super) fn bytes_to(&self, session: Session) -> usize {
        self.outgoing.get(&session).map_or(0, Pending::bytes)
    }
}

impl Letter {
    /// Converts the message to a form that a node at `peer_level` can decode. Returns `None` if the level is needed but
    /// unknown.
    fn for_level(&self, peer_level: Option<u32>) -> Option<Self> {
        match self {
            Self::AskInVhost { group, operation, .. } if peer_level? < level::VHOST_IN_MAIL => {
                Some(Self::Ask { group: *group, operation: operation.clone() })
            }
            letter => Some(letter.clone()),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Ask { operation, .. } | Self::AskInVhost { operation, .. } => bytes_of(operation),
            Self::Tell { event: ChannelEvent::Deliver { delivery, .. }, .. } => {
                OPERATION_BYTES + delivery.message.body.len() + delivery.message.properties.len()
            }
            Self::Tell { .. } | Self::Gone { .. } => OPERATION_BYTES,
        }
    }
}

impl<P: Platform> Inner<P> {
    pub(super) fn write_letter(&self, to: Session, letter: Letter) {
        let bytes = letter.bytes();
        let mut mail = self.mail.borrow_mut();
        let outgoing = mail.outgoing.entry(to).or_insert_with(|| Pending::new(self.config.resend_after));
        outgoing.push(letter, bytes);
        drop(mail);
        self.flush();
    }

    /// Sends queued peer messages, as far as the send window allows.
    pub(super) fn send_mail(&self) {
        let now = self.platform.now();
        let mut mail = self.mail.borrow_mut();
        for (&to, outgoing) in &mut mail.outgoing {
            for Gathered { first, operations, .. } in outgoing.gather(now) {
                // Before the first handshake with the node, the batch counts as lost and is resent later.
                let peer_level = self.links.level(to.node);
                let Some(letters) = operations.into_iter().map(|it| it.for_level(peer_level)).collect() else { break };
                self.post(to.node, &Parcel::Letters { from: self.session, to, first, letters });
            }
        }
    }

    /// Calls `rewind` on each session's outgoing queue, and schedules a flush if any call returns true.
    pub(super) fn send_mail_again(&self, lost: impl Fn(Session, &mut Pending<Letter>) -> bool) {
        let mut again = false;
        for (&to, outgoing) in &mut self.mail.borrow_mut().outgoing {
            again |= lost(to, outgoing);
        }
        if again {
            self.flush();
        }
    }

    pub(super) fn take_mail(&self, from: NodeId, parcel: &Bytes) {
        match postcard::from_bytes::<Parcel>(parcel) {
            Ok(Parcel::Letters { from: session, to, .. }) if to != self.session => {
                if session.node == from {
                    self.post(from, &Parcel::Over { session: to });
                }
            }
            Ok(Parcel::Letters { from: session, first, letters, .. }) if session.node == from => {
                let admission = self.mail.borrow_mut().incoming.admit(session, first, letters.len());
                let skip = match admission {
                    Admission::Apply { .. } if self.platform.sabotaged(Sabotage::MailTwice) => 0,
                    Admission::Apply { skip, .. } => skip,
                    // The sender will resend from the first missing message.
                    Admission::Gap { .. } => letters.len(),
                    Admission::Outdated => return,
                };
                for letter in letters.into_iter().skip(skip) {
                    self.read_letter(session, letter);
                }
                let last = self.mail.borrow().incoming.applied(session).unwrap_or(0);
                self.post(from, &Parcel::Received { from: session, by: self.session, last });
            }
            Ok(Parcel::Received { from: session, by, last }) if session == self.session => {
                if let Some(outgoing) = self.mail.borrow_mut().outgoing.get_mut(&by) {
                    outgoing.applied(last, self.platform.now());
                }
                self.applied.notify_waiters();
                self.flush();
            }
            Ok(Parcel::Over { session }) if session.node == from => self.end_session(session),
            Ok(_) => tracing::warn!(%from, "dropped a peer message with a mismatched session"),
            Err(error) => tracing::error!(%from, %error, "dropped a peer message that cannot be decoded"),
        }
    }

    /// Discards the outgoing messages and local state for a session that has ended.
    pub(super) fn end_session(&self, session: Session) {
        if session == self.session {
            tracing::warn!("this node was unreachable for too long: the cluster deleted its transient queues");
        }
        self.mail.borrow_mut().outgoing.remove(&session);
        self.forget_session(session);
        self.applied.notify_waiters();
    }

    fn read_letter(&self, from: Session, letter: Letter) {
        match letter {
            Letter::AskInVhost { group, operation, vhost } if self.is_outside(group, &vhost) => {
                self.refuse_outsider(group, from, &operation);
            }
            Letter::Ask { group, operation } | Letter::AskInVhost { group, operation, .. } => {
                if self.apply_here(group, from, operation).is_none() {
                    self.write_letter(from, Letter::Gone { group });
                }
            }
            Letter::Tell { channel, event } => self.hear(channel, event),
            Letter::Gone { group } => self.close_elsewhere(group, false),
        }
    }

    fn post(&self, to: NodeId, parcel: &Parcel) {
        let payload = postcard::to_stdvec(parcel).expect("plain structs in memory always encode").into();
        // A dropped frame is covered by a later resend.
        self.links.send(to, &Frame::Mail { payload });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_virtual_host_is_omitted_only_for_a_node_that_is_known_to_be_older() {
        let (group, operation) = (GroupId(7), Operation::Count { channel: 1 });
        let plain = Letter::Ask { group, operation: operation.clone() };
        let confined = Letter::AskInVhost { group, operation, vhost: "bank".to_owned() };
        assert_eq!(confined.for_level(Some(level::VHOST_IN_MAIL)), Some(confined.clone()));
        assert_eq!(confined.for_level(Some(level::VHOST_IN_MAIL - 1)), Some(plain.clone()));
        assert_eq!((confined.for_level(None), plain.for_level(None)), (None, Some(plain)));
    }
}
