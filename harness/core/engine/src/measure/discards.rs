//! Counts the messages that left their queue without an ack.
//!
//! It uses only the events of clients, so it works for simulated and real brokers alike. A message is tracked once for
//! each queue, until it is acked, drained or received as a dead letter. After a complete drain, the rest is gone.

use std::collections::{BTreeMap, BTreeSet};

use ferret_check::internal::queue_rules::dead_letter_targets;
use ferret_events::{
    Change, ChannelId, Delivery, EventKind, ExchangeId, History, MessageId, PublishOutcome, Publishing, QueueId,
    Settle, conditions::Broker,
};

/// The delivery limit of a quorum queue that sets none, in RabbitMQ 4 and in Warren.
const DEFAULT_DELIVERY_LIMIT: u32 = 20;

/// Why a queue removed a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    DeliveryLimit,
    Rejected,
    Expired,
    Overflow,
    /// The queue has both a TTL and a length limit, and a client cannot see which one applied.
    ExpiredOrOverflow,
}

#[derive(Default)]
pub(crate) struct Discards {
    /// For each queue and cause, the number of discarded messages and the first of them.
    pub(crate) counted: BTreeMap<(QueueId, Cause), (u64, MessageId)>,
    /// Cases in which messages are missing, but may have been purged, auto-acked or left behind by the drain.
    pub(crate) uncertain: BTreeSet<(QueueId, Cause)>,
    /// Cases in which unconfirmed messages are missing. The queue may never have had them.
    pub(crate) unconfirmed: BTreeSet<(QueueId, Cause)>,
    /// Whether no checker has compared the missing messages with the queues' logs.
    pub(crate) are_unverified: bool,
}

impl Discards {
    /// After a loss, a missing message may have been lost too. Only a reject remains certain.
    pub(crate) fn doubt_undelivered(&mut self) {
        let doubted = self.counted.extract_if(.., |(_, cause), _| *cause != Cause::Rejected);
        self.uncertain.extend(doubted.map(|(case, _)| case));
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Published,
    Confirmed,
    /// The message was delivered. The field is the number of earlier deliveries.
    Delivered(u32),
    Rejected,
}

type Key = (MessageId, QueueId);

#[derive(Default)]
pub(super) struct DiscardCounter {
    /// Has the rules of queues and publishers, and no events.
    setup: History,
    unacked: BTreeMap<Key, State>,
    by_tag: BTreeMap<(ChannelId, u64), Key>,
    redelivered: BTreeSet<Key>,
    /// An earlier delivery of these can still arrive from a node that was isolated. Its reject discards nothing.
    acked_redeliveries: BTreeSet<Key>,
    /// The latest delivery, which an [`EventKind::CameDead`] refers to.
    received: Option<Key>,
    /// The exchange of the next publish.
    exchange: Option<ExchangeId>,
    fanouts: BTreeMap<ExchangeId, BTreeSet<QueueId>>,
    auto_acking: BTreeSet<(ChannelId, QueueId)>,
    /// Queues in which a missing message has another possible cause.
    ambiguous: BTreeSet<QueueId>,
    is_drained: bool,
}

impl DiscardCounter {
    pub(super) fn new(history: &History) -> Self {
        let setup = History { rules: history.most_removing_rules(), ..history.without_events() };
        Self { setup, ..Self::default() }
    }

    pub(super) fn observe(&mut self, event: &EventKind, draining: bool) {
        match *event {
            EventKind::Routed { exchange, .. } => self.exchange = exchange,
            EventKind::Publish { message, queue, .. } => self.publish(message, queue),
            EventKind::PublishOutcome { message, outcome } => self.outcome(message, outcome),
            EventKind::Subscribe { channel, queue, no_ack: true, .. }
            | EventKind::Get { channel, queue, no_ack: true }
                if !draining =>
            {
                self.auto_acking.insert((channel, queue));
            }
            EventKind::Deliver { channel, queue, delivery }
            | EventKind::GetReply { channel, queue, delivery: Some(delivery) } => {
                self.deliver(channel, queue, delivery, draining);
            }
            EventKind::CameDead { from, .. } => self.dead_lettered(from),
            EventKind::Settle { channel, tag, settle } => self.settle(channel, tag, settle),
            EventKind::ChannelLost { channel, .. } => {
                self.by_tag.retain(|(holder, _), _| *holder != channel);
                let read = self.auto_acking.range((channel, QueueId(0))..=(channel, QueueId(u32::MAX)));
                self.ambiguous.extend(read.map(|(_, queue)| *queue));
            }
            EventKind::ChangeAsked { change, .. } => self.change(change),
            EventKind::DrainEnded { complete, .. } => self.is_drained = complete,
            _ => {}
        }
    }

