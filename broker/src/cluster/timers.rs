//! Drives queue timers and gives access to pending dead letters.
//!
//! A state machine changes only through commands. So the node responsible for a queue submits a tick when a deadline
//! passes, and also forwards the queue's dead letters. That node is the leader, or the home node of a transient queue.

use std::{future::Future, time::Duration};

use super::{Cluster, Inner, OPERATION_BYTES};
use crate::{
    platform::{GroupId, Platform},
    queue::{DeadLetters, MessageNumber, Operation, QueueState, Rules},
    routing::{full_name, split},
};

/// How often to check whether a queue's dead letters have been forwarded.
const DEAD_LETTER_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl<P: Platform> Inner<P> {
    /// Applies policies and submits a tick to each queue with an expired deadline. Called on every driver tick.
    pub(super) fn tick_due_queues(&self) {
        self.apply_policies();
        let now = self.wall_millis();
        let due = |state: &QueueState| state.due_at().is_some_and(|at| at <= now);
        let here = self.transient.borrow().local_matching(due);
        for group in planted!(self.platform, here, TransientUnwatched => Vec::new()) {
            self.apply_local(group, self.session, Operation::Tick);
        }
        let mut found = false;
        self.queues.borrow_mut().activate_due(now);
        for (&group, queue) in self.queues.borrow_mut().active_mut() {
            planted!(self.platform, {}, DueUnwatched if queue.state.rules().is_delay_queue() => continue);
            let needs_tick = due(&queue.state) && self.leads(group);
            if needs_tick && !queue.pending.contains(|it| *it == Operation::Tick) {
                queue.pending.push(Operation::Tick, OPERATION_BYTES);
                found = true;
            }
        }
        if found {
            self.flush();
        }
    }

    /// Returns the time until the next deadline of a queue, or zero if the next tick may have other work.
    pub(super) fn next_work(&self) -> Duration {
        let queues = self.queues.borrow();
        let may_resend = self.meta.borrow().pending.bytes() > 0 || self.mailbox.borrow().has_unacknowledged();
        let has_alarm = self.has_memory_alarm() || self.split_brain_ticks.get() > 0;
        if may_resend || has_alarm || queues.active().next().is_some() {
            return Duration::ZERO;
        }
        let due = queues.next_idle_expiry().into_iter().chain(self.transient.borrow().next_expiry()).min();
        due.map_or(Duration::MAX, |due| Duration::from_millis(due.saturating_sub(self.wall_millis())))
    }
}

