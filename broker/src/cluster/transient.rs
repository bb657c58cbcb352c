//! Transient queues: non-durable or exclusive queues, which exist on one node and have no log.
//!
//! They use the same state machine as replicated queues, but apply each operation immediately. Their names are in the
//! metadata, so every node can route to them. Other nodes send operations and receive results as [peer
//! messages](super::peer_messages).
//!
//! A queue is created before its name is published, so a request for an unknown queue means that it was deleted. A
//! queue is deleted when its session ends or the metadata expires the session.

use std::{collections::BTreeMap, time::Duration};

use super::{
    ChannelEvent, Inner, LocalQueue, OPERATION_BYTES, QueueStatus, Traffic, channel_of, peer_messages::PeerMessage,
    policies::rules_match, queue_numbers::QueueNumbers,
};
use crate::{
    planted::EnabledBug,
    platform::{GroupId, Platform},
    queue::{Command, Effect, Operation, QueueState, Rules},
    routing::{Arguments, MatchBudget, MetaOperation, Policies, QueueSpec, split},
    session::Session,
};

#[derive(Default)]
pub(super) struct TransientQueues {
    numbers: QueueNumbers,
    local: BTreeMap<GroupId, HostedQueue>,
    /// Deleted queues that are kept until their dead letters have been forwarded.
    deleted: BTreeMap<GroupId, HostedQueue>,
    /// Queues hosted by other sessions that this session has used.
    remote: BTreeMap<GroupId, RemoteQueue>,
}

struct HostedQueue {
    /// The queue's full name, including its virtual host.
    name: String,
    spec: QueueSpec,
    state: QueueState,
    traffic: Traffic,
    /// The owning connection, if the queue is exclusive.
    connection: Option<u64>,
    /// Whether the queue has been submitted to the metadata.
    registered: bool,
    /// The hash of the policy set last applied to the queue.
    policy_hash: u64,
}

pub(super) struct RemoteQueue {
    session: Session,
    /// The sequence of the last operation submitted. `answered` is the last sequence with a known outcome.
    submitted: u64,
    answered: u64,
}

/// The arguments of the queue with the key `name` under `policies`. No policy applies to a direct reply-to queue.
fn arguments_in_force(policies: &Policies, name: &str, spec: &QueueSpec) -> Arguments {
    match split(name) {
        (_, name) if name.starts_with(super::REPLY_TO_PREFIX) => spec.arguments.clone(),
        (vhost, name) => policies.in_force(vhost, name, &spec.arguments),
    }
}

impl TransientQueues {
    /// Returns the earliest expiry in a local queue, in milliseconds of wall time.
    pub(super) fn next_expiry(&self) -> Option<u64> {
        self.local.values().filter_map(|queue| queue.state.due_at()).min()
    }

    /// Returns the local queues whose state matches `wanted`.
    pub(super) fn local_matching(&self, wanted: impl Fn(&QueueState) -> bool) -> Vec<GroupId> {
        self.local.iter().filter(|(_, queue)| wanted(&queue.state)).map(|(group, _)| *group).collect()
    }

    /// Returns the local queues whose rules no longer match the policies, with their new arguments. Stops when `budget`
    /// is spent.
    pub(super) fn take_policy_changes(
        &mut self,
        policies: &Policies,
        budget: &MatchBudget,
    ) -> Vec<(GroupId, Arguments)> {
        let mut changed = Vec::new();
        for (&group, queue) in self.local.iter_mut().filter(|(_, queue)| queue.policy_hash != policies.hash()) {
            if budget.is_spent() {
                break;
            }
            queue.policy_hash = policies.hash();
            let arguments = arguments_in_force(policies, &queue.name, &queue.spec);
            if !rules_match(&queue.state, &arguments) {
                changed.push((group, arguments));
            }
        }
        changed
    }

    /// The bytes of messages in the queues of this node.
    pub(super) fn local_bytes(&self) -> u64 {
        self.local.values().chain(self.deleted.values()).map(|queue| queue.state.bytes_in_memory()).sum()
    }

    /// Returns the status of every transient queue on this node.
    pub(super) fn local_queues(&self) -> Vec<LocalQueue> {
        let local = |queue: &HostedQueue| LocalQueue {
            name: queue.name.clone(),
            spec: queue.spec.clone(),
            status: QueueStatus::of(&queue.state, queue.traffic),
        };
        self.local.values().map(local).collect()
    }

    /// Returns the name and state of a local queue.
    pub(super) fn local_state(&self, group: GroupId) -> Option<(String, &QueueState)> {
        self.local.get(&group).map(|queue| (queue.name.clone(), &queue.state))
    }

