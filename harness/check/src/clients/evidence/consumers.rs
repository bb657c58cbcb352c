//! Matches each delivery with its consumer, its settle, and the previous delivery of its message.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, EventKind, QueueId, Settle};

use super::disturbances::Disturbances;
use crate::{
    analysis::ledger::{Ledger, Position},
    queues::prefetch::take_settled,
};

/// One subscription of a channel to a queue.
pub(crate) struct Consumer {
    pub(crate) channel: ChannelId,
    pub(crate) queue: QueueId,
    /// `usize::MAX` if there is no limit.
    pub(crate) prefetch: usize,
    pub(crate) shares_prefetch: bool,
    pub(crate) no_ack: bool,
    pub(crate) priority: i32,
    pub(crate) subscribed: Position,
    /// The cancel, by either side, or the end of the channel.
    pub(crate) ended: Option<Position>,
    pub(crate) is_cancelled: bool,
    /// Indices into [`Ledger::receipts`].
    pub(crate) receipts: Vec<usize>,
}

/// A client's possession of one delivery.
pub(crate) struct Hold {
    /// The index of the consumer. `None` for a reply to `basic.get`.
    pub(crate) consumer: Option<usize>,
    pub(crate) no_ack: bool,
    pub(crate) settle: Option<(Position, Settle)>,
    /// The index of the previous receipt of the same message from this queue. Dead letters have none.
    pub(super) previous: Option<usize>,
    /// The settle that gave the consumer the credit for this delivery.
    pub(crate) credited: Option<Position>,
    /// The queue dispatched the message after this position.
    pub(crate) dispatched_after: Position,
}

impl Hold {
    pub(crate) fn settled(&self) -> Option<Position> {
        self.settle.map(|(at, _)| at)
    }

    pub(crate) fn is_acked(&self) -> bool {
        self.no_ack || matches!(self.settle, Some((_, Settle::Ack { .. })))
    }

    pub(crate) fn is_requeued(&self) -> bool {
        matches!(self.settle, Some((_, Settle::Nack { requeue: true, .. } | Settle::Reject { requeue: true })))
    }

    /// Returns whether the client sent a nack or a reject without requeue.
    pub(crate) fn is_discarded(&self) -> bool {
        matches!(self.settle, Some((_, Settle::Nack { requeue: false, .. } | Settle::Reject { requeue: false })))
    }
}

/// The actions of a client on one channel.
#[derive(Default)]
pub(super) struct ChannelUse {
    /// The last delivery or settle. The client had not begun to close the channel by then.
    pub(super) last_active: Position,
    priority: i32,
    shared_prefetch: Option<u16>,
    gets_without_ack: bool,
    consumers: BTreeMap<QueueId, usize>,
    unsettled: BTreeMap<u64, usize>,
}

#[derive(Default)]
pub(super) struct Consumption {
    pub(super) holds: Vec<Hold>,
    pub(super) consumers: Vec<Consumer>,
    pub(super) channels: BTreeMap<ChannelId, ChannelUse>,
    pub(super) closed_in_order: BTreeSet<ChannelId>,
}

impl Consumption {
    pub(super) fn of(ledger: &Ledger<'_>) -> Self {
        let mut consumption = Self::default();
        for (at, event) in ledger.external_events() {
            consumption.apply(ledger, at, &event.kind);
        }
        assert_eq!(consumption.holds.len(), ledger.receipts.len());

        for attempt in ledger.attempts.iter().filter(|attempt| attempt.receipts.len() > 1) {
            let mut direct: Vec<usize> = attempt.receipts.iter().map(|index| *index as usize).collect();
            direct.retain(|&index| ledger.receipts[index].is_direct());
            for pair in direct.windows(2) {
                consumption.holds[pair[1]].previous = Some(pair[0]);
            }
        }
        consumption
    }

