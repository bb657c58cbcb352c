//! Times each delivery: the latency of its message, and since when that was ready in its queue. It decides no fate.
//!
//! A message is ready from its confirm, the end of its `delay`, or its return to the queue and any delay of its retry.
//! A dead letter is ready from its reject, its expiry, or the confirm that pushes it beyond `max-length`. The latency
//! of a copy in a queue without consumers does not count if another queue has delivered the message.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ferret_events::{ChannelId, ClientId, Delivery, History, MessageId, QueueId, QueueRules, Settle};
use warren_platform::Reason;

use super::{arrivals::Arrivals, distribution::Distribution, drops::Drops};

const MILLISECOND_NS: u64 = 1_000_000;
/// How many finished messages stay known. An ack can be lost, and its message can then reach another queue.
const FINISHED_MAX: usize = 50_000;

#[derive(Default)]
pub(super) struct Messages {
    rules: Vec<QueueRules>,
    /// The per-message TTL and the delay of each publisher that has one, in nanoseconds.
    ttls: BTreeMap<ClientId, u64>,
    delays: BTreeMap<ClientId, u64>,
    /// The longest time for which each of these queues holds back a returned message, in milliseconds.
    retry_delays_ms: BTreeMap<QueueId, u64>,
    /// The queues that no client reads before the final drain.
    unread: BTreeSet<QueueId>,
    drops: Drops,
    known: BTreeMap<MessageId, Message>,
    finished: VecDeque<MessageId>,
    unacked: BTreeMap<(ChannelId, u64), (QueueId, Option<MessageId>)>,
    auto_acking: BTreeSet<(ChannelId, QueueId)>,
    /// When each channel with automatic acks was lost. A crash can bring back the messages that it had received.
    lost_auto_acking: BTreeMap<ChannelId, u64>,
    pub(super) arrivals: Arrivals,
    pub(super) end_to_end: BTreeMap<QueueId, Distribution>,
}

struct Message {
    published: u64,
    /// When the message was in its first queues at the latest: at its confirm, or after its delay.
    enqueued: Option<u64>,
    /// When a client last returned or rejected it.
    released: Option<u64>,
    copies: Vec<MessageCopy>,
    /// How many of the copies have not left their last queue.
    unfinished: usize,
}

struct MessageCopy {
    queue: QueueId,
    /// Whether the publish was routed to the queue, as opposed to a dead letter.
    is_routed: bool,
    was_delivered: bool,
    /// When the copy was ready again after a consumer had returned it, unless it was delivered again since.
    returned: Option<u64>,
    /// The channel of its latest delivery.
    channel: Option<ChannelId>,
    /// When newer messages had filled the queue to its length limit.
    displaced: Option<u64>,
}

/// The samples from one delivery.
#[derive(Default)]
pub(super) struct Delivered {
    /// Whether no client has received the message from this queue before.
    pub(super) is_first: bool,
    /// The end-to-end latency, if this is the message's first delivery from the queue.
    pub(super) latency: Option<u64>,
    pub(super) ready_since: Option<u64>,
}

impl Messages {
    pub(super) fn new(history: &History, unread: BTreeSet<QueueId>) -> Self {
        let rules = history.most_removing_rules();
        let drops = Drops::new(&rules);
        let retry_delays_ms = history.conditions.retry_delays_ms.clone();
        let mut messages = Self { rules, retry_delays_ms, unread, drops, ..Self::default() };
        for publishing in &history.publishing {
            let of_client = |millis: u64| (publishing.client, millis.saturating_mul(MILLISECOND_NS));
            messages.ttls.extend(publishing.ttl_ms.map(of_client));
            messages.delays.extend(publishing.delay_ms.map(of_client));
        }
        messages
    }

    pub(super) fn publish(&mut self, at: u64, id: MessageId, targets: &[QueueId]) {
        for queue in targets {
            self.drops.publish(*queue, self.ttls.get(&id.publisher).copied());
        }

        let copies: Vec<_> = targets.iter().map(|queue| MessageCopy::new(*queue, true)).collect();
        let unfinished = copies.len().max(1);
        self.known.insert(id, Message { published: at, enqueued: None, released: None, copies, unfinished });
        if targets.is_empty() {
            self.finish_copy(id);
        }
    }

