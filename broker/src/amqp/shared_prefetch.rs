//! A prefetch limit shared by all consumers of a channel (`basic.qos` with `global`).
//!
//! Queues are independent, so each delivers up to the whole shared limit. The channel returns excess deliveries to
//! their queue for other consumers. Later deliveries already in flight are returned too, to preserve order.
//!
//! From then on, consumers are served round-robin. A consumer that hit the limit or has just used its share is paused
//! in its queue until it is offered credit again.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use super::{
    channel::Channel,
    consume::{Consumer, Credit, effective_prefetch},
};
use crate::{
    level,
    platform::{GroupId, Platform},
    queue::{Delivery, MessageNumber, Operation, Settle},
};

/// How long offered credit stays reserved for a consumer. The offer expires because the queue may have no leader.
const OFFER_TIMEOUT: Duration = Duration::from_millis(500);

/// The part of the channel's shared prefetch limit that a consumer may currently use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Share {
    /// The consumer may use the whole limit.
    Full,
    Part(u32),
    /// The consumer gets no deliveries until it is offered credit again.
    Paused,
}

/// The state for dividing a channel's shared prefetch limit among its consumers.
#[derive(Default)]
pub(super) struct SharedPrefetch {
    /// The deliveries that are being returned to each queue.
    declined: BTreeMap<GroupId, Declined>,
    /// The ids of paused consumers, in the order in which they will be offered credit.
    waiting: VecDeque<u64>,
    offers: Vec<Offer>,
    /// Set when a queue has applied an offer or never will. Any deliveries for the offer directly follow its outcome.
    answered: bool,
}

/// Messages that are being returned to their queue without having reached the client.
#[derive(Debug, Default)]
struct Declined {
    messages: BTreeSet<MessageNumber>,
    /// The sequence number of the operation that returns each message, in submission order.
    operations: VecDeque<(u64, MessageNumber)>,
}

/// Credit reserved for a consumer until its queue applies the new limit.
struct Offer {
    group: GroupId,
    sequence: u64,
    credit: u32,
    until: Duration,
}

impl Declined {
    fn insert(&mut self, sequence: u64, message: MessageNumber) {
        self.messages.insert(message);
        self.operations.push_back((sequence, message));
    }

    fn done(&mut self, sequence: u64) {
        while let Some((_, message)) = self.operations.pop_front_if(|(of, _)| *of <= sequence) {
            self.messages.remove(&message);
        }
    }
}

impl SharedPrefetch {
    /// Returns whether delivering `message` would overtake an earlier message that is still being returned to the
    /// queue.
    pub(super) fn overtakes(&self, group: GroupId, message: MessageNumber) -> bool {
        let first = self.declined.get(&group).and_then(|declined| declined.messages.first());
        first.is_some_and(|first| *first < message)
    }

    /// Records that the queue has applied this channel's operations up to `sequence`.
    pub(super) fn done(&mut self, group: GroupId, sequence: u64) {
        if let Some(declined) = self.declined.get_mut(&group) {
            declined.done(sequence);
            if declined.messages.is_empty() {
                self.declined.remove(&group);
            }
        }
        let before = self.offers.len();
        self.offers.retain(|offer| offer.group != group || offer.sequence > sequence);
        self.answered |= self.offers.len() < before;
    }

    /// Drops the state for a queue that was deleted or has revoked the channel's deliveries.
    pub(super) fn forget(&mut self, group: GroupId) {
        self.declined.remove(&group);
        self.offers.retain(|offer| offer.group != group);
        // Credit that this queue reserved or used can now go to other consumers.
        self.answered = true;
    }
}

impl<P: Platform> Channel<P> {
    /// Returns whether the shared prefetch limit allows one more delivery.
    pub(super) fn has_shared_credit(&self) -> bool {
        self.shared_credit() > 0
    }

    /// Returns how many more deliveries the shared prefetch limit allows.
    fn shared_credit(&self) -> u32 {
        match self.prefetch_shared {
            0 => u32::MAX,
            limit => u32::from(limit).saturating_sub(self.unacked.consumed()),
        }
    }

    /// Returns a delivery to its queue because it exceeds the shared prefetch limit or would arrive out of order.
    /// Parks it on this channel instead if a node is too old to pause consumers.
    pub(super) fn decline(&mut self, group: GroupId, id: u64, delivery: Delivery) {
        if !self.may_use_level(group, level::HELD) {
            // Older nodes cannot pause a consumer, so park the delivery on this channel instead.
            self.parked.push_back((group, id, delivery));
            return;
        }
        if self.shared_credit() == 0 {
            self.pause_consumer(id);
        }
        let sequence = self.requeue_undelivered(group, delivery.number);
        planted!(
            self,
            self.sharing.declined.entry(group).or_default().insert(sequence, delivery.number),
            DeclinedOvertaken => {}
        );
    }

    /// Returns whether operations of feature `level` may be sent to the queue. Stays true while messages are being
    /// returned, even if a node of unknown level has joined. Later messages must be returned too: if parked, they would
    /// be retried forever.
    fn may_use_level(&self, group: GroupId, level: u32) -> bool {
        self.sharing.declined.contains_key(&group) || self.cluster().all_have(level)
    }