    pub(super) fn finish(self) -> Discards {
        let mut discards = Discards::default();
        for (&(message, queue), &state) in &self.unacked {
            let Some(cause) = self.cause(message, queue, state) else { continue };
            let onward = dead_letter_targets(&self.setup, &[queue]);
            let is_final = state == State::Rejected && onward.is_empty();
            let may_wait =
                state == State::Confirmed && self.publishing(message).is_some_and(|it| it.delay_ms.is_some());
            let is_ambiguous = onward.iter().chain([&queue]).any(|queue| self.ambiguous.contains(queue));
            let is_certainly_discarded = is_final || (self.is_drained && !is_ambiguous && !may_wait);
            if state == State::Published {
                discards.unconfirmed.insert((queue, cause));
            } else if is_certainly_discarded {
                discards.counted.entry((queue, cause)).or_insert((0, message)).0 += 1;
            } else {
                discards.uncertain.insert((queue, cause));
            }
        }
        discards
    }

    /// `None` if no rule of the queue removes such a message. The invariants report its loss.
    fn cause(&self, message: MessageId, queue: QueueId, state: State) -> Option<Cause> {
        let rules = self.setup.rules.get(queue.0 as usize);
        let limit = rules.and_then(|rules| rules.delivery_limit);
        let expires = rules.and_then(|rules| rules.ttl_ms).or_else(|| self.publishing(message)?.ttl_ms).is_some();
        let overflows = rules.is_some_and(|rules| !rules.refuses && rules.length_max.or(rules.bytes_max).is_some());
        match state {
            State::Rejected => Some(Cause::Rejected),
            State::Delivered(count) if count >= limit.unwrap_or(DEFAULT_DELIVERY_LIMIT) => Some(Cause::DeliveryLimit),
            _ if expires && overflows => Some(Cause::ExpiredOrOverflow),
            _ if expires => Some(Cause::Expired),
            _ if overflows => Some(Cause::Overflow),
            // Deliveries to a client that had crashed count towards the limit too.
            _ => limit.map(|_| Cause::DeliveryLimit),
        }
    }

    fn publishing(&self, message: MessageId) -> Option<&Publishing> {
        self.setup.publishing.iter().find(|publishing| publishing.client == message.publisher)
    }

    fn publish(&mut self, message: MessageId, queue: QueueId) {
        let fanout = self.exchange.take().and_then(|exchange| self.fanouts.get(&exchange));
        let queues: Vec<QueueId> = match (self.publishing(message).and_then(|it| it.taken_by.as_ref()), fanout) {
            (Some(bindings), _) => bindings.iter().map(|(queue, _)| *queue).collect(),
            (None, Some(bound)) => bound.iter().copied().collect(),
            (None, None) => vec![queue],
        };
        for queue in queues {
            if self.cause(message, queue, State::Published).is_some() {
                self.unacked.insert((message, queue), State::Published);
            }
        }
    }

    fn outcome(&mut self, message: MessageId, outcome: PublishOutcome) {
        for key in self.copies(message) {
            match (self.unacked[&key], outcome) {
                (State::Published, PublishOutcome::Confirmed) => self.unacked.insert(key, State::Confirmed),
                (State::Published, PublishOutcome::Nacked | PublishOutcome::Returned) => self.unacked.remove(&key),
                _ => None,
            };
        }
    }

