//! Transient queues: non-durable or exclusive queues, which exist on one node and have no log.
//!
//! They use the same state machine as replicated queues, but apply each operation immediately. Their names are in the
//! metadata, so every node can route to them. Other nodes send operations and receive results as [peer
//! messages](super::peer_messages).
//!
//! A queue is created before its name is published, so a request for an unknown queue means that it was deleted. A
//! queue is deleted when its session ends or the metadata expires the session.

use std::collections::BTreeMap;

use super::{
    ChannelEvent, Inner, LocalQueue, OPERATION_BYTES, QueueStatus, Traffic, channel_of, mail::Letter, numbers::Numbers,
    policies::goes_by,
};
use crate::{
    platform::{GroupId, Platform, Sabotage},
    queue::{Command, Effect, Operation, QueueState, Rules},
    routing::{Arguments, MatchBudget, MetaOperation, Policies, QueueSpec, split},
    session::Session,
};

#[derive(Default)]
pub(super) struct Transient {
    numbers: Numbers,
    here: BTreeMap<GroupId, Here>,
    /// Deleted queues that are kept until their dead letters have been forwarded.
    departed: BTreeMap<GroupId, Here>,
    /// Queues hosted by other sessions that this session has used.
    elsewhere: BTreeMap<GroupId, Elsewhere>,
}

struct Here {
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
    ruled_by: u64,
}

pub(super) struct Elsewhere {
    session: Session,
    /// The sequence of the last operation submitted. `answered` is the last sequence with a known outcome.
    submitted: u64,
    answered: u64,
}

/// The arguments of the queue with the key `name` under `policies`. No policy applies to a direct reply-to queue.
fn arguments_in_force(policies: &Policies, name: &str, spec: &QueueSpec) -> Arguments {
    match split(name) {
        (_, name) if name.starts_with(super::REPLIES) => spec.arguments.clone(),
        (vhost, name) => policies.in_force(vhost, name, &spec.arguments),
    }
}

impl Transient {
    /// Returns the local queues whose state matches `wanted`.
    pub(super) fn picked(&self, wanted: impl Fn(&QueueState) -> bool) -> Vec<GroupId> {
        self.here.iter().filter(|(_, queue)| wanted(&queue.state)).map(|(group, _)| *group).collect()
    }

    /// Returns the local queues whose rules no longer match the policies, with their new arguments. Stops when `budget`
    /// is spent.
    pub(super) fn ruled_otherwise(&mut self, policies: &Policies, budget: &MatchBudget) -> Vec<(GroupId, Arguments)> {
        let mut changed = Vec::new();
        for (&group, queue) in self.here.iter_mut().filter(|(_, queue)| queue.ruled_by != policies.hash()) {
            if budget.is_spent() {
                break;
            }
            queue.ruled_by = policies.hash();
            let arguments = arguments_in_force(policies, &queue.name, &queue.spec);
            if !goes_by(&queue.state, &arguments) {
                changed.push((group, arguments));
            }
        }
        changed
    }

    /// The bytes of messages in the queues of this node.
    pub(super) fn bytes_here(&self) -> u64 {
        self.here.values().chain(self.departed.values()).map(|queue| queue.state.bytes_in_memory()).sum()
    }

    /// Returns the status of every transient queue on this node.
    pub(super) fn all_here(&self) -> Vec<LocalQueue> {
        let local = |queue: &Here| LocalQueue {
            name: queue.name.clone(),
            spec: queue.spec.clone(),
            status: QueueStatus::of(&queue.state, queue.traffic),
        };
        self.here.values().map(local).collect()
    }

    /// Returns the name and state of a local queue.
    pub(super) fn state_here(&self, group: GroupId) -> Option<(String, &QueueState)> {
        self.here.get(&group).map(|queue| (queue.name.clone(), &queue.state))
    }

    /// Returns the local queues that have dead letters to forward, including deleted queues.
    pub(super) fn with_letters(&self) -> impl Iterator<Item = (GroupId, String, &QueueState)> {
        let all = self.here.iter().chain(&self.departed).filter(|(_, queue)| queue.state.has_dead_letters());
        all.map(|(group, queue)| (*group, queue.name.clone(), &queue.state))
    }