    fn apply(&mut self, ledger: &Ledger<'_>, at: Position, event: &EventKind) {
        match *event {
            EventKind::ConsumerPriority { channel, priority } => self.channel(channel).priority = priority,
            EventKind::SharedPrefetch { channel, prefetch } => self.channel(channel).shared_prefetch = Some(prefetch),
            EventKind::Get { channel, no_ack, .. } => self.channel(channel).gets_without_ack = no_ack,
            EventKind::ClosedInOrder { channel } => _ = self.closed_in_order.insert(channel),
            EventKind::Subscribe { channel, queue, prefetch, no_ack } => {
                let state = self.channels.entry(channel).or_default();
                state.consumers.insert(queue, self.consumers.len());
                let prefetch = state.shared_prefetch.unwrap_or(prefetch);
                self.consumers.push(Consumer {
                    channel,
                    queue,
                    prefetch: if prefetch == 0 || no_ack { usize::MAX } else { prefetch.into() },
                    shares_prefetch: state.shared_prefetch.is_some(),
                    no_ack,
                    priority: state.priority,
                    subscribed: at,
                    ended: ledger.channels.get(&channel).and_then(|channel| channel.lost),
                    is_cancelled: false,
                    receipts: Vec::new(),
                });
            }
            EventKind::Cancel { channel, queue } | EventKind::Unsubscribed { channel, queue } => {
                if let Some(&index) = self.channel(channel).consumers.get(&queue)
                    && !self.consumers[index].is_cancelled
                {
                    self.consumers[index].ended = Some(at);
                    self.consumers[index].is_cancelled = true;
                }
            }
            EventKind::Deliver { channel, queue, .. } => {
                let consumer = self.channel(channel).consumers.get(&queue).copied();
                self.receive(ledger, consumer);
            }
            EventKind::GetReply { delivery: Some(_), .. } => self.receive(ledger, None),
            EventKind::Settle { channel, tag, settle } => {
                self.channel(channel).last_active = at;
                for index in take_settled(&mut self.channel(channel).unsettled, tag, settle) {
                    self.holds[index].settle = Some((at, settle));
                }
            }
            _ => {}
        }
    }

    fn channel(&mut self, channel: ChannelId) -> &mut ChannelUse {
        self.channels.entry(channel).or_default()
    }

    fn receive(&mut self, ledger: &Ledger<'_>, consumer: Option<usize>) {
        let index = self.holds.len();
        let receipt = &ledger.receipts[index];
        let state = self.channels.entry(receipt.channel).or_default();
        state.last_active = receipt.received;

        let mut no_ack = state.gets_without_ack;
        if let Some(consumer) = consumer {
            self.consumers[consumer].receipts.push(index);
            no_ack = self.consumers[consumer].no_ack;
        }
        if !no_ack {
            state.unsettled.insert(receipt.delivery.tag, index);
        }

        let dispatched_after = receipt.dispatched_after;
        self.holds.push(Hold { consumer, no_ack, settle: None, previous: None, credited: None, dispatched_after });
    }

    /// Tightens the earliest dispatch of each delivery: with a prefetch of 5, the seventh one needs two settles.
    pub(super) fn bound_dispatches(&mut self, ledger: &Ledger<'_>, disturbances: &Disturbances) {
        for consumer in self.consumers.iter().filter(|consumer| !consumer.shares_prefetch) {
            let mut settles: Vec<Position> =
                consumer.receipts.iter().filter_map(|index| self.holds[*index].settled()).collect();
            settles.sort_unstable();

            let mut oldest = 0;
            for (&index, credited) in consumer.receipts.iter().skip(consumer.prefetch).zip(settles) {
                while self.holds[consumer.receipts[oldest]].settled().is_some_and(|settled| settled < credited) {
                    oldest += 1;
                }

                // A delivery that the queue took back may have given the credit instead.
                let received = ledger.receipts[index].received;
                let held = ledger.span(ledger.receipts[consumer.receipts[oldest]].received, received);
                if credited > received || disturbances.may_disconnect(ledger, consumer.channel, consumer.queue, held) {
                    continue;
                }

                let hold = &mut self.holds[index];
                hold.credited = Some(credited);
                hold.dispatched_after = hold.dispatched_after.max(credited);
            }
        }
    }
}