    /// Returns each queue that has not delivered the message and may drop it, with the time at which it expires there.
    pub(super) fn confirm(&mut self, at: u64, id: MessageId) -> Vec<(QueueId, u64)> {
        let Some(message) = self.known.get_mut(&id) else { return Vec::new() };
        let delay = self.delays.get(&id.publisher);
        message.enqueued = Some(delay.map_or(at, |delay| at.max(message.published.saturating_add(*delay))));
        if delay.is_some() {
            return Vec::new();
        }

        let mut perishable = Vec::new();
        let mut displaced = Vec::new();
        for copy in message.copies.iter().filter(|copy| !copy.was_delivered) {
            let older = self.drops.confirm(copy.queue, id, message.published, at);
            displaced.extend(older.into_iter().map(|older| (older, copy.queue)));

            let rules = self.rules.get(copy.queue.0 as usize);
            let ttl = queue_ttl(rules).into_iter().chain(self.ttls.get(&id.publisher).copied()).min();
            let overflows =
                rules.is_some_and(|it| !it.refuses && it.length_max.or(it.bytes_max).is_some_and(|n| n > 0));
            let expires = ttl.map(|ttl| message.published.saturating_add(ttl)).or(overflows.then_some(u64::MAX));
            perishable.extend(expires.filter(|expires| *expires > at).map(|expires| (copy.queue, expires)));
        }

        for (older, queue) in displaced {
            let mut copies = self.known.get_mut(&older).into_iter().flat_map(|message| &mut message.copies);
            if let Some(copy) = copies.find(|copy| copy.queue == queue) {
                copy.displaced = Some(at);
            }
        }
        perishable
    }

    /// Records a nack or a return.
    pub(super) fn refuse(&mut self, id: MessageId) {
        self.finish_copy(id);
    }

    pub(super) fn read_without_acks(&mut self, channel: ChannelId, queue: QueueId) {
        self.auto_acking.insert((channel, queue));
    }

    pub(super) fn deliver(
        &mut self,
        at: u64,
        (channel, queue): (ChannelId, QueueId),
        delivery: Delivery,
        is_draining: bool,
    ) -> Delivered {
        // Dead letters arrive in the order of their deaths.
        let is_routed = |message: &Message| message.copies.iter().any(|copy| copy.queue == queue && copy.is_routed);
        if let Some(id) = delivery.message.filter(|id| self.known.get(id).is_some_and(is_routed))
            && !is_draining
        {
            self.arrivals.deliver(queue, id);
        }

        let mut delivered = Delivered::default();
        if let Some(message) = delivery.message.and_then(|id| self.known.get_mut(&id)) {
            delivered = message.deliver(at, queue, is_draining, self.unread.contains(&queue));
            let copy = message.copies.iter_mut().find(|copy| copy.queue == queue);
            let previous = copy.and_then(|copy| copy.channel.replace(channel));
            delivered.ready_since = delivered.ready_since.or_else(|| self.lost_auto_acking.get(&previous?).copied());
        }
        if let Some(latency) = delivered.latency {
            self.end_to_end.entry(queue).or_default().record(latency);
        }

        if !self.auto_acking.contains(&(channel, queue)) {
            self.unacked.insert((channel, delivery.tag), (queue, delivery.message));
        } else if let Some(id) = delivery.message.filter(|_| delivered.latency.is_some()) {
            self.finish_copy(id);
        }
        delivered
    }

    /// Returns when a message that `from` has dead-lettered reached its next queue, if the history shows that.
    pub(super) fn dead_lettered_at(&self, id: MessageId, from: QueueId, reason: Reason) -> Option<u64> {
        let message = self.known.get(&id)?;
        match reason {
            Reason::Rejected | Reason::DeliveryLimit => message.released,
            Reason::Length => message.copies.iter().find(|copy| copy.queue == from && !copy.was_delivered)?.displaced,
            Reason::Expired => {
                let leads_there = |copy: &MessageCopy| {
                    let rules = self.rules.get(copy.queue.0 as usize);
                    let may_forward = rules.is_some_and(|rules| rules.letter_queues().any(|next| next == from));
                    copy.queue == from || may_forward && message.released.is_some() && copy.was_delivered
                };
                let entered = message.released.max(message.enqueued).filter(|_| message.copies.iter().any(leads_there));
                let ttls = queue_ttl(self.rules.get(from.0 as usize)).into_iter().chain(self.drops.longest_ttl(from));
                Some(entered?.saturating_add(ttls.min()?))
            }
        }
    }

