//! A prefetch that all consumers of a channel share (`basic.qos` with `global`).
//!
//! Their queues know nothing of each other, and each hands out as much as the shared limit allows. What is too much
//! goes back, for others to take. What was on its way behind that follows it, or the client would get it first.
//!
//! From then on the consumers take turns: one that had no room, or has just had its share, is held back in its queue
//! until it is offered some again.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use super::{
    channel::Channel,
    consume::{Consumer, Credit, least},
};
use crate::{
    level,
    platform::{GroupId, Platform, Sabotage},
    queue::{Delivery, MessageNumber, Operation, Settle},
};

/// Room that is offered to a consumer is kept for it for so long; its queue may be without a leader.
const OFFER_MAX: Duration = Duration::from_millis(500);

/// What its queue lets a consumer hold, as long as others of its channel have the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Share {
    /// As much as the limit allows.
    Full,
    Part(u32),
    /// Nothing more, until its turn comes.
    Held,
}

/// How the consumers of a channel share their limit.
#[derive(Default)]
pub(super) struct Sharing {
    /// What each queue is about to get back.
    declined: BTreeMap<GroupId, Declined>,
    /// Consumers that are held back, in the order of their turns.
    waiting: VecDeque<u64>,
    offers: Vec<Offer>,
    /// A queue has answered an offer, or never will: what it had for the consumer comes right behind that.
    answered: bool,
}

/// Messages that are on their way back to their queue.
#[derive(Debug, Default)]
struct Declined {
    messages: BTreeSet<MessageNumber>,
    /// The same by the operations that take them there, in order.
    operations: VecDeque<(u64, MessageNumber)>,
}

/// Room for a consumer whose queue has not answered yet.
struct Offer {
    group: GroupId,
    sequence: u64,
    room: u32,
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

impl Sharing {
    /// Whether the message was handed out before its queue had an earlier one back, which the client is to get first.
    pub(super) fn overtakes(&self, group: GroupId, message: MessageNumber) -> bool {
        let first = self.declined.get(&group).and_then(|declined| declined.messages.first());
        first.is_some_and(|first| *first < message)
    }

    /// The queue has done what the channel asked for, up to this operation.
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

    /// The queue is gone, or has taken back what the channel held.
    pub(super) fn forget(&mut self, group: GroupId) {
        self.declined.remove(&group);
        self.offers.retain(|offer| offer.group != group);
        // Room that was kept for it, or taken by its messages, is for the others now.
        self.answered = true;
    }
}

impl<P: Platform> Channel<P> {
    /// Whether the shared limit allows one more delivery.
    pub(super) fn has_shared_credit(&self) -> bool {
        self.room() > 0
    }

    /// How many more deliveries the shared limit allows.
    fn room(&self) -> u32 {
        match self.prefetch_shared {
            0 => u32::MAX,
            limit => u32::from(limit).saturating_sub(self.unacked.consumed()),
        }
    }

    /// A message came for which the shared limit has no room, or which another one is to come before.
    pub(super) fn decline(&mut self, group: GroupId, id: u64, delivery: Delivery) {
        if !self.may_use(group, level::HELD) {
            // Older nodes know no consumer that is held back.
            self.parked.push_back((group, id, delivery));
            return;
        }
        if self.room() == 0 {
            self.hold_back(id);
        }
        let sequence = self.give_back_unseen(group, delivery.number);
        if !self.cluster().platform().sabotaged(Sabotage::DeclinedOvertaken) {
            self.sharing.declined.entry(group).or_default().insert(sequence, delivery.number);
        }
    }

    /// Whether the queue's replicas understand `level`. Once messages are on their way back, those behind them must
    /// follow, also if a node has joined whose level is not known yet: parked, they would be tried again without end.
    fn may_use(&self, group: GroupId, level: u32) -> bool {
        self.sharing.declined.contains_key(&group) || self.cluster().all_have(level)
    }

    /// Nothing more is for this consumer until its turn comes.
    fn hold_back(&mut self, id: u64) {
        let Some(consumer) = self.consumers.get_mut(&id).filter(|it| it.share != Share::Held && !it.ending) else {
            return;
        };
        consumer.share = Share::Held;
        self.parts.server.cluster.submit(consumer.group, Operation::Hold { channel: self.parts.id, consumer: id });
        self.sharing.waiting.push_back(id);
    }

