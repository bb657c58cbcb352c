//! Applies committed commands and snapshots to this node's replicas, and passes effects for this node's session to its
//! channels.
//!
//! Every replica reports every effect to observers. An observer that needs each fact once keeps the first report.
//!
//! At start, a node replays the metadata from its last snapshot, including queues that were later deleted. So a queue
//! without data on the disk stays closed until the metadata is current. Otherwise a deleted queue would briefly return,
//! with an empty log and a leader.

use std::collections::{BTreeMap, BTreeSet};

use super::{ChannelEvent, Inner, Queue, Traffic, channel_of, pending::Pending};
use crate::{
    format, level,
    planted::EnabledBug,
    platform::{Chaos, GroupId, NodeId, Observation, Platform},
    queue::{
        ChannelKey, Command, ConsumerKey, Effect, MessageNumber, Operation, Outcome, PAGE_BYTES, QueueState, Settle,
    },
    replication::OpenGroup,
    routing::{Home, MetaCommand, MetaEffect, MetaOperation, MetaOutcome, MetaState, Placement, QueueSpec},
    session::Session,
    storage::{DiskId, Members},
};

/// Bytes of ready messages that stay in memory at the head of a queue. Further messages are paged out as they arrive.
const READY_BYTES_MAX: u64 = 1 << 20;

impl<P: Platform> Inner<P> {
    pub(super) fn apply_meta(&self, command: &MetaCommand) {
        let effects = self.meta.borrow_mut().state.apply_with(EnabledBug::of(&self.platform), command);
        for effect in effects {
            match effect {
                MetaEffect::Outcome { session, sequence, outcome } if session == self.session => {
                    let mut meta = self.meta.borrow_mut();
                    meta.pending.mark_applied(sequence, self.platform.now());
                    if let Some(waiting) = meta.waiting.remove(&sequence) {
                        // The caller may have stopped waiting.
                        waiting.send(outcome).ok();
                    }
                }
                MetaEffect::Outcome { .. } => {}
                MetaEffect::QueueCreated { group, name, spec, placement: Placement { voters, learners } } => {
                    // The declaring session is waiting for a leader, so its node starts an election immediately.
                    let campaign = command.session == self.session && voters.contains(&self.session.node);
                    self.open_queue(group, name, &spec, Members { voters, learners }, campaign);
                }
                MetaEffect::QueueDeleted { group } => self.close_queue(group, false),
                MetaEffect::QueueLost { group } => self.close_queue(group, true),
                MetaEffect::MemberAdded { node, address } => self.admit(node, &address),
                MetaEffect::Named { cluster } => self.driver.named(DiskId(cluster)),
                MetaEffect::SessionEnded { session } => self.end_session(session),
            }
        }
        self.require_metadata_level();
        self.notify_if_removed();
        // Update the queues now, so that the caller sees the effect of its policy change.
        if command.operations.iter().any(|operation| matches!(operation, MetaOperation::SetPolicy { .. })) {
            self.apply_policies();
        }
        if self.meta.borrow().pending.may_propose() {
            self.flush();
        }
    }

    /// Wakes [`super::Cluster::leave_when_removed`] if this node has been removed from the cluster.
    fn notify_if_removed(&self) {
        if self.meta.borrow().state.removed().contains(&self.session.node) {
            self.leaving_changed.notify_waiters();
        }
    }