    /// Returns the local queues that have dead letters to forward, including deleted queues.
    pub(super) fn with_dead_letters(&self) -> impl Iterator<Item = (GroupId, String, &QueueState)> {
        let all = self.local.iter().chain(&self.deleted).filter(|(_, queue)| queue.state.has_dead_letters());
        all.map(|(group, queue)| (*group, queue.name.clone(), &queue.state))
    }

    /// Like [`Self::local_state`], but also finds a deleted queue that still has dead letters.
    pub(super) fn local_or_deleted_state(&self, group: GroupId) -> Option<(String, &QueueState)> {
        self.local_state(group).or_else(|| self.deleted.get(&group).map(|queue| (queue.name.clone(), &queue.state)))
    }

    /// Returns the number for the next queue. `draw` must return an unpredictable value.
    pub(super) fn next_number(&mut self, draw: impl FnOnce() -> u64) -> u32 {
        self.numbers.next(draw)
    }

    /// Returns a local queue's full name, declaration and owning connection.
    pub(super) fn local_declaration(&self, group: GroupId) -> Option<(&str, &QueueSpec, Option<u64>)> {
        self.local.get(&group).map(|queue| (queue.name.as_str(), &queue.spec, queue.connection))
    }

    /// Marks the queue as registered in the metadata. Returns true if it was not registered before.
    pub(super) fn register(&mut self, group: GroupId) -> bool {
        self.local.get_mut(&group).is_some_and(|queue| !std::mem::replace(&mut queue.registered, true))
    }

    /// Records that `session` hosts the queue, and returns the queue's tracking entry.
    pub(super) fn track_remote(&mut self, group: GroupId, session: Session) -> &mut RemoteQueue {
        self.remote.entry(group).or_insert(RemoteQueue { session, submitted: 0, answered: 0 })
    }

    /// Returns the known remote queues whose session matches `wanted`.
    pub(super) fn remote_matching(&self, wanted: impl Fn(Session) -> bool) -> Vec<GroupId> {
        self.remote.iter().filter(|(_, queue)| wanted(queue.session)).map(|(group, _)| *group).collect()
    }

    /// Returns the session that hosts a remote queue.
    pub(super) fn session_of(&self, group: GroupId) -> Option<Session> {
        self.remote.get(&group).map(|queue| queue.session)
    }

    /// Stops waiting for a remote queue's outcomes, and returns whether any were outstanding. Sequence numbers are
    /// kept, so that they stay in step with the home node.
    pub(super) fn stop_awaiting(&mut self, group: GroupId) -> bool {
        self.remote
            .get_mut(&group)
            .is_some_and(|queue| std::mem::replace(&mut queue.answered, queue.submitted) < queue.submitted)
    }

    /// Whether the outcome of an operation is still to come.
    pub(super) fn awaits(&self, group: GroupId, sequence: u64) -> bool {
        self.remote.get(&group).is_some_and(|queue| queue.answered < sequence)
    }
}

/// The close reason for clients whose transient queues were deleted while their node was unreachable.
const QUEUES_LOST_REASON: &str =
    "this node was out of touch with its cluster, which has given up the queues that lived here";

impl<P: Platform> Inner<P> {
    /// Creates a transient queue on this node without registering it in the metadata.
    pub(super) fn create_local(&self, group: GroupId, name: &str, spec: &QueueSpec, connection: Option<u64>) {
        self.platform.report_next_work(|| Duration::ZERO);
        let (rules, policy_hash) = {
            let meta = &self.meta.borrow().state;
            let arguments = arguments_in_force(meta.policies(), name, spec);
            (Rules::from(spec).with_arguments(&arguments), meta.policies().hash())
        };
        let queue = HostedQueue {
            name: name.to_owned(),
            spec: spec.clone(),
            state: QueueState::following(rules),
            traffic: Traffic::default(),
            connection,
            registered: false,
            policy_hash,
        };
        self.transient.borrow_mut().local.insert(group, queue);
    }

