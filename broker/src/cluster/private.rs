//! Private queues: server-named exclusive queues that are not recorded in the metadata.
//!
//! The name encodes the home node, so any node can publish to the queue. Only the owning connection may use it in other
//! ways. Declaring and deleting it therefore needs no communication between nodes, which suits reply queues. A private
//! queue is registered in the metadata before it is bound to an exchange.
//!
//! Only the home node knows the virtual host of such a queue. Other nodes send the client's virtual host with each
//! operation, and the home node compares the two.

use super::{ChannelEvent, Cluster, Inner, OPERATION_BYTES, channel_of, peer_messages::PeerMessage};
use crate::{
    level,
    platform::{GroupId, NodeId, Platform},
    queue::{Operation, Settle},
    routing::{FullName, Home, MetaOperation, QueueRecord, QueueSpec, split},
    session::Session,
};

/// The prefix of server-generated queue names.
pub(crate) const GENERATED_PREFIX: &str = "amq.gen-";
/// The prefix of direct reply-to queue names.
pub(crate) const REPLY_TO_PREFIX: &str = "amq.rabbitmq.reply-to.";

/// Builds a private queue's name from its session and number. The name is unique because incarnations are never reused.
fn name(prefix: &str, Session { node, incarnation }: Session, number: u32, separator: char) -> String {
    format!("{prefix}{:x}{separator}{incarnation:x}{separator}{number:x}", node.0)
}

/// Extracts the session and group from a private queue's name.
fn parse(name: &str) -> Option<(Session, GroupId)> {
    let place = name.strip_prefix(GENERATED_PREFIX).or_else(|| name.strip_prefix(REPLY_TO_PREFIX))?;
    let mut numbers = place.split(['-', '.']).map(|digits| u64::from_str_radix(digits, 16));
    let node = numbers.next()?.ok()?;
    let incarnation = numbers.next()?.ok()?;
    let number = numbers.next()?.ok()?;
    if numbers.next().is_some() {
        return None;
    }
    let session = Session { node: NodeId(node), incarnation };
    Some((session, GroupId::transient(session, u32::try_from(number).ok()?)))
}

/// Returns whether `name` has the form of a private queue's name.
pub(crate) fn is_private(name: &str) -> bool {
    parse(name).is_some()
}

impl<P: Platform> Cluster<P> {
    /// Generates a random name for a queue recorded in the metadata. The name must not encode a home node, or peers
    /// would treat the queue as private.
    pub(crate) fn shared_name(&self) -> String {
        format!("{GENERATED_PREFIX}{:016x}{:016x}", self.platform().random(), self.platform().random())
    }

    /// Generates a unique name for use with [`Self::declare_private`].
    pub(crate) fn private_name(&self, prefix: &str) -> String {
        // Prefer hyphens: topic patterns and permissions treat a dot as a word separator.
        let separator = if self.all_have(level::HYPHENS) { '-' } else { '.' };
        name(prefix, self.session(), self.next_number(), separator)
    }

    /// Makes an exclusive queue with a name from [`Self::private_name`].
    pub(crate) fn declare_private(&self, name: &FullName, spec: &QueueSpec, connection: u64) -> GroupId {
        let (_, group) = parse(name.name()).expect("it was generated");
        self.inner.create_local(group, name, spec, Some(connection));
        group
    }

    /// Looks up a private queue of this session by name.
    pub(crate) fn private_queue(&self, name: &FullName) -> Option<QueueRecord> {
        let (session, group) = parse(name.name())?;
        let transient = self.inner.transient.borrow();
        let (_, spec, connection) = transient.local_declaration(group).filter(|(key, ..)| *key == name.as_str())?;
        Some(QueueRecord { group, spec: spec.clone(), home: Home::Node { session, connection } })
    }

    /// Resolves a private queue's name to a group for [`Cluster::submit`].
    ///
    /// Returns `None` if the name is not private, and `Some(None)` if the queue is known not to exist. For another
    /// session's queue, a group is returned without checking that the queue still exists.
    ///
    /// The virtual host in `key` is ignored. The caller checks [`Self::is_in_other_vhost`], and uses a channel that is
    /// confined with [`Self::confine_channel`].
    pub(crate) fn private_group(&self, key: &str) -> Option<Option<GroupId>> {
        let name = split(key).1;
        let (session, group) = parse(name)?;
        if session == self.session() {
            let transient = self.inner.transient.borrow();
            return Some(transient.local_declaration(group).filter(|(key, ..)| split(key).1 == name).map(|_| group));
        }
        // A group id holds only the low bits of a session. A made-up name must not redirect the id of a real queue.
        let collides = |real: Session| real != session && GroupId::transient(real, 0) == GroupId::transient(session, 0);
        if self.meta().is_over(session) || self.meta().session_of(session.node).is_some_and(collides) {
            return Some(None);
        }
        self.inner.transient.borrow_mut().track_remote(group, session);
        Some(Some(group))
    }