    pub(super) fn restore_meta(&self, state: MetaState) {
        let mut open: Vec<(GroupId, String, QueueSpec, Members)> = Vec::new();
        for (name, record) in state.queues() {
            if let Home::Replicated(Placement { voters, learners }) = record.home.clone() {
                open.push((record.group, name.to_owned(), state.first_spec(record), Members { voters, learners }));
            }
        }
        let joined: Vec<(NodeId, String)> = state.joined().map(|(node, address)| (node, address.to_owned())).collect();
        if let Some(cluster) = state.cluster() {
            self.driver.named(DiskId(cluster));
        }
        let kept: BTreeSet<GroupId> = open.iter().map(|(group, ..)| *group).collect();
        let gone = self.queues.borrow().keys().filter(|group| !kept.contains(group)).copied().collect::<Vec<_>>();
        let transient: Vec<GroupId> = {
            let before = &self.meta.borrow().state;
            let known = before.queues().map(|(_, queue)| queue.group).filter(|group| group.is_transient());
            known.filter(|group| state.queue_of(*group).is_none()).collect()
        };
        {
            let mut meta = self.meta.borrow_mut();
            let applied = state.last_applied(self.session);
            meta.state = state;
            for (sequence, _) in meta.pending.take_applied(applied, self.platform.now()) {
                if let Some(waiting) = meta.waiting.remove(&sequence) {
                    waiting.send(MetaOutcome::Missed).ok();
                }
            }
        }
        self.require_metadata_level();
        self.notify_if_removed();
        let gone = planted!(self.platform, gone, DeletedStaysOpen => Vec::new());
        for group in gone.into_iter().chain(transient) {
            self.close_queue(group, group.is_transient());
        }
        for (node, address) in joined {
            self.admit(node, &address);
        }
        for (group, name, spec, members) in open {
            self.open_queue(group, name, &spec, members, false);
        }
        self.flush();
    }

    /// Raises the required feature level and storage format to match the metadata. This keeps older nodes out of the
    /// cluster, and stops an older binary from misreading the log.
    fn require_metadata_level(&self) {
        let level = self.meta.borrow().state.level();
        self.require_level(level, format::for_metadata(level));
    }

    fn require_level(&self, level: u32, format: u8) {
        if level > self.links.required() {
            self.links.require(level);
            self.driver.require_format(format);
        }
    }

    /// Sets up links to and from a node that has joined.
    fn admit(&self, node: NodeId, address: &str) {
        self.links.admit(&self.platform, &self.driver, node, address);
    }

    fn open_queue(&self, group: GroupId, name: String, spec: &QueueSpec, members: Members, campaign: bool) {
        if self.queues.borrow().contains_key(&group) {
            return;
        }
        let mut pending = Pending::new(self.config.resend_after);
        pending.push(Operation::Begin, super::OPERATION_BYTES);
        let state = QueueState::declared(spec);
        let queue = Queue {
            state,
            traffic: Traffic::default(),
            pending,
            #[cfg(feature = "planted-bugs")]
            suppressed_outcomes: BTreeSet::new(),
            policy_hash: None,
        };
        self.queues.borrow_mut().insert(group, queue);
        self.driver.open(OpenGroup { group, name, members, campaign });
    }

    /// Closes a queue that is no longer in the metadata. `lost` is true if the queue was lost with its home node, and
    /// false if it was deleted.
    fn close_queue(&self, group: GroupId, lost: bool) {
        if group.is_transient() {
            return self.close_transient(group, lost);
        }
        if let Some(queue) = self.queues.borrow_mut().remove(&group) {
            self.update_memory(queue.state.bytes_in_memory(), 0);
        }
        self.leaders.borrow_mut().remove(&group);
        self.channels.borrow_mut().on_queue_removed(group, false);
        self.driver.close(group);
        self.applied.notify_waiters();
    }

