//! Queues that live on one node, without a log: those that are not durable, and exclusive ones.
//!
//! They are the same state machine as replicated ones, and each operation is applied at once. Their names are in the
//! metadata, so that every node can route to them; operations from other nodes come by [`mail`](super::mail), and so do
//! the answers. A queue is made here before its name is known to anybody, so whoever asks for one that is not here asks
//! too late. They go with their session, or when the metadata gives the session up.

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
    /// Queues that are gone for everybody, until what they had given up has arrived where dead letters go.
    departed: BTreeMap<GroupId, Here>,
    /// Queues of other sessions that this one has asked for something.
    elsewhere: BTreeMap<GroupId, Elsewhere>,
}

struct Here {
    /// Its key, which includes its virtual host.
    name: String,
    spec: QueueSpec,
    state: QueueState,
    traffic: Traffic,
    /// The connection that it is exclusive to.
    connection: Option<u64>,
    /// The metadata knows it, or is about to.
    registered: bool,
    /// The hash of the policies that it goes by.
    ruled_by: u64,
}

pub(super) struct Elsewhere {
    session: Session,
    /// The number of the last operation that was submitted, and of the last one whose outcome is known.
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
    /// The queues of this node whose state `wanted` picks.
    pub(super) fn picked(&self, wanted: impl Fn(&QueueState) -> bool) -> Vec<GroupId> {
        self.here.iter().filter(|(_, queue)| wanted(&queue.state)).map(|(group, _)| *group).collect()
    }

    /// The queues of this node about which policies now say something else, and what. Stops when `budget` is spent.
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

    /// All queues of this node.
    pub(super) fn all_here(&self) -> Vec<LocalQueue> {
        let local = |queue: &Here| LocalQueue {
            name: queue.name.clone(),
            spec: queue.spec.clone(),
            status: QueueStatus::of(&queue.state, queue.traffic),
        };
        self.here.values().map(local).collect()
    }

    /// A queue of this node, with its name.
    pub(super) fn state_here(&self, group: GroupId) -> Option<(String, &QueueState)> {
        self.here.get(&group).map(|queue| (queue.name.clone(), &queue.state))
    }

    /// The queues of this node that have dead letters, with their names; those that are gone too.
    pub(super) fn with_letters(&self) -> impl Iterator<Item = (GroupId, String, &QueueState)> {
        let all = self.here.iter().chain(&self.departed).filter(|(_, queue)| queue.state.has_dead_letters());
        all.map(|(group, queue)| (*group, queue.name.clone(), &queue.state))
    }

    /// As [`Self::state_here`], also of a queue that is gone but for its dead letters.
    pub(super) fn state_or_remains(&self, group: GroupId) -> Option<(String, &QueueState)> {
        self.state_here(group).or_else(|| self.departed.get(&group).map(|queue| (queue.name.clone(), &queue.state)))
    }

    /// The number of the next queue; `draw` gives a number that nobody can guess.
    pub(super) fn next_number(&mut self, draw: impl FnOnce() -> u64) -> u32 {
        self.numbers.next(draw)
    }

    /// The key and the declaration of a queue of this node, and the connection that it is exclusive to.
    pub(super) fn made_here(&self, group: GroupId) -> Option<(&str, &QueueSpec, Option<u64>)> {
        self.here.get(&group).map(|queue| (queue.name.as_str(), &queue.spec, queue.connection))
    }

    /// Whether the metadata is yet to learn of the queue: from now on it counts as known.
    pub(super) fn register(&mut self, group: GroupId) -> bool {
        self.here.get_mut(&group).is_some_and(|queue| !std::mem::replace(&mut queue.registered, true))
    }

    /// From now on this session knows where the queue lives.
    pub(super) fn introduce(&mut self, group: GroupId, session: Session) -> &mut Elsewhere {
        self.elsewhere.entry(group).or_insert(Elsewhere { session, submitted: 0, answered: 0 })
    }

    /// The queues elsewhere whose sessions `wanted` picks.
    pub(super) fn introduced(&self, wanted: impl Fn(Session) -> bool) -> Vec<GroupId> {
        self.elsewhere.iter().filter(|(_, queue)| wanted(queue.session)).map(|(group, _)| *group).collect()
    }