    /// Submits an operation to a local or remote transient queue. Returns its sequence, or `None` if the queue does not
    /// exist.
    pub(super) fn submit_transient(&self, group: GroupId, operation: Operation) -> Option<u64> {
        if self.transient.borrow().local.contains_key(&group) {
            return self.apply_local(group, self.session, operation);
        }
        if matches!(operation, Operation::Bury { .. }) {
            let queue = self.transient.borrow_mut().deleted.remove(&group)?;
            return Some(self.apply_to_deleted(group, queue, operation));
        }
        let known = self.meta.borrow().state.queue_of(group).and_then(|(_, queue)| queue.session());
        let mut transient = self.transient.borrow_mut();
        let session = transient.session_of(group).or(known).filter(|session| *session != self.session)?;
        let queue = transient.track_remote(group, session);
        queue.submitted += 1;
        let sequence = queue.submitted;
        drop(transient);
        let vhost = channel_of(&operation).and_then(|channel| self.channels.borrow().vhost(channel).map(str::to_owned));
        let message = match vhost {
            Some(vhost) => PeerMessage::AskInVhost { group, operation, vhost },
            None => PeerMessage::Ask { group, operation },
        };
        self.queue_peer_message(session, message);
        Some(sequence)
    }

    /// Applies an operation of `session` to a local queue. Returns its sequence, or `None` if the queue does not exist.
    pub(super) fn apply_local(&self, group: GroupId, session: Session, operation: Operation) -> Option<u64> {
        self.platform.report_next_work(|| Duration::ZERO);
        let (first, effects, ended) = {
            let mut transient = self.transient.borrow_mut();
            let HostedQueue { state, traffic, .. } = transient.local.get_mut(&group)?;
            let before = state.number_last();
            let bytes = state.bytes_in_memory();
            let first = state.applied(session).unwrap_or(0) + 1;
            let now = Some(self.wall_millis());
            let bug = EnabledBug::in_queues(&self.platform);
            let effects = state.apply_at(now, bug, Command { session, first, operations: vec![operation] });
            traffic.count(state.number_last() - before, &effects);
            if self.update_memory(bytes, state.bytes_in_memory()) {
                self.applied.notify_waiters();
            }
            if state.has_dead_letters() {
                self.dead_letters_ready.notify_waiters();
            }
            (first, effects, state.has_ended() && !state.has_dead_letters())
        };
        for effect in effects {
            self.send_effect(group, effect);
        }
        if ended {
            self.delete_local(group);
        }
        Some(first)
    }

    /// Returns the wall-clock time in milliseconds, used for expiry in the queues that this node hosts or leads.
    pub(super) fn wall_millis(&self) -> u64 {
        u64::try_from(self.platform.wall().as_millis()).unwrap_or(u64::MAX)
    }

    /// Sends an effect to the channel that it concerns, on this node or another.
    fn send_effect(&self, group: GroupId, effect: Effect) {
        let (session, channel, event) = match effect {
            Effect::Outcome { session, sequence, channel, outcome } => {
                (session, channel, ChannelEvent::Outcome { group, sequence, outcome })
            }
            Effect::Deliver { to, delivery } => {
                let event = ChannelEvent::Deliver { group, consumer: to.consumer, delivery };
                (to.channel.session, to.channel.channel, event)
            }
            Effect::Revoked { channel } => (channel.session, channel.channel, ChannelEvent::Revoked { group }),
            Effect::Attached { .. }
            | Effect::Detached { .. }
            | Effect::Assigned { .. }
            | Effect::Settled { .. }
            | Effect::SettledAll { .. }
            | Effect::GivenUp { .. }
            | Effect::Ranked { .. }
            | Effect::Requeued { .. }
            | Effect::Unseen { .. }
            | Effect::Limited { .. }
            | Effect::Ended => return,
        };
        if session == self.session {
            self.channels.borrow().send(channel, event);
        } else {
            self.queue_peer_message(session, PeerMessage::Event { channel, event });
        }
    }

    /// Passes an event from a remote queue to a local channel.
    pub(super) fn on_remote_event(&self, channel: u64, event: ChannelEvent) {
        if let ChannelEvent::Outcome { group, sequence, .. } = event
            && let Some(queue) = self.transient.borrow_mut().remote.get_mut(&group)
        {
            queue.answered = queue.answered.max(sequence);
        }
        self.applied.notify_waiters();
        self.channels.borrow().send(channel, event);
    }

    /// Deletes a local queue and removes its name from the metadata.
    pub(super) fn delete_local(&self, group: GroupId) {
        if let Some(name) = self.close_local(group) {
            self.meta.borrow_mut().pending.push(MetaOperation::DeleteQueue { name, group }, OPERATION_BYTES);
            self.flush();
        }
    }