    pub(super) fn apply_queue(&self, group: GroupId, now: Option<u64>, command: Command) {
        for operation in &command.operations {
            match operation {
                Operation::Settle { settle: Settle::Unseen, .. } => self.require_level(level::UNSEEN, format::UNSEEN),
                Operation::Hold { .. } => self.require_level(level::HELD, format::HELD),
                _ => {}
            }
        }
        let ended = |state: &QueueState| state.has_ended() && state.rules().may_delete_itself();
        let (before, effects, last, unused) = match self.queues.borrow_mut().get_mut(&group) {
            Some(Queue { state, traffic, policy_hash: ruled_by, .. }) => {
                if command.operations.iter().any(|operation| matches!(operation, Operation::Rule { .. })) {
                    // The proposer may not have seen the latest policies.
                    *ruled_by = None;
                }
                let bug = EnabledBug::in_queues(&self.platform);
                let before = state.number_last();
                let bytes = state.bytes_in_memory();
                let had_ended = ended(state);
                #[cfg(feature = "planted-bugs")]
                let command = self.destroy_before_apply(group, state, command);
                let bodies = self.published_bodies(&command);
                let effects = state.apply_at(now, bug, command);
                self.report_numbers(group, &bodies, &effects, before, state.number_last());
                #[cfg(feature = "planted-bugs")]
                let effects = self.destroy_after_apply(group, state, effects);
                traffic.count(state.number_last() - before, &effects);
                if let Some(pages) = self.pages.get() {
                    let early = self.platform.chance(Chaos::PagedOneByOne);
                    let usual = [READY_BYTES_MAX, PAGE_BYTES as u64].map(|it| it / self.platform.paging_divisor());
                    let [bytes_max, page] = if early { [0, 1] } else { usual };
                    state.page_out_last(bytes_max, page, &mut |contents, index| pages.put(contents, index));
                }
                if self.update_memory(bytes, state.bytes_in_memory()) {
                    self.applied.notify_waiters();
                }
                (before, effects, state.number_last(), !had_ended && ended(state))
            }
            // The queue was just deleted, and the driver is about to close its group.
            None => return,
        };
        if last > before {
            self.platform.observe(Observation::Enqueued { group, last });
        }
        let effects = planted!(self.platform, effects, DeliverInReverse => effects.into_iter().rev().collect());
        for effect in effects {
            self.handle_effect(group, effect);
        }
        if self.queues.borrow().get(&group).is_some_and(|queue| queue.state.has_dead_letters()) {
            self.dead_letters_ready.notify_waiters();
        } else if unused {
            self.delete_ended_queue(group);
        }
        if self.queues.borrow().get(&group).is_some_and(|queue| queue.pending.may_propose()) {
            self.flush();
        }
    }

    /// Replaces a queue's state with a snapshot. The effects that this session missed are derived from the old and new
    /// states.
    pub(super) fn restore_queue(&self, group: GroupId, state: QueueState) {
        planted!(self.platform, {}, RestoreIgnored => return);
        let (missed, effects, revoked) = {
            let mut queues = self.queues.borrow_mut();
            let Some(queue) = queues.get_mut(&group) else { return };
            let before = queue.state.applied(self.session).unwrap_or(0);
            let applied = state.applied(self.session).unwrap_or(0);
            let missed: BTreeMap<u64, Operation> =
                queue.pending.take_applied(applied, self.platform.now()).into_iter().collect();
            let known = planted!(
                self.platform,
                known_deliveries(self.session, &queue.state, &missed),
                ReturnedStaysKnown => known_deliveries(self.session, &queue.state, &BTreeMap::new())
            );
            let mut effects = state.reconcile(self.session, before);
            if queue.state.rules().may_reject_publish() || state.was_changed_by_policy() {
                planted!(self.platform, reject_missed_publishes(&mut effects, &missed), SnapshotConfirmsRefused => {});
            }
            effects.retain(|effect| delivery_key(effect).is_none_or(|delivery| !known.contains(&delivery)));
            let revoked = revoked_channels(self.session, &queue.state, &state, &missed);
            self.update_memory(queue.state.bytes_in_memory(), state.bytes_in_memory());
            queue.state.replace(state);
            planted!(
                self.platform,
                {},
                SnapshotServesAll => queue.state.forget_single_active(),
                SnapshotForgetsRules => queue.state.forget_rules()
            );
            (missed, effects, revoked)
        };
        self.applied.notify_waiters();
        for channel in planted!(self.platform, revoked, SnapshotHidesLoss => Default::default()) {
            self.channels.borrow().send(channel, ChannelEvent::Revoked { group });
        }
        let finds_channels = planted!(self.platform, true, SnapshotAnswersNobody => false);
        for effect in effects {
            match effect {
                // The snapshot does not record the channel of a missed outcome, so take it from the pending operation.
                Effect::Outcome { sequence, outcome, .. } if finds_channels => {
                    let channel = missed.get(&sequence).and_then(channel_of).unwrap_or(0);
                    self.send_outcome(group, channel, sequence, outcome);
                }
                effect => self.handle_effect(group, effect),
            }
        }
    }