    /// Like [`Self::local_state`], but also finds a deleted queue that still has dead letters.
    pub(super) fn state_or_remains(&self, group: GroupId) -> Option<(String, &QueueState)> {
        self.state_here(group).or_else(|| self.departed.get(&group).map(|queue| (queue.name.clone(), &queue.state)))
    }

    /// Returns the number for the next queue. `draw` must return an unpredictable value.
    pub(super) fn next_number(&mut self, draw: impl FnOnce() -> u64) -> u32 {
        self.numbers.next(draw)
    }

    /// Returns a local queue's full name, declaration and owning connection.
    pub(super) fn made_here(&self, group: GroupId) -> Option<(&str, &QueueSpec, Option<u64>)> {
        self.here.get(&group).map(|queue| (queue.name.as_str(), &queue.spec, queue.connection))
    }

    /// Marks the queue as registered in the metadata. Returns true if it was not registered before.
    pub(super) fn register(&mut self, group: GroupId) -> bool {
        self.here.get_mut(&group).is_some_and(|queue| !std::mem::replace(&mut queue.registered, true))
    }

    /// Records that `session` hosts the queue, and returns the queue's tracking entry.
    pub(super) fn introduce(&mut self, group: GroupId, session: Session) -> &mut Elsewhere {
        self.elsewhere.entry(group).or_insert(Elsewhere { session, submitted: 0, answered: 0 })
    }

    /// Returns the known remote queues whose session matches `wanted`.
    pub(super) fn introduced(&self, wanted: impl Fn(Session) -> bool) -> Vec<GroupId> {
        self.elsewhere.iter().filter(|(_, queue)| wanted(queue.session)).map(|(group, _)| *group).collect()
    }

    /// Returns the session that hosts a remote queue.
    pub(super) fn session_of(&self, group: GroupId) -> Option<Session> {
        self.elsewhere.get(&group).map(|queue| queue.session)
    }

    /// Stops waiting for a remote queue's outcomes, and returns whether any were outstanding. Sequence numbers are
    /// kept, so that they stay in step with the home node.
    pub(super) fn stop_awaiting(&mut self, group: GroupId) -> bool {
        self.elsewhere
            .get_mut(&group)
            .is_some_and(|queue| std::mem::replace(&mut queue.answered, queue.submitted) < queue.submitted)
    }

    /// Whether the outcome of an operation is still to come.
    pub(super) fn awaits(&self, group: GroupId, sequence: u64) -> bool {
        self.elsewhere.get(&group).is_some_and(|queue| queue.answered < sequence)
    }
}

/// The close reason for clients whose transient queues were deleted while their node was unreachable.
const OUT_OF_TOUCH: &str = "this node was out of touch with its cluster, which has given up the queues that lived here";

impl<P: Platform> Inner<P> {
    /// Creates a transient queue on this node without registering it in the metadata.
    pub(super) fn make_here(&self, group: GroupId, name: &str, spec: &QueueSpec, connection: Option<u64>) {
        let (rules, ruled_by) = {
            let meta = &self.meta.borrow().state;
            let arguments = arguments_in_force(meta.policies(), name, spec);
            (Rules::from(spec).with(&arguments), meta.policies().hash())
        };
        let queue = Here {
            name: name.to_owned(),
            spec: spec.clone(),
            state: QueueState::following(rules),
            traffic: Traffic::default(),
            connection,
            registered: false,
            ruled_by,
        };
        self.transient.borrow_mut().here.insert(group, queue);
    }