    /// Deletes the exclusive queues of `connection`. Returns whether any was registered in the metadata.
    pub(super) fn end_exclusive(&self, connection: u64) -> bool {
        let transient = self.transient.borrow();
        let owned = transient.local.iter().filter(|(_, queue)| queue.connection == Some(connection));
        let groups: Vec<(GroupId, bool)> = owned.map(|(group, queue)| (*group, queue.registered)).collect();
        drop(transient);
        groups.iter().for_each(|(group, _)| self.delete_local(*group));
        groups.iter().any(|(_, registered)| *registered)
    }

    /// Closes a transient queue that is no longer in the metadata.
    pub(super) fn close_transient(&self, group: GroupId, lost: bool) {
        let here = self.transient.borrow().local.get(&group).map(|queue| queue.connection);
        if let Some(owner) = here.filter(|_| lost) {
            planted!(self.platform, {}, OwnerUntold => return);
            // Close the connections, or the clients would wait indefinitely. Few handle `basic.cancel`, but most
            // reconnect and redeclare the queue.
            self.clients.close_users(owner, group, QUEUES_LOST_REASON);
        }
        self.close_local(group);
        self.close_remote(group, lost);
    }

    /// Drops a local queue and notifies its users. Returns its name if it was registered in the metadata.
    fn close_local(&self, group: GroupId) -> Option<String> {
        let queue = self.transient.borrow_mut().local.remove(&group)?;
        self.applied.notify_waiters();
        self.channels.borrow_mut().on_queue_removed(group, false);
        for (session, _) in queue.state.sessions().iter().filter(|(session, _)| *session != self.session) {
            self.queue_peer_message(session, PeerMessage::Gone { group });
        }
        let name = queue.registered.then(|| queue.name.clone());
        if queue.state.has_dead_letters() {
            self.apply_to_deleted(group, queue, Operation::Purge { channel: 0 });
        } else {
            self.update_memory(queue.state.bytes_in_memory(), 0);
        }
        name
    }

    /// Applies an operation to a deleted queue, discards the effects and returns the sequence. The queue is kept while
    /// it has dead letters.
    fn apply_to_deleted(&self, group: GroupId, mut queue: HostedQueue, operation: Operation) -> u64 {
        let session = self.session;
        let before = queue.state.bytes_in_memory();
        let first = queue.state.applied(session).unwrap_or(0) + 1;
        let bug = EnabledBug::in_queues(&self.platform);
        queue.state.apply_at(None, bug, Command { session, first, operations: vec![operation] });
        let kept = Some(queue).filter(|queue| queue.state.has_dead_letters());
        self.update_memory(before, kept.as_ref().map_or(0, |queue| queue.state.bytes_in_memory()));
        self.transient.borrow_mut().deleted.extend(kept.map(|queue| (group, queue)));
        self.applied.notify_waiters();
        first
    }

    /// Notifies local channels that a remote queue was deleted, or `lost` with its node.
    pub(super) fn close_remote(&self, group: GroupId, lost: bool) {
        self.transient.borrow_mut().remote.remove(&group);
        self.channels.borrow_mut().on_queue_removed(group, lost);
        self.applied.notify_waiters();
    }

    /// Cleans up after an ended session: closes its queues and requeues its clients' unacked messages in local queues.
    pub(super) fn forget_session(&self, session: Session) {
        let gone = self.transient.borrow().remote_matching(|of| of == session);
        gone.into_iter().for_each(|group| self.close_remote(group, true));
        self.revoke_sessions(|holder| holder == session);
    }

    /// Requeues the unacked messages in local queues of every session that matches `lost`.
    pub(super) fn revoke_sessions(&self, lost: impl Fn(Session) -> bool) {
        let mut found: Vec<(GroupId, Session)> = Vec::new();
        for (&group, queue) in &self.transient.borrow().local {
            let sessions = queue.state.sessions().iter().map(|(session, _)| session);
            let holders = sessions.filter(|session| lost(*session) && queue.state.holds_for(*session));
            found.extend(holders.map(|session| (group, session)));
        }
        for (group, lost) in found {
            self.apply_local(group, self.session, Operation::GiveUp { lost });
        }
    }

    /// Submits an operation to a transient queue and returns its sequence. If the queue does not exist, notifies the
    /// channel and returns 0.
    pub(super) fn submit_transient_or_notify(&self, group: GroupId, operation: Operation) -> u64 {
        let channel = channel_of(&operation);
        if let Some(channel) = channel {
            self.channels.borrow_mut().record_use(channel, group);
        }
        let submitted = self.submit_transient(group, operation);
        if submitted.is_none()
            && let Some(channel) = channel
        {
            self.channels.borrow().send(channel, ChannelEvent::QueueDeleted { group });
        }
        submitted.unwrap_or(0)
    }
}