    fn handle_effect(&self, group: GroupId, effect: Effect) {
        if let Effect::Revoked { channel: ChannelKey { session, channel } } = effect {
            self.platform.observe(Observation::Revoked { group, owner: session.node, channel });
        }
        match effect {
            Effect::Outcome { session, sequence, channel, outcome } if session == self.session => {
                if let Some(queue) = self.queues.borrow_mut().get_mut(&group) {
                    queue.pending.mark_applied(sequence, self.platform.now());
                }
                self.applied.notify_waiters();
                self.send_outcome(group, channel, sequence, outcome);
            }
            Effect::Deliver { to, delivery } if to.channel.session == self.session => {
                planted!(
                    self.platform,
                    self.queue_delivery(group, to, delivery),
                    DeliveryLost if delivery.number.0 % 100 == 10 => {}
                );
            }
            Effect::Revoked { channel } => {
                let is_local = planted!(self.platform, channel.session == self.session, RevokedEverywhere => true);
                if is_local {
                    self.channels.borrow().send(channel.channel, ChannelEvent::Revoked { group });
                }
            }
            Effect::Outcome { .. } | Effect::Deliver { .. } => {}
            Effect::Attached { consumer: ConsumerKey { channel, consumer }, prefetch } => {
                let owner = channel.session.node;
                let channel = channel.channel;
                self.platform.observe(Observation::ConsumerAttached { group, owner, channel, consumer, prefetch });
            }
            Effect::Detached { consumer: ConsumerKey { channel, consumer } } => {
                let owner = channel.session.node;
                let channel = channel.channel;
                self.platform.observe(Observation::ConsumerDetached { group, owner, channel, consumer });
            }
            Effect::Assigned { message, by, consumer, count } => {
                let message = message.0;
                let owner = by.session.node;
                let channel = by.channel;
                self.platform.observe(Observation::Assigned { group, message, owner, channel, consumer, count });
            }
            Effect::Settled { message } => {
                self.platform.observe(Observation::Settled { group, message: message.0 });
            }
            Effect::SettledAll { numbers } => {
                numbers.for_each(|message| self.platform.observe(Observation::Settled { group, message }));
            }
            Effect::Requeued { message } => {
                self.platform.observe(Observation::Requeued { group, message: message.0 });
            }
            Effect::Limited { consumer: ConsumerKey { channel, consumer }, prefetch } => {
                let owner = channel.session.node;
                let channel = channel.channel;
                self.platform.observe(Observation::ConsumerLimited { group, owner, channel, consumer, prefetch });
            }
            Effect::Unseen { message, by } => {
                let message = message.0;
                let owner = by.session.node;
                let channel = by.channel;
                self.platform.observe(Observation::Unseen { group, message, owner, channel });
            }
            Effect::GivenUp { message, reason } => {
                self.platform.observe(Observation::GivenUp { group, message: message.0, reason });
            }
            Effect::Ranked { message, priority } => {
                self.platform.observe(Observation::Ranked { group, message: message.0, priority });
            }
            Effect::Ended => self.platform.observe(Observation::QueueEnded { group }),
        }
    }

    /// Sends an operation's outcome to its channel.
    fn send_outcome(&self, group: GroupId, channel: u64, sequence: u64, outcome: Outcome) {
        planted!(
            self.platform,
            self.channels.borrow().send(channel, ChannelEvent::Outcome { group, sequence, outcome }),
            ConfirmBeforeMajority | ConfirmLostWithLeader if self.take_suppressed(group, sequence) => {}
        );
    }
}

/// Returns the deliveries that the channels of `session` had received in the state `before`.
///
/// Messages settled by the `missed` operations are excluded. If a channel holds such a message again, that is a new
/// delivery.
fn known_deliveries(
    session: Session,
    before: &QueueState,
    missed: &BTreeMap<u64, Operation>,
) -> BTreeSet<(MessageNumber, ConsumerKey, u32)> {
    let mut settled: BTreeSet<(u64, MessageNumber)> = BTreeSet::new();
    for operation in missed.values() {
        if let Operation::Settle { channel, messages, .. } = operation {
            settled.extend(messages.iter().map(|message| (*channel, *message)));
        }
    }
    let applied = before.applied(session).unwrap_or(0);
    let mut known = before.reconcile(session, applied).iter().filter_map(delivery_key).collect::<BTreeSet<_>>();
    known.retain(|(message, to, _)| !settled.contains(&(to.channel.channel, *message)));
    known
}