    /// Submits an operation to a local or remote transient queue. Returns its sequence, or `None` if the queue does not
    /// exist.
    pub(super) fn submit_transient(&self, group: GroupId, operation: Operation) -> Option<u64> {
        if self.transient.borrow().here.contains_key(&group) {
            return self.apply_here(group, self.session, operation);
        }
        if matches!(operation, Operation::Bury { .. }) {
            let queue = self.transient.borrow_mut().departed.remove(&group)?;
            return Some(self.keep_letters(group, queue, operation));
        }
        let known = self.meta.borrow().state.queue_of(group).and_then(|(_, queue)| queue.session());
        let mut transient = self.transient.borrow_mut();
        let session = transient.session_of(group).or(known).filter(|session| *session != self.session)?;
        let queue = transient.introduce(group, session);
        queue.submitted += 1;
        let sequence = queue.submitted;
        drop(transient);
        let vhost = channel_of(&operation).and_then(|channel| self.channels.borrow().vhost(channel).map(str::to_owned));
        let letter = match vhost {
            Some(vhost) => Letter::AskInVhost { group, operation, vhost },
            None => Letter::Ask { group, operation },
        };
        self.write_letter(session, letter);
        Some(sequence)
    }

    /// Applies an operation of `session` to a local queue. Returns its sequence, or `None` if the queue does not exist.
    pub(super) fn apply_here(&self, group: GroupId, session: Session, operation: Operation) -> Option<u64> {
        let (first, effects, ended) = {
            let mut transient = self.transient.borrow_mut();
            let Here { state, traffic, .. } = transient.here.get_mut(&group)?;
            let (before, bytes) = (state.number_last(), state.bytes_in_memory());
            let first = state.applied(session).unwrap_or(0) + 1;
            let now = Some(self.wall_millis());
            let planted = Sabotage::in_queues(&self.platform);
            let effects = state.apply_at(now, planted, Command { session, first, operations: vec![operation] });
            traffic.count(state.number_last() - before, &effects);
            if self.room.change(bytes, state.bytes_in_memory()) {
                self.applied.notify_waiters();
            }
            if state.has_dead_letters() {
                self.died.notify_waiters();
            }
            (first, effects, state.has_ended() && !state.has_dead_letters())
        };
        for effect in effects {
            self.tell_effect(group, effect);
        }
        if ended {
            self.end_here(group);
        }
        Some(first)
    }

    /// Returns the wall-clock time in milliseconds, used for expiry in the queues that this node hosts or leads.
    pub(super) fn wall_millis(&self) -> u64 {
        u64::try_from(self.platform.wall().as_millis()).unwrap_or(u64::MAX)
    }