impl<P: Platform> Cluster<P> {
    /// Returns a future that completes when this node may have new dead letters to forward. The future sees every
    /// notification sent after this call.
    pub(crate) fn dead_letters_changed(&self) -> impl Future<Output = ()> + '_ {
        self.inner.dead_letters_ready.notified()
    }

    /// The queues whose dead letters this node has to forward.
    pub(crate) fn queues_with_dead_letters(&self) -> Vec<GroupId> {
        let mut groups: Vec<GroupId> =
            self.inner.transient.borrow().with_dead_letters().map(|(group, ..)| group).collect();
        let queues = self.inner.queues.borrow();
        let replicated = queues.active().filter(|(_, queue)| queue.state.has_dead_letters()).map(|(group, _)| *group);
        groups.extend(replicated.filter(|group| self.inner.leads(*group)));
        groups
    }

    /// Waits until the local state of the queue has no dead letters left to forward.
    pub(crate) async fn wait_for_dead_letters(&self, group: GroupId) {
        while self.queue_satisfies(group, QueueState::has_dead_letters) {
            self.inner.platform.sleep(DEAD_LETTER_POLL_INTERVAL).await;
        }
    }

    /// Returns how many dead letters wait in the local state of the queue.
    pub(crate) fn dead_letter_count(&self, group: GroupId) -> usize {
        self.inspect_queue(group, |state| state.dead_numbers().len()).unwrap_or(0)
    }

    /// Waits until the locally known dead letters that route through `exchange` have been forwarded. Ignores messages
    /// dead-lettered after the call.
    pub(crate) async fn wait_for_dead_letters_through(&self, exchange: &str) {
        let inner = &self.inner;
        let newest = |name: &str, state: &QueueState| {
            let first = full_name(split(name).0, &state.rules().dead_letters.as_ref()?.exchange);
            state.dead_numbers().next_back().filter(|_| self.meta().leads_to(&first, exchange))
        };
        let mut awaited: Vec<(GroupId, MessageNumber)> = Vec::new();
        for (group, name, state) in inner.transient.borrow().with_dead_letters() {
            awaited.extend(newest(&name, state).map(|number| (group, number)));
        }
        for (&group, queue) in inner.queues.borrow().active().filter(|(_, queue)| queue.state.has_dead_letters()) {
            let number = self.meta().queue_of(group).and_then(|(name, _)| newest(name, &queue.state));
            awaited.extend(number.map(|number| (group, number)));
        }
        for (group, newest) in awaited {
            let has_some = |state: &QueueState| state.dead_numbers().next().is_some_and(|oldest| oldest <= newest);
            while self.queue_satisfies(group, has_some) {
                inner.platform.sleep(DEAD_LETTER_POLL_INTERVAL).await;
            }
        }
    }

    /// Waits while the local replica of the queue satisfies `predicate`. It is checked again whenever memory is freed
    /// or an operation of this node is applied. Cancel-safe.
    pub(crate) async fn wait_while(&self, group: GroupId, predicate: impl Fn(&QueueState) -> bool) {
        while self.queue_satisfies(group, &predicate) {
            self.inner.applied.notified().await;
        }
    }

    /// Evaluates `predicate` on the local state of the queue. Returns false if this node has no state for the queue.
    fn queue_satisfies(&self, group: GroupId, predicate: impl Fn(&QueueState) -> bool) -> bool {
        self.inspect_queue(group, predicate).unwrap_or(false)
    }

    fn inspect_queue<R>(&self, group: GroupId, inspect: impl Fn(&QueueState) -> R) -> Option<R> {
        let here = self.inner.transient.borrow().local_or_deleted_state(group).map(|(_, state)| inspect(state));
        here.or_else(|| self.inner.queues.borrow().get(&group).map(|queue| inspect(&queue.state)))
    }

    /// Returns the queue's effective rules, such as TTL and length limits. For a transient queue on another node, they
    /// are computed from the metadata.
    pub(crate) fn rules(&self, group: GroupId) -> Option<Rules> {
        let here = self.inner.transient.borrow().local_state(group).map(|(_, state)| state.rules().clone());
        let replica = || self.inner.queues.borrow().get(&group).map(|queue| queue.state.rules().clone());
        here.or_else(replica).or_else(|| {
            let meta = self.meta();
            let (name, queue) = meta.queue_of(group)?;
            let (vhost, name) = split(name);
            Some(Rules::from(&queue.spec).with_arguments(&meta.policies().in_force(vhost, name, &queue.spec.arguments)))
        })
    }

    /// Whether the queue has a single active consumer, by its declaration or a policy.
    pub(crate) fn has_single_active_consumer(&self, group: GroupId) -> bool {
        self.rules(group).is_some_and(|rules| rules.single_active)
    }

    /// Calls `inspect` with the queue's name, dead-letter target and state. Returns `None` if the queue has no dead
    /// letters, or another node is responsible for them.
    pub(crate) fn with_dead_letters<R>(
        &self,
        group: GroupId,
        inspect: impl FnOnce(&str, &DeadLetters, &QueueState) -> R,
    ) -> Option<R> {
        let found = |name: &str, state: &QueueState| {
            let to = state.rules().dead_letters.as_ref().filter(|_| state.has_dead_letters())?;
            Some(inspect(name, to, state))
        };
        if let Some((name, state)) = self.inner.transient.borrow().local_or_deleted_state(group) {
            return found(&name, state);
        }
        let queues = self.inner.queues.borrow();
        let queue = queues.get(&group).filter(|_| self.inner.leads(group))?;
        let meta = self.meta();
        let (name, _) = meta.queue_of(group)?;
        found(name, &queue.state)
    }
}