    /// Pauses deliveries to a consumer until it is offered credit again.
    fn pause_consumer(&mut self, id: u64) {
        let Some(consumer) = self.consumers.get_mut(&id).filter(|it| it.share != Share::Paused && !it.cancelling)
        else {
            return;
        };
        consumer.share = Share::Paused;
        self.context.server.cluster.submit(consumer.group, Operation::Hold { channel: self.context.id, consumer: id });
        self.sharing.waiting.push_back(id);
    }

    /// Pauses `consumers` if other consumers are waiting for credit. Called just before their deliveries are settled.
    pub(super) fn end_turns(&mut self, consumers: impl IntoIterator<Item = u64>) {
        if !self.sharing.waiting.is_empty() {
            consumers.into_iter().for_each(|id| self.pause_consumer(id));
        }
    }

    /// Returns the earliest expiry time of the outstanding credit offers.
    pub(super) fn offered_until(&self) -> Option<Duration> {
        self.sharing.offers.iter().map(|offer| offer.until).min()
    }

    /// Distributes unused credit if a queue has responded to an offer. Call this after handling the queue's deliveries.
    pub(super) fn distribute_unused_credit(&mut self) {
        if std::mem::take(&mut self.sharing.answered) {
            self.distribute_credit();
        }
    }

    /// Distributes the free credit of the shared prefetch limit among the consumers, round-robin.
    pub(super) fn distribute_credit(&mut self) {
        while self.has_shared_credit()
            && let Some((group, id, delivery)) = self.parked.pop_front()
        {
            self.on_delivery(group, id, delivery);
        }
        planted!(self, {}, RoomUnshared => return);
        let now = self.cluster().platform().now();
        self.sharing.offers.retain(|offer| offer.until > now);
        let reserved = self.sharing.offers.iter().map(|offer| offer.credit).sum();
        let mut credit = self.shared_credit().saturating_sub(reserved);
        while credit > 0
            && let Some(id) = self.sharing.waiting.pop_front()
        {
            let others = u32::try_from(self.sharing.waiting.len()).unwrap_or(u32::MAX);
            let Some(consumer) = self.consumers.get(&id).filter(|it| it.share == Share::Paused && !it.cancelling)
            else {
                continue;
            };
            let group = consumer.group;
            let held = self.unacked.consumed_by(id);
            let part = (credit / others.saturating_add(1)).max(1);
            if let Some((sequence, allowed)) = self.raise_limit(id, held.saturating_add(part)) {
                let part = allowed.saturating_sub(held);
                if part > 0 && credit < u32::MAX {
                    self.sharing.offers.push(Offer { group, sequence, credit: part, until: now + OFFER_TIMEOUT });
                    credit -= part;
                }
            }
        }
        if credit > 0 {
            let partly = |(&id, it): (&u64, &Consumer)| matches!(it.share, Share::Part(_)).then_some(id);
            for id in self.consumers.iter().filter_map(partly).collect::<Vec<_>>() {
                self.raise_limit(id, self.unacked.consumed_by(id).saturating_add(credit));
            }
        }
    }

    /// Raises a consumer's limit in its queue to `wanted`, capped by its prefetch limit. Returns the operation's
    /// sequence number and the new limit, or `None` if nothing was submitted.
    fn raise_limit(&mut self, id: u64, wanted: u32) -> Option<(u64, u32)> {
        let consumer = self.consumers.get_mut(&id).filter(|it| !it.cancelling)?;
        let own = match consumer.credit {
            Credit::Full => consumer.prefetch,
            Credit::Reduced(left) => Some(left),
            // The consumer is detached. It is reattached when the client settles more deliveries.
            Credit::Withheld => {
                consumer.share = Share::Full;
                return None;
            }
        };
        let limit = effective_prefetch(own, self.prefetch_shared).unwrap_or(consumer.window);
        let allowed = limit.min(wanted);
        let share = if allowed == limit { Share::Full } else { Share::Part(allowed) };
        if matches!((consumer.share, share), (Share::Part(before), Share::Part(now)) if now <= before) {
            return None;
        }
        consumer.share = share;
        let operation = Operation::Limit { channel: self.context.id, consumer: id, prefetch: Some(allowed) };
        Some((self.context.server.cluster.submit(consumer.group, operation), allowed))
    }

    /// Requeues a message that was never sent to the client. Returns the operation's sequence number.
    fn requeue_undelivered(&self, group: GroupId, message: MessageNumber) -> u64 {
        let settle = if self.may_use_level(group, level::UNSEEN) { Settle::Unseen } else { Settle::Release };
        let channel = self.context.id;
        let messages = vec![message];
        self.cluster().submit(group, Operation::Settle { channel, messages, settle })
    }

    /// Requeues the parked deliveries of the consumers for which `gone` returns true.
    pub(super) fn release_parked(&mut self, gone: impl Fn(u64) -> bool) {
        let (released, kept): (VecDeque<_>, _) =
            std::mem::take(&mut self.parked).into_iter().partition(|(_, id, _)| gone(*id));
        self.parked = kept;
        for (group, _, delivery) in released {
            self.requeue_undelivered(group, delivery.number);
        }
    }
}