    /// Sends an effect to the channel that it concerns, on this node or another.
    fn tell_effect(&self, group: GroupId, effect: Effect) {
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
            self.channels.borrow().tell(channel, event);
        } else {
            self.write_letter(session, Letter::Tell { channel, event });
        }
    }

    /// Passes an event from a remote queue to a local channel.
    pub(super) fn hear(&self, channel: u64, event: ChannelEvent) {
        if let ChannelEvent::Outcome { group, sequence, .. } = event
            && let Some(queue) = self.transient.borrow_mut().elsewhere.get_mut(&group)
        {
            queue.answered = queue.answered.max(sequence);
        }
        self.applied.notify_waiters();
        self.channels.borrow().tell(channel, event);
    }

    /// Deletes a local queue and removes its name from the metadata.
    pub(super) fn end_here(&self, group: GroupId) {
        if let Some(name) = self.close_here(group) {
            self.meta.borrow_mut().pending.push(MetaOperation::DeleteQueue { name, group }, OPERATION_BYTES);
            self.flush();
        }
    }

    /// Deletes the exclusive queues of `connection`. Returns whether any was registered in the metadata.
    pub(super) fn end_exclusive(&self, connection: u64) -> bool {
        let transient = self.transient.borrow();
        let of_it = transient.here.iter().filter(|(_, queue)| queue.connection == Some(connection));
        let groups: Vec<(GroupId, bool)> = of_it.map(|(group, queue)| (*group, queue.registered)).collect();
        drop(transient);
        groups.iter().for_each(|(group, _)| self.end_here(*group));
        groups.iter().any(|(_, registered)| *registered)
    }

    /// Closes a transient queue that is no longer in the metadata.
    pub(super) fn close_transient(&self, group: GroupId, lost: bool) {
        let here = self.transient.borrow().here.get(&group).map(|queue| queue.connection);
        if let Some(owner) = here.filter(|_| lost) {
            if self.platform.sabotaged(Sabotage::OwnerUntold) {
                return;
            }
            // Close the connections, or the clients would wait indefinitely. Few handle `basic.cancel`, but most
            // reconnect and redeclare the queue.
            self.clients.close_users(owner, group, OUT_OF_TOUCH);
        }
        self.close_here(group);
        self.close_elsewhere(group, lost);
    }

    /// Drops a local queue and notifies its users. Returns its name if it was registered in the metadata.
    fn close_here(&self, group: GroupId) -> Option<String> {
        let queue = self.transient.borrow_mut().here.remove(&group)?;
        self.applied.notify_waiters();
        self.channels.borrow_mut().queue_gone(group, false);
        for (session, _) in queue.state.sessions().iter().filter(|(session, _)| *session != self.session) {
            self.write_letter(session, Letter::Gone { group });
        }
        let name = queue.registered.then(|| queue.name.clone());
        if queue.state.has_dead_letters() {
            self.keep_letters(group, queue, Operation::Purge { channel: 0 });
        } else {
            self.room.change(queue.state.bytes_in_memory(), 0);
        }
        name
    }

    /// Applies an operation to a deleted queue, discards the effects and returns the sequence. The queue is kept while
    /// it has dead letters.
    fn keep_letters(&self, group: GroupId, mut queue: Here, operation: Operation) -> u64 {
        let (session, before) = (self.session, queue.state.bytes_in_memory());
        let first = queue.state.applied(session).unwrap_or(0) + 1;
        let planted = Sabotage::in_queues(&self.platform);
        queue.state.apply_at(None, planted, Command { session, first, operations: vec![operation] });
        let kept = Some(queue).filter(|queue| queue.state.has_dead_letters());
        self.room.change(before, kept.as_ref().map_or(0, |queue| queue.state.bytes_in_memory()));
        self.transient.borrow_mut().departed.extend(kept.map(|queue| (group, queue)));
        self.applied.notify_waiters();
        first
    }

    /// Notifies local channels that a remote queue was deleted, or `lost` with its node.
    pub(super) fn close_elsewhere(&self, group: GroupId, lost: bool) {
        self.transient.borrow_mut().elsewhere.remove(&group);
        self.channels.borrow_mut().queue_gone(group, lost);
        self.applied.notify_waiters();
    }

    /// Cleans up after an ended session: closes its queues and requeues its clients' unacked messages in local queues.
    pub(super) fn forget_session(&self, session: Session) {
        let gone = self.transient.borrow().introduced(|of| of == session);
        gone.into_iter().for_each(|group| self.close_elsewhere(group, true));
        self.take_back(|holder| holder == session);
    }

    /// Requeues the unacked messages in local queues of every session that matches `lost`.
    pub(super) fn take_back(&self, lost: impl Fn(Session) -> bool) {
        let mut found: Vec<(GroupId, Session)> = Vec::new();
        for (&group, queue) in &self.transient.borrow().here {
            let sessions = queue.state.sessions().iter().map(|(session, _)| session);
            let holders = sessions.filter(|session| lost(*session) && queue.state.holds_for(*session));
            found.extend(holders.map(|session| (group, session)));
        }
        for (group, lost) in found {
            self.apply_here(group, self.session, Operation::GiveUp { lost });
        }
    }

    /// Submits an operation to a transient queue and returns its sequence. If the queue does not exist, notifies the
    /// channel and returns 0.
    pub(super) fn submit_or_tell(&self, group: GroupId, operation: Operation) -> u64 {
        let channel = channel_of(&operation);
        if let Some(channel) = channel {
            self.channels.borrow_mut().uses(channel, group);
        }
        let submitted = self.submit_transient(group, operation);
        if let (None, Some(channel)) = (submitted, channel) {
            self.channels.borrow().tell(channel, ChannelEvent::QueueDeleted { group });
        }
        submitted.unwrap_or(0)
    }
}