    /// The client is about to settle what came through these consumers. Where others wait for room, they have had their
    /// turn.
    pub(super) fn end_turns(&mut self, consumers: impl IntoIterator<Item = u64>) {
        if !self.sharing.waiting.is_empty() {
            consumers.into_iter().for_each(|id| self.hold_back(id));
        }
    }

    /// Until when room is kept for consumers whose queues have not answered.
    pub(super) fn offered_until(&self) -> Option<Duration> {
        self.sharing.offers.iter().map(|offer| offer.until).min()
    }

    /// Goes on once all is known that queues had to say to an offer.
    pub(super) fn share_what_is_left(&mut self) {
        if std::mem::take(&mut self.sharing.answered) {
            self.share_room();
        }
    }

    /// Lets the consumers have what the shared limit has room for by now, each in its turn.
    pub(super) fn share_room(&mut self) {
        while self.has_shared_credit()
            && let Some((group, id, delivery)) = self.parked.pop_front()
        {
            self.on_delivery(group, id, delivery);
        }
        if self.cluster().platform().sabotaged(Sabotage::RoomUnshared) {
            return;
        }
        let now = self.cluster().platform().now();
        self.sharing.offers.retain(|offer| offer.until > now);
        let kept = self.sharing.offers.iter().map(|offer| offer.room).sum();
        let mut room = self.room().saturating_sub(kept);
        while room > 0
            && let Some(id) = self.sharing.waiting.pop_front()
        {
            let others = u32::try_from(self.sharing.waiting.len()).unwrap_or(u32::MAX);
            let Some(consumer) = self.consumers.get(&id).filter(|it| it.share == Share::Held && !it.ending) else {
                continue;
            };
            let (group, held) = (consumer.group, self.unacked.consumed_by(id));
            let part = (room / others.saturating_add(1)).max(1);
            if let Some((sequence, allowed)) = self.allow(id, held.saturating_add(part)) {
                let part = allowed.saturating_sub(held);
                if part > 0 && room < u32::MAX {
                    self.sharing.offers.push(Offer { group, sequence, room: part, until: now + OFFER_MAX });
                    room -= part;
                }
            }
        }
        if room > 0 {
            let partly = |(&id, it): (&u64, &Consumer)| matches!(it.share, Share::Part(_)).then_some(id);
            for id in self.consumers.iter().filter_map(partly).collect::<Vec<_>>() {
                self.allow(id, self.unacked.consumed_by(id).saturating_add(room));
            }
        }
    }

    /// Lets a consumer hold so many messages, if its own limit allows it and it had less. Gives the operation's number
    /// and what it may hold.
    fn allow(&mut self, id: u64, wanted: u32) -> Option<(u64, u32)> {
        let consumer = self.consumers.get_mut(&id).filter(|it| !it.ending)?;
        let own = match consumer.credit {
            Credit::Full => consumer.prefetch,
            Credit::Reduced(left) => Some(left),
            // It is attached again once its client has settled more.
            Credit::Withheld => {
                consumer.share = Share::Full;
                return None;
            }
        };
        let most = least(own, self.prefetch_shared).unwrap_or(consumer.window);
        let allowed = most.min(wanted);
        let share = if allowed == most { Share::Full } else { Share::Part(allowed) };
        if matches!((consumer.share, share), (Share::Part(before), Share::Part(now)) if now <= before) {
            return None;
        }
        consumer.share = share;
        let operation = Operation::Limit { channel: self.parts.id, consumer: id, prefetch: Some(allowed) };
        Some((self.parts.server.cluster.submit(consumer.group, operation), allowed))
    }

    /// The message was not sent to the client. Gives the operation's number.
    fn give_back_unseen(&self, group: GroupId, message: MessageNumber) -> u64 {
        let settle = if self.may_use(group, level::UNSEEN) { Settle::Unseen } else { Settle::Release };
        let (channel, messages) = (self.parts.id, vec![message]);
        self.cluster().submit(group, Operation::Settle { channel, messages, settle })
    }

    /// Gives back what waited for consumers that are gone.
    pub(super) fn release_parked(&mut self, gone: impl Fn(u64) -> bool) {
        let (given_back, kept): (VecDeque<_>, _) =
            std::mem::take(&mut self.parked).into_iter().partition(|(_, id, _)| gone(*id));
        self.parked = kept;
        for (group, _, delivery) in given_back {
            self.give_back_unseen(group, delivery.number);
        }
    }
}