    /// Applies an ack, nack or reject. Returns the queue of each delivery that it covers.
    pub(super) fn settle(&mut self, at: u64, channel: ChannelId, tag: u64, settle: Settle) -> Vec<QueueId> {
        let tags = match settle {
            Settle::Ack { multiple: true } | Settle::Nack { multiple: true, .. } if tag == 0 => 0..=u64::MAX,
            Settle::Ack { multiple: true } | Settle::Nack { multiple: true, .. } => 0..=tag,
            _ => tag..=tag,
        };
        let range = (channel, *tags.start())..=(channel, *tags.end());
        let settled: Vec<_> = self.unacked.extract_if(range, |_, _| true).map(|(_, held)| held).collect();

        for &(queue, id) in &settled {
            let Some(id) = id else { continue };
            if !matches!(settle, Settle::Ack { .. }) {
                self.arrivals.give_back(queue, id);
            }

            let has_onward_queue =
                self.rules.get(queue.0 as usize).is_some_and(|it| it.letter_queues().next().is_some());
            match settle {
                Settle::Reject { requeue: true } | Settle::Nack { requeue: true, .. } => {
                    self.release(at, id, Some(queue))
                }
                Settle::Reject { .. } | Settle::Nack { .. } if has_onward_queue => self.release(at, id, None),
                Settle::Reject { .. } | Settle::Nack { .. } | Settle::Ack { .. } => self.finish_copy(id),
            }
        }
        settled.into_iter().map(|(queue, _)| queue).collect()
    }

    /// Returns the channel's unacked messages to their queues. `at` is `None` if the broker cannot know of the loss.
    pub(super) fn lose_channel(&mut self, at: Option<u64>, channel: ChannelId) {
        let held: Vec<_> = self.unacked.extract_if((channel, 0)..=(channel, u64::MAX), |_, _| true).collect();
        for (_, (queue, id)) in held {
            if let Some((at, id)) = at.zip(id) {
                self.release(at, id, Some(queue));
            }
        }
        let was_auto_acking = self.auto_acking.extract_if(.., |(reader, _)| *reader == channel).count() > 0;
        self.lost_auto_acking.extend(at.filter(|_| was_auto_acking).map(|at| (channel, at)));
    }

    fn release(&mut self, at: u64, id: MessageId, returned_to: Option<QueueId>) {
        let Some(message) = self.known.get_mut(&id) else { return };
        message.released = Some(at);
        if let Some(copy) = message.copies.iter_mut().find(|copy| Some(copy.queue) == returned_to) {
            let delay_ms = self.retry_delays_ms.get(&copy.queue).copied().unwrap_or(0);
            copy.returned = Some(at.saturating_add(delay_ms.saturating_mul(MILLISECOND_NS)));
        }
    }

    fn finish_copy(&mut self, id: MessageId) {
        let Some(message) = self.known.get_mut(&id).filter(|message| message.unfinished > 0) else { return };
        message.unfinished -= 1;
        if message.unfinished == 0 {
            self.finished.push_back(id);
        }
        if self.finished.len() > FINISHED_MAX
            && let Some(oldest) = self.finished.pop_front()
        {
            self.known.remove(&oldest);
        }
    }
}

impl MessageCopy {
    fn new(queue: QueueId, is_routed: bool) -> Self {
        Self { queue, is_routed, was_delivered: false, returned: None, channel: None, displaced: None }
    }
}

impl Message {
    fn deliver(&mut self, at: u64, queue: QueueId, is_draining: bool, is_unread: bool) -> Delivered {
        let is_first = self.copies.iter().all(|copy| !copy.was_delivered);
        let index = self.copies.iter().position(|copy| copy.queue == queue).unwrap_or_else(|| {
            self.copies.push(MessageCopy::new(queue, false));
            self.copies.len() - 1
        });
        let copy = &mut self.copies[index];
        if std::mem::replace(&mut copy.was_delivered, true) {
            return Delivered { ready_since: copy.returned.take().map(|ready| ready.min(at)), ..Delivered::default() };
        }

        // No client waits for a further copy that only the drain reads, such as a dead letter.
        let is_parked = is_draining && (is_unread || !copy.is_routed) && !is_first;
        let latency = (!is_parked).then(|| at.saturating_sub(self.published));
        Delivered { latency, ready_since: self.enqueued.filter(|_| copy.is_routed), is_first: true }
    }
}

fn queue_ttl(rules: Option<&QueueRules>) -> Option<u64> {
    Some(rules?.ttl_ms?.saturating_mul(MILLISECOND_NS))
}
