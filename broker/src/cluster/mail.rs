//! Letters between the sessions of two nodes: in order, each exactly once, for as long as both sessions last.
//!
//! Links drop what they cannot send. So letters are numbered and sent again until the other end says that it has them,
//! with the means that commands to groups have. What a session had to say to one that is over is dropped: nothing is
//! left there that it could concern.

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

/// What one session has to say to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Letter {
    /// An operation on a queue that lives with the receiver.
    Ask { group: GroupId, operation: Operation },
    /// What a channel of the receiver is to hear.
    Tell { channel: u64, event: ChannelEvent },
    /// The queue does not live with the sender (any more).
    Gone { group: GroupId },
    /// An operation that the receiver applies only if the queue belongs to `vhost`. Needs [`level::VHOST_IN_MAIL`].
    AskInVhost { group: GroupId, operation: Operation, vhost: String },
}

#[derive(Debug, Serialize, Deserialize)]
enum Parcel {
    /// Consecutive letters, numbered from `first`.
    Letters { from: Session, to: Session, first: u64, letters: Vec<Letter> },
    /// `by` has all letters of `from` up to `last`.
    Received { from: Session, by: Session, last: u64 },
    /// The session that the letters were for is over.
    Over { session: Session },
}

#[derive(Default)]
pub(super) struct Mail {
    outgoing: BTreeMap<Session, Pending<Letter>>,
    incoming: Sessions,
}

impl Mail {
    /// Bytes on their way to `session`.
    pub(super) fn bytes_to(&self, session: Session) -> usize {
        self.outgoing.get(&session).map_or(0, Pending::bytes)
    }
}

impl Letter {
    /// The letter in the form that a node of `peer_level` decodes. `None` if that depends on a level that is unknown.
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

    /// Sends what waits, as far as the window allows.
    pub(super) fn send_mail(&self) {
        let now = self.platform.now();
        let mut mail = self.mail.borrow_mut();
        for (&to, outgoing) in &mut mail.outgoing {
            for Gathered { first, operations, .. } in outgoing.gather(now) {
                // Before the first handshake with the node, the parcel counts as lost and is sent again later.
                let peer_level = self.links.level(to.node);
                let Some(letters) = operations.into_iter().map(|it| it.for_level(peer_level)).collect() else { break };
                self.post(to.node, &Parcel::Letters { from: self.session, to, first, letters });
            }
        }
    }

    /// Sends everything again that `lost` picks.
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
                    // What is missing comes again.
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
            Ok(_) => tracing::warn!(%from, "dropped mail that contradicts itself"),
            Err(error) => tracing::error!(%from, %error, "dropped mail that does not decode"),
        }
    }

    /// Nothing more will come from that session, nor reach it.
    pub(super) fn end_session(&self, session: Session) {
        if session == self.session {
            tracing::warn!("this node was silent for too long: the queues that lived here are gone");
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
        // What is dropped here is sent again.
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