    /// Returns whether the queue is hosted on this node and belongs to a virtual host other than `vhost`.
    pub(crate) fn is_in_other_vhost(&self, group: GroupId, vhost: &str) -> bool {
        group.is_transient() && self.inner.is_in_other_vhost(group, vhost)
    }

    /// Sends `vhost` with the channel's operations on transient queues of other nodes. The home node treats a queue of
    /// another virtual host as deleted.
    pub(crate) fn confine_channel(&self, channel: u64, vhost: &str) {
        self.inner.channels.borrow_mut().confine(channel, vhost);
    }

    /// Returns whether `group` is a transient queue not hosted on this node. Only its home node knows whether it still
    /// exists.
    pub(crate) fn is_remote(&self, group: GroupId) -> bool {
        group.is_transient() && self.inner.transient.borrow().local_state(group).is_none()
    }

    /// Returns whether `group` is a private queue whose home node has been unreachable for `node_lost_after`.
    pub(crate) fn is_unreachable(&self, group: GroupId) -> bool {
        let silent = |session: Session| self.inner.links.silence(session.node) >= self.inner.config.node_lost_after;
        self.inner.transient.borrow().session_of(group).is_some_and(silent) && self.meta().queue_of(group).is_none()
    }

    /// Registers a private queue of this session in the metadata, ahead of any metadata change submitted later.
    pub(crate) fn register(&self, name: &FullName, QueueRecord { group, spec, home }: QueueRecord) {
        if let Home::Node { connection, .. } = home
            && self.inner.transient.borrow_mut().register(group)
        {
            let declare = MetaOperation::DeclareTransient { name: name.to_string(), spec, group, connection };
            self.inner.meta.borrow_mut().pending.push(declare, OPERATION_BYTES);
            self.inner.flush();
        }
    }
}

impl<P: Platform> Inner<P> {
    /// See [`Cluster::is_in_other_vhost`].
    pub(super) fn is_in_other_vhost(&self, group: GroupId, vhost: &str) -> bool {
        let transient = self.transient.borrow();
        transient.local_declaration(group).is_some_and(|(key, ..)| !self.meta.borrow().state.belongs_to(key, vhost))
    }

    /// Answers an operation from another virtual host as if the queue were deleted. Only the operation's channel gets
    /// that answer, because other channels of the same session may be using the queue.
    pub(super) fn refuse_other_vhost(&self, group: GroupId, from: Session, operation: &Operation) {
        // Both nodes count the session's operations on the queue, so an operation without effect takes this number.
        self.apply_local(group, from, Operation::Settle { channel: 0, messages: Vec::new(), settle: Settle::Ack });
        if let Some(channel) = channel_of(operation) {
            self.queue_peer_message(from, PeerMessage::Event { channel, event: ChannelEvent::QueueDeleted { group } });
        }
    }

    /// Stops waiting for outcomes from the private queues of unreachable sessions. The queues are not deleted: their
    /// owners can keep using them if the node returns.
    pub(super) fn abandon_remote_operations(&self, silent: impl Fn(Session) -> bool) {
        let lost = self.transient.borrow().remote_matching(silent);
        let known = |group: &GroupId| self.meta.borrow().state.queue_of(*group).is_some();
        for group in lost.into_iter().filter(|group| !known(group)) {
            if self.transient.borrow_mut().stop_awaiting(group) {
                self.channels.borrow().send_to_users(group, &ChannelEvent::Unreachable { group });
                self.applied.notify_waiters();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_private_names_parse_to_a_session_and_group() {
        let session = Session { node: NodeId(3), incarnation: 1 << 40 };
        for (prefix, separator) in [(GENERATED_PREFIX, '-'), (GENERATED_PREFIX, '.'), (REPLY_TO_PREFIX, '-')] {
            assert_eq!(parse(&name(prefix, session, 77, separator)), Some((session, GroupId::transient(session, 77))));
        }
        for other in [
            "amq.gen-1.2",
            "amq.gen-6843445ed94af06a6061afd60c6ae596",
            "amq.gen-1.2.3.4",
            "amq.gen-JzTY20BRgKO-HjmUJj0wLg",
            "orders",
            "amq.gen-1.2.1ffffffff",
        ] {
            assert_eq!(parse(other), None);
        }
    }
}