    fn deliver(&mut self, channel: ChannelId, queue: QueueId, delivery: Delivery, draining: bool) {
        self.received = delivery.message.map(|message| (message, queue));
        let Some(key) = self.received else { return };
        if draining || self.auto_acking.contains(&(channel, queue)) {
            self.unacked.remove(&key);
        } else if !self.acked_redeliveries.contains(&key) {
            // A long run on Warren must keep its memory bounded.
            if delivery.redelivered && self.setup.conditions.broker != Broker::Warren {
                self.redelivered.insert(key);
            }
            self.unacked.insert(key, State::Delivered(delivery.delivery_count.unwrap_or(0)));
            self.by_tag.insert((channel, delivery.tag), key);
        }
    }

    /// The latest delivery came through `from`, so its copy there, or in an earlier queue, was not discarded.
    fn dead_lettered(&mut self, from: QueueId) {
        let Some((message, to)) = self.received else { return };
        for key @ (_, queue) in self.copies(message) {
            let leads_to_source = || queue == from || dead_letter_targets(&self.setup, &[queue]).contains(&from);
            if queue != to && leads_to_source() {
                self.unacked.remove(&key);
            }
        }
    }

    fn settle(&mut self, channel: ChannelId, tag: u64, settle: Settle) {
        let multiple = matches!(settle, Settle::Ack { multiple: true } | Settle::Nack { multiple: true, .. });
        let (first, last) = match tag {
            0 if multiple => (0, u64::MAX),
            _ if multiple => (0, tag),
            _ => (tag, tag),
        };
        while let Some((&delivery, &key)) = self.by_tag.range((channel, first)..=(channel, last)).next() {
            self.by_tag.remove(&delivery);
            match settle {
                Settle::Ack { .. } => {
                    self.unacked.remove(&key);
                    self.acked_redeliveries.extend(self.redelivered.take(&key));
                }
                Settle::Reject { requeue: false } | Settle::Nack { requeue: false, .. } => {
                    self.unacked.entry(key).and_modify(|state| *state = State::Rejected);
                }
                Settle::Reject { .. } | Settle::Nack { .. } => {}
            }
        }
    }

    fn change(&mut self, change: Change) {
        match change {
            Change::DeclareExchange { exchange, fanout: true } => {
                self.fanouts.entry(exchange).or_default();
            }
            Change::Bind { exchange, queue, .. } => {
                self.fanouts.entry(exchange).and_modify(|bound| bound.extend([queue]));
            }
            Change::Purge { queue } | Change::DeleteQueue { queue, .. } | Change::Unbind { queue, .. } => {
                self.ambiguous.insert(queue);
            }
            Change::DeleteExchange { .. } => self.ambiguous.extend((0..).map(QueueId).take(self.setup.queues.len())),
            Change::DeclareExchange { .. } | Change::DeclareQueue { .. } => {}
        }
    }

    fn copies(&self, message: MessageId) -> Vec<Key> {
        self.unacked.range((message, QueueId(0))..=(message, QueueId(u32::MAX))).map(|(key, _)| *key).collect()
    }
}

#[cfg(test)]
mod tests {
    use ferret_events::ClientId;

    use super::*;

    #[test]
    fn a_late_reject_discards_nothing_if_another_consumer_has_acked_the_message() {
        let discarded_after = |first_settle| {
            let mut counter = DiscardCounter::new(&History::default());
            let message = Some(MessageId { publisher: ClientId(0), sequence: 1, attempt: 1 });
            for (channel, redelivered, settle) in
                [(1, true, first_settle), (2, false, Settle::Reject { requeue: false })]
            {
                let channel = ChannelId(channel);
                let delivery = Delivery { message, redelivered, delivery_count: None, tag: 1 };
                counter.observe(&EventKind::Deliver { channel, queue: QueueId(0), delivery }, false);
                counter.observe(&EventKind::Settle { channel, tag: 1, settle }, false);
            }
            counter.finish().counted.len()
        };
        assert_eq!(discarded_after(Settle::Ack { multiple: false }), 0);
        assert_eq!(discarded_after(Settle::Reject { requeue: true }), 1);
    }
}