/// Returns the message, consumer and delivery count if `effect` is a delivery.
fn delivery_key(effect: &Effect) -> Option<(MessageNumber, ConsumerKey, u32)> {
    match effect {
        Effect::Deliver { to, delivery } => Some((delivery.number, *to, delivery.delivery_count)),
        _ => None,
    }
}

/// Marks the `missed` publishes as rejected, so that their publishers retry.
///
/// A full queue rejects publishes, and a snapshot does not record which. A duplicate is safer than a lost message.
fn reject_missed_publishes(effects: &mut [Effect], missed: &BTreeMap<u64, Operation>) {
    for effect in effects {
        if let Effect::Outcome { sequence, outcome: outcome @ Outcome::Missed, .. } = effect
            && matches!(missed.get(sequence), Some(Operation::Publish { .. } | Operation::PublishOn { .. }))
        {
            *outcome = Outcome::Full;
        }
    }
}

/// Returns the channels of `session` that lost a consumer between the two states without cancelling it.
fn revoked_channels(
    session: Session,
    before: &QueueState,
    after: &QueueState,
    missed: &BTreeMap<u64, Operation>,
) -> BTreeSet<u64> {
    let mut expected: BTreeSet<(u64, u64)> = before
        .consumers()
        .filter(|key| key.channel.session == session)
        .map(|key| (key.channel.channel, key.consumer))
        .collect();
    for operation in missed.values() {
        match operation {
            Operation::Attach { channel, consumer, .. }
            | Operation::AttachFirst { channel, consumer, .. }
            | Operation::AttachAlone { channel, consumer, .. } => {
                expected.insert((*channel, *consumer));
            }
            Operation::Cancel { channel, consumer } => drop(expected.remove(&(*channel, *consumer))),
            Operation::CloseChannel { channel } => expected.retain(|(open, _)| open != channel),
            _ => {}
        }
    }
    expected.retain(|&(channel, consumer)| {
        !after.has_consumer(ConsumerKey { channel: ChannelKey { session, channel }, consumer })
    });
    expected.into_iter().map(|(channel, _)| channel).collect::<BTreeSet<_>>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        platform::NodeId,
        queue::{Acks, Message},
    };

    const SESSION: Session = Session { node: NodeId(1), incarnation: 1 };

    /// Returns a queue whose only message is delivered and unacked.
    fn queue_with_unacked_message() -> QueueState {
        let mut state = QueueState::default();
        let attach = Operation::Attach { channel: 7, consumer: 1, prefetch: Some(1), acks: Acks::Manual };
        let publish = Operation::Publish { channel: 7, message: Message::default() };
        let operations = vec![Operation::Begin, publish, attach];
        state.apply(&Command { session: SESSION, first: 1, operations });
        state
    }

    #[test]
    fn a_message_requeued_and_reassigned_within_a_snapshot_is_redelivered() {
        let before = queue_with_unacked_message();
        assert_eq!(known_deliveries(SESSION, &before, &BTreeMap::new()).len(), 1, "the channel has it");
        let settle = |messages| Operation::Settle { channel: 7, messages, settle: Settle::Unseen };
        let missed = BTreeMap::from([(4, settle(vec![MessageNumber(1)]))]);
        let mut after = queue_with_unacked_message();
        after.apply(&Command { session: SESSION, first: 4, operations: missed.values().cloned().collect() });
        let again: Vec<_> = after.reconcile(SESSION, 3).iter().filter_map(delivery_key).collect();
        assert!(matches!(again[..], [(MessageNumber(1), _, 0)]), "the delivery should equal the first one: {again:?}");
        assert!(known_deliveries(SESSION, &before, &missed).is_empty());
        assert_eq!(known_deliveries(SESSION, &before, &BTreeMap::from([(4, settle(vec![MessageNumber(2)]))])).len(), 1);
    }
}