    /// Where the queue lives, if that is another session.
    pub(super) fn session_of(&self, group: GroupId) -> Option<Session> {
        self.elsewhere.get(&group).map(|queue| queue.session)
    }

    /// Whether any outcome was still to come. The numbers go on, as they do where the queue lives.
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

/// Why clients are sent away whose queues were given up while their node could not be reached.
const OUT_OF_TOUCH: &str = "this node was out of touch with its cluster, which has given up the queues that lived here";

impl<P: Platform> Inner<P> {
    /// Makes a queue on this node, which nobody knows yet.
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

    /// Submits an operation of this session; its number, or `None` if the queue is gone.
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

    /// Applies an operation of `session` to a queue of this node; its number, or `None` if the queue is gone.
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

    /// The time by which queues of this node count, and those that it leads.
    pub(super) fn wall_millis(&self) -> u64 {
        u64::try_from(self.platform.wall().as_millis()).unwrap_or(u64::MAX)
    }

    /// Whoever the effect concerns hears of it, here or elsewhere.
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

    /// A channel of this node hears from a queue that lives elsewhere.
    pub(super) fn hear(&self, channel: u64, event: ChannelEvent) {
        if let ChannelEvent::Outcome { group, sequence, .. } = event
            && let Some(queue) = self.transient.borrow_mut().elsewhere.get_mut(&group)
        {
            queue.answered = queue.answered.max(sequence);
        }
        self.applied.notify_waiters();
        self.channels.borrow().tell(channel, event);
    }

    /// Ends a queue of this node, and takes its name out of the metadata.
    pub(super) fn end_here(&self, group: GroupId) {
        if let Some(name) = self.close_here(group) {
            self.meta.borrow_mut().pending.push(MetaOperation::DeleteQueue { name, group }, OPERATION_BYTES);
            self.flush();
        }
    }

    /// Ends all queues that are exclusive to a connection; whether the metadata knows any of them.
    pub(super) fn end_exclusive(&self, connection: u64) -> bool {
        let transient = self.transient.borrow();
        let of_it = transient.here.iter().filter(|(_, queue)| queue.connection == Some(connection));
        let groups: Vec<(GroupId, bool)> = of_it.map(|(group, queue)| (*group, queue.registered)).collect();
        drop(transient);
        groups.iter().for_each(|(group, _)| self.end_here(*group));
        groups.iter().any(|(_, registered)| *registered)
    }

    /// The metadata does not have the queue any more.
    pub(super) fn close_transient(&self, group: GroupId, lost: bool) {
        let here = self.transient.borrow().here.get(&group).map(|queue| queue.connection);
        if let Some(owner) = here.filter(|_| lost) {
            if self.platform.sabotaged(Sabotage::OwnerUntold) {
                return;
            }
            // Its clients would wait for ever: few heed `basic.cancel`, and most connect again and declare it anew.
            self.clients.close_users(owner, group, OUT_OF_TOUCH);
        }
        self.close_here(group);
        self.close_elsewhere(group, lost);
    }

    /// Drops a queue of this node, and all who use it hear so; its name, if the metadata knows that.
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

    /// Applies an operation to a queue that is gone, whose effects concern nobody, and keeps the queue while it has
    /// dead letters. Gives the operation's number.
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

    /// A queue that lived elsewhere is gone: deleted, or `lost` with its node.
    pub(super) fn close_elsewhere(&self, group: GroupId, lost: bool) {
        self.transient.borrow_mut().elsewhere.remove(&group);
        self.channels.borrow_mut().queue_gone(group, lost);
        self.applied.notify_waiters();
    }

    /// A session is over: its queues are gone, and what its clients held of this node's goes back.
    pub(super) fn forget_session(&self, session: Session) {
        let gone = self.transient.borrow().introduced(|of| of == session);
        gone.into_iter().for_each(|group| self.close_elsewhere(group, true));
        self.take_back(|holder| holder == session);
    }

    /// Takes back from all sessions that are `lost` what they hold of this node's queues.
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

    /// Submits to a queue of one node; 0 if there is none, which the channel hears then.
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
